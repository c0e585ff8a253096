"""The check `linearizable`: splits a history into objects, and searches for a valid order of each one's operations.

An order is valid if it explains every answer, and if an operation that ended before another began also comes first.

Linearizability is local: a history is linearizable exactly if the history of each object is (M. Herlihy and J. Wing,
1990, theorem 1). So each key of a store gets its own search, which is far smaller than one over all keys.

The problem is NP-complete, so every search has a budget of *configurations*, the nodes of its search tree. If the
budget runs out and no other key has a violation, the result is unknown.
"""

from chaosctl.analysis.checks.consistency.compared_answers import count_compared, why_nothing_compared
from chaosctl.analysis.checks.consistency.model_choice import infer_model, initial_models
from chaosctl.analysis.checks.consistency.objects import Objects, objects_of
from chaosctl.analysis.checks.consistency.steps import steps_of
from chaosctl.analysis.checks.evidence import count_text, value_text
from chaosctl.analysis.checks.linearizability.diagnosis import explain_violation
from chaosctl.analysis.checks.linearizability.models import Model
from chaosctl.analysis.checks.linearizability.search import decide_linearizability
from chaosctl.analysis.checks.needs import CompleteRun, Sent
from chaosctl.analysis.history.calls import calls_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.advice import not_applicable, too_few_answers, too_few_operations
from chaosctl.analysis.verdict.result import CheckResult, passed, untested

BUDGETS = (1_000, 30_000, 500_000)
"""Configurations per object in each round.

Every object gets the small budget first, and only the undecided ones get the next. Otherwise one hard key could use up
the total budget before the check reaches an obvious violation on another key.
"""

MAX_TOTAL_CONFIGURATIONS = 2_000_000
"""The budget for all objects together: about ten seconds."""

MAX_NAMED_KEYS = 6
"""The reason of an unknown result names this many undecided keys."""


class Linearizable:
    """All answers fit one order of the operations that respects real time.

    A register (read, write, cas), key-value store (get, put, append), several registers (txn), mutex (acquire,
    release), queue (enqueue, dequeue), set (add, remove, read) or log (append, read); values are bare, or
    `[key, value]`. An operation without an answer may take effect at any later time, or never.
    """

    needs = (Sent(), CompleteRun())

    def __init__(self, model: Model | None = None) -> None:
        """Without a `model`, the check chooses one by the names of the operations in the history."""
        self._model = model

    def judge(self, recording: Recording) -> CheckResult:
        calls = calls_of(recording)
        model = self._model or infer_model(calls)
        if model is None:
            names = ", ".join(sorted({call.invoked.f for call in calls}))
            return not_applicable(recording, f"chaosctl has no model for these operations: {names}.")
        if all(call.outcome != "ok" for call in calls):
            return too_few_answers(recording, "No operation succeeded.")

        return judge_objects(recording, objects_of(calls, model), model)


def judge_objects(
    recording: Recording, objects: Objects, model: Model, budgets: tuple[int, ...] = BUDGETS
) -> CheckResult:
    """Return the first violation among the objects of a recording, or else whether all of them could be decided."""
    models_by_key = initial_models(objects, model, recording.info)  # They differ only in the initial value.
    steps = {key: steps_of(calls, model) for key, calls in objects.items()}
    operation_count = sum(map(len, steps.values()))
    answer_count = count_compared(objects, steps, models_by_key)

    undecided = dict(steps)
    remaining_budget = MAX_TOTAL_CONFIGURATIONS
    for budget in budgets:
        for key in list(undecided):
            result = decide_linearizability(steps[key], models_by_key[key], min(budget, remaining_budget))
            remaining_budget = max(0, remaining_budget - result.configurations)
            if result.is_linearizable is False:  # None means that the budget ran out.
                return explain_violation(key, objects[key], steps[key], models_by_key[key], result)
            if result.is_linearizable:
                del undecided[key]

    if undecided:
        keys = ", ".join(value_text(key) for key in list(undecided)[:MAX_NAMED_KEYS])
        return untested(
            f"The search for a valid order was too large ({budgets[-1]} configurations or out of memory): {keys}. "
            "Use fewer clients or more keys."
        )
    if not answer_count:  # No answer could have been wrong, for example because clients only wrote.
        return too_few_operations(recording, why_nothing_compared(model), operations=operation_count)
    why = f"One order of {count_text(operation_count, 'operation')} explains {count_text(answer_count, 'answer')}."
    return passed(why, answers=answer_count, operations=operation_count, keys=len(objects))
