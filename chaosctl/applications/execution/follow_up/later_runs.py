"""Sends the requests of a trial again without the fault, to see values that vary by chance, and harm that lasts.

A run is *usual* if it agrees with the reference runs so far, and then becomes one of them.

But the fault may have done lasting harm, which must not become the reference unnoticed. So an unusual run is not added.
If the next run is unusual too, the trial keeps that one as its `later_run`, for the oracle to judge. Either way, we
restart the programs and begin a new *series* of reference runs, with which later trials are compared.

If the difference outlives the restart, a second restart tells harm from the name of a process. For example, this is
what a request may write into one column:

                            warm-up    after the fault    after a restart    after a second restart
    harm in a program       10         0                  10                 (not needed)
    harm in the database    10         0                  0                  0
    the name of a process   w17        w23                w42                w58

Only the name changes again without any fault, and so counts as a value that varies.
All requests share those restarts.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace
from pydantic import ConfigDict

from chaosctl.applications.execution.follow_up.new_leaders import NewLeaders
from chaosctl.applications.execution.follow_up.recovery import RecoveryCheck
from chaosctl.applications.execution.harness import REFERENCE_RUN_COUNT, Harness
from chaosctl.applications.execution.scenario.playback import Diverged, ScenarioStep
from chaosctl.applications.execution.scenario.serial_order import SerialOrder, serial_orders
from chaosctl.applications.experiment.trials import Race, TrialTable
from chaosctl.applications.oracle.next_step import NothingWrong, SampleAgain, next_step
from chaosctl.applications.records.trials import Injection, ReferenceRun, Trial
from chaosctl.applications.reference.comparison import tables_of
from chaosctl.applications.reference.process_names import proven_names

SERIES_LENGTH = 5
"""The number of runs from which we learn which values vary by chance."""


class _RunsToAdd(NamedTuple):
    """Asks for one new run of `order`, and for more until the reference has `min_total` runs of it."""

    order: SerialOrder
    min_total: int = 0


@dataclass
class LaterRuns:
    """Makes these runs for all trials of one instance."""

    harness: Harness
    health: RecoveryCheck
    new_leaders: NewLeaders

    async def repeat_requests(
        self, trial: Trial, steps: Sequence[ScenarioStep], advice: SampleAgain | NothingWrong
    ) -> ReferenceRun | None:
        """Send the trial's requests again without a fault. Return a run that shows lasting harm, if one does."""
        later_run = None
        # If the scenario no longer gets to its request, the next trial notices that too, and probes the application.
        with suppress(Diverged):
            for order, min_total in self._runs_to_add(trial, steps, advice):
                if await self._add_usual_runs(order, min_total):
                    continue
                # One unusual run may be chance, so only a second one is evidence of harm. We skip it if we have such
                # evidence already, or if pending work of the trial could explain the difference.
                if not (later_run or trial.waiting.pending):
                    second = await self._make_run(order)
                    later_run = None if self._is_usual(second) else second
                await self._begin_series(order)
        return later_run

    def _runs_to_add(
        self, trial: Trial, steps: Sequence[ScenarioStep], advice: SampleAgain | NothingWrong
    ) -> Iterable[_RunsToAdd]:
        """Return few runs if the oracle saw no difference, and more if chance may explain one that it saw."""
        # One run is enough to show lasting harm, or the name of a new process.
        each_step_once = [_RunsToAdd(SerialOrder([step])) for step in dict.fromkeys(steps)]
        if not isinstance(advice, SampleAgain) or not advice.differs_in:
            may_have_harmed = trial.may_break_something and not self._has_shown_health(trial)
            return each_step_once if may_have_harmed else []
        if trial.is_cut_short:  # An earlier trial has waited in vain for the same thing.
            return each_step_once
        return self._runs_to_rule_out_chance(trial, steps, advice)

    def _runs_to_rule_out_chance(
        self, trial: Trial, steps: Sequence[ScenarioStep], advice: SampleAgain
    ) -> Iterator[_RunsToAdd]:
        """Yield the trial's request alone unless it races, and then the two requests of a retry or a race."""
        if not trial.race:
            yield _RunsToAdd(SerialOrder(steps), min_total=SERIES_LENGTH)
        if len(trial.answers) < 2:
            return
        # A mere question gets no further run of two requests once there are enough. One retry counter can raise a
        # question in dozens of trials, and the single run above already looks for lasting harm.
        is_mere_question = advice.is_question and not trial.race
        for order in serial_orders(steps, trial.race):
            has_enough = len(self.harness.references_of(order)) >= REFERENCE_RUN_COUNT
            if not (is_mere_question and has_enough):
                yield _RunsToAdd(order, min_total=REFERENCE_RUN_COUNT)

    def _has_shown_health(self, trial: Trial) -> bool:
        """Return whether the fault was a restart or a failover of a program, or a retry has done the work after it."""
        reference = self.harness.reference
        is_restart = reference.warm_up.role_of(trial.fault.failed_service) in ("api", "worker")
        is_retried = len(trial.answers) > 1
        return is_restart or (is_retried and not reference.has_failed(trial.requests[0], trial.answers[-1]))

    async def _add_usual_runs(self, order: SerialOrder, min_total: int) -> bool:
        """Add at least one reference run, and more until there are `min_total`. Return whether all were as usual.

        We stop at the first run that differs from the earlier runs, and do not add it.
        """
        for _ in range(max(1, min_total - len(self.harness.references_of(order)))):
            run = self._take_usual_probe(order) or await self._make_run(order)
            if not self._is_usual(run):
                return False
            self.harness.record_reference(run)
        return True

    def _take_usual_probe(self, order: SerialOrder) -> ReferenceRun | None:
        """Return the probe that followed the trial as a reference run, which saves a request, or else None.

        A probe that differs is dropped, because it proves nothing so soon after the fault.
        """
        probe = self.health.take_probe_run()
        if probe is None or len(order.steps) > 1:
            return None
        run = self.harness.redacted(order, probe)
        return run if self._is_usual(run) and not run.lacks_effect else None

    async def _begin_series(self, order: SerialOrder) -> None:
        """Restart the programs and make a new series of runs, with a second restart if the first run still differs."""
        harness = self.harness
        await self.new_leaders.add_runs(order.steps)
        await self.health.renew_programs()
        first = await self._make_run(order)
        is_repaired = self._is_usual(first)
        harness.record_reference(replace(first, begins_series=True))
        if not is_repaired:
            await self._restart_again(first)
        for _ in range(SERIES_LENGTH - 1):
            harness.record_reference(await self._make_run(order))

    async def _restart_again(self, first: ReferenceRun) -> None:
        """Restart the programs after the first run of a series, to see which values change with each restart.

        A restart takes long, so we use it for all other requests that write data too. Each is sent before the restart
        and, if that run is unusual, twice after it.
        """
        harness, reference = self.harness, self.harness.reference
        unusual_before: dict[ScenarioStep, ReferenceRun] = {}
        for step in harness.steps():
            if [step.name] != first.requests and reference.scope([step.name]).tables:
                run = await self._make_run(SerialOrder([step]))
                if not self._is_usual(run):
                    unusual_before[step] = replace(run, begins_series=True)
        await self.health.renew_programs()

        tables_of_trial = tables_of(reference.scope(first.requests).own(first.changes))
        for step, before in unusual_before.items():
            order = SerialOrder([step])
            runs = [before, await self._make_run(order), await self._make_run(order)]
            if tables_of_trial & reference.scope([step.name]).tables:
                # The trial has had its chance to show harm in that table, so these runs may become the reference.
                for run in runs:
                    harness.record_reference(run)
            else:
                # No trial has seen the harm that these runs may show, and as a reference they would make it normal.
                harness.record_process_names(set(proven_names([*reference.runs_of([step.name]), *runs])))

    async def _make_run(self, order: SerialOrder) -> ReferenceRun:
        return self.harness.redacted(order, await self.harness.observe_iteration(order))

    def _is_usual(self, run: ReferenceRun) -> bool:
        """Return whether a run agrees with the reference runs so far.

        The oracle judges only trials, so we pass the run as the `later_run` of an empty trial.
        """
        reference = self.harness.reference
        injection = Injection(reference_run_count=len(reference.runs))
        trial = Trial(name="", fault=_NoFault(request=run.requests[0], run=run), injection=injection, later_run=run)
        return isinstance(next_step(trial, reference), NothingWrong)


class _NoFault(TrialTable):
    """Makes a trial of a reference run's requests, so that the oracle can compare that run with the others."""

    model_config = ConfigDict(arbitrary_types_allowed=True)
    may_break_something = False

    kind: str = "none"
    run: ReferenceRun

    @property
    def race(self) -> Race | None:
        return self.run.race

    @property
    def requests(self) -> list[str]:
        return self.run.requests

    @property
    def is_crash(self) -> bool:
        return False
