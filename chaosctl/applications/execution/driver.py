"""Warms an application up, and then runs trials one after the other, from the file or from a `TrialQueue`."""

from dataclasses import dataclass
from typing import NamedTuple, Protocol

import trio

from chaosctl.applications.execution.changes.changes import ChangeWatcher
from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.execution.follow_up.more_references import MoreReferences
from chaosctl.applications.execution.follow_up.recovery import RecoveryCheck
from chaosctl.applications.execution.follow_up.scenario_check import ScenarioCheck
from chaosctl.applications.execution.follow_up.silent_replicas import SilentReplicas
from chaosctl.applications.execution.follow_up.stacks import StackWatcher
from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.repetition import TrialRepeater
from chaosctl.applications.execution.trial import TrialRunner
from chaosctl.applications.execution.warm_up.background import Background
from chaosctl.applications.execution.warm_up.replicas import Replicas
from chaosctl.applications.execution.warm_up.slow_timers import SlowTimers
from chaosctl.applications.execution.warm_up.warm_up import WarmUpRun
from chaosctl.applications.experiment.trials import TrialTable
from chaosctl.applications.records.events import ResetTried, WarmedUp
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.records.warm_up import WarmUp
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.applications.reference.declarations import unmatched_names
from chaosctl.faults.schedule import Schedule
from chaosctl.recording.event_types.runner import NotTried
from chaosctl.runner.recovery import Recovery
from chaosctl.services.requests.application import Application
from chaosctl.support.progress import warn


class QueuedTrial(NamedTuple):
    """A trial that a search wants to have run."""

    name: str
    fault: TrialTable
    futile_waits: FutileWaits
    """The runner adds what this trial waits for in vain."""

    @property
    def is_confirmation(self) -> bool:
        """Whether it repeats a suspect, which is the only kind of trial to which a search gives a `count`."""
        return self.fault.count > 1


class TrialQueue(Protocol):
    """Gives trials to one instance of an application."""

    def say(self, activity: str) -> None:
        """Show what the runner waits for."""

    def report_scenario_passed(self) -> None:
        """Note that the application has served the scenario once."""

    def report_warmed_up(self, warm_up: WarmUp) -> None:
        """Take the results of the warm-up."""

    async def take(self) -> QueuedTrial | None:
        """Wait for the next trial. Return None at the end."""

    def done(self, queued: QueuedTrial, trial: Trial, reference: ReferenceBehavior, *, is_unrecoverable: bool) -> None:
        """Take the record. If the application `is_unrecoverable`, the runner takes no further trial."""


@dataclass
class Trials:
    """The driver that runs trials."""

    application: Application
    watcher: ChangeWatcher
    client: TrialClient
    schedule: Schedule
    recovery: Recovery
    listed: dict[str, TrialTable]
    """The trials of the file, by name."""
    queue: TrialQueue | None

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            runner = await self._warm_up(Harness(self.application, self.watcher, self.client, nursery))
            if self.queue:
                await self._serve(self.queue, runner)

            for name, fault in self.listed.items():
                if runner.health.is_unrecoverable:
                    why = "the application did not recover from an earlier fault"
                    self.application.journal.event(NotTried, fault=name, why=why)
                else:
                    await TrialRepeater(runner).run(name, fault, set())

    async def _warm_up(self, harness: Harness) -> TrialRunner:
        """Get to know the application, and build the parts that run its trials."""
        queue = self.queue
        background = Background(harness)
        timers = SlowTimers(harness, background, self._say)
        replicas = Replicas(harness, background.polls_by_node)
        stacks = StackWatcher(self.client)

        warm_up = WarmUpRun(harness, background, timers, self._say)
        await warm_up.discover_steps()
        if queue:
            queue.report_scenario_passed()
        await warm_up.learn()
        replicas.learn()
        stacks.learn()
        self.application.journal.event(WarmedUp, warm_up=harness.reference.warm_up)
        expect = self.application.experiment.expect
        for key, patterns in (("matters", expect.matters), ("ignore", expect.ignore)):
            for sentence in unmatched_names(key, patterns, [harness.reference]):
                warn(sentence)
        if queue:
            queue.report_warmed_up(harness.reference.warm_up)

        health = RecoveryCheck(harness, SilentReplicas(harness, replicas), self.recovery, self._say)
        return TrialRunner(
            harness,
            self.schedule,
            replicas,
            stacks,
            ScenarioCheck(harness),
            health,
            MoreReferences(harness, timers, replicas, health, self.schedule),
            is_search=queue is not None,
        )

    async def _serve(self, queue: TrialQueue, runner: TrialRunner) -> None:
        """Run the trials of a search until it has no more. Then get stack traces for the confirmed suspects."""
        repeater = TrialRepeater(runner)
        confirmed = []
        while not runner.health.is_unrecoverable and (queued := await queue.take()):
            trial = await repeater.run(queued.name, queued.fault, queued.futile_waits)
            queue.done(queued, trial, runner.harness.reference, is_unrecoverable=runner.health.is_unrecoverable)
            if queued.is_confirmation and repeater.looks_wrong(trial):
                confirmed.append(trial)
        for trial in confirmed:
            await self._reset_for_stacks(trial, runner)

    async def _reset_for_stacks(self, confirmed: Trial, runner: TrialRunner) -> None:
        """Reset the connection at a confirmed trial's message, so that the program logs where it sends that message.

        This is not needed if the trial already has such a stack trace, or if the same reset has run as a trial.
        """
        reset = confirmed.reset_for_stacks
        has_run = any(each.fault == reset for each in runner.harness.reference.trials)
        if reset is None or has_run or runner.health.is_unrecoverable:
            return
        self._say("resetting a connection, to get a stack trace")
        planned = Trial(name=f"stack trace for {confirmed.name}", fault=reset)
        self.application.journal.event(ResetTried, trial=await runner.reset_for_stacks(planned))

    def _say(self, activity: str) -> None:
        if self.queue:
            self.queue.say(activity)
