"""Checks the pattern's invariants in every state of the system, without adding a state to the search.

An invariant is a condition on the variables of all nodes, such as "no two nodes lead in the same term". This module
builds on `exhaustive.py`, which explains moves, silent transitions, candidates and debts.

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

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from itertools import product
from typing import NamedTuple

import msgspec

from chaosctl.analysis.checks.invariants import holds
from chaosctl.analysis.history.files.search_documents import Step
from chaosctl.analysis.history.variables import Variables, change_in, change_words
from chaosctl.search.verify.exhaustive import (
    Candidate,
    Cost,
    Effect,
    ExhaustiveSearch,
    Memo,
    State,
    Trace,
    Transition,
    Work,
    _fits,
    _Links,
)
from chaosctl.search.verify.live import LiveRun
from chaosctl.search.verify.model import passing_variables
from chaosctl.search.verify.scope import BoundedSystem, Bounds

CHOICES_PER_TURN = 300

WHAT_INVARIANTS_MISS = (
    "Invariants saw no node that was down or starting. While a node was in the middle of a handler, the others moved "
    "only if it waited for a message, a timer or a slow sync."
)

View = tuple[bytes, Cost]
"""The variables of a node as JSON, and the debt with which it gets there."""

Choice = tuple[View, ...]
"""A view of each node that has variables."""


class _Views(NamedTuple):
    """All views that a node can have before any other node moves."""

    resting: frozenset[View]
    passing: frozenset[View]


class SearchWithInvariants(ExhaustiveSearch):
    """An `ExhaustiveSearch` that also checks invariants, and adds their names to `passed` and `violated`."""

    def __init__(self, memo: Memo, operations: int, bounds: Bounds) -> None:
        super().__init__(memo, operations, bounds)
        scope = memo.model.scope
        self._invariants = scope.pattern.invariants_by_name
        self._nodes_with_variables = [scope.nodes.index(node) for node in scope.info.vocabulary.nodes_with_variables]
        self._views: dict[object, _Views] = {}  # By the `_situation` of a node. `_explore_node` fills this in.
        # Caches `_find`, by its arguments.
        self._findings: dict[tuple[tuple[_Views, ...], Cost], dict[frozenset[str], Choice]] = {}
        self._broken_by = cache(self._evaluate)
        self._decode = cache(lambda variables: Variables(msgspec.json.decode(variables)))
        self._passing_variables = cache(passing_variables)

    def run(self, on_violation: Callable[[frozenset[str], Work[Trace]], Work[None]]) -> Work[bool]:
        self._on_violation = on_violation
        return super().run(on_violation)

    def _successors(self, state: State) -> Work[list[State]]:
        """Return the successors as the base class does, and report the invariants that can break in this state."""
        successors = yield from super()._successors(state)
        situations = [self._situation(state, node) for node in self._nodes_with_variables]
        # We need the views of every node. They are missing only if reduction 3 has skipped a node. We then lose
        # nothing, because the next state has all the views of this state.
        if all(situation in self._views for situation in situations):
            key = tuple(self._views[situation] for situation in situations), state.budget
            if key not in self._findings:
                self._findings[key] = yield from self._find(*key)
            for broken, choice in self._findings[key].items():
                self.violated |= broken
                violated = broken | (yield from self._violated_in(state))
                yield from self._on_violation(violated, self._path_to_choice(state, choice))
        return successors

    def _explore_node(self, state: State, node: int) -> Work[tuple[_Links, dict[Effect, _Links]]]:
        """Explore a node as the base class does, and also store its views for `_successors`."""
        silent, ends_by_effect = yield from super()._explore_node(state, node)
        if node in self._nodes_with_variables and (situation := self._situation(state, node)) not in self._views:
            resting = frozenset(_resting_views(silent))
            passing = yield from self._passing_views(state, node, silent)
            self._views[situation] = _Views(resting, frozenset(passing) - resting)
        return silent, ends_by_effect

    def _passing_views(self, state: State, node: int, silent: _Links) -> Work[dict[View, tuple[Candidate, Transition]]]:
        """Return the passing views of a node's next transitions, each with a candidate and transition that show it."""
        inbox = state.sent & self._model.inboxes[self._nodes[node]]
        unsent = ~state.sent
        views: dict[View, tuple[Candidate, Transition]] = {}
        for candidate in silent:
            before, _, debt = candidate
            for transition in (yield from self._memo.transitions(before, inbox, state.budget - debt)):
                values = self._passing_variables(before, transition.inputs)
                if not values or transition.message & unsent:
                    continue
                end, _ = self._take(candidate, transition)
                if end is None:
                    continue
                _, _, end_debt = end
                if _fits(end_debt, state.budget):
                    for variables in values:
                        views.setdefault((variables, end_debt), (candidate, transition))
        return views

    def _find(self, views: tuple[_Views, ...], budget: Cost) -> Work[dict[frozenset[str], Choice]]:
        """Return each set of invariants that these views can break together, with the first choice that does."""
        first_choices: dict[frozenset[str], Choice] = {}
        for number, choice in enumerate(_choices(views), 1):
            values, debts = zip(*choice, strict=True)
            if _fit_together(debts, budget) and (broken := self._broken_by(values)):
                first_choices.setdefault(broken, choice)
            if number % CHOICES_PER_TURN == 0:
                yield
        return first_choices

    def _evaluate(self, values: tuple[bytes, ...]) -> frozenset[str]:
        """Return the invariants that do not hold for these variables of the nodes."""
        nodes = {
            self._nodes[node]: self._decode(each) for node, each in zip(self._nodes_with_variables, values, strict=True)
        }
        self.passed.update(self._invariants)
        return frozenset(name for name, invariant in self._invariants.items() if not holds(invariant, nodes))

    def _path_to_choice(self, last: State, choice: Choice) -> Work[Trace]:
        """Return a run in which the nodes reach the views of `choice`.

        The run begins with the path to `last`. Each node then takes the silent transitions to its view. If one view is
        passing, the transition that shows it comes at the very end.
        """
        candidates = list(last.candidates)
        backwards: Trace = []
        ending: Trace = []
        for node, view in zip(self._nodes_with_variables, choice, strict=True):
            silent, _ = yield from self._explore_node(last, node)
            candidate = _resting_views(silent).get(view)
            if candidate is None:
                passing = yield from self._passing_views(last, node, silent)
                candidate, transition = passing[view]
                node_state, _, _ = candidate
                ending.append((node_state, transition.inputs))
            while link := silent[candidate]:
                candidate, transition = link
                node_state, _, _ = candidate
                backwards.append((node_state, transition.inputs))
            candidates[node] = frozenset({candidate})
        path = yield from self._path_to(last._replace(candidates=tuple(candidates)))
        return path + backwards[::-1] + ending


