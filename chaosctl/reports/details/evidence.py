"""Explain a check that did not pass: the expectation, the evidence, the active fault, and the next step.

A check's evidence is a list of findings, each a sentence with a time. All report formats show the same rows:

    expected   At most one node leads each term.
    evidence   4.500 s  n1 and n2 led term 1
    fault      partition "split" isolated n1 from 4.000 s to 6.000 s
    next       chaosctl report --transcript --from 0ms --to 4501ms raft

The faults are those that the sequence diagram shows. The command prints the log around the last finding. It passes
over the final reads if it can, because those only reveal damage that was done earlier.
"""

from collections.abc import Iterator
from contextlib import suppress

import msgspec

from chaosctl.analysis.checks import describe_check
from chaosctl.analysis.checks.linearizability.diagnosis import MAX_SHOWN_VALID_ANSWERS
from chaosctl.analysis.history.calls import calls_of
from chaosctl.analysis.history.files.findings import CheckResult, Evidence, Verdict
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.phases import end_of_run_ns
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.request_flow import RequestFlow, first_request
from chaosctl.reports.details.harms import distinct_causes, failed_checks
from chaosctl.reports.sequence.excerpt import excerpt_of_failure
from chaosctl.reports.sequence.service import failure_to_draw
from chaosctl.reports.sequence.words import request_words
from chaosctl.reports.wording.commands import run_argument
from chaosctl.reports.wording.fault_text import list_active_faults
from chaosctl.reports.wording.formatting import first_paragraph, join_nonempty, time_text
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_MS

MAX_FINDINGS = 7
"""Findings shown per check. verdict.json has all of them."""

LAST_FINDINGS = 2
"""How many of those are taken from the end, which shows the outcome."""


class Explanation(msgspec.Struct, frozen=True):
    """The report of a failed or unknown check."""

    name: str
    result: str
    why: str
    rows: list[tuple[str, str]]
    """The label and text of "expected", "evidence" and "fault". Of the findings, only the first has the label."""
    next_command: str
    """The command that shows more, if the check failed."""
    check: CheckResult
    """For the drawings of the HTML report."""

    def lines(self) -> Iterator[str]:
        """Yield everything but the name and the reason as plain lines."""
        yield from (join_nonempty(": ", label, text) for label, text in self.rows)
        if self.next_command:
            yield f"next: {self.next_command}"


def explain_checks(run: StoredRun) -> list[Explanation]:
    """Explain each check that did not pass, the most important first."""
    checks = run.verdict.checks if run.verdict is not None else {}
    undecided = [name for name, check in checks.items() if check.result not in ("pass", "fail")]
    failures = [_explain(run, name, check) for name, check in failed_checks(run).items()]
    return [*failures, *_explain_harms(run), *(_explain(run, name, checks[name]) for name in undecided)]


def _explain_harms(run: StoredRun) -> list[Explanation]:
    """Explain lost writes and stale reads if a run has several causes, because a check cites only one example."""
    causes = distinct_causes(run)
    if len(causes) < 2:
        return []
    explanations = []
    for harm, (faults, miss) in causes:
        if miss is None:
            continue
        write, read, _ = miss
        rows = [
            (
                "evidence",
                printable(f'{write.node} acknowledged "{request_words(write)}" at {time_text(write.ended_ns)}'),
            ),
            ("", printable(f"{read.node} answered a read without it at {time_text(read.ended_ns)}")),
            ("fault", list_active_faults(faults, run.recording.info.nodes, end_of_run_ns(run.recording))),
        ]
        command = _transcript_command(run, write.invoked.time, read.ended_ns)
        why = printable(f"In all, {harm.text}. This is the first case after the fault below.")
        explanations.append(
            Explanation(str(harm.counted_as), Verdict.FAIL, why, rows, command, CheckResult(Verdict.FAIL))
        )
    return explanations


