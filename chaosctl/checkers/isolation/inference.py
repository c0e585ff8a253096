"""The interface of dependency inference, and the rules that lists and registers share.

Explanations are format strings, because transactions get their short names (T1, T2) only in the report. Values from the
history must pass through `quote` before they go into one.
"""

from collections.abc import Hashable, Iterator
from typing import Protocol

from chaosctl.checkers.check import at, value_text
from chaosctl.checkers.isolation.anomalies import Anomaly, Edge
from chaosctl.checkers.isolation.graph import Graph, Kind
from chaosctl.checkers.isolation.txns import Key, Txn

MAX_EDGES_PER_KEY = 3_000_000
"""Limit on the rw edges from the readers of one version to all writers that may have replaced it."""


Updaters = dict[tuple[Key, Hashable], list[int]]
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
    """False if the history needed `saturation`, but was too large for it."""
    reads: int
    """Number of reads that were compared."""

    def explain(self, edge: Edge) -> str:
        """Explain a ww, wr or rw edge, with {a} and {b} for its transactions."""


def link_conflicts(graph: Graph) -> None:
    """Add a CONFLICT edge beside each rw edge whose transactions wrote the same key.

    Snapshot isolation lets only one of two concurrent writers commit (Adya's G-SIa), so these two did not overlap.
    """
    written = [txn.written_keys() for txn in graph.txns]
    for number, keys in enumerate(written):
        for other in graph.successors(number, Kind.RW):
            if not keys.isdisjoint(written[other]):
                graph.link(number, other, Kind.CONFLICT)


def step_text(inference: Inference, edge: Edge) -> str:
    """Explain an edge of any kind, with {a} and {b} for its transactions."""
    before = inference.txns[edge.before]
    after = inference.txns[edge.after]
    if edge.kind is Kind.CONFLICT:
        keys = before.written_keys() & after.written_keys()
        both = f"both wrote key {quote(min(keys, key=str))}: {{a}} must have ended before {{b}} started"
        return f"{inference.explain(Edge(edge.before, edge.after, Kind.RW))}, and {both}"
    if edge.kind is not Kind.ORDER:
        return inference.explain(edge)
    if before.process == after.process:
        return f"process {before.process} completed {{a}} before it started {{b}}"
    ended = before.call.last.time
    return f"{{a}} ended ({at(ended)}) before {{b}} started ({at(after.call.invoked.time)})"


def lost_updates(updaters: Updaters) -> Iterator[Anomaly]:
    """Yield an anomaly for each version that several transactions replaced."""
    for (key, version), numbers in updaters.items():
        if len(numbers) > 1:
            what = f"key {quote(key)} as {quote(version)}"
            yield Anomaly(
                "lost-update", tuple(numbers), (f"{len(numbers)} transactions read {what}, and each then wrote it",)
            )


def is_lost_update(graph: Graph, cycle: list[Edge]) -> bool:
    """Return whether a cycle has two transactions, of which one updated a key without seeing the other's write."""
    if len(cycle) != 2 or any(edge.kind not in (Kind.WW, Kind.RW, Kind.CONFLICT) for edge in cycle):
        return False
    for edge in cycle:
        reader = graph.txns[edge.before]
        other = graph.txns[edge.after]
        first_use = {key: f for f, key, _value in reversed(reader.parts)}
        has_updated = any(first_use[key] == "r" for key in reader.written_keys() & other.written_keys())
        has_seen_other = edge.before in graph.successors(edge.after, Kind.WR)
        if edge.kind != Kind.WW and has_updated and not has_seen_other:
            return True
    return False


def escape_braces(text: str) -> str:
    return text.replace("{", "{{").replace("}", "}}")


def quote(value: object) -> str:
    """Return a value as short JSON that is safe inside a format string."""
    return escape_braces(value_text(value))
