"""What the isolation checks infer from the reads of a history, and how they explain it to the user.

`list_append` and `rw_register` each implement `Inference`. Given these two transactions

    transaction 57    append 2 to key 5
    transaction 60    read key 5 as [1, 2]

the inference adds an edge from 57 to 60 to its graph, because 57 must have come first. If the edge turns out to lie on
a forbidden cycle, the report asks `explain_edge` for the reason:

    "{b} read key 5 as [1, 2], and {a} had appended the last element"

This is a format string. The report fills in short names, such as T1 for {a} and T2 for {b}. Values from the history may
contain braces themselves, so they must pass through `quote`.

Lists and registers also share the rules for two transactions that write the same key:

    T1: read x = 0, write x = 1
    T2: read x = 0, write x = 2

Whichever commits second overwrites a value that it never saw, so the other's update is lost. Here the reads show it
directly, because both replaced the same version (`lost_updates`). A lost update can also show as a cycle of two
transactions in the dependency graph (`is_lost_update`).

Snapshot isolation lets only one of two concurrent writers commit (Adya's G-SIa). `link_conflicts` adds the edges that
follow from this rule.
"""

from collections.abc import Hashable, Iterator
from typing import Protocol

from chaosctl.analysis.checks.evidence import at_time, value_text
from chaosctl.analysis.checks.isolation.anomalies import Anomaly
from chaosctl.analysis.checks.isolation.graph import Edge, EdgeKind, Graph
from chaosctl.analysis.checks.isolation.txns import Key, Txn, TxnNumber


class Inference(Protocol):
    """The dependencies that the reads of a history reveal."""

    txns: list[Txn]
    graph: Graph
    anomalies: list[Anomaly]
    """Anomalies that are not cycles, such as a read of a value that nobody wrote."""
    read_count: int
    """Number of reads that were compared."""
    has_dropped_edges: bool
    """Whether a key had more edges than `graph.MAX_EDGES_PER_KEY`. The check can then fail, but not pass."""
    is_too_large_to_saturate: bool
    """Whether the edges that follow only from several reads together (`saturation.py`) were not searched for."""

    def explain_dependency(self, edge: Edge) -> str:
        """Explain why b overwrote a write of a (ww), b read a write of a (wr), or a missed a write of b (rw)."""


def explain_edge(inference: Inference, edge: Edge) -> str:
    """Return why the first transaction of an edge, {a}, must come before the second, {b}."""
    before = inference.txns[edge.before]
    after = inference.txns[edge.after]
    match edge.kind:
        case EdgeKind.ORDER:
            return _explain_order_in_time(before, after)
        case EdgeKind.CONFLICT:  # An rw edge between two writers of one key.
            missed_write = inference.explain_dependency(Edge(edge.before, edge.after, EdgeKind.RW))
            return f"{missed_write}, and {_explain_write_conflict(before, after)}"
        case _:
            return inference.explain_dependency(edge)


def quote(value: object) -> str:
    """Return a value as short JSON that is safe inside a format string."""
    return escape_braces(value_text(value))


def escape_braces(text: str) -> str:
    """Return a format string that `str.format` turns into this text."""
    return text.replace("{", "{{").replace("}", "}}")


def _explain_order_in_time(before: Txn, after: Txn) -> str:
    if before.process == after.process:
        return f"process {before.process} completed {{a}} before it started {{b}}"
    end = at_time(before.call.last.time)
    start = at_time(after.call.invoked.time)
    return f"{{a}} ended ({end}) before {{b}} started ({start})"


def _explain_write_conflict(before: Txn, after: Txn) -> str:
    shared_keys = before.written_keys() & after.written_keys()
    example_key = min(shared_keys, key=str)
    return f"both wrote key {quote(example_key)}: {{a}} must have ended before {{b}} started"


# Two transactions that write the same key.


Updaters = dict[tuple[Key, Hashable], list[TxnNumber]]
"""By key and version, the transactions that read this version and replaced it."""


def lost_updates(updaters: Updaters) -> Iterator[Anomaly]:
    """Yield an anomaly for each version that several transactions replaced."""
    for (key, version), txns in updaters.items():
        if len(txns) > 1:
            line = f"{len(txns)} transactions read key {quote(key)} as {quote(version)}, and each then wrote it"
            yield Anomaly("lost-update", txns=tuple(txns), lines=(line,))


def is_lost_update(graph: Graph, cycle: list[Edge]) -> bool:
    """Return whether a cycle has two transactions, of which one updated a key without seeing the other's write."""
    missed_write_kinds = (EdgeKind.RW, EdgeKind.CONFLICT)
    if len(cycle) != 2 or any(edge.kind not in (EdgeKind.WW, *missed_write_kinds) for edge in cycle):
        return False
    missed_writes = [edge for edge in cycle if edge.kind in missed_write_kinds]
    return any(_updated_without_seeing(graph, updater=edge.before, other=edge.after) for edge in missed_writes)


def link_conflicts(graph: Graph) -> None:
    """Add a CONFLICT edge wherever a transaction missed a write of another (rw), and both wrote the same key.

    Under snapshot isolation the two cannot have overlapped. The reader missed the other's write, so it cannot be the
    later one. It must have ended before the other began.
    """
    written_keys = [txn.written_keys() for txn in graph.txns]
    for reader, keys_of_reader in enumerate(written_keys):
        for writer in graph.successors(reader, EdgeKind.RW):
            if not keys_of_reader.isdisjoint(written_keys[writer]):
                graph.link(reader, writer, EdgeKind.CONFLICT)


def _updated_without_seeing(graph: Graph, updater: TxnNumber, other: TxnNumber) -> bool:
    """Return whether `updater` read and then wrote a key that `other` wrote too, and read no write of `other`."""
    has_read_from_other = updater in graph.successors(other, EdgeKind.WR)
    if has_read_from_other:
        return False

    is_read_first: dict[Key, bool] = {}
    for f, key, _value in graph.txns[updater].micro_ops:
        is_read_first.setdefault(key, f == "r")
    shared_keys = graph.txns[updater].written_keys() & graph.txns[other].written_keys()
    return any(is_read_first[key] for key in shared_keys)
