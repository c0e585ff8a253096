"""Repeats simulations that a search has saved only as experiment files, so that each gets the folder of a run."""

from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

from chaosctl.runner.planning import load_plan
from chaosctl.runner.run import run_in_simulation
from chaosctl.search.pool import simulation_pool
from chaosctl.search.pool.local import JobFailure
from chaosctl.search.repeats.causes import prove_causes
from chaosctl.support.errors import RunError

SavedRun = tuple[Path, int]
"""An experiment file, and a seed."""


def record_files(runs: Iterable[SavedRun], workers: int | None) -> dict[SavedRun, Path]:
    """Return the folder of each run, which lies beside its file. Raises RunError if one cannot be repeated."""
    folders = {}
    with closing(simulation_pool(_record, None, workers).run(runs)) as finished:
        for run, folder in finished:
            if isinstance(folder, JobFailure):
                raise RunError(f"cannot repeat {run[0]}: {folder.reason}")
            folders[run] = folder
    return folders


def _record(run: SavedRun) -> Path:
    file, seed = run
    plan = load_plan(file, seed=seed, overrides=(), simulate=True)
    result = run_in_simulation(plan, file.with_suffix(""))
    folder = result.saved().folder
    prove_causes(plan, folder, result.recording.faults)  # As `chaosctl run` does, so that both tell the same story.
    return folder
