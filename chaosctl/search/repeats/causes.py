"""Proves the causes of a failed simulation: a cause is a fault without which the failure does not happen.

A simulation is deterministic, so we repeat it with the same seed: first without any fault, and then without one fault
at a time. These *control runs* stay in memory. Only their results are saved, in controls.json, so that a report is
still a function of the run's folder (`analysis/findings/blame.py`).
"""

from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from msgspec import structs

from chaosctl.analysis.metrics import measure
from chaosctl.analysis.verdict.thresholds import judge_thresholds
from chaosctl.experiment.fault_table import FaultTable, fault_names
from chaosctl.experiment.model import Experiment, Threshold
from chaosctl.experiment.values import Range
from chaosctl.faults.row import FaultRow
from chaosctl.recording.files.digests import writing
from chaosctl.recording.files.folder import CONTROLS_FILE, write_json
from chaosctl.recording.files.stored_run import read_results
from chaosctl.recording.files.verdict_document import ControlRun, Verdict, VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.search_runs import simulate_once
from chaosctl.search.pool.local import JobFailure
from chaosctl.search.repeats.budget import RepeatBudget, repeat
from chaosctl.support import progress
from chaosctl.support.units import NS_PER_S

MAX_FAULTS = 6
"""Each fault of the file costs one more simulation. A run with more faults is left to `chaosctl shrink`."""


def prove_causes(plan: Plan, folder: Path, rows: list[FaultRow]) -> None:
    """Make the control runs of the simulation of `plan` that is recorded in `folder`, and save their results there.

    `rows` are its faults. Do nothing if the run has not failed, has no faults or too many, or is too long for the
    budget. After a KeyboardInterrupt, nothing is saved.
    """
    verdict, _metrics = read_results(folder)
    if verdict is None or verdict.verdict != Verdict.FAIL:
        return
    names = list(dict.fromkeys(row.name for row in rows if row.phase == "applied"))
    if not 0 < len(names) <= MAX_FAULTS:
        return

    budget = RepeatBudget.of_run(folder)
    all_names = tuple(fault_names(plan.experiment.faults))
    with progress.step("Finding the cause"):
        controls = _control_runs(plan, verdict, rows, [all_names], budget)
        if not controls:
            return
        [without_any] = controls
        results = {*without_any.checks.values(), without_any.threshold} - {None}
        if len(all_names) > 1 and results != {Verdict.FAIL}:
            controls += _control_runs(plan, verdict, rows, [(name,) for name in names], budget)
    with writing(folder, CONTROLS_FILE):
        write_json(folder / CONTROLS_FILE, controls)


def _control_runs(
    plan: Plan,
    verdict: VerdictDocument,
    rows: list[FaultRow],
    omissions: Sequence[tuple[str, ...]],
    budget: RepeatBudget,
) -> list[ControlRun]:
    """Return a control run without each of these groups of faults, or none if the budget does not cover all.

    A part would mislead: beside a proven cause, a report says of every other fault that it only came first.
    """
    if not budget.try_to_spend(len(omissions)):
        return []
    results = list(
        repeat(partial(_control_run, plan.seed, verdict, rows), plan.experiment, omissions, budget.rows_per_run)
    )
    controls = []
    for without, result in zip(omissions, results, strict=True):
        if isinstance(result, JobFailure):  # Such as a bug in the user's code that only this run meets.
            controls.append(_without_results(plan.experiment, without, rows))
        else:
            controls.append(result)
    return controls


def _control_run(
    seed: int, verdict: VerdictDocument, rows: list[FaultRow], original: Experiment, without: tuple[str, ...]
) -> ControlRun:
    """Simulate a run without some faults, and judge what has failed with them. `rows` are those of the failed run."""
    control = _without_results(original, without, rows)
    experiment = original.with_timed_faults(_remaining_faults(original.faults, without, rows))
    run = simulate_once(make_plan(experiment, seed))
    if not run.recording.complete:
        return control

    failed = [name for name, check in verdict.checks.items() if check.result == Verdict.FAIL]
    if not failed:
        results = [threshold.result for threshold in verdict.thresholds]
        missed = experiment.expect.thresholds[results.index(Verdict.FAIL)]
        return structs.replace(control, threshold=_judge(missed, run.recording, rows, experiment.workload.regions))
    # A check that does not apply to the control run, such as one about failovers, has not found the failure.
    checks = run.verdict.checks
    return structs.replace(
        control, checks={name: checks[name].result if name in checks else Verdict.PASS for name in failed}
    )


def _without_results(original: Experiment, without: tuple[str, ...], rows: list[FaultRow]) -> ControlRun:
    return ControlRun(without=without, is_fault_free=not _remaining_faults(original.faults, without, rows))


def _remaining_faults(faults: Sequence[FaultTable], without: Collection[str], rows: list[FaultRow]) -> list[FaultTable]:
    """Return the other faults, with the names that they had. One that followed a removed fault keeps its time."""
    ended_s = {row.name: row.time / NS_PER_S for row in rows if row.phase == "healed"}
    remaining = []
    for name, fault in zip(fault_names(faults), faults, strict=True):
        if name in without:
            continue
        if fault.after is None or fault.after not in without:
            remaining.append(fault.model_copy(update={"name": name}))
        elif fault.after in ended_s:
            origin = Range(ended_s[fault.after], ended_s[fault.after])
            at = origin.plus(fault.at) if fault.at else origin
            remaining.append(fault.model_copy(update={"name": name, "after": None, "at": at}))
    return remaining


def _judge(threshold: Threshold, control: Recording, rows: list[FaultRow], client_regions: Sequence[str]) -> Verdict:
    """Judge a threshold on a control run, in the same interval of time as in the failed run, which had these `rows`."""
    if threshold.phase != "all" or threshold.side:
        control = replace(control, faults=rows)  # The phases and the sides follow from the faults.
    [judged] = judge_thresholds([threshold], measure(control, [threshold.metric]), control, client_regions)
    if judged.value is None:  # There is nothing to measure, such as the time of a failover that did not happen.
        return Verdict.PASS
    return judged.result
