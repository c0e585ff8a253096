"""Explain a check that did not pass: the expectation, the evidence, the active fault, and the next step.

A check supports its result with a list of facts. Each *fact* is an `Evidence` object: a sentence, usually with a time.
All report formats show the same rows:

    expected   At most one node leads each term.
    evidence   4.500 s  n1 and n2 led term 1
    fault      partition "split" isolated n1 from 4.000 s to 6.000 s
    next       chaosctl report --transcript --from 0ms --to 4501ms raft

The row "fault" lists the same faults as the sequence diagram. The command in the row "next" prints the log around the
last fact. It prefers a fact from before the run's final reads, because those reads only reveal earlier damage.
"""

from collections.abc import Iterator, Sequence

import msgspec

from chaosctl.analysis.checks import describe_check
from chaosctl.analysis.checks.linearizability.diagnosis import MAX_SHOWN_VALID_ANSWERS
from chaosctl.analysis.facts.phases import FaultPeriod, end_of_run_ns
from chaosctl.analysis.facts.request_flow import RequestFlow, first_request
from chaosctl.recording.calls import calls_of
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import CheckResult, Evidence, Verdict
from chaosctl.reports.details.anomalies import distinct_causes, failed_checks
from chaosctl.reports.details.blame import Acquittal, blame_of
from chaosctl.reports.sequence.excerpt.scope import scope_of_failure
from chaosctl.reports.sequence.service import with_last_failure
from chaosctl.reports.sequence.words import request_words
from chaosctl.reports.wording.commands import run_argument
from chaosctl.reports.wording.fault_text import list_active_faults
from chaosctl.reports.wording.formatting import first_paragraph, join_nonempty, time_text
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_MS

MAX_FACTS = 7
"""How many facts are shown per check. verdict.json has all of them."""

LAST_FACTS = 2
"""How many of the shown facts are taken from the end of a longer list, because the end shows the outcome."""

MAX_TRANSCRIPT_NS = 500 * NS_PER_MS
"""The suggested transcript goes back this far to include a cited event. Under load, a longer one is unreadable."""


class Explanation(msgspec.Struct, frozen=True):
    """The report of a failed or unknown check."""

    name: str
    result: str
    why: str
    rows: list[tuple[str, str]]
    """The label and the text of each row. Each fact has a row, but only the first fact has the label "evidence"."""
    next_command: str
    """The command that shows more, if the check failed."""
    check: CheckResult
    """The whole result of the check, from which the HTML report makes its drawings."""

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
    return [*failures, *_explain_anomalies(run), *(_explain(run, name, checks[name]) for name in undecided)]


def fact_texts(facts: list[Evidence]) -> Iterator[str]:
    """Yield at most MAX_FACTS facts, in order of time if every fact has a time."""
    if all(fact.time_ns is not None for fact in facts):
        facts = sorted(facts, key=lambda fact: fact.time_ns or 0)
        if len(facts) > MAX_FACTS:
            facts = facts[: MAX_FACTS - LAST_FACTS] + facts[-LAST_FACTS:]
    for fact in facts[:MAX_FACTS]:
        time = "" if fact.time_ns is None else time_text(fact.time_ns)
        yield join_nonempty("  ", time, printable(fact.untimed_text or fact.text))


def _explain_anomalies(run: StoredRun) -> list[Explanation]:
    """Return an extra explanation for each cause of lost writes or stale reads, if the run has several causes.

    A check cites only one example. If a crash and a later partition have both lost writes, that example would show
    only one of the two faults.
    """
    causes = distinct_causes(run)
    if len(causes) < 2:
        return []
    explanations = []
    for anomaly, cause in causes:
        # A miss is an acknowledged write, and a later read that lacks it. Any other anomaly is explained by its own
        # check.
        if cause.miss is None:
            continue
        write, read = cause.miss.write, cause.miss.read
        rows = [
            (
                "evidence",
                printable(f'{write.node} acknowledged "{request_words(write)}" at {time_text(write.ended_ns)}'),
            ),
            ("", printable(f"{read.node} served a read without it at {time_text(read.ended_ns)}")),
            ("fault", _list_faults(cause.faults, run)),
        ]
        command = _transcript_command(run, write.invoked.time, read.ended_ns)
        why = printable(f"In total, {anomaly.text}. This is the first case after the fault below.")
        explanations.append(
            Explanation(str(anomaly.counted_as), Verdict.FAIL, why, rows, command, CheckResult(Verdict.FAIL))
        )
    return explanations


