"""Reduce a failing experiment to a small one that still fails in the same way.

`Reduction` proposes smaller experiments. A proposal is accepted if it is valid and fails all the checks and thresholds
that the original failed. Built-in patterns are simulated once per proposal. A real system may fail only sometimes, so a
majority of several runs must fail, and further runs confirm the final result.

Chance resists shrinking: without one operation, the dice fall elsewhere. So in simulation we also try to replace the
random workload with a *script*, a fixed list of operations, and random faults with those of `single_messages.py`.
"""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from chaosctl.analysis.history.files.folder import safe_join, safe_name, write_text
from chaosctl.analysis.history.files.search_documents import ShrinkDocument
from chaosctl.analysis.history.recording import Recording
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.search_runs import judge_in_simulation, simulate_to_verdict
from chaosctl.runner.slow_motion import run_slow_enough
from chaosctl.runner.subjects import subject_of
from chaosctl.search.shrink.reduction import Reduction, ValueChange, with_script
from chaosctl.search.shrink.single_messages import (
    has_random_messages,
    script_of,
    with_constant_latency,
    with_single_messages,
)
from chaosctl.support.errors import BadInput, RunError
from chaosctl.support.units import NS_PER_S

RUNS_PER_PROPOSAL = 3
"""Runs of a real system per proposal."""

MAX_SINGLE_MESSAGES = 30
"""If a failure needs faults on more messages than this, the random fault is the shorter explanation."""

MAX_SEEDS = 20
"""Seeds to try, until the failure of one survives the change from random faults to faults on single messages."""

CONFIRMATION_RUNS = 5
"""Runs of a real system for the final experiment."""


@dataclass(frozen=True)
class Budget:
    """Shrinking stops when either bound is reached."""

    runs: int = 1000
    seconds: float = 300.0


@dataclass
class ShrinkResult:
    """The smallest failing experiment so far."""

    experiment: Experiment
    violated: frozenset[str]
    """The checks and metrics that the original run failed."""
    why: str
    runs: int = 1
    wall_s: float = 0.0
    removed: dict[str, list[str]] = field(default_factory=dict)
    """The entries that each list has lost, by the name of the list."""
    lowered: dict[str, ValueChange] = field(default_factory=dict)
    """The original and the final value of each key that has changed."""
    is_cut_short: bool = False
    """Whether the budget or Ctrl-C ended the search, so that a smaller experiment may exist."""
    confirmed: int | None = None
    """How many of the confirmation runs failed in the same way. None in simulation."""

    @property
    def progress(self) -> str:
        """One line for the progress display."""
        return f"{self.experiment.name}: {self.runs:,} runs, {self.wall_s:.0f} s"


def shrink(
    experiment: Experiment, seed: int, budget: Budget, progress: Callable[[ShrinkResult], None] = lambda _: None
) -> ShrinkResult:
    """Return the smallest failing experiment found. Raises BadInput if the original does not fail with `seed`."""
    started_s = time.perf_counter()
    original_failure = _reproduce(experiment.model_copy(update={"seed": seed}))
    return _Shrinker(original_failure, budget, started_s, progress).run()


def write_file(result: ShrinkResult, results_folder: Path) -> Path:
    """Write the shrunk experiment below `results_folder`, and return its path."""
    experiment = result.experiment
    folder = safe_join(results_folder, safe_name(experiment.name), "shrink")
    folder.mkdir(parents=True, exist_ok=True)
    path = folder / f"seed-{experiment.seed}.toml"
    checks = ", ".join(sorted(result.violated))
    why = result.why.removesuffix(".")
    description = f"Found by shrink: the smallest experiment that still fails {checks}. {why}."
    write_text(path, dump(experiment.model_copy(update={"description": description})))
    return path


def as_document(result: ShrinkResult, path: Path) -> ShrinkDocument:
    """Return the document that `shrink --json` prints."""
    return {
        "experiment": result.experiment.name,
        "seed": result.experiment.seed or 0,
        "violates": sorted(result.violated),
        "why": result.why,
        "runs": result.runs,
        "wall_s": result.wall_s,
        "is_cut_short": result.is_cut_short,
        "confirmed": None if result.confirmed is None else {"failed": result.confirmed, "runs": CONFIRMATION_RUNS},
        "removed": result.removed,
        "lowered": {key: {"before": before, "after": after} for key, (before, after) in result.lowered.items()},
        "file": str(path),
    }


