"""What the isolation checks infer from the reads of a history, and how they explain it to the user.

`list_append` and `rw_register` each implement `Inference`. Given these two transactions

    transaction 57    append 2 to key 5
    transaction 60    read key 5 as [1, 2]

the inference adds an edge from 57 to 60 to its graph, because 57 must have come first. If the edge turns out to lie on
a forbidden cycle, the report asks `explain_edge` for the reason:

    "{b} read key 5 as [1, 2], and {a} had appended the last element"

This is a format string. The report fills in short names, such as T1 for {a} and T2 for {b}. Values from the history may
contain braces themselves, so they must pass through `quote`.
"""

from typing import Protocol

from chaosctl.analysis.checks.evidence import at_time, value_text
from chaosctl.analysis.checks.isolation.anomalies import Anomaly
from chaosctl.analysis.checks.isolation.graph import Edge, EdgeKind, Graph
from chaosctl.analysis.checks.isolation.txns import Txn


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


def quote(value: object) -> str:
    """Return a value as short JSON that is safe inside a format string."""
    return escape_braces(value_text(value))


def escape_braces(text: str) -> str:
    """Return a format string that `str.format` turns into this text."""
    return text.replace("{", "{{").replace("}", "}}")
