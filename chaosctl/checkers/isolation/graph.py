"""The dependency graph of transactions, with strongly connected components and shortest paths.

Session order and real-time order are not stored, because they would need O(n²) edges. To find components, a `View` adds
O(n) edges with the same reachability. To find paths, `PathFinder` uses the fact that a transaction's successors in time
are a suffix of the transactions in order of invocation.
"""

from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Iterable
from enum import IntEnum

from chaosctl.checkers.isolation.digraph import Adjacency, strongly_connected
from chaosctl.checkers.isolation.txns import NEVER, Txn


class Kind(IntEnum):
    """The type of an edge from a to b.

    The _PROCESS and _REALTIME variants rest on a version order that was inferred from session order or real time. They
    count only for levels that respect this order.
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


class Order(IntEnum):
    """The order in time that an isolation level respects. Each one includes the one before."""

    NONE = 0
    PROCESS = 1
    REALTIME = 2


KIND_BITS, KIND_MASK = 4, 15
"""An edge is stored as `target << KIND_BITS | kind`, because there may be millions."""

WW_KINDS = {
    Order.NONE: (Kind.WW,),
    Order.PROCESS: (Kind.WW, Kind.WW_PROCESS),
    Order.REALTIME: (Kind.WW, Kind.WW_PROCESS, Kind.WW_REALTIME),
}
"""The ww edges that count for a level with each order."""

RW_KINDS = {
    Order.NONE: (Kind.RW,),
    Order.PROCESS: (Kind.RW, Kind.RW_PROCESS),
    Order.REALTIME: (Kind.RW, Kind.RW_PROCESS, Kind.RW_REALTIME),
}
"""The rw edges that count for a level with each order."""

IS_RW = [kind in RW_KINDS[Order.REALTIME] for kind in Kind]
"""Indexed by `Kind`."""


class Graph:
    """Transactions, and the outgoing edges of each. Both lists are indexed by `Txn.number`."""

    def __init__(self, txns: list[Txn]) -> None:
        self.txns = txns
        self.out: list[list[int]] = [[] for _ in txns]
        """Edges in their stored form, see KIND_BITS."""

    def link(self, before: int, after: int, kind: Kind) -> None:
        """Add an edge, unless it is a self-loop."""
        if before != after:
            self.out[before].append(after << KIND_BITS | kind)

    def successors(self, number: int, kind: Kind) -> list[int]:
        """Return the targets of a transaction's edges of one kind."""
        return [edge >> KIND_BITS for edge in self.out[number] if edge & KIND_MASK == kind]


