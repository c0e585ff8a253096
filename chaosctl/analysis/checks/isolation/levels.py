"""The isolation levels, each as the set of anomalies that it forbids.

An *anomaly* is a pattern in a history that no serial execution produces. Most are cycles of dependencies between
transactions. The others show in a single read, such as one of a value that no transaction wrote.

The anomalies G0 to G2 and the levels PL-1 to PL-3 are from A. Adya, "Weak Consistency" (1999). Snapshot isolation
follows A. Cerone and A. Gotsman (2016), and its session variants K. Daudjee and K. Salem (2006). The "strong" and
"strict" levels also respect an order in time: that of each session (the transactions of one client), or real time.

Transactions here read single keys, and never search by a condition. So Adya's G2, which includes such searches, is the
same as G2-item. By his definition G2-item also includes G-single and G-nonadjacent. We report the most specific name,
so a level that forbids G2-item lists all three.
"""

from dataclasses import dataclass
from enum import IntEnum

MEANINGS = {
    "G0": "write cycle: transactions overwrote each other in both directions",
    "G1a": "aborted read: a transaction read a value from an aborted transaction",
    "G1b": "intermediate read: a transaction read a value that its writer then overwrote",
    "G1c": "circular information flow: each transaction read or overwrote a value of the next one",
    "lost-update": "several transactions read the same version, and each overwrote it",
    "G-single": "read skew: a transaction saw one write of another transaction and missed another write",
    "G-nonadjacent": "a cycle of transactions that missed writes, which no snapshots explain",
    "G2-item": "write skew: each transaction missed a write of the next one",
    "G-SI": "overlapping transactions wrote the same key, and each missed a write of another one",
    "dirty-update": "a committed write is based on a value from an aborted transaction",
    "incompatible-order": "two reads of a list show its elements in different orders",
    "internal": "a transaction missed its own earlier read or write",
    "future-read": "a transaction read a value that it wrote only later",
    "garbage-read": "a transaction read a value that no transaction wrote",
    "duplicate-elements": "a read returned an element twice that was appended once",
}
"""The kinds of anomalies, most severe first."""

TITLES = {
    "G0": "dirty writes",
    "G1a": "aborted reads",
    "G1b": "intermediate reads",
    "lost-update": "lost updates",
    "G-single": "read skew",
    "G2-item": "write skew",
    "dirty-update": "dirty updates",
    "incompatible-order": "reads with conflicting orders",
    "internal": "reads that contradict their own transaction",
    "future-read": "reads of future writes",
    "garbage-read": "reads of unwritten values",
    "duplicate-elements": "duplicated writes",
}
"""The common name of each kind. The kinds without one are all cycles."""

READ_UNCOMMITTED = frozenset({"G0", "garbage-read", "duplicate-elements"})
READ_COMMITTED = READ_UNCOMMITTED | {"G1a", "G1b", "G1c", "incompatible-order", "future-read", "dirty-update"}
REPEATABLE_READ = READ_COMMITTED | {"G-single", "G-nonadjacent", "G2-item", "lost-update"}
SNAPSHOT_ISOLATION = READ_COMMITTED | {"internal", "G-single", "G-nonadjacent", "G-SI", "lost-update"}
# Without searches by a condition there are no phantoms, so repeatable read already forbids every cycle.
SERIALIZABLE = REPEATABLE_READ | {"internal"}


class Order(IntEnum):
    """The order in time that an isolation level respects. Each one includes the one before."""

    NONE = 0
    PROCESS = 1
    REALTIME = 2


SUFFIXES = {Order.NONE: "", Order.PROCESS: "-process", Order.REALTIME: "-realtime"}
"""Ends the name of a cycle that exists only with the edges of this order, as in "G-single-realtime"."""


@dataclass(frozen=True)
class Level:
    """What a level promises, the anomalies that it forbids, and the order in time that it respects."""

    meaning: str
    forbids: frozenset[str]
    order: Order = Order.NONE

    @property
    def orders(self) -> list[Order]:
        """Its own order and all weaker ones, weakest first."""
        return [order for order in Order if order <= self.order]


LEVELS = {
    "read-uncommitted": Level(
        "No write cycle (G0): writes to several keys take effect in one order (PL-1).", READ_UNCOMMITTED
    ),
    "read-committed": Level(
        "No reads of aborted (G1a) or intermediate values (G1b), and no circular information flow (G1c): PL-2.",
        READ_COMMITTED,
    ),
    "repeatable-read": Level(
        "Read committed, and no cycle with item anti-dependencies (G-single, G2-item, lost update): PL-2.99.",
        REPEATABLE_READ,
    ),
    "snapshot-isolation": Level(
        "Each transaction reads from one snapshot. Of two concurrent writers of a key, one aborts.", SNAPSHOT_ISOLATION
    ),
    "serializable": Level("The history is equivalent to a serial execution of its transactions: PL-3.", SERIALIZABLE),
    "strong-session-read-uncommitted": Level(
        "Read uncommitted, and the writes of each session keep their order (G0-process).",
        READ_UNCOMMITTED,
        Order.PROCESS,
    ),
    "strong-session-read-committed": Level(
        "Read committed, in an order that respects each session (G1c-process).", READ_COMMITTED, Order.PROCESS
    ),
    "strong-session-snapshot-isolation": Level(
        "Snapshot isolation, and a session sees its own writes and earlier reads (G-single-process).",
        SNAPSHOT_ISOLATION,
        Order.PROCESS,
    ),
    "strong-session-serializable": Level(
        "Serializable, in an order that respects each session (G2-item-process).", SERIALIZABLE, Order.PROCESS
    ),
    "strong-read-uncommitted": Level(
        "Read uncommitted, and writes take effect in an order that respects real time (G0-realtime).",
        READ_UNCOMMITTED,
        Order.REALTIME,
    ),
    "strong-read-committed": Level(
        "Read committed, in an order that respects real time (G1c-realtime). Reads may still be stale.",
        READ_COMMITTED,
        Order.REALTIME,
    ),
    "strong-snapshot-isolation": Level(
        "Snapshot isolation, and every transaction sees all that committed before it began (G-single-realtime).",
        SNAPSHOT_ISOLATION,
        Order.REALTIME,
    ),
    "strict-serializable": Level(
        "Serializable, in an order that respects real time (G2-item-realtime): PL-SS.", SERIALIZABLE, Order.REALTIME
    ),
}
"""The levels by name. Each name is also that of a check."""
