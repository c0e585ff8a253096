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

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import islice, takewhile, zip_longest
from typing import Any, NamedTuple, TypeVar

from chaosctl.applications.plan.holds import LongHold, long_holds
from chaosctl.applications.records.exploration import PlannedTrial
from chaosctl.applications.records.trials import CLIENTS, KnownRequest, UsualMessage, WarmUp, route_of
from chaosctl.experiment.model import TAKEOVER, Race
from chaosctl.experiment.values import duration_text
from chaosctl.services.experiment.default_plan import BURST_RESETS, OUTAGE_S
from chaosctl.services.traffic.labels import UNREAD_PUSH, UNREAD_REQUEST, asked_label

RESTART_AFTER = "10ms"
"""How long a program stays down after a trial has killed it."""

MIN_DELAY_S = 0.7
"""The shortest delay. It gives workers that poll for jobs the time to act while the message is held."""

FAILOVERS = {"reset": "isolation", "crash": "crash", "pause": "pause"}
"""The kinds of faults that fail a replica, with their names in reports."""

MAX_PAUSES = 3
MAX_LOST_COMMITS = 4
MAX_DELAYS = 3
MAX_HOLDS: dict[Race, int] = {"together": 3, "twice": 4, "two-users": 2}

_Item = TypeVar("_Item")


def default_plan(warm_up: WarmUp, requests: Sequence[KnownRequest]) -> list[PlannedTrial]:
    """Return the trials of a search without `--thorough`, for these of the warm-up's requests."""
    planners = _planners(warm_up, requests)
    by_request, late_races = [], []
    known: set[object] = set()
    for planner in planners:
        # A scenario may send the same request in several steps. Only its neighbours differ then.
        is_new = planner.identity not in known
        known.add(planner.identity)
        trials = [*planner.faults_beside(planners), *planner.races_with_itself()] if is_new else []
        # The distance counts too: of several buyers, only the one just before the first refusal takes the last item.
        for distance, other in enumerate(planner.neighbours()):
            if (planner.identity, other.identity, distance) not in known:
                known.add((planner.identity, other.identity, distance))
                pair = [*planner.races_with(other), *other.races_with(planner)]
                if planner.creates_data_of(other):  # That rarely finds something.
                    late_races += pair[:1]
                else:
                    trials += pair
        by_request.append(trials)

    plan = [*_failovers(warm_up, planners), *_with_long_holds(warm_up, planners, _in_turns(by_request))]
    plan = _kinds_in_turns(
        [*plan, *_once_per_link(warm_up, planners, plan), *_once_per_service(warm_up, planners, plan)]
    )
    return sorted(plan + late_races, key=lambda trial: trial.is_long)


def thorough_additions(
    warm_up: WarmUp, requests: Sequence[KnownRequest], plan: Sequence[PlannedTrial], max_occurrences: int
) -> list[PlannedTrial]:
    """Return the trials that `--thorough` runs after those of `plan`."""
    names = {trial.name for trial in plan}
    everything = _in_turns([list(planner.everything(max_occurrences)) for planner in _planners(warm_up, requests)])
    return _kinds_in_turns([trial for trial in everything if trial.name not in names])


