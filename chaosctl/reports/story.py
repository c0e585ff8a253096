"""The opening of every run report: verdict, reasons, system under test, key metrics, and next step.

    ✗ FAIL  two-three  (expected pass)
      linearizable: n4 returned 3 for key 1, but no valid order of the operations allows 3.
      Tested: split-brain (rule none), 5 nodes, simulation, seed 1

It is derived here once, as plain text. The terminal, HTML and Markdown reports only lay it out.

An experiment file states which verdict it expects. One that demonstrates a bug expects "fail", and may name the checks
that must fail (`violates`). So the opening gives both the verdict and whether it was expected.
"""

from collections.abc import Iterator, Sequence

import msgspec

from chaosctl.analysis.history.event_types.runner import StepEnded, StepRepeated
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.findings import CheckResult, ThresholdResult, VerdictDocument
from chaosctl.analysis.history.files.folder import EXPERIMENT_FILE, REPRODUCTION_FILE
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.leadership import overlaps_of
from chaosctl.analysis.verdict.blame import blamed_fault
from chaosctl.analysis.verdict.machine import slowdown_advised
from chaosctl.analysis.verdict.overload import describe_overloads
from chaosctl.analysis.verdict.result import in_report_order
from chaosctl.experiment.system_text import system_text
from chaosctl.reports.causes import likely_causes
from chaosctl.reports.commands import rerun_command, run_argument
from chaosctl.reports.formatting import (
    CLIENT_KINDS,
    as_expected_note,
    first_paragraph,
    format_bound,
    format_bounds,
    format_rounded,
    join_nonempty,
    span_text,
)
from chaosctl.reports.harm import fault_to_blame, lasting_slowness, loss_sentence
from chaosctl.reports.highlights import Highlight, highlights_of
from chaosctl.reports.refusals import undeclared_status_hints
from chaosctl.reports.steps import StepRow, step_headings, step_rows, untested_notes
from chaosctl.reports.summary import threshold_name, time_share_words, unit_of
from chaosctl.reports.unserved import MainReason, main_reason
from chaosctl.support.text import plural, printable
from chaosctl.support.units import NS_PER_S

MAX_REASONS = 3
"""Reasons for an unknown verdict that a report shows; all are in verdict.json."""

NO_CHECK_FAILED = "no check failed"
"""What a report shows for a demonstration whose bug is gone. Its verdict may be "fail", if a threshold demands harm."""


class Story(msgspec.Struct, frozen=True):
    """The opening of one report. All text is printable, but not yet escaped for HTML or Markdown."""

    verdict: str
    """One of pass, fail and unknown, "broken" if the run did not finish, or NO_CHECK_FAILED."""
    name: str
    expectation: str
    """Such as "as expected" or "expected pass"."""
    is_expected: bool
    reasons: tuple[str, ...]
    """Sentences that explain the verdict, the most important first."""
    tested: str
    """The system, the runtime and the seed."""
    description: str
    """The first paragraph of the description in the experiment file."""
    steps: tuple[StepRow, ...]
    """For a stepwise run: headings, then a row per fault. Otherwise empty."""
    not_tried: tuple[str, ...]
    """Sentences about the faults and operations that the run left out."""
    metrics: tuple[Highlight, ...]
    unserved: MainReason | None
    """The main reason why operations were not served, if availability is visibly short."""
    next_command: str
    blamed_step: str = ""
    """The name in `steps` of the one after which the damage appeared."""
    reproduce_command: str = ""
    """Runs the steps up to the one that caused the failure, if `explore` has saved them."""

    @property
    def tone(self) -> str:
        """Return how to colour the verdict: an expected failure is neither good nor bad, an unexpected pass is bad."""
        if self.is_expected:
            return "pass" if self.verdict == "pass" else "expected"
        return "unknown" if self.verdict in ("unknown", NO_CHECK_FAILED) else "fail"

    @property
    def label(self) -> str:
        """Return the verdict as headings show it."""
        return "NO VERDICT" if self.verdict == "broken" else printable(self.verdict.upper())


