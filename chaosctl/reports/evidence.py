"""Explain a check that did not pass: the expectation, the evidence, the active fault, and the next step.

Checks refer to operations, events, messages and faults by ID. This module looks them up and formats them.

A finding is one `Evidence` of a check. The decisive finding is the last one before the final reads: those only reveal
damage that was done earlier.
"""

import inspect
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from operator import attrgetter

import msgspec

from chaosctl.checkers import CHECKS, load
from chaosctl.checkers.linearizable_evidence import MAX_EXPECTED_ANSWERS
from chaosctl.errors import BadInput
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.findings import CheckResult, Evidence
from chaosctl.history.folder import StoredRun
from chaosctl.history.phases import Phases, end_of
from chaosctl.history.records import Event, FaultRow, MessageRow, Operation
from chaosctl.history.request_flow import failed_request
from chaosctl.reports.fault_text import affected_nodes, fault_line
from chaosctl.reports.lost_messages import LostMessage, lost_message, lost_messages
from chaosctl.reports.story import run_argument
from chaosctl.reports.symbols import Symbols
from chaosctl.reports.words import time_text
from chaosctl.text import printable, printable_json
from chaosctl.verdict.result import in_report_order

MAX_STEPS = 7
"""Findings shown per check. verdict.json has all of them."""

MAX_ROWS = 10
"""Log rows of one kind shown per finding."""


class Step(msgspec.Struct, frozen=True):
    """One finding: its formatted time (may be empty), a sentence, and the log rows that support it."""

    time: str
    text: str
    rows: list[str] = msgspec.field(default_factory=list)


class Explanation(msgspec.Struct, frozen=True):
    """The report of a failed or unknown check. Renderers omit empty fields."""

    name: str
    valid: str
    why: str
    expected: str
    steps: list[Step]
    lost: str
    """A dropped message that may have caused the failure."""
    fault: str
    next: str
    """The command that shows more."""
    decisive_ns: int
    """The time of the last finding before the final reads, or 0 if no finding has a time."""
    result: CheckResult

    def rows(self) -> list[str]:
        """Return the log rows of all steps, without duplicates."""
        return list(dict.fromkeys(row for step in self.steps for row in step.rows))

    def lines(self) -> Iterator[str]:
        """Yield everything but the name and the reason as plain lines."""
        if self.expected:
            yield f"expected: {self.expected}"
        for step in self.steps:
            yield f"{step.time}  {step.text}".strip()
        if self.lost:
            yield f"lost: {self.lost}"
        if self.fault:
            yield f"fault: {self.fault}"
        if self.next:
            yield f"next: {self.next}"


def evidence(run: StoredRun, symbols: Symbols) -> list[Explanation]:
    """Explain each check that did not pass, the most important first."""
    checks = run.verdict.checks if run.verdict is not None else {}
    failures = {name: check for name, check in checks.items() if check.valid == "fail"}
    failed = in_report_order(failures, run.experiment.expect.violates)
    names = [*failed, *(name for name, check in checks.items() if check.valid not in ("pass", "fail"))]
    if not names:
        return []
    index = _RowIndex(run, symbols, [finding for name in names for finding in checks[name].evidence])
    return [_explain(run, name, checks[name], index) for name in names]


def _explain(run: StoredRun, name: str, check: CheckResult, index: "_RowIndex") -> Explanation:
    findings = check.evidence
    if all(finding.time_ns is not None for finding in findings):
        findings = sorted(findings, key=lambda finding: finding.time_ns or 0)
    has_failed = check.valid == "fail"
    lost = index.lost(findings) if has_failed else None
    last_ns = _decisive_ns(run, findings)
    transcript_end_ns = max(last_ns, lost.sent.time) if lost else last_ns
    if name == "effects" and (flow := failed_request(run)):  # A request goes on after the client has its answer.
        fault = fault_line(flow.faults, run.recording.info.nodes, end_of(run.recording))
        command = _transcript_command(run, flow.steps[0].start_ns, flow.steps[-1].start_ns)
    else:
        fault = _active_faults(run, findings, last_ns, lost.occurrence if lost else None)
        command = _next_command(run, check, index, transcript_end_ns) if has_failed else ""
    return Explanation(
        name=printable(name),
        valid=check.valid,
        why=printable(check.why),
        expected=_expected(name, check) if has_failed else "",
        steps=[index.step(finding) for finding in _abridged(findings)],
        lost=index.lost_text(lost.sent, lost.occurrence) if lost else "",
        fault=fault,
        next=command,
        decisive_ns=last_ns,
        result=check,
    )