class _Planner:
    """The possible trials for one request."""

    def __init__(self, warm_up: WarmUp, request: KnownRequest) -> None:
        self.request = request
        self._warm_up = warm_up
        self.messages = [message for message in request.messages if self._program_of(message)]
        self.identity = route_of(request.name), request.status, frozenset(map(str, self.messages))
        self._firsts = [message for message in self.messages if message.nth == 1]
        self._commits = [each for each in self._firsts if _is_commit(each)]
        self._commit_answers = [message for message in self._firsts if message.commits and message.is_answer]
        self.stub_calls = [each for each in self._firsts if warm_up.role_of(each.dest) == "stub" and not each.is_answer]

    @property
    def deliveries(self) -> list[UsualMessage]:
        """A request may read with the statement of a poll. That answer hands no work on."""
        return [each for each in self._firsts if each.is_delivery and (self.request.is_async or not each.is_answer)]

    # Faults.

    def faults(self) -> Iterator[PlannedTrial]:
        """Yield the faults of the default plan. Within each kind, those that find most bugs come first."""
        yield from (self.trial("reset", message) for message in self._messages_to_reset())
        yield from (self.crash(self._program_of(message), message) for message in self._gap_ends())
        yield from (self.trial("status", call, "503") for call in self.stub_calls if call.is_refusable)
        if self.request.is_async:
            yield from map(self._delay, _spread(self._commits, MAX_DELAYS))

    def faults_beside(self, planners: list["_Planner"]) -> list[PlannedTrial]:
        """Leave out the faults that a success of the same route gets too, before this request is refused."""
        faults = list(self.faults())
        for other in planners if self.request.status.startswith("4") else ():
            if other.identity[0] == self.identity[0] and other.request.status.startswith("2"):
                pairs = takewhile(lambda pair: pair[0] == pair[1], zip(self.messages, other.messages, strict=False))
                start = [self.trial("", message).fault["when"] for message, _ in pairs]
                renamed = (each.fault | {"request": self.request.name} for each in other.faults())
                tried = [fault for fault in renamed if fault["when"] in start]
                return [trial for trial in faults if trial.fault not in tried]
        return faults

    def everything(self, max_occurrences: int) -> Iterator[PlannedTrial]:
        """Yield the trials of `--thorough`: all that may differ. A message is tried at its first few occurrences."""
        messages = [message for message in self.messages if message.commits or message.nth <= max_occurrences]
        committing = {message.exchange for message in messages if message.commits}
        for message in messages:
            yield from self._all_faults_at(message, is_in_transaction=message.exchange in committing)
            if self._can_hold(message):
                yield from (self._race(message, race) for race in self._races_with_itself())
        for other in self.neighbours():
            for first, second in ((self, other), (other, self)):
                yield from (first._race(each, "together", second) for each in first.messages if first._can_hold(each))

    def _all_faults_at(self, message: UsualMessage, *, is_in_transaction: bool) -> Iterator[PlannedTrial]:
        program = self._program_of(message)
        yield self.trial("reset", message)
        if message.commits or not is_in_transaction:  # A crash rolls a whole transaction back.
            yield self.crash(program, message)
        if message.commits or not message.is_answer:
            yield self._delay(message)
        if message in self._commit_answers:
            yield self.trial("half-open", message)
            if message.callee != program and self._warm_up.role_of(message.callee) != "stub":
                yield self.crash(message.callee, message)
                yield self.crash(message.callee, message, is_outage=True)

    def crash_of(self, service: str) -> PlannedTrial | None:
        """Return a crash of a service when it has just confirmed a change or got that confirmed, if it takes part.

        A server without durable data is crashed at a delivery instead. The client has then been told that all is well.
        """
        ranked = [*self._commit_answers, *self.messages]
        if self._warm_up.services[service].why_it_forgets:
            ranked = [*self.deliveries, *ranked]
        return next((self.crash(service, each) for each in ranked if service in (each.source, each.dest)), None)

    def _messages_to_reset(self) -> list[UsualMessage]:
        # The transaction with the most writes is the main work, so the loss of its answer comes first.
        write_counts = Counter(message.exchange for message in self.messages if message.writes or message.commits)
        answers = sorted(self._commit_answers, key=lambda message: -write_counts[message.exchange])
        answered = {_call_of(answer) for answer in answers}
        unanswered = [commit for commit in self._commits if _call_of(commit) not in answered]
        # A client that loses its answer sends the request again. Only an idempotent one promises anything for that.
        to_client = [each for each in self._firsts if each.dest == CLIENTS and self.request.is_idempotent]
        lost = _spread(self._commits, MAX_LOST_COMMITS)
        return [*_in_turns([answers + unanswered, lost]), *self.deliveries, *to_client, *self._outer_calls()]

    def _outer_calls(self) -> list[UsualMessage]:
        """Return the first and the last call on each link that is no commit."""
        others = [each for each in self._firsts if not (each.commits or each.is_answer or each.caller == CLIENTS)]
        by_link = defaultdict(list)
        for message in others:
            if message.reads or message.writes or self._warm_up.role_of(message.dest) != "server":
                by_link[message.source, message.dest].append(message)
        return [message for on_link in by_link.values() for message in (on_link[0], on_link[-1])]

    def _gap_ends(self) -> Iterator[UsualMessage]:
        """Yield each commit that follows another lasting step of its program. A crash there loses that commit."""
        has_begun = set()
        for message in self.messages:
            program = self._program_of(message)
            if _is_commit(message) and message.nth <= 2 and program in has_begun:  # A loop needs only its first gap.
                yield message
            if message.is_delivery or message.commits:
                has_begun.add(program)

    def _program_of(self, message: UsualMessage) -> str:
        """Return the caller if it is a program, or else the callee. Return "" if a stub calls, or neither is one."""
        programs = (
            name for name in (message.caller, message.callee) if self._warm_up.role_of(name) in ("api", "worker")
        )
        return "" if self._warm_up.role_of(message.caller) == "stub" else next(programs, "")

    # Failovers.

    def steps_in_background(self, program: str) -> list[UsualMessage]:
        """Return the first write or lock of each transaction or call that a program makes while it serves no call.

        Later in a transaction, it would have locks for which the other replicas only wait.
        """
        steps: dict[int, UsualMessage] = {}
        is_serving = False
        for message in self.messages:
            if message.callee == program and not message.is_delivery:
                is_serving = not message.is_answer
            elif message.source == program and not is_serving and self._can_hold(message):
                steps.setdefault(message.exchange, message)
        return [step for step in steps.values() if step.nth == 1] if self.request.is_async else []

    def failover(self, kind: str, message: UsualMessage, *, standby: bool = False) -> PlannedTrial:
        action = f"{FAILOVERS[kind]} of {'a standby' if standby else 'the active'} {message.source}"
        trial = self.trial(kind, message, action, target=message.source, until=TAKEOVER)
        trial.fault |= {"standby": True} if standby else {}
        trial.covers = f"failover of {message.source}" if kind == "pause" and not standby else ""
        return trial

    def overtaken_leader(self, step: UsualMessage) -> PlannedTrial:
        """Return a pause during which the next leader writes newer data, at best for a later request."""
        program = step.source
        rival = next((each for each in self.neighbours() if each.steps_in_background(program)), None)
        if rival:
            keys, action = {"race": "together", "with": rival.request.name}, f"race with {rival.request.name}"
        else:
            race = "two-users" if self.request.is_idempotent else "twice"
            keys, action = {"race": race}, f"race ({race})"
        action += f", pause of the active {program}"
        trial = self.trial("pause", self._before_transaction(step), action, target=program, until=TAKEOVER, **keys)
        trial.covers = ""
        return trial

    def _before_transaction(self, step: UsualMessage) -> UsualMessage:
        """Return where a step's transaction is not open yet, unless it reads first. A server may end an idle one."""
        earlier = [each for each in self.messages[: self.messages.index(step)] if self._program_of(each) == step.source]
        inside = [each for each in earlier if each.exchange == step.exchange]
        if step.commits or any(each.reads or each.is_delivery for each in inside):
            return step
        # If polls send a BEGIN too, no fault can wait for this one.
        return next(iter(inside or [each for each in earlier[-1:] if each.dest == step.source]), step)

    # Races.

    def neighbours(self) -> list["_Planner"]:
        names = [name for name, why_not in self.request.neighbours.items() if not why_not]
        return [_Planner(self._warm_up, self._warm_up.request(name)) for name in names]

    def creates_data_of(self, other: "_Planner") -> bool:
        """Return whether it only adds what the other uses, without a look at what the other writes."""
        writes = [message for message in self.messages if message.writes]
        only_adds = all(message.label.startswith("INSERT") for message in writes)
        return bool(writes) and only_adds and self.request.reads.isdisjoint(other.request.writes)

    def races_with_itself(self) -> Iterator[PlannedTrial]:
        holds = self._holds(self.messages, shared=set())
        races = [[self._race(each, race) for each in holds[: MAX_HOLDS[race]]] for race in self._races_with_itself()]
        yield from _in_turns(races)

    def races_with(self, other: "_Planner") -> list[PlannedTrial]:
        messages = self.request.messages_if_first or self.messages
        holds = self._holds(messages, shared=other.request.reads | other.request.writes)
        return [self._race(message, "together", other) for message in holds[: MAX_HOLDS["together"]]]

    def _races_with_itself(self) -> list[Race]:
        return ["twice", "two-users"]

    def _holds(self, messages: list[UsualMessage], shared: set[str]) -> list[UsualMessage]:
        """Return the messages before which to hold a request, the likeliest first. Another one uses `shared`.

        A hold lets a second request overtake all that came before. A later hold covers more, but the second request may
        then wait for a lock of the first. So each write or lock counts that follows a read, a lock or another service.
        """
        ranking = _HoldRanking(shared)
        for message in messages:
            if self._can_hold(message):
                ranking.add_hold(message)
            ranking.move_past(message)
        return ranking.likeliest_first()

    def _can_hold(self, message: UsualMessage) -> bool:
        is_call = not (message.is_answer or message.is_delivery) and message.caller != CLIENTS
        return is_call and bool(self._program_of(message)) and bool(message.commits or message.writes or message.locks)

    def _race(
        self, message: UsualMessage, race: Race, other: "_Planner | None" = None, until: str = ""
    ) -> PlannedTrial:
        """Return a race. On a shared connection, only a hold of the answer before lets the second request through."""
        keys = {"race": race} | ({"with": other.request.name} if other else {})
        action = f"race with {other.request.name}, held" if other else f"race ({race}), held"
        if until:
            keys["until"], action = until, f"{action} until {until}"
        trial = self.trial("delay", message, action, **keys)
        trial.covers = "" if other or until else f"{self.request.name}, {race}"
        messages = self.messages if message in self.messages else self.request.messages_if_first
        answers = [
            each for each in messages[: messages.index(message)] if each.is_answer and each.dest == message.source
        ]
        if answers and until != "poll":
            trial.fallback = self.trial("delay", answers[-1], action, **keys)
            trial.fallback.covers = trial.covers
        return trial

    # Making trials.

    def trial(self, kind: str, message: UsualMessage | None, action: str = "", **keys: object) -> PlannedTrial:
        """Return a fault at a message, or else just before the request. `action` names it in reports."""
        name = self.request.name
        fault: dict[str, Any] = {"request": name, "kind": kind}
        if message is None:
            return PlannedTrial(name=f"{action or kind} [{name}]", fault=fault | keys)
        fault["when"] = {"from": message.source, "to": message.dest, "message": message.label}
        fault["when"] |= {"nth": message.nth} if message.nth > 1 else {}
        fault["when"] |= {"with_id": True} if message.with_id else {}
        covers = f"{name}, {_call_of(message)}" if message.commits else ""
        return PlannedTrial(name=f"{action or kind} at {message} [{name}]", fault=fault | keys, covers=covers)

    def crash(self, service: str, message: UsualMessage | None, *, is_outage: bool = False) -> PlannedTrial:
        action, length = ("outage", duration_text(OUTAGE_S)) if is_outage else ("crash", RESTART_AFTER)
        trial = self.trial("crash", message, f"{action} of {service}", target=service, restart_after=length)
        trial.is_long = is_outage
        return trial

    def long_hold(self, hold: LongHold) -> PlannedTrial:
        if not hold.race:
            return self.trial("delay", hold.message, f"hold until {hold.until}", until=hold.until)
        other = _Planner(self._warm_up, self._warm_up.request(hold.other)) if hold.other else None
        return self._race(hold.message, hold.race, other, hold.until)

    def _delay(self, message: UsualMessage) -> PlannedTrial:
        """Return a delay. If the program has replicas, another one polls meanwhile."""
        program = self._warm_up.services[self._program_of(message)]
        delay_s = max(MIN_DELAY_S, self._warm_up.work_pause_s if program.replicas > 1 else 0)
        return self.trial("delay", message, amount=duration_text(round(delay_s, 1)))


