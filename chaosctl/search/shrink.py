"""Reduce a failing experiment to a small one that still fails in the same way.

`Reduction` proposes smaller experiments. A proposal is accepted if it is valid and fails all the checks and thresholds
that the original failed. Built-in patterns are simulated once per proposal. A real system may fail only sometimes, so a
majority of several runs must fail, and further runs confirm the final result.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from chaosctl.catalogue import catalogue, load_workload, pattern_of
from chaosctl.errors import BadInput, RunError
from chaosctl.experiment.dump import dump
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment, Step
from chaosctl.history.folder import below, safe_name, write_text
from chaosctl.history.records import Operation
from chaosctl.history.search_documents import ShrinkDocument
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.run import judge_in_simulation, run_slow_enough, simulate_to_verdict
from chaosctl.search.reduction import Reduction

ATTEMPTS = 3
"""Runs of a real system per proposal."""

CONFIRMATIONS = 5
"""Runs of a real system for the final experiment."""


@dataclass(frozen=True)
class Budget:
    """Shrinking stops when either bound is reached."""

    runs: int = 1000
    seconds: float = 300.0


@dataclass
class Shrunk:
    """The smallest failing experiment so far. `removed` and `lowered` are as in `Reduction`."""

    experiment: Experiment
    violated: frozenset[str]
    """The checks and metrics that the original run failed."""
    why: str
    runs: int = 1
    wall_s: float = 0.0
    removed: dict[str, list[str]] = field(default_factory=dict)
    lowered: dict[str, tuple[str, str]] = field(default_factory=dict)
    is_cut_short: bool = False
    confirmed: int | None = None
    """How many of the confirmation runs failed in the same way. None in simulation."""

    @property
    def progress(self) -> str:
        """One line for the progress display."""
        return f"{self.experiment.name}: {self.runs:,} runs, {self.wall_s:.0f} s"


def shrink(
    experiment: Experiment, seed: int, budget: Budget, progress: Callable[[Shrunk], None] = lambda _: None
) -> Shrunk:
    """Return the smallest failing experiment found. Raises BadInput if the original does not fail with `seed`."""
    return _Shrinker(experiment.model_copy(update={"seed": seed}), budget, progress).run()


def write_file(shrunk: Shrunk, results: Path) -> Path:
    """Write the shrunk experiment below `results`, and return its path."""
    experiment = shrunk.experiment
    folder = below(results, safe_name(experiment.name), "shrink")
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"seed-{experiment.seed}.toml"
    why = shrunk.why.removesuffix(".")
    description = (
        f"Found by shrink: the smallest experiment that still fails {', '.join(sorted(shrunk.violated))}. {why}."
    )
    write_text(path, dump(experiment.model_copy(update={"description": description})))
    return path


def as_document(shrunk: Shrunk, path: Path) -> ShrinkDocument:
    """Return the document that `shrink --json` prints."""
    return {
        "experiment": shrunk.experiment.name,
        "seed": shrunk.experiment.seed or 0,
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


class _BudgetSpentError(Exception):
    """Stops the reduction when the budget is used up."""


class _Outcome(NamedTuple):
    """One run: the failed checks and metrics, the verdict's reason, and the workload as script steps."""

    violated: frozenset[str]
    why: str
    steps: list[Step]


