"""Decides how often to run a trial, and records the results. `trial.py` runs it once.

A trial with a `count` runs up to that many times, until it goes wrong. Each of those times may take further runs:

- The fault did not happen, and that may have been chance.
- The scenario has timed out while we waited for late work, so its assertions did not count.
"""

from msgspec.structs import replace

from chaosctl.applications.execution.futile_waits import FutileWaits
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
        trial = await self._runner.run(planned, futile_waits)
        if _may_be_injected_next_time(trial):
            trial = await self._runner.run(planned, futile_waits)
        trial = await self._with_assertions(trial, planned, futile_waits)
        self._journal.event(TrialEnded, trial=trial)
        self._reference.trials.append(trial)
        return trial

    async def _with_assertions(self, trial: Trial, planned: Trial, futile_waits: FutileWaits) -> Trial:
        """Return the trial, with the result of the scenario's assertions from a second run if the first had none.

        The scenario may time out while chaosctl keeps its answer back and waits for late work. Its assertions then do
        not count. But that wait is among the `futile_waits` by now. So if a second run waits for the same work, its
        wait is cut short, and the scenario gets its answer sooner.
        """
        if trial.waiting.pending or trial.is_cut_short or trial.outage:  # Its result is not final.
            return trial
        if not trial.scenario.has_timed_out or not self.looks_wrong(trial):
            return trial
        again = await self._runner.run(planned, futile_waits)
        if again.outage or again.in_doubt:
            return again
        has_waited_for_same_work = again.waiting.is_cut_short and not again.waiting.pending
        return replace(trial, scenario=again.scenario) if has_waited_for_same_work else trial

    def looks_wrong(self, trial: Trial) -> bool:
        return not isinstance(next_step(trial, self._reference), NothingWrong)


def _may_be_injected_next_time(trial: Trial) -> bool:
    """Return whether the fault did not happen, and that may have been chance."""
    # A request that overtakes another may take another path, and would do so again.
    has_lasting_reason = trial.injection.is_serialized or trial.outage or trial.race == "together"
    return bool(trial.not_injected_reason) and not has_lasting_reason
