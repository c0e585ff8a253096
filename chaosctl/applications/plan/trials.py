"""Chooses the trials of a search, and their order. The plan is a pure function of the warm-up.

The faults test *programs*, the services that run the user's code, and not databases or brokers. One request may cause
200 messages, but inside a transaction a reset anywhere has the same effect. So only some matter:

    api -> db: COMMIT               a *commit*: it asks for a lasting change, as an ack or a call to a stub does
    db -> api: answer to COMMIT     its answer
    broker -> worker: a job         a *delivery*: it hands work to a program

    for each request    reset       at commits, their answers and deliveries, and at the first and last other message
                        crash       of a program, between each two of its commits and deliveries
                        status      503 for each kind of call to a stub
                        delay       of a commit, so that a worker can act before it
                        race        held before a write or lock that may rely on an earlier read
    each kind of call   hold        until its caller gives up, its lock expires, or a later row is polled (`holds.py`)
    for replicas        failover    the active one is paused at each step of its work in the background. Once, it is
                                    isolated and crashed. All three happen to a standby too. A leader is paused
                                    again at each step, until its successor has served a second request.
    once                for each link a reset and a burst of them, for each service a crash, and for each stub an answer
                        that never comes. Where a worker waits for jobs, a half-open connection and an outage.

A search may be cut short. So the requests take turns, and so do the kinds of trials, each with its likeliest first.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from chaosctl.applications.experiment.trials import DelayTrial, Failure, HoldTrial, RaceTrial
from chaosctl.applications.plan.holds import long_holds
from chaosctl.applications.plan.requests import RequestPlanner, in_turns
from chaosctl.applications.records.exploration import PlannedTrial
from chaosctl.applications.records.trials import KnownRequest, UsualMessage, WarmUp
from chaosctl.services.experiment.default_plan import BURST_RESETS
from chaosctl.services.traffic.labels import UNREAD_PUSH, UNREAD_REQUEST, asked_label

MAX_PAUSES = 3
"""A replica is paused at no more than so many steps of one request."""

_FAILURES: tuple[Failure, ...] = ("isolation", "crash", "pause")

_Places = list[tuple[RequestPlanner, UsualMessage]]
"""Messages, each with the planner of its request."""


def default_plan(warm_up: WarmUp, requests: Sequence[KnownRequest]) -> list[PlannedTrial]:
    """Return the trials of a search without `--thorough`, for these of the warm-up's requests."""
    planners = _planners(warm_up, requests)
    if not planners:
        return []
    by_request, unlikely_races = _trials_by_request(planners)
    plan = [*_failovers(warm_up, planners), *_with_long_holds(warm_up, planners, in_turns(by_request))]
    link_faults = list(_once_per_link(warm_up, planners, plan))
    service_faults = list(_once_per_service(warm_up, planners, plan))
    ordered = _kinds_in_turns(plan + link_faults + service_faults) + unlikely_races
    return sorted(ordered, key=lambda trial: trial.is_long)


def thorough_additions(
    warm_up: WarmUp, requests: Sequence[KnownRequest], plan: Sequence[PlannedTrial], max_occurrences: int
) -> list[PlannedTrial]:
    """Return the trials that `--thorough` runs after those of `plan`."""
    names = {trial.name for trial in plan}
    everything = in_turns([list(planner.everything(max_occurrences)) for planner in _planners(warm_up, requests)])
    return _kinds_in_turns([trial for trial in everything if trial.name not in names])


def _planners(warm_up: WarmUp, requests: Sequence[KnownRequest]) -> list[RequestPlanner]:
    """Return a planner for each request that may change data, by its method or by what it was seen to do."""
    planners = []
    for request in (each for each in requests if not each.is_only_passed_on):
        planner = RequestPlanner(warm_up, request)
        has_commits = any(message.commits for message in planner.messages)
        if not request.is_safe or has_commits or planner.stub_calls or request.neighbours:
            planners.append(planner)
    return planners


