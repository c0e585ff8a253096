"""Compares the linearizability search with brute force, and shows that this catches a bug in each pruning rule.

`CHAOSCTL_FUZZ=20000 pytest tests/checkers/test_fuzz.py` generates that many histories of every model.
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
from tests.checkers.small_histories import GENERATORS, describe, history, is_linearizable

HISTORIES = int(os.environ.get("CHAOSCTL_FUZZ", "2000"))
MAX_HISTORIES_PER_MUTANT = 20_000
BUDGET = 100_000


@pytest.mark.thorough
@pytest.mark.parametrize("name", GENERATORS)
def test_the_search_finds_what_brute_force_finds(name):
    model, random = GENERATORS[name][0], Random(f"search {name}")
    for _ in range(HISTORIES):
        steps = history(name, random)
        assert search(steps, model, BUDGET).is_linearizable is is_linearizable(steps, model), describe(steps)


@pytest.mark.thorough
def test_zones_agree_with_brute_force():
    random, decided = Random("zones"), 0
    while decided < HISTORIES:
        steps = history("unique-register", random)
        involved = find_zone_conflict(steps, None)
        if involved is not None:
            decided += 1
            assert (not involved) is is_linearizable(steps, Register()), describe(steps)


@pytest.mark.thorough
def test_an_impossible_read_is_always_a_violation():
    random, found = Random("values"), 0
    while found < HISTORIES:
        steps = history("register", random)
        if (step := find_impossible_read(steps, None)) is not None:
            found += 1
            assert not is_linearizable(prefix(steps, Register(), step.returned or 0), Register()), describe(steps)


@pytest.mark.thorough
@pytest.mark.parametrize("name", GENERATORS)
def test_an_order_that_is_shown_explains_every_answer(name):
    model, random = GENERATORS[name][0], Random(f"order {name}")
    for _ in range(HISTORIES):
        steps = history(name, random)
        if search(steps, model, BUDGET).is_linearizable:
            _assert_explains(linearization_of(steps, model), steps, model)


@pytest.mark.thorough
@pytest.mark.parametrize("name", GENERATORS)
def test_the_shortest_invalid_prefix_is_minimal(name):
    model, random = GENERATORS[name][0], Random(f"shortest_invalid_prefix {name}")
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
    by_number = {step.number: step for step in steps}
    numbers = [number for number, _state in order]
    assert len(set(numbers)) == len(numbers), describe(steps)
    assert {step.number for step in steps if step.returned is not None} <= set(numbers), describe(steps)
    state, latest = model.initial, -1
    for number, left in order:
        step = by_number[number]
        state = model.apply(state, step.f, step.value)
        assert state is not IMPOSSIBLE, describe(steps)
        assert state == left, describe(steps)
        assert step.returned is None or step.returned > latest, describe(steps)  # It ended after all before it began.
        latest = max(latest, step.invoked)


PLAN, SEARCH, ZONES, VALUES = "plan", "search", "zones", "values"
MODULES = {PLAN: linearizable_plan, SEARCH: linearizable_search} | dict.fromkeys(
    (ZONES, VALUES), linearizable_registers
)

MUTANTS = [
    ("a read takes effect on any state", SEARCH, "fits.get(state, 0)\n", "sum(fits.values())\n"),
    ("reads fit what was under way", PLAN, "read_snapshot, fits = tuple(", "read_snapshot, _ = tuple("),
    ("reads never take effect", SEARCH, "needed &= ~fits.get(state, 0)\n", "pass\n"),
    ("the twin that returns last is taken", PLAN, "in reversed(updates):", "in updates:"),
    ("twins share their value alone", PLAN, "kinds[f, value] = len(kinds), state", "kinds[f, value] = 0, state"),
    ("all are overwritten", SEARCH, "hidden = needed & overwritten & ~bit", "hidden = needed & ~bit"),
    ("every update overwrites", SEARCH, "row.get(kind, NOT_CACHED), 0", "row.get(kind, NOT_CACHED), point.blind"),
    ("what has returned is overwritten", PLAN, "blind &= ~bit", "pass"),
    ("no last chance", SEARCH, "stack.append((position, state, needed | bit, optional, trail))", "pass"),
    (
        "nobody sees what is left",
        SEARCH,
        "if point.fits.get(state, 0) & needed:\n        return True\n",
        "return False\n",
    ),
    ("only reads see what is left", SEARCH, "available = needed | optional\n    for", "available = 0\n    for"),
    ("the due one must be seen too", SEARCH, "must_be_observed = bit != due and", "must_be_observed ="),
    ("needed ones must be seen too", SEARCH, "(blind_state != NO_STATE or not is_needed)", "True"),
    ("needed ones must change something", SEARCH, "(after == state and not is_needed)", "after == state"),
    ("more is dominated by less", SEARCH, "if optional & superset == optional:", "if optional & superset == superset:"),
    ("all that need the same are one", SEARCH, "if optional & superset == optional:", "if True:"),
    ("what is needed tells nothing apart", SEARCH, "(seen, (position, state, needed)", "(seen, (position, state, 0)"),
    ("the state tells nothing apart", SEARCH, "(seen, (position, state, needed)", "(seen, (position, 0, needed)"),
    ("optional resets are none", SEARCH, "(needed | optional) & resetting", "needed & resetting"),
    ("resets to come don't count", SEARCH, "if ends > limit:", "if False:"),
    ("answers that were given are due", SEARCH, "or needed & plan.bits[number]:", "or True:"),
    ("anybody wrote what is read", ZONES, "if value not in values.writer and value != initial:", "if False:"),
    ("two may find the same", ZONES, "return (other, step)", "return ()"),
    ("what comes later may end before", ZONES, "if before is not None and returned < before.invoked:", "if False:"),
    ("what they find need not be written", ZONES, "if value not in reached)", "if False)"),
    ("forward zones may overlap", ZONES, "if following.first_end < block.last_begin:", "if False:"),
    ("a zone may lie in a forward one", ZONES, "if position >= 0 and block.first_end", "if False and block.first_end"),
    ("no zone may begin in a forward one", ZONES, "block.first_end < forward[position].last_begin:", "True:"),
    ("unanswered writes never happened", ZONES, "values.writer[value] = step\n", "pass\n"),
    ("nothing replaces what was there", VALUES, "possible &= concurrent | (", "possible &= ("),
    ("only what was there is seen", VALUES, "(seen | concurrent) & bits", "seen & bits"),
    ("what began meanwhile replaces nothing", VALUES, "for bit in begun[since:]:", "for bit in ():"),
    ("what nobody heard of never happened", VALUES, "indeterminate |= bit", "pass"),
    ("what is under way replaces nothing", VALUES, "for bit in updates.values():", "for bit in ():"),
    ("values may be written twice", ZONES, "or written in unanswered or written == initial:", "and False:"),
]


@pytest.mark.thorough
@pytest.mark.parametrize(("rules", "line", "becomes"), [row[1:] for row in MUTANTS], ids=[row[0] for row in MUTANTS])
def test_a_broken_rule_disagrees_with_brute_force(rules, line, becomes):
    judge = _broken(rules, line, becomes)
    names = {ZONES: ["unique-register"], VALUES: ["register"]}.get(rules, ["register", "kv", "set", "queue"])
    random = Random(line)
    for number in range(MAX_HISTORIES_PER_MUTANT):
        name = names[number % len(names)]
        steps, model = history(name, random, max_steps=9), GENERATORS[name][0]
        found = judge(steps, model)
        if found is not None and found is not is_linearizable(steps, model):
            return
    pytest.fail(f"{MAX_HISTORIES_PER_MUTANT} histories did not notice")


def _broken(rules: str, line: str, becomes: str) -> Callable[[list[Step], Model], bool | None]:
    """Return a checker whose source has `line` replaced with `becomes`."""
    changed = _changed(MODULES[rules], line, becomes)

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


def _changed(module: ModuleType, line: str, becomes: str) -> ModuleType:
    assert module.__file__ is not None
    with open(module.__file__, encoding="utf-8") as file:
        source = file.read()
    assert source.count(line) == 1, f"not once in {module.__name__}: {line}"
    changed = ModuleType(f"{module.__name__}_changed")
    sys.modules[changed.__name__] = changed  # Dataclasses look for their module.
    exec(compile(source.replace(line, becomes), module.__file__, "exec"), changed.__dict__)  # noqa: S102 - our own source.
    return changed
