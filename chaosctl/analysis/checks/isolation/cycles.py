"""Finds the cycles of dependencies that an isolation level forbids, and names them as Adya and Elle do.

An edge from transaction a to b says that a must come first. It is ww if b overwrote a write of a, wr if b read a write
of a, and rw if a missed a write of b. A cycle is named after its edges:

- G0: only ww edges.
- G1c: ww and wr edges.
- G-single: exactly one rw edge.
- G-nonadjacent: several rw edges, but no two in a row.
- G2-item: two rw edges in a row.
- G-SI: a CONFLICT edge, which is an rw edge between two writers of one key.

A *component* is a strongly connected component: a group of transactions that all reach each other. Components show in
linear time whether a type of cycle exists. To find a short example for the report takes longer, so that search has a
budget. It goes on until it has at least one cycle, so the budget never changes a verdict.
"""

from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise

from chaosctl.analysis.checks.isolation.graph import (
    IS_RW,
    KIND_BITS,
    KIND_MASK,
    RW_BY_ORDER,
    WW_BY_ORDER,
    Edge,
    EdgeKind,
    Graph,
    View,
    kinds_up_to,
)
from chaosctl.analysis.checks.isolation.inference import Anomaly
from chaosctl.analysis.checks.isolation.levels import Level, Order
from chaosctl.analysis.checks.isolation.txns import TxnNumber
from chaosctl.analysis.history.records import END_OF_TIME

MAX_VISITED_EDGES = 1_000_000
"""Budget for one type of cycle, shared by its components."""

MAX_COMPONENTS = 100
"""Components that are searched per type of cycle, smallest first."""

MIN_CYCLE_LENGTH = 2
"""The graph has no self-loops, so a search can stop at a cycle of this length."""


def cycles_of(graph: Graph, level: Level) -> list[Anomaly]:
    """Return the most severe forbidden cycle of each component.

    The search first uses only the dependencies, then adds session order, and then real time, as far as the level
    respects these. It reports each type with the weakest order that shows it: G-single, not also G-single-realtime.
    """
    suspects = _txns_on_forbidden_cycles(graph, level)
    if not suspects:
        return []

    anomalies: list[Anomaly] = []
    unreported_names = set(level.forbids)
    reported_txns: set[TxnNumber] = set()
    for order in level.orders:
        for cycle_type in _cycle_types(order):
            if cycle_type.name not in unreported_names:
                continue
            view = cycle_type.view(graph, suspects)
            # One anomaly usually causes further, less severe cycles around it. So each component is reported once.
            components = [component for component in view.components() if reported_txns.isdisjoint(component)]
            reported_txns.update(*components)

            examples = _example_anomalies(graph, cycle_type, components[:MAX_COMPONENTS])
            if examples:
                anomalies += examples
                unreported_names.remove(cycle_type.name)
    return anomalies


def _txns_on_forbidden_cycles(graph: Graph, level: Level) -> set[TxnNumber]:
    """Find them in one pass over the graph, which is all that a valid history costs."""
    forbidden = [cycle_type for cycle_type in _cycle_types(level.order) if cycle_type.name in level.forbids]
    widest = forbidden[-1]  # The last type has the edges of all the others.
    view = widest.view(graph, range(len(graph.txns)))
    return {number for component in view.components() for number in component}


@dataclass(frozen=True)
class _CycleType:
    """Cycles that consist of edges in `kinds` and have at least one in `required`. They may follow `order`."""

    name: str
    order: Order
    kinds: tuple[EdgeKind, ...]
    required: tuple[EdgeKind, ...]
    nonadjacent_rw: bool = False
    """Whether two rw edges in a row are ruled out."""

    def view(self, graph: Graph, txn_numbers: Iterable[TxnNumber]) -> View:
        """Return the subgraph of these transactions in which such cycles lie."""
        return View(graph, txn_numbers, self.kinds, self.order, nonadjacent_rw=self.nonadjacent_rw)


def _cycle_types(order: Order) -> list[_CycleType]:
    """Return the types of cycle, most severe first. The search for G-single also finds G-nonadjacent."""
    ww = kinds_up_to(order, WW_BY_ORDER)
    ww_wr = (*ww, EdgeKind.WR)
    rw = kinds_up_to(order, RW_BY_ORDER)
    conflict = (EdgeKind.CONFLICT,)
    return [
        _CycleType("G0", order, kinds=ww, required=ww),
        _CycleType("G1c", order, kinds=ww_wr, required=(EdgeKind.WR,)),
        _CycleType("G-single", order, kinds=(*ww_wr, *rw), required=rw, nonadjacent_rw=True),
        _CycleType("G-SI", order, kinds=(*ww_wr, *rw, *conflict), required=conflict, nonadjacent_rw=True),
        _CycleType("G2-item", order, kinds=(*ww_wr, *rw), required=rw),
    ]


