"""The data from which templates/diagram.js draws a sequence diagram. The browser lays it out, to fit any screen.

A page has up to two diagrams. The *first diagram* has a few chosen steps, and a terminal shows it too. The *log*
(log.py) has all steps, and the reader picks parts of it. diagram.js gets each as the JSON of a `_PageDiagram`.

Both diagrams have rows of the kind "fold". In the first diagram, a fold is a `_PageRow` that holds the steps between
two chosen ones, `folded` until the reader opens it. Steps that do not fit the page at all, in a long fold or in the
log, become a `_MissingRows`, which only names the command that prints them.
"""

import base64
import gzip
from collections.abc import Iterator, Sequence, Set
from dataclasses import replace
from typing import Any, NamedTuple

import msgspec

from chaosctl.analysis.facts.requests.request_flow import RequestFlow
from chaosctl.recording.calls import Call
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.reports.html.log import LogFold, StepLog, log_of
from chaosctl.reports.html.states import NO_STATES, States, states_at, transaction_of
from chaosctl.reports.sequence.diagram import Diagram, DiagramRow
from chaosctl.reports.sequence.excerpt.scope import calls_by_row
from chaosctl.reports.sequence.of_run import diagram_of
from chaosctl.reports.sequence.request import diagram_of_request
from chaosctl.reports.sequence.steps import Arrow, Note, Step
from chaosctl.reports.wording.commands import transcript_command
from chaosctl.reports.wording.formatting import time_text
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable

MAX_FOLDED_ROWS = 500
"""How many hidden rows the page holds for each fold of the first diagram."""


class Figure(NamedTuple):
    """What a page embeds. Its texts are printable, but not escaped."""

    diagram: dict[str, Any]
    log: str = ""
    """JSON, compressed with gzip and encoded as Base64. It is empty if there is no log."""
    drawable: frozenset[int] = frozenset()
    """The requests whose messages are in the log, by `call.invoked.index`. Only they may invite a click."""


class _PageLifeline(msgspec.Struct):
    name: str
    roles: str
    is_client: bool


class _MissingRows(msgspec.Struct, kw_only=True):
    """Stands for rows that do not fit the page, and names the command that prints them."""

    kind: str = "fold"
    time_ns: int
    until_ns: int
    text: str
    command: str


class _PageRow(msgspec.Struct, omit_defaults=True):
    """An arrow or a note. `on`, `senders` and `lost` hold indexes into the lifelines."""

    kind: str
    """Either "arrow" or the kind of the note."""
    time_ns: int
    time: str
    text: str
    on: list[int]
    """The lifelines of a note, or the receivers of an arrow."""
    statuses: str
    """A letter per lifeline: the initial of running, leader, paused or down."""
    operation: int | None = None
    """The operation that caused it, if the page can draw that."""
    is_split: bool = False
    """Whether the row draws the *wall*, the line between the two sides of a partition."""
    acted_ns: dict[str, int] = {}
    """If the row joins the steps of several nodes, the time of each node that acted later."""
    transaction: str = ""
    senders: list[int] = []
    lost: list[int] = []
    is_periodic: bool = False
    classes: str = ""
    """For page.css."""
    folded: "list[_PageRow | _MissingRows]" = []
    """The hidden rows that a fold stands for."""
    is_outside: bool = False
    """Whether the row is of `StepLog.outside`, and so is drawn only with an operation."""


class _PageDiagram(msgspec.Struct, omit_defaults=True):
    lifelines: list[_PageLifeline]
    wall: int
    """The index of the first lifeline beyond a partition, or 0 without one."""
    caption: str
    rows: Sequence[_PageRow | _MissingRows]
    states: States
    """The table beside the diagram."""
    command: str = ""
    """For the log, the command that prints it as text."""


def figure_of_run(run: StoredRun, times_ns: Sequence[int], required: Sequence[Call]) -> Figure | None:
    """Return the first diagram and the log of a run, or None if there is nothing to draw.

    Even if the log must be shortened, it covers `times_ns`, the `required` calls and those of the first diagram.
    """
    diagram = diagram_of(run)
    if diagram is None:
        return None
    rows = list(_rows_with_folds(diagram, run))
    try:
        if diagram.is_whole:
            return Figure(msgspec.to_builtins(_page_diagram(diagram, rows, run.recording)))
        calls = calls_by_row(run.recording)
        shown = [calls[row.operation] for row in rows if row.operation in calls]
        log = log_of(run.recording, times_ns, [*required, *shown])
        first = _page_diagram(diagram, rows, run.recording, log.drawable)
        whole = _page_diagram(log.diagram, list(_rows_of_log(log, run)), run.recording, log.drawable)
    except BadInput as error:  # A damaged log must not hide the verdict. The report lists it as a problem.
        run.recording.notes.append(str(error))
        return Figure(msgspec.to_builtins(_page_diagram(diagram, rows, recording=None)))
    whole.command = transcript_command(run)
    packed = gzip.compress(msgspec.json.encode(whole), mtime=0)
    return Figure(msgspec.to_builtins(first), base64.b64encode(packed).decode(), log.drawable)