class _BudgetSpentError(Exception):
    """Stops the reduction when the budget is used up."""


class _RunSummary(NamedTuple):
    """One run: the failed checks and metrics, the verdict's reason, and for a simulation its recording."""

    violated: frozenset[str]
    why: str
    recording: Recording | None = None


def _reproduce(experiment: Experiment) -> ShrinkResult:
    """Run the original experiment until it fails, and return it as the first result. Raises BadInput otherwise."""
    plan = _plan(experiment)
    runtime = _RUNTIMES[plan.subject.default_runtime]
    if runtime.is_repeatable:
        # A run may end too early to prove a failure, such as replicas that never agree again.
        # `simulate_to_verdict` then extends it, and we shrink that longer plan.
        plan = simulate_to_verdict(plan, None).plan

    for _ in range(runtime.runs_per_proposal):
        summary = runtime.run(plan)
        if summary.violated:
            return ShrinkResult(_starting_point(plan, summary.violated), summary.violated, summary.why)
    raise BadInput(f"{experiment.name}: no check fails {runtime.where} with seed {experiment.seed}: {summary.why}")


class _Shrinker:
    """Runs the proposals of a `Reduction` within a budget, and updates `result` as it goes."""

    def __init__(
        self, result: ShrinkResult, budget: Budget, started_s: float, progress: Callable[[ShrinkResult], None]
    ) -> None:
        self._result = result
        self._budget = budget
        self._started_s = started_s
        self._progress = progress
        self._runtime = _RUNTIMES[subject_of(result.experiment).default_runtime]

    def run(self) -> ShrinkResult:
        result = self._result
        reduction = Reduction(result.experiment, self._still_fails)
        try:
            reduction.remove_parts()
            if self._runtime.is_repeatable and has_random_messages(reduction.smallest):
                reduction = self._without_chance(result.experiment) or reduction
            reduction.reduce_once()
            while True:
                if self._runtime.is_repeatable and not reduction.smallest.workload.script:
                    plan = _plan(reduction.smallest)
                    reduction.try_script(script_of(plan, _simulate(plan).recording, plan.experiment.duration))
                if not reduction.reduce_once():
                    break
        except (_BudgetSpentError, KeyboardInterrupt):
            result.is_cut_short = True

        result.experiment = reduction.smallest
        result.removed = reduction.removed
        result.lowered = reduction.lowered
        self._confirm()
        return result

    def _without_chance(self, original: Experiment) -> Reduction | None:
        """Return a reduction in which a script and faults on single messages replace all that was random.

        They repeat a run only roughly, so its failure may vanish. Then the failure of another seed may survive.
        None means that no attempt has succeeded.
        """
        for attempt in filter(self._still_fails, _other_seeds_and_latencies(original)):
            reduction = Reduction(attempt, self._still_fails)
            reduction.shorten()
            proposals = _proposals_without_chance(reduction.smallest)
            if proposal := next(filter(self._still_fails, proposals), None):
                # Most of its many faults go at once. They were never in the user's file, so the report omits them.
                cleanup = Reduction(proposal, self._still_fails)
                cleanup.remove_parts()
                if len(cleanup.smallest.faults) > len(original.faults) + MAX_SINGLE_MESSAGES:
                    return None
                reduction.continue_from(cleanup.smallest, _changes_without_chance(original, attempt))
                return reduction
        return None

    def _still_fails(self, proposal: Experiment) -> bool:
        """Return whether a proposal is valid, and fails like the original in a majority of its runs."""
        try:
            # `Reduction` edits the model without validation. Writing it as TOML and loading it validates it.
            plan = _plan(load(dump(proposal), catalogue()))
        except BadInput:
            return False

        majority = self._runtime.runs_per_proposal // 2 + 1
        failures = passes = 0
        while max(failures, passes) < majority:
            if self._fails_like_original(self._run_within_budget(plan)):
                failures += 1
            else:
                passes += 1
        return failures == majority

    def _fails_like_original(self, summary: _RunSummary) -> bool:
        """Return whether a run failed everything that the original failed. It may fail more."""
        return self._result.violated <= summary.violated

    def _run_within_budget(self, plan: Plan) -> _RunSummary:
        result = self._result
        result.wall_s = time.perf_counter() - self._started_s
        if result.runs >= self._budget.runs or result.wall_s > self._budget.seconds:
            raise _BudgetSpentError
        result.runs += 1
        self._progress(result)
        return self._runtime.run(plan)

    def _confirm(self) -> None:
        """Run the final experiment again, to record why and how often it fails."""
        result = self._result
        summaries = [self._runtime.run(_plan(result.experiment)) for _ in range(self._runtime.confirmation_runs)]
        failures = [summary for summary in summaries if self._fails_like_original(summary)]
        if failures:
            result.why = failures[0].why
        result.confirmed = None if self._runtime.is_repeatable else len(failures)