class _Shrinker:
    """Runs the proposals of a `Reduction` within a budget. Creating it reproduces the original failure."""

    def __init__(self, experiment: Experiment, budget: Budget, progress: Callable[[Shrunk], None]) -> None:
        self._started = time.perf_counter()
        self._budget = budget
        self._progress = progress
        self._is_real_system = experiment.system.is_yours
        self._run_plan = _run_on_processes if self._is_real_system else _simulate
        self._attempts = ATTEMPTS if self._is_real_system else 1
        self._shrunk = self._reproduce(experiment)

    def run(self) -> Shrunk:
        shrunk = self._shrunk
        reduction = Reduction(shrunk.experiment, self._still_fails)
        try:
            while reduction.once():
                if not self._is_real_system and not reduction.best.workload.script:
                    # As a script, the random workload can shrink operation by operation.
                    reduction.script(_simulate(_plan(reduction.best)).steps)
        except (_BudgetSpentError, KeyboardInterrupt):
            shrunk.is_cut_short = True

        shrunk.experiment = reduction.best
        shrunk.removed = reduction.removed
        shrunk.lowered = reduction.lowered
        self._confirm()
        return shrunk

    def _reproduce(self, experiment: Experiment) -> Shrunk:
        plan = _plan(experiment)
        if not self._is_real_system:
            plan = simulate_to_verdict(plan, None).plan  # A verdict may need more time than the file allows.
        for _ in range(self._attempts):
            outcome = self._run_plan(plan)
            if outcome.violated:
                return Shrunk(_starting_point(plan, outcome.violated), outcome.violated, outcome.why)
        where = f"in {self._attempts} runs" if self._is_real_system else "in simulation"
        raise BadInput(f"{experiment.name}: no check fails {where} with seed {experiment.seed}: {outcome.why}")

    def _still_fails(self, proposal: Experiment) -> bool:
        """Return whether a proposal is valid, and fails like the original in a majority of its attempts."""
        try:
            plan = _plan(load(dump(proposal), catalogue()))
        except BadInput:
            return False
        majority = self._attempts // 2 + 1
        failures = passes = 0
        while max(failures, passes) < majority:
            if self._shrunk.violated <= self._run_within_budget(plan).violated:
                failures += 1
            else:
                passes += 1
        return failures == majority

    def _run_within_budget(self, plan: Plan) -> _Outcome:
        shrunk = self._shrunk
        shrunk.wall_s = time.perf_counter() - self._started
        if shrunk.runs >= self._budget.runs or shrunk.wall_s > self._budget.seconds:
            raise _BudgetSpentError
        shrunk.runs += 1
        self._progress(shrunk)
        return self._run_plan(plan)

    def _confirm(self) -> None:
        """Run the final experiment again, to record why and how often it fails."""
        shrunk = self._shrunk
        runs = CONFIRMATIONS if self._is_real_system else 1
        outcomes = [self._run_plan(_plan(shrunk.experiment)) for _ in range(runs)]
        failures = [outcome for outcome in outcomes if shrunk.violated <= outcome.violated]
        if failures:
            shrunk.why = failures[0].why
        shrunk.confirmed = len(failures) if self._is_real_system else None


def _starting_point(plan: Plan, violated: frozenset[str]) -> Experiment:
    """Make the grace period explicit so that it can shrink, and drop the thresholds that were met."""
    expect = plan.experiment.expect
    thresholds = [threshold for threshold in expect.thresholds if threshold.metric in violated]
    kept = expect.model_copy(update={"thresholds": thresholds})
    return plan.experiment.model_copy(update={"grace": plan.grace, "expect": kept})


def _plan(experiment: Experiment) -> Plan:
    pattern = pattern_of(experiment)
    return make_plan(experiment, experiment.seed or 0, pattern, load_workload)


def _simulate(plan: Plan) -> _Outcome:
    try:
        recording, verdict = judge_in_simulation(plan, messages_wanted=True)
    except RunError as error:
        return _Outcome(frozenset(), str(error), [])
    invocations = [row for row in recording.operations if row.type == "invoke" and not row.final]
    end_ns = recording.info.load_end_ns
    steps = [_step(row) for row in invocations if row.time < end_ns]
    return _Outcome(frozenset(verdict.violated), verdict.why, steps)


def _run_on_processes(plan: Plan) -> _Outcome:
    """Run a plan on processes in a temporary folder. Its operations are not repeatable, so it gives no steps."""
    with TemporaryDirectory() as folder:
        try:
            finished = run_slow_enough(plan, Path(folder))
        except RunError as error:
            return _Outcome(frozenset(), str(error), [])
    if finished.interrupted:
        raise KeyboardInterrupt
    return _Outcome(frozenset(finished.verdict.violated), finished.verdict.why, [])


def _step(row: Operation) -> Step:
    return Step.model_validate({"at": f"{row.time}ns", "node": row.node, "f": row.f, "value": row.value})