class _Rank(IntEnum):
    """What a second request can overtake if the first is held at a message."""

    READ_OF_SAME_DATA = 0
    EARLIER_STEP = 1
    OTHER_DATA = 2
    NOTHING_NEW = 3


class _Hold(NamedTuple):
    message: UsualMessage
    rank: _Rank
    is_unrelated: bool
    """Whether it writes nothing that the second request uses."""


class _HoldRanking:
    """Follows the messages of a request in their order. The second request uses `shared`."""

    def __init__(self, shared: set[str]) -> None:
        self._shared = shared
        self._holds: list[_Hold] = []
        self._unused_reads: set[str] = set()
        self._written_exchanges: set[int] = set()
        self._last: UsualMessage | None = None

    def add_hold(self, message: UsualMessage) -> None:
        # With nothing before it, a hold only gives one of the serial orders.
        rank = self._rank(message, self._last) if self._last else _Rank.NOTHING_NEW
        is_unrelated = bool(self._holds and self._shared and message.writes) and self._shared.isdisjoint(message.writes)
        self._holds.append(_Hold(message, rank, is_unrelated))
        self._unused_reads -= set(message.writes)
        self._written_exchanges.add(message.exchange)

    def move_past(self, message: UsualMessage) -> None:
        self._unused_reads |= set(message.reads)
        if message.is_delivery or (message.caller != CLIENTS and not message.is_answer and message.label != "BEGIN"):
            self._last = message

    def likeliest_first(self) -> list[UsualMessage]:
        useful = [hold for hold in self._holds if hold.rank < _Rank.NOTHING_NEW] or self._holds[:1]
        useful.sort(key=lambda hold: (hold.is_unrelated, hold.message.nth > 2, hold.rank))
        return [hold.message for hold in useful]

    def _rank(self, message: UsualMessage, last: UsualMessage) -> _Rank:
        overwrites = not self._unused_reads.isdisjoint(message.writes)
        if not self._holds or (overwrites and _changes_rows(message)):
            return _Rank.READ_OF_SAME_DATA
        if overwrites or message.exchange not in self._written_exchanges or last.callee != message.callee:
            return _Rank.EARLIER_STEP
        if _takes_second_lock(message, last):
            return _Rank.EARLIER_STEP if self._shared or message.locks else _Rank.OTHER_DATA
        return _Rank.OTHER_DATA if last.reads and not last.writes else _Rank.NOTHING_NEW


