"""The `linearizable` check: each operation appears to take effect at one instant between invocation and answer.

M. Herlihy and J. Wing, "Linearizability: A Correctness Condition for Concurrent Objects" (1990). The property is local
(theorem 1), so each key is checked separately. `linearizable_search` decides it, and `linearizable_evidence` explains a
violation.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, ClassVar

from chaosctl.checkers.check import count_text, value_text
from chaosctl.checkers.compared import count_compared, why_nothing_compared
from chaosctl.checkers.linearizable_evidence import explain_violation
from chaosctl.checkers.linearizable_models import Model
from chaosctl.checkers.linearizable_plan import Step
from chaosctl.checkers.linearizable_search import SearchResult, decide
from chaosctl.checkers.objects import Objects, model_of, models_of, objects_of, steps_of
from chaosctl.history.calls import calls_of
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import no_answer, not_applicable, too_few
from chaosctl.verdict.result import CheckResult, passed, untested

BUDGETS = (1_000, 30_000, 500_000)
"""Configurations per object in each round, so that one hard key cannot hide an easy violation on another."""

MAX_TOTAL_CONFIGURATIONS = 2_000_000
"""The budget for all objects together: about ten seconds."""

MAX_NAMED_KEYS = 6


class Linearizable:
    """All answers fit one order of the operations that respects real time.

    A register (read, write, cas), key-value store (get, put, append), several registers (txn), mutex (acquire,
    release), queue (enqueue, dequeue), set (add, remove, read) or log (append, read); values are bare, or
    `[key, value]`. An operation without an answer may take effect at any later time, or never.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations", "complete")

    def __init__(self, model: Model | None = None) -> None:
        self._model = model

    def judge(self, recording: Recording) -> CheckResult:
        calls = calls_of(recording)
        model = self._model or model_of(calls)
        if model is None:
            names = ", ".join(sorted({call.invoked.f for call in calls}))
            return not_applicable(recording, f"chaosctl has no model for these operations: {names}.")
        if all(call.outcome != "ok" for call in calls):
            return no_answer(recording, "No operation succeeded.")
        objects = objects_of(calls, model)
        models = models_of(objects, model, recording.info)
        return judge_objects(objects, model, models=models, if_vacuous=partial(too_few, recording))


def judge_objects(
    objects: Objects,
    model: Model,
    budgets: tuple[int, ...] = BUDGETS,
    models: dict[Any, Model] | None = None,
    if_vacuous: Callable[..., CheckResult] = untested,
) -> CheckResult:
    """Check each object.

    `models` overrides `model` for objects with an initial value. `if_vacuous` builds the result from a reason and
    counts if no answer could have been wrong.
    """
    models = models or dict.fromkeys(objects, model)
    undecided = {key: steps_of(calls, model) for key, calls in objects.items()}
    count = sum(map(len, undecided.values()))
    compared = count_compared(objects, undecided, models, by_session=False)
    if (failure := first_without_order(undecided, models, budgets)) is not None:
        key, result = failure
        return explain_violation(key, objects[key], undecided[key], models[key], result)
    if undecided:
        keys = ", ".join(value_text(key) for key in list(undecided)[:MAX_NAMED_KEYS])
        return untested(
            f"The search for a valid order was too large ({budgets[-1]} configurations or out of memory): {keys}. "
            "Use fewer clients or more keys."
        )
    if not compared:
        return if_vacuous(why_nothing_compared(model), operations=count)
    why = f"One order of {count_text(count, 'operation')} explains {count_text(compared, 'answer')}."
    return passed(why, answers=compared, operations=count, keys=len(objects))


def first_without_order(
    undecided: dict[Any, list[Step]], models: dict[Any, Model], budgets: tuple[int, ...] = BUDGETS
) -> tuple[Any, SearchResult] | None:
    """Return the key and search result of an object that is not linearizable, or None.

    Linearizable objects are removed from `undecided`. If None is returned, those that remain exhausted the budget.
    """
    remaining = MAX_TOTAL_CONFIGURATIONS
    for budget in budgets:
        for key, steps in list(undecided.items()):
            result = decide(steps, models[key], min(budget, remaining))
            remaining = max(0, remaining - result.configurations)
            if result.is_linearizable is False:
                return key, result
            if result.is_linearizable:
                del undecided[key]
    return None
