"""A design review: each design under each fault, at the fault's real duration, and what that costs in a year.

Each seed of a cell is one job of the pool. `schedule.py` writes an experiment that waits for the design's real
timers. `runs.py` chooses and simulates such experiments, `outcome.py` extends one run to the fault's real length,
`rulings.py` judges that, and `cell.py` joins the seeds. `normal_day.py` runs without a fault.
`year.py` sums the cells of a design, and `document.py` has the result.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import replace
from datetime import UTC, datetime
from itertools import chain, product
from pathlib import Path

from chaosctl.analysis.verdict.decide import exit_code_for
from chaosctl.experiment.review import Design, Review, two_faults_s
from chaosctl.experiment.review_commit_order import first_service_of
from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.folder import SCHEMA_VERSION, create_run_folder, write_text
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.runner.subjects.timers import DesignTimers
from chaosctl.search.pool import simulation_pool
from chaosctl.search.pool.local import JobFailure, JobRunner
from chaosctl.search.repeats.saved_files import record_files
from chaosctl.search.review.cell import FilledCell, empty_cell, fill_cell, of_all_seeds, seeds_to_reach
from chaosctl.search.review.document import ReviewDocument, ReviewedDesign, ReviewedFault
from chaosctl.search.review.normal_day import NormalDay, NormalDayJob, design_threshold, measure_normal_day
from chaosctl.search.review.rulings import Ruling
from chaosctl.search.review.schedule import CellSchedule
from chaosctl.search.review.year import VERDICTS_FROM_BEST, is_harmless, year_of
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import path_argument, safe_name


def create_folder(review: Review, seeds: range, results_folder: Path) -> Path:
    """Create the review's folder below `results_folder`, or raise RunError."""
    started = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return create_run_folder(results_folder, review.name, seeds.start, started)


def run_review(  # noqa: PLR0913 - each is an option of `compare`.
    review: Review,
    seeds: range,
    folder: Path,
    dask: str | None,
    progress: Callable[[int, int], None],
    workers: int | None = None,
    *,
    full_length: bool = False,
) -> ReviewDocument:
    """Fill every cell, and save each cell's experiment in `folder`. The caller saves the document.

    A cell gets further seeds after `seeds` if it needs them. With `full_length`, no run skips time or thins its load.
    `progress` gets the number of finished jobs, and of all so far. Ctrl-C leaves the unfinished cells unknown.
    """
    jobs = _Jobs(review, seeds, full_length=full_length)
    with suppress(KeyboardInterrupt):
        jobs.run(simulation_pool(_work, dask, workers), progress)

    designs = [_row(review, design, jobs, folder, number) for number, design in enumerate(review.designs, start=1)]
    faults: list[ReviewedFault] = []
    for column, fault in enumerate(review.faults):
        faults.append(
            {
                "name": fault.name,
                "kind": fault.keys["kind"],
                "per_year": fault.per_year,
                "duration_s": fault.duration_s,
                "is_harmless": all(is_harmless(design["cells"][column]) for design in designs),
            }
        )

    verdict = min((design["verdict"] for design in designs), key=VERDICTS_FROM_BEST.index)
    exit_codes = [exit_code_for(Verdict(verdict), expected=Verdict.PASS)]
    if not jobs.is_done:
        exit_codes.append(ExitCode.INTERRUPTED)
    if jobs.has_errors:
        exit_codes.append(ExitCode.RUN_ERROR)
    return {
        "schema": SCHEMA_VERSION,
        "name": review.name,
        "verdict": verdict,
        "exit_code": int(ExitCode.worst(exit_codes)),
        "is_interrupted": not jobs.is_done,
        "first_seed": seeds.start,
        "seeds": len(seeds),
        "budget": [threshold.text or threshold.metric for threshold in review.budget],
        "faults": faults,
        "designs": designs,
        "two_faults_s": two_faults_s(review.faults),
        "folder": str(folder),
    }


def record_runs(document: ReviewDocument, folder: Path, workers: int | None = None) -> None:
    """Repeat the run of each cell into a folder below the review's `folder`, and set `run` in the cell."""
    cells = chain.from_iterable(design["cells"] for design in document["designs"])
    cells_by_job = {(folder / cell["file"], cell["seed"]): cell for cell in cells if cell["file"] and not cell["run"]}
    for job, run_folder in record_files(cells_by_job, workers).items():
        cells_by_job[job]["run"] = run_folder.relative_to(folder).as_posix()


def _work(job: CellSchedule | NormalDayJob) -> FilledCell | NormalDay:
    job.design.experiment.code.activate()
    return fill_cell(job) if isinstance(job, CellSchedule) else measure_normal_day(job)


