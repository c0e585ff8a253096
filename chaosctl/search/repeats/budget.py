"""Limits the repeats of a simulation, and runs long ones on all cores.

Work is counted in the rows that the first run has written to its logs, and not in seconds. So the same repeats are
made on every machine and with any number of cores, and a seed always gets the same report.
"""

from collections.abc import Callable, Generator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from multiprocessing import current_process
from pathlib import Path
from typing import Self, TypedDict

from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import dump
from chaosctl.recording.files.folder import RUN_FILE, read_json, validate_json
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.pool.local import JobFailure, JobT, Pool, ResultT, run_job
from chaosctl.support import progress
from chaosctl.support.errors import RunError
from chaosctl.support.machine import core_count

BUDGET_ROWS = 400_000
"""The work of all repeats of one run, which takes about ten seconds of CPU time. Less work only proves less."""

MIN_PARALLEL_ROWS = 50_000
"""Less work takes about a second, so workers would hardly save the time that they need to start."""


@dataclass
class RepeatBudget:
    """The work that is left for the repeats of one run."""

    rows_per_run: int
    rows_left: float

    @classmethod
    def of_run(cls, folder: Path) -> Self:
        """Return the whole budget for the finished run in `folder`."""
        file = folder / RUN_FILE
        rows = sum(validate_json(file, read_json(file), _RowCounts)["rows"].values())
        return cls(rows_per_run=max(rows, 1), rows_left=BUDGET_ROWS)

    @property
    def runs_left(self) -> float:
        return self.rows_left / self.rows_per_run

    def try_to_spend(self, runs: float) -> bool:
        """Take the work of this many runs from the budget. If less is left, take nothing and return False."""
        if runs > self.runs_left:
            return False
        self.rows_left -= runs * self.rows_per_run
        return True


def repeat(
    work: Callable[[Experiment, JobT], ResultT], experiment: Experiment, jobs: Sequence[JobT], rows_per_run: int
) -> Generator[ResultT | JobFailure]:
    """Yield the result of `work` for each job, in the order of the jobs. Closing the generator ends all workers.

    `work`, the jobs and the results must be picklable. An error in a job gives a `JobFailure`.
    """
    done = 0
    is_in_worker = current_process().daemon  # Such a process may not start others.
    worker_count = 1 if is_in_worker else min(len(jobs), core_count())
    if worker_count > 1 and len(jobs) * rows_per_run >= MIN_PARALLEL_ROWS:
        pool = Pool(partial(_work_in_worker, work, dump(experiment), jobs), workers=worker_count)
        finished: dict[int, ResultT | JobFailure] = {}
        # If no worker can be started, the loop below does the rest.
        with suppress(RunError), closing(pool.run(range(len(jobs)))) as results:
            for position, result in results:
                finished[position] = result
                while done in finished:
                    yield finished.pop(done)
                    done += 1
                progress.advance(partial("{} of {} runs".format, done + len(finished), len(jobs)))
    for job in jobs[done:]:
        yield run_job(partial(work, experiment), job)


class _RowCounts(TypedDict):
    """What the budget reads of run.json."""

    rows: dict[str, int]


def _work_in_worker(
    work: Callable[[Experiment, JobT], ResultT], experiment_toml: str, jobs: Sequence[JobT], position: int
) -> ResultT:
    """The experiment comes as text, because a worker that is no fork must first load the user's code."""
    return work(load(experiment_toml, catalogue()), jobs[position])
