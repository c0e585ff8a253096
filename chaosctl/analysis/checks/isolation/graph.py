"""The dependency graph of transactions, and the subgraphs in which `cycles` looks for anomalies.

A `Graph` stores the dependencies that the reads reveal. An edge from a to b says that a must come first. It is ww if b
overwrote a write of a, wr if b read a write of a, and rw if a missed a write of b. A `View` selects some transactions
and some kinds of edges, and finds the strongly connected components among them.

Stronger isolation levels also respect real time, or the order of each *session*: the transactions of one client
process. These orders would need O(n²) edges, so the graph does not store them. A view adds O(n) edges with the same
reachability instead.

`digraph` searches vertices that are numbered from 0. So in a view of the transactions 7, 12 and 40, these have the
*positions* 0, 1 and 2, and `View.adjacency` turns each position into one or two vertices.
"""

from collections.abc import Iterable
from enum import IntEnum
from typing import NamedTuple

from chaosctl.analysis.checks.isolation.digraph import Adjacency, strongly_connected
from chaosctl.analysis.checks.isolation.levels import Order
from chaosctl.analysis.checks.isolation.txns import Txn, TxnNumber
from chaosctl.analysis.history.records import END_OF_TIME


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


MAX_EDGES_PER_KEY = 3_000_000
"""Limit on the rw edges from the readers of one version to all writers that may have replaced it.

Their number is readers times writers. Above the limit, the inference links only one of the writers.
"""

PackedEdge = int
"""An outgoing edge, stored as `target << KIND_BITS | kind` because there may be millions."""

KIND_BITS = 4
KIND_MASK = (1 << KIND_BITS) - 1

WW_BY_ORDER = {Order.NONE: EdgeKind.WW, Order.PROCESS: EdgeKind.WW_PROCESS, Order.REALTIME: EdgeKind.WW_REALTIME}
RW_BY_ORDER = {Order.NONE: EdgeKind.RW, Order.PROCESS: EdgeKind.RW_PROCESS, Order.REALTIME: EdgeKind.RW_REALTIME}

IS_RW = [kind in RW_BY_ORDER.values() for kind in EdgeKind]
"""Indexed by `EdgeKind`: whether it is RW or one of its variants. CONFLICT does not count as rw."""


def kinds_up_to(order: Order, kind_by_order: dict[Order, EdgeKind]) -> tuple[EdgeKind, ...]:
    """Return the variants of ww or of rw that count for a level with this order."""
    return tuple(kind for needed_order, kind in kind_by_order.items() if needed_order <= order)


class Edge(NamedTuple):
    """A dependency between two transactions."""

    before: TxnNumber
    after: TxnNumber
    kind: EdgeKind


class Graph:
    """Transactions, and the outgoing edges of each. Both lists are indexed by `Txn.number`."""

    def __init__(self, txns: list[Txn]) -> None:
        self.txns = txns
        self.outgoing: list[list[PackedEdge]] = [[] for _ in txns]

    def link(self, before: TxnNumber, after: TxnNumber, kind: EdgeKind) -> None:
        """Add an edge, unless it is a self-loop."""
        if before != after:
            self.outgoing[before].append(after << KIND_BITS | kind)

    def successors(self, number: TxnNumber, kind: EdgeKind) -> list[TxnNumber]:
        """Return the targets of a transaction's edges of one kind."""
        return [edge >> KIND_BITS for edge in self.outgoing[number] if edge & KIND_MASK == kind]

    def link_conflicts(self) -> None:
        """Add a CONFLICT edge wherever a transaction missed a write of another (rw), and both wrote the same key.

        Under snapshot isolation the two cannot have overlapped (Adya's G-SIa). The reader missed the other's write, so
        it cannot be the later one. It must have ended before the other began.
        """
        written_keys = [txn.written_keys() for txn in self.txns]
        for reader, keys_of_reader in enumerate(written_keys):
            for writer in self.successors(reader, EdgeKind.RW):
                if not keys_of_reader.isdisjoint(written_keys[writer]):
                    self.link(reader, writer, EdgeKind.CONFLICT)