def _example_anomalies(graph: Graph, cycle_type: _CycleType, components: list[list[TxnNumber]]) -> list[Anomaly]:
    """Return one cycle of this type for each component that has one."""
    anomalies = []
    for component in components:
        if cycle := _example_cycle(graph, cycle_type, component, budget=MAX_VISITED_EDGES // len(components)):
            anomaly = Anomaly(
                kind=_classify(cycle),
                txns=tuple(edge.before for edge in cycle),
                edges=tuple(cycle),
                order=cycle_type.order,
                is_lost_update=_is_lost_update(graph, cycle),
            )
            anomalies.append(anomaly)
    return anomalies


def _example_cycle(graph: Graph, cycle_type: _CycleType, component: list[TxnNumber], budget: int) -> list[Edge] | None:
    """Return a short cycle of this type within one component."""
    if cycle_type.nonadjacent_rw:
        # First try without a second rw edge, since G-single is the more severe anomaly.
        without_rw = View(graph, component, [kind for kind in cycle_type.kinds if not IS_RW[kind]], cycle_type.order)
        if cycle := _shortest_cycle(without_rw, cycle_type, budget, must_find=False):
            return cycle
    return _shortest_cycle(cycle_type.view(graph, component), cycle_type, budget, must_find=True)


def _shortest_cycle(view: View, cycle_type: _CycleType, budget: int, *, must_find: bool) -> list[Edge] | None:
    """For each required edge, look for a shortest path back to its start. Return the shortest cycle that results.

    With `must_find`, the search exceeds its budget until it has found one.
    """
    paths = _PathFinder(view)
    shortest_so_far: list[Edge] | None = None
    for edge in view.edges(cycle_type.required):
        if paths.visited_count > budget and (shortest_so_far is not None or not must_find):
            break
        # To beat a cycle of 5 edges, the new one may have 4: the required edge and a path of 3.
        max_length = None if shortest_so_far is None else len(shortest_so_far) - 2
        if path := paths.way_back(edge, max_length):
            shortest_so_far = [edge, *path]
            if len(shortest_so_far) == MIN_CYCLE_LENGTH:
                break
    return shortest_so_far


def _classify(cycle: list[Edge]) -> str:
    """Return the name of a cycle, by the rules in the module's docstring."""
    kinds = [edge.kind for edge in cycle]
    if EdgeKind.CONFLICT in kinds:
        return "G-SI"
    is_rw = [IS_RW[kind] for kind in kinds]
    if not any(is_rw):
        return "G1c" if EdgeKind.WR in kinds else "G0"
    if sum(is_rw) == 1:
        return "G-single"
    has_adjacent_rw = any(current and following for current, following in pairwise([*is_rw, is_rw[0]]))
    return "G2-item" if has_adjacent_rw else "G-nonadjacent"


def _is_lost_update(graph: Graph, cycle: list[Edge]) -> bool:
    """Return whether a cycle has two transactions, of which one updated a key without seeing the other's write."""
    missed_write_kinds = (EdgeKind.RW, EdgeKind.CONFLICT)
    if len(cycle) != 2 or any(edge.kind not in (EdgeKind.WW, *missed_write_kinds) for edge in cycle):
        return False
    for updater, other, kind in cycle:
        saw_no_write = kind in missed_write_kinds and updater not in graph.successors(other, EdgeKind.WR)
        if saw_no_write and graph.txns[updater].updated_keys() & graph.txns[other].written_keys():
            return True
    return False


# Shortest paths, for the examples.


_Hop = tuple[TxnNumber, EdgeKind]
"""The next transaction on a path, and the kind of edge that leads to it."""

_SearchNode = tuple[TxnNumber, bool]
"""A transaction, and whether the path must not leave it by an rw edge."""

_Parents = dict[_SearchNode, tuple[_SearchNode, EdgeKind] | None]
"""From where, and by which kind of edge, the search first reached each node. None for the start."""

_SuffixStarts = dict[int | None, int]
"""Where the visited suffix begins. Session order has one suffix per process. Real time has a single one, under None."""


class _PathFinder:
    """Breadth-first search in a view. `visited_count` counts the work of all searches, for the caller's budget.

    A `View` is a part of the graph of transactions. Snapshot isolation allows cycles with two rw edges in a row, so a
    view can rule such paths out.

    Besides the stored edges, a path may follow the order in time: from a transaction to any that began after it had
    ended. Those edges are not stored, because there are O(n²) of them. But if we list the transactions in order of
    invocation, the successors in time of each one are a suffix of that list:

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
        self._sessions: dict[int, list[TxnNumber]] = defaultdict(list)
        """The transactions of each client process, in order of invocation."""
        for number in view.txn_numbers:
            self._sessions[txns[number].process].append(number)

    def way_back(self, edge: Edge, max_length: int | None) -> list[Edge] | None:
        """Return a shortest path of at most `max_length` edges that closes `edge` to a cycle, or None.

        If `edge` is rw, and the view rules out two in a row, the path may neither start nor end with one.
        """
        view = self.view
        start = (edge.after, IS_RW[edge.kind] and view.nonadjacent_rw)
        parents: _Parents = {start: None}
        queue = deque([(start, 0)])
        suffix_starts: _SuffixStarts = {}

        while queue:
            current, length = queue.popleft()
            number, came_by_rw = current
            clashes_with_closing_edge = came_by_rw and IS_RW[edge.kind]
            if number == edge.before and not clashes_with_closing_edge:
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

    def _dependents(self, number: TxnNumber, *, allow_rw: bool) -> list[_Hop]:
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


def _path_to(parents: _Parents, current: _SearchNode) -> list[Edge]:
    """Follow the parents back to the start, and return the path from there."""
    path = []
    while (parent := parents[current]) is not None:
        after, _ = current
        current, kind = parent
        before, _ = current
        path.append(Edge(before, after, kind))
    return path[::-1]