def _explain(run: StoredRun, name: str, check: CheckResult) -> Explanation:
    flow = _cited_request_flow(run, name, check)
    has_failed = check.result == "fail"

    rows = []
    if has_failed:
        rows.append(("expected", _expectation_text(name, check)))
    for number, text in enumerate(fact_texts(check.evidence)):
        rows.append(("evidence" if number == 0 else "", text))
    as_drawn = with_last_failure(run.recording, check) if has_failed else check
    rows.append(("fault", _faults_text(run, as_drawn, flow)))
    filled_rows = [(label, text) for label, text in rows if text]

    command = ""
    if flow is not None:
        command = _transcript_command(run, flow.steps[0].start_ns, flow.steps[-1].start_ns)
    elif has_failed:
        command = _next_command(run, check)
    return Explanation(printable(name), check.result, printable(check.why), filled_rows, command, check)


def _cited_request_flow(run: StoredRun, name: str, check: CheckResult) -> RequestFlow | None:
    """Return the path through the application of the request that the check `effects` cites. Other checks get None.

    A worker may still process a request long after the client has its answer. So for this check, the faults and the
    transcript cover the request's whole path, and not just one moment.
    """
    if name != "effects" or not check.evidence:
        return None
    try:
        return first_request(run.recording, check)
    except BadInput:  # A damaged log must not hide the verdict.
        return None


def _faults_text(run: StoredRun, check: CheckResult, flow: RequestFlow | None) -> str:
    """List the faults around the evidence, or return "" if nothing ties the evidence to a fault or a time."""
    recording = run.recording
    if not recording.faults or not any(fact.time_ns or fact.faults for fact in check.evidence):
        return ""
    if flow and not check.evidence[0].faults:
        # The check cites a request but names no fault, so blame the faults that the request met on its path.
        return _list_faults(flow.faults, run)
    return _list_faults(scope_of_failure(recording, check).faults, run)


def _list_faults(faults: Sequence[FaultPeriod], run: StoredRun) -> str:
    text = list_active_faults(faults, run.recording.info.nodes, end_of_run_ns(run.recording))
    blame = blame_of(run)
    if not any(fault in blame.earlier for fault in faults):
        return text
    if blame.acquittal is Acquittal.NONE:
        return f"{text} (cause not proven)"
    return f"{text} (active, but not necessarily the cause)"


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
    """Return the command that prints the log around the last fact, or the whole log if no fact has a time."""
    last = _last_fact(check, run.recording.info.end_ns)
    if last is None or not last.time_ns:
        return f"chaosctl report --transcript {run_argument(run)}"

    # The transcript starts with the operations of that fact. For a stale read, it starts with the missed write.
    cited = set(last.operations)
    if check.contradiction and check.contradiction.missed is not None:
        cited = {check.contradiction.missed}
    starts_ns = []
    for call in calls_of(run.recording):
        if any(row.index in cited for row in call.rows):
            starts_ns.append(call.invoked.time)
    for fact in check.evidence:  # Of two commits, for example, the first one belongs to the incident too.
        if fact.events and fact.time_ns and last.time_ns - fact.time_ns <= MAX_TRANSCRIPT_NS:
            starts_ns.append(fact.time_ns)
    return _transcript_command(run, min(starts_ns, default=last.time_ns), last.time_ns)


def _last_fact(check: CheckResult, final_reads_ns: int) -> Evidence | None:
    """Return the last fact before the final reads, or else the last of all. None if no fact has a time."""
    by_time: dict[int, Evidence] = {}
    for fact in check.evidence:
        if fact.time_ns is not None:
            by_time.setdefault(fact.time_ns, fact)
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