def _changes_rows(message: UsualMessage) -> bool:
    return bool(message.writes) and not message.label.startswith("INSERT")


def _takes_second_lock(message: UsualMessage, last: UsualMessage) -> bool:
    holds_lock = last.exchange == message.exchange and (last.locks or bool(last.writes))
    return holds_lock and (message.locks or _changes_rows(message))


def _planners(warm_up: WarmUp, requests: Sequence[KnownRequest]) -> list[_Planner]:
    """Leave out the reads: what a request was seen to do decides, and not only its method."""
    planners = [_Planner(warm_up, request) for request in requests]
    return [
        planner
        for planner in planners
        if not planner.request.is_safe
        or planner.stub_calls
        or planner.request.neighbours
        or any(message.commits for message in planner.messages)
    ]


def _with_long_holds(warm_up: WarmUp, planners: list[_Planner], plan: list[PlannedTrial]) -> list[PlannedTrial]:
    """Add the holds with `until`. Each takes the place of a fixed delay of its message, unless it may be missed."""
    chosen = long_holds(warm_up, [planner.request for planner in planners])
    holds = [_Planner(warm_up, hold.request).long_hold(hold) for hold in chosen]
    places = [(each.fault["request"], each.fault["when"]) for each in holds if "race" not in each.fault]
    weaker = [each for each in plan if "amount" in each.fault and (each.fault["request"], each.fault["when"]) in places]
    return holds + [trial for trial in plan if trial not in weaker]