class View:
    """A subgraph with the given nodes and kinds of edges, plus the edges of `order`.

    With `nonadjacent_rw`, no path has two rw edges in a row. Snapshot isolation forbids exactly the cycles of this form
    (A. Cerone and A. Gotsman, "Analysing Snapshot Isolation", 2016). Transaction i then becomes two nodes: rw edges
    lead to 2i + 1, which has no outgoing rw edges, and all other edges lead to 2i.
    """

    def __init__(
        self, graph: Graph, nodes: Iterable[int], kinds: Iterable[Kind], order: Order, *, nonadjacent_rw: bool = False
    ) -> None:
        self.graph = graph
        self.order = order
        self.nonadjacent_rw = nonadjacent_rw
        self.nodes = sorted(nodes)
        self.kinds = [kind in set(kinds) for kind in Kind]
        """Indexed by `Kind`: whether the view has such edges."""
        self.positions = {node: position for position, node in enumerate(self.nodes)}
        self._nodes_per_txn = 2 if nonadjacent_rw else 1

    def components(self) -> list[list[int]]:
        """Return the transactions of each component that has a cycle, smallest component first."""
        adjacent = self.adjacent()
        components = []
        for component in strongly_connected(adjacent):
            inside = {node // self._nodes_per_txn for node in component}
            nodes = [self.nodes[position] for position in inside if position < len(self.nodes)]
            components.append(sorted(nodes))
        return sorted(components, key=lambda nodes: (len(nodes), nodes))

    def adjacent(self) -> Adjacency:
        """Return adjacency lists, indexed by position in `nodes`. Barrier nodes follow the transactions."""
        adjacent = self._split_dependencies() if self.nonadjacent_rw else self._dependencies()
        if self.order is Order.PROCESS:
            self._add_session_order(adjacent)
        elif self.order is Order.REALTIME:
            self._add_realtime_order(adjacent)
        return adjacent

    def edges(self, kinds: Iterable[Kind]) -> list[tuple[int, int, Kind]]:
        """Return the edges of these kinds as (source, target, kind), those that point furthest back in time first."""
        wanted = [kind in set(kinds) for kind in Kind]
        edges = {
            (node, edge >> KIND_BITS, Kind(edge & KIND_MASK))
            for node in self.nodes
            for edge in self.graph.out[node]
            if wanted[edge & KIND_MASK] and edge >> KIND_BITS in self.positions
        }
        txns = self.graph.txns
        return sorted(edges, key=lambda edge: (txns[edge[1]].ended - txns[edge[0]].begun, edge))

    def edges_from(self, node: int) -> list[int]:
        """Return a transaction's outgoing edges within the view, in their stored form."""
        kinds, positions = self.kinds, self.positions
        return [edge for edge in self.graph.out[node] if kinds[edge & KIND_MASK] and edge >> KIND_BITS in positions]

    def _dependencies(self) -> Adjacency:
        positions = self.positions
        kinds = self.kinds
        out = self.graph.out
        if len(positions) == len(out):  # In a view of all transactions, a position equals its number.
            return [[edge >> KIND_BITS for edge in edges if kinds[edge & KIND_MASK]] for edges in out]
        return [[positions[edge >> KIND_BITS] for edge in self.edges_from(node)] for node in self.nodes]

    def _split_dependencies(self) -> Adjacency:
        """Like `_dependencies`, with two nodes per transaction."""
        adjacent: Adjacency = []
        for node in self.nodes:
            by_rw, by_others = [], []
            for edge in self.edges_from(node):
                target = 2 * self.positions[edge >> KIND_BITS]
                if IS_RW[edge & KIND_MASK]:
                    by_rw.append(target + 1)
                else:
                    by_others.append(target)
            adjacent += [by_others + by_rw, by_others]
        return adjacent

    def _add_session_order(self, adjacent: Adjacency) -> None:
        """Link each transaction to the previous successful one of its process."""
        last_by_process: dict[int, int] = {}
        for position, node in enumerate(self.nodes):
            txn = self.graph.txns[node]
            if txn.process in last_by_process:
                self._link(adjacent, last_by_process[txn.process], self._nodes_per_txn * position)
            if txn.ended < NEVER:
                last_by_process[txn.process] = position

    def _add_realtime_order(self, adjacent: Adjacency) -> None:
        """Add a chain of barrier nodes.

        A transaction points to the first barrier after its end, and a barrier to the transactions that begin next.
        If T1 and T2 end before T3 and T4 begin, that is:

            T1 --+             +--> T3
                 +--> barrier -+--> T4
            T2 --+             +--> next barrier
        """
        barrier: int | None = None
        for _index, is_end, position in self._moments():
            if is_end:
                if barrier is None or adjacent[barrier]:  # A barrier with successors lies before this end.
                    barrier = _append_barrier(adjacent, barrier)
                self._link(adjacent, position, barrier)
            elif barrier is not None:
                adjacent[barrier].append(self._nodes_per_txn * position)

    def _link(self, adjacent: Adjacency, position: int, target: int) -> None:
        """Add an edge from each node of the transaction at `position`."""
        for offset in range(self._nodes_per_txn):
            adjacent[self._nodes_per_txn * position + offset].append(target)

    def _moments(self) -> list[tuple[int, bool, int]]:
        """Return (row index, is end, position) for the start and end of each transaction, in order."""
        txns = self.graph.txns
        moments = []
        for position, node in enumerate(self.nodes):
            moments.append((txns[node].begun, False, position))
            if txns[node].ended < NEVER:
                moments.append((txns[node].ended, True, position))
        return sorted(moments)


def _append_barrier(adjacent: Adjacency, previous: int | None) -> int:
    barrier = len(adjacent)
    adjacent.append([])
    if previous is not None:
        adjacent[previous].append(barrier)
    return barrier


Step = tuple[int, Kind]
"""The next transaction on a path, and the kind of edge that leads to it."""

_State = tuple[int, bool]
"""A transaction, and whether the path must not leave it by an rw edge."""


class PathFinder:
    """Breadth-first search in a view. `visited` counts the work of all searches, for the caller's budget."""

    def __init__(self, view: View) -> None:
        self.view = view
        self.visited = 0
        txns = view.graph.txns
        self._begun = [txns[node].begun for node in view.nodes]
        self._sessions: dict[int, list[int]] = defaultdict(list)
        for node in view.nodes:
            self._sessions[txns[node].process].append(node)

    def shortest(self, source: int, target: int, *, after_rw: bool, max_length: int = NEVER) -> list[Step] | None:
        """Return a shortest path of at most `max_length` edges, or None.

        `after_rw` says that an rw edge from `target` to `source` closes the cycle.
        """
        view = self.view
        start = (source, after_rw and view.nonadjacent_rw)
        parents: dict[_State, tuple[_State, Kind] | None] = {start: None}
        queue = deque([(start, 0)])
        suffix_starts: dict[int | None, int] = {}
        while queue:
            state, length = queue.popleft()
            node, came_by_rw = state
            if node == target and not (came_by_rw and after_rw):
                return _path_to(parents, state)
            if length == max_length:
                continue
            reached = self._dependents(node, allow_rw=not came_by_rw)
            reached += [(later, Kind.ORDER) for later in self._successors_in_time(node, suffix_starts)]
            self.visited += len(reached) + 1
            for successor, kind in reached:
                following = (successor, view.nonadjacent_rw and IS_RW[kind])
                if following not in parents:
                    parents[following] = (state, kind)
                    queue.append((following, length + 1))
        return None

    def _dependents(self, node: int, *, allow_rw: bool) -> list[Step]:
        return [
            (edge >> KIND_BITS, Kind(edge & KIND_MASK))
            for edge in self.view.edges_from(node)
            if allow_rw or not IS_RW[edge & KIND_MASK]
        ]

    def _successors_in_time(self, node: int, suffix_starts: dict[int | None, int]) -> list[int]:
        """Return the transactions after `node` in the view's order that no earlier call has returned.

        `suffix_starts` tracks where the returned suffix begins: per process, or under None for real time.
        """
        txn = self.view.graph.txns[node]
        if self.view.order is Order.NONE or txn.ended == NEVER:
            return []
        if self.view.order is Order.REALTIME:
            process, nodes = None, self.view.nodes
            start = bisect_right(self._begun, txn.ended)
        else:
            process = txn.process
            nodes = self._sessions[txn.process]
            start = bisect_right(nodes, node)
        end = suffix_starts.get(process, len(nodes))
        suffix_starts[process] = min(start, end)
        return nodes[start:end]


def _path_to(parents: dict[_State, tuple[_State, Kind] | None], state: _State) -> list[Step]:
    steps = []
    while (before := parents[state]) is not None:
        node, _came_by_rw = state
        state, kind = before
        steps.append((node, kind))
    return steps[::-1]
