"""The anomalies that isolation levels forbid.

An *anomaly* is a pattern in a history that no serial execution produces. Most are cycles of dependencies between
transactions, which `cycles` finds. The others show in a single read, such as one of a value that no transaction wrote.

The names G0 to G2 are from A. Adya, "Weak Consistency" (1999).

Transactions here read single keys, and never search by a condition. So Adya's G2, which includes such searches, is the
same as G2-item. By his definition G2-item also includes G-single and G-nonadjacent. We report the most specific name,
so a level that forbids G2-item lists all three.
"""

from dataclasses import dataclass

from chaosctl.analysis.checks.isolation.graph import Edge
from chaosctl.analysis.checks.isolation.levels import Order
from chaosctl.analysis.checks.isolation.txns import TxnNumber

MEANINGS = {
    "G0": "write cycle: transactions overwrote each other in both directions",
    "G1a": "aborted read: a transaction read a value of a failed transaction",
    "G1b": "intermediate read: a transaction read a value that its writer then overwrote",
    "G1c": "circular information flow: each transaction read or overwrote a value of the next one",
    "lost-update": "several transactions read the same version, and each replaced it",
    "G-single": "read skew: a transaction saw one write of another transaction and missed another write",
    "G-nonadjacent": "a cycle of transactions that missed writes, which no snapshots explain",
    "G2-item": "write skew: each transaction missed a write of the next one",
    "G-SI": "overlapping transactions wrote the same key, and each missed a write of another one",
    "dirty-update": "a committed write is based on a value of a failed transaction",
    "incompatible-order": "two reads of a list show its elements in different orders",
    "internal": "a transaction missed its own earlier read or write",
    "future-read": "a transaction read a value that it wrote only later",
    "garbage-read": "a transaction read a value that no transaction wrote",
    "duplicate-elements": "a read returned an element twice that was appended once",
}
"""The anomalies, most severe first. The name of a cycle may also have one of the SUFFIXES."""

ORDER_PHRASES = {Order.PROCESS: "in the same session", Order.REALTIME: "in real time"}
"""How `Anomaly.meaning` names the order in time that a cycle relies on."""

SUFFIXES = {Order.NONE: "", Order.PROCESS: "-process", Order.REALTIME: "-realtime"}
"""Ends the name of a cycle that exists only with the edges of this order, as in "G-single-realtime"."""


@dataclass(frozen=True)
class Anomaly:
    """One occurrence of an anomaly, and the transactions involved."""

    name: str
    """A key of MEANINGS, perhaps with one of the SUFFIXES."""
    txns: tuple[TxnNumber, ...]
    lines: tuple[str, ...] = ()
    """Explanations as format strings, in which {T7} stands for transaction 7."""
    edges: tuple[Edge, ...] = ()
    """The cycle, if the anomaly is one."""
    is_lost_update: bool = False
    """Whether the cycle shows a lost update. Its `name` is still that of the cycle, and only its `meaning` differs."""

    @property
    def meaning(self) -> str:
        """A short definition for reports."""
        name, order = self._name_and_order
        if self.is_lost_update:
            return "lost update: a transaction read a key and wrote it, but missed another write of this key"
        if order is Order.NONE:
            return MEANINGS[name]
        if name == "G-single":
            return f"stale read: a transaction missed a write that came before it {ORDER_PHRASES[order]}"
        return f"{MEANINGS[name]}, {ORDER_PHRASES[order]}"

    @property
    def severity(self) -> tuple[int, int]:
        """Sort key, most severe first: anomalies that need no order in time, then by position in MEANINGS."""
        name, order = self._name_and_order
        return int(order), list(MEANINGS).index(name)

    @property
    def _name_and_order(self) -> tuple[str, Order]:
        """The name without its suffix, and the order that the suffix stands for."""
        for order in (Order.PROCESS, Order.REALTIME):
            if self.name.endswith(SUFFIXES[order]):
                return self.name.removesuffix(SUFFIXES[order]), order
        return self.name, Order.NONE
