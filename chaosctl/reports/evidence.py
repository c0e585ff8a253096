"""Explain a check that did not pass: the expectation, the evidence, the active fault, and the next step.

A check's evidence is a list of findings, each a sentence that refers to operations, events, messages and faults by ID.
This module looks those rows up and formats them, as plain text for all report formats:

    expected   At most one node leads each term.
    evidence   4.500 s  n1 and n2 led term 1
    fault      partition "split" isolated n1 from 4.000 s to 6.000 s
    next       chaosctl report --transcript --from 0ms --to 4501ms raft

The lines "fault" and "next" need one moment at which things went wrong. We call it decisive, and take the time of the
last finding before the final reads. Those are the reads that clients make after the workload has ended. They come when
no fault is active any more, and only reveal damage that was done earlier.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from operator import attrgetter

import msgspec

from chaosctl.analysis.checks import describe_check
from chaosctl.analysis.checks.linearizability.diagnosis import MAX_SHOWN_VALID_ANSWERS
from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.files.findings import CheckResult, Evidence
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.phases import Phases, end_of_run_ns
from chaosctl.analysis.history.records import EventRow, FaultRow, MessageRow, Operation
from chaosctl.analysis.history.request_flow import first_request
from chaosctl.analysis.verdict.result import in_report_order
from chaosctl.reports.fault_text import affected_nodes, list_active_faults
from chaosctl.reports.formatting import time_text
from chaosctl.reports.lost_messages import LostMessage, find_lost_update, lost_messages
from chaosctl.reports.story import run_argument
from chaosctl.reports.symbols import Symbols
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable, printable_json
from chaosctl.support.units import NS_PER_MS

MAX_FINDINGS = 7
"""Findings shown per check. verdict.json has all of them."""

MAX_ROWS = 10
"""Log rows of one kind shown per finding."""

MAX_MESSAGE_CHARS = 160
MAX_MESSAGE_STEPS = 6
"""A message has a row for being sent, and one for each copy that was delivered or dropped."""


class EvidenceLine(msgspec.Struct, frozen=True):
    """One finding: its formatted time (may be empty), a sentence, and the log rows that support it."""

    time: str
    text: str
    rows: list[str] = msgspec.field(default_factory=list)


class Explanation(msgspec.Struct, frozen=True):
    """The report of a failed or unknown check. Renderers omit empty fields."""

    name: str
    result: str
    why: str
    expected: str
    """What the check demands, or the answers that would have been correct."""
    findings: list[EvidenceLine]
    lost_message: str
    """A dropped message that may have caused the failure."""
    fault: str
    """The faults that were active at the decisive finding."""
    next_command: str
    """The command that shows more."""
    check: CheckResult
    """For the drawings of the HTML report."""

    def rows(self) -> list[str]:
        """Return the log rows of all findings, without duplicates."""
        return list(dict.fromkeys(row for finding in self.findings for row in finding.rows))

    def lines(self) -> Iterator[str]:
        """Yield everything but the name and the reason as plain lines."""
        if self.expected:
            yield f"expected: {self.expected}"
        for finding in self.findings:
            yield f"{finding.time}  {finding.text}".strip()
        if self.lost_message:
            yield f"lost: {self.lost_message}"
        if self.fault:
            yield f"fault: {self.fault}"
        if self.next_command:
            yield f"next: {self.next_command}"


def explain_checks(run: StoredRun, symbols: Symbols) -> list[Explanation]:
    """Explain each check that did not pass, the most important first."""
    checks = run.verdict.checks if run.verdict is not None else {}
    failures = {name: check for name, check in checks.items() if check.result == "fail"}
    failed = in_report_order(failures, run.experiment.expect.violates)
    undecided = [name for name, check in checks.items() if check.result not in ("pass", "fail")]
    names = [*failed, *undecided]
    if not names:
        return []
    lookup = _RowLookup(run, symbols, [finding for name in names for finding in checks[name].evidence])
    return [_explain(run, name, checks[name], lookup) for name in names]


def _explain(run: StoredRun, name: str, check: CheckResult, lookup: "_RowLookup") -> Explanation:
    findings = check.evidence
    if _all_have_times(findings):
        findings = sorted(findings, key=lambda finding: finding.time_ns or 0)
    has_failed = check.result == "fail"
    lost = lookup.lost_update(findings) if has_failed else None
    decisive_ns = _decisive_ns(run, findings)
    transcript_end_ns = max(decisive_ns, lost.sent.time) if lost else decisive_ns

    # The check `effects` follows a request through an application. A worker may still process the request long after
    # the client has its answer. So the faults and the transcript cover the request's whole path, not one moment.
    flow = None
    with suppress(BadInput):  # A damaged log must not hide the verdict.
        flow = first_request(run.recording, check) if name == "effects" and check.evidence else None
    if flow is not None:
        fault = list_active_faults(flow.faults, run.recording.info.nodes, end_of_run_ns(run.recording))
        command = _transcript_command(run, flow.steps[0].start_ns, flow.steps[-1].start_ns)
    else:
        fault = _blamed_faults_text(run, findings, decisive_ns, lost.occurrence if lost else None)
        command = _next_command(run, check, lookup, transcript_end_ns) if has_failed else ""

    return Explanation(
        name=printable(name),
        result=check.result,
        why=printable(check.why),
        expected=_expectation_text(name, check) if has_failed else "",
        findings=[lookup.format_finding(finding) for finding in _abridge(findings)],
        lost_message=lookup.describe_loss(lost) if lost else "",
        fault=fault,
        next_command=command,
        check=check,
    )


def _all_have_times(findings: Sequence[Evidence]) -> bool:
    return all(finding.time_ns is not None for finding in findings)


def _abridge(findings: list[Evidence]) -> list[Evidence]:
    """Keep MAX_FINDINGS findings. If they are in order of time, drop some from the middle, so that the end stays."""
    if len(findings) > MAX_FINDINGS and _all_have_times(findings):
        return findings[: MAX_FINDINGS - 2] + findings[-2:]
    return findings[:MAX_FINDINGS]


def _expectation_text(name: str, check: CheckResult) -> str:
    """Return the answers that would have been correct, or else the first paragraph of the check's docstring."""
    # Only a history that is not linearizable has a contradiction: an operation whose answer fits no valid order.
    if check.contradiction and check.contradiction.instead:
        answers = check.contradiction.instead
        text = " or ".join(answers[:MAX_SHOWN_VALID_ANSWERS])
        if len(answers) > MAX_SHOWN_VALID_ANSWERS:
            text += " or ..."
        return printable(text)

    first_paragraph, _, _ = describe_check(name).partition("\n\n")
    return " ".join(first_paragraph.split())


