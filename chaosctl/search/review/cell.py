"""One design under one fault with one seed, as a job for a worker: it chooses the runs, and fills in the cell."""

import math
from dataclasses import dataclass, replace
from typing import NamedTuple

from chaosctl.experiment.review import Design, YearlyFault
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.runner.subjects import subject_of
from chaosctl.search.review.document import Estimate, Harm, ReviewCell
from chaosctl.search.review.long_times import Gaps, LongTimes
from chaosctl.search.review.outcome import RealOutcome
from chaosctl.search.review.projection import ValueRange, gaps_to_simulate
from chaosctl.search.review.short_run import ShortRun
from chaosctl.support.errors import BadInput, RunError

MAX_RUN_S = 1200
"""It bounds only the cost. A cell whose timers need a longer run is unknown."""


@dataclass(frozen=True)
class CellJob:
    """One seed of one cell."""

    design: Design
    fault: YearlyFault
    seed: int


class FilledCell(NamedTuple):
    """The result of a job. The cell does not name its file yet."""

    cell: ReviewCell
    experiment_toml: str = ""
    """The run that shows the cell best, or "" if there was none."""
    is_error: bool = False


class _TooLongError(Exception):
    """A run would exceed MAX_RUN_S."""


def fill_cell(job: CellJob) -> FilledCell:
    """Simulate the runs of a cell, and project them. A cell whose runs cannot be carried out is unknown."""
    job.design.experiment.code.activate()
    try:
        outcome = _Runs(job).outcome()
    except _TooLongError:
        why = f"An interval, a retry or a timeout is so long that a run would take over {MAX_RUN_S // 60} minutes."
        return FilledCell(unknown_cell(job, why))
    except (BadInput, RunError) as error:
        return FilledCell(unknown_cell(job, str(error)), is_error=True)
    return FilledCell(_cell_of(job, outcome), outcome.times.experiment_toml(_most_telling(outcome)))


def unknown_cell(job: CellJob, why: str) -> ReviewCell:
    """Return a cell that was not simulated."""
    return {
        "design": job.design.name,
        "fault": job.fault.name,
        "verdict": "unknown",
        "why": why,
        "option": "",
        "advice": "",
        "seeds": 1,
        "failed_seeds": 0,
        "failed_checks": [],
        "thresholds": [],
        "harms": [],
        "failing_share": 0.0,
        "is_partial_outage": False,
        "bad_minutes": None,
        "lost_writes": None,
        "rpo_s": None,
        "loses_all_data": False,
        "permanent_damage": "",
        "operator_command": "",
        "simulated_s": [],
        "skipped_s": 0.0,
        "seed": job.seed,
        "file": "",
        "command": "",
        "run": "",
    }


