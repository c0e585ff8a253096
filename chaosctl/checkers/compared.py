"""Counts the answers that put a consistency check to the test, so that a history without any does not pass.

A history of writes alone always has a valid order, and proves nothing. `objects.py` defines object, model and step.

    read null, write 5        0 compared: a system that stores nothing gives the same answers
    write 5, read 5           1 compared
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from chaosctl.checkers.linearizable_models import Model, Mutex, Observation
from chaosctl.checkers.linearizable_plan import NEVER, Step
from chaosctl.checkers.objects import Objects
from chaosctl.history.calls import Call


def count_compared(
    objects: Objects, steps: Mapping[Any, Sequence[Step]], models: Mapping[Any, Model], *, by_session: bool
) -> int:
    """Count the answers that could have been wrong. Zero means that a system without storage would have passed.

    An answer counts if it observes an update, or follows an acknowledged update or a refused write. With `by_session`,
    that update must be the same process's. For a mutex, the contended acquires count.
    """
    if any(isinstance(model, Mutex) for model in models.values()):
        return sum(map(_count_contended, objects.values()))
    return sum(_count_testable(objects[key], steps[key], models[key], by_session=by_session) for key in steps)


def why_nothing_compared(model: Model) -> str:
    """Return the reason for the user when `count_compared` is zero."""
    if isinstance(model, Mutex):
        return "Nothing was compared: no client requested the lock while another one held it. Use more clients."
    names = " or ".join(sorted(model.answers | ({"cas"} & model.operations)))
    return f"Nothing was compared: no {names} succeeded after an acknowledged or refused update. Send more operations."


def _count_testable(calls: list[Call], steps: Sequence[Step], model: Model, *, by_session: bool) -> int:
    """Apply the rule of `count_compared` to one object."""
    refused = (call for call in calls if call.outcome == "fail" and call.invoked.f in model.blind)
    first_refusal = min((call.last.index for call in refused), default=NEVER)
    first_update: defaultdict[int, int] = defaultdict(lambda: NEVER)  # Row of the acknowledgement, by session.
    count = 0
    for number, f, value, invoked, returned in steps:
        if returned is None:
            continue
        session = calls[number].invoked.process if by_session else 0
        observed = model.observation(f, value)
        follows_update = min(first_update[session], first_refusal) < invoked
        if observed is Observation.UPDATE or (observed is Observation.NO_UPDATE and follows_update):
            count += 1
        if model.is_update(f, value):
            first_update[session] = min(returned, first_update[session])
    return count


def _count_contended(calls: list[Call]) -> int:
    """Return how many requests for a lock were under way while another process held it."""
    rows = sorted((row for call in calls for row in call.rows), key=lambda row: row.index)
    holders: set[int] = set()
    waiting: set[int] = set()
    count = 0
    for row in rows:
        match row.f, row.type:
            case "acquire", "invoke" if holders - {row.process}:
                count += 1
            case "acquire", "invoke":
                waiting.add(row.process)
            case "acquire", "ok":  # The requests that still wait have become contended.
                holders.add(row.process)
                count += len(waiting - {row.process})
                waiting.clear()
            case "acquire", _:
                waiting.discard(row.process)
            case _, "invoke":  # A release may take effect as soon as it is sent.
                holders.discard(row.process)
    return count
