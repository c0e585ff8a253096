"""Compares the linearizability search with brute force, and shows that this catches a bug in each pruning rule.

`CHAOSCTL_FUZZ=20000 pytest tests/checkers/test_fuzz.py` generates that many histories of every model.

`small_histories.py` has the generators and the brute force. Registers have two shortcuts that avoid the search:
zones and impossible reads, both explained in `linearizable_registers.py`. A mutant is a copy of a module in which
one rule is broken by replacing a piece of its source.
"""

import os
import sys
from collections.abc import Callable
from random import Random
from types import ModuleType

import pytest

from chaosctl.checkers import linearizable_plan, linearizable_registers, linearizable_search
from chaosctl.checkers.linearizable_models import IMPOSSIBLE, Model, Register
from chaosctl.checkers.linearizable_plan import Step
from chaosctl.checkers.linearizable_registers import find_impossible_read, find_zone_conflict
from chaosctl.checkers.linearizable_search import decide, search, search_plan
from chaosctl.checkers.linearizable_shrink import linearization_of, prefix, shortest_invalid_prefix, shrink
from tests.checkers.small_histories import GENERATORS, describe, history, is_linearizable, model_of

HISTORIES = int(os.environ.get("CHAOSCTL_FUZZ", "2000"))
MAX_HISTORIES_PER_MUTANT = 20_000
BUDGET = 100_000


@pytest.mark.thorough
@pytest.mark.parametrize("name", GENERATORS)
def test_the_search_finds_what_brute_force_finds(name):
    model = model_of(name)
    random = Random(f"search {name}")
    for _ in range(HISTORIES):
        steps = history(name, random)
        assert search(steps, model, BUDGET).is_linearizable is is_linearizable(steps, model), describe(steps)


@pytest.mark.thorough
def test_zones_agree_with_brute_force():
    random = Random("zones")
    decided = 0
    while decided < HISTORIES:
        steps = history("unique-register", random)
        involved = find_zone_conflict(steps, None)
        if involved is not None:
            decided += 1
            assert (not involved) is is_linearizable(steps, Register()), describe(steps)


@pytest.mark.thorough
def test_an_impossible_read_is_always_a_violation():
    random = Random("values")
    found = 0
    while found < HISTORIES:
        steps = history("register", random)
        if (step := find_impossible_read(steps, None)) is not None:
            found += 1
            assert not is_linearizable(prefix(steps, Register(), step.returned or 0), Register()), describe(steps)


@pytest.mark.thorough
@pytest.mark.parametrize("name", GENERATORS)
def test_an_order_that_is_shown_explains_every_answer(name):
    model = model_of(name)
    random = Random(f"order {name}")
    for _ in range(HISTORIES):
        steps = history(name, random)
        if search(steps, model, BUDGET).is_linearizable:
            _assert_explains(linearization_of(steps, model), steps, model)