def story_of(run: StoredRun, report_options: Sequence[str] = ("--html",)) -> Story:
    """Return the opening of a run's report. The next step is `chaosctl report` with `report_options`."""
    verdict = run.verdict
    steps = tuple(step_rows(run.recording))
    is_counterexample = run.recording.info.is_counterexample  # It has neither the faults of its file nor true times.
    reproduction = run.folder / REPRODUCTION_FILE
    return Story(
        verdict="broken" if verdict is None else NO_CHECK_FAILED if _is_fixed(run) else verdict.verdict,
        name=printable(run.recording.info.experiment),
        expectation="interrupted" if run.recording.is_interrupted else _expectation(verdict),
        is_expected=verdict is not None and verdict.as_expected,
        reasons=tuple(_reasons(run)),
        tested=_tested_text(run),
        description="" if is_counterexample else printable(first_paragraph(run.experiment.description)),
        steps=(step_headings(run.recording), *steps) if steps else (),
        not_tried=tuple(untested_notes(run.recording)),
        metrics=() if is_counterexample else tuple(highlights_of(run)),
        unserved=main_reason(run),
        next_command=_next_command(run, report_options),
        blamed_step=_blamed_step(run),
        reproduce_command=rerun_command(reproduction) if reproduction.is_file() else "",
    )


def failed_checks(run: StoredRun) -> dict[str, CheckResult]:
    """Return the checks that failed by name, the most important first."""
    checks = run.verdict.checks if run.verdict is not None else {}
    failed = {name: check for name, check in checks.items() if check.result == "fail"}
    return {name: failed[name] for name in in_report_order(failed, run.experiment.expect.violates)}


def _blamed_step(run: StoredRun) -> str:
    check = next(iter(failed_checks(run).values()), None)
    fault = fault_to_blame(run, check) if check else None
    step_ends = (end for end in events_of(run.recording, StepEnded) if fault and end.time >= fault.start_ns)
    return next((printable(end.fault) for end in step_ends), "")


def _is_fixed(run: StoredRun) -> bool:
    """Return whether the file expects checks to fail, and all of them have passed."""
    verdict = run.verdict
    if verdict is None or verdict.expected != "fail" or verdict.as_expected or verdict.verdict == "unknown":
        return False
    has_doubts = bool(verdict.reasons) or any(check.result != "pass" for check in verdict.checks.values())
    return bool(verdict.checks) and not has_doubts


def _expectation(verdict: VerdictDocument | None) -> str:
    """Return how the verdict compares with what the experiment expects."""
    if verdict is None:
        return "not finished"
    if verdict.as_expected:
        return as_expected_note(verdict.verdict)
    # The verdict can be the expected one and still be wrong: the run failed, but not in the checks that must fail.
    return "not as expected" if verdict.verdict == verdict.expected else f"expected {printable(verdict.expected)}"


def _reasons(run: StoredRun) -> Iterator[str]:
    """Yield the reasons for the verdict, the most important first."""
    verdict = run.verdict
    if verdict is None:
        yield from map(printable, run.recording.notes)
        return

    failed = failed_checks(run)
    not_failed = [name for name in run.experiment.expect.violates if name not in failed]
    if not (run.recording.is_interrupted or _is_fixed(run)):  # They might still have failed.
        yield from _missing_failures(verdict, not_failed)

    match verdict.verdict:
        case _ if _is_fixed(run):
            yield from _why_fixed(run, verdict)
        case "fail":
            yield from _why_failed(run, verdict, list(failed))
        case "unknown":
            yield from _why_unknown(verdict)
        case _:
            yield _pass_summary(verdict)
            yield from _allowed_overlap(run, verdict)
            yield from map(printable, lasting_slowness(run.recording, is_disturbed=bool(verdict.disturbance)))
            for step in events_of(run.recording, StepRepeated):
                yield printable(
                    f"But no node took over in {step.fault}. A standby may still have been catching up, so chaosctl"
                    " waited and repeated that fault, and then one did."
                )
    overload = "" if run.recording.is_interrupted else describe_overloads(run.recording)  # It may have been temporary.
    shown_doubts = verdict.reasons[:MAX_REASONS] if verdict.verdict == "unknown" else []
    if overload and not any(overload in doubt for doubt in shown_doubts):
        yield printable(overload)
    yield from undeclared_status_hints(run.recording)
    yield from map(printable, likely_causes(run))
    info = run.recording.info
    is_explained = bool(info.short_timeouts and info.timeout_advice) and info.timeout_advice in verdict.why
    if info.timeout_warning and not is_explained:
        yield printable(info.timeout_warning)

    # A run is disturbed if a busy machine changed its timing. The reader must learn that, but only once.
    is_mentioned = verdict.why_cites_disturbance or verdict.disturbance in verdict.reasons[:MAX_REASONS]
    if verdict.disturbance and not is_mentioned:
        yield printable(f"Metrics are disturbed: they describe this machine. {verdict.disturbance}")


