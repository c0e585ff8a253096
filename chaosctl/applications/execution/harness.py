"""The test harness of one instance: brings the scenario to a request, and makes reference runs of that request.

A reference run has no fault, so the application itself gives the right answer for every trial. `warm_up/` makes the
first reference runs. A reference run of two requests in a row is made when a trial first needs it.

As in `scenario/`, an *iteration* is one run of the user's scenario, and a *step* is one of its requests. To test the
step `POST /pay`, for example, the harness starts a new iteration, passes on the earlier requests that create the order,
and stops when the scenario sends `POST /pay`. The caller then sends that request, with or without a fault.
"""

from collections.abc import AsyncIterator, Sequence, Set
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from typing import NamedTuple

import trio

from chaosctl.applications.execution.answers import redacted_answer
from chaosctl.applications.execution.branches import Branches
from chaosctl.applications.execution.changes.changes import ChangeWatcher
from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.execution.scenario.playback import (
    Diverged,
    PassedRequest,
    Playback,
    Scenario,
    ScenarioEnd,
    ScenarioStep,
    SentStep,
    WorkWait,
)
from chaosctl.applications.execution.scenario.prediction import Unpredictable, predict
from chaosctl.applications.execution.scenario.serial_order import SerialOrder
from chaosctl.applications.execution.scenario.transcripts import Transcript
from chaosctl.applications.experiment.trials import Race
from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.events import ReferenceRunEnded, WarmedUp
from chaosctl.applications.records.trials import Answer, ReferenceRun
from chaosctl.applications.records.warm_up import ProcessName, WarmUp
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.applications.reference.redaction import Redactor
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.requests.application import Application
from chaosctl.services.requests.queries import Backlog
from chaosctl.services.requests.relay import Reply
from chaosctl.services.requests.scenario import ScenarioRequest
from chaosctl.services.requests.waiting import Unfinished, wait_for_work
from chaosctl.support.units import NS_PER_MS

REFERENCE_RUN_COUNT = 3

MAX_ATTEMPTS = 3
"""How often a reference run is tried while it gets errors.

An error may only come from a dead connection that an earlier fault has left in a pool.
"""

MIN_WORK_PAUSE_NS = 500 * NS_PER_MS

AFTERMATH_NS = 200 * NS_PER_MS
"""Messages such as an ack follow the last write of a worker within this time."""


class ObservedRun(NamedTuple):
    """A `ReferenceRun` before it is redacted and recorded. It also has all messages, including the background."""

    replies: list[Reply]
    changes: list[Change]
    first_changes: list[Change]
    """For two different steps: the changes of the first alone."""
    messages: list[LabelledMessage]
    has_stages: bool = False
    """Whether the servers were also read between the commits."""
    lacks_effect: bool = False
    """Whether a declared effect was still missing when we stopped waiting for it."""

    @property
    def answered_ns(self) -> int:
        """When the first request was answered."""
        return self.replies[0].row.time


class FailedScenario(NamedTuple):
    """A scenario has failed, and nothing but its own assertions explains that."""

    last_output: list[str]


class WaitingIterations(NamedTuple):
    """New iterations of a scenario. Each of the `requests`, one for each step, is about to be sent."""

    playbacks: list[Playback]
    """One for each user."""
    steps: Sequence[ScenarioStep]
    requests: list[ScenarioRequest]

    @property
    def has_given_up(self) -> bool:
        """Whether a scenario has stopped waiting for an answer."""
        return any(playback.has_given_up for playback in self.playbacks)

    @property
    def exchanges_after_fault(self) -> list[PassedRequest]:
        return [exchange for playback in self.playbacks for exchange in playback.exchanges_after_fault]

    async def finish(self, replies: Sequence[Reply], work_wait: WorkWait | None = None) -> FailedScenario | None:
        """Give the scenarios these replies, and let them run to their end (`Playback.finish`)."""
        sent = [SentStep(*parts) for parts in zip(self.steps, self.requests, replies, strict=True)]
        if len(self.playbacks) > 1:  # Each user has sent one request.
            sent_by_user = [[each] for each in sent]
        else:  # One user has sent all requests, and expects the replies in the order of the scenario.
            sent_by_user = [sorted(sent, key=lambda each: each.step.number)]
        for playback, (first, *others) in zip(self.playbacks, sent_by_user, strict=True):
            # If the same step was sent twice, the scenario gets only the first reply.
            raced = next((each for each in others if each.step is not first.step), None)
            end = await playback.finish(first, raced=raced, work_wait=work_wait)
            if end is ScenarioEnd.FAILED:
                assert playback.iteration, "only a command can fail"
                return FailedScenario(playback.iteration.last_output())
        return None