def _trials_by_request(planners: list[RequestPlanner]) -> tuple[list[list[PlannedTrial]], list[PlannedTrial]]:
    """Return the faults and races of each request, and separately the races that rarely find something."""
    by_request, unlikely_races = [], []
    known_requests, known_pairs = set(), set()
    for planner in planners:
        trials = []
        # A scenario may send the same request in several steps. Only its neighbours differ then.
        if planner.identity not in known_requests:
            known_requests.add(planner.identity)
            trials += [*planner.faults_beside(planners), *planner.races_with_itself()]
        # The distance counts too: of several buyers, only the one just before the first refusal takes the last item.
        for distance, other in enumerate(planner.neighbours()):
            pair = planner.identity, other.identity, distance
            if pair in known_pairs:
                continue
            known_pairs.add(pair)
            races = [*planner.races_with(other), *other.races_with(planner)]
            if planner.creates_data_of(other):
                unlikely_races += races[:1]
            else:
                trials += races
        by_request.append(trials)
    return by_request, unlikely_races


def _with_long_holds(warm_up: WarmUp, planners: list[RequestPlanner], plan: list[PlannedTrial]) -> list[PlannedTrial]:
    """Return the plan with the holds that have `until`.

    Each replaces a fixed delay of its message, except for a race, which may end up not injected.
    """
    chosen = long_holds(warm_up, [planner.request for planner in planners])
    holds = [RequestPlanner(warm_up, hold.request).long_hold(hold) for hold in chosen]
    places = [(each.fault.request, each.fault.when) for each in holds if isinstance(each.fault, HoldTrial)]
    delays = [each for each in plan if isinstance(each.fault, DelayTrial)]
    weaker = [each for each in delays if (each.fault.request, each.fault.trigger) in places]
    return holds + [trial for trial in plan if trial not in weaker]


def _failovers(warm_up: WarmUp, planners: list[RequestPlanner]) -> Iterator[PlannedTrial]:
    """Yield the faults of single replicas. Those that only serve calls have no work that another could take over."""
    for name, service in warm_up.services.items():
        places = _steps_to_pause(name, planners) if service.replicas > 1 else []
        yield from (planner.failover("pause", step) for planner, step in places)
        if service.may_have_leader:
            yield from _overtaken_leaders(name, planners)
        if places:
            planner, step = places[0]
            yield from (planner.failover(by, step) for by in _FAILURES if by != "pause")
            if service.may_have_leader:
                yield from (planner.failover(by, step, standby=True) for by in _FAILURES)


def _steps_to_pause(program: str, planners: list[RequestPlanner]) -> _Places:
    """Return each kind of step that a program takes in the background, in the first request that has it."""
    places: dict[str, tuple[RequestPlanner, UsualMessage]] = {}
    for planner in planners:
        for step in planner.steps_in_background(program)[:MAX_PAUSES]:
            places.setdefault(str(step), (planner, step))
    return list(places.values())


def _overtaken_leaders(program: str, planners: list[RequestPlanner]) -> list[PlannedTrial]:
    """Return a pause of the leader for each kind of step, if possible in a race with another request.

    Later requests are preferred, because they most likely change rows that exist already.
    """
    by_step: defaultdict[str, list[PlannedTrial]] = defaultdict(list)
    for planner in reversed(planners):
        for step in planner.steps_in_background(program)[:MAX_PAUSES]:
            by_step[str(step)].append(planner.overtaken_leader(step))
    return [max(trials, key=lambda each: each.fault.race == "together") for trials in by_step.values()]


