"""Searches the part of a dependency graph in which one type of cycle lies: for its components, and for short paths.

A `View` selects some transactions and some kinds of edges. It numbers its transactions from 0: in a view of 7, 12 and
40, these have the *positions* 0, 1 and 2. Two constructions make it a plain graph for the algorithms of `digraph`.

Snapshot isolation forbids exactly the cycles without two rw edges in a row (A. Cerone and A. Gotsman, "Analysing
Snapshot Isolation", 2016). To find only those, the transaction at position i gets *two vertices*, which remember how a
path arrived:

    vertex    reached by        left by
    2i        any other edge    any edge
    2i + 1    an rw edge        any edge but rw

Real time orders each transaction before all that began after it had ended. That would take O(n²) edges. Instead, a
chain of *barriers*, extra vertices that stand for moments, gives the same paths. If T1 and T2 end before T3 and T4
begin:

    T1 --+             +--> T3
         +--> barrier -+--> T4
    T2 --+             +--> next barrier

Once the components show that there is a cycle, a `PathFinder` searches the view breadth first for a short one.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Collection, Iterable
from typing import NamedTuple

from chaosctl.analysis.checks.isolation.digraph import Adjacency, strongly_connected
from chaosctl.analysis.checks.isolation.graph import RW_KINDS, Edge, EdgeKind, Graph
from chaosctl.analysis.checks.isolation.levels import Order
from chaosctl.analysis.checks.isolation.txns import TxnNumber
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME


class View:
    """The given transactions and kinds of edges, plus the edges of an order in time.

    With `nonadjacent_rw`, no path has two rw edges in a row.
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
        self.txn_numbers = sorted(txn_numbers)
        self.kinds = frozenset(kinds)
        self.order = order
        self.nonadjacent_rw = nonadjacent_rw
        self._vertices_per_txn = 2 if nonadjacent_rw else 1
        self._vertex = {number: self._vertices_per_txn * position for position, number in enumerate(self.txn_numbers)}
        """The first vertex of each transaction."""

    def edges_from(self, number: TxnNumber, kinds: Collection[EdgeKind]) -> list[Edge]:
        """Return a transaction's stored edges of these kinds that stay within the view."""
        return [edge for edge in self.graph.edges_from(number, kinds) if edge.after in self._vertex]

    def components(self) -> list[list[TxnNumber]]:
        """Return the transactions of each strongly connected component that has a cycle, smallest component first."""
        components = []
        for vertices in strongly_connected(self.adjacency()):
            positions = {vertex // self._vertices_per_txn for vertex in vertices}
            # Positions past the last transaction belong to barriers.
            txn_numbers = [self.txn_numbers[position] for position in positions if position < len(self.txn_numbers)]
            components.append(sorted(txn_numbers))
        return sorted(components, key=lambda txn_numbers: (len(txn_numbers), txn_numbers))

    def adjacency(self) -> Adjacency:
        """Return the successors of each vertex: first those of the transactions, then those of any barriers."""
        if self.nonadjacent_rw:
            adjacency = self._two_vertices_per_txn()
        else:
            adjacency = [self._targets(number, self.kinds) for number in self.txn_numbers]

        if self.order is Order.PROCESS:
            self._add_session_order(adjacency)
        elif self.order is Order.REALTIME:
            self._add_realtime_order(adjacency)
        return adjacency

    def _targets(self, number: TxnNumber, kinds: Collection[EdgeKind]) -> list[int]:
        """Return the first vertex of each successor within the view."""
        vertex = self._vertex
        return [vertex[successor] for successor in self.graph.successors(number, kinds) if successor in vertex]

    def _two_vertices_per_txn(self) -> Adjacency:
        rw_kinds = self.kinds & RW_KINDS
        other_kinds = self.kinds - RW_KINDS
        adjacency: Adjacency = []
        for number in self.txn_numbers:
            rw_targets = [vertex + 1 for vertex in self._targets(number, rw_kinds)]
            other_targets = self._targets(number, other_kinds)
            adjacency.append(other_targets + rw_targets)  # Vertex 2i.
            adjacency.append(other_targets)  # Vertex 2i + 1.
        return adjacency

    def _add_session_order(self, adjacency: Adjacency) -> None:
        """Link each successful transaction to the next one of its process. Any other has no known end."""
        last_by_process: dict[int, TxnNumber] = {}
        for number in self.txn_numbers:
            txn = self.graph.txns[number]
            if txn.process in last_by_process:
                self._link(adjacency, last_by_process[txn.process], self._vertex[number])
            if txn.outcome == "ok":
                last_by_process[txn.process] = number

    def _add_realtime_order(self, adjacency: Adjacency) -> None:
        """Link each transaction to the first barrier after its end, and each barrier to those that begin next."""
        txns = [self.graph.txns[number] for number in self.txn_numbers]
        starts = [(txn.begin_row, False, txn.number) for txn in txns]
        ends = [(txn.end_row, True, txn.number) for txn in txns if txn.outcome == "ok"]

        barrier = _add_vertex(adjacency)
        for _row, is_end, number in sorted(starts + ends):
            if not is_end:
                adjacency[barrier].append(self._vertex[number])
                continue
            if adjacency[barrier]:  # It leads to transactions that began before this end, so we need a new one.
                next_barrier = _add_vertex(adjacency)
                adjacency[barrier].append(next_barrier)
                barrier = next_barrier
            self._link(adjacency, number, barrier)

    def _link(self, adjacency: Adjacency, number: TxnNumber, target_vertex: int) -> None:
        """Add an edge from each vertex of a transaction."""
        for offset in range(self._vertices_per_txn):
            adjacency[self._vertex[number] + offset].append(target_vertex)


def _add_vertex(adjacency: Adjacency) -> int:
    adjacency.append([])
    return len(adjacency) - 1


# Shortest paths.


class _Arrival(NamedTuple):
    """A node of the search: a transaction, and how the path may go on from it."""

    txn: TxnNumber
    forbids_rw: bool
    """Whether the path came by an rw edge, in a view that rules out two in a row."""


_Parents = dict[_Arrival, tuple[_Arrival, Edge] | None]
"""From where, and by which edge, the search first reached each node. None for the start."""

_SuffixStarts = dict[int | None, int]
"""Where the visited suffix begins. Session order has one suffix per process. Real time has a single one, under None."""


class PathFinder:
    """Searches one view. `visited_count` counts the work of all searches, for the caller's budget.

    Besides the stored edges, a path may follow an order in time. If we list the transactions in order of invocation,
    the successors in time of each one are a suffix of that list:

        T0  T1  T2  T3  T4  T5
                        ------      began after T2 had ended
                --------------      began after T0 had ended

    A search that has followed these edges from T2 has already reached T4 and T5. From T0 it needs to add only T2 and
    T3. So the search remembers where the visited suffix begins, and takes linear time.
    """

    def __init__(self, view: View) -> None:
        self.view = view
        self.visited_count = 0
        txns = view.graph.txns
        self._begin_rows = [txns[number].begin_row for number in view.txn_numbers]
        self._sessions = grouped(view.txn_numbers, lambda number: txns[number].process)
        """The transactions of each client process, in order of invocation."""

    def way_back(self, edge: Edge, max_length: int | None) -> list[Edge] | None:
        """Return a shortest path of at most `max_length` edges that closes `edge` to a cycle, or None.

        If `edge` is rw, and the view rules out two in a row, the path may neither start nor end with one.
        """
        start = self._arrival_by(edge)
        parents: _Parents = {start: None}
        queue = deque([(start, 0)])
        suffix_starts: _SuffixStarts = {}

        while queue:
            current, length = queue.popleft()
            if current.txn == edge.before and not (current.forbids_rw and edge.kind in RW_KINDS):
                return _path_to(parents, current)
            if length == max_length:
                continue

            kinds = self.view.kinds - RW_KINDS if current.forbids_rw else self.view.kinds
            hops = self.view.edges_from(current.txn, kinds)
            for later in self._take_successors_in_time(current.txn, suffix_starts):
                hops.append(Edge(current.txn, later, EdgeKind.ORDER))
            self.visited_count += len(hops) + 1

            for hop in hops:
                following = self._arrival_by(hop)
                if following not in parents:
                    parents[following] = (current, hop)
                    queue.append((following, length + 1))
        return None

    def _arrival_by(self, edge: Edge) -> _Arrival:
        return _Arrival(edge.after, forbids_rw=self.view.nonadjacent_rw and edge.kind in RW_KINDS)

    def _take_successors_in_time(self, number: TxnNumber, suffix_starts: _SuffixStarts) -> list[TxnNumber]:
        """Return the transactions after this one in the view's order that no earlier call has returned.

        Updates `suffix_starts`. A transaction without a successful answer has no known end, and so no successors.
        """
        txn = self.view.graph.txns[number]
        if self.view.order is Order.NONE or txn.end_row == END_OF_TIME:
            return []

        if self.view.order is Order.REALTIME:
            process = None
            txn_numbers = self.view.txn_numbers
            start = bisect_right(self._begin_rows, txn.end_row)
        else:
            process = txn.process
            txn_numbers = self._sessions[txn.process]
            start = bisect_right(txn_numbers, number)

        end = suffix_starts.get(process, len(txn_numbers))
        suffix_starts[process] = min(start, end)
        return txn_numbers[start:end]


def _path_to(parents: _Parents, current: _Arrival) -> list[Edge]:
    """Follow the parents back to the start, and return the path from there."""
    path = []
    while (parent := parents[current]) is not None:
        current, edge = parent
        path.append(edge)
    return path[::-1]
