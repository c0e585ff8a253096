"""Finds the cycles that an isolation level forbids, and names them as Adya and Elle do.

- G0: only ww edges.
- G1c: ww and wr edges.
- G-single: exactly one rw edge.
- G-nonadjacent: several rw edges, but no two in a row.
- G2-item: two rw edges in a row.
- G-SI: a CONFLICT edge.

Strongly connected components show in linear time whether a type of cycle exists. The budget limits only the search for
a short example, so it never changes a verdict.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

from chaosctl.checkers.isolation.anomalies import SUFFIXES, Anomaly, Edge, Level
from chaosctl.checkers.isolation.graph import IS_RW, RW_KINDS, WW_KINDS, Graph, Kind, Order, PathFinder, View
from chaosctl.checkers.isolation.inference import is_lost_update
from chaosctl.checkers.isolation.txns import NEVER

MAX_VISITED_EDGES = 1_000_000
"""Budget for one type of cycle, shared by its components."""

MAX_COMPONENTS = 100
"""Components that are searched per type of cycle, smallest first."""

MIN_CYCLE_LENGTH = 2


def cycles_of(graph: Graph, level: Level) -> list[Anomaly]:
    """Return the most severe forbidden cycle of each component.

    A type that occurs without session order or real time is not searched for again with them.
    """
    forbidden = [cycle_type for cycle_type in _cycle_types(level.order) if cycle_type.name in level.forbids]
    # The last type includes all others, so a valid history needs only this one pass.
    widest = forbidden[-1]
    whole = View(graph, range(len(graph.txns)), widest.kinds, level.order, nonadjacent_rw=widest.nonadjacent_rw)
    suspects = {node for component in whole.components() for node in component}
    if not suspects:
        return []
    by_type: dict[str, list[Anomaly]] = {}
    reported: set[int] = set()
    for order in Order:
        for cycle_type in _cycle_types(order):
            if order > level.order or cycle_type.name in by_type or cycle_type.name not in level.forbids:
                continue
            if cycles := list(_find_cycles(graph, cycle_type, order, suspects, reported)):
                by_type[cycle_type.name] = cycles
    return [anomaly for cycles in by_type.values() for anomaly in cycles]


@dataclass(frozen=True)
class _CycleType:
    """Cycles that consist of edges in `kinds` and have at least one in `required`."""

    name: str
    kinds: tuple[Kind, ...]
    required: tuple[Kind, ...]
    nonadjacent_rw: bool = False


def _cycle_types(order: Order) -> list[_CycleType]:
    """Return the types of cycle, most severe first. The search for G-single also finds G-nonadjacent."""
    writes, rw = WW_KINDS[order], RW_KINDS[order]
    reads = (*writes, Kind.WR)
    return [
        _CycleType("G0", writes, writes),
        _CycleType("G1c", reads, (Kind.WR,)),
        _CycleType("G-single", (*reads, *rw), rw, nonadjacent_rw=True),
        _CycleType("G-SI", (*reads, *rw, Kind.CONFLICT), (Kind.CONFLICT,), nonadjacent_rw=True),
        _CycleType("G2-item", (*reads, *rw), rw),
    ]


def _find_cycles(
    graph: Graph, cycle_type: _CycleType, order: Order, suspects: set[int], reported: set[int]
) -> Iterator[Anomaly]:
    """Yield one cycle per component without a transaction in `reported`, and add the components to that set."""
    components = View(graph, suspects, cycle_type.kinds, order, nonadjacent_rw=cycle_type.nonadjacent_rw).components()
    new = [nodes for nodes in components if reported.isdisjoint(nodes)]
    budget = MAX_VISITED_EDGES // max(1, min(len(new), MAX_COMPONENTS))
    for nodes in new[:MAX_COMPONENTS]:
        cycle = _cycle_with_one_rw(graph, cycle_type, order, nodes, budget) if cycle_type.nonadjacent_rw else None
        cycle = cycle or _any_cycle(graph, cycle_type, order, nodes, budget)
        if cycle is not None:
            yield Anomaly(
                _classify(cycle) + SUFFIXES[order],
                tuple(edge.before for edge in cycle),
                edges=tuple(cycle),
                is_lost_update=is_lost_update(graph, cycle),
            )
    for nodes in new:
        reported.update(nodes)


def _cycle_with_one_rw(
    graph: Graph, cycle_type: _CycleType, order: Order, nodes: list[int], budget: int
) -> list[Edge] | None:
    """Try to close a required edge without a further rw edge, since G-single is the more severe anomaly."""
    rest = [kind for kind in cycle_type.kinds if not IS_RW[kind]]
    return _shortest_cycle(View(graph, nodes, rest, order), cycle_type, budget, must_find=False)


def _any_cycle(graph: Graph, cycle_type: _CycleType, order: Order, nodes: list[int], budget: int) -> list[Edge] | None:
    view = View(graph, nodes, cycle_type.kinds, order, nonadjacent_rw=cycle_type.nonadjacent_rw)
    return _shortest_cycle(view, cycle_type, budget, must_find=True)


def _shortest_cycle(view: View, cycle_type: _CycleType, budget: int, *, must_find: bool) -> list[Edge] | None:
    """Close each required edge with a shortest path, and return the shortest such cycle.

    With `must_find`, the search exceeds its budget until it has found one.
    """
    paths = PathFinder(view)
    best: list[Edge] | None = None
    for before, after, kind in view.edges(cycle_type.required):
        if paths.visited > budget and (best is not None or not must_find):
            break
        # One edge closes the cycle, and it must be at least one edge shorter than the best.
        max_length = NEVER if best is None else len(best) - 2
        steps = paths.shortest(after, before, after_rw=IS_RW[kind], max_length=max_length)
        if steps is not None:
            best = [Edge(before, after, kind)]
            for node, step_kind in steps:
                best.append(Edge(best[-1].after, node, step_kind))
            if len(best) == MIN_CYCLE_LENGTH:
                break
    return best


def _classify(cycle: list[Edge]) -> str:
    kinds = [edge.kind for edge in cycle]
    if Kind.CONFLICT in kinds:
        return "G-SI"
    rw = [IS_RW[kind] for kind in kinds]
    if not any(rw):
        return "G1c" if Kind.WR in kinds else "G0"
    if sum(rw) == 1:
        return "G-single"
    has_adjacent_rw = any(current and following for current, following in pairwise([*rw, rw[0]]))
    return "G2-item" if has_adjacent_rw else "G-nonadjacent"
