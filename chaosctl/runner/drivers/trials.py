"""Runs trials: faults that each hit one request to an otherwise idle application, for `run` and `explore`.

For example, a trial crashes the worker just as it commits the payment of one order. Each trial has three steps:

1. Let the fault wait for its trigger, a certain message, and send the request that causes this message.
2. Wait until the fault has ended.
3. Send probes until every replica serves and they have their effects. If that fails, restart the programs.

Before the first trial, the warm-up takes *samples*: it sends requests without a fault, and keeps their messages.
`explore` chooses its triggers from these. The samples also set the *wait limit*, a time far longer than a healthy
request takes, which bounds the waits for something that may never happen.

A trial does not wait for work that a queue brings back slowly. The checks judge all IDs at the end of the run.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import trio
from msgspec.structs import replace

from chaosctl.analysis.history.event_types.runner import NotTried
from chaosctl.analysis.history.records import UnservedOperation
from chaosctl.analysis.history.trials import TrialEnded, TrialRecord
from chaosctl.experiment.model import Experiment, FaultTable
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.plan import PlannedFault, fault_names
from chaosctl.faults.schedule import Schedule
from chaosctl.runner.application.application import Application, contracts_of
from chaosctl.runner.drivers.trial_client import TrialClient
from chaosctl.runner.recording.clock import RunClock
from chaosctl.runner.recording.journal import Journal
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.workloads.workload import Invocation
from chaosctl.support.errors import RunError
from chaosctl.support.units import NS_PER_MS

SAMPLE_COUNT = 3
"""Requests without a fault, per operation, and per outcome if it has several."""

MAX_OUTCOME_ATTEMPTS = 30
"""How many requests are sent at most to get a certain outcome.

If one request in five has that outcome, 30 requests find it with a probability of 99.9 %.
"""

IDLE_NS = 2200 * NS_PER_MS
"""How long the idle application is watched: two rounds of a poll that runs once a second."""

AFTERMATH_NS = 300 * NS_PER_MS
"""Messages such as an ack follow a request's last effect. A sample ends after a pause of this length."""

RESTART_AFTER = "10ms"
"""How long a program stays down after a trial has killed it."""

Sample = list[LabelledMessage]
"""All messages from a request without a fault until its effects. The first one is the request."""


