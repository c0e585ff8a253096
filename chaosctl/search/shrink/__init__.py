"""Reduce a failing experiment to a small one that still fails in the same way.

`Reduction` proposes smaller experiments. A proposal is accepted if it is valid and fails all the checks and thresholds
that the original failed. Built-in patterns are simulated once per proposal. A real system may fail only sometimes, so a
majority of several runs must fail, and further runs confirm the final result.

Random choices hinder shrinking, because removing one operation changes all later draws. So in simulation we also try to
replace chance with a record of what it did. The random workload becomes a *script*, a fixed list of operations. Random
loss, duplication and delay become one fault per affected message (`single_messages.py`).

A *storm*, which is a run with many faults, has too many messages for that. There we write one fault for each time that
a fault struck (`single_faults.py`).
"""

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from chaosctl.analysis.history.files.findings import Evidence
from chaosctl.analysis.history.files.folder import safe_join, write_text
from chaosctl.analysis.history.files.search_documents import Confirmation, ShrinkDocument
from chaosctl.analysis.history.phases import Phases
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import as_written, dump
from chaosctl.experiment.values import toml_text
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.search_runs import judge_in_simulation
from chaosctl.runner.slow_motion import run_slow_enough
from chaosctl.runner.subjects import subject_of
from chaosctl.search.shrink.reduction import Reduction, ValueChange
from chaosctl.search.shrink.single_faults import with_single_faults
from chaosctl.search.shrink.single_messages import has_random_messages, record, scripted_proposals, without_chance
from chaosctl.support.errors import BadInput, RunError
from chaosctl.support.text import as_sentence, safe_name

RUNS_PER_PROPOSAL = 3
"""Runs of a real system per proposal."""

MAX_FACTS = 7
"""How many pieces of evidence we keep per check. We keep the last pieces, because they show the outcome."""

MIN_STORM_FAULTS = 6
"""A run in which faults start this often is a storm."""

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
    evidence: tuple[Evidence, ...] = ()
    """The evidence from the checks that the final experiment fails."""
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
    confirmation_runs: int = 0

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
    if result.is_cut_short:
        found = "Found by shrink, which stopped early: an experiment"
    else:
        found = "Found by shrink: the smallest experiment"
    description = f"{found} that still fails {checks}. {as_sentence(result.why)}"
    write_text(path, dump(experiment.model_copy(update={"description": description}), portable=True))
    return path


def as_document(result: ShrinkResult, path: Path) -> ShrinkDocument:
    """Return the document that `shrink --json` prints."""
    confirmed = None
    if result.confirmed is not None:
        confirmed = Confirmation(failed=result.confirmed, runs=result.confirmation_runs)
    return {
        "experiment": result.experiment.name,
        "seed": result.experiment.seed or 0,
        "violates": sorted(result.violated),
        "why": result.why,
        "evidence": [piece.text for piece in result.evidence],
        "faults": [toml_text(as_written(fault)) for fault in result.experiment.faults],
        "runs": result.runs,
        "wall_s": result.wall_s,
        "is_cut_short": result.is_cut_short,
        "confirmed": confirmed,
        "removed": result.removed,
        "lowered": {key: {"before": before, "after": after} for key, (before, after) in result.lowered.items()},
        "file": str(path),
    }


class _BudgetSpentError(Exception):
    """Stops the reduction when the budget is used up."""


class _RunSummary(NamedTuple):
    """One run: the failed checks and metrics, and the verdict's reason."""

    violated: frozenset[str]
    why: str
    evidence: tuple[Evidence, ...] = ()


def _reproduce(experiment: Experiment) -> ShrinkResult:
    """Run the original experiment until it fails, and return it as the first result. Raises BadInput otherwise."""
    plan = _plan(experiment)
    is_simulated = plan.subject.default_runtime == "simulation"
    for _ in range(1 if is_simulated else RUNS_PER_PROPOSAL):
        summary = _run(plan, is_simulated=is_simulated)
        if summary.violated:
            return ShrinkResult(_starting_point(plan, summary.violated), summary.violated, summary.why)
    where = "in simulation" if is_simulated else f"in {RUNS_PER_PROPOSAL} runs"
    raise BadInput(f"{experiment.name}: no check fails {where} with seed {experiment.seed}: {summary.why}")