@pytest.mark.thorough
@pytest.mark.parametrize("name", GENERATORS)
def test_the_shortest_invalid_prefix_is_minimal(name):
    model = model_of(name)
    random = Random(f"shortest_invalid_prefix {name}")
    for _ in range(HISTORIES // 3):
        steps = history(name, random)
        found = decide(steps, model, BUDGET)
        if found.is_linearizable:
            continue
        short = shortest_invalid_prefix(steps, model, found)
        last = max(short, key=lambda step: step.returned or 0)
        assert not is_linearizable(short, model), describe(steps)
        assert is_linearizable(prefix(steps, model, (last.returned or 0) - 1), model), describe(steps)
        involved = shrink(short, model, last)
        assert last in involved, describe(steps)
        assert not is_linearizable(involved, model), describe(steps)


def _assert_explains(order: list[tuple[int, object]], steps: list[Step], model: Model) -> None:
    """Assert that `order`, pairs of (step number, state after it), is a linearization of `steps`."""
    by_number = {step.number: step for step in steps}
    numbers = [number for number, _state in order]
    assert len(set(numbers)) == len(numbers), describe(steps)
    assert {step.number for step in steps if step.returned is not None} <= set(numbers), describe(steps)
    state = model.initial
    latest = -1
    for number, state_after in order:
        step = by_number[number]
        state = model.apply(state, step.f, step.value)
        assert state is not IMPOSSIBLE, describe(steps)
        assert state == state_after, describe(steps)
        assert step.returned is None or step.returned > latest, describe(steps)  # It ended after all before it began.
        latest = max(latest, step.invoked)


PLAN, SEARCH, ZONES, VALUES = "plan", "search", "zones", "values"
MODULES = {
    PLAN: linearizable_plan,
    SEARCH: linearizable_search,
    ZONES: linearizable_registers,
    VALUES: linearizable_registers,
}

# Each row: the bug, the rules that it is in, a piece of their source, and its replacement.
MUTANTS = [
    ("a read fits any state", SEARCH, "~point.reads_by_state.get(state, 0)", "~sum(point.reads_by_state.values())"),
    ("returned reads still fit", PLAN, "self._reads_by_state = {}", "pass"),
    ("reads never take effect", SEARCH, "needed &= ~point.reads_by_state.get(state, 0)", "pass"),
    ("symmetry keeps the last to return", PLAN, "in reversed(updates):", "in updates:"),
    ("all operations are equal", PLAN, "Pending(returned, bit, kind,", "Pending(returned, bit, 0,"),
    ("every operation is overwritten", SEARCH, "needed & point.blind if", "needed if"),
    ("every update overwrites", SEARCH, "point.blind if is_blind else 0", "point.blind"),
    ("a reused bit stays blind", PLAN, "self._blind &= ~point.bit", "pass"),
    ("optional is dropped", SEARCH, "stack.append((position, state, needed | point.bit, optional, trail))", "pass"),
    ("reads observe nothing", SEARCH, "if point.reads_by_state.get(state, 0) & needed:", "if False:"),
    ("only reads observe", SEARCH, "if conditional & update.bit", "if False"),
    ("the returning update must be observed", SEARCH, "= bit != point.bit and", "="),
    ("needed updates must be observed", SEARCH, "(is_blind or not is_needed)", "True"),
    ("needed updates must change the state", SEARCH, "(after == state and not is_needed)", "after == state"),
    ("a subset dominates", SEARCH, "if optional & superset == optional:", "if optional & superset == superset:"),
    ("dominance ignores optional", SEARCH, "if optional & superset == optional:", "if True:"),
    ("dominance ignores needed", SEARCH, "(seen, (position, state, needed)", "(seen, (position, state, 0)"),
    ("dominance ignores the state", SEARCH, "(seen, (position, state, needed)", "(seen, (position, 0, needed)"),
    ("lookahead ignores optional resets", SEARCH, "(needed | optional) & upcoming", "needed & upcoming"),
    ("lookahead ignores later resets", SEARCH, "if returned > upcoming.next_reset:", "if False:"),
    ("lookahead uses applied reads", SEARCH, "or needed & plan.bits[index]:", "or True:"),
    ("a read needs no write", ZONES, "if value not in values.writer and value != initial:", "if False:"),
    ("two cas replace one value", ZONES, "_index_replacers(values) or", "() if _index_replacers(values) else"),
    ("a block ignores real time", ZONES, "if before is not None and returned < before.invoked:", "if False:"),
    ("a cas needs no write", ZONES, "if value not in reached)", "if False)"),
    ("forward zones may overlap", ZONES, "if following.first_return < block.last_invocation:", "if False:"),
    ("a zone may lie in a forward one", ZONES, "if position >= 0 and", "if False and"),
    ("no zone may begin in a forward one", ZONES, "block.first_return < forward[position].last_invocation:", "True:"),
    ("unanswered writes never happened", ZONES, "values.writer[value] = step\n", "pass\n"),
    ("values may be written twice", ZONES, "or written in unanswered or written == initial:", "and False:"),
    ("concurrent values do not remain", VALUES, "&= concurrent | own", "&= own"),
    ("concurrent values are invisible", VALUES, "invocation.possible | concurrent", "invocation.possible"),
    ("later updates are not concurrent", VALUES, "in self._updates[invocation.update_count :]:", "in ():"),
    ("unanswered updates are not concurrent", VALUES, "indeterminate |= bit", "indeterminate |= 0"),
    ("pending updates are not concurrent", VALUES, "in self._pending_updates.values():", "in ():"),
]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("rules", "line", "replacement"), [row[1:] for row in MUTANTS], ids=[row[0] for row in MUTANTS]
)
def test_a_broken_rule_disagrees_with_brute_force(rules, line, replacement):
    judge = _broken(rules, line, replacement)
    names = {ZONES: ["unique-register"], VALUES: ["register"]}.get(rules, ["register", "kv", "set", "queue"])
    random = Random(line)
    for number in range(MAX_HISTORIES_PER_MUTANT):
        name = names[number % len(names)]
        steps = history(name, random, max_steps=9)
        model = model_of(name)
        found = judge(steps, model)
        if found is not None and found is not is_linearizable(steps, model):
            return
    pytest.fail(f"{MAX_HISTORIES_PER_MUTANT} histories did not notice")


def _broken(rules: str, line: str, replacement: str) -> Callable[[list[Step], Model], bool | None]:
    """Return a checker whose source has `line` replaced with `replacement`."""
    changed = _mutated(MODULES[rules], line, replacement)

    def judge(steps: list[Step], model: Model) -> bool | None:
        if rules == ZONES:
            involved = changed.find_zone_conflict(steps, model.initial)
            return None if involved is None else not involved
        if rules == VALUES:
            return None if changed.find_impossible_read(steps, model.initial) is None else False
        if rules == SEARCH:
            return changed.search(steps, model, BUDGET).is_linearizable
        return search_plan(changed.Plan(steps, model), BUDGET).is_linearizable

    return judge


def _mutated(module: ModuleType, line: str, replacement: str) -> ModuleType:
    """Return a copy of `module` with one piece of its source replaced."""
    assert module.__file__ is not None
    with open(module.__file__, encoding="utf-8") as file:
        source = file.read()
    assert source.count(line) == 1, f"not once in {module.__name__}: {line}"
    changed = ModuleType(f"{module.__name__}_mutated")
    sys.modules[changed.__name__] = changed  # Dataclasses look for their module.
    exec(compile(source.replace(line, replacement), module.__file__, "exec"), changed.__dict__)  # noqa: S102 - our own source.
    return changed