def _abridged(findings: list[Evidence]) -> list[Evidence]:
    """Keep MAX_STEPS findings. A sequence in time keeps its end, which says more than its middle."""
    if len(findings) > MAX_STEPS and all(finding.time_ns is not None for finding in findings):
        return findings[: MAX_STEPS - 2] + findings[-2:]
    return findings[:MAX_STEPS]


def _expected(name: str, check: CheckResult) -> str:
    """Return the answers that would have been correct, or else the first paragraph of the check's docstring."""
    if check.contradiction and check.contradiction.instead:
        answers = check.contradiction.instead
        text = " or ".join(answers[:MAX_EXPECTED_ANSWERS])
        if len(answers) > MAX_EXPECTED_ANSWERS:
            text += " or ..."
        return printable(text)

    if name not in CHECKS:
        return ""
    docstring = inspect.getdoc(type(load(name))) or ""
    first_paragraph, _, _ = docstring.partition("\n\n")
    return " ".join(first_paragraph.split())


def _decisive_ns(run: StoredRun, findings: Sequence[Evidence]) -> int:
    times_ns = [finding.time_ns for finding in findings if finding.time_ns is not None]
    before_final_reads = [time_ns for time_ns in times_ns if time_ns < run.recording.info.end_ns]
    return max(before_final_reads or times_ns, default=0)


def _active_faults(run: StoredRun, findings: Sequence[Evidence], last_ns: int, dropped_by: int | None) -> str:
    """Describe the faults that the findings name, else those active at `last_ns`, else the last one before it.

    `dropped_by` is the fault occurrence that dropped a relevant message. It counts as named.
    """
    phases = Phases.of(run.recording)
    nodes = run.recording.info.nodes

    named = {number for finding in findings for number in finding.faults}
    if dropped_by is not None:
        named.add(dropped_by)
    if named:
        faults = [fault for fault in phases.occurrences if fault.row.occurrence in named]
        return fault_line(faults, nodes, phases.end_ns) if faults else ""

    if not phases.occurrences or not last_ns:
        return ""
    begun = [fault for fault in phases.occurrences if fault.start_ns <= last_ns]
    active = [fault for fault in begun if fault.end_ns >= last_ns]
    ended_last = sorted(begun, key=attrgetter("end_ns"))[-1:]
    return fault_line(active or ended_last, nodes, phases.end_ns)


def _next_command(run: StoredRun, check: CheckResult, index: "_RowIndex", last_ns: int) -> str:
    """Return the command that shows the transcript from the decisive operation to `last_ns`.

    For a stale read, the transcript starts at the write that it missed.
    """
    if not last_ns:
        return f"chaosctl report --html {run_argument(run)}"
    timed = [finding for finding in check.evidence if (finding.time_ns or 0) <= last_ns]
    decisive = max(timed, key=lambda finding: finding.time_ns or 0).operations
    missed = check.contradiction.missed if check.contradiction else None
    begin_ns = index.begin_ns(decisive if missed is None else [missed], last_ns)
    return _transcript_command(run, begin_ns, last_ns)


def _transcript_command(run: StoredRun, begin_ns: int, last_ns: int) -> str:
    """Return the command that shows a time span, widened to whole milliseconds."""
    begin_ns = max(0, min(begin_ns, last_ns - 1))
    from_ms = begin_ns // 1_000_000
    to_ms = last_ns // 1_000_000 + 1
    return f"chaosctl report --transcript --from {from_ms}ms --to {to_ms}ms {run_argument(run)}"


