"""Why a check did not pass: what it expects, what was seen, which fault was active, and what to look at next."""

import inspect
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from operator import attrgetter
from typing import Any

import msgspec

from chaosctl.checkers import CHECKS, load
from chaosctl.checkers.linearizable import MOST_EXPECTED
from chaosctl.errors import BadInput
from chaosctl.history.calls import calls_of
from chaosctl.history.findings import CheckResult, Contradiction, Evidence
from chaosctl.history.folder import StoredRun
from chaosctl.history.phases import Phases
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event, FaultRow, MessageRow, Operation
from chaosctl.reports.fault_text import fault_line
from chaosctl.reports.lost_messages import lost_message, lost_messages
from chaosctl.reports.story import run_argument
from chaosctl.reports.symbols import Symbols
from chaosctl.reports.words import time_text
from chaosctl.text import printable, value_text
from chaosctl.verdict.result import in_report_order

MOST_STEPS = 7
"""Findings that are shown of one check: the first ones and the last two; all of them are in verdict.json."""

MOST_ROWS = 10
"""Rows of one kind that are shown of one finding; all are named in verdict.json."""


class Step(msgspec.Struct, frozen=True):
    """One thing that was seen: when (empty where it has no time), a sentence, and a line for each row it rests on."""

    time: str
    text: str
    rows: list[str] = msgspec.field(default_factory=list)


class Explanation(msgspec.Struct, frozen=True):
    """A check that failed or is unknown. Empty texts have no line in a report.

    `decisive_ns` is when the last thing was seen in the run proper, not in its final reads (0: nothing has a time).
    """

    name: str
    valid: str
    why: str
    expected: str
    steps: list[Step]
    lost: str
    fault: str
    next: str
    decisive_ns: int
    result: CheckResult

    def rows(self) -> list[str]:
        """Return the rows of the logs that the steps rest on, each once."""
        return list(dict.fromkeys(row for step in self.steps for row in step.rows))

    def lines(self) -> Iterator[str]:
        """Yield all but the name and the reason as lines, for files that have no tables."""
        yield from [f"expected: {self.expected}"] if self.expected else []
        for step in self.steps:
            yield f"{step.time}  {step.text}".strip()
        yield from [f"lost: {self.lost}"] if self.lost else []
        yield from [f"fault: {self.fault}"] if self.fault else []
        yield from [f"next: {self.next}"] if self.next else []


def evidence(run: StoredRun, symbols: Symbols) -> list[Explanation]:
    """Return what there is to say of every check that did not pass, the most telling first."""
    checks = run.verdict.checks if run.verdict is not None else {}
    failed = in_report_order({n: c for n, c in checks.items() if c.valid == "fail"}, run.experiment.expect.violates)
    names = [*failed, *(name for name, check in checks.items() if check.valid not in ("pass", "fail"))]
    archive = _Archive(run, symbols, [finding for name in names for finding in checks[name].evidence])
    return [_of_check(run, name, checks[name], archive) for name in names]


def _of_check(run: StoredRun, name: str, check: CheckResult, archive: "_Archive") -> Explanation:
    found = check.evidence
    if all(finding.time_ns is not None for finding in found):
        found = sorted(found, key=lambda finding: finding.time_ns or 0)
    found = [finding for finding in found if finding.text not in check.why]
    shown = found[:MOST_STEPS]
    if len(found) > MOST_STEPS and all(finding.time_ns is not None for finding in found):
        shown = [*found[: MOST_STEPS - 2], *found[-2:]]  # How it ended says more than what came in between.
    lost = archive.lost(found) if check.valid == "fail" else None
    last_ns = _decisive_ns(run, found)
    return Explanation(
        name=printable(name),
        valid=check.valid,
        why=printable(check.why),
        expected=_expected(name, check) if check.valid == "fail" else "",
        steps=[archive.step(finding) for finding in shown],
        lost=archive.lost_text(*lost) if lost else "",
        fault=_fault(run, found, last_ns, lost[1] if lost else None),
        next=_next(run, check, archive, max(last_ns, lost[0].time) if lost else last_ns)
        if check.valid == "fail"
        else "",
        decisive_ns=last_ns,
        result=check,
    )


def _expected(name: str, check: CheckResult) -> str:
    """Return the answers that would have been right, or else the first sentence that `chaosctl list` has of a check."""
    if check.contradiction and (instead := check.contradiction.instead):
        return printable(" or ".join(instead[:MOST_EXPECTED]) + (" or ..." if len(instead) > MOST_EXPECTED else ""))
    text = inspect.getdoc(type(load(name))) if name in CHECKS else ""
    return " ".join((text or "").split("\n\n")[0].split())