def _decisive_ns(run: StoredRun, findings: Sequence[Evidence]) -> int:
    """Return the time of the last finding before the final reads, else of the last finding, else 0."""
    times_ns = [finding.time_ns for finding in findings if finding.time_ns is not None]
    before_final_reads = [time_ns for time_ns in times_ns if time_ns < run.recording.info.end_ns]
    return max(before_final_reads or times_ns, default=0)


def _blamed_faults_text(run: StoredRun, findings: Sequence[Evidence], decisive_ns: int, dropped_by: int | None) -> str:
    """Describe the faults that the findings name, else those active at `decisive_ns`, else the last one before it.

    `dropped_by` is the fault occurrence that dropped a relevant message. It counts as named.
    """
    phases = Phases.of(run.recording)
    nodes = run.recording.info.nodes

    named_occurrences = {number for finding in findings for number in finding.faults}
    if dropped_by is not None:
        named_occurrences.add(dropped_by)
    if named_occurrences:
        faults = [fault for fault in phases.faults if fault.row.occurrence in named_occurrences]
        return list_active_faults(faults, nodes, phases.end_ns) if faults else ""

    if not phases.faults or not decisive_ns:
        return ""
    started = [fault for fault in phases.faults if fault.start_ns <= decisive_ns]
    active = [fault for fault in started if fault.end_ns >= decisive_ns]
    if active:
        return list_active_faults(active, nodes, phases.end_ns)
    by_end = sorted(started, key=attrgetter("end_ns"))
    return list_active_faults(by_end[-1:], nodes, phases.end_ns)


