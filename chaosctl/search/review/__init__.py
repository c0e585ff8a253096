"""A design review: each design under each fault, at the fault's real duration, and what that costs in a year.

    folder = create_folder(review, seeds, results_folder)
    document = run_review(review, seeds, folder, dask=None, progress=lambda finished, total: None)
    record_runs(document, folder)  # Only for pages that open each cell's run.

Each cell is one job of the pool for each seed, and goes through these files:

- `cell.py` chooses its runs: it aims the fault, and finds out whether an operator must act.
- `long_times.py` writes experiments in which seconds stand for the real minutes and hours.
- `short_run.py` simulates and measures one of them.
- `projection.py` projects a time to the real length, if all runs agree.
- `outcome.py` derives the counts and the verdict.

`year.py` sums the cells of a design, and `document.py` has the result.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import closing
from datetime import UTC, datetime
from itertools import product
from pathlib import Path

from chaosctl.analysis.verdict.decide import exit_code_for
from chaosctl.experiment.review import Design, Review
from chaosctl.experiment.review_commit_order import first_service_of
from chaosctl.recording.files.folder import SCHEMA_VERSION, create_run_folder, write_text
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.planning import load_plan
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.pool import simulation_pool
from chaosctl.search.pool.local import JobFailure
from chaosctl.search.review.cell import CellJob, FilledCell, fill_cell, unknown_cell
from chaosctl.search.review.document import ReviewCell, ReviewDocument, ReviewedDesign, ReviewedFault
from chaosctl.search.review.year import VERDICTS_FROM_BEST, is_harmless, severity, two_faults_s, year_of
from chaosctl.support.errors import ExitCode, RunError
from chaosctl.support.text import path_argument, safe_name

_CellKey = tuple[str, str, int]
"""The names of the design and the fault, and the seed."""


def create_folder(review: Review, seeds: range, results_folder: Path) -> Path:
    """Create the review's folder below `results_folder`, or raise RunError."""
    started = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    return create_run_folder(results_folder, review.name, seeds.start, started)


def run_review(
    review: Review,
    seeds: range,
    folder: Path,
    dask: str | None,
    progress: Callable[[int, int], None],
    workers: int | None = None,
) -> ReviewDocument:
    """Fill every cell with every seed, and save each cell's experiment in `folder`. The caller saves the document.

    `progress` gets the number of finished jobs, and of all. Ctrl-C leaves the unfinished cells unknown.
    """
    jobs = [CellJob(design, fault, seed) for seed, design, fault in product(seeds, review.designs, review.faults)]
    finished = _fill_cells(jobs, dask, workers, progress)
    filled: defaultdict[tuple[str, str], list[FilledCell]] = defaultdict(list)
    for job in jobs:
        unfinished = FilledCell(unknown_cell(job, "The review was interrupted."))
        filled[job.design.name, job.fault.name].append(finished.get(_key_of(job), unfinished))

    designs = []
    for number, design in enumerate(review.designs, start=1):
        seeds_by_fault = [filled[design.name, fault.name] for fault in review.faults]
        designs.append(_row(review, design, seeds_by_fault, folder, number))
    faults: list[ReviewedFault] = []
    for fault in review.faults:
        cells = [each.cell for design in review.designs for each in filled[design.name, fault.name]]
        faults.append(
            {
                "name": fault.name,
                "kind": fault.keys["kind"],
                "per_year": fault.per_year,
                "duration_s": fault.duration_s,
                "is_harmless": all(map(is_harmless, cells)),
            }
        )

    budget = review.designs[0].experiment.expect.thresholds
    verdict = min((design["verdict"] for design in designs), key=VERDICTS_FROM_BEST.index)
    is_interrupted = len(finished) < len(jobs)
    exit_codes = [exit_code_for(Verdict(verdict), expected=Verdict.PASS)]
    if is_interrupted:
        exit_codes.append(ExitCode.INTERRUPTED)
    if any(each.is_error for each in finished.values()):
        exit_codes.append(ExitCode.RUN_ERROR)
    return {
        "schema": SCHEMA_VERSION,
        "name": review.name,
        "verdict": verdict,
        "exit_code": int(ExitCode.worst(exit_codes)),
        "is_interrupted": is_interrupted,
        "first_seed": seeds.start,
        "seeds": len(seeds),
        "budget": [threshold.text or threshold.metric for threshold in budget],
        "faults": faults,
        "designs": designs,
        "two_faults_s": two_faults_s(review.faults),
        "folder": str(folder),
    }