class _Runs:
    """Chooses the runs of one job, and simulates each only once."""

    def __init__(self, job: CellJob) -> None:
        self._job = job
        self._by_toml: dict[str, ShortRun] = {}

    def outcome(self) -> RealOutcome:
        """Return what the runs show. If that leaves a doubt, try once more with runs that are twice as long."""
        times = self._with_operator(self._aimed(LongTimes.of(self._job.design, self._job.fault)))
        outcome = self._outcome_with(times, times.shortest_gap_s)
        if outcome.needs_longer_runs and not outcome.failed_checks:
            return self._outcome_with(times, 2 * times.shortest_gap_s)
        return outcome

    def _outcome_with(self, times: LongTimes, length_s: float) -> RealOutcome:
        all_gaps = gaps_to_simulate(times.real_gaps, length_s, has_long_options=bool(times.long_options_s))
        if times.duration_s(all_gaps[-1]) > MAX_RUN_S:
            raise _TooLongError
        return RealOutcome(times, {gaps: self._run(times, gaps) for gaps in all_gaps})

    def _aimed(self, times: LongTimes) -> LongTimes:
        """Let the fault catch a transaction halfway. Under real load it always would, but not at our low rate."""
        if times.pattern.vulnerable_step is None or "when" in times.fault.keys:
            return times
        return replace(times, trigger=self._run(times, times.gaps_of_at_most(times.settling_s)).trigger)

    def _with_operator(self, times: LongTimes) -> LongTimes:
        """Add the first of the pattern's commands that brings back a region which would otherwise stay down."""
        delay_s = times.design.operator_delay_s
        if delay_s is None or delay_s >= times.fault.duration_s:
            return times
        # An outage that lasts until the first long time after the delay is still going on when the operator comes.
        next_time_s = min(time_s for time_s in times.real_times_s if time_s > delay_s)
        down_count = self._count_regions_down(times, next_time_s)
        if not down_count:
            return times
        for command in times.pattern.outage_commands(subject_of(times.design.experiment).placement):
            if self._count_regions_down(times.with_command(command), next_time_s) < down_count:
                return times.with_command(command)
        return times

    def _count_regions_down(self, times: LongTimes, until_real_s: float) -> int:
        gaps = times.gaps_of_at_most(times.shortest_gap_s)
        return len(self._run(times, gaps).regions_down_for(times.shortened_s(until_real_s, gaps)))

    def _run(self, times: LongTimes, gaps: Gaps) -> ShortRun:
        if times.duration_s(gaps) > MAX_RUN_S:
            raise _TooLongError
        toml = times.experiment_toml(gaps)
        if toml not in self._by_toml:
            self._by_toml[toml] = ShortRun.simulate(times, gaps, self._job.seed)
        return self._by_toml[toml]


def _most_telling(outcome: RealOutcome) -> Gaps:
    """Return the gaps of the longest run that has failed a check, or else of the longest that has the worst verdict."""

    def rank(gaps: Gaps) -> tuple[bool, bool, float]:
        run = outcome.runs[gaps]
        return bool(run.checks_with(Verdict.FAIL)), run.verdict.verdict != Verdict.PASS, sum(gaps)

    return max(outcome.runs, key=rank)


def _cell_of(job: CellJob, outcome: RealOutcome) -> ReviewCell:
    times, ruling = outcome.times, outcome.ruling
    cell = unknown_cell(job, ruling.why)
    cell["verdict"] = ruling.result.value
    cell["failed_checks"] = outcome.failed_checks
    for threshold, judged in outcome.thresholds:
        text = threshold.text or threshold.metric
        cell["thresholds"].append({"text": text, "metric": threshold.metric, "result": judged.result.value})
    cell["harms"] = [_harm_of(name, outcome) for name in dict.fromkeys(key.name for key in outcome.harms)]
    cell["failing_share"] = outcome.failing_share
    cell["is_partial_outage"] = outcome.is_partial_outage
    cell["bad_minutes"] = _estimate_of(outcome.bad_minutes)
    cell["lost_writes"] = _estimate_of(outcome.lost_writes)
    cell["operator_command"] = times.command.command if times.command else ""
    cell["simulated_s"] = sorted({times.fault_length_s(gaps) for gaps in outcome.runs})
    cell["skipped_s"] = job.fault.duration_s - cell["simulated_s"][-1]
    return cell


def _harm_of(name: str, outcome: RealOutcome) -> Harm:
    worst = outcome.worst(name)
    if worst is None:
        return {"name": name, "seconds": None, "regions": [], "grows": False}
    by_region = {key.region: harm for key, harm in outcome.harms.items() if key.name == name and harm}
    regions = [region for region, harm in by_region.items() if harm.seconds.high >= worst.seconds.low]
    if worst.grows:  # Without upper bounds, only this tells a region that stays down from one that does not.
        regions = [region for region in regions if by_region[region].grows]
    if len(regions) == len(by_region):
        regions = []
    return {"name": name, "seconds": _estimate_of(worst.seconds), "regions": regions, "grows": worst.grows}


def _estimate_of(value: ValueRange | None) -> Estimate | None:
    if value is None:
        return None
    return {"low": round(value.low, 9), "high": None if math.isinf(value.high) else round(value.high, 9)}
