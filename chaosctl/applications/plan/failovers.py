"""The failovers of a plan: each fails one replica of a program in its background work, until another takes over."""

from collections import defaultdict
from collections.abc import Iterator

from chaosctl.applications.experiment.trials import ANOTHER_USER, ITSELF, FailoverTrial, Failure
from chaosctl.applications.plan.races import race_text
from chaosctl.applications.plan.requests import MessagePlaces, RequestMessages, trigger_at
from chaosctl.applications.records.exploration import PlannedTrial
from chaosctl.applications.records.warm_up import UsualMessage, WarmUp

MAX_PAUSES = 3
"""A replica is paused at no more than so many messages of one request."""

_FAILURES: tuple[Failure, ...] = ("isolation", "crash", "pause")


def failover_trials(warm_up: WarmUp, requests: list[RequestMessages]) -> Iterator[PlannedTrial]:
    """Yield the faults of single replicas. Those that only serve calls have no work that another could take over."""
    for name, service in warm_up.services.items():
        places = _points_to_pause(name, requests) if service.replicas > 1 else []
        yield from (_failover(request, "pause", point) for request, point in places)
        if service.may_have_leader:
            yield from _overtaken_leaders(name, requests)
        if places:  # Each place has got a pause. The other failures strike only at the first.
            request, point = places[0]
            yield from (_failover(request, by, point) for by in _FAILURES if by != "pause")
            if service.may_have_leader:
                yield from (_failover(request, by, point, standby=True) for by in _FAILURES)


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


def _overtaken_leaders(program: str, requests: list[RequestMessages]) -> list[PlannedTrial]:
    """Return a pause of the leader for each kind of point, if possible in a race with another request.

    Later requests are preferred, because they most likely change rows that exist already.
    """
    by_point: defaultdict[str, list[PlannedTrial]] = defaultdict(list)
    for request in reversed(requests):
        for point in _failover_points(request, program)[:MAX_PAUSES]:
            by_point[str(point)].append(_overtaken_leader(request, point))
    chosen = []
    for trials in by_point.values():
        with_another_request = (trial for trial in trials if trial.fault.race == "together")
        chosen.append(next(with_another_request, trials[0]))
    return chosen


def _failover(request: RequestMessages, by: Failure, message: UsualMessage, *, standby: bool = False) -> PlannedTrial:
    """Return a trial that fails one replica at a message, until another one has taken over."""
    program = message.source
    replica = "a standby" if standby else "the active"
    fault = FailoverTrial(request=request.name, when=trigger_at(message), target=program, by=by, standby=standby)
    # Of all failovers of a program, a pass requires only one pause of its active replica.
    covers = f"failover of {program}" if by == "pause" and not standby else ""
    return PlannedTrial(name=request.trial_name(f"{by} of {replica} {program}", message), fault=fault, covers=covers)


def _overtaken_leader(request: RequestMessages, point: UsualMessage) -> PlannedTrial:
    """Return a trial that pauses the leader before a point, while the next leader serves a second request.

    The old leader may then overwrite newer data. If possible, the second request is a later request of the scenario
    that gives the same program work.
    """
    program = point.source
    message = _before_transaction(request, point)
    rivals = (each.name for each in request.neighbours() if _failover_points(each, program))
    # An idempotent request would write nothing new the second time, so another user sends it.
    against = next(rivals, ANOTHER_USER if request.known.is_idempotent else ITSELF)
    fault = FailoverTrial(request=request.name, when=trigger_at(message), target=program, by="pause", against=against)
    action = f"{race_text(against)}, pause of the active {program}"
    return PlannedTrial(name=request.trial_name(action, message), fault=fault)


def _before_transaction(request: RequestMessages, point: UsualMessage) -> UsualMessage:
    """Return the message at which to pause a program before a point.

    A server may end a transaction that stays idle, so we pause before the point's transaction begins. But if the
    transaction reads first, we pause at the point itself, so that the pause falls between the read and the write.
    """
    earlier = [each for each in request.before(point) if request.program_of(each) == point.source]
    inside = [each for each in earlier if each.exchange == point.exchange]
    # A point that commits, such as an INSERT without BEGIN, has no earlier write or lock in its transaction.
    # The delivery of a job counts as a read.
    if point.commits or any(each.reads or each.is_delivery for each in inside):
        return point
    if inside:
        return inside[0]
    # If polls send a BEGIN too, this transaction's BEGIN is not among the request's messages, and no fault can wait
    # for it. So we take the message that the program has received just before.
    if earlier and earlier[-1].dest == point.source:
        return earlier[-1]
    return point
