"""Counts the answers that put a consistency check to the test, so that a history without any does not pass.

A history of writes alone always has a valid order, and proves nothing. `linearizable` is unknown if this count is
zero.

    read null, write 5        0 compared: a system that stores nothing gives the same answers
    write 5, read 5           1 compared
    write 5, read null        1 compared: the read could have shown the write

The count adds up over all objects of a history.
"""

from collections.abc import Mapping, Sequence

from chaosctl.analysis.checks.consistency.objects import ObjectKey, Objects
from chaosctl.analysis.checks.linearizability.models import Model, Mutex, Observation
from chaosctl.analysis.checks.linearizability.plan import Step
from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.records import END_OF_TIME


def count_compared(
    objects: Objects, steps: Mapping[ObjectKey, Sequence[Step]], models: Mapping[ObjectKey, Model]
) -> int:
    """Count the answers that could have been wrong. Zero means that a system without storage would have passed.

    A lock returns no values, so it is put to the test only when a process requests it while another one holds it.
    """
    if any(isinstance(model, Mutex) for model in models.values()):
        return sum(_count_contended_acquires(calls) for calls in objects.values())
    return sum(_count_compared_in_object(objects[key], steps[key], models[key]) for key in steps)


def why_nothing_compared(model: Model) -> str:
    """Return the reason for the user when `count_compared` is zero."""
    if isinstance(model, Mutex):
        return "Nothing was compared: no client requested the lock while another one held it. Use more clients."
    # A compare-and-set has no result, but its success shows which value it found.
    observers = model.result_operations | ({"cas"} & model.operations)
    names = " or ".join(sorted(observers))
    return f"Nothing was compared: no {names} succeeded after an acknowledged or refused update. Send more operations."


def _count_compared_in_object(calls: list[Call], steps: Sequence[Step], model: Model) -> int:
    """Count the answers of one object that could have been wrong.

    An answer that shows an update always counts. One that shows none, such as a read of null, counts in two cases:

    - An update was acknowledged before the call began, so the answer could have missed it.
    - A write was refused before the call began, so the answer could have shown a write that must not take effect.
    """
    refused = (call for call in calls if call.outcome == "fail" and call.invoked.f in model.blind_updates)
    first_refusal_row = min((call.last.index for call in refused), default=END_OF_TIME)
    first_update_row = END_OF_TIME

    count = 0
    for _, f, value, invoked_row, answer_row in steps:  # A row is a position in the history.
        if answer_row is None:
            continue
        observed = model.observation(f, value)
        follows_update = min(first_update_row, first_refusal_row) < invoked_row
        if observed is Observation.UPDATE or (observed is Observation.NO_UPDATE and follows_update):
            count += 1
        if model.is_update(f, value):
            first_update_row = min(answer_row, first_update_row)
    return count


def _count_contended_acquires(calls: list[Call]) -> int:
    """Return how many requests for a lock were under way while another process held it."""
    rows = sorted((row for call in calls for row in call.rows), key=lambda row: row.index)
    holders: set[int] = set()
    uncounted_requesters: set[int] = set()  # They requested a free lock, and have no answer yet.
    count = 0
    for row in rows:
        match row.f, row.type:
            case "acquire", "invoke" if holders - {row.process}:
                count += 1
            case "acquire", "invoke":
                uncounted_requesters.add(row.process)
            case "acquire", "ok":  # Now the lock is held, so the other waiting requests count too.
                holders.add(row.process)
                count += len(uncounted_requesters - {row.process})
                uncounted_requesters.clear()
            case "acquire", _:  # It was refused or timed out.
                uncounted_requesters.discard(row.process)
            case _, "invoke":  # A release may take effect as soon as it is sent.
                holders.discard(row.process)
    return count
