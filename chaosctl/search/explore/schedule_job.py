"""One schedule as a job for a worker: it simulates the experiment with these faults, and returns the verdict.

On request the result also lists the sites that the run reached, from which `explore` builds further schedules.
"""

import time
from dataclasses import dataclass, replace
from functools import lru_cache

from chaosctl.analysis.history.recording import Recording
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment
from chaosctl.faults.node_faults import Operator
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.runner.search_runs import MAX_EXTENSIONS, checks_need_messages, extend_plan, judge_in_simulation
from chaosctl.search.explore.schedules import (
    FaultDurations,
    ReachedSite,
    Schedule,
    operator_commands,
    reached_sites,
    with_schedule,
)
from chaosctl.support.errors import RunError


@dataclass(frozen=True)
class ScheduleJob:
    """A worker's job: run one schedule in an experiment whose own faults have been removed."""

    experiment_toml: str
    seed: int
    schedule: Schedule
    max_occurrences: int = 0
    """How many occurrences of each point and message to report in `ScheduleResult.reached`. 0 makes a run faster."""


@dataclass(frozen=True)
class ScheduleResult:
    """The verdict of one schedule."""

    verdict: str
    why: str
    violated: tuple[str, ...] = ()
    """The names of the failed checks."""
    missed: bool = False
    """Whether one of the faults never started or had no effect."""
    reached: tuple[ReachedSite, ...] = ()
    """The sites at which this run could have had one more fault, in time order."""
    cpu_s: float = 0.0
    is_suspected: bool = False
    """Whether a check found something wrong that the run could not prove."""
    extended_experiment: Experiment | None = None
    """If the run was too short for a verdict and had to be repeated with more time, that longer experiment."""


def try_schedule(job: ScheduleJob) -> ScheduleResult:
    """Simulate a schedule in memory. Only the verdict matters, so no metrics are computed."""
    started = time.process_time()
    try:
        result = _simulate(job)
    except RunError as error:
        result = ScheduleResult("unknown", str(error), is_suspected=True)  # The fault may have caused the error.
    return replace(result, cpu_s=time.process_time() - started)


@lru_cache(maxsize=8)  # All jobs of an exploration have the same text.
def load_with_durations(experiment_toml: str) -> tuple[Experiment, FaultDurations]:
    experiment = load(experiment_toml, catalogue())
    return experiment, FaultDurations.of(experiment)


def _simulate(job: ScheduleJob) -> ScheduleResult:
    """Return the verdict of the last run, with the faults and sites of the first: a longer run only adds to its end."""
    experiment, durations = load_with_durations(job.experiment_toml)
    faulty = with_schedule(experiment, job.schedule, durations)
    plan = make_plan(faulty, job.seed)
    needs_sites = job.max_occurrences > 0
    needs_messages = needs_sites or checks_need_messages(plan)

    first_recording, verdict = judge_in_simulation(plan, messages_wanted=needs_messages, report_points=needs_sites)
    # A run may end before the system could recover. Only a longer run shows whether it would have.
    last_plan = plan
    for _ in range(MAX_EXTENSIONS):
        longer = extend_plan(last_plan, verdict)
        if longer is None:
            break
        last_plan = longer
        _, verdict = judge_in_simulation(last_plan, messages_wanted=needs_messages)

    placed_fault_count = len(faulty.faults) - len(operator_commands(faulty))
    return ScheduleResult(
        verdict=verdict.verdict,
        why=verdict.why,
        is_suspected=verdict.is_suspected,
        extended_experiment=None if last_plan is plan else last_plan.experiment,
        violated=tuple(name for name, check in verdict.checks.items() if check.result == "fail"),
        missed=_count_effective_faults(first_recording) < placed_fault_count,
        reached=tuple(reached_sites(first_recording, job.max_occurrences)) if needs_sites else (),
    )


def _count_effective_faults(recording: Recording) -> int:
    """Count the placed faults that affected a node or a message. Each logs at most one "healed" row, when it ends."""
    return sum(
        1 for row in recording.faults if row.phase == "healed" and row.touched and not isinstance(row.fault, Operator)
    )