def _missing_failures(verdict: VerdictDocument, not_failed: list[str]) -> Iterator[str]:
    """Say that the experiment expects a failure which did not happen.

    `not_failed` has the checks that must fail, but passed or stayed unknown. An unknown check is mentioned only if the
    run failed for another reason. Otherwise the reasons for the unknown verdict explain it.
    """
    passed = [name for name in not_failed if verdict.checks[name].result == "pass"]
    if verdict.expected == "fail" and (passed or verdict.verdict == "pass"):
        subject = ", ".join(passed) or "A check"
        yield printable(f"{subject} should have failed, but did not.")
    elif verdict.verdict == "fail" and not_failed:
        name = not_failed[0]
        yield printable(f"{name} should have failed too: {verdict.checks[name].why}")


def _why_fixed(run: StoredRun, verdict: VerdictDocument) -> Iterator[str]:
    expected = ", ".join(run.experiment.expect.violates) or "a check"
    passed = f"All {len(verdict.checks)} checks" if len(verdict.checks) > 1 else "The check"
    yield printable(f"{passed} passed, although the file expects {expected} to fail. So the exit code is 1.")
    if unmet := [threshold for threshold in verdict.thresholds if threshold.result == "fail"]:
        yield " ".join(_unmet_threshold(run, threshold) for threshold in unmet[:MAX_REASONS])
    yield "If the bug is fixed, remove `verdict` and `violates` from [expect], and any threshold that demands harm."


def _why_unknown(verdict: VerdictDocument) -> Iterator[str]:
    reasons = verdict.reasons or [verdict.why]
    yield from map(printable, reasons[:MAX_REASONS])
    more = len(reasons) - MAX_REASONS
    if more > 0:
        yield f"{more} more {plural(more, 'reason')} in verdict.json."


def _why_failed(run: StoredRun, verdict: VerdictDocument, failed: list[str]) -> Iterator[str]:
    """Explain the first failed check or threshold, and name the others."""
    unmet = [threshold for threshold in verdict.thresholds if threshold.result == "fail"]
    if failed:
        check = verdict.checks[failed[0]]
        if loss := loss_sentence(run, check):
            yield printable(loss)
        blames_alike = run.recording.info.pattern or fault_to_blame(run, check) == blamed_fault(check, run.recording)
        yield printable(f"{'Apart from that, ' if loss and not blames_alike else ''}{failed[0]}: {check.why}")
    elif unmet:
        yield _unmet_threshold(run, unmet[0])
        yield from (printable(evidence.text) for evidence in unmet[0].evidence)
    else:
        yield printable(verdict.why)
    names = [*failed, *(f"threshold {threshold.metric}" for threshold in unmet)]
    if others := dict.fromkeys(names[1:]):
        yield printable(f"Also failed: {', '.join(others)}")


def _unmet_threshold(run: StoredRun, threshold: ThresholdResult) -> str:
    unit = unit_of(run, threshold.metric)
    value = join_nonempty(" ", _missed_value(threshold, unit), time_share_words(run, threshold.metric))
    allowed = format_bounds(threshold.min, threshold.max, unit)
    return printable(f"{threshold_name(threshold)} was {value}, but the threshold is {allowed}.")


