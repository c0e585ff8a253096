"""Warms an application up, and then runs trials one after the other. They come from the file, or from a `TrialQueue`.

`trial.py` runs a trial once. This module decides how often to run it:

- If the fault did not happen, and that may have been chance, the trial gets a second try.
- A trial with a `count` runs up to that many times, until it goes wrong.
- A failover gets a *follow-up*: one more request after the failed replica is back (`failover.py`).
"""

from dataclasses import dataclass
from typing import NamedTuple, Protocol

import trio
from msgspec.structs import replace

from chaosctl.analysis.history.event_types.runner import NotTried
from chaosctl.applications.execution.background import Background
from chaosctl.applications.execution.changes import ChangeWatcher
from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.more_references import MoreReferences, TrialCache
from chaosctl.applications.execution.recovery import RecoveryCheck
from chaosctl.applications.execution.replicas import Replicas
from chaosctl.applications.execution.scenario_check import ScenarioCheck
from chaosctl.applications.execution.stacks import StackWatcher
from chaosctl.applications.execution.trial import TrialRunner
from chaosctl.applications.execution.warm_up import WarmUpCache, WarmUpRun
from chaosctl.applications.experiment.trials import TrialTable
from chaosctl.applications.oracle.next_step import NothingWrong, next_step
from chaosctl.applications.records.trials import ResetTried, Trial, TrialEnded, WarmedUp, WarmUp
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.faults.schedule import Schedule
from chaosctl.runner.recovery import Recovery
from chaosctl.services.requests.application import Application


class QueuedTrial(NamedTuple):
    """A trial that a search wants to have run."""

    name: str
    fault: TrialTable
    known_causes: set[str]
    """What earlier trials have waited for in vain, so that this trial waits only briefly for the same thing.

    The runner adds what this trial waits for in vain.
    """


