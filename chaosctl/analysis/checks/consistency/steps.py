"""Reduces the calls of one object to *steps*, the input of the search in `linearizable`.

A search tries to put the operations on an object, such as a register, into an order that its model allows. For that it
needs only the name of each operation, one value, and the rows of the history at which the operation began and ended:

    call                  step
    write 5, ok           write 5, which took effect between its two rows
    read, ok with 5       read 5: the value of a read is its result
    write 6, timed out    write 6 without an end: it may take effect at any later time, or never
    write 7, failed       none: it had no effect
    read, timed out       none: it changed nothing and showed nothing
"""

from typing import Any

from chaosctl.analysis.checks.consistency.objects import has_keys
from chaosctl.analysis.checks.linearizability.models import Model
from chaosctl.analysis.checks.linearizability.plan import Step
from chaosctl.analysis.checks.values import hashable
from chaosctl.analysis.history.calls import Call


def steps_of(calls: list[Call], model: Model) -> list[Step]:
    """Convert the calls of one object to steps. The number of a step is the position of its call in `calls`."""
    keyed = has_keys(calls, model)
    steps = []
    for number, call in enumerate(calls):
        outcome = call.outcome
        if outcome == "ok":
            steps.append(_successful_step(number, call, model, keyed=keyed))
        elif outcome == "info" and call.invoked.f not in model.reads:
            steps.append(_indeterminate_step(number, call, model, keyed=keyed))
    return steps


def _successful_step(number: int, call: Call, model: Model, *, keyed: bool) -> Step:
    """Return the step of a call that succeeded. Its value is the result of a read, and the argument of a write."""
    request = call.invoked
    answer = call.last
    value = answer.value if request.f in model.result_operations else request.value
    return Step(number, request.f, _bare_value(value, keyed=keyed), request.index, answer.index)


def _indeterminate_step(number: int, call: Call, model: Model, *, keyed: bool) -> Step:
    """Return the step of an update that may or may not have taken effect. Such a step has no end."""
    request = call.invoked
    value = _bare_value(request.value, keyed=keyed)
    if request.f in model.result_operations:
        # A dequeue, for example, may have removed a message, but the client never learned which one.
        # The model supplies a placeholder that matches every result.
        value = model.without_answer(value)
    return Step(number, request.f, value, request.index, None)


def _bare_value(value: Any, *, keyed: bool) -> Any:
    """Return a value without the key of its object, and in the hashable form that models need."""
    return hashable(value[1] if keyed else value)
