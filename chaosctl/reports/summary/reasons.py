"""The sentences of a summary, in three lists. The caller must still pass them through `printable`.

- *Reasons* explain a verdict other than an expected pass, and an outage that follows from the design.
- *Doubts* name what can make the result untrue, such as a busy machine. Like reasons, they are on the first screen.
- *Remarks* are only for the full report.
"""

from collections.abc import Iterator

from chaosctl.analysis.checks import DURABILITY
from chaosctl.analysis.checks.liveness.majority_unavailable import single_points_of_failure
from chaosctl.analysis.facts.handovers import failed_handovers
from chaosctl.analysis.facts.leadership import overlaps_of
from chaosctl.analysis.verdict.blame import blamed_fault
from chaosctl.analysis.verdict.losses import main_losses
from chaosctl.analysis.verdict.overload import OVERLOADED, describe_overloads
from chaosctl.faults.wording import name_nodes
from chaosctl.recording.event_types.consensus import CommandRejected
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import CheckResult, ThresholdResult, VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.anomalies import failed_checks, found_anomalies
from chaosctl.reports.details.file_calls import file_call_sentences
from chaosctl.reports.details.loss_sentence import loss_sentence
from chaosctl.reports.details.rejections import rejections_note, undeclared_status_hints
from chaosctl.reports.details.slowness import lasting_slowness
from chaosctl.reports.details.tables import threshold_name, time_share_words, unit_of
from chaosctl.reports.summary.debugging_hints import likely_causes
from chaosctl.reports.summary.design import loss_trade_off, role_on_every_node, why_no_failover
from chaosctl.reports.summary.power_cuts import power_cut_sentences
from chaosctl.reports.summary.rows import number_text
from chaosctl.reports.summary.shutdowns import ignored_signals, repeated_steps
from chaosctl.reports.wording.formatting import (
    CLIENT_KINDS,
    format_limits,
    format_rounded,
    join_nonempty,
    time_text,
)
from chaosctl.support.text import plural

MAX_REASONS = 3
"""How many reasons for an unknown verdict a report shows. verdict.json has them all."""


def reasons_of(run: StoredRun, *, names_checks: bool = True) -> Iterator[str]:
    """Yield why a run has its verdict, the most important first, and then what the user can do.

    A report that lists the failed checks itself passes `names_checks=False`.
    """
    verdict = run.verdict
    if verdict is None:
        yield from run.recording.notes
        return
    if is_fixed(run):
        yield from _why_fixed(run, verdict)
        return

    failed = failed_checks(run)
    # In an interrupted run, the checks that are expected to fail might still have failed later.
    if not run.recording.is_interrupted:
        yield from _missing_failures(verdict, [name for name in run.experiment.expect.violates if name not in failed])
    if verdict.verdict == "fail" and names_checks:
        yield from _why_failed(run, verdict, list(failed))
    elif verdict.verdict == "unknown":
        yield from _why_unknown(verdict)
    if failed:
        yield from file_call_sentences(run)
        yield from power_cut_sentences(run)
        yield from loss_trade_off(run)
    # Below a finding, it would seem to explain the damage.
    if not any(anomaly.check for anomaly in found_anomalies(run)):
        yield from why_no_failover(run.recording)
    yield from _rejected_commands(run.recording)
    if not failed:  # They would distract from the incident of a failed check, and the list of facts has them too.
        yield from _failed_handovers(run.recording)
    yield from likely_causes(run)


def doubts_of(run: StoredRun) -> Iterator[str]:
    """Yield the circumstances that may have distorted the verdict or a number, unless `reasons_of` names them."""
    recording, info, verdict = run.recording, run.recording.info, run.verdict
    if verdict is None:
        return
    if verdict.disturbance and not (verdict.why_cites_disturbance or verdict.disturbance in verdict.reasons):
        yield f"Metrics are disturbed by noise on this machine. {verdict.disturbance}"

    # "unsteady" means that the system did not work even without faults. If an overload did that, the reasons say so.
    reasons_cover_overload = verdict.cause in (OVERLOADED, "unsteady")
    if not reasons_cover_overload and not recording.is_interrupted:
        yield describe_overloads(recording)

    # If timeouts are too short for the network, a lack of progress is unknown, with `timeout_reason` as its reason.
    reasons_name_timeouts = verdict.verdict == "unknown" and info.timing.short_timeouts and info.timing.timeout_reason
    if not reasons_name_timeouts:
        yield info.timing.timeout_warning
    if verdict.verdict == "pass":
        yield from single_points_of_failure(recording)
        yield from lasting_slowness(recording, is_disturbed=bool(verdict.disturbance))
    yield from role_on_every_node(run)
    yield from repeated_steps(recording)
    yield from ignored_signals(recording)
    yield from undeclared_status_hints(recording)


def remarks_of(run: StoredRun) -> Iterator[str]:
    """Yield what is worth knowing, but changes no answer."""
    if clients := CLIENT_KINDS.get(run.recording.info.load.client_kind):
        yield f"The load came from {clients}."
    yield rejections_note(run.recording)
    if run.verdict and run.verdict.verdict == "pass" and "leader-steps-down" in run.verdict.checks:
        is_limited = any(threshold.metric == "dual-leader-time" for threshold in run.verdict.thresholds)
        # This is only a remark, because only the user knows whether two leaders do damage in this system.
        if overlaps_of(run.recording) and not is_limited:
            yield "Two nodes claimed to be leader for a while. To forbid that, set a threshold on dual-leader-time."


