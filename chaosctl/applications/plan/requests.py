"""The trials that are possible for one request: its faults, its failovers and its races.

A *program* is a service that runs the user's code. A *commit* is any message that asks for a lasting change, and a
*delivery* hands a job to a program. `trials.py` shows which faults are tried at these messages, and combines the trials
of all requests into a plan.

A trial may name what it `covers`, such as one commit. A search can pass only if, for each such name, at least one trial
was injected. A trial whose `covers` is empty need not be injected.

We choose among the messages that the request causes without a fault. The messages of one transaction, or a call and its
answer, share the number `exchange`. `nth` counts the repeats of a message, from 1. A request `is_async` if some of its
work is done in the background. A *race* holds one message back while a second request runs, and a *failover* fails one
replica until another takes over. A *stub* stands in for an outside service.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import zip_longest
from typing import TypeVar

from chaosctl.applications.experiment.trials import (
    ANOTHER_USER,
    ITSELF,
    CrashTrial,
    DelayTrial,
    FailoverTrial,
    Failure,
    HalfOpenTrial,
    HoldTrial,
    LinkResetTrial,
    MessageTrigger,
    Race,
    RaceEnd,
    RaceTrial,
    ResetTrial,
    StatusTrial,
    TrialTable,
    race_against,
)
from chaosctl.applications.plan.holds import LongHold, LongRace, is_commit
from chaosctl.applications.plan.races import HoldRanking
from chaosctl.applications.records.exploration import PlannedTrial
from chaosctl.applications.records.trials import CLIENTS, KnownRequest, UsualMessage, WarmUp, route_of
from chaosctl.experiment.values import Range
from chaosctl.services.experiment.default_plan import OUTAGE_S
from chaosctl.services.traffic.labels import asked_label

RESTART_AFTER_S = 0.01
"""How long a program stays down after a trial has killed it."""

LINK_RESET_S = 1.0

MIN_DELAY_S = 0.7
"""The shortest delay. It gives workers that poll for jobs the time to act while the message is held."""

RACES_WITH_ITSELF = (ITSELF, ANOTHER_USER)

MAX_LOST_COMMITS = 4
MAX_DELAYS = 3
"""How many commits of one request the default plan loses, and how many it delays, at most."""

MAX_HOLDS: dict[Race, int] = {"together": 3, "twice": 4, "two-users": 2}
"""At how many different messages a request is held at most, for each kind of race."""

_Item = TypeVar("_Item")


class RequestPlanner:
    """The possible trials for one request."""

    def __init__(self, warm_up: WarmUp, request: KnownRequest) -> None:
        self.request = request
        self._name = request.name
        self._warm_up = warm_up
        self.messages = [message for message in request.messages if self._program_of(message)]
        self.route = route_of(request.name)
        self.identity = self.route, request.status, frozenset(map(str, self.messages))
        """Equal for the requests of a scenario that run the same code in the same way."""
        self._firsts = [message for message in self.messages if message.nth == 1]
        """The first occurrence of each message, without the repeats that a loop sends."""
        self._commits = [each for each in self._firsts if is_commit(each)]
        self._commit_answers: list[UsualMessage] = []
        self.stub_calls: list[UsualMessage] = []
        for message in self._firsts:
            if message.is_answer:
                if message.commits:
                    self._commit_answers.append(message)
            elif warm_up.role_of(message.dest) == "stub":
                self.stub_calls.append(message)

    @property
    def deliveries(self) -> list[UsualMessage]:
        """The messages that hand work to a program."""
        deliveries = [message for message in self._firsts if message.is_delivery]
        if self.request.is_async:
            return deliveries
        # A request may read with the same statement as a poll, but that answer hands no work on.
        return [message for message in deliveries if not message.is_answer]

    # Faults.

    def faults(self) -> Iterator[PlannedTrial]:
        """Yield the faults of the default plan. Within each kind, those that find most bugs come first."""
        yield from (self.reset(message) for message in self._messages_to_reset())
        yield from (self.crash(self._program_of(message), message) for message in self._gap_ends())
        yield from (self._status(call) for call in self.stub_calls if call.is_refusable)
        if self.request.is_async:
            yield from map(self._delay, _spread(self._commits, MAX_DELAYS))

    def faults_beside(self, planners: list["RequestPlanner"]) -> list[PlannedTrial]:
        """Return the faults of this request, without the faults that another of the `planners` already tries.

        A refused request begins with the same messages as a successful request of its route. The faults in that common
        part are tried only in the successful request.
        """
        faults = list(self.faults())
        is_refused = self.request.status.startswith("4")
        successes = [each for each in planners if each.route == self.route and each.request.status.startswith("2")]
        if not (is_refused and successes):
            return faults

        common_triggers = []
        for ours, theirs in zip(self.messages, successes[0].messages, strict=False):
            if ours != theirs:
                break
            common_triggers.append(_trigger_at(ours))
        # Give their faults our request's name, so that equal faults compare as equal.
        their_faults = [each.fault.model_copy(update={"request": self.request.name}) for each in successes[0].faults()]
        already_tried = [fault for fault in their_faults if fault.trigger in common_triggers]
        return [trial for trial in faults if trial.fault not in already_tried]

    def everything(self, max_occurrences: int) -> Iterator[PlannedTrial]:
        """Yield the trials of `--thorough`: every fault and race that may have a result of its own.

        A message that repeats is tried only at its first `max_occurrences`, except that every commit is tried.
        """
        messages = [message for message in self.messages if message.commits or message.nth <= max_occurrences]
        committing = {message.exchange for message in messages if message.commits}
        for message in messages:
            yield from self._all_faults_at(message, is_in_transaction=message.exchange in committing)
            if self._can_hold(message):
                yield from (self._race(message, against) for against in RACES_WITH_ITSELF)
        for other in self.neighbours():
            for first, second in ((self, other), (other, self)):
                for message in filter(first._can_hold, first.messages):
                    yield first._race(message, second.request.name)

    def _all_faults_at(self, message: UsualMessage, *, is_in_transaction: bool) -> Iterator[PlannedTrial]:
        program = self._program_of(message)
        yield self.reset(message)
        # A crash anywhere in a transaction rolls all of it back, so within a transaction we crash only at the commit.
        if message.commits or not is_in_transaction:
            yield self.crash(program, message)
        if message.commits or not message.is_answer:
            yield self._delay(message)
        if message in self._commit_answers:
            yield self.half_open(message)
            # Also crash the service that has just confirmed the commit, both briefly and for long.
            if message.callee != program and self._warm_up.role_of(message.callee) != "stub":
                yield self.crash(message.callee, message)
                yield self.crash(message.callee, message, is_outage=True)

    def crash_of(self, service: str) -> PlannedTrial | None:
        """Return a trial that crashes a service, or None if the service takes no part in this request.

        We prefer the moment at which the service sends or receives the answer to a commit. A server without durable
        data is crashed when it delivers a job instead, because the client has then been told that all is well.
        """
        ranked = [*self._commit_answers, *self.messages]
        if self._warm_up.services[service].why_it_forgets:
            ranked = [*self.deliveries, *ranked]
        for message in ranked:
            if service in (message.source, message.dest):
                return self.crash(service, message)
        return None

    def _messages_to_reset(self) -> list[UsualMessage]:
        """Return the messages at which to reset the connection, those that find most bugs first."""
        # The transaction with the most writes is the main work, so the loss of its answer comes first.
        write_counts = Counter(message.exchange for message in self.messages if message.writes or message.commits)
        answers = sorted(self._commit_answers, key=lambda message: -write_counts[message.exchange])
        answered = {_call_of(answer) for answer in answers}
        unanswered = [commit for commit in self._commits if _call_of(commit) not in answered]
        # A client that loses its answer sends the request again. Only an idempotent request must then take effect just
        # once, so only such a request loses its answer.
        to_client = []
        if self.request.is_idempotent:
            to_client = [message for message in self._firsts if message.dest == CLIENTS]
        lost = _spread(self._commits, MAX_LOST_COMMITS)
        return [*in_turns([answers + unanswered, lost]), *self.deliveries, *to_client, *self._outer_calls()]

    def _outer_calls(self) -> list[UsualMessage]:
        """Return for each link the first and the last of the calls that are not commits."""
        by_link = defaultdict(list)
        for message in self._firsts:
            if message.commits or message.is_answer or message.caller == CLIENTS:
                continue
            # Skip calls to a server that touch no data, such as BEGIN.
            if message.reads or message.writes or self._warm_up.role_of(message.dest) != "server":
                by_link[message.source, message.dest].append(message)
        return [message for on_link in by_link.values() for message in (on_link[0], on_link[-1])]

    def _gap_ends(self) -> Iterator[UsualMessage]:
        """Yield the commits at which a crash leaves a program's work half done.

        A *gap* is the time from a program's commit or delivery to its next commit. A crash at the end of the gap loses
        that next commit, while the earlier step stays.
        """
        has_begun = set()
        for message in self.messages:
            program = self._program_of(message)
            # A loop needs only its first gap, which ends at its second commit.
            if is_commit(message) and message.nth <= 2 and program in has_begun:
                yield message
            if message.is_delivery or message.commits:
                has_begun.add(program)

    def _program_of(self, message: UsualMessage) -> str:
        """Return the caller if it is a program, or else the callee. Return "" if a stub calls, or neither is one."""
        if self._warm_up.role_of(message.caller) == "stub":
            return ""
        for service in (message.caller, message.callee):
            if self._warm_up.role_of(service) in ("api", "worker"):
                return service
        return ""

    # Failovers.

    def steps_in_background(self, program: str) -> list[UsualMessage]:
        """Return the *steps* of a program's work in the background: the messages at which a failover can strike.

        Work is in the background if the program is not serving a call. Of each transaction or call, we take the first
        message that writes, locks or commits. At a later message, the program would hold locks, and the other replicas
        would only wait for them.
        """
        if not self.request.is_async:
            return []
        steps: dict[int, UsualMessage] = {}
        is_serving = False
        for message in self.messages:
            if message.callee == program and not message.is_delivery:
                is_serving = not message.is_answer
            elif message.source == program and not is_serving and self._can_hold(message):
                steps.setdefault(message.exchange, message)
        return [step for step in steps.values() if step.nth == 1]

    def failover(self, by: Failure, message: UsualMessage, *, standby: bool = False) -> PlannedTrial:
        """Return a trial that fails one replica at a message, until another one has taken over."""
        program = message.source
        replica = "a standby" if standby else "the active"
        fault = FailoverTrial(request=self._name, when=_trigger_at(message), target=program, by=by, standby=standby)
        trial = self._planned(fault, f"{by} of {replica} {program}", message)
        # Of all failovers of a program, a pass requires only one pause of its active replica.
        trial.covers = f"failover of {program}" if by == "pause" and not standby else ""
        return trial

    def overtaken_leader(self, step: UsualMessage) -> PlannedTrial:
        """Return a trial that pauses the leader before a step, while the next leader serves a second request.

        The old leader may then overwrite newer data. If possible, the second request is a later request of the scenario
        that gives the same program work.
        """
        program = step.source
        message = self._before_transaction(step)
        rivals = (each.request.name for each in self.neighbours() if each.steps_in_background(program))
        # An idempotent request would write nothing new the second time, so another user sends it.
        against = next(rivals, ANOTHER_USER if self.request.is_idempotent else ITSELF)
        fault = FailoverTrial(
            request=self._name, when=_trigger_at(message), target=program, by="pause", against=against
        )
        trial = self._planned(fault, f"{_race_text(against)}, pause of the active {program}", message)
        trial.covers = ""
        return trial

    def _before_transaction(self, step: UsualMessage) -> UsualMessage:
        """Return the message at which to pause a program before a step.

        A server may end a transaction that stays idle, so we pause before the step's transaction begins. But if the
        transaction reads first, we pause at the step itself, so that the pause falls between the read and the write.
        """
        earlier = [each for each in self.messages[: self.messages.index(step)] if self._program_of(each) == step.source]
        inside = [each for each in earlier if each.exchange == step.exchange]
        # A step that commits is its whole transaction. The delivery of a job counts as a read.
        if step.commits or any(each.reads or each.is_delivery for each in inside):
            return step
        if inside:
            return inside[0]
        # If polls send a BEGIN too, this transaction's BEGIN is not among the request's messages, and no fault can wait
        # for it. So we take the message that the program has received just before.
        if earlier and earlier[-1].dest == step.source:
            return earlier[-1]
        return step

    # Races.

    def neighbours(self) -> list["RequestPlanner"]:
        """Return planners for the later requests with which this one can be raced."""
        names = [name for name, why_not in self.request.neighbours.items() if not why_not]
        return [RequestPlanner(self._warm_up, self._warm_up.request(name)) for name in names]

    def creates_data_of(self, other: "RequestPlanner") -> bool:
        """Return whether all writes of this request are inserts, and it reads nothing that the other request writes."""
        writes = [message for message in self.messages if message.writes]
        only_adds = all(message.label.startswith("INSERT") for message in writes)
        return bool(writes) and only_adds and self.request.reads.isdisjoint(other.request.writes)

    def races_with_itself(self) -> Iterator[PlannedTrial]:
        holds = self._holds(self.messages, shared=set())
        races_by_rival = []
        for against in RACES_WITH_ITSELF:
            limit = MAX_HOLDS[race_against(against)]
            races_by_rival.append([self._race(message, against) for message in holds[:limit]])
        yield from in_turns(races_by_rival)

    def races_with(self, other: "RequestPlanner") -> list[PlannedTrial]:
        """Return the races in which this request is held, and the other one overtakes it."""
        # Some requests write only if they overtake the previous request. `messages_if_first` has those messages.
        messages = self.request.messages_if_first or self.messages
        holds = self._holds(messages, shared=other.request.reads | other.request.writes)
        return [self._race(message, other.request.name) for message in holds[: MAX_HOLDS["together"]]]

    def _holds(self, messages: list[UsualMessage], shared: set[str]) -> list[UsualMessage]:
        """Return the messages at which to hold a request in a race, with the likeliest to show a bug first.

        `shared` has the tables and keys that the second request uses, if that is a different request.
        """
        ranking = HoldRanking(shared)
        for message in messages:
            if self._can_hold(message):
                ranking.add_hold(message)
            ranking.move_past(message)
        return ranking.likeliest_first()

    def _can_hold(self, message: UsualMessage) -> bool:
        """Return whether this is a call of or to a program that writes, locks or commits."""
        is_call = not (message.is_answer or message.is_delivery) and message.caller != CLIENTS
        if not is_call or not self._program_of(message):
            return False
        return bool(message.commits or message.writes or message.locks)

    def _race(self, message: UsualMessage, against: str, until: RaceEnd | None = None) -> PlannedTrial:
        """Return a race that holds this message.

        If both requests share a connection, that hold blocks the second request too. For this case the trial gets a
        `fallback`, which holds the last answer that the program receives before the message.
        """
        action = f"{_race_text(against)}, held"
        if until:
            action += f" until {until}"
        # A pass requires one plain race of each kind of the request with itself.
        is_required = against in RACES_WITH_ITSELF and not until

        def held_at(held: UsualMessage) -> PlannedTrial:
            fault = RaceTrial(request=self._name, when=_trigger_at(held), against=against, until=until)
            trial = self._planned(fault, action, held)
            trial.covers = f"{self._name}, {fault.race}" if is_required else ""
            return trial

        trial = held_at(message)
        messages = self.messages if message in self.messages else self.request.messages_if_first
        earlier = messages[: messages.index(message)]
        answers = [each for each in earlier if each.is_answer and each.dest == message.source]
        # A race until a poll needs its row to be inserted and not yet committed, so it holds only the commit.
        if answers and until != "poll":
            trial.fallback = held_at(answers[-1])
        return trial

    # Making trials.

    def reset(self, message: UsualMessage, burst: int | None = None) -> PlannedTrial:
        fault = ResetTrial(request=self._name, when=_trigger_at(message), burst=burst)
        return self._planned(fault, f"{burst} resets" if burst else "reset", message)

    def link_reset(self, source: str, dest: str) -> PlannedTrial:
        fault = LinkResetTrial(request=self._name, source=source, dest=dest, duration=_exactly(LINK_RESET_S))
        return self._planned(fault, f"reset of {source} -> {dest}", None)

    def half_open(self, message: UsualMessage) -> PlannedTrial:
        return self._planned(HalfOpenTrial(request=self._name, when=_trigger_at(message)), "half-open", message)

    def crash(self, service: str, message: UsualMessage | None, *, is_outage: bool = False) -> PlannedTrial:
        action = "outage" if is_outage else "crash"
        length_s = OUTAGE_S if is_outage else RESTART_AFTER_S
        when = _trigger_at(message) if message else None
        fault = CrashTrial(request=self._name, when=when, target=service, restart_after=_exactly(length_s))
        trial = self._planned(fault, f"{action} of {service}", message)
        trial.is_long = is_outage
        return trial

    def hang(self, answer: UsualMessage) -> PlannedTrial:
        """Return a hold of an answer until its caller gives up."""
        return self._planned(HoldTrial(request=self._name, when=_trigger_at(answer), until="timeout"), "hang", answer)

    def long_hold(self, hold: LongHold | LongRace) -> PlannedTrial:
        if isinstance(hold, LongRace):
            return self._race(hold.message, hold.against, hold.until)
        fault = HoldTrial(request=self._name, when=_trigger_at(hold.message), until=hold.until)
        return self._planned(fault, f"hold until {hold.until}", hold.message)

    def _status(self, call: UsualMessage) -> PlannedTrial:
        fault = StatusTrial(request=self._name, when=_trigger_at(call))
        return self._planned(fault, str(fault.status), call)

    def _delay(self, message: UsualMessage) -> PlannedTrial:
        """Return a delay. If the program has replicas, another one polls meanwhile."""
        program = self._warm_up.services[self._program_of(message)]
        delay_s = MIN_DELAY_S
        if program.replicas > 1:
            delay_s = max(delay_s, self._warm_up.work_pause_s)
        fault = DelayTrial(request=self._name, when=_trigger_at(message), amount=_exactly(round(delay_s, 1)))
        return self._planned(fault, "delay", message)

    def _planned(self, fault: TrialTable, action: str, message: UsualMessage | None) -> PlannedTrial:
        """Return the entry for a fault at a message, or else just before the request. `action` names it in reports."""
        if message is None:
            return PlannedTrial(name=f"{action} [{self._name}]", fault=fault)
        covers = f"{self._name}, {_call_of(message)}" if message.commits else ""
        return PlannedTrial(name=f"{action} at {message} [{self._name}]", fault=fault, covers=covers)


def in_turns(lists: Iterable[list[_Item]]) -> list[_Item]:
    """Return the first item of each list, then the second of each, and so on."""
    items: list[_Item] = []
    for turn in zip_longest(*lists):
        items += [item for item in turn if item]  # A list that has ended gives None.
    return items


def _spread(items: Sequence[_Item], limit: int) -> list[_Item]:
    """Return at most `limit` items at even distances, with the first and the last."""
    if len(items) <= limit:
        return list(items)
    return [items[round(number * (len(items) - 1) / (limit - 1))] for number in range(limit)]


def _call_of(message: UsualMessage) -> str:
    """Return a text that is equal for a call and its answer."""
    return f"{message.caller} -> {message.callee}: {asked_label(message.label)}"


def _race_text(against: str) -> str:
    """Return how the name of a race begins."""
    race = race_against(against)
    return f"race with {against}" if race == "together" else f"race ({race})"


def _trigger_at(message: UsualMessage) -> MessageTrigger:
    """Return the `when` of a trial that waits for this message."""
    return MessageTrigger(
        source=message.source, dest=message.dest, message=message.label, nth=message.nth, with_id=message.with_id
    )


def _exactly(seconds: float) -> Range:
    return Range(seconds, seconds)