class _Shrinker:
    """Runs the proposals of a `Reduction` within a budget, and updates `result` as it goes."""

    def __init__(
        self, result: ShrinkResult, budget: Budget, started_s: float, progress: Callable[[ShrinkResult], None]
    ) -> None:
        self._result = result
        self._budget = budget
        self._started_s = started_s
        self._progress = progress
        self._is_simulated = subject_of(result.experiment).default_runtime == "simulation"

    def run(self) -> ShrinkResult:
        """Reduce until a whole round changes nothing, or until the budget is spent.

        Before the rounds, we drop whole parts, such as faults. In simulation, a storm is shortened before and after
        that. If it is no storm, we then try to replace the random treatment of messages with single faults.
        """
        result = self._result
        reduction = Reduction(result.experiment, self._still_fails)
        confirmation_runs = 1 if self._is_simulated else CONFIRMATION_RUNS
        try:
            is_storm = self._is_simulated and self._cut_storm(reduction)
            reduction.remove_parts()
            if is_storm:  # With fewer faults, the run may fail sooner.
                reduction.cut_tail()
            elif self._is_simulated and has_random_messages(reduction.smallest):
                # This starts over from the original experiment. If it finds nothing, we keep what we have.
                reduction = without_chance(result.experiment, self._still_fails) or reduction
            # Try a script even if the first round changes nothing, because a script gives the next round more to
            # remove.
            reduction.reduce_once()
            self._try_script(reduction)
            while reduction.reduce_once():
                self._try_script(reduction)
        except _BudgetSpentError:
            result.is_cut_short = True
        except KeyboardInterrupt:
            result.is_cut_short = True
            if not self._is_simulated:  # Real runs would keep the user waiting.
                confirmation_runs = 0

        result.experiment = reduction.smallest
        result.removed = reduction.removed
        result.lowered = reduction.lowered
        self._confirm(confirmation_runs)
        return result

    def _cut_storm(self, reduction: Reduction) -> bool:
        """Return whether the run is a storm. If it is, give each occurrence a fault of its own, and shorten the run.

        Ending the run soon after its failure makes all later proposals cheap to simulate.
        """
        recording = record(_plan(reduction.smallest))
        periods = list(Phases.of(recording).faults) if recording else []
        if len(periods) < MIN_STORM_FAULTS:
            return False
        proposal = with_single_faults(reduction.smallest, periods)
        if self._still_fails(proposal):
            reduction.continue_from(proposal, {"faults": ValueChange("as planned", "one per occurrence")})
        reduction.cut_tail()
        return True

    def _try_script(self, reduction: Reduction) -> None:
        """Replace a random workload with the first script of its operations that still fails, if there is one."""
        if self._is_simulated and not reduction.smallest.workload.script:
            for proposal, _ in scripted_proposals(reduction.smallest):
                if reduction.try_script(proposal):
                    return

    def _still_fails(self, proposal: Experiment) -> bool:
        """Return whether a proposal is valid, and fails like the original in a majority of its runs."""
        try:
            # `Reduction` edits the model without validation. Writing it as TOML and loading it validates it.
            plan = _plan(load(dump(proposal), catalogue()))
        except BadInput:
            return False

        majority = 1 if self._is_simulated else RUNS_PER_PROPOSAL // 2 + 1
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
        return _run(plan, is_simulated=self._is_simulated)

    def _confirm(self, runs: int) -> None:
        """Run the final experiment again, to record why and how often it fails."""
        result = self._result
        summaries: list[_RunSummary] = []
        with suppress(KeyboardInterrupt):  # Ctrl-C must not lose the experiment that we have found.
            while len(summaries) < runs:
                summaries.append(_run(_plan(result.experiment), is_simulated=self._is_simulated))
        result.confirmation_runs = len(summaries)
        failures = [summary for summary in summaries if self._fails_like_original(summary)]
        if failures:
            result.why = failures[0].why
            result.evidence = failures[0].evidence
        result.confirmed = None if self._is_simulated else len(failures)


def _starting_point(plan: Plan, violated: frozenset[str]) -> Experiment:
    """Return the experiment with which shrinking begins.

    Most files leave the grace period to a default, but only a value in the experiment can shrink, so we write it in. We
    also remove the thresholds that were met, because they are no part of the failure.
    """
    missed = [threshold for threshold in plan.experiment.expect.thresholds if threshold.metric in violated]
    return plan.experiment.without_thresholds(kept=missed).model_copy(update={"grace": plan.grace_s})


def _plan(experiment: Experiment) -> Plan:
    return make_plan(experiment, experiment.seed or 0)


def _run(plan: Plan, *, is_simulated: bool) -> _RunSummary:
    """Run a plan in memory, or on processes in a temporary folder. A run that breaks down violates nothing."""
    try:
        if is_simulated:
            _, verdict = judge_in_simulation(plan, messages_wanted=True)
        else:
            with TemporaryDirectory() as folder:
                run = run_slow_enough(plan.again(), Path(folder))
            if run.interrupted:
                raise KeyboardInterrupt
            verdict = run.verdict
    except RunError as error:
        return _RunSummary(violated=frozenset(), why=str(error))
    failed = [check for check in verdict.checks.values() if check.result == "fail"]
    evidence = tuple(piece for check in failed for piece in check.evidence[-MAX_FACTS:])
    return _RunSummary(frozenset(verdict.violated), verdict.why, evidence)
