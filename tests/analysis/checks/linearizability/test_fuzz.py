"""Compares the linearizability search with brute force, and shows that this catches a bug in each pruning rule.

`CHAOSCTL_FUZZ=20000 pytest tests/analysis/checks/linearizability/test_fuzz.py` generates that many histories of
every model.

`small_histories.py` has the generators and the brute force. Registers have two shortcuts that avoid the search:
the modules `zones` and `possible_values`. A mutant is a copy of a module in which
one rule is broken by replacing a piece of its source.
"""

import os
import sys
from collections.abc import Callable
from random import Random
from types import ModuleType

import pytest

from chaosctl.analysis.checks.linearizability import plan as linearizable_plan
from chaosctl.analysis.checks.linearizability import possible_values, zones
from chaosctl.analysis.checks.linearizability import search as linearizable_search
from chaosctl.analysis.checks.linearizability.models import IMPOSSIBLE, Model, Register
from chaosctl.analysis.checks.linearizability.plan import ObjectOperation
from chaosctl.analysis.checks.linearizability.possible_values import find_impossible_read
from chaosctl.analysis.checks.linearizability.search import search, search_plan
from chaosctl.analysis.checks.linearizability.shortcuts import decide_linearizability
from chaosctl.analysis.checks.linearizability.shrink import (
    linearization_of,
    prefix_until,
    shortest_invalid_prefix,
    shrink,
)
from chaosctl.analysis.checks.linearizability.zones import decide_by_zones
from tests.analysis.checks.linearizability.small_histories import (
    GENERATORS,
    describe,
    is_linearizable,
    model_of,
    random_steps,
)

HISTORY_COUNT = int(os.environ.get("CHAOSCTL_FUZZ", "2000"))
MAX_HISTORIES_PER_MUTANT = 20_000
BUDGET = 100_000
"""How many configurations a search may visit."""


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("name", GENERATORS)
def test_the_search_finds_what_brute_force_finds(name):
    model = model_of(name)
    random = Random(f"search {name}")
    for _ in range(HISTORY_COUNT):
        steps = random_steps(name, random)
        assert search(steps, model, BUDGET).is_linearizable is is_linearizable(steps, model), describe(steps)


@pytest.mark.thorough
def test_zones_agree_with_brute_force():
    random = Random("zones")
    decided_histories = 0
    while decided_histories < HISTORY_COUNT:
        steps = random_steps("unique-register", random)
        result = decide_by_zones(steps, None)
        if result is not None:
            decided_histories += 1
            assert result.is_linearizable is is_linearizable(steps, Register()), describe(steps)


@pytest.mark.thorough
def test_an_impossible_read_is_always_a_violation():
    random = Random("values")
    violations = 0
    while violations < HISTORY_COUNT:
        steps = random_steps("register", random)
        if (step := find_impossible_read(steps, None)) is not None:
            violations += 1
            assert not is_linearizable(prefix_until(steps, Register(), step.return_row or 0), Register()), describe(
                steps
            )


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("name", GENERATORS)
def test_an_order_that_is_shown_explains_every_answer(name):
    model = model_of(name)
    random = Random(f"order {name}")
    for _ in range(HISTORY_COUNT):
        steps = random_steps(name, random)
        if search(steps, model, BUDGET).is_linearizable:
            _assert_explains(linearization_of(steps, model), steps, model)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("name", GENERATORS)