def _next_command(run: StoredRun, check: CheckResult, lookup: "_RowLookup", end_ns: int) -> str:
    """Return the command that shows the transcript, the log of the run, from the decisive operation to `end_ns`.

    For a stale read, the transcript starts at the write that it missed. If no finding has a time, `end_ns` is 0. There
    is then no span to show, so the command opens the HTML report.
    """
    if not end_ns:
        return f"chaosctl report --html {run_argument(run)}"
    earlier_findings = [finding for finding in check.evidence if (finding.time_ns or 0) <= end_ns]
    decisive_operations = max(earlier_findings, key=lambda finding: finding.time_ns or 0).operations
    missed = check.contradiction.missed if check.contradiction else None
    begin_ns = lookup.first_invocation_ns(decisive_operations if missed is None else [missed], default=end_ns)
    return _transcript_command(run, begin_ns, end_ns)


def _transcript_command(run: StoredRun, begin_ns: int, end_ns: int) -> str:
    """Return the command that shows a time span, widened to whole milliseconds."""
    begin_ns = max(0, min(begin_ns, end_ns - 1))
    from_ms = begin_ns // NS_PER_MS
    to_ms = end_ns // NS_PER_MS + 1
    return f"chaosctl report --transcript --from {from_ms}ms --to {to_ms}ms {run_argument(run)}"


class _RowLookup:
    """Looks up a run's rows by ID. The logs are large, so only events and messages that the findings name are kept."""

    def __init__(self, run: StoredRun, symbols: Symbols, findings: list[Evidence]) -> None:
        self._run = run
        self._symbols = symbols

        self._call_by_row: dict[int, Call] = {}
        for call in calls_of(run.recording):
            self._call_by_row[call.invoked.index] = call
            self._call_by_row[call.last.index] = call

        self._faults: dict[int, list[FaultRow]] = {}
        for fault in run.recording.faults:
            self._faults.setdefault(fault.occurrence, []).append(fault)

        event_ids = {event_id for finding in findings for event_id in finding.events}
        events = run.recording.events if event_ids else ()
        self._events = {event.id: event for event in events if event.id in event_ids}
        self._messages = _message_rows(run, {message_id for finding in findings for message_id in finding.messages})

    def first_invocation_ns(self, operations: Sequence[int], default: int) -> int:
        """Return when the first of these operations was invoked, or `default` if there is none."""
        return min((call.invoked.time for call in self._calls(operations)), default=default)

    def _calls(self, row_numbers: Iterable[int]) -> list[Call]:
        """Return the call of each row in the history. A damaged run may lack some."""
        return [self._call_by_row[number] for number in row_numbers if number in self._call_by_row]

    @cached_property
    def _lost_messages(self) -> list[LostMessage]:
        return lost_messages(self._run) if self._faults else []

    def lost_update(self, findings: Sequence[Evidence]) -> LostMessage | None:
        """Return a dropped message that carried one of the updates in these findings."""
        calls = self._calls(number for finding in findings for number in finding.operations)
        updates = [call.invoked for call in calls if call.outcome == "ok" and _is_update(call.invoked)]
        if not updates:
            return None
        # We take the last operation of the evidence as the one that noticed that an update was missing.
        return find_lost_update(self._lost_messages, updates, observer=calls[-1].last)

    def describe_loss(self, lost: LostMessage) -> str:
        """Name a lost message and the fault that dropped it."""
        row = lost.sent
        faults = self._faults.get(lost.occurrence)
        fault = f'{faults[0].kind} "{faults[0].name}"' if faults else "a fault"
        message = f'"{row.type}" message from {row.process} to {row.dest} at {time_text(row.time)}'
        return printable(f"{message}, dropped by {fault}")

    def format_finding(self, finding: Evidence) -> EvidenceLine:
        """Format a finding and its rows. The time has its own column."""
        # A finding may name both the invocation and the completion of a call.
        calls = {call.invoked.index: call for call in self._calls(finding.operations)}
        events = [self._events[row_id] for row_id in finding.events if row_id in self._events]
        messages = [self._messages[row_id] for row_id in finding.messages if row_id in self._messages]
        faults = [self._faults[row_id] for row_id in finding.faults if row_id in self._faults]

        rows = _truncate(_operation_text(call, self._symbols) for call in calls.values())
        rows += _truncate(map(_event_text, events))
        rows += _truncate(map(self._message_text, messages))
        rows += _truncate(map(_fault_rows_text, faults))

        time = "" if finding.time_ns is None else time_text(finding.time_ns)
        return EvidenceLine(time, printable(finding.untimed_text or finding.text), rows)

    def _message_text(self, rows: list[MessageRow]) -> str:
        sent = next((row for row in rows if row.status == "sent"), None)
        route = ""
        if sent is not None:
            body = bytes(sent.body).decode("utf-8", "replace")
            route = printable(f" {sent.process} {self._symbols.arrow} {sent.dest} {body}", MAX_MESSAGE_CHARS)

        steps = []
        for row in rows[:MAX_MESSAGE_STEPS]:
            reason = f" ({row.why})" if row.why else ""
            steps.append(f"{row.status} {time_text(row.time)}{reason}")
        return printable(f"message {rows[0].id}:{route} {', '.join(steps)}")