class TrialQueue(Protocol):
    """Gives trials to one instance of an application."""

    cache: WarmUpCache
    """What another instance has learned by now."""
    trial_cache: TrialCache
    """What all instances have learned after their trials. The runner adds to it before a trial is `done`."""

    def say(self, activity: str) -> None:
        """Show what the runner waits for."""

    def is_up(self, warm_up: WarmUp | None, cache: WarmUpCache | None = None) -> None:
        """Note the progress of the warm-up.

        The runner calls this twice: with None when the application has served the scenario once, and with the results
        when the warm-up is over.
        """

    async def take(self) -> QueuedTrial | None:
        """Wait for the next trial. Return None at the end."""

    def done(self, queued: QueuedTrial, trial: Trial, reference: ReferenceBehavior, *, is_broken: bool) -> None:
        """Take the record. If the application `is_broken`, the runner takes no further trial."""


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
            await self._warm_up(Harness(self.application, self.watcher, self.client, nursery))
            if self.queue:
                await self._serve(self.queue)

            for name, fault in self.listed.items():
                if self._health.is_broken:
                    why = "the application did not recover from an earlier fault"
                    self.application.journal.event(NotTried, fault=name, why=why)
                else:
                    await self._repeat(name, fault, set())

    async def _warm_up(self, harness: Harness) -> None:
        """Get to know the application, and build the parts that run its trials."""
        queue = self.queue
        background = Background(harness)
        replicas = Replicas(harness, background.polls)
        stacks = StackWatcher(self.client)

        warm_up = WarmUpRun(harness, background, self._say)
        await warm_up.discover_steps()
        if queue:
            queue.is_up(None)
        cache = await warm_up.learn(queue.cache if queue else WarmUpCache())
        replicas.learn()
        stacks.learn()
        self.application.journal.event(WarmedUp, warm_up=harness.reference.warm_up)
        if queue:
            queue.is_up(harness.reference.warm_up, cache)

        self._reference = harness.reference
        self._health = RecoveryCheck(harness, replicas, self.recovery, self._say)
        self._runner = TrialRunner(
            harness,
            self.schedule,
            replicas,
            stacks,
            ScenarioCheck(harness),
            self._health,
            MoreReferences(harness, background, replicas, self._health, self.schedule),
            is_search=queue is not None,
        )

    async def _serve(self, queue: TrialQueue) -> None:
        """Run the trials of a search until it has no more. Then get stack traces for the confirmed suspects."""
        references = self._runner.references
        confirmed = []
        while not self._health.is_broken and (queued := await queue.take()):
            references.adopt(queue.trial_cache)
            trial = await self._repeat(*queued)
            queue.trial_cache = references.cache()
            queue.done(queued, trial, self._reference, is_broken=self._health.is_broken)
            if queued.fault.count > 1 and self._looks_wrong(trial):  # Only the repetition of a suspect has a count.
                confirmed.append(trial)
        for trial in confirmed:
            await self._reset_for_stacks(trial)

    async def _repeat(self, name: str, fault: TrialTable, known_causes: set[str]) -> Trial:
        """Run a trial up to `count` times, until it goes wrong, and return its last record."""
        planned = Trial(name=name, fault=fault.model_copy(update={"name": None, "count": 1}))
        trial = await self._run_and_record(planned, known_causes)
        for _ in range(1, fault.count):
            is_impossible = trial.not_injected_reason and not trial.is_follow_up
            if is_impossible or self._looks_wrong(trial):
                break
            trial = await self._run_and_record(planned, known_causes)
        return trial

    async def _run_and_record(self, planned: Trial, known_causes: set[str]) -> Trial:
        """Run and record a trial, and its follow-up if it needs one.

        If there is a follow-up, we return its record, except when only the trial itself looks wrong.
        """
        trial = await self._runner.run(planned, known_causes)
        if _may_be_injected_next_time(trial):
            trial = await self._runner.run(planned, known_causes)
        # The follow-up looks for a second leader that the failover has left. If the programs were restarted since,
        # which clears `last_fault`, any second leader is gone. So the failover has to happen again.
        if self._needs_follow_up(trial) and not self._health.last_fault:
            trial = await self._runner.run(planned, known_causes)
        trial = await self._with_assertions(trial, planned, known_causes)
        self._record(trial)

        if self._needs_follow_up(trial):
            self._health.last_fault = None  # Otherwise the programs might be restarted before the follow-up.
            follow_up = await self._runner.run(planned, known_causes, after=trial.injection.absence)
            self._record(follow_up)
            if self._looks_wrong(follow_up) or not self._looks_wrong(trial):
                return follow_up
        return trial

    async def _with_assertions(self, trial: Trial, planned: Trial, known_causes: set[str]) -> Trial:
        """Return the trial, with the result of the scenario's assertions from a second run if the first had none.

        The scenario may time out while chaosctl keeps its answer back and waits for late work. Its assertions then do
        not count. But the long wait has shown that the data stays as it is. So a second run that ends in the same way
        waits only briefly, which lets the scenario get its answer sooner.
        """
        is_final = not (trial.waiting.pending or trial.is_cut_short or trial.outage)
        if not (trial.scenario.has_timed_out and is_final and self._looks_wrong(trial)):
            return trial
        again = await self._runner.run(planned, known_causes)
        if again.outage or again.in_doubt:
            return again
        is_alike = again.waiting.is_cut_short and not again.waiting.pending
        return replace(trial, scenario=again.scenario) if is_alike else trial

    def _record(self, trial: Trial) -> None:
        self.application.journal.event(TrialEnded, trial=trial)
        self._reference.trials.append(trial)

    def _looks_wrong(self, trial: Trial) -> bool:
        return not isinstance(next_step(trial, self._reference), NothingWrong)

    def _needs_follow_up(self, trial: Trial) -> bool:
        if not trial.is_failover or trial.race or trial.not_injected_reason:
            return False
        advice = next_step(trial, self._reference)
        return isinstance(advice, NothingWrong) or advice.is_question

    async def _reset_for_stacks(self, confirmed: Trial) -> None:
        """Reset the connection at a confirmed trial's message, so that the program logs where it sends that message.

        This is not needed if the trial already has such a stack trace, or if the same reset has run as a trial.
        """
        reset = confirmed.reset_for_stacks
        if reset is None or self._health.is_broken or any(each.fault == reset for each in self._reference.trials):
            return
        self._say("resetting a connection, to get a stack trace")
        planned = Trial(name=f"stack trace for {confirmed.name}", fault=reset)
        self.application.journal.event(ResetTried, trial=await self._runner.reset_for_stacks(planned))

    def _say(self, activity: str) -> None:
        if self.queue:
            self.queue.say(activity)


def _may_be_injected_next_time(trial: Trial) -> bool:
    """Return whether the fault did not happen, and that may have been chance."""
    # A request that overtakes another may take another path, and would do so again.
    has_lasting_reason = trial.injection.is_serialized or trial.outage or trial.race == "together"
    return bool(trial.not_injected_reason) and not has_lasting_reason
