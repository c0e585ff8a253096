"""Derives further dependencies between transactions on registers, until no new one follows.

A read of a register shows who wrote the value, but not which writes came before or after. Two rules reveal more,
because a read returns the latest write that its transaction can see:

- If a transaction read version v and must also have seen a write w of that key, then w precedes v. This is a ww edge.
- If v precedes w, every reader of v missed w. This is an rw edge.

A new edge can make the rules apply again, so `saturate` repeats them. R. Biswas and C. Enea, "On the Complexity of
Checking Transactional Consistency" (OOPSLA 2019), section 4.

    T1: write x = 1, write y = 1
    T2: write x = 2
    T3: read y = 1, read x = 2      T3 saw T1, so x = 1 precedes x = 2: T1 --ww--> T2

Under serializability, a transaction sees all that precede it. Under snapshot isolation, an rw edge orders two commits,
but the later transaction need not see the earlier one (A. Cerone and A. Gotsman, 2016).
"""

from collections.abc import Hashable, Iterator
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.checks.isolation.digraph import reachability
from chaosctl.analysis.checks.isolation.graph import RW_BY_ORDER, WW_BY_ORDER, Edge, EdgeKind, Graph, kinds_up_to
from chaosctl.analysis.checks.isolation.levels import Order
from chaosctl.analysis.checks.isolation.txns import Key, Txn, TxnNumber
from chaosctl.analysis.checks.isolation.view import View

MAX_SATURATED_TXNS = 5_000
"""The transitive closure needs n² bits. For 5,000 transactions it takes 6 MB and a few seconds."""

Version = Hashable
"""A value of a register. Each is written only once, so it identifies its write."""
Writers = dict[Version, TxnNumber]
"""The writer of each version of a key."""
Readers = dict[Version, list[TxnNumber]]
"""The readers of each version of a key."""


class KeyAccesses(NamedTuple):
    """The committed versions of one key, with their writers and readers."""

    key: Key
    writers: Writers
    readers: Readers


class Rule(Enum):
    """How an edge follows from two versions of a key."""

    SEEN_BY_READER = auto()
    """ww: a reader of the later version must have seen the earlier write too."""
    COMMIT_ORDER = auto()
    """ww: the writers committed in this order."""
    MISSED_BY_READER = auto()
    """rw: a reader of the earlier version missed the later one."""


class Derivation(NamedTuple):
    """Why an edge was derived, for the report."""

    rule: Rule
    key: Key
    earlier: Version
    later: Version
    reader: TxnNumber | None = None
    """The third transaction of SEEN_BY_READER."""

    def text(self, a: str, b: str, txns: list[Txn]) -> str:
        """Explain the edge from a to b."""
        key, earlier, later = map(value_text, (self.key, self.earlier, self.later))
        match self.rule:
            case Rule.COMMIT_ORDER:
                return f"{a} wrote {earlier} to key {key}, and committed before {b}, which wrote {later}"
            case Rule.MISSED_BY_READER:
                return f"{a} read key {key} as {earlier}, and {b} later wrote {later}"
            case Rule.SEEN_BY_READER:
                assert self.reader is not None, "this rule names its reader"
                reading = f"operation {txns[self.reader].begin_row}"
                return f"{a} wrote {earlier} to key {key} before {reading} read {later}, which {b} wrote"


def saturate(graph: Graph, keys: list[KeyAccesses], order: Order, *, is_serial: bool) -> dict[Edge, Derivation]:
    """Add the implied edges to the graph, and return the reason for each.

    It stops early once the graph has a cycle, because that already proves a violation.
    `is_serial` selects the rules of serializability instead of snapshot isolation.
    """
    kinds = (*kinds_up_to(order, WW_BY_ORDER), EdgeKind.WR, *kinds_up_to(order, RW_BY_ORDER))
    derived: dict[Edge, Derivation] = {}
    while True:
        view = View(graph, range(len(graph.txns)), kinds, order, nonadjacent_rw=not is_serial)
        closure = _transitive_closure(view)
        if closure is None:
            return derived

        new_edges: dict[Edge, Derivation] = {}
        for accesses in keys:
            implied = _implied_edges(closure, accesses, order)
            new_edges |= {edge: reason for edge, reason in implied if edge not in derived}
        if not new_edges:
            return derived

        derived |= new_edges
        for source, target, kind in new_edges:
            graph.link(source, target, kind)


