"""Checks the pattern's invariants in every state of the system, without adding a state to the search.

An invariant is a condition on the variables of all nodes, such as "no two nodes lead in the same term". This module
builds on `moves.py` and `states.py`: the search does not branch at a *silent* transition, which nobody else can notice.
It keeps the states that a node may thus be in as *candidates*, each with a *debt*: the unpaid cost of its way.

If each change of a variable were a visible move, the search would have to try all orders of those changes. But each
state of the system is a state of the search, followed by silent transitions, which the search lists anyway. So for each
node, we collect its *views*: the values that its variables can reach silently. We then check every *choice* of one view
per node, provided that the budget covers the debts of all these views together.

For example, n1 and n2 may each be able to make itself the leader with one timer, and without a message. Each then has
two views: "follows" for free, and "leads" with a debt of one timer. With one timer left, we check three of the four
choices. Only with two timers do we check the choice in which both lead.

A view between two transitions is *resting*. But a transition may have several steps, such as before and after a quick
sync, and a run records the variables after each step. A view within a transition is *passing*. No other node moves
meanwhile, so a choice has at most one passing view.
"""

from collections.abc import Iterator
from functools import cache
from itertools import product
from typing import NamedTuple

import msgspec

from chaosctl.analysis.checks.invariants import holds
from chaosctl.analysis.facts.run.variables import Variables
from chaosctl.search.verify.cost import Cost, fit_together, fits
from chaosctl.search.verify.model import StateSpace
from chaosctl.search.verify.moves import Edge, MoveFinder, NodePaths, Situation, trace_of
from chaosctl.search.verify.states import Candidate, State
from chaosctl.search.verify.transitions import Trace, TransitionTable, passing_variables
from chaosctl.search.verify.work import Work

CHOICES_PER_TURN = 300

View = tuple[bytes, Cost]
"""The variables of a node as JSON, and the debt with which it gets there."""

Choice = tuple[View, ...]
"""A view of each node that has variables."""


BreakingChoices = dict[frozenset[str], Choice]
"""For each set of invariants that can break together, the first choice that breaks them."""


class _Views(NamedTuple):
    """All views that a node can have before any other node moves."""

    resting: frozenset[View]
    passing: frozenset[View]


class InvariantChecker:
    """The search calls `note_views` for each node that it explores, and then asks what is `violated_in` the state."""

    def __init__(self, model: StateSpace, transitions: TransitionTable, finder: MoveFinder) -> None:
        scope = model.scope
        self.evaluated: set[str] = set()
        """The invariants that have seen at least one choice."""
        self._model = model
        self._transitions = transitions
        self._finder = finder
        self._invariants = scope.pattern.invariants_by_name
        self._nodes = scope.nodes
        self._nodes_with_variables = [scope.nodes.index(node) for node in scope.info.vocabulary.nodes_with_variables]
        self._views: dict[Situation, _Views] = {}
        self._by_views_and_budget: dict[tuple[tuple[_Views, ...], Cost], BreakingChoices] = {}
        self._violated_by = cache(self._evaluate)
        self._decode = cache(lambda variables: Variables(msgspec.json.decode(variables)))
        self._passing_variables = cache(passing_variables)

    def note_views(self, state: State, node: int, paths: NodePaths) -> Work[None]:
        """Collect the views along a node's paths. They hold for every state in which it is in the same situation."""
        if node in self._nodes_with_variables:
            resting = frozenset(_resting_views(paths))
            passing = yield from self._passing_views(state, node, paths)
            self._views[self._finder.situation(state, node)] = _Views(resting, frozenset(passing) - resting)

    def violated_in(self, state: State) -> Work[BreakingChoices]:
        situations = [self._finder.situation(state, node) for node in self._nodes_with_variables]
        # The search leaves a node unexplored only for a move that changes no node, such as a refusal. We then lose
        # nothing, because the next state has all the views of this state.
        if not all(situation in self._views for situation in situations):
            return {}
        views = tuple(self._views[situation] for situation in situations)
        key = views, state.budget
        if key not in self._by_views_and_budget:
            self._by_views_and_budget[key] = yield from self._try_choices(views, state.budget)
        return self._by_views_and_budget[key]

    def way_to(self, state: State, choice: Choice) -> Work[tuple[State, Trace]]:
        """Return the state with only the candidates that lead to the views of `choice`, and the way from there.

        Each node takes the silent transitions to its view. If one view is passing, the transition that shows it comes
        at the very end.
        """
        candidates = list(state.candidates)
        silent_ways: Trace = []
        ending: Trace = []
        for node, view in zip(self._nodes_with_variables, choice, strict=True):
            paths = yield from self._finder.explore(state, node)
            last_silent = _resting_views(paths).get(view)
            if last_silent is None:  # The view is a passing one.
                edges = yield from self._passing_views(state, node, paths)
                last_silent, _ = edges[view]
                ending += trace_of(edges[view])
            first, silent_way = paths.silent_way_to(last_silent)
            silent_ways = silent_way + silent_ways
            candidates[node] = frozenset({first})
        return state._replace(candidates=tuple(candidates)), silent_ways + ending

    def _passing_views(self, state: State, node: int, paths: NodePaths) -> Work[dict[View, Edge]]:
        """Return the passing views of a node's next transitions, each with an edge that shows it."""
        inbox = state.sent & self._model.inboxes[self._nodes[node]]
        unsent = ~state.sent
        views: dict[View, Edge] = {}
        for candidate in paths.silent:
            before, _received, debt = candidate
            for transition in (yield from self._transitions.from_state(before, inbox, state.budget - debt)):
                # `from_state` may also list transitions that need an unsent message or a larger budget. Skip those.
                values = self._passing_variables(before, transition.inputs)
                if not values or transition.message & unsent:
                    continue
                end, _ = self._finder.take(candidate, transition)
                if end is None:
                    continue
                _, _, end_debt = end
                if fits(end_debt, state.budget):
                    for variables in values:
                        views.setdefault((variables, end_debt), (candidate, transition))
        return views

    def _try_choices(self, views: tuple[_Views, ...], budget: Cost) -> Work[BreakingChoices]:
        first_choices: BreakingChoices = {}
        for number, choice in enumerate(_choices(views), 1):
            values, debts = zip(*choice, strict=True)
            if fit_together(debts, budget) and (violated := self._violated_by(values)):
                first_choices.setdefault(violated, choice)
            if number % CHOICES_PER_TURN == 0:
                yield
        return first_choices

    def _evaluate(self, values: tuple[bytes, ...]) -> frozenset[str]:
        """Return the invariants that do not hold for these variables of the nodes."""
        nodes = {
            self._nodes[node]: self._decode(each) for node, each in zip(self._nodes_with_variables, values, strict=True)
        }
        self.evaluated.update(self._invariants)
        return frozenset(name for name, invariant in self._invariants.items() if not holds(invariant, nodes))


def _resting_views(paths: NodePaths) -> dict[View, Candidate]:
    """Return for each resting view the candidate that reaches it soonest. A node that is starting has no view."""
    views = {}
    for candidate in reversed(paths.silent):  # A nearer one replaces a farther one.
        node_state, _received, debt = candidate
        if node_state.variables:
            views[node_state.variables, debt] = candidate
    return views


def _choices(views: tuple[_Views, ...]) -> Iterator[Choice]:
    """Yield each choice of one view per node in which at most one view is a passing one."""
    resting = [sorted(each.resting) for each in views]
    yield from product(*resting)
    for node, each in enumerate(views):
        yield from product(*resting[:node], sorted(each.passing), *resting[node + 1 :])