def _once_per_link(warm_up: WarmUp, planners: list[RequestPlanner], plan: list[PlannedTrial]) -> Iterator[PlannedTrial]:
    """Yield the faults that test only how a program recovers from the trouble of one link."""
    reset_links = [set(trial.fault.link) for trial in plan if trial.fault.is_reset]
    for source, dest in warm_up.links:
        if warm_up.role_of(source) == "stub":
            continue
        link = {source, dest}
        on_link = []
        for planner in planners:
            on_link += [(planner, each) for each in planner.messages if {each.source, each.dest} == link]
        if link not in reset_links:
            yield planners[-1].link_reset(source, dest)
        if warm_up.role_of(dest) == "server":
            yield from islice(_bursts(on_link, source), 1)
        yield from islice(_half_opens(on_link), 1)
        if warm_up.role_of(dest) == "stub":
            yield from islice(_hangs(on_link), 1)


# The possible trials of one kind on a link, the best first.


def _bursts(on_link: _Places, source: str) -> Iterator[PlannedTrial]:
    """Yield a burst of resets at each write, or at each call if there is no write."""
    calls = [(planner, each) for planner, each in on_link if each.source == source]
    writes = [(planner, each) for planner, each in calls if each.writes or each.commits]
    for planner, call in writes or calls:
        yield planner.reset(call, burst=BURST_RESETS)


def _half_opens(on_link: _Places) -> Iterator[PlannedTrial]:
    """Yield a half-open connection at each delivery, which a program that waits without a timeout never notices."""
    for planner, message in reversed(on_link):
        if message in planner.deliveries:
            yield planner.half_open(message)


def _hangs(on_link: _Places) -> Iterator[PlannedTrial]:
    """Yield a hold of each answer until its caller gives up, which shows only as a closed connection.

    Protocols that chaosctl cannot read, such as gRPC, are left out, because a call may end there without that sign.
    """
    for planner, message in on_link:
        if message.is_answer and asked_label(message.label) not in (UNREAD_REQUEST, UNREAD_PUSH):
            yield planner.hang(message)


def _once_per_service(
    warm_up: WarmUp, planners: list[RequestPlanner], plan: list[PlannedTrial]
) -> Iterator[PlannedTrial]:
    """Yield a crash of each service that has none, and an outage of each server at which a program waits for work."""
    crashed = {trial.fault.failed_service for trial in plan}
    waited_at = {dest for _, dest in warm_up.polls} | {each.source for one in planners for each in one.deliveries}
    # A server that hands work on may lose it, so a request with such work comes first.
    async_first = sorted(planners, key=lambda planner: not planner.request.is_async)
    servers_last = sorted(warm_up.services.items(), key=lambda item: item[1].role == "server")
    for name, service in servers_last:
        if name not in crashed and service.role not in ("stub", "left out"):
            crashes_at_messages = filter(None, (planner.crash_of(name) for planner in async_first))
            crash_before_request = planners[-1].crash(name, None)
            yield next(crashes_at_messages, crash_before_request)
        if service.role == "server" and name in waited_at:
            yield async_first[0].crash(name, None, is_outage=True)


class _Kind(NamedTuple):
    fault: str
    """The kind of the fault that is injected, which a delay shares with a hold, and a crash with some failovers."""
    is_reset: bool
    is_race: bool
    has_other_request: bool


def _kinds_in_turns(trials: list[PlannedTrial]) -> list[PlannedTrial]:
    """Return the trials without duplicates, with their kinds taking turns. Resets and then races begin each turn."""
    by_name = {trial.name: trial for trial in trials}
    by_kind: defaultdict[_Kind, list[PlannedTrial]] = defaultdict(list)
    for trial in by_name.values():
        # A pause with a race stays behind the plain pauses, whose findings are easier to read.
        is_race = isinstance(trial.fault, RaceTrial)
        has_other_request = is_race and trial.fault.race == "together"
        by_kind[_Kind(trial.fault.injected().kind, trial.fault.is_reset, is_race, has_other_request)].append(trial)
    kinds = sorted(by_kind, key=lambda kind: (not kind.is_reset, not kind.has_other_request, not kind.is_race))
    return in_turns(by_kind[kind] for kind in kinds)
