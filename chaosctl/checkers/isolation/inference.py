"""The interface of dependency inference, and the rules that lists and registers share.

`list_append` and `rw_register` each implement `Inference`: they turn what transactions read into a graph of
dependencies, and can explain each edge to the user. An edge from a to b is ww if b overwrote a write of a, wr if b read
a write of a, and rw if a missed a write of b.

The shared rules concern two transactions that write the same key. `link_conflicts` adds the edges that snapshot
isolation implies for them. `lost_updates` and `is_lost_update` recognize that one wrote without seeing the other.

An explanation is a format string, because transactions get their short names (T1, T2) only in the report:

    "{b} read key 5 as [1, 2], and {a} had appended the last element"

So values from the history, which may contain braces, must pass through `quote`.
"""

from collections.abc import Hashable, Iterator
from typing import Protocol

from chaosctl.checkers.evidence import at_time, value_text
from chaosctl.checkers.isolation.anomalies import Anomaly
from chaosctl.checkers.isolation.graph import Edge, EdgeKind, Graph
from chaosctl.checkers.isolation.txns import Key, Txn, TxnNumber

MAX_EDGES_PER_KEY = 3_000_000
"""Limit on the rw edges from the readers of one version to all writers that may have replaced it.

Their number is readers times writers. Above the limit only one writer is linked, so the check can fail but not pass.
"""


Updaters = dict[tuple[Key, Hashable], list[TxnNumber]]
"""By key and version, the transactions that read this version and replaced it."""


class Inference(Protocol):
    """The dependencies that the reads of a history reveal."""

    txns: list[Txn]
    graph: Graph
    anomalies: list[Anomaly]
    """Anomalies that are not cycles."""
    is_complete: bool
    """False if edges were omitted because of MAX_EDGES_PER_KEY."""
    is_saturated: bool
    """False if the history was too large for `saturation`, which derives further edges between users of registers."""
    read_count: int
    """Number of reads that were compared."""

    def explain(self, edge: Edge) -> str:
        """Explain a ww, wr or rw edge, with {a} and {b} for its transactions."""


def link_conflicts(graph: Graph) -> None:
    """Add a CONFLICT edge beside each rw edge whose transactions wrote the same key.

    Snapshot isolation lets only one of two concurrent writers commit (Adya's G-SIa), so these two did not overlap.
    The reader missed the other's write, so it cannot be the later one. It must have ended before the other began.
    """
    written_keys = [txn.written_keys() for txn in graph.txns]
    for number, keys in enumerate(written_keys):
        for other in graph.successors(number, EdgeKind.RW):
            if not keys.isdisjoint(written_keys[other]):
                graph.link(number, other, EdgeKind.CONFLICT)


def explain_edge(inference: Inference, edge: Edge) -> str:
    """Explain an edge of any kind, with {a} and {b} for its transactions."""
    before = inference.txns[edge.before]
    after = inference.txns[edge.after]
    if edge.kind is EdgeKind.CONFLICT:
        keys = before.written_keys() & after.written_keys()
        conflict = f"both wrote key {quote(min(keys, key=str))}: {{a}} must have ended before {{b}} started"
        return f"{inference.explain(Edge(edge.before, edge.after, EdgeKind.RW))}, and {conflict}"
    if edge.kind is not EdgeKind.ORDER:
        return inference.explain(edge)

    if before.process == after.process:
        return f"process {before.process} completed {{a}} before it started {{b}}"
    end = at_time(before.call.last.time)
    start = at_time(after.call.invoked.time)
    return f"{{a}} ended ({end}) before {{b}} started ({start})"


def lost_updates(updaters: Updaters) -> Iterator[Anomaly]:
    """Yield an anomaly for each version that several transactions replaced."""
    for (key, version), txns in updaters.items():
        if len(txns) > 1:
            line = f"{len(txns)} transactions read key {quote(key)} as {quote(version)}, and each then wrote it"
            yield Anomaly("lost-update", txns=tuple(txns), lines=(line,))


def is_lost_update(graph: Graph, cycle: list[Edge]) -> bool:
    """Return whether a cycle has two transactions, of which one updated a key without seeing the other's write."""
    allowed_kinds = (EdgeKind.WW, EdgeKind.RW, EdgeKind.CONFLICT)
    if len(cycle) != 2 or any(edge.kind not in allowed_kinds for edge in cycle):
        return False
    return any(edge.kind != EdgeKind.WW and _updated_without_seeing(graph, edge.before, edge.after) for edge in cycle)


def _updated_without_seeing(graph: Graph, updater: TxnNumber, other: TxnNumber) -> bool:
    """Return whether `updater` read and then wrote a key that `other` wrote too, and read no write of `other`."""
    if updater in graph.successors(other, EdgeKind.WR):
        return False

    first_operations: dict[Key, str] = {}
    for f, key, _value in graph.txns[updater].micro_ops:
        first_operations.setdefault(key, f)
    shared_keys = graph.txns[updater].written_keys() & graph.txns[other].written_keys()
    return any(first_operations[key] == "r" for key in shared_keys)


def escape_braces(text: str) -> str:
    """Return text that `str.format` leaves unchanged."""
    return text.replace("{", "{{").replace("}", "}}")


def quote(value: object) -> str:
    """Return a value as short JSON that is safe inside a format string."""
    return escape_braces(value_text(value))