def figure_of_request(flow: RequestFlow) -> Figure | None:
    """Return the diagram of one request to an application, or None if it has no messages."""
    diagram = diagram_of_request(flow)
    if not diagram.lifelines:
        return None
    rows = list(_rows_with_folds(diagram, run=None))
    return Figure(msgspec.to_builtins(_page_diagram(diagram, rows, recording=None)))


def _page_diagram(
    diagram: Diagram,
    rows: Sequence[_PageRow | _MissingRows],
    recording: Recording | None,
    drawable: Set[int] = frozenset(),
) -> _PageDiagram:
    for row in _unfolded(rows):
        if row.operation not in drawable:
            row.operation = None
    return _PageDiagram(
        lifelines=[
            _PageLifeline(printable(lifeline.label), printable(", ".join(lifeline.roles)), lifeline.is_client)
            for lifeline in diagram.lifelines
        ],
        wall=diagram.wall.position if diagram.wall else 0,
        caption=diagram.caption,
        rows=rows,
        states=_states_for(diagram, rows, recording) if recording else NO_STATES,
    )


def _states_for(diagram: Diagram, rows: Sequence[_PageRow | _MissingRows], recording: Recording) -> States:
    """Return the states that these rows need, hidden rows included."""
    times_ns, transactions = set(), set()
    for row in _unfolded(rows):
        times_ns.add(row.time_ns)
        times_ns.update(row.acted_ns.values())
        if row.transaction:
            transactions.add(row.transaction)
    nodes = {lifeline.name for lifeline in diagram.lifelines}
    return states_at(recording, times_ns, nodes, transactions)


def _unfolded(rows: Sequence[_PageRow | _MissingRows]) -> Iterator[_PageRow]:
    for row in rows:
        if isinstance(row, _MissingRows):
            continue
        if row.kind == "fold":
            yield from _unfolded(row.folded)
        else:
            yield row


def _rows_with_folds(diagram: Diagram, run: StoredRun | None) -> Iterator[_PageRow]:
    for row in diagram.rows():
        drawn = _row(row, diagram)
        if isinstance(row.step, Note) and (folded := row.step.folded):
            drawn.folded = [_row(each, diagram) for each in diagram.rows_of(folded[:MAX_FOLDED_ROWS])]
            if rest := folded[MAX_FOLDED_ROWS:]:
                drawn.folded.append(_beyond_the_page(run, rest[0].time_ns, rest[-1].time_ns))
        yield drawn


def _rows_of_log(log: StepLog, run: StoredRun) -> Iterator[_PageRow | _MissingRows]:
    for part in log.parts:
        if isinstance(part, LogFold):
            yield _beyond_the_page(run, part.start_ns, part.end_ns)
        else:
            yield from _rows_of_steps(log, part)
    for steps in log.outside:
        for row in _rows_of_steps(log, steps):
            row.is_outside = True
            yield row


def _rows_of_steps(log: StepLog, steps: Sequence[Step]) -> Iterator[_PageRow]:
    if steps:
        # To find its statuses, each row scans all faults and all terms of leaders. A long run has thousands, so we pass
        # on only those that overlap these steps.
        start_ns, end_ns = steps[0].time_ns, steps[-1].time_ns
        faults = [one for one in log.diagram.faults if one.start_ns <= end_ns and one.end_ns >= start_ns]
        terms = [one for one in log.diagram.terms if one.start_ns <= end_ns and one.claimed_until_ns >= start_ns]
        diagram = replace(log.diagram, faults=faults, terms=terms)
        yield from (_row(row, diagram) for row in diagram.rows_of(steps))


def _beyond_the_page(run: StoredRun | None, start_ns: int, end_ns: int) -> _MissingRows:
    text = f"The rows from {time_text(start_ns)} to {time_text(end_ns)} do not fit this page"
    command = transcript_command(run, (start_ns, end_ns)) if run else "chaosctl report --transcript"
    return _MissingRows(time_ns=start_ns, until_ns=end_ns, text=text, command=command)


def _row(row: DiagramRow, diagram: Diagram) -> _PageRow:
    step = row.step
    position = {name: number for number, (name, _) in enumerate(diagram.lifelines)}
    on = step.receivers if isinstance(step, Arrow) else step.lifelines
    drawn = _PageRow(
        kind="arrow" if isinstance(step, Arrow) else step.kind,
        time_ns=step.time_ns,
        time=time_text(step.time_ns),
        text=step.text,
        on=[position[name] for name in on],
        statuses="".join(status[0] for status in row.statuses),
        operation=step.operation,
        is_split=row.is_split,
        acted_ns={printable(name): time_ns for name, time_ns in step.joined_ns if time_ns > step.time_ns},
        transaction=transaction_of(step.transaction),
        classes=_css_classes(row),
    )
    if isinstance(step, Arrow):
        drawn.senders = [position[name] for name in step.senders]
        drawn.lost = sorted(position[name] for name in step.lost)
        drawn.is_periodic = step.is_periodic
    return drawn


def _css_classes(row: DiagramRow) -> str:
    step = row.step
    if isinstance(step, Arrow):
        classes = {"answer": step.is_answer, "hit": step.is_hit, "lost": step.is_lost_to_all}
    else:
        classes = {"across": not step.lifelines and not row.is_fold}
    classes["evidence"] = step.is_evidence
    return " ".join(name for name, applies in classes.items() if applies)
