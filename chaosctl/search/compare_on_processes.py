"""Run the jobs of a comparison on real processes, one at a time, and all with the same slowdown.

With a slowdown of 4, one second of the nodes' time takes four real seconds. Every measured latency includes some time
that the machine needed, and a larger slowdown makes that part smaller. Latencies are therefore comparable only at the
same slowdown, and all runs get the largest one that any column needs.

A busy machine may still disturb a run. Then the whole comparison starts over, once, at a larger one.
"""

from collections import deque
from collections.abc import Iterable
from functools import partial
from pathlib import Path

from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.plan import Plan
from chaosctl.runner.run import run_on_processes
from chaosctl.runner.runtimes.cpu_probe import choose_slowdown
from chaosctl.runner.slow_motion import slowdown_to_repeat
from chaosctl.search.compare import ColumnJob, ColumnResult, Comparison, FinishedJobs, RunJobs
from chaosctl.search.seed_job import SeedJob, plan_of
from chaosctl.support.errors import RunError, require_linux


def prepare_process_runs(comparison: Comparison, folder: Path) -> RunJobs:
    """Set the comparison's slowdown, and return a function that runs its jobs and keeps the runs below `folder`."""
    require_linux()
    plans = [plan_of(SeedJob(dump(column.experiment), comparison.seeds.start)) for column in comparison.columns]
    can_run_slower = all(plan.subject.can_run_slower for plan in plans)
    if can_run_slower:
        comparison.slowdown = max(map(_slowdown_for_plan, plans))
    return partial(_run_jobs, comparison, folder, may_start_over=can_run_slower)


def _run_jobs(comparison: Comparison, folder: Path, jobs: Iterable[ColumnJob], *, may_start_over: bool) -> FinishedJobs:
    """Yield each job with its result. Starting over clears the columns' results, and yields every job again."""
    all_jobs = list(jobs)
    pending_jobs = deque(all_jobs)
    while pending_jobs:
        job = pending_jobs.popleft()
        column_folder = folder / comparison.column_folder_name(job.column_index)
        try:
            run = run_on_processes(job.plan(), column_folder, slowdown=comparison.slowdown)
        except RunError as error:
            yield job, ColumnResult.of_error(job.seed, error)
            continue
        if run.interrupted:
            raise KeyboardInterrupt

        # Starting over would discard a bug, proven or only suspected, that may not show a second time.
        if run.verdict.verdict == "fail" or run.verdict.has_suspected_check:
            may_start_over = False

        if may_start_over and (slowdown := slowdown_to_repeat(run, comparison.slowdown)):
            comparison.start_over(slowdown)
            pending_jobs = deque(all_jobs)
            may_start_over = False
        else:
            yield job, ColumnResult.of_run(job.seed, run)


def _slowdown_for_plan(plan: Plan) -> float:
    """Return the slowdown that a plan would get if it ran alone."""
    return choose_slowdown(plan.tolerance.max_harmless_stall.seconds, plan.tolerance.latency_s, len(plan.subject.nodes))