class _Jobs:
    """The runs of a review and their results. They come in rounds, because a cell's first seeds may ask for more."""

    def __init__(self, review: Review, seeds: range, *, full_length: bool) -> None:
        self.filled: defaultdict[tuple[str, str], dict[int, FilledCell]] = defaultdict(dict)
        """The seeds of each cell, by the names of its design and its fault."""
        self.normal_days: dict[str, NormalDay] = {}
        self.is_done = self.has_errors = False
        self._seeds = seeds
        # A long job that began last would leave the other workers idle.
        designs = sorted(
            review.designs, key=lambda each: -(each.operator_delay_s or 0) - DesignTimers(each.experiment).reaction_s
        )
        pairs = product(designs, review.faults)
        self._cells = [CellSchedule(design, fault, seeds.start, is_full=full_length) for design, fault in pairs]
        self._waiting: list[CellSchedule | NormalDayJob] = [*self._missing_seeds()]
        self._waiting += [NormalDayJob(design, review.normal_day_budget, seeds.start) for design in designs]

    def run(
        self, pool: JobRunner[CellSchedule | NormalDayJob, FilledCell | NormalDay], progress: Callable[[int, int], None]
    ) -> None:
        finished = total = 0
        while self._waiting:
            total += len(self._waiting)
            with closing(pool.run(self._waiting)) as results:
                for job, result in results:
                    self._keep(job, result)
                    finished += 1
                    progress(finished, total)
            self._waiting = [*self._missing_seeds()]
        self.is_done = True

    def _missing_seeds(self) -> Iterator[CellSchedule]:
        """Yield the next seeds of each cell. Each counts as interrupted until its result comes."""
        for cell in self._cells:
            by_seed = self.filled[cell.design.name, cell.fault.name]
            count = seeds_to_reach(list(by_seed.values())) if by_seed else len(self._seeds)
            for seed in range(cell.seed + len(by_seed), cell.seed + count):
                by_seed[seed] = _unknown(replace(cell, seed=seed), "The review was interrupted.")
                yield replace(cell, seed=seed)

    def _keep(self, job: CellSchedule | NormalDayJob, result: FilledCell | NormalDay | JobFailure) -> None:
        self.has_errors |= isinstance(result, JobFailure)
        if isinstance(result, NormalDay):
            self.normal_days[job.design.name] = result
        elif isinstance(job, CellSchedule):
            filled = _unknown(job, result.reason) if isinstance(result, JobFailure) else result
            self.filled[job.design.name, job.fault.name][job.seed] = filled


def _unknown(schedule: CellSchedule, why: str) -> FilledCell:
    return FilledCell(empty_cell(schedule, Ruling(Verdict.UNKNOWN, why)))


def _row(review: Review, design: Design, jobs: _Jobs, folder: Path, number: int) -> ReviewedDesign:
    """Return a design with all seeds of each cell, and save the experiment of each cell's worst seed."""
    seeds_by_fault = [list(jobs.filled[design.name, fault.name].values()) for fault in review.faults]
    normal_day = jobs.normal_days.get(design.name) or NormalDay.unmeasured(review.normal_day_budget)
    subject = DesignTimers(design.experiment).subject
    cells = []
    for column, of_seeds in enumerate(seeds_by_fault, start=1):
        worst = of_all_seeds(of_seeds)
        cell = worst.cell
        if worst.experiment_toml:
            # The numbers keep names apart that differ only in case or in characters that no file name can have.
            cell["file"] = f"{number}-{safe_name(design.name)}-{column}-{safe_name(cell['fault'])}.toml"
            write_text(folder / cell["file"], worst.experiment_toml)
            cell["command"] = f"chaosctl run --simulate --seed {cell['seed']} {path_argument(folder / cell['file'])}"
        cells.append(cell)
    thresholds = list(map(design_threshold, normal_day.thresholds))
    year = year_of(review.faults, [[each.cell for each in seeds] for seeds in seeds_by_fault], review.yearly_budget)
    results = [cell["verdict"] for cell in cells] + [each["result"] for each in (*thresholds, *year["thresholds"])]
    return {
        "name": design.name,
        "pattern": design.experiment.system.subject,
        "verdict": max(results, key=VERDICTS_FROM_BEST.index),
        "nodes": len(subject.nodes),
        "write_latency": normal_day.write_latency,
        "thresholds": thresholds,
        "load": {key: toml_text(value) for key, value in design.data["workload"].items()},
        "operator_delay_s": design.operator_delay_s,
        "has_transactions": subject.pattern.vulnerable_step is not None,
        "commits_first": first_service_of(design.data),
        "cells": cells,
        "year": year,
    }
