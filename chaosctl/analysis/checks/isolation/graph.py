"""The dependency graph of transactions. An edge from a to b says that a must come first.

    ww    b overwrote a write of a
    wr    b read a write of a
    rw    a missed a write of b

Stronger isolation levels also respect real time, or the order of each *session*: the transactions of one client
process. These orders would need O(n²) edges, so the graph does not store them. A `view` of the graph adds them.
"""

from collections.abc import Collection
from enum import IntEnum
from typing import NamedTuple

from chaosctl.analysis.checks.isolation.levels import Order
from chaosctl.analysis.checks.isolation.txns import Txn, TxnNumber


class EdgeKind(IntEnum):
    """The type of an edge from a to b.

    For registers, we often know that one value overwrote another only because a session saw them in this order, or
    because of real time. Edges that rely on this have the _PROCESS or _REALTIME variant. They count only for levels
    that respect this order.
    """

    WW = 0
    WR = 1
    RW = 2
    WW_PROCESS = 3
    RW_PROCESS = 4
    WW_REALTIME = 5
    RW_REALTIME = 6
    CONFLICT = 7
    """An rw edge between two writers of one key. Under snapshot isolation, a must have ended before b began."""
    ORDER = 8
    """Session order or real-time order. It appears only in paths."""


WW_BY_ORDER = {Order.NONE: EdgeKind.WW, Order.PROCESS: EdgeKind.WW_PROCESS, Order.REALTIME: EdgeKind.WW_REALTIME}

RW_BY_ORDER = {Order.NONE: EdgeKind.RW, Order.PROCESS: EdgeKind.RW_PROCESS, Order.REALTIME: EdgeKind.RW_REALTIME}

RW_KINDS = frozenset(RW_BY_ORDER.values())
"""RW and its variants. CONFLICT does not count as rw."""

KIND_BITS = 4
"""Enough for every `EdgeKind`."""

KIND_MASK = (1 << KIND_BITS) - 1


class Edge(NamedTuple):
    """A dependency between two transactions."""

    before: TxnNumber
    after: TxnNumber
    kind: EdgeKind


class Graph:
    """Transactions, indexed by `Txn.number`, and the edges between them."""

    def __init__(self, txns: list[Txn]) -> None:
        self.txns = txns
        self._outgoing: list[list[int]] = [[] for _ in txns]
        """Each transaction's edges. There may be millions, so each is one int: `target << KIND_BITS | kind`."""

    @property
    def edge_count(self) -> int:
        return sum(map(len, self._outgoing))

    def link(self, before: TxnNumber, after: TxnNumber, kind: EdgeKind) -> None:
        """Add an edge, unless it is a self-loop."""
        if before != after:
            self._outgoing[before].append(after << KIND_BITS | kind)

    def successors(self, number: TxnNumber, kinds: Collection[EdgeKind]) -> list[TxnNumber]:
        """Return the targets of a transaction's edges of these kinds."""
        return [edge >> KIND_BITS for edge in self._outgoing[number] if edge & KIND_MASK in kinds]

    def edges_from(self, number: TxnNumber, kinds: Collection[EdgeKind]) -> list[Edge]:
        """Return a transaction's edges of these kinds."""
        return [
            Edge(number, edge >> KIND_BITS, EdgeKind(edge & KIND_MASK))
            for edge in self._outgoing[number]
            if edge & KIND_MASK in kinds
        ]

    def link_conflicts(self) -> None:
        """Add a CONFLICT edge wherever a transaction missed a write of another (rw), and both wrote the same key.

        Under snapshot isolation the two cannot have overlapped (Adya's G-SIa). The reader missed the other's write, so
        it cannot be the later one. It must have ended before the other began.
        """
        written_keys = [txn.written_keys() for txn in self.txns]
        for reader, keys_of_reader in enumerate(written_keys):
            for writer in self.successors(reader, {EdgeKind.RW}):
                if not keys_of_reader.isdisjoint(written_keys[writer]):
                    self.link(reader, writer, EdgeKind.CONFLICT)


def kinds_up_to(order: Order, kind_by_order: dict[Order, EdgeKind]) -> tuple[EdgeKind, ...]:
    """Return the variants of ww or of rw that count for a level with this order."""
    return tuple(kind for needed_order, kind in kind_by_order.items() if needed_order <= order)
