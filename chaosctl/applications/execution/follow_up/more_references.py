"""Adds reference runs after a trial, because three of them cannot show all that happens without a fault.

What looks wrong in a trial may have one of four harmless reasons, which we test in this order:

    a new leader    A row names the replica that wrote it. So another replica does the work once (`new_leaders.py`).
    a slow timer    The warm-up has missed it. So the idle application is watched again (`warm_up/slow_timers.py`).
    chance          A value varies now and then. So the same requests are sent a few more times (`later_runs.py`).
    a restart       A program writes whenever it starts. So it is crashed without any request.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from chaosctl.applications.execution.follow_up.later_runs import LaterRuns
from chaosctl.applications.execution.follow_up.new_leaders import NewLeaders
from chaosctl.applications.execution.follow_up.recovery import RecoveryCheck
from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.scenario.playback import ScenarioStep
from chaosctl.applications.execution.warm_up.replicas import Replicas
from chaosctl.applications.execution.warm_up.slow_timers import SlowTimers
from chaosctl.applications.experiment.trials import CrashTrial
from chaosctl.applications.oracle.next_step import NothingWrong, SampleAgain, next_step
from chaosctl.applications.records.events import RestartObserved, WarmedUp
from chaosctl.applications.records.trials import ReferenceRun, Trial
from chaosctl.faults.schedule import Schedule


@dataclass
class MoreReferences:
    """Adds the reference runs for all trials of one instance."""

    harness: Harness
    timers: SlowTimers
    replicas: Replicas
    health: RecoveryCheck
    schedule: Schedule

    def __post_init__(self) -> None:
        self.new_leaders = NewLeaders(self.harness, self.replicas, self.health)
        self._later_runs = LaterRuns(self.harness, self.health, self.new_leaders)

    async def add_after(
        self, trial: Trial, steps: Sequence[ScenarioStep], advice: SampleAgain | NothingWrong
    ) -> ReferenceRun | None:
        """Test the harmless reasons that fit the oracle's `advice`. Return a run that shows lasting harm, if any.

        Each test adds what it learns to `harness.reference`. The same trial may look right against that larger
        reference, so we ask the oracle again before the next test.
        """
        reference = self.harness.reference
        has_comparable_data = not (trial.not_injected_reason or trial.outage or trial.in_doubt)

        may_name_new_leader = has_comparable_data and _has_other_data(advice)
        if may_name_new_leader or trial.waiting.lacks_reference_for_leader:
            await self.new_leaders.add_runs(steps)
            advice = next_step(trial, reference)

        if isinstance(advice, SampleAgain) and not self.health.is_unrecoverable:
            await self._observe_timers(advice.tables)
            advice = next_step(trial, reference)

        if not has_comparable_data or self.health.is_unrecoverable:
            return None
        # This also follows a trial that looks right, because its fault may have harmed later requests.
        later_run = await self._later_runs.repeat_requests(trial, steps, advice)

        fault = trial.fault
        if isinstance(fault, CrashTrial) and self._is_first_crash(fault):
            advice = next_step(replace(trial, later_run=later_run), reference)
            if _has_other_data(advice):
                await self._observe_restart(fault)
        return later_run

    async def _observe_timers(self, wrong_tables: Sequence[str]) -> None:
        """Test whether a slow timer writes to these tables, and record the warm-up again with the result."""
        if ticks := self.timers.untested_ticks(wrong_tables):
            await self.health.renew_programs()
            await self.timers.test_ticks(ticks)
            self.harness.application.journal.event(WarmedUp, warm_up=self.harness.reference.warm_up)

    def _is_first_crash(self, fault: CrashTrial) -> bool:
        """Return whether a crash hits a program whose restart has not been observed yet."""
        reference = self.harness.reference
        target = fault.failed_service
        is_program = reference.warm_up.role_of(target) in ("api", "worker")
        return is_program and target not in reference.restarts

    async def _observe_restart(self, crash: CrashTrial) -> None:
        """Learn what a program writes whenever it starts."""
        harness, client = self.harness, self.harness.client
        program = crash.failed_service
        await client.wait_for_quiet()
        await harness.watcher.begin(set())
        idle = await self.replicas.fault_to_inject(crash.model_copy(update={"when": None}))
        self.schedule.add(idle.model_copy(update={"name": f"crash of {program}, idle"}))
        await client.clock.wait_while(self.schedule.is_busy)
        await client.wait_for_restarts()
        await client.clock.sleep(harness.work_pause_ns)
        changes = harness.redactor.redact(await harness.watcher.read())
        harness.reference.restarts[program] = changes
        client.journal.event(RestartObserved, service=program, changes=changes)


def _has_other_data(advice: SampleAgain | NothingWrong) -> bool:
    return isinstance(advice, SampleAgain) and advice.differs_in == "rows"