def _missed_value(threshold: ThresholdResult, unit: str) -> str:
    """Return the value of a missed threshold, in words that cannot seem to meet it after rounding."""
    if threshold.value is None:
        return "no value"
    value = min([threshold.value, *threshold.bounds]) if threshold.is_lower_bound else threshold.value
    rounded = format_rounded(value, unit)
    for bound in (threshold.min, threshold.max):
        if bound is not None and format_rounded(bound, unit) == rounded:
            return f"{'more' if threshold.value > bound else 'less'} than {format_bound(bound, unit)}"
    return f"at least {rounded}" if threshold.is_lower_bound else rounded


def _pass_summary(verdict: VerdictDocument) -> str:
    sentences = []
    if checks := verdict.checks.values():
        passed = sum(check.result == "pass" for check in checks)
        sentences.append(f"{passed} of {len(checks)} {plural(len(checks), 'check')} passed.")
    if thresholds := verdict.thresholds:
        met = sum(threshold.result == "pass" for threshold in thresholds)
        sentences.append(f"{met} of {len(thresholds)} {plural(len(thresholds), 'threshold')} met.")
    return " ".join(sentences)


def _allowed_overlap(run: StoredRun, verdict: VerdictDocument) -> Iterator[str]:
    """Point out that a service which passed had two leaders, because only its owner knows whether that does harm."""
    is_limited = any(threshold.metric == "dual-leader-time" for threshold in verdict.thresholds)
    if "leader-steps-down" in verdict.checks and not is_limited and (overlaps := overlaps_of(run.recording)):
        longest = span_text(max(end_ns - start_ns for start_ns, end_ns, _ in overlaps) / NS_PER_S)
        yield f"But two nodes claimed to lead for up to {longest}. To forbid that, set a threshold on dual-leader-time."


def _tested_text(run: StoredRun) -> str:
    """Return "split-brain (rule none), 5 nodes, pinned clients, simulation, seed 1"."""
    if run.recording.info.is_counterexample:  # Its seed would not repeat it.
        return printable(f"{_system_text(run)}, counterexample of chaosctl verify")
    seed = run.metadata.get("seed", "?")
    clients = CLIENT_KINDS.get(run.recording.info.client_kind, "")
    if rate := run.recording.info.default_rate:  # Under a fault, it may be too much without any sign of an overload.
        clients += f", the default workload.rate of {rate:g}/s"
    return printable(join_nonempty(", ", _system_text(run), clients, _runtime_text(run), f"seed {seed}"))


def _system_text(run: StoredRun) -> str:
    """Name the system under test with its options and size. A known server also gets its version."""
    info = run.recording.info
    versions = run.metadata.get("versions")
    version = versions.get("system", "") if isinstance(versions, dict) else ""
    subject = f"{info.subject} {version}".rstrip()
    return system_text(subject, run.experiment.system.broken, info.shown_options, len(info.nodes))


def _runtime_text(run: StoredRun) -> str:
    """Return "simulation", or "real processes over packets, 4 times slower than real time"."""
    text = str(run.metadata.get("runtime", ""))
    if text == "processes":
        text = "real processes"
    mechanism = run.metadata.get("mechanism")
    if mechanism in ("streams", "packets"):  # How chaosctl intercepted the traffic of a real server.
        text += f" over {mechanism}"
    slowdown = float(run.metadata.get("slowdown") or 1)
    if slowdown > 1:
        text += f", {slowdown:g} times slower than real time"
    return text


def _next_command(run: StoredRun, report_options: Sequence[str]) -> str:
    """Return the command that shows more of the report, or that repeats the run more slowly.

    If a busy machine left the verdict unknown, the report has nothing more to show. A slower run needs less of the
    machine, and may reach a verdict.
    """
    is_undecided = run.verdict is not None and run.verdict.verdict == "unknown" and run.verdict.disturbance
    if is_undecided and run.recording.complete and (factor := slowdown_advised(run.recording)):
        return rerun_command(run.folder / EXPERIMENT_FILE, "--slowdown", f"{factor:g}")
    return " ".join(["chaosctl report", *report_options, run_argument(run)])