def changes_by_step(scope: BoundedSystem, seed: int, steps: Sequence[Step]) -> list[str]:
    """Return for each step of a counterexample what it does to the variables of its node, in words."""
    words: defaultdict[int, list[str]] = defaultdict(list)  # By time, because each step has an instant of its own.
    for row in LiveRun(scope, seed).play(steps).events:
        change = change_in(row)
        if change and (text := change_words(change)):
            words[row.time].append(text)
    return ["; then ".join(words[step.time_ns]) for step in steps]


def _resting_views(silent: _Links) -> dict[View, Candidate]:
    """Return for each resting view the candidate that reaches it soonest. A node that is starting has no view."""
    views = {}
    for candidate in reversed(silent):  # A nearer one replaces a farther one.
        node_state, _, debt = candidate
        if node_state.variables:
            views[node_state.variables, debt] = candidate
    return views


def _choices(views: tuple[_Views, ...]) -> Iterator[Choice]:
    """Yield each choice of one view per node in which at most one view is a passing one."""
    resting = [sorted(each.resting) for each in views]
    yield from product(*resting)
    for node, each in enumerate(views):
        yield from product(*resting[:node], sorted(each.passing), *resting[node + 1 :])


def _fit_together(debts: tuple[Cost, ...], budget: Cost) -> bool:
    for debt in debts:  # One at a time, because a sum could overflow into the next byte.
        if not _fits(debt, budget):
            return False
        budget -= debt
    return True
