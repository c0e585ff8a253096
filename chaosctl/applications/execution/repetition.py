"""Decides how often to run a trial, and records the results. `trial.py` runs it once.

A trial with a `count` runs up to that many times, until it goes wrong. Each of those times may take further runs:

- The fault did not happen, and that may have been chance.
- The scenario has timed out while we waited for late work, so it has not reached its assertions.
"""

from msgspec.structs import replace

from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.scenario.playback import WorkWait
from chaosctl.applications.execution.trial import TrialRunner
from chaosctl.applications.experiment.trials import TrialTable
from chaosctl.applications.oracle.next_step import NothingWrong, next_step
from chaosctl.applications.records.events import TrialEnded
from chaosctl.applications.records.trials import Trial


class TrialRepeater:
    """Runs and records the trials of one instance."""

    def __init__(self, runner: TrialRunner) -> None:
        self._runner = runner
        self._reference = runner.harness.reference
        self._journal = runner.harness.application.journal

    async def run(self, name: str, fault: TrialTable, futile_waits: FutileWaits) -> Trial:
        """Run a trial up to `count` times, until it goes wrong, and return its last record."""
        planned = Trial(name=name, fault=fault.model_copy(update={"name": None, "count": 1}))
        trial = await self._run_and_record(planned, futile_waits)
        for _ in range(1, fault.count):
            if trial.not_injected_reason or self.looks_wrong(trial):
                break
            trial = await self._run_and_record(planned, futile_waits)
        return trial

    async def _run_and_record(self, planned: Trial, futile_waits: FutileWaits) -> Trial:
        earlier_futile_waits = set(futile_waits)
        trial = await self._runner.run(planned, futile_waits)
        if _may_be_injected_next_time(trial):
            trial = await self._runner.run(planned, futile_waits)
        trial = await self._with_assertions(trial, earlier_futile_waits)
        self._journal.event(TrialEnded, trial=trial)
        self._reference.trials.append(trial)
        return trial

    async def _with_assertions(self, trial: Trial, futile_waits: FutileWaits) -> Trial:
        """Return the trial, with the result of the scenario from a further run if the scenario has timed out.

        The first further run waits for work only as long as it would without a fault, which a scenario needs if it does
        not poll. The second does not wait for it at all. If neither gives a result, the trial cannot pass.

        `futile_waits` lacks those of this trial, so that a further run waits for late work as long as the first did.
        """
        for timeout_ns in (self._runner.harness.client.wait_limit_ns, 0):
            is_broken = trial.outage or trial.in_doubt or self._runner.health.is_unrecoverable
            if not trial.scenario.has_timed_out or is_broken:
                break
            work_wait = WorkWait(timeout_ns, must_finish=False)
            rerun = await self._runner.rerun_for_scenario(trial, work_wait, set(futile_waits))
            trial = replace(trial, scenario=rerun.scenario, recovery=rerun.recovery)
            if rerun.is_hopeless:
                break
        return trial

    def looks_wrong(self, trial: Trial) -> bool:
        return not isinstance(next_step(trial, self._reference), NothingWrong)


def _may_be_injected_next_time(trial: Trial) -> bool:
    """Return whether the fault did not happen, and that may have been chance."""
    # A request that overtakes another may take another path, and would do so again.
    has_lasting_reason = trial.injection.is_serialized or trial.outage or trial.race == "together"
    return bool(trial.not_injected_reason) and not has_lasting_reason
