"""Takes more samples after a trial. They may show that a value varies anyway, or that the fault has done lasting harm.

the sample is like the earlier ones     it counts
it differs                              it is a suspect. The programs are restarted, and a new series is taken.
the next one differs too                the trial keeps that as its `later_sample`
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from chaosctl.analysis.history.trials import Sample, Trial
from chaosctl.experiment.model import Race
from chaosctl.runner.trials.playback import Diverged, Step
from chaosctl.runner.trials.samples import SAMPLE_COUNT, Sampler

SERIES_LENGTH = 5

Order = tuple[Sequence[Step], Race | None]
"""One request, or two in a row for a race."""


@dataclass
class Resampler:
    """`renew_programs` restarts the programs, and waits until they work."""

    sampler: Sampler
    renew_programs: Callable[[], Awaitable[None]]

    async def after(self, trial: Trial, steps: Sequence[Step], pairs: Sequence[Order]) -> None:
        """Sample the steps of a trial again if that could change its verdict. `pairs` are their serial orders."""
        judge = self.sampler.judge
        symptoms = judge.judge(trial).symptoms
        differs = any(each.differences or each.subjects == ["answers"] for each in symptoms)
        alone: list[Order] = [] if trial.race else [(steps, None)]
        with suppress(Diverged):  # The probes of the next trial deal with that.
            if [each.kind for each in symptoms] == ["other trait"]:  # Only single requests teach traits.
                await self._add_samples(trial, (steps[:1], None), SERIES_LENGTH)
            elif differs and not trial.is_cut_short:
                for order in [*alone, *pairs] if len(trial.answers) > 1 else alone:
                    await self._add_samples(trial, order, SAMPLE_COUNT if order[1] else SERIES_LENGTH)
            elif trial.has_broken_something and (differs or not self._has_shown_health(trial)):
                await self._add_samples(trial, (steps, None), 0)

    def _has_shown_health(self, trial: Trial) -> bool:
        """Return whether the fault was a restart of a program, or a retry has done the work after it."""
        judge = self.sampler.judge
        is_restart = judge.warm_up.role_of(str(trial.fault.get("target"))) in ("api", "worker")
        is_retried = len(trial.answers) > 1 and not trial.fault.get("burst")
        return is_restart or (is_retried and not judge.has_failed(trial.requests[0], trial.answers[-1]))

    async def _add_samples(self, trial: Trial, order: Order, wanted: int) -> None:
        """Take at least one sample, and up to the `wanted` number."""
        judge = self.sampler.judge
        count = len(judge.samples_of([step.name for step in order[0]], order[1]))
        for _ in range(max(1, wanted - count)):
            sample = await self._take(order)
            if not judge.is_usual(sample):
                await self._begin_series(trial, order)
                return
            self.sampler.add(sample)

    async def _begin_series(self, trial: Trial, order: Order) -> None:
        if not (trial.later_sample or trial.pending):  # Work of the trial may have fallen into the sample.
            second = await self._take(order)
            trial.later_sample = None if self.sampler.judge.is_usual(second) else second
        await self.renew_programs()
        for number in range(SERIES_LENGTH):
            sample = await self._take(order)
            sample.begins_series = number == 0
            self.sampler.add(sample)

    async def _take(self, order: Order) -> Sample:
        return self.sampler.sample_of(*order, await self.sampler.observe_copy(*order))