def _is_update(invoked: Operation) -> bool:
    """Return whether an operation writes a value.

    A read is invoked without a value, or with null where its result will be, as in [key, null].
    """
    value = invoked.value
    return value is not None and not invoked.final and not (isinstance(value, list) and None in value)


def _message_rows(run: StoredRun, message_ids: set[int]) -> dict[int, list[MessageRow]]:
    """Read the rows of these messages. If the log is damaged, add a note to the recording and keep what was read."""
    rows: dict[int, list[MessageRow]] = {}
    if not message_ids:
        return rows
    try:
        for row in run.recording.messages():
            if row.id in message_ids:
                rows.setdefault(row.id, []).append(row)
    except BadInput as error:  # A damaged log must not hide the verdict that was reached.
        run.recording.notes.append(str(error.diagnostics[0].what))
    return rows


def _operation_text(call: Call, symbols: Symbols) -> str:
    """Return "operation 4: 0.100 s c1 at n2: read -> ok 7 at 0.104 s"."""
    invoked = call.invoked
    request = f"{time_text(invoked.time)} {invoked.client} at {invoked.node}: {invoked.f}"
    if invoked.value is not None:
        request += f" {printable_json(invoked.value)}"
    return printable(f"operation {invoked.index}: {request} {symbols.arrow} {_answer_text(call.completed)}")


def _answer_text(completed: Operation | None) -> str:
    if completed is None:
        return "no answer"
    text: str = completed.type
    if completed.type == "ok" and completed.value is not None:
        text += f" {printable_json(completed.value)}"
    if completed.error:
        text += f" {printable_json(completed.error)}"
    return f"{text} at {time_text(completed.time)}"


def _event_text(event: EventRow) -> str:
    fields = ", ".join(f"{key} {printable_json(value)}" for key, value in event.fields.items())
    return printable(f"event {event.id}: {time_text(event.time)} {event.node} {event.event} {fields}")


def _fault_rows_text(rows: list[FaultRow]) -> str:
    first = rows[0]
    steps = ", ".join(f"{row.phase} {time_text(row.time)}" for row in rows)
    return printable(f"fault {first.name} ({first.kind}) {affected_nodes(first)}: {steps}")


def _truncate(lines: Iterable[str]) -> list[str]:
    """Keep the first MAX_ROWS lines, and count the rest."""
    all_lines = list(lines)
    if len(all_lines) <= MAX_ROWS:
        return all_lines
    return [*all_lines[:MAX_ROWS], f"and {len(all_lines) - MAX_ROWS} more"]
