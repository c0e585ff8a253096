"""Finds shortest paths in a view of the dependency graph. `cycles` uses them to report a short example of a cycle.

A `View` is a part of the graph of transactions. An *rw edge* from a to b says that a missed a write of b. Snapshot
isolation allows cycles with two rw edges in a row, so a view can rule such paths out.

Besides the stored edges, a path may follow the order in time: from a transaction to any that began after it had ended.
Those edges are not stored, because there are O(n²) of them. But if we list the transactions in order of invocation,
the successors in time of each one are a suffix of that list:

    T0  T1  T2  T3  T4  T5
                    ------      began after T2 had ended
            --------------      began after T0 had ended

A search that has followed these edges from T2 has already reached T4 and T5. From T0 it needs to add only T2 and T3.
So the search remembers where the visited suffix begins, and takes linear time.
"""

from bisect import bisect_right
from collections import defaultdict, deque

from chaosctl.analysis.checks.isolation.graph import IS_RW, KIND_BITS, KIND_MASK, EdgeKind, View
from chaosctl.analysis.checks.isolation.levels import Order
from chaosctl.analysis.checks.isolation.txns import TxnNumber
from chaosctl.analysis.history.records import END_OF_TIME

Hop = tuple[TxnNumber, EdgeKind]
"""The next transaction on a path, and the kind of edge that leads to it."""

_SearchNode = tuple[TxnNumber, bool]
"""A transaction, and whether the path must not leave it by an rw edge."""

_Parents = dict[_SearchNode, tuple[_SearchNode, EdgeKind] | None]
"""From where, and by which kind of edge, the search first reached each node. None for the start."""

_SuffixStarts = dict[int | None, int]
"""Where the visited suffix begins. Session order has one suffix per process. Real time has a single one, under None."""


class PathFinder:
    """Breadth-first search in a view. `visited_count` counts the work of all searches, for the caller's budget."""

    def __init__(self, view: View) -> None:
        self.view = view
        self.visited_count = 0
        txns = view.graph.txns
        self._begin_rows = [txns[number].begin_row for number in view.txn_numbers]
        self._sessions: dict[int, list[TxnNumber]] = defaultdict(list)
        """The transactions of each client process, in order of invocation."""
        for number in view.txn_numbers:
            self._sessions[txns[number].process].append(number)

    def shortest(
        self, source: TxnNumber, target: TxnNumber, *, is_closed_by_rw: bool, max_length: int | None = None
    ) -> list[Hop] | None:
        """Return a shortest path of at most `max_length` edges, or None.

        The caller joins the path into a cycle, with an edge from `target` back to `source`. If that is an rw edge,
        and the view rules out two in a row, the path may neither start nor end with one.
        """
        view = self.view
        start = (source, is_closed_by_rw and view.nonadjacent_rw)
        parents: _Parents = {start: None}
        queue = deque([(start, 0)])
        suffix_starts: _SuffixStarts = {}

        while queue:
            current, length = queue.popleft()
            number, came_by_rw = current
            clashes_with_closing_edge = came_by_rw and is_closed_by_rw
            if number == target and not clashes_with_closing_edge:
                return _path_to(parents, current)
            if length == max_length:
                continue

            hops = self._dependents(number, allow_rw=not came_by_rw)
            hops += [(later, EdgeKind.ORDER) for later in self._take_successors_in_time(number, suffix_starts)]
            self.visited_count += len(hops) + 1
            for successor, kind in hops:
                following = (successor, view.nonadjacent_rw and IS_RW[kind])
                if following not in parents:
                    parents[following] = (current, kind)
                    queue.append((following, length + 1))
        return None

    def _dependents(self, number: TxnNumber, *, allow_rw: bool) -> list[Hop]:
        """Return the hops along a transaction's stored edges."""
        return [
            (edge >> KIND_BITS, EdgeKind(edge & KIND_MASK))
            for edge in self.view.edges_from(number)
            if allow_rw or not IS_RW[edge & KIND_MASK]
        ]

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


def _path_to(parents: _Parents, current: _SearchNode) -> list[Hop]:
    """Follow the parents back to the start, and return the path from there."""
    hops = []
    while (parent := parents[current]) is not None:
        number, _came_by_rw = current
        current, kind = parent
        hops.append((number, kind))
    return hops[::-1]
