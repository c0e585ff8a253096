"""The failovers of a plan: each lets a second replica of a program take over the background work of the first."""

from collections.abc import Iterator
from typing import Literal

from chaosctl.applications.experiment.trials import FailoverTrial
from chaosctl.applications.plan.requests import MessagePlaces, RequestMessages, trigger_at
from chaosctl.applications.records.exploration import PlannedTrial
from chaosctl.applications.records.warm_up import UsualMessage, WarmUp

MAX_PAUSES = 3
"""A replica is paused at no more than so many messages of one request."""


def failover_trials(warm_up: WarmUp, requests: list[RequestMessages]) -> Iterator[PlannedTrial]:
    """Yield the faults of single replicas. Those that only serve calls have no work that another could take over."""
    for name, service in warm_up.services.items():
        places = _points_to_pause(name, requests) if service.replicas > 1 else []
        yield from (_failover(request, "pause", point) for request, point in places)
        if places and service.may_have_leader:
            request, point = places[0]
            yield _failover(request, "isolation", point)


def _failover_points(request: RequestMessages, program: str) -> list[UsualMessage]:
    """Return the messages of a program's work in the background at which a failover can strike.

    Work is in the background if the program is not serving a call. Of each transaction or call, we take the first
    message that writes, locks or commits. At a later message, the program would hold locks, and the other replicas
    would only wait for them.
    """
    if not request.known.is_async:
        return []
    points: dict[int, UsualMessage] = {}
    is_serving = False
    for message in request.messages:
        if message.callee == program and not message.is_delivery:
            is_serving = not message.is_answer
        elif message.source == program and not is_serving and request.can_hold(message):
            points.setdefault(message.exchange, message)
    return [point for point in points.values() if point.nth == 1]


def _points_to_pause(program: str, requests: list[RequestMessages]) -> MessagePlaces:
    """Return each kind of failover point of a program, in the first request that has it."""
    places: dict[str, tuple[RequestMessages, UsualMessage]] = {}
    for request in requests:
        for point in _failover_points(request, program)[:MAX_PAUSES]:
            places.setdefault(str(point), (request, point))
    return list(places.values())


def _failover(request: RequestMessages, by: Literal["pause", "isolation"], message: UsualMessage) -> PlannedTrial:
    program = message.source
    fault = FailoverTrial(request=request.name, when=trigger_at(message), target=program, by=by)
    if by == "isolation":
        return PlannedTrial(name=request.trial_name(f"isolation of a standby {program}", message), fault=fault)
    # Of all failovers of a program, a pass requires only one pause.
    name = request.trial_name(f"pause of the active {program}", message)
    return PlannedTrial(name=name, fault=fault, covers=f"failover of {program}")
