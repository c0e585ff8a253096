"""Finds a command that decides an unknown simulation, by trying it.

No rule can promise that a change will give a verdict. But a simulation is deterministic, so a change that decides a run
in memory will also decide it for the user. We try two ways, and save only the result, in deciding.json:

1. The same seed with more evidence: the settings that the verdict advises, or else a higher rate if a threshold lies
   between the bounds of its value. That may uncover the next problem, so these changes add up.
2. The unchanged file with other seeds, which helps if chance made a fault miss, or put a value right at its limit.
   Choosing among seeds must not flatter, so a seed that fails is preferred to any that passes.
"""

from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from chaosctl.analysis.findings.advice import EXTENSION_FACTOR
from chaosctl.analysis.findings.overload import has_contention
from chaosctl.experiment.model import LOCAL_RATE, Experiment
from chaosctl.recording.files.digests import writing
from chaosctl.recording.files.folder import DECIDING_FILE, write_json
from chaosctl.recording.files.stored_run import read_results
from chaosctl.recording.files.verdict_document import SIMULATION_LIMIT, DecidingRun, Verdict, VerdictDocument
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.search_runs import simulate_once
from chaosctl.search.pool.local import JobFailure
from chaosctl.search.repeats.budget import BUDGET_ROWS, RepeatBudget, repeat
from chaosctl.support import progress
from chaosctl.support.errors import ChaosctlError
from chaosctl.support.units import round_rate

MAX_CHANGES = 3
OTHER_SEEDS = 8
"""Each change and each seed costs one more simulation."""

SEEDS_BUDGET_ROWS = BUDGET_ROWS // 4
"""Other seeds get only a part of the budget, because the longer a run is, the less its verdict depends on chance."""

MAX_RATE = EXTENSION_FACTOR * LOCAL_RATE
"""Requests are then 2.5 ms apart, so a higher rate would cost much time, and hardly narrow any bounds."""


def find_deciding_run(plan: Plan, folder: Path) -> None:
    """Search for a run that decides the simulation of `plan` that is recorded in `folder`, and save the result there.

    Do nothing unless that simulation is unexpectedly unknown. If the budget or a KeyboardInterrupt ends the search,
    the saved result is that no such run is known, so that no report offers a command that we have not tried.
    """
    verdict, _metrics = read_results(folder)
    if verdict is None or verdict.verdict != Verdict.UNKNOWN or verdict.as_expected:
        return
    if verdict.cause == SIMULATION_LIMIT:  # Each further run would take as long as chaosctl allows.
        return
    _save(DecidingRun(seed=plan.seed, verdict=Verdict.UNKNOWN), folder)
    budget = RepeatBudget.of_run(folder)
    with progress.step("Finding a run that decides it"):
        found = _with_more_evidence(plan, verdict, budget) or _with_other_seed(plan, verdict, budget)
    if found:
        _save(found, folder)


def _save(run: DecidingRun, folder: Path) -> None:
    with writing(folder, DECIDING_FILE):
        write_json(folder / DECIDING_FILE, run)


def _with_more_evidence(plan: Plan, unknown: VerdictDocument, budget: RepeatBudget) -> DecidingRun | None:
    """Follow the advice of each run in turn, until one has a verdict."""
    if plan.with_override is None:
        return None
    settings: list[str] = []
    verdict, rate = unknown, plan.experiment.rate
    for _ in range(MAX_CHANGES):
        changes = verdict.settings or _higher_rate(verdict, rate)
        if not changes:
            return None
        settings = _merged(settings, changes)
        try:
            changed = plan.with_override(*settings)
            if not budget.try_to_spend(_relative_size(changed, plan)):
                return None
            run = simulate_once(changed)
        except ChaosctlError:  # Such as a setting that contradicts another key of the file.
            return None
        verdict, rate = run.verdict, run.plan.experiment.rate
        if verdict.verdict != Verdict.UNKNOWN:
            found = DecidingRun(seed=plan.seed, settings=tuple(settings), verdict=verdict.verdict)
            return None if _may_fail_by_the_change(run, plan, unknown) or _flatters(verdict, unknown) else found
    return None


