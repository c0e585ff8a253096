"""Derives further dependencies between transactions on registers, until no new one follows.

No write can come between another write and a read of it. So if the reader of version v must have seen a write w of the
same key, w precedes v. And if v precedes w, every reader of v missed w. R. Biswas and C. Enea, "On the Complexity of
Checking Transactional Consistency" (OOPSLA 2019), section 4.

Under serializability, a transaction sees all that precede it. Under snapshot isolation, an rw edge orders two commits,
but the later transaction need not see the earlier one (A. Cerone and A. Gotsman, 2016).
"""

from collections.abc import Hashable, Iterator
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from chaosctl.checkers.isolation.digraph import reachability
from chaosctl.checkers.isolation.graph import RW_KINDS, WW_KINDS, Graph, Kind, Order, View
from chaosctl.checkers.isolation.txns import Key

MAX_SATURATED_TXNS = 5_000
"""The transitive closure needs n² bits. For 5,000 transactions it takes 6 MB and a few seconds."""

WW_RW_KINDS = {
    Order.NONE: (Kind.WW, Kind.RW),
    Order.PROCESS: (Kind.WW_PROCESS, Kind.RW_PROCESS),
    Order.REALTIME: (Kind.WW_REALTIME, Kind.RW_REALTIME),
}
"""The ww and rw kinds for edges that were inferred with the help of each order."""

Version = Hashable
"""A value of a register. Each is written only once, so it identifies its write."""
Writers = dict[Version, int]
"""The writer of each version of a key."""
Readers = dict[Version, list[int]]
"""The readers of each version of a key."""

DerivedEdge = tuple[int, int, Kind]
"""The source, the target and the kind of an edge."""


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


class Reason(NamedTuple):
    """Why an edge was derived, for the report."""

    rule: Rule
    key: Key
    earlier: Version
    later: Version
    reader: int | None = None
    """The third transaction of SEEN_BY_READER."""


def saturate(graph: Graph, keys: list[KeyAccesses], order: Order, *, is_serial: bool) -> dict[DerivedEdge, Reason]:
    """Add the implied edges to the graph, and return the reason for each. Stops once the graph has a cycle.

    `is_serial` selects the rules of serializability instead of snapshot isolation.
    """
    kinds = (*WW_KINDS[order], Kind.WR, *RW_KINDS[order])
    derived: dict[DerivedEdge, Reason] = {}
    while True:
        view = View(graph, range(len(graph.txns)), kinds, order, nonadjacent_rw=not is_serial)
        closure = _closure(view, len(graph.txns), is_serial=is_serial)
        if closure is None:
            return derived
        new = {
            edge: reason
            for accesses in keys
            for edge, reason in _implied_edges(closure, accesses, order)
            if edge not in derived
        }
        if not new:
            return derived
        derived |= new
        for source, target, kind in new:
            graph.link(source, target, kind)


@dataclass(frozen=True)
class _Closure:
    """Two bit sets per transaction: those that commit after it, and those that must see its writes.

    So `commits_before[a] >> b & 1` reads "a commits before b", and `visible_to[a] >> b & 1` "a is visible to b".
    """

    commits_before: list[int]
    visible_to: list[int]


def _closure(view: View, count: int, *, is_serial: bool) -> _Closure | None:
    """Return the transitive closure of a view with `count` transactions, or None if it has a cycle."""
    if is_serial:
        serial = reachability(view.adjacent(), count)
        return None if serial is None else _Closure(serial, serial)
    # A path orders commits if it does not start with an rw edge, so it starts at an odd node (see `View`).
    # It implies visibility if it does not end with one either, so it ends at an even node.
    halves = reachability(view.adjacent(), 2 * count)
    if halves is None:
        return None
    commits_before, visible_to = [], []
    for bits in halves[1 : 2 * count : 2]:
        seen = _even_bits(bits)
        missed = _even_bits(bits >> 1)
        visible_to.append(seen)
        commits_before.append(seen | missed)
    return _Closure(commits_before, visible_to)


def _even_bits(bits: int) -> int:
    """Pack bits 0, 2, 4, ... into bits 0, 1, 2, ... Slicing a string is faster than a loop over the bits."""
    lowest_first = f"{bits:b}"[::-1]
    return int(lowest_first[::2][::-1], 2)


def _implied_edges(closure: _Closure, accesses: KeyAccesses, order: Order) -> Iterator[tuple[DerivedEdge, Reason]]:
    """Yield the edges that the reads of one key imply and the closure still lacks."""
    key, writers, readers = accesses
    ww, rw = WW_RW_KINDS[order]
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
                yield (other, writer, ww), Reason(Rule.SEEN_BY_READER, key, other_version, version, reader)
            if not commits_before[writer] >> other & 1:
                continue
            # The other writer commits later, so it overwrote this version, and all its readers missed that.
            if not visible_to[writer] >> other & 1:
                yield (writer, other, ww), Reason(Rule.COMMIT_ORDER, key, version, other_version)
            for reader in version_readers:
                if reader != other and not commits_before[reader] >> other & 1:
                    yield (reader, other, rw), Reason(Rule.MISSED_BY_READER, key, version, other_version)