@dataclass
class Harness:
    """What the warm-up and all trials share. It adds its runs to `reference`, and serves scenarios in `nursery`."""

    application: Application
    watcher: ChangeWatcher
    client: TrialClient
    nursery: trio.Nursery
    redactor: Redactor = field(default_factory=Redactor)
    work_pause_ns: int = MIN_WORK_PAUSE_NS
    """The silence after which work in the background is over. It is longer than the interval of any poll."""

    def __post_init__(self) -> None:
        self._clock = self.client.clock
        experiment = self.application.experiment
        self.reference = ReferenceBehavior(WarmUp(), experiment.expect.ignore, experiment.expect.matters)
        self.backlog = Backlog(self.application.queries, is_declared=bool(experiment.expect.pending))
        self.branches = Branches(self.application, self.client, self.reference.warm_up)
        self.scenarios = [Scenario(operation) for operation in experiment.system.operations()]
        if experiment.workload.scenario:
            self.scenarios.append(Scenario(None))

    def steps(self) -> list[ScenarioStep]:
        return [step for scenario in self.scenarios for step in scenario.steps]

    def start(self, scenario: Scenario) -> Playback:
        workload = self.application.experiment.workload
        return Playback(scenario, workload, self.client, self.nursery, hang_ns=self.application.timeout_ns)

    @asynccontextmanager
    async def iterations_at(self, steps: Sequence[ScenarioStep], race: Race | None) -> AsyncIterator[WaitingIterations]:
        """Bring new iterations up to the first of one or two steps, and end them afterwards. Raises Diverged.

        A race of two users gets an iteration for each user. Otherwise one iteration supplies all requests. If the
        scenario has not sent the later request yet, we predict that request (`scenario/prediction.py`).
        """
        earliest = min(steps, key=lambda step: step.number)
        latest = max(steps, key=lambda step: step.number)
        donor = await self._donor(earliest, latest)
        with ExitStack() as stack:
            user_count = 2 if race == "two-users" else 1
            playbacks = [stack.enter_context(closing(self.start(earliest.scenario))) for _ in range(user_count)]
            requests = [await playback.go_to(earliest) for playback in playbacks]
            if user_count == 1:
                (user,) = playbacks
                requests = [user.request_by_step.get(step) or _predicted(user, earliest, step, donor) for step in steps]
            yield WaitingIterations(playbacks, steps, requests)

    async def _donor(self, first: ScenarioStep, later: ScenarioStep) -> Transcript | None:
        """Return the transcript of a *donor* iteration, or None if `later` can be predicted without a donor.

        To send `later` before `first` is answered, we must build the request ourselves. It may contain values that the
        scenario makes up, such as a name. The donor runs up to that request only to supply such values.
        """
        if later not in first.templates or not first.templates[later].needs_donor:
            return None
        with closing(self.start(later.scenario)) as playback:
            await playback.go_to(later)
            return playback.transcript()

    # Recording reference runs.

    async def ensure_reference(self, order: SerialOrder) -> None:
        """Make and record a reference run, unless there is one. Raises Diverged."""
        if not self.references_of(order):
            self.record_reference(self.redacted(order, await self.observe_iteration(order)))

    def references_of(self, order: SerialOrder) -> Sequence[ReferenceRun]:
        return self.reference.runs_of(order.names, order.race)

    def record_reference(self, reference_run: ReferenceRun) -> None:
        self.reference.runs.append(reference_run)
        self.application.journal.event(ReferenceRunEnded, reference_run=reference_run)

    def record_process_names(self, names: Set[ProcessName]) -> None:
        """Record the names that do not follow from the reference runs, because the verdict depends on them."""
        reference = self.reference
        if unknown := names - reference.process_names():
            reference.warm_up.process_names += sorted(unknown)
            self.application.journal.event(WarmedUp, warm_up=reference.warm_up)

    def redacted(self, order: SerialOrder, run: ObservedRun) -> ReferenceRun:
        return ReferenceRun(
            requests=order.names,
            race=order.race,
            answers=[self.answer_of(reply) for reply in run.replies],
            changes=self.redactor.redact(run.changes),
            first_changes=self.redactor.redact(run.first_changes),
            has_stages=run.has_stages,
            lacks_effect=run.lacks_effect,
        )

    def answer_of(self, reply: Reply) -> Answer:
        return redacted_answer(reply, self.watcher.flattener(), self.redactor)

    # Sending requests without a fault. None of these methods records a reference run.

    async def observe_iteration(self, order: SerialOrder) -> ObservedRun:
        """Observe these steps of a new iteration. Raises Diverged."""
        for _ in range(MAX_ATTEMPTS):
            async with self.iterations_at(order.steps, order.race) as iterations:
                run = await self.send_and_observe(order, iterations.requests)
            if not any(reply.is_error for reply in run.replies):
                break
        step, reply = order.steps[0], run.replies[0]
        if order.follows_scenario and reply.status != step.status:
            raise Diverged(f"{step.name} got {reply.status}", is_refusal=reply.row.refused)
        return run

    async def passes_scenario(
        self, order: SerialOrder, *, is_overtaken: bool = False, waited_ns: int = 0
    ) -> bool | None:
        """Return whether the scenario passes if these steps come one after the other, or the second one first.

        The scenario gets the answers after `waited_ns` at the earliest, so that it waits as it did in a trial.
        The result is None if the scenario has stopped waiting, or did not get to these steps.
        """
        with suppress(Diverged):
            async with self.iterations_at(order.steps, order.race) as iterations:
                due_ns = self._clock.now_ns() + waited_ns
                if is_overtaken:
                    run = await self.send_and_observe(order.swapped(), iterations.requests[::-1])
                    replies = run.replies[::-1]
                else:
                    run = await self.send_and_observe(order, iterations.requests)
                    replies = run.replies
                await self._clock.sleep_until(due_ns)
                failure = await iterations.finish(replies)
                return None if iterations.has_given_up else failure is None
        return None

    async def send_and_observe(
        self, order: SerialOrder, requests: list[ScenarioRequest], *, answers_at_once: bool = False
    ) -> ObservedRun:
        """Send requests one after the other, to one replica after the other, and wait for the work of each.

        With `answers_at_once`, the scenario gets the reply before that wait. Otherwise it is left waiting.
        """
        since_ns = await self.begin_run(requests)
        replies, readings = [], []
        for position, (step, request) in enumerate(zip(order.steps, requests, strict=True)):
            sent_ns = self._clock.now_ns()
            reply = await self.client.send(request, replica=position)
            replies.append(reply)
            if answers_at_once:
                request.respond(reply.response)
            is_second_of_its_user = position > 0 and request.key == requests[0].key
            is_in_order = order.follows_scenario and not is_second_of_its_user
            await self._wait_for_messages(step, order.steps, sent_ns, is_in_order=is_in_order)
            readings.append(await self.read_run(replies, since_ns))
        # Each reading counts from `since_ns`, so the last one has the changes of all requests.
        return readings[-1]._replace(first_changes=readings[0].changes if order.has_different_steps else [])

    async def begin_run(self, requests: list[ScenarioRequest]) -> int:
        """Wait until the application is idle, count the changes of these requests from then on, and return the time."""
        await self.client.wait_for_quiet()
        await self.watcher.begin({request.key for request in requests})
        return self._clock.now_ns()

    async def read_run(self, replies: list[Reply], since_ns: int) -> ObservedRun:
        """Return what has happened since `begin_run`."""
        changes = await self._changes_after_declared_work(since_ns)
        messages = self.client.messages_since(since_ns)
        lacks_effect = self.application.awaits_effects(since_ns)
        return ObservedRun(replies, changes, [], messages, lacks_effect=lacks_effect)

    async def wait_for_work_of(self, step: ScenarioStep, sent_ns: int) -> None:
        """Wait as a reference run does, without making one."""
        await self._wait_for_messages(step, [step], sent_ns, is_in_order=True)
        await self._changes_after_declared_work(sent_ns)

    async def _wait_for_messages(
        self, step: ScenarioStep, steps: Sequence[ScenarioStep], sent_ns: int, *, is_in_order: bool
    ) -> None:
        """Wait until one of the steps of a reference run causes no more messages.

        If the step is sent at its usual place in the scenario (`is_in_order`), earlier reference runs have shown which
        messages to wait for. Otherwise we can only wait for silence, and do so for longer if a worker may have a job.
        """
        client = self.client
        if step.is_learned and is_in_order:
            await client.wait_for_messages(sent_ns, step.work)
            await client.wait_for_quiet(step.quiet_ns)
            # In a run of two steps, work that is still missing gets the longer wait below too.
            if len(steps) == 1 or not client.missing_since(sent_ns, step.work):
                return
        await client.wait_for_quiet()
        has_committed = any(message.commits for message in client.activity_since(sent_ns))
        may_have_written = has_committed or not step.is_safe
        may_work_later = any(each.is_async or not each.is_learned for each in steps)
        if may_have_written and may_work_later:
            await client.wait_for_quiet(max(self.work_pause_ns, step.quiet_ns))

    async def _changes_after_declared_work(self, since_ns: int) -> list[Change]:
        """Return the changes once the declared effects have come, and `[expect.pending]` counts nothing new.

        A worker may be silent for longer than we wait for messages, and a run without its work is no reference.
        """
        changes: list[Change] = []

        async def look() -> Unfinished | None:
            nonlocal changes
            is_pending = self.application.experiment.expect.pending and await self.backlog.read()
            changes = await self.watcher.read()
            is_done = not is_pending and not self.application.awaits_effects(since_ns)
            return None if is_done and not self.watcher.error else Unfinished(self.application.timeout_ns)

        await wait_for_work(self._clock, look)
        return changes


def _predicted(
    playback: Playback, first: ScenarioStep, later: ScenarioStep, donor: Transcript | None
) -> ScenarioRequest:
    """Return the request that an iteration will send after the answer to its current one. Raises Diverged."""
    if later not in first.templates:
        raise Diverged(f"{later.name} cannot be sent before the response to {first.name}")
    try:
        http = predict(first.templates[later], playback.transcript(), donor)
    except Unpredictable as error:
        raise Diverged(f"{later.name} cannot be sent early: {later.scenario.explain(error)}") from None
    return ScenarioRequest(
        later.label,
        later.program,
        playback.id,
        http,
        is_idempotent=later.is_idempotent,
        expected=later.expected_statuses,
    )