def _relative_size(changed: Plan, plan: Plan) -> float:
    """Return how many runs of `plan` the changed plan counts as, because it is longer or has a higher rate."""
    size = (changed.experiment.duration + changed.grace_s) / (plan.experiment.duration + plan.grace_s)
    if changed.experiment.rate and plan.experiment.rate:
        size *= changed.experiment.rate / plan.experiment.rate
    return max(size, 1)


def _higher_rate(verdict: VerdictDocument, rate: float | None) -> tuple[str, ...]:
    """Return the setting that narrows the bounds of an undecided threshold, if there is one."""
    has_wide_bounds = any(each.bounds and each.result == Verdict.UNKNOWN for each in verdict.thresholds)
    if has_wide_bounds and rate and rate < MAX_RATE:
        return (f"workload.rate={round_rate(min(MAX_RATE, EXTENSION_FACTOR * rate)):g}",)
    return ()


def _merged(settings: Sequence[str], changes: Sequence[str]) -> list[str]:
    """Return both lists of settings, with only the last value of each key."""
    return list({setting.partition("=")[0]: setting for setting in (*settings, *changes)}.values())


def _may_fail_by_the_change(run: RunResult, plan: Plan, unknown: VerdictDocument) -> bool:
    """Return whether a changed run fails in a way that says nothing about the user's own file.

    That is so if requests have waited for each other at a rate that we chose, or if only such thresholds fail as the
    unknown run has met. A check that fails has found a bug, whatever the change was.
    """
    verdict = run.verdict
    if verdict.verdict != Verdict.FAIL or any(check.result == Verdict.FAIL for check in verdict.checks.values()):
        return False
    if run.plan.experiment.rate != plan.experiment.rate and has_contention(run.recording):
        return True
    if unknown.reasons:  # It has not tested all its faults, so it has settled no threshold.
        return False
    results = zip(unknown.thresholds, verdict.thresholds, strict=True)
    return all(before.result == Verdict.PASS for before, after in results if after.result == Verdict.FAIL)


def _flatters(verdict: VerdictDocument, unknown: VerdictDocument) -> bool:
    """Return whether a run passes only because it has missed an outage that the unknown run has proven."""
    for before, after in zip(unknown.thresholds, verdict.thresholds, strict=True):
        is_open = before.result == Verdict.UNKNOWN and before.max is not None
        if is_open and before.bounds and after.bounds and after.bounds[1] < before.bounds[0]:
            return verdict.verdict == Verdict.PASS
    return False


def _with_other_seed(plan: Plan, unknown: VerdictDocument, budget: RepeatBudget) -> DecidingRun | None:
    """Return the first of the next seeds that fails, or else the first that passes."""
    count = int(min(OTHER_SEEDS, budget.runs_left, SEEDS_BUDGET_ROWS / budget.rows_per_run))
    seeds = range(plan.seed + 1, plan.seed + 1 + count)
    passing = []
    with closing(repeat(_verdict_of_seed, plan.experiment, seeds, budget.rows_per_run)) as verdicts:
        for seed, verdict in zip(seeds, verdicts, strict=True):
            if isinstance(verdict, JobFailure):  # This seed may have met a bug in the user's code, so offer no pass.
                return None
            if verdict.verdict == Verdict.FAIL:
                return DecidingRun(seed=seed, verdict=Verdict.FAIL)
            if verdict.verdict == Verdict.PASS and not _flatters(verdict, unknown):
                passing.append(seed)
    # A suspected run may have found a bug, which a seed that passes may only have missed.
    if not passing or unknown.is_suspected:
        return None
    return DecidingRun(seed=passing[0], verdict=Verdict.PASS)


def _verdict_of_seed(experiment: Experiment, seed: int) -> VerdictDocument:
    return simulate_once(make_plan(experiment, seed)).verdict