class View:
    """A subgraph with the given transactions and kinds of edges, plus the edges of `order`.

    With `nonadjacent_rw`, no path has two rw edges in a row. Snapshot isolation forbids exactly the cycles of this form
    (A. Cerone and A. Gotsman, "Analysing Snapshot Isolation", 2016). The transaction at position i then becomes two
    vertices. Rw edges lead to 2i + 1, which has no outgoing rw edges, and all other edges lead to 2i. So the vertex
    remembers how a path arrived, and an ordinary search for cycles finds only those of this form.
    """

    def __init__(
        self,
        graph: Graph,
        txn_numbers: Iterable[TxnNumber],
        kinds: Iterable[EdgeKind],
        order: Order,
        *,
        nonadjacent_rw: bool = False,
    ) -> None:
        self.graph = graph
        self.order = order
        self.nonadjacent_rw = nonadjacent_rw
        self.txn_numbers = sorted(txn_numbers)
        self.has_kind = [kind in set(kinds) for kind in EdgeKind]
        """Indexed by `EdgeKind`: whether the view has such edges."""
        self.positions = {number: position for position, number in enumerate(self.txn_numbers)}
        """The index of each transaction in `txn_numbers`."""
        self._vertices_per_txn = 2 if nonadjacent_rw else 1

    def components(self) -> list[list[TxnNumber]]:
        """Return the transactions of each component that has a cycle, smallest component first."""
        adjacency = self.adjacency()
        components = []
        for component in strongly_connected(adjacency):
            positions = {vertex // self._vertices_per_txn for vertex in component}
            # Positions past the last transaction belong to the barriers of `_add_realtime_order`.
            txn_numbers = [self.txn_numbers[position] for position in positions if position < len(self.txn_numbers)]
            components.append(sorted(txn_numbers))
        return sorted(components, key=lambda txn_numbers: (len(txn_numbers), txn_numbers))

    def adjacency(self) -> Adjacency:
        """Return the successors of each vertex: first those of the transactions, then any barriers for real time."""
        adjacency = self._two_vertices_per_txn() if self.nonadjacent_rw else self._one_vertex_per_txn()
        if self.order is Order.PROCESS:
            self._add_session_order(adjacency)
        elif self.order is Order.REALTIME:
            self._add_realtime_order(adjacency)
        return adjacency

    def edges(self, kinds: Iterable[EdgeKind]) -> list[Edge]:
        """Return the edges of these kinds, those that point furthest back in time first.

        Most edges point forward in time, and a cycle needs one that does not. So `cycles` tries those first.
        """
        wanted = set(kinds)
        edges = set()
        for number in self.txn_numbers:
            for packed in self.graph.outgoing[number]:
                target = packed >> KIND_BITS
                if packed & KIND_MASK in wanted and target in self.positions:
                    edges.add(Edge(number, target, EdgeKind(packed & KIND_MASK)))
        txns = self.graph.txns
        return sorted(edges, key=lambda edge: (txns[edge.after].end_row - txns[edge.before].begin_row, edge))

    def edges_from(self, number: TxnNumber) -> list[PackedEdge]:
        """Return a transaction's outgoing edges within the view."""
        has_kind = self.has_kind
        positions = self.positions
        return [
            edge
            for edge in self.graph.outgoing[number]
            if has_kind[edge & KIND_MASK] and edge >> KIND_BITS in positions
        ]

    def _one_vertex_per_txn(self) -> Adjacency:
        """Return the adjacency lists of the stored edges."""
        positions = self.positions
        has_kind = self.has_kind
        outgoing = self.graph.outgoing
        if len(positions) == len(outgoing):  # In a view of all transactions, a position equals its number.
            return [[edge >> KIND_BITS for edge in edges if has_kind[edge & KIND_MASK]] for edges in outgoing]
        return [[positions[edge >> KIND_BITS] for edge in self.edges_from(number)] for number in self.txn_numbers]

    def _two_vertices_per_txn(self) -> Adjacency:
        """Return the adjacency lists of the stored edges, in which no rw edge can follow another."""
        adjacency: Adjacency = []
        for number in self.txn_numbers:
            rw_targets = []
            other_targets = []
            for edge in self.edges_from(number):
                target = 2 * self.positions[edge >> KIND_BITS]
                if IS_RW[edge & KIND_MASK]:
                    rw_targets.append(target + 1)
                else:
                    other_targets.append(target)
            adjacency.append(other_targets + rw_targets)  # Vertex 2i.
            adjacency.append(other_targets)  # Vertex 2i + 1.
        return adjacency

    def _add_session_order(self, adjacency: Adjacency) -> None:
        """Link each transaction to the previous successful one of its process."""
        last_by_process: dict[int, int] = {}
        for position, number in enumerate(self.txn_numbers):
            txn = self.graph.txns[number]
            if txn.process in last_by_process:
                self._link_from_txn(adjacency, last_by_process[txn.process], self._vertices_per_txn * position)
            if txn.end_row < END_OF_TIME:
                last_by_process[txn.process] = position

    def _add_realtime_order(self, adjacency: Adjacency) -> None:
        """Add a path from each transaction to all that began after it had ended, through a chain of *barriers*.

        A barrier is an extra vertex that stands for a moment in time.

        A transaction points to the first barrier after its end, and a barrier to the transactions that begin next.
        If T1 and T2 end before T3 and T4 begin, that is:

            T1 --+             +--> T3
                 +--> barrier -+--> T4
            T2 --+             +--> next barrier
        """
        barrier: int | None = None
        for _row, is_end, position in self._moments():
            if is_end:
                # A barrier with successors leads to transactions that began before this end, so we need a new one.
                if barrier is None or adjacency[barrier]:
                    if barrier is not None:
                        adjacency[barrier].append(len(adjacency))
                    barrier = len(adjacency)
                    adjacency.append([])
                self._link_from_txn(adjacency, position, barrier)
            elif barrier is not None:
                adjacency[barrier].append(self._vertices_per_txn * position)

    def _link_from_txn(self, adjacency: Adjacency, position: int, target_vertex: int) -> None:
        """Add an edge from each vertex of the transaction at `position`."""
        for offset in range(self._vertices_per_txn):
            adjacency[self._vertices_per_txn * position + offset].append(target_vertex)

    def _moments(self) -> list[tuple[int, bool, int]]:
        """Return (row index, is end, position) for the start and end of each transaction, in order."""
        txns = self.graph.txns
        moments = []
        for position, number in enumerate(self.txn_numbers):
            moments.append((txns[number].begin_row, False, position))
            if txns[number].end_row < END_OF_TIME:
                moments.append((txns[number].end_row, True, position))
        return sorted(moments)
