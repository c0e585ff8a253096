"""From a run that fails to the smallest experiment that still fails in the same way, by trying what can go.

Every step is run again: all that was violated at first must be violated again. What the loader refuses (a fault that
follows one that is gone, a target that no node is left for) is no step. Built-in patterns are simulated. A real system
may fail in some runs only, so that most attempts of a step must fail, and what is left is run some more at the end.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from chaosctl.catalogue import catalogue, load_pattern, load_workload
from chaosctl.errors import BadInput, RunError
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment, Step
from chaosctl.history.folder import below, safe_name, write_text
from chaosctl.history.records import Operation
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.run import judge_in_simulation, run_slow_enough, simulate_to_verdict
from chaosctl.search.reduction import (
    Reduction,
)
from chaosctl.verdict.decide import RunVerdict


@dataclass(frozen=True)
class Budget:
    """How long to go on: so many runs, so many seconds."""

    runs: int = 1000
    seconds: float = 300.0


ATTEMPTS, CONFIRMATIONS = 3, 5
"""Runs of a real system: of each step, most of which must fail, and of what is left."""


@dataclass
class Shrunk:
    """What is left, and what went. `violated`: the checks and metrics that the first run violated, and each since.

    `confirmed`: how many of CONFIRMATIONS runs of what is left failed in the same way; None in simulation.
    """

    experiment: Experiment
    violated: frozenset[str]
    why: str
    runs: int = 1
    wall_s: float = 0.0
    removed: dict[str, list[str]] = field(default_factory=dict)
    lowered: dict[str, tuple[str, str]] = field(default_factory=dict)
    is_cut_short: bool = False
    confirmed: int | None = None

    @property
    def progress(self) -> str:
        """How far it has come, on one line."""
        return f"{self.experiment.name}: {self.runs:,} runs, {self.wall_s:.0f} s"


class _BudgetSpentError(Exception):
    """No run is left to try anything."""


def shrink(
    experiment: Experiment, seed: int, budget: Budget, progress: Callable[[Shrunk], None] = lambda _: None
) -> Shrunk:
    """Return the smallest experiment found; raises BadInput where this one does not fail with this seed."""
    begun = time.perf_counter()
    is_real = experiment.system.is_yours
    run, attempts = (_run_for_real, ATTEMPTS) if is_real else (_run, 1)
    plan = _plan(experiment.model_copy(update={"seed": seed}))
    if not is_real:
        plan = simulate_to_verdict(plan, None).plan
    for _ in range(attempts):
        violated, why, _steps = run(plan)
        if violated:
            break
    else:
        where = f"in {attempts} runs" if is_real else "in simulation"
        raise BadInput(f"{experiment.name}: no check fails {where} with seed {seed}: {why}")
    found = Shrunk(_relevant(plan, violated), violated, why)

    def fails(smaller: Experiment) -> bool:
        try:
            plan = _plan(load(dump(smaller), catalogue()))
        except BadInput:
            return False
        most, seen = attempts // 2 + 1, [0, 0]  # One failure may be chance, and over many steps it will be.
        while max(seen) < most:
            seen[found.violated <= counted(plan)[0]] += 1
        return seen[True] == most

    def counted(plan: Plan) -> Seen:
        found.wall_s = time.perf_counter() - begun
        if found.runs >= budget.runs or found.wall_s > budget.seconds:
            raise _BudgetSpentError
        found.runs += 1
        progress(found)
        return run(plan)

    reduction = Reduction(found.experiment, fails)
    try:
        while reduction.once():
            if not is_real and not reduction.best.workload.script:
                reduction.script(_run(_plan(reduction.best))[2])
    except (_BudgetSpentError, KeyboardInterrupt):
        found.is_cut_short = True
    found.experiment, found.removed, found.lowered = reduction.best, reduction.removed, reduction.lowered
    last = [run(_plan(found.experiment)) for _ in range(CONFIRMATIONS if is_real else 1)]
    again = [why for violated, why, _ in last if found.violated <= violated]
    found.why = (again or [found.why])[0]
    found.confirmed = len(again) if is_real else None
    return found


def write_file(shrunk: Shrunk, results: Path) -> Path:
    """Write what is left as an experiment below `results`; its path tells experiment and seed."""
    experiment = shrunk.experiment
    folder = below(results, safe_name(experiment.name), "shrink")
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"seed-{experiment.seed}.toml"
    description = (
        f"Found by shrink: the smallest experiment that still fails {', '.join(sorted(shrunk.violated))}. {shrunk.why}."
    )
    write_text(path, dump(experiment.model_copy(update={"description": description})))
    return path


def as_document(shrunk: Shrunk, path: Path) -> dict[str, Any]:
    """Return what was found as JSON can hold it: what reports and other programs read."""
    return {
        "experiment": shrunk.experiment.name,
        "seed": shrunk.experiment.seed,
        "violates": sorted(shrunk.violated),
        "why": shrunk.why,
        "runs": shrunk.runs,
        "wall_s": shrunk.wall_s,
        "is_cut_short": shrunk.is_cut_short,
        "confirmed": None if shrunk.confirmed is None else {"failed": shrunk.confirmed, "runs": CONFIRMATIONS},
        "removed": shrunk.removed,
        "lowered": {place: {"before": before, "after": after} for place, (before, after) in shrunk.lowered.items()},
        "file": str(path),
    }


def _relevant(plan: Plan, violated: frozenset[str]) -> Experiment:
    """Return the experiment with its grace said, and without the thresholds that held."""
    expect = plan.experiment.expect
    thresholds = [threshold for threshold in expect.thresholds if threshold.metric in violated]
    kept = expect.model_copy(update={"thresholds": thresholds})
    return plan.experiment.model_copy(update={"grace": plan.grace, "expect": kept})


def _plan(experiment: Experiment) -> Plan:
    pattern = load_pattern(experiment.system.pattern) if experiment.system.pattern else None
    return make_plan(experiment, experiment.seed or 0, pattern, load_workload)


Seen = tuple[frozenset[str], str, list[Step]]
"""Of a run: the checks and metrics that fail, the verdict's reason, and the workload's operations as steps."""


def _run(plan: Plan) -> Seen:
    """Simulate a plan."""
    try:
        recording, verdict = judge_in_simulation(plan, messages_wanted=True)
    except RunError as error:
        return frozenset(), str(error), []
    load = [row for row in recording.operations if row.type == "invoke" and not row.final]
    end_ns = recording.declared.load_end_ns
    steps = [_step(row) for row in load if row.time < end_ns]
    return _violated(verdict), verdict.why, steps


def _run_for_real(plan: Plan) -> Seen:
    """Run a plan on processes, and keep nothing. Another run would have other operations, so there are no steps."""
    with TemporaryDirectory() as folder:
        try:
            finished = run_slow_enough(plan, Path(folder))
        except RunError as error:
            return frozenset(), str(error), []
    if finished.interrupted:
        raise KeyboardInterrupt
    return _violated(finished.verdict), finished.verdict.why, []


def _violated(verdict: RunVerdict) -> frozenset[str]:
    names = [name for name, check in verdict.checks.items() if check.valid == "fail"]
    return frozenset(names + [threshold.metric for threshold in verdict.thresholds if threshold.valid == "fail"])


def _step(row: Operation) -> Step:
    return Step.model_validate({"at": f"{row.time}ns", "node": row.node, "f": row.f, "value": row.value})
