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
from dataclasses import dataclass
from itertools import pairwise

from chaosctl.analysis.checks.isolation.anomalies import SUFFIXES, Anomaly
from chaosctl.analysis.checks.isolation.graph import (
    IS_RW,
    KIND_BITS,
    KIND_MASK,
    RW_KINDS,
    WW_KINDS,
    Edge,
    EdgeKind,
    Graph,
    View,
)
from chaosctl.analysis.checks.isolation.inference import is_lost_update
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
    respected_orders = [order for order in Order if order <= level.order]
    for order in respected_orders:
        for cycle_type in _cycle_types(order):
            if cycle_type.name not in unreported_names:
                continue
            view = View(graph, suspects, cycle_type.kinds, order, nonadjacent_rw=cycle_type.nonadjacent_rw)
            # One anomaly usually causes further, less severe cycles around it. So each component is reported once.
            components = [component for component in view.components() if reported_txns.isdisjoint(component)]
            reported_txns.update(*components)

            examples = _example_anomalies(graph, cycle_type, order, components[:MAX_COMPONENTS])
            if examples:
                anomalies += examples
                unreported_names.remove(cycle_type.name)
    return anomalies


def _txns_on_forbidden_cycles(graph: Graph, level: Level) -> set[TxnNumber]:
    """Find them in one pass over the graph, which is all that a valid history costs."""
    forbidden = [cycle_type for cycle_type in _cycle_types(level.order) if cycle_type.name in level.forbids]
    widest = forbidden[-1]  # The last type has the edges of all the others.
    view = View(graph, range(len(graph.txns)), widest.kinds, level.order, nonadjacent_rw=widest.nonadjacent_rw)
    return {number for component in view.components() for number in component}


@dataclass(frozen=True)
class _CycleType:
    """Cycles that consist of edges in `kinds` and have at least one in `required`."""

    name: str
    kinds: tuple[EdgeKind, ...]
    required: tuple[EdgeKind, ...]
    nonadjacent_rw: bool = False
    """Whether two rw edges in a row are ruled out."""


def _cycle_types(order: Order) -> list[_CycleType]:
    """Return the types of cycle, most severe first. The search for G-single also finds G-nonadjacent."""
    ww = WW_KINDS[order]
    ww_wr = (*ww, EdgeKind.WR)
    rw = RW_KINDS[order]
    return [
        _CycleType("G0", kinds=ww, required=ww),
        _CycleType("G1c", kinds=ww_wr, required=(EdgeKind.WR,)),
        _CycleType("G-single", kinds=(*ww_wr, *rw), required=rw, nonadjacent_rw=True),
        _CycleType("G-SI", kinds=(*ww_wr, *rw, EdgeKind.CONFLICT), required=(EdgeKind.CONFLICT,), nonadjacent_rw=True),
        _CycleType("G2-item", kinds=(*ww_wr, *rw), required=rw),
    ]


def _example_anomalies(
    graph: Graph, cycle_type: _CycleType, order: Order, components: list[list[TxnNumber]]
) -> list[Anomaly]:
    """Return one cycle of this type for each component that has one."""
    anomalies = []
    for component in components:
        cycle = _example_cycle(graph, cycle_type, order, component, budget=MAX_VISITED_EDGES // len(components))
        if cycle is not None:
            anomaly = Anomaly(
                name=_classify(cycle) + SUFFIXES[order],
                txns=tuple(edge.before for edge in cycle),
                edges=tuple(cycle),
                is_lost_update=is_lost_update(graph, cycle),
            )
            anomalies.append(anomaly)
    return anomalies


def _example_cycle(
    graph: Graph, cycle_type: _CycleType, order: Order, component: list[TxnNumber], budget: int
) -> list[Edge] | None:
    """Return a short cycle of this type within one component."""
    if cycle_type.nonadjacent_rw:
        # First try without a second rw edge, since G-single is the more severe anomaly.
        kinds_without_rw = [kind for kind in cycle_type.kinds if not IS_RW[kind]]
        cycle = _shortest_cycle(View(graph, component, kinds_without_rw, order), cycle_type, budget, must_find=False)
        if cycle is not None:
            return cycle
    view = View(graph, component, cycle_type.kinds, order, nonadjacent_rw=cycle_type.nonadjacent_rw)
    return _shortest_cycle(view, cycle_type, budget, must_find=True)


def _shortest_cycle(view: View, cycle_type: _CycleType, budget: int, *, must_find: bool) -> list[Edge] | None:
    """For each required edge, look for a shortest path back to its start. Return the shortest cycle that results.

    With `must_find`, the search exceeds its budget until it has found one.
    """
    paths = PathFinder(view)
    shortest_so_far: list[Edge] | None = None
    for before, after, kind in view.edges(cycle_type.required):
        if paths.visited_count > budget and (shortest_so_far is not None or not must_find):
            break
        # To beat a cycle of 5 edges, the new one may have 4: the required edge and a path of 3.
        max_length = None if shortest_so_far is None else len(shortest_so_far) - 2
        hops = paths.shortest(after, before, is_closed_by_rw=IS_RW[kind], max_length=max_length)
        if hops is not None:
            shortest_so_far = [Edge(before, after, kind)]
            for number, hop_kind in hops:
                shortest_so_far.append(Edge(shortest_so_far[-1].after, number, hop_kind))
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


# Shortest paths, for the examples.


Hop = tuple[TxnNumber, EdgeKind]
"""The next transaction on a path, and the kind of edge that leads to it."""

_SearchNode = tuple[TxnNumber, bool]
"""A transaction, and whether the path must not leave it by an rw edge."""

_Parents = dict[_SearchNode, tuple[_SearchNode, EdgeKind] | None]
"""From where, and by which kind of edge, the search first reached each node. None for the start."""

_SuffixStarts = dict[int | None, int]
"""Where the visited suffix begins. Session order has one suffix per process. Real time has a single one, under None."""


class PathFinder:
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
