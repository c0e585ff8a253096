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

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import pairwise

from chaosctl.analysis.checks.isolation.graph import (
    RW_BY_ORDER,
    RW_KINDS,
    WW_BY_ORDER,
    Edge,
    EdgeKind,
    Graph,
    kinds_up_to,
)
from chaosctl.analysis.checks.isolation.inference import IsolationAnomaly
from chaosctl.analysis.checks.isolation.levels import Level, Order
from chaosctl.analysis.checks.isolation.txns import TxnNumber
from chaosctl.analysis.checks.isolation.view import PathFinder, View

MAX_VISITED_EDGES = 1_000_000
"""Budget for one type of cycle, shared by its components."""

MAX_COMPONENTS = 100
"""Components that are searched per type of cycle, smallest first."""

MIN_CYCLE_LENGTH = 2
"""The graph has no self-loops, so a search can stop at a cycle of this length."""


def cycles_of(graph: Graph, level: Level) -> list[IsolationAnomaly]:
    """Return the most severe forbidden cycle of each component.

    The search first uses only the dependencies, then adds session order, and then real time, as far as the level
    respects these. It reports each type with the weakest order that shows it: G-single, not also G-single-realtime.
    """
    suspects = _txns_on_forbidden_cycles(graph, level)
    if not suspects:
        return []

    anomalies: list[IsolationAnomaly] = []
    sought_names = set(level.forbids)  # A type that a weaker order has shown is not sought again.
    reported_txns: set[TxnNumber] = set()  # One anomaly causes less severe cycles around it, which we leave out.
    for order in level.orders:
        for cycle_type in _cycle_types(order):
            if cycle_type.name not in sought_names:
                continue
            view = cycle_type.view(graph, suspects)
            components = [component for component in view.components() if reported_txns.isdisjoint(component)]
            reported_txns.update(*components)

            if examples := _example_anomalies(graph, cycle_type, components[:MAX_COMPONENTS]):
                anomalies += examples
                sought_names.remove(cycle_type.name)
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
    """Return the types of cycle, most severe first.

    G-nonadjacent has no row: components cannot tell one rw edge from several, so the search for G-single finds both.
    """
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


# A short example of each type.


def _example_anomalies(
    graph: Graph, cycle_type: _CycleType, components: list[list[TxnNumber]]
) -> list[IsolationAnomaly]:
    """Return one cycle of this type for each component that has one."""
    anomalies = []
    for component in components:
        if cycle := _example_cycle(graph, cycle_type, component, budget=MAX_VISITED_EDGES // len(components)):
            anomaly = IsolationAnomaly(
                kind=_classify(cycle),
                txns=tuple(edge.before for edge in cycle),
                edges=tuple(cycle),
                order=cycle_type.order,
                is_lost_update=_is_lost_update(graph, cycle),
            )
            anomalies.append(anomaly)
    return anomalies


def _example_cycle(graph: Graph, cycle_type: _CycleType, component: list[TxnNumber], budget: int) -> list[Edge] | None:
    if cycle_type.nonadjacent_rw:
        # First try without a second rw edge, since G-single is the more severe anomaly.
        without_rw = View(graph, component, set(cycle_type.kinds) - RW_KINDS, cycle_type.order)
        if cycle := _shortest_cycle(without_rw, cycle_type, budget, must_find=False):
            return cycle
    return _shortest_cycle(cycle_type.view(graph, component), cycle_type, budget, must_find=True)


def _shortest_cycle(view: View, cycle_type: _CycleType, budget: int, *, must_find: bool) -> list[Edge] | None:
    """For each required edge, look for a shortest path back to its start. Return the shortest cycle that results.

    With `must_find`, the search exceeds its budget until it has found one.
    """
    paths = PathFinder(view)
    shortest_so_far: list[Edge] | None = None
    for edge in _likeliest_first(view, cycle_type.required):
        may_give_up = shortest_so_far is not None or not must_find
        if may_give_up and paths.visited_count > budget:
            break
        # To beat a cycle of 5 edges, the new one may have 4: the required edge and a path of 3.
        max_length = None if shortest_so_far is None else len(shortest_so_far) - 2
        if path := paths.way_back(edge, max_length):
            shortest_so_far = [edge, *path]
            if len(shortest_so_far) == MIN_CYCLE_LENGTH:
                break
    return shortest_so_far


def _likeliest_first(view: View, kinds: Collection[EdgeKind]) -> list[Edge]:
    """Return the edges of these kinds, those that point furthest back in time first. A cycle needs such an edge."""
    txns = view.graph.txns
    edges = {edge for number in view.txn_numbers for edge in view.edges_from(number, kinds)}
    return sorted(edges, key=lambda edge: (txns[edge.after].end_row - txns[edge.before].begin_row, edge))


# The name of a cycle.


def _classify(cycle: list[Edge]) -> str:
    """Return the name of a cycle, by the rules in the module's docstring."""
    kinds = [edge.kind for edge in cycle]
    if EdgeKind.CONFLICT in kinds:
        return "G-SI"
    is_rw = [kind in RW_KINDS for kind in kinds]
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
        read_from_other = updater in graph.successors(other, {EdgeKind.WR})
        shared_keys = graph.txns[updater].updated_keys() & graph.txns[other].written_keys()
        if kind in missed_write_kinds and shared_keys and not read_from_other:
            return True
    return False