def record_runs(document: ReviewDocument, folder: Path, workers: int | None = None) -> None:
    """Repeat the run of each cell into a folder below the review's `folder`, and set `run` in the cell."""
    cells: list[ReviewCell] = []
    for design in document["designs"]:
        cells += [cell for cell in design["cells"] if cell["file"] and not cell["run"]]
    cells_by_job = {(folder / cell["file"], cell["seed"]): cell for cell in cells}
    with closing(simulation_pool(_record_run, None, workers).run(cells_by_job)) as finished_jobs:
        for job, run_folder in finished_jobs:
            if isinstance(run_folder, JobFailure):
                raise RunError(f"cannot repeat {job[0]}: {run_folder.reason}")
            cells_by_job[job]["run"] = run_folder.relative_to(folder).as_posix()


def _record_run(job: tuple[Path, int]) -> Path:
    file, seed = job
    plan = load_plan(file, seed=seed, overrides=(), simulate=True)
    return run_in_simulation(plan, file.with_suffix("")).saved().folder


def _key_of(job: CellJob) -> _CellKey:
    return job.design.name, job.fault.name, job.seed


def _fill_cells(
    jobs: Sequence[CellJob], dask: str | None, workers: int | None, progress: Callable[[int, int], None]
) -> dict[_CellKey, FilledCell]:
    """Return the result of each job that has finished, which is all of them unless Ctrl-C arrives."""
    finished: dict[_CellKey, FilledCell] = {}
    try:
        with closing(simulation_pool(fill_cell, dask, workers).run(jobs)) as finished_jobs:
            for job, result in finished_jobs:
                if isinstance(result, JobFailure):
                    finished[_key_of(job)] = FilledCell(unknown_cell(job, result.reason), is_error=True)
                else:
                    finished[_key_of(job)] = result
                progress(len(finished), len(jobs))
    except KeyboardInterrupt:
        return finished
    return finished


def _row(
    review: Review, design: Design, seeds_by_fault: Sequence[Sequence[FilledCell]], folder: Path, number: int
) -> ReviewedDesign:
    """Return a design with the worst seed of each cell, and save the experiments of those."""
    cells = []
    for column, of_seeds in enumerate(seeds_by_fault, start=1):
        worst = max(of_seeds, key=lambda each: severity(each.cell))
        cell = worst.cell
        if worst.experiment_toml:
            # The numbers keep names apart that differ only in case or in characters that no file name can have.
            cell["file"] = f"{number}-{safe_name(design.name)}-{column}-{safe_name(cell['fault'])}.toml"
            write_text(folder / cell["file"], worst.experiment_toml)
            cell["command"] = f"chaosctl run --simulate --seed {cell['seed']} {path_argument(folder / cell['file'])}"
        cells.append(cell)
    return {
        "name": design.name,
        "pattern": design.experiment.system.subject,
        "verdict": max((cell["verdict"] for cell in cells), key=VERDICTS_FROM_BEST.index),
        "nodes": None,
        "write_latency": None,
        "operator_delay_s": design.operator_delay_s,
        "has_transactions": catalogue().load_pattern(design.experiment.system.subject).vulnerable_step is not None,
        "commits_first": first_service_of(design.data),
        "cells": cells,
        "year": year_of(review.faults, [[each.cell for each in of_seeds] for of_seeds in seeds_by_fault]),
    }