def _explain(run: StoredRun, name: str, check: CheckResult) -> Explanation:
    # The check `effects` follows a request through an application. A worker may still process the request long after
    # the client has its answer. So the faults and the transcript cover the request's whole path, not one moment.
    flow = None
    if name == "effects" and check.evidence:
        with suppress(BadInput):  # A damaged log must not hide the verdict.
            flow = first_request(run.recording, check)

    has_failed = check.result == "fail"
    rows = []
    as_drawn = check
    if has_failed:
        rows.append(("expected", _expectation_text(name, check)))
        drawn_name, drawn = failure_to_draw(run, name, check)
        if drawn_name == name:  # The row "fault" must agree with the diagram.
            as_drawn = drawn
    for number, text in enumerate(_finding_texts(check.evidence)):
        rows.append(("evidence" if number == 0 else "", text))
    rows.append(("fault", _faults_text(run.recording, as_drawn, flow)))

    command = ""
    if flow is not None:
        command = _transcript_command(run, flow.steps[0].start_ns, flow.steps[-1].start_ns)
    elif has_failed:
        command = _next_command(run, check)
    filled_rows = [(label, text) for label, text in rows if text]
    return Explanation(printable(name), check.result, printable(check.why), filled_rows, command, check)


def _faults_text(recording: Recording, check: CheckResult, flow: RequestFlow | None) -> str:
    """List the faults to blame, or return "" if nothing ties the evidence to a fault or a time."""
    if not recording.faults or not any(finding.time_ns or finding.faults for finding in check.evidence):
        return ""
    # A check that follows a request may name no fault. Then those on the request's way are to blame.
    faults = flow.faults if flow and not check.evidence[0].faults else excerpt_of_failure(recording, check).faults
    return list_active_faults(faults, recording.info.nodes, end_of_run_ns(recording))


def _finding_texts(findings: list[Evidence]) -> Iterator[str]:
    """Yield at most MAX_FINDINGS findings, in order of time if all have one."""
    if all(finding.time_ns is not None for finding in findings):
        findings = sorted(findings, key=lambda finding: finding.time_ns or 0)
        if len(findings) > MAX_FINDINGS:
            findings = findings[: MAX_FINDINGS - LAST_FINDINGS] + findings[-LAST_FINDINGS:]
    for finding in findings[:MAX_FINDINGS]:
        time = "" if finding.time_ns is None else time_text(finding.time_ns)
        yield join_nonempty("  ", time, printable(finding.untimed_text or finding.text))


def _expectation_text(name: str, check: CheckResult) -> str:
    """Return the answers that would have been correct, or else the first paragraph of the check's docstring."""
    # Only a history that is not linearizable has a contradiction: an operation whose answer fits no valid order.
    if check.contradiction and check.contradiction.instead:
        answers = check.contradiction.instead
        text = " or ".join(answers[:MAX_SHOWN_VALID_ANSWERS])
        if len(answers) > MAX_SHOWN_VALID_ANSWERS:
            text += " or ..."
        return printable(text)

    return first_paragraph(describe_check(name))


def _next_command(run: StoredRun, check: CheckResult) -> str:
    """Return the command for the transcript of the last finding, or without a time for that of the whole run."""
    last = _last_finding(check, run.recording.info.end_ns)
    if last is None or not last.time_ns:
        return f"chaosctl report --transcript {run_argument(run)}"

    # The transcript starts with the operations of that finding. For a stale read, it starts with the missed write.
    cited = set(last.operations)
    if check.contradiction and check.contradiction.missed is not None:
        cited = {check.contradiction.missed}
    starts_ns = []
    for call in calls_of(run.recording):
        if any(row.index in cited for row in call.rows):
            starts_ns.append(call.invoked.time)
    return _transcript_command(run, min(starts_ns, default=last.time_ns), last.time_ns)


def _last_finding(check: CheckResult, final_reads_ns: int) -> Evidence | None:
    """Return the last finding before the final reads, or else the last of all. None if no finding has a time."""
    by_time: dict[int, Evidence] = {}
    for finding in check.evidence:
        if finding.time_ns is not None:
            by_time.setdefault(finding.time_ns, finding)
    if not by_time:
        return None
    earlier_ns = [time_ns for time_ns in by_time if time_ns < final_reads_ns]
    return by_time[max(earlier_ns, default=max(by_time))]


def _transcript_command(run: StoredRun, begin_ns: int, end_ns: int) -> str:
    """Return the command that shows a time span, widened to whole milliseconds."""
    begin_ns = max(0, min(begin_ns, end_ns - 1))
    from_ms = begin_ns // NS_PER_MS
    to_ms = end_ns // NS_PER_MS + 1
    return f"chaosctl report --transcript --from {from_ms}ms --to {to_ms}ms {run_argument(run)}"
