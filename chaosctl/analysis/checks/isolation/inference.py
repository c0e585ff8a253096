"""What the check of a level infers from the reads of a history: a graph of dependencies, and anomalies.

`list_append` and `rw_register` each have a subclass of `Inference`. Given these two transactions

    transaction 57    append 2 to key 5
    transaction 60    read key 5 as [1, 2]

the inference adds an edge from 57 to 60 to its graph, because 57 must have come first. There may be millions of edges,
so they store no reason. If one turns out to lie on a forbidden cycle, the report asks `explain_edge`:

    T2 read key 5 as [1, 2], and T1 had appended the last element

Some anomalies need no cycle, such as a read of a value that nobody wrote. The inference finds these itself.
"""

from abc import ABC, abstractmethod
from collections.abc import Hashable, Iterator
from dataclasses import dataclass

from chaosctl.analysis.checks.evidence import at_time, value_text
from chaosctl.analysis.checks.isolation.graph import Edge, EdgeKind, Graph
from chaosctl.analysis.checks.isolation.levels import MEANINGS, SUFFIXES, TITLES, Order
from chaosctl.analysis.checks.isolation.txns import Key, Txn, TxnNumber

MAX_EDGES_PER_KEY = 3_000_000
"""Limit on the rw edges from the readers of one version to all writers that may have replaced it.

Their number is readers times writers. Above the limit, the inference links only one of the writers.
"""

Updaters = dict[tuple[Key, Hashable], list[TxnNumber]]
"""By key and version, the transactions that read this version and replaced it."""


@dataclass(frozen=True)
class IsolationAnomaly:
    """One occurrence of an anomaly. Reports call its transactions T1, T2 and so on, in the order of `txns`."""

    kind: str
    """A key of MEANINGS."""
    txns: tuple[TxnNumber, ...]
    explanation: str = ""
    """What happened, if it is not a cycle: "T1 read key 5 with 2, which the aborted T2 had appended"."""
    edges: tuple[Edge, ...] = ()
    """The cycle, if it is one."""
    order: Order = Order.NONE
    """The order in time that the cycle relies on."""
    is_lost_update: bool = False
    """Whether the cycle shows a lost update. Its `name` is still that of the cycle, and only its `meaning` differs."""

    @property
    def name(self) -> str:
        """Such as "G1a" or "G-single-realtime"."""
        return self.kind + SUFFIXES[self.order]

    @property
    def short_names(self) -> dict[TxnNumber, str]:
        """What reports call each of its transactions."""
        return {number: f"T{position}" for position, number in enumerate(dict.fromkeys(self.txns), start=1)}

    @property
    def is_stale_read(self) -> bool:
        """Whether a transaction only missed a write that came before it in time."""
        return self.kind == "G-single" and self.order is not Order.NONE and not self.is_lost_update

    @property
    def title(self) -> str:
        """The common name of such anomalies, as in "2 transactions involved in lost updates"."""
        if self.is_lost_update:
            return TITLES["lost-update"]
        if self.is_stale_read:
            return "stale reads"
        return TITLES.get(self.kind, "dependency cycles")

    @property
    def meaning(self) -> str:
        """A short definition for reports."""
        if self.is_lost_update:
            return "lost update: a transaction read a key and wrote it, but missed another write of this key"
        if self.order is Order.NONE:
            return MEANINGS[self.kind]
        in_order = "in the same session" if self.order is Order.PROCESS else "in real time"
        if self.is_stale_read:
            return f"stale read: a transaction missed a write that came before it {in_order}"
        return f"{MEANINGS[self.kind]}, {in_order}"

    @property
    def severity(self) -> tuple[Order, int]:
        """Sort key, most severe first: anomalies that need no order in time, then by position in MEANINGS."""
        return self.order, list(MEANINGS).index(self.kind)


class Inference(ABC):
    """What the reads of a history reveal. The constructor of a subclass fills it in."""

    def __init__(self, txns: list[Txn]) -> None:
        self.txns = txns
        self.graph = Graph(txns)
        self.anomalies: list[IsolationAnomaly] = []
        """Those that are not cycles."""
        self.read_count = 0
        """Number of reads that were compared."""
        self.has_dropped_edges = False
        """Whether a key had more edges than MAX_EDGES_PER_KEY. The check can then fail, but not pass."""
        self.is_too_large_to_saturate = False
        """Whether the edges that follow only from several reads together (`saturation`) were not searched for."""

    @abstractmethod
    def explain_dependency(self, edge: Edge, a: str, b: str) -> Iterator[str]:
        """Yield the reasons why b overwrote a write of a (ww), b read one (wr), or a missed a write of b (rw)."""

    def explain_edge(self, edge: Edge, names: dict[TxnNumber, str]) -> str:
        """Return why the first transaction of an edge must come before the second."""
        before, after = self.txns[edge.before], self.txns[edge.after]
        a, b = names[edge.before], names[edge.after]
        match edge.kind:
            case EdgeKind.ORDER if before.process == after.process:
                return f"process {before.process} completed {a} before it started {b}"
            case EdgeKind.ORDER:
                end, start = at_time(before.call.last.time), at_time(after.call.invoked.time)
                return f"{a} ended ({end}) before {b} started ({start})"
            case EdgeKind.CONFLICT:  # An rw edge between two writers of one key.
                missed_write = next(self.explain_dependency(edge._replace(kind=EdgeKind.RW), a, b))
                key = value_text(min(before.written_keys() & after.written_keys(), key=str))
                return f"{missed_write}, and both wrote key {key}: {a} must have ended before {b} started"
            case _:
                return next(self.explain_dependency(edge, a, b))

    def report(self, kind: str, explanation: str, *txns: TxnNumber) -> None:
        """Record an anomaly that is not a cycle. `explanation` calls the first of `txns` T1, and the second T2."""
        self.anomalies.append(IsolationAnomaly(kind, txns, explanation))

    def report_lost_updates(self, updaters: Updaters) -> None:
        """Report each version that several transactions replaced: the last overwrote a value that it never saw."""
        for (key, version), txns in updaters.items():
            if len(txns) > 1:
                explanation = f"{len(txns)} transactions {read_phrase(key, version)}, and each then wrote it"
                self.report("lost-update", explanation, *txns)


def read_phrase(key: Key, version: object) -> str:
    """Return "read key 5 as [1, 2]"."""
    return f"read key {value_text(key)} as {value_text(version)}"