def _failovers(warm_up: WarmUp, planners: list[_Planner]) -> Iterator[PlannedTrial]:
    """Yield the faults of single replicas. Those that only serve calls have no work that another could take over."""
    for name, service in warm_up.services.items():
        places: dict[str, tuple[_Planner, UsualMessage]] = {}
        for planner in planners if service.replicas > 1 else ():
            for step in planner.steps_in_background(name)[:MAX_PAUSES]:
                places.setdefault(str(step), (planner, step))
        yield from (planner.failover("pause", step) for planner, step in places.values())
        if service.may_have_leader:
            yield from _overtaken_leaders(name, planners)
        for planner, step in islice(places.values(), 1):
            yield from (planner.failover(kind, step) for kind in ("reset", "crash"))
            if service.may_have_leader:
                yield from (planner.failover(kind, step, standby=True) for kind in FAILOVERS)


def _overtaken_leaders(program: str, planners: list[_Planner]) -> list[PlannedTrial]:
    """Return one for each kind of step. The last request that has it most likely changes old rows."""
    by_step: defaultdict[str, list[PlannedTrial]] = defaultdict(list)
    for planner in reversed(planners):
        for step in planner.steps_in_background(program)[:MAX_PAUSES]:
            by_step[str(step)].append(planner.overtaken_leader(step))
    return [max(trials, key=lambda each: "with" in each.fault) for trials in by_step.values()]