def _starting_point(plan: Plan, violated: frozenset[str]) -> Experiment:
    """Return the experiment with which shrinking begins.

    Most files leave the grace period to a default, but only a value in the experiment can shrink, so we write it in.
    Thresholds that were met are no part of the failure, and go.
    """
    expect = plan.experiment.expect
    thresholds = [threshold for threshold in expect.thresholds if threshold.metric in violated]
    reduced_expect = expect.model_copy(update={"thresholds": thresholds})
    return plan.experiment.model_copy(update={"grace": plan.grace_s, "expect": reduced_expect})


def _plan(experiment: Experiment) -> Plan:
    return make_plan(experiment, experiment.seed or 0)


def _simulate(plan: Plan) -> _RunSummary:
    """Run a plan in memory."""
    try:
        recording, verdict = judge_in_simulation(plan, messages_wanted=True)
    except RunError as error:
        return _RunSummary(violated=frozenset(), why=str(error))
    return _RunSummary(frozenset(verdict.violated), verdict.why, recording)


def _run_on_processes(plan: Plan) -> _RunSummary:
    """Run a plan on processes in a temporary folder."""
    with TemporaryDirectory() as folder:
        try:
            run = run_slow_enough(plan, Path(folder))
        except RunError as error:
            return _RunSummary(violated=frozenset(), why=str(error))
    if run.interrupted:
        raise KeyboardInterrupt
    return _RunSummary(frozenset(run.verdict.violated), run.verdict.why)


class _Runtime(NamedTuple):
    """How a proposal is run, and how often."""

    run: Callable[[Plan], _RunSummary]
    where: str
    is_repeatable: bool = True
    """Whether the seed decides the run, so that one is enough and a script can repeat it."""
    runs_per_proposal: int = 1
    confirmation_runs: int = 1


_RUNTIMES = {
    "simulation": _Runtime(_simulate, "in simulation"),
    "processes": _Runtime(
        _run_on_processes,
        f"in {RUNS_PER_PROPOSAL} runs",
        is_repeatable=False,
        runs_per_proposal=RUNS_PER_PROPOSAL,
        confirmation_runs=CONFIRMATION_RUNS,
    ),
}


# Replacing chance with a script and with faults on single messages.


def _other_seeds_and_latencies(original: Experiment) -> Iterator[Experiment]:
    """Yield variants that still have random messages. A constant latency comes first: it needs far fewer faults."""
    constant = with_constant_latency(original)
    variants = [original] if constant == original else [constant, original]
    for variant, offset in product(filter(has_random_messages, variants), range(MAX_SEEDS)):
        yield variant.model_copy(update={"seed": ((original.seed or 0) + offset) % 2**63})


def _proposals_without_chance(experiment: Experiment) -> Iterator[Experiment]:
    """Yield experiments that repeat the run of this one with a script and with faults on single messages."""
    plan = _plan(experiment)
    recording = _simulate(plan).recording
    if recording is None:
        return
    # Faults and scripts end with `duration`, but the failure may need what happened in the grace period.
    for duration_s in (experiment.duration, recording.info.end_ns / NS_PER_S):
        proposal = with_single_messages(experiment.model_copy(update={"duration": duration_s}), recording)
        yield with_script(proposal, experiment.workload.script or script_of(plan, recording, duration_s))


def _changes_without_chance(original: Experiment, attempt: Experiment) -> dict[str, ValueChange]:
    changes = {"random loss, duplicates and delays": ValueChange("any message", "single messages")}
    if not original.workload.script:
        changes["workload"] = ValueChange("random", "a script")
    if attempt.seed != original.seed:
        changes["seed"] = ValueChange(str(original.seed), str(attempt.seed))
    return changes