def test_the_shortest_invalid_prefix_is_minimal(name):
    model = model_of(name)
    random = Random(f"shortest_invalid_prefix {name}")
    for _ in range(HISTORY_COUNT // 3):
        steps = random_steps(name, random)
        result = decide_linearizability(steps, model, BUDGET)
        if result.is_linearizable:
            continue
        prefix = shortest_invalid_prefix(steps, model, result)
        last_step = max(prefix, key=lambda step: step.return_row or 0)
        assert not is_linearizable(prefix, model), describe(steps)
        assert is_linearizable(prefix_until(steps, model, (last_step.return_row or 0) - 1), model), describe(steps)
        involved = shrink(prefix, model, last_step)
        assert last_step in involved, describe(steps)
        assert not is_linearizable(involved, model), describe(steps)


def _assert_explains(order: list[tuple[int, object]], steps: list[ObjectOperation], model: Model) -> None:
    """Assert that `order`, pairs of (step number, state after it), is a linearization of `steps`."""
    by_number = {step.number: step for step in steps}
    numbers = [number for number, _state in order]
    assert len(set(numbers)) == len(numbers), describe(steps)
    assert {step.number for step in steps if step.return_row is not None} <= set(numbers), describe(steps)
    state = model.initial
    latest_invocation = -1
    for number, state_after in order:
        step = by_number[number]
        state = model.apply(state, step.f, step.value)
        assert state is not IMPOSSIBLE, describe(steps)
        assert state == state_after, describe(steps)
        # It must have ended after every earlier step of the order began.
        assert step.return_row is None or step.return_row > latest_invocation, describe(steps)
        latest_invocation = max(latest_invocation, step.invocation_row)


# The mutants.


PLAN = "plan"
SEARCH = "search"
ZONES = "zones"
VALUES = "values"
MODULES = {
    PLAN: linearizable_plan,
    SEARCH: linearizable_search,
    ZONES: zones,
    VALUES: possible_values,
}

# Each row: the bug, the rules that it is in, a piece of their source, and its replacement.
MUTANTS = [
    ("a read fits any state", SEARCH, "~point.reads_by_state.get(state, 0)", "~sum(point.reads_by_state.values())"),
    ("returned reads still fit", PLAN, "self._reads_by_state = {}", "pass"),
    ("reads never take effect", SEARCH, "needed &= ~point.reads_by_state.get(state, 0)", "pass"),
    ("symmetry keeps the last to return", PLAN, "in reversed(updates):", "in updates:"),
    ("all operations are equal", PLAN, "Pending(return_row, bit, opcode,", "Pending(return_row, bit, 0,"),
    ("every operation is overwritten", SEARCH, "needed & point.blind if", "needed if"),
    ("every update overwrites", SEARCH, "point.blind if is_blind else 0", "point.blind"),
    ("a reused bit stays blind", PLAN, "self._blind &= ~point.bit", "pass"),
    (
        "optional is dropped",
        SEARCH,
        "alternatives.append((position, state, needed | point.bit, optional, trail))",
        "pass",
    ),
    ("reads observe nothing", SEARCH, "if point.reads_by_state.get(state, 0) & needed:", "if False:"),
    ("only reads observe", SEARCH, "if conditional & update.bit", "if False"),
    ("the returning update must be observed", SEARCH, "= bit != point.bit and", "="),
    ("needed updates must be observed", SEARCH, "(is_blind or not is_needed)", "True"),
    ("needed updates must change the state", SEARCH, "(next_state == state and not is_needed)", "next_state == state"),
    ("a subset dominates", SEARCH, "if optional & superset == optional:", "if optional & superset == superset:"),
    ("dominance ignores optional", SEARCH, "if optional & superset == optional:", "if True:"),
    ("dominance ignores needed", SEARCH, "(seen, (position, state, needed)", "(seen, (position, state, 0)"),
    ("dominance ignores the state", SEARCH, "(seen, (position, state, needed)", "(seen, (position, 0, needed)"),
    ("lookahead ignores optional resets", SEARCH, "(needed | optional) & upcoming", "needed & upcoming"),
    ("lookahead ignores later resets", SEARCH, "if return_row > upcoming.next_reset_row:", "if False:"),
    ("lookahead uses applied reads", SEARCH, "or needed & plan.bits[index]:", "or True:"),
    ("a read needs no write", ZONES, "if value not in values.writer and value != initial:", "if False:"),
    (
        "two cas replace one value",
        ZONES,
        "not conflict,",
        "not conflict or conflict == _find_double_replacement(values),",
    ),
    ("a block ignores real time", ZONES, "if before is not None and return_row < before.invocation_row:", "if False:"),
    ("a cas needs no write", ZONES, "if value not in reached)", "if False)"),
    ("forward zones may overlap", ZONES, "if following.start_row < zone.end_row:", "if False:"),
    ("a zone may lie in a forward one", ZONES, "if position >= 0 and", "if False and"),
    ("no zone may begin in a forward one", ZONES, "zone.end_row < forward[position].end_row:", "True:"),
    ("unanswered writes never happened", ZONES, "values.writer[value] = operation\n", "pass\n"),
    ("values may be written twice", ZONES, "or written in unanswered or written == initial:", "and False:"),
    ("concurrent values do not remain", VALUES, "&= concurrent | own", "&= own"),
    ("concurrent values are invisible", VALUES, "invocation.possible | concurrent", "invocation.possible"),
    ("later updates are not concurrent", VALUES, "in self._updates[invocation.update_count :]:", "in ():"),
    ("unanswered updates are not concurrent", VALUES, "indeterminate |= bit", "indeterminate |= 0"),
    ("pending updates are not concurrent", VALUES, "in self._pending_updates.values():", "in ():"),
]


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize(
    ("rules", "line", "replacement"), [row[1:] for row in MUTANTS], ids=[row[0] for row in MUTANTS]
)
def test_a_broken_rule_disagrees_with_brute_force(rules, line, replacement):
    judge = _mutant_checker(rules, line, replacement)
    names = {ZONES: ["unique-register"], VALUES: ["register"]}.get(rules, ["register", "kv", "set", "queue"])
    random = Random(line)
    for number in range(MAX_HISTORIES_PER_MUTANT):
        name = names[number % len(names)]
        steps = random_steps(name, random, max_steps=9)
        model = model_of(name)
        result = judge(steps, model)
        if result is not None and result is not is_linearizable(steps, model):
            return
    pytest.fail(f"{MAX_HISTORIES_PER_MUTANT} histories did not notice")


def _mutant_checker(rules: str, line: str, replacement: str) -> Callable[[list[ObjectOperation], Model], bool | None]:
    """Return a checker whose source has `line` replaced with `replacement`."""
    mutant = _mutate_module(MODULES[rules], line, replacement)

    def judge(steps: list[ObjectOperation], model: Model) -> bool | None:
        if rules == ZONES:
            result = mutant.decide_by_zones(steps, model.initial)
            return None if result is None else result.is_linearizable
        if rules == VALUES:
            return None if mutant.find_impossible_read(steps, model.initial) is None else False
        if rules == SEARCH:
            return mutant.search(steps, model, BUDGET).is_linearizable
        return search_plan(mutant.SearchPlan(steps, model), BUDGET).is_linearizable

    return judge


def _mutate_module(module: ModuleType, line: str, replacement: str) -> ModuleType:
    """Return a copy of `module` with one piece of its source replaced."""
    assert module.__file__ is not None
    with open(module.__file__, encoding="utf-8") as file:
        source = file.read()
    assert source.count(line) == 1, f"not once in {module.__name__}: {line}"
    mutant = ModuleType(f"{module.__name__}_mutated")
    sys.modules[mutant.__name__] = mutant  # Dataclasses look for their module.
    exec(compile(source.replace(line, replacement), module.__file__, "exec"), mutant.__dict__)  # noqa: S102 - our own source.
    return mutant