def _once_per_link(warm_up: WarmUp, planners: list[_Planner], plan: list[PlannedTrial]) -> Iterator[PlannedTrial]:
    """Yield the faults that test only how a program recovers from the trouble of one link."""
    reset = {frozenset(map(each.fault["when"].get, ("from", "to"))) for each in plan if each.fault["kind"] == "reset"}
    for source, dest in warm_up.links if planners else ():
        if warm_up.role_of(source) == "stub":
            continue
        on_link = [
            (planner, each)
            for planner in planners
            for each in planner.messages
            if {source, dest} == {each.source, each.dest}
        ]
        if frozenset([source, dest]) not in reset:
            keys = {"from": source, "to": dest, "duration": "1s"}
            yield planners[-1].trial("reset", None, f"reset of {source} -> {dest}", **keys)
        if warm_up.role_of(dest) == "server":
            yield from islice(_bursts(on_link, source), 1)
        yield from islice(_half_opens(on_link), 1)
        if warm_up.role_of(dest) == "stub":
            yield from islice(_hangs(on_link), 1)


# The possible trials of one kind on a link, the best first.

_LinkMessages = list[tuple[_Planner, UsualMessage]]


def _bursts(on_link: _LinkMessages, source: str) -> Iterator[PlannedTrial]:
    calls = [(planner, each) for planner, each in on_link if each.source == source]
    for planner, call in [(planner, each) for planner, each in calls if each.writes or each.commits] or calls:
        yield planner.trial("reset", call, f"{BURST_RESETS} resets", burst=BURST_RESETS)


def _half_opens(on_link: _LinkMessages) -> Iterator[PlannedTrial]:
    """Whoever waits for work without a timeout never notices that its connection is gone."""
    return (planner.trial("half-open", each) for planner, each in reversed(on_link) if each in planner.deliveries)


def _hangs(on_link: _LinkMessages) -> Iterator[PlannedTrial]:
    """Only a closed connection shows us a timeout. In an unread protocol, such as gRPC, a call may end without that."""
    for planner, message in on_link:
        if message.is_answer and asked_label(message.label) not in (UNREAD_REQUEST, UNREAD_PUSH):
            yield planner.trial("delay", message, "hang", until="timeout")


def _once_per_service(warm_up: WarmUp, planners: list[_Planner], plan: list[PlannedTrial]) -> Iterator[PlannedTrial]:
    """Yield a crash of each service that has none, and an outage of each server at which a program waits for work."""
    crashed = {trial.fault.get("target") for trial in plan}
    waited_at = {dest for _, dest in warm_up.polls} | {each.source for one in planners for each in one.deliveries}
    # A server that hands work on may lose it, so a request with such work comes first.
    async_first = sorted(planners, key=lambda planner: not planner.request.is_async)
    for name, service in (
        sorted(warm_up.services.items(), key=lambda item: item[1].role == "server") if planners else ()
    ):
        if name not in crashed and service.role not in ("stub", "left out"):
            yield next(
                filter(None, (planner.crash_of(name) for planner in async_first)), planners[-1].crash(name, None)
            )
        if service.role == "server" and name in waited_at:
            yield async_first[0].crash(name, None, is_outage=True)


def _is_commit(message: UsualMessage) -> bool:
    return message.commits and not (message.is_answer or message.is_delivery)


def _call_of(message: UsualMessage) -> str:
    """Return the same for a call and its answer."""
    return f"{message.caller} -> {message.callee}: {asked_label(message.label)}"


def _kinds_in_turns(trials: list[PlannedTrial]) -> list[PlannedTrial]:
    """Drop repeats, and let the kinds of trials take turns."""
    by_kind: defaultdict[tuple[str, bool, bool], list[PlannedTrial]] = defaultdict(list)
    for trial in {trial.name: trial for trial in trials}.values():
        # A pause with a race stays behind the plain pauses, whose findings are easier to read.
        is_race = "race" in trial.fault and trial.fault["kind"] != "pause"
        by_kind[trial.fault["kind"], is_race, is_race and "with" in trial.fault].append(trial)
    likeliest_first = sorted(by_kind, key=lambda kind: (kind[0] != "reset", not kind[2], not kind[1]))
    return _in_turns(by_kind[kind] for kind in likeliest_first)


def _in_turns(lists: Iterable[list[_Item]]) -> list[_Item]:
    return [item for turn in zip_longest(*lists) for item in turn if item]


def _spread(items: Sequence[_Item], limit: int) -> list[_Item]:
    """Return at most `limit` items at even distances, with the first and the last."""
    if len(items) <= limit:
        return list(items)
    return [items[round(number * (len(items) - 1) / (limit - 1))] for number in range(limit)]
