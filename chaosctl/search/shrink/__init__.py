"""Reduce a failing experiment to a small one that still fails in the same way, for `shrink` and `explore`.

A simulation repeats exactly, so one run decides each candidate, and hundreds of candidates take seconds.
`minimize_simulation.py` finds the smallest, and `regression.py` makes it a test that passes once the bug is fixed.
A real system may fail only sometimes, and each of its runs is slow, so it has a simpler search (`real_system.py`).
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from chaosctl.analysis.findings.gravity import by_gravity
from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import as_written, dump
from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.folder import SCHEMA_VERSION, safe_join, write_text
from chaosctl.recording.files.search_documents import Confirmation, RunSize, ShrinkDocument
from chaosctl.runner.plan import make_plan
from chaosctl.runner.run import run_in_simulation
from chaosctl.runner.subjects import subject_of
from chaosctl.search.repeats.causes import prove_causes
from chaosctl.search.shrink.changes import changed_values, removed_entries
from chaosctl.search.shrink.minimize_simulation import minimize
from chaosctl.search.shrink.real_system import shrink_real_system
from chaosctl.search.shrink.reduction import with_value
from chaosctl.search.shrink.regression import make_regression_test
from chaosctl.search.shrink.result import (
    WORK_PER_S,
    Budget,
    BudgetSpentError,
    ShrinkResult,
    evidence_of,
    starting_point,
)
from chaosctl.search.shrink.shrinker import Shrinker, SimulatedRun
from chaosctl.support.errors import BadInput
from chaosctl.support.text import safe_name

__all__ = ["EXPLORATION_WORK", "Budget", "ShrinkResult", "save", "shrink"]

EXPLORATION_WORK = 10 * WORK_PER_S
"""The work that `explore` gives each stage of `minimize`.

Most failures need one stage. A hard one needs several, and takes 30 to 40 CPU seconds in all.
"""


def shrink(
    experiment: Experiment, seed: int, budget: Budget, progress: Callable[[ShrinkResult], None] = lambda _: None
) -> ShrinkResult:
    """Return the smallest failing experiment found. Raises BadInput if the original does not fail with `seed`.

    Ctrl-C ends the search, and keeps the smallest experiment so far.
    """
    experiment = experiment.model_copy(update={"seed": seed})
    if subject_of(experiment).default_runtime == "simulation":
        return _shrink_simulation(experiment, budget, progress)
    return shrink_real_system(experiment, budget, progress)


def save(result: ShrinkResult, results_folder: Path) -> ShrinkDocument:
    """Write the shrunk experiment below `results_folder`, and return the document that `shrink --json` prints.

    A simulation is also recorded as a run, with the proof of its causes, so that it has a report.
    """
    experiment = result.experiment.model_copy(update={"description": _description(result)})
    folder = safe_join(results_folder, safe_name(experiment.name), "shrink")
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"seed-{experiment.seed}.toml"
    write_text(path, dump(experiment, portable=True))

    document = _as_document(result, path)
    if result.sizes:
        plan = make_plan(experiment, experiment.seed or 0)
        run = run_in_simulation(plan, results_folder)
        assert run.folder is not None, "a recorded run has a folder"
        if not run.interrupted:
            with suppress(KeyboardInterrupt):  # The run then has a report all the same, which names no cause.
                prove_causes(plan, run.folder, run.recording.faults)
        document["before"], document["after"] = result.sizes
        document["is_regression_test"] = result.is_regression_test
        document["run"] = str(run.folder)
    return document


def _shrink_simulation(
    experiment: Experiment, budget: Budget, progress: Callable[[ShrinkResult], None]
) -> ShrinkResult:
    # A file that was shrunk before loses its healthy load.
    original = SimulatedRun.of(with_value(experiment, ("generated", "healthy_load"), []))
    original = _beyond_trade_off(original)
    verdict = original.verdict
    if not verdict.violated:
        raise BadInput(f"{experiment.name}: no check fails in simulation with seed {experiment.seed}: {verdict.why}")
    original = original._replace(experiment=starting_point(experiment, verdict.violated))
    result = ShrinkResult(original.experiment, original.experiment, frozenset(verdict.violated), verdict)

    def count_run() -> None:
        result.count_run(budget)
        progress(result)

    shrinker = Shrinker(original, count_run)
    try:
        result.is_cut_short = not minimize(shrinker, budget.work)
        result.is_regression_test = make_regression_test(shrinker, budget.work / 6)
    except (BudgetSpentError, KeyboardInterrupt):
        result.is_cut_short = True

    smallest = shrinker.best
    if _loses_by_design(smallest):
        result.is_regression_test = False
    result.experiment = with_value(smallest.experiment, ("generated", "is_shrunk"), value=True)
    result.violated = frozenset(smallest.verdict.violated)
    result.verdict = smallest.verdict
    result.evidence = evidence_of(smallest.verdict)
    result.sizes = _size_of(original), _size_of(smallest)
    return result


def _beyond_trade_off(run: SimulatedRun) -> SimulatedRun:
    """Accept the losses that the design is known for, if the run still fails then.

    Otherwise the run would shrink to such a loss, which hides the bug, and which no fix makes go away.
    """
    if not _loses_by_design(run) or run.experiment.expect.violates:
        return run
    lenient = SimulatedRun.of(with_value(run.experiment, ("generated", "accepts_lost_writes"), value=True))
    return lenient if lenient.verdict.violated else run


def _loses_by_design(run: SimulatedRun) -> bool:
    has_loss = any(check.tells_loss for check in by_gravity(run.verdict.checks).values())
    return has_loss and bool(run.recording.info.contract.loss_trade_offs)


def _size_of(run: SimulatedRun) -> RunSize:
    return RunSize(faults=run.fault_count, operations=len(demand_of(run.recording).calls))


def _description(result: ShrinkResult) -> str:
    checks = ", ".join(sorted(result.violated))
    if result.is_cut_short:
        return f"A failure of {checks}. Shrinking stopped early, so a smaller experiment may exist."
    return f"A small counterexample to {checks}."


def _as_document(result: ShrinkResult, path: Path) -> ShrinkDocument:
    confirmed = None
    if result.confirmed is not None:
        confirmed = Confirmation(failed=result.confirmed, runs=result.confirmation_runs)
    return {
        "schema": SCHEMA_VERSION,
        "experiment": result.experiment.name,
        "seed": result.experiment.seed or 0,
        "violates": sorted(result.violated),
        "why": result.verdict.why,
        "claim": result.verdict.claim,
        "evidence": [piece.text for piece in result.evidence],
        "faults": [toml_text(as_written(fault)) for fault in result.experiment.faults],
        "runs": result.runs,
        "wall_s": result.wall_s,
        "is_cut_short": result.is_cut_short,
        "confirmed": confirmed,
        "removed": removed_entries(result.original, result.experiment),
        "lowered": changed_values(result.original, result.experiment),
        "file": str(path),
    }