class _RowIndex:
    """Looks up a run's rows by ID. The logs are large, so only events and messages that the findings name are kept."""

    def __init__(self, run: StoredRun, symbols: Symbols, findings: list[Evidence]) -> None:
        self._symbols = symbols
        self._operations = {row.index: call for call in calls_of(run.recording) for row in (call.invoked, call.last)}
        named = {event_id for finding in findings for event_id in finding.events}
        self._events = {event.id: event for event in run.recording.events if event.id in named} if named else {}
        self._faults: dict[int, list[FaultRow]] = {}
        for fault in run.recording.faults:
            self._faults.setdefault(fault.occurrence, []).append(fault)
        self._messages = _message_rows(run, {number for finding in findings for number in finding.messages})
        self._run = run

    def begin_ns(self, operations: Sequence[int], default: int) -> int:
        """Return when the first of these operations was invoked, or `default` if there is none."""
        return min((call.invoked.time for call in self._calls(operations)), default=default)

    def _calls(self, indexes: Iterable[int]) -> list[Call]:
        """Return the call of each row in the history. A damaged run may lack some."""
        return [self._operations[index] for index in indexes if index in self._operations]

    @cached_property
    def _lost(self) -> list[LostMessage]:
        return lost_messages(self._run) if self._faults else []

    def lost(self, findings: Sequence[Evidence]) -> LostMessage | None:
        """Return a dropped message that carried one of the updates in these findings."""
        calls = self._calls(index for finding in findings for index in finding.operations)
        updates = [call.invoked for call in calls if call.outcome == "ok" and _is_update(call.invoked)]
        return lost_message(self._lost, updates, calls[-1].last) if updates else None

    def lost_text(self, row: MessageRow, occurrence: int) -> str:
        faults = self._faults.get(occurrence)
        fault = f'{faults[0].kind} "{faults[0].name}"' if faults else "a fault"
        message = f'"{row.type}" message from {row.process} to {row.dest} at {time_text(row.time)}'
        return printable(f"{message}, dropped by {fault}")

    def step(self, finding: Evidence) -> Step:
        """Format a finding and its rows. The time has its own column."""
        # A finding may name both the invocation and the completion of a call.
        calls = {call.invoked.index: call for call in self._calls(finding.operations)}
        events = [self._events[key] for key in finding.events if key in self._events]
        messages = [self._messages[key] for key in finding.messages if key in self._messages]
        faults = [self._faults[key] for key in finding.faults if key in self._faults]

        rows = _truncate(_operation_text(call, self._symbols) for call in calls.values())
        rows += _truncate(map(_event_text, events))
        rows += _truncate(map(self._message_text, messages))
        rows += _truncate(map(_fault_text, faults))

        time = "" if finding.time_ns is None else time_text(finding.time_ns)
        return Step(time, printable(finding.untimed_text or finding.text), rows)

    def _message_text(self, rows: list[MessageRow]) -> str:
        sent = next((row for row in rows if row.status == "sent"), None)
        route = ""
        if sent is not None:
            body = bytes(sent.body).decode("utf-8", "replace")
            route = printable(f" {sent.process} {self._symbols.arrow} {sent.dest} {body}", 160)
        steps = [f"{row.status} {time_text(row.time)}" + (f" ({row.why})" if row.why else "") for row in rows[:6]]
        return printable(f"message {rows[0].id}:{route} {', '.join(steps)}")


def _is_update(invoked: Operation) -> bool:
    """Return whether an operation writes a value. Reads have no value, or null in its place."""
    value = invoked.value
    return value is not None and not invoked.final and not (isinstance(value, list) and None in value)


def _message_rows(run: StoredRun, wanted: set[int]) -> dict[int, list[MessageRow]]:
    rows: dict[int, list[MessageRow]] = {}
    if not wanted:
        return rows
    try:
        for row in run.recording.messages():
            if row.id in wanted:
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


def _event_text(event: Event) -> str:
    fields = ", ".join(f"{key} {printable_json(value)}" for key, value in event.fields.items())
    return printable(f"event {event.id}: {time_text(event.time)} {event.node} {event.event} {fields}")


def _fault_text(rows: list[FaultRow]) -> str:
    first = rows[0]
    steps = ", ".join(f"{row.phase} {time_text(row.time)}" for row in rows)
    return printable(f"fault {first.name} ({first.kind}) {affected_nodes(first)}: {steps}")


def _truncate(lines: Iterable[str]) -> list[str]:
    """Keep the first MAX_ROWS lines, and count the rest."""
    shown = list(lines)
    more = len(shown) - MAX_ROWS
    return [*shown[:MAX_ROWS], f"and {more} more"] if more > 0 else shown
