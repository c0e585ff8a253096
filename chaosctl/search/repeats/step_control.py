"""Repeats the step in which the failure of a plan first showed, without the step's fault.

This *control run* starts the system afresh. The failed one has damaged data, and may keep an effect of the fault, such
as an empty pool of connections. So a further violation in it would prove nothing, and it may not even serve.

Only the results are saved, in controls.json. They never change the verdict.
"""

from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from chaosctl.analysis.checks.data_types.records import LIST_MATCHES_READS
from chaosctl.analysis.facts.records.list_gaps import has_too_short_lists
from chaosctl.analysis.facts.run.steps import first_proof
from chaosctl.analysis.findings.gravity import by_gravity
from chaosctl.analysis.findings.onset import Onset, onset_of
from chaosctl.recording.calls import calls_of
from chaosctl.recording.event_types.runner import StepJudged
from chaosctl.recording.events import events_of
from chaosctl.recording.files.digests import writing
from chaosctl.recording.files.folder import CONTROLS_FILE, write_json
from chaosctl.recording.files.verdict_document import ControlRun, Verdict
from chaosctl.recording.recording import Recording
from chaosctl.runner.real_time import Watcher, run_on_processes
from chaosctl.runner.result import RunResult
from chaosctl.runner.subjects.deployment import StepShape
from chaosctl.support.errors import RunError


def with_step_control(
    run: RunResult, watch: Watcher | None = None, notify: Callable[[str], object] = lambda _line: None
) -> RunResult:
    """Make the control run of a plan that has failed unexpectedly, unless it has proven that no fault is needed.

    Return the failed run, which counts as interrupted if the control run was.
    """
    failed = by_gravity(run.verdict.checks)
    if not (failed and run.plan.experiment.has_checkpoints) or run.verdict.as_expected or run.interrupted:
        return run
    onset = onset_of(next(iter(failed.values())), run.recording)
    if onset.needs_no_fault:
        return run

    notify("A check has failed: starting afresh, to see whether it fails without a fault too.")
    without = tuple(dict.fromkeys(fault.row.name for fault in onset.faults))
    control = ControlRun(without=without, is_fault_free=True, checks=dict.fromkeys(failed, Verdict.UNKNOWN))
    assert run.folder is not None, "a run on processes has a folder"
    try:
        with TemporaryDirectory(prefix="control-", dir=run.folder, ignore_cleanup_errors=True) as folder:
            repetition = _repeat(run, _shape_of(onset, run.recording), Path(folder), watch)
            if repetition.interrupted:
                return replace(run, interrupted=True)
            results = {name: _result_without_fault(name, repetition, run.recording) for name in failed}
            control = replace(control, checks=results, requests=len(calls_of(repetition.recording)))
    except RunError as error:
        notify(f"That run could not finish: {error}")
    with writing(run.folder, CONTROLS_FILE):
        write_json(run.folder / CONTROLS_FILE, [control])
    return run


def _shape_of(onset: Onset, recording: Recording) -> StepShape:
    """Return the load of the step in which the violation first showed. It is empty if there is no such step."""
    if not onset.faults:
        return StepShape()
    start_ns = onset.faults[0].start_ns
    end_ns = max(fault.end_ns for fault in onset.faults)
    earlier_ns = [checkpoint.time for checkpoint in events_of(recording, StepJudged) if checkpoint.time <= start_ns]
    began_ns = max(earlier_ns, default=0)
    probes = [call for call in calls_of(recording) if call.invoked.probe and start_ns <= call.sent_ns <= end_ns]
    write_count = sum(call.kind not in recording.info.load.read_only for call in probes)
    return StepShape(lead_ns=start_ns - began_ns, fault_ns=end_ns - start_ns, extra_writes=write_count)


def _repeat(run: RunResult, shape: StepShape, folder: Path, watch: Watcher | None) -> RunResult:
    plan = run.plan.again()
    exhaustible = run.plan.workload.operation_types.exhaustible
    plan.workload.operation_types = plan.workload.operation_types.changed(exhaustible, is_exhaustible=True)
    return run_on_processes(plan, folder, watch, make_driver=lambda deployment, _: deployment.make_control(shape))


def _result_without_fault(name: str, repetition: RunResult, failed: Recording) -> Verdict:
    """Return the result of a check. A failure after the restarts that may follow the final reads does not count."""
    result = repetition.verdict.checks.get(name)
    if result is None:
        return Verdict.UNKNOWN
    if result.result is Verdict.FAIL and not onset_of(result, repetition.recording).needs_no_fault:
        return Verdict.UNKNOWN
    if result.result is Verdict.PASS and not _could_have_shown(name, repetition.recording, failed):
        return Verdict.UNKNOWN
    return result.result


def _could_have_shown(name: str, control: Recording, failed: Recording) -> bool:
    """Return False if another violation has ended the control run before its step, or if it had too few records."""
    proof = first_proof(control)
    if not control.complete or (proof and proof.number == 0):
        return False
    return not (name == LIST_MATCHES_READS and has_too_short_lists(control, failed))
