"""Shrinks the failure of a system that runs on processes, where a seed does not decide the timing.

`Reduction` proposes smaller experiments. A proposal is accepted if it is valid, and if a majority of its runs fail all
the checks and thresholds that the original failed. Further runs confirm the final result.
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import dump
from chaosctl.recording.files.verdict_document import Verdict, VerdictDocument
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.slow_motion import run_slow_enough
from chaosctl.search.shrink.reduction import Reduction
from chaosctl.search.shrink.result import Budget, BudgetSpentError, ShrinkResult, evidence_of, starting_point
from chaosctl.support.errors import BadInput, RunError

RUNS_PER_PROPOSAL = 3

CONFIRMATION_RUNS = 5
"""Runs of the final experiment."""


def shrink_real_system(
    experiment: Experiment, budget: Budget, progress: Callable[[ShrinkResult], None]
) -> ShrinkResult:
    """Reduce until a whole round changes nothing, or until the budget is spent. Raises BadInput if no run fails."""
    result = _reproduce(experiment)

    def still_fails(proposal: Experiment) -> bool:
        try:
            # `Reduction` edits the model without validation. Writing it as TOML and loading it validates it.
            plan = _plan(load(dump(proposal), catalogue()))
        except BadInput:
            return False
        majority = RUNS_PER_PROPOSAL // 2 + 1
        failures = passes = 0
        while max(failures, passes) < majority:
            result.count_run(budget)
            progress(result)
            if result.violated.issubset(_run(plan).violated):
                failures += 1
            else:
                passes += 1
        return failures == majority

    reduction = Reduction(result.experiment, still_fails)
    confirmation_runs = CONFIRMATION_RUNS
    try:
        while reduction.reduce_once():
            pass
    except BudgetSpentError:
        result.is_cut_short = True
    except KeyboardInterrupt:
        result.is_cut_short = True
        confirmation_runs = 0  # They would keep the user waiting.
    result.experiment = reduction.smallest
    _confirm(result, confirmation_runs)
    return result


def _reproduce(experiment: Experiment) -> ShrinkResult:
    """Run the original experiment until it fails, and return it as the first result. Raises BadInput otherwise."""
    for _ in range(RUNS_PER_PROPOSAL):
        verdict = _run(_plan(experiment))
        if verdict.violated:
            original = starting_point(experiment, verdict.violated)
            return ShrinkResult(original, original, frozenset(verdict.violated), verdict)
    where = f"in {RUNS_PER_PROPOSAL} runs with seed {experiment.seed}"
    raise BadInput(f"{experiment.name}: no check fails {where}: {verdict.why}")


def _confirm(result: ShrinkResult, runs: int) -> None:
    """Run the final experiment again, to record why and how often it fails."""
    verdicts: list[VerdictDocument] = []
    with suppress(KeyboardInterrupt):  # Ctrl-C must not lose the experiment that we have found.
        while len(verdicts) < runs:
            verdicts.append(_run(_plan(result.experiment)))
    failures = [verdict for verdict in verdicts if result.violated.issubset(verdict.violated)]
    if failures:
        result.verdict = failures[0]
        result.evidence = evidence_of(failures[0])
    result.confirmed = len(failures)
    result.confirmation_runs = len(verdicts)


def _plan(experiment: Experiment) -> Plan:
    return make_plan(experiment, experiment.seed or 0)


def _run(plan: Plan) -> VerdictDocument:
    """Run a plan in a temporary folder. A run that breaks down violates nothing."""
    try:
        with TemporaryDirectory() as folder:
            run = run_slow_enough(plan.again(), Path(folder))
    except RunError as error:
        return VerdictDocument(verdict=Verdict.UNKNOWN, why=str(error))
    if run.interrupted:
        raise KeyboardInterrupt
    return run.verdict