def _decisive_ns(run: StoredRun, found: Sequence[Evidence]) -> int:
    """Return the time of the last finding of the run proper, not of its final reads; 0 where none has a time."""
    times = sorted(finding.time_ns for finding in found if finding.time_ns is not None)
    return max((time_ns for time_ns in times if time_ns < run.recording.declared.end_ns), default=max(times, default=0))


def _fault(run: StoredRun, found: Sequence[Evidence], last_ns: int, dropped_by: int | None) -> str:
    """Return the faults that the findings name, or else those that were active at the last one, or the last before."""
    phases = Phases.of(run.recording)
    named = {number for finding in found for number in finding.faults} | ({dropped_by} - {None})
    if not phases.occurrences or not (last_ns or named):
        return ""
    active = [one for one in phases.occurrences if one.row.occurrence in named]
    if named and not active:
        return ""
    begun = [one for one in phases.occurrences if one.start_ns <= last_ns]
    active = active or [one for one in begun if one.end_ns >= last_ns] or sorted(begun, key=attrgetter("end_ns"))[-1:]
    return fault_line(active, run.recording.declared.nodes, phases.end_ns)


def _next(run: StoredRun, check: CheckResult, archive: "_Archive", last_ns: int) -> str:
    """Return the command that shows the messages of the last finding of the run proper, up to `last_ns`.

    Of a read that missed a write they begin with that write.
    """
    if not last_ns:
        return f"chaosctl report --html {run_argument(run)}"
    timed = [finding for finding in check.evidence if (finding.time_ns or 0) <= last_ns]
    decisive = max(timed, key=lambda finding: finding.time_ns or 0).operations
    missed = check.contradiction.missed if check.contradiction else None
    begin_ns = archive.begin_ns(decisive if missed is None else [missed], last_ns)
    begin_ms = max(0, min(last_ns - 1, begin_ns) // 1_000_000)
    return f"chaosctl report --transcript --from {begin_ms}ms --to {last_ns // 1_000_000 + 1}ms {run_argument(run)}"


class _Archive:
    """The rows of a run by what findings call them; of messages only those that are wanted."""

    def __init__(self, run: StoredRun, symbols: Symbols, findings: list[Evidence]) -> None:
        self._symbols = symbols
        calls = [call[:2] for call in calls_of(run.recording)]
        self._operations = {row.index: call for call in calls for row in call if row is not None}
        self._events = {event.id: event for event in run.recording.events if event.id}
        self._faults: dict[int, list[FaultRow]] = {}
        for fault in run.recording.faults:
            self._faults.setdefault(fault.occurrence, []).append(fault)
        self._messages = _fates(run, {number for finding in findings for number in finding.messages})
        self._run = run

    def begin_ns(self, operations: Sequence[int], default: int) -> int:
        """Return when the first of these operations was invoked; of none, the default."""
        return min((self._operations[i][0].time for i in operations if i in self._operations), default=default)

    @cached_property
    def _lost(self) -> list[tuple[MessageRow, set[Any], int]]:
        return lost_messages(self._run) if self._faults else []

    def lost(self, findings: Sequence[Evidence]) -> tuple[MessageRow, int] | None:
        """Return the message that carried an update of these findings and was lost, and the fault that dropped it."""
        calls = [self._operations[i] for finding in findings for i in finding.operations if i in self._operations]
        updates = [
            invoked for invoked, completed in calls if completed and completed.type == "ok" and _is_update(invoked)
        ]
        return lost_message(self._lost, updates, calls[-1][1] or calls[-1][0]) if updates else None

    def lost_text(self, row: MessageRow, occurrence: int) -> str:
        """Return a lost message in words."""
        faults = self._faults.get(occurrence)
        fault = f'{faults[0].kind} "{faults[0].name}"' if faults else "a fault"
        told = f'"{row.type}" message from {row.process} to {row.dest} at {time_text(row.time)}'
        return printable(f"{told}, dropped by {fault}")

    def step(self, finding: Evidence) -> Step:
        """Return a finding with its rows; its time stands before it, not in it."""
        when = "" if finding.time_ns is None else time_text(finding.time_ns)
        calls = [self._operations[i] for i in finding.operations if i in self._operations]
        operations = {invoked.index: (invoked, completed) for invoked, completed in calls}
        rows = [
            *_first(_operation_text(pair, self._symbols) for pair in operations.values()),
            *_first(_event_text(self._events[i]) for i in finding.events if i in self._events),
            *_first(self._message_text(self._messages[i]) for i in finding.messages if i in self._messages),
            *_first(_fault_text(self._faults[i]) for i in finding.faults if i in self._faults),
        ]
        text = printable(finding.text)
        return Step(when, text.replace(f" at {when}", "", 1).rstrip(",") if when else text, rows)

    def _message_text(self, fates: list[MessageRow]) -> str:
        sent = next((row for row in fates if row.fate == "sent"), None)
        route = ""
        if sent is not None:
            body = bytes(sent.body).decode("utf-8", "replace")
            route = printable(f" {sent.process} {self._symbols.arrow} {sent.dest} {body}", 160)
        steps = [f"{row.fate} {time_text(row.time)}" + (f" ({row.why})" if row.why else "") for row in fates[:6]]
        return printable(f"message {fates[0].id}:{route} {', '.join(steps)}")


def _is_update(invoked: Operation) -> bool:
    """Return whether an operation says what it writes: reads name no value, or null in its place."""
    value = invoked.value
    return value is not None and not invoked.final and not (isinstance(value, list) and None in value)


def _fates(run: StoredRun, wanted: set[int]) -> dict[int, list[MessageRow]]:
    fates: dict[int, list[MessageRow]] = {}
    if not wanted:
        return fates
    try:
        for row in run.recording.messages():
            if row.id in wanted:
                fates.setdefault(row.id, []).append(row)
    except BadInput as error:  # A damaged log must not hide the verdict that was reached.
        run.recording.notes.append(str(error.diagnostics[0].what))
    return fates


def _operation_text(call: tuple[Operation, Operation | None], symbols: Symbols) -> str:
    invoked, completed = call
    begin = f"operation {invoked.index}: {time_text(invoked.time)} {invoked.client} at {invoked.node}: {invoked.f}"
    argument = "" if invoked.value is None else f" {value_text(invoked.value)}"
    if completed is None:
        return printable(f"{begin}{argument} {symbols.arrow} no answer")
    result = "" if completed.value is None or completed.type != "ok" else f" {value_text(completed.value)}"
    error = f" {value_text(completed.error)}" if completed.error else ""
    return printable(
        f"{begin}{argument} {symbols.arrow} {completed.type}{result}{error} at {time_text(completed.time)}"
    )


def _event_text(event: Event) -> str:
    fields = ", ".join(f"{key} {value_text(value)}" for key, value in event.fields.items())
    return printable(f"event {event.id}: {time_text(event.time)} {event.node} {event.event} {fields}")


def _fault_text(rows: list[FaultRow]) -> str:
    first = rows[0]
    where = " | ".join(",".join(group) for group in first.groups) or ",".join(first.targets)
    steps = ", ".join(f"{row.phase} {time_text(row.time)}" for row in rows)
    return printable(f"fault {first.name} ({first.kind}) {where}: {steps}")


def _first(lines: Iterable[str]) -> list[str]:
    """Return the first lines, and how many more there are."""
    shown = list(lines)
    more = len(shown) - MOST_ROWS
    return [*shown[:MOST_ROWS], f"and {more} more"] if more > 0 else shown


# What checks said of a history, in text: the verdict of each, why, and of a contradiction the order that worked.


MOST_EFFECTS = 12
"""Of an order that worked so many last effects are shown."""


class Judged(msgspec.Struct, frozen=True):
    """A history, the model that it was judged by, and what each check said."""

    path: str
    format: str
    model: str
    has_times: bool
    recording: Recording
    checks: dict[str, CheckResult]
    notes: list[str] = msgspec.field(default_factory=list)
    """How the history was read where its rows do not say it, in sentences."""


def text_of(judged: Judged) -> Iterator[str]:
    """Yield the lines, the verdicts first."""
    about = f"{judged.model}, {len(judged.recording.operations)} rows of {judged.format}"
    for name, check in judged.checks.items():
        yield printable(f"{check.valid.upper():8}{name}: {check.why}")
    yield printable(f"        {judged.path} ({about})")
    yield from (printable(f"        {note}") for note in judged.notes)
    if not judged.has_times and any(check.evidence for check in judged.checks.values()):
        yield "        The rows have no times. chaosctl counts one millisecond per row."
    for name, check in judged.checks.items():
        if check.valid == "pass" or not check.evidence:
            continue
        yield ""
        yield printable(f"{name}: {check.why}")
        yield from (printable(f"  {finding.text}") for finding in check.evidence)
        if check.contradiction is not None:
            yield from _order(judged.recording, check.contradiction)


def _order(recording: Recording, contradiction: Contradiction) -> Iterator[str]:
    """Yield the last effects of the order that worked, each with the state that it left."""
    if not contradiction.order:
        return
    rows: dict[int, Operation] = {row.index: row for row in recording.operations}
    shown = contradiction.order[-MOST_EFFECTS:]
    more = len(contradiction.order) - len(shown)
    yield "  longest valid order" + (f", without its first {more} operations:" if more else ":")
    for effect in shown:
        row = rows[effect.operation]
        asked = "" if row.value is None else f" {value_text(row.value, 40)}"
        who = row.client or f"process {row.process}"
        yield printable(f"    {who:<12} {row.f + asked:<24} leaves {effect.state}")