@dataclass
class Trials:
    """The driver that runs trials, one after the other."""

    experiment: Experiment
    application: Application
    client: TrialClient
    schedule: Schedule
    recovery: Recovery
    journal: Journal
    clock: RunClock
    search: "Search | None"
    """Chooses the trials. Without one, those of the file are run."""

    def __post_init__(self) -> None:
        self.samples: dict[str, list[Sample]] = {}
        """The samples of the warm-up, by operation."""
        self._alternative_outcomes = {
            operation: contract.outcomes
            for operation, contract in contracts_of(self.experiment).items()
            if len(contract.outcomes) > 1
        }
        self._timeout_ns = self.recovery.work_timeout_ns
        self.is_broken = False
        """Whether even a restart did not repair the application, so that no further trial can run."""

    async def run(self) -> None:
        await self._warm_up()
        await (self.search(self) if self.search else self._run_file())

    # Before the first fault.

    async def _warm_up(self) -> None:
        """Fill pools and caches, then watch the application idle and at work. Raises RunError if it does not work."""
        if unserved := await self.client.probe(self._timeout_ns):
            failure = unserved[0]
            raise RunError(f"without any fault, {failure.node} did not serve {failure.kind}: {failure.error}")

        await self.clock.sleep(AFTERMATH_NS)
        since_ns = self.clock.now_ns()
        await self.clock.sleep(IDLE_NS)
        # Messages that flow without any request, such as polls, must not count as activity later.
        idle_messages = self.client.messages_since(since_ns)
        self.client.background_kinds = {self.client.kind_of(message) for message in idle_messages}

        for operation in self.experiment.system.operations():
            self.samples[operation] = []
            for _ in range(SAMPLE_COUNT):
                request = self.client.new_requests(operation)[0]
                self.samples[operation].append(await self._take_sample(request))

    async def sample_outcomes(self, operation: str) -> dict[str, list[Sample]]:
        """Return samples by outcome, if the operation has several. A rare outcome gets fewer than `SAMPLE_COUNT`."""
        by_outcome: dict[str, list[Sample]] = {outcome: [] for outcome in self._alternative_outcomes.get(operation, ())}
        for _ in range(MAX_OUTCOME_ATTEMPTS):
            if all(len(samples) >= SAMPLE_COUNT for samples in by_outcome.values()):
                break
            request = self.client.new_requests(operation)[0]
            sample = await self._take_sample(request)
            # Read the effects again: an order may have looked paid at first, and have been refunded just afterwards.
            await self.application.refresh()
            if outcome := self.client.outcome_of(request.value):
                by_outcome[outcome].append(sample)
        return by_outcome

    async def _take_sample(self, request: Invocation) -> Sample:
        """Send a request without a fault, and return its messages. If it is slow, raise the wait limit to fit it."""
        since_ns = self.clock.now_ns()
        await self.client.send(request)
        await self.client.read_until(lambda: self.client.are_complete([request.value]), self._timeout_ns)
        self.client.raise_wait_limit(self.clock.now_ns() - since_ns)
        await self.client.wait_for_quiet(self.client.wait_limit_ns, AFTERMATH_NS)
        return self.client.messages_since(since_ns)

    # A trial.

    async def _run_file(self) -> None:
        """Run the trials of the experiment file, until the application does not recover from one."""
        faults = self.experiment.faults
        for name, fault in zip(fault_names(faults), faults, strict=True):
            if self.recovery.has_timed_out:
                self.journal.event(NotTried, fault=name, why="the application did not recover from an earlier fault")
                continue
            for _ in range(fault.count or 1):
                trial = await self.run_trial(fault.model_copy(update={"name": name, "count": None}))
                if trial.missed or trial.unserved:
                    break

    async def run_trial(self, fault: FaultTable) -> TrialRecord:
        """Run a trial, and record it.

        The fault is *missed* if its trigger never comes. An earlier fault may have changed how the application behaves,
        so a missed trial is repeated once, after a restart of the user's programs.
        """
        trial = await self._run_once(fault)
        if trial.missed and not trial.unserved:
            await self.recovery.restart_programs()
            self.is_broken = bool(await self.client.probe(self._timeout_ns))
            trial = await self._run_once(fault)
        self.journal.event(TrialEnded, trial=trial)
        return trial

    async def _run_once(self, fault: FaultTable) -> TrialRecord:
        """Send a request into the fault, let the application recover, and return what changed."""
        assert fault.request is not None, "the loader requires the request of a trial"
        known_ids = {trace.id for trace in self.application.traces}
        surplus_before = self.application.surplus()  # IDs beyond one per request, such as two orders for one.

        # The trigger may be a message that only some outcomes cause, such as a refund. So if a request reaches an
        # outcome and the fault has not started, we try another request.
        attempts = MAX_OUTCOME_ATTEMPTS if fault.request in self._alternative_outcomes else 1
        for _ in range(attempts):
            since_ns = self.clock.now_ns()
            request = self.client.new_requests(fault.request)[0]
            planned = self.schedule.add(fault)
            await self._send_into_fault(request, planned)
            if planned.occurrence_count or not self.client.outcome_of(request.value):
                break

        await self.client.wait_for_restarts()
        await self.client.wait_for_quiet(AFTERMATH_NS)
        may_still_arrive = fault.kind == "delay"
        if not may_still_arrive and self._was_never_stored(request, since_ns):
            self.application.never_stored.append(request.value)

        unserved = await self._recover()
        await self._wait_briefly_for_new_ids(known_ids)
        return TrialRecord(
            key=request.value,
            ids=[trace.id for trace in self.application.traces if trace.id not in known_ids],
            missed="" if planned.occurrence_count else planned.why_not_started,
            surplus=[name for name, count in self.application.surplus().items() if count > surplus_before[name]],
            unserved=unserved,
        )

    async def _send_into_fault(self, request: Invocation, planned: PlannedFault) -> None:
        """Send a request, and return when both it and the fault have ended.

        A delay alone rarely breaks anything. So while the message is delayed, other requests are sent to overtake it.
        If the fault delays only that one message, it keeps the message until they have done so.
        """
        is_delay = planned.fault.kind == "delay"
        is_overtaken = trio.Event()
        if is_delay and planned.fault.selects_only_its_trigger():
            planned.hold = is_overtaken.wait

        async with trio.open_nursery() as nursery:
            is_request_over = trio.Event()
            nursery.start_soon(self._send_and_follow, request, planned, is_request_over)
            await self.clock.wait_while(lambda: not planned.occurrence_count and not is_request_over.is_set())
            self.schedule.withdraw(planned)
            if is_delay and planned.occurrence_count:
                await self._overtake(request, nursery)
            is_overtaken.set()
        for _ in range(planned.fault.extra_requests()):
            if planned.active_count:
                await self.client.send(self.client.new_requests(request.f)[0])
        await self.clock.wait_while(self.schedule.is_busy)

    async def _overtake(self, request: Invocation, nursery: trio.Nursery) -> None:
        """Send a new request, and a retry of `request` if the file allows one. Return when they cause no more messages.

        They may need a lock that the delayed request holds, so we cannot wait for their answers. In that case they
        end later, in `nursery`.
        """
        unfinished = [self.client.new_requests(request.f)[-1]]  # The last replica: `request` went to the first.
        if retry := self.client.workload.retry(request):
            unfinished.insert(0, replace(retry, retries=1, probe=True))
        since_ns = self.clock.now_ns()

        async def send(competitor: Invocation) -> None:
            await self.client.send(competitor)
            unfinished.remove(competitor)

        def may_advance() -> bool:
            # Silence from before they were sent says nothing about them.
            silence_ns = min(self.client.silence_ns(), self.clock.now_ns() - since_ns)
            if unfinished:  # Only a long silence shows that a request is blocked rather than slow.
                return silence_ns < self.client.wait_limit_ns // 2
            return silence_ns < AFTERMATH_NS

        for competitor in unfinished:
            nursery.start_soon(send, competitor)
        await self.clock.wait_while(may_advance, timeout_ns=2 * self.client.wait_limit_ns)

    async def _send_and_follow(self, request: Invocation, planned: PlannedFault, is_request_over: trio.Event) -> None:
        """Send a request, and set the event when the fault has hit it, or no more of its messages are expected."""
        await self.client.send(request)
        if not planned.occurrence_count:
            await self.client.read_until(
                lambda: bool(planned.occurrence_count) or self.client.are_complete([request.value]), self._timeout_ns
            )

        # The trigger may still follow the last effect. With several outcomes, many requests never cause the trigger,
        # and the caller simply sends another, so we wait briefly. Otherwise a miss restarts the application, so a
        # longer wait is worth its time.
        aftermath_ns = 2 * AFTERMATH_NS if request.f in self._alternative_outcomes else self.client.wait_limit_ns
        await self.clock.wait_while(lambda: not planned.occurrence_count, timeout_ns=aftermath_ns)
        is_request_over.set()

    async def _wait_briefly_for_new_ids(self, known_ids: set[str]) -> None:
        """Give the requests of this trial a moment to finish, so that the next fault does not hit them too."""

        def are_complete() -> bool:
            return not any(trace.is_incomplete for trace in self.application.traces if trace.id not in known_ids)

        if not are_complete():
            await self.client.read_until(are_complete, self.client.wait_limit_ns // 2)

    def _was_never_stored(self, request: Invocation, since_ns: int) -> bool:
        """Return whether the request left no trace outside of the service that received it.

        Then no queue can bring it back, and the check may call its missing effects lost rather than late. A service
        *passes on* a request if it commits something to a server, or calls another of the user's programs. We trust the
        absence of such a message only if every sample of this operation had one.
        """
        (replicas,) = (nodes for nodes in self.client.placement.values() if request.node in nodes)
        services = self.experiment.system.services

        def passes_on(message: LabelledMessage) -> bool:
            if message.source not in replicas or message.is_answer or message.faults:
                return False
            if message.commits:
                return True
            receiver = services[self.client.kind_of(message).dest]
            return not receiver.kind  # Only servers have a kind.

        always_passes_on = all(any(map(passes_on, sample)) for sample in self.samples[request.f])
        return always_passes_on and not any(map(passes_on, self.client.messages_since(since_ns)))

    # Between two trials.

    async def _recover(self) -> list[UnservedOperation]:
        """Wait until the application works again. If it does not, restart it, and return what did not work."""
        timeout_ns = self._timeout_ns
        if self.recovery.has_timed_out:
            # The first outage had the full timeout, and has already decided the verdict. One bug often causes dozens
            # of further outages, so a full wait for each would only make the run slow.
            timeout_ns = min(timeout_ns, 2 * self.client.wait_limit_ns)
        unserved = await self.recovery.wait_or_restart(self.client.probe, timeout_ns)
        if unserved:
            self.is_broken = bool(await self.client.probe(self._timeout_ns))
        return unserved


Search = Callable[[Trials], Awaitable[None]]
"""Chooses and runs trials after the warm-up."""