def is_fixed(run: StoredRun) -> bool:
    """Return whether the file expects checks to fail, and all of them have passed."""
    verdict = run.verdict
    if verdict is None or verdict.expected != "fail" or verdict.as_expected or verdict.verdict == "unknown":
        return False
    has_open_problems = bool(verdict.reasons) or any(check.result != "pass" for check in verdict.checks.values())
    return bool(verdict.checks) and not has_open_problems


def unmet_threshold(run: StoredRun, threshold: ThresholdResult) -> str:
    """Return a sentence with the measured value and the limits that it has missed."""
    unit = unit_of(run, threshold.metric)
    number = number_text(run, threshold.metric, threshold, at_least="at least")
    if threshold.metric == "availability" and threshold.bounds:
        number = "between {} and {}".format(*(format_rounded(bound, unit) for bound in threshold.bounds))
    value = join_nonempty(" ", number or "no value", time_share_words(run, threshold.metric))
    allowed = format_limits(threshold.min, threshold.max, unit, strict=threshold.strict)
    return f"{threshold_name(threshold)} was {value}, but the threshold is {allowed}."


def _missing_failures(verdict: VerdictDocument, not_failed: list[str]) -> Iterator[str]:
    """Say that the experiment expects a failure which did not happen.

    `not_failed` has the checks that must fail, but passed or stayed unknown. An unknown check is mentioned only if the
    run failed for another reason. Otherwise the reasons for the unknown verdict explain it.
    """
    passed = [name for name in not_failed if verdict.checks[name].result == "pass"]
    if verdict.expected == "fail" and (passed or verdict.verdict == "pass"):
        subject = ", ".join(passed) or "A check"
        yield f"{subject} should have failed, but did not."
    elif verdict.verdict == "fail" and not_failed:
        name = not_failed[0]
        yield f"{name} should have failed too: {verdict.checks[name].why}"


def _rejected_commands(recording: Recording) -> Iterator[str]:
    rejections = events_of(recording, CommandRejected)
    for event in rejections[:MAX_REASONS]:
        yield f'{event.node} rejected the command "{event.command}" at {time_text(event.time)}, because {event.why}.'
    if more := len(rejections[MAX_REASONS:]):
        yield f"Nodes rejected {more} more {plural(more, 'command')}."


def _failed_handovers(recording: Recording) -> Iterator[str]:
    handovers = failed_handovers(recording)
    for time_ns, command, nodes in handovers[:MAX_REASONS]:
        outcome = f'{name_nodes(nodes)} did not become leader after the command "{command}"'
        yield f"The leadership transfer at {time_text(time_ns)} failed: {outcome}."
    if more := len(handovers[MAX_REASONS:]):
        yield f"{more} more {plural(more, 'leadership transfer')} failed."


def _why_fixed(run: StoredRun, verdict: VerdictDocument) -> Iterator[str]:
    expected = ", ".join(run.experiment.expect.violates) or "a check"
    passed = f"All {len(verdict.checks)} checks" if len(verdict.checks) > 1 else "The check"
    yield f"{passed} passed, although the file expects {expected} to fail. So the exit code is 1."
    if unmet := [threshold for threshold in verdict.thresholds if threshold.result == "fail"]:
        yield " ".join(unmet_threshold(run, threshold) for threshold in unmet[:MAX_REASONS])
    yield "If the bug is fixed, remove `verdict` and `violates` from [expect], and any threshold that relies on it."


def _why_unknown(verdict: VerdictDocument) -> Iterator[str]:
    reasons = verdict.reasons or [verdict.why]
    yield from reasons[:MAX_REASONS]
    more = len(reasons) - MAX_REASONS
    if more > 0:
        yield f"{more} more {plural(more, 'reason')} in verdict.json."


def _why_failed(run: StoredRun, verdict: VerdictDocument, failed: list[str]) -> Iterator[str]:
    """Explain the first failed check or threshold, and name the others.

    If a check has failed for lost writes, we tell of the loss first, even if the first failed check is another one.
    """
    unmet = [threshold for threshold in verdict.thresholds if threshold.result == "fail"]
    if failed:
        yield from _why_check_failed(run, failed[0], verdict.checks[failed[0]])
    elif unmet:
        yield unmet_threshold(run, unmet[0])
        yield from (evidence.text for evidence in unmet[0].evidence)
    else:
        yield verdict.why
    names = [*failed, *(f"threshold {threshold.metric}" for threshold in unmet)]
    if len(names) > 1:
        others = dict.fromkeys(names[1:])
        yield f"Also failed: {', '.join(others)}"


def _why_check_failed(run: StoredRun, name: str, check: CheckResult) -> Iterator[str]:
    is_loss_forbidden = any(anomaly.check and anomaly.counted_as == "lost-writes" for anomaly in found_anomalies(run))
    loss = loss_sentence(run) if is_loss_forbidden else ""
    if loss and name == DURABILITY:
        yield f"{name}: {loss}"
    elif not loss or check.tells_loss:
        yield f"{name}: {check.why}"
    elif _blames_another_fault(check, run.recording):
        yield from (loss, f"Also failed, with another cause: {name}: {check.why}")
    else:
        yield from (loss, f"{name}: {check.why}")


def _blames_another_fault(check: CheckResult, recording: Recording) -> bool:
    """Return whether a check blames a fault that cannot have caused the first loss of writes."""
    blamed = blamed_fault(check, recording)
    losses = main_losses(recording)
    return bool(blamed and losses) and blamed not in losses[0].candidates