@dataclass(frozen=True)
class _Closure:
    """Two bit sets per transaction: those that commit after it, and those that must see its writes.

    So `commits_before[a] >> b & 1` reads "a commits before b", and `visible_to[a] >> b & 1` "a is visible to b".
    """

    commits_before: list[int]
    visible_to: list[int]


def _transitive_closure(view: View) -> _Closure | None:
    """Return the transitive closure of a view of all transactions, or None if it has a cycle."""
    txn_count = len(view.txn_numbers)
    if not view.nonadjacent_rw:  # Serializability: a transaction sees all that commit before it.
        serial = reachability(view.adjacency(), txn_count)
        return None if serial is None else _Closure(serial, serial)

    # For snapshot isolation, transaction i has two vertices (see `view`). Rw edges lead to the odd one, 2i + 1, and
    # cannot leave it. So a path from a's odd vertex does not begin with rw, and one to b's even vertex does not end so:
    #     odd a to odd b     a commits before b
    #     odd a to even b    a commits before b begins, so b sees a
    # A path from a's even vertex proves neither: a transaction that missed a write may still commit after the writer.
    split_closure = reachability(view.adjacency(), 2 * txn_count)
    if split_closure is None:
        return None
    commits_before = []
    visible_to = []
    for bits in split_closure[1 : 2 * txn_count : 2]:
        reached_at_even_vertex = _even_bits(bits)
        reached_at_odd_vertex = _even_bits(bits >> 1)
        visible_to.append(reached_at_even_vertex)
        commits_before.append(reached_at_even_vertex | reached_at_odd_vertex)
    return _Closure(commits_before, visible_to)


def _even_bits(bits: int) -> int:
    """Pack bits 0, 2, 4, ... into bits 0, 1, 2, ... Slicing a string is faster than a loop over the bits."""
    lowest_first = f"{bits:b}"[::-1]
    return int(lowest_first[::2][::-1], 2)


def _implied_edges(closure: _Closure, accesses: KeyAccesses, order: Order) -> Iterator[tuple[Edge, Derivation]]:
    """Yield the edges that the reads of one key imply and the closure still lacks."""
    key, writers, readers = accesses
    ww, rw = WW_BY_ORDER[order], RW_BY_ORDER[order]
    commits_before = closure.commits_before
    visible_to = closure.visible_to
    for version, writer in writers.items():
        version_readers = [number for number in readers.get(version, ()) if number != writer]
        reader_bits = sum(1 << number for number in version_readers)
        for other_version, other in writers.items():
            if other == writer:
                continue

            # A reader saw the other write too, so that write precedes this version.
            if visible_to[other] & reader_bits and not visible_to[other] >> writer & 1:
                reader = next(number for number in version_readers if visible_to[other] >> number & 1)
                yield Edge(other, writer, ww), Derivation(Rule.SEEN_BY_READER, key, other_version, version, reader)

            if not commits_before[writer] >> other & 1:
                continue
            # The other writer commits later. Two writers of one key cannot overlap, so it saw and overwrote this
            # version. The readers of this version therefore missed its write.
            if not visible_to[writer] >> other & 1:
                yield Edge(writer, other, ww), Derivation(Rule.COMMIT_ORDER, key, version, other_version)
            for reader in version_readers:
                if reader != other and not commits_before[reader] >> other & 1:
                    yield Edge(reader, other, rw), Derivation(Rule.MISSED_BY_READER, key, version, other_version)
