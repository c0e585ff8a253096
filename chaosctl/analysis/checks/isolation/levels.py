"""The isolation levels, each as the set of anomalies that it forbids. `anomalies` defines their names, such as G0.

PL-1 to PL-3 are the levels of A. Adya, "Weak Consistency" (1999). Snapshot isolation follows A. Cerone and A. Gotsman
(2016), and its session variants K. Daudjee and K. Salem (2006). The "strong" and "strict" levels also respect an order
in time: that of each session (the transactions of one client process), or real time.
"""

from dataclasses import dataclass
from enum import IntEnum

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


@dataclass(frozen=True)
class Level:
    """What a level promises, the anomalies that it forbids, and the order in time that it respects."""

    meaning: str
    forbids: frozenset[str]
    order: Order = Order.NONE


LEVELS = {
    "read-uncommitted": Level(
        "No write cycle (G0): writes to several keys take effect in one order (PL-1).", READ_UNCOMMITTED
    ),
    "read-committed": Level(
        "No reads of aborted (G1a) or intermediate values (G1b), and no circular information flow (G1c): PL-2.",
        READ_COMMITTED,
    ),
    "repeatable-read": Level(
        "Read committed, and no cycle of reads and writes of keys (G-single, G2-item, lost update): PL-2.99.",
        REPEATABLE_READ,
    ),
    "snapshot-isolation": Level(
        "Every transaction reads one snapshot. Of two that write the same key at once, one fails.", SNAPSHOT_ISOLATION
    ),
    "serializable": Level("All transactions fit one order, one after another: PL-3.", SERIALIZABLE),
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
    "strong-snapshot-isolation": Level(
        "Snapshot isolation, and every transaction sees all that ended before it (G-single-realtime).",
        SNAPSHOT_ISOLATION,
        Order.REALTIME,
    ),
    "strict-serializable": Level(
        "Serializable, in an order that respects real time (G2-item-realtime): PL-SS.", SERIALIZABLE, Order.REALTIME
    ),
}
"""The levels by name. Wherever a check is named, such a name means `isolation` at that level."""
