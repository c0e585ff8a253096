"""The data from which templates/page.js draws a sequence diagram. The browser lays it out, to fit any screen.

A page has up to two diagrams. The *first diagram* has a few chosen steps, and a terminal shows it too. The *log*
(log.py) has all steps, and the reader picks parts of it. Both are JSON objects with these main keys:

    lifelines   Each has a `name`, its `roles`, and `is_client`.
    rows        Each has a `kind`, a `time` and a `text`. `on` lists the lifelines of a note or the receivers of an
                arrow, and an arrow also has `senders`. Both lists hold indexes into `lifelines`.
                `statuses` has a letter per lifeline: the initial of running, leader, paused or down.
                A *gap* is a row that stands for hidden rows. It has those rows in `folded`, or, if they do not fit
                the page, the `command` that prints them.
                A row that `is_outside` lies in a gap of the log, and is drawn only with its operation.
                If a row joins the steps of several nodes, `acted_ns` has the time of each node that acted later.
    wall        The index of the first lifeline beyond a partition, or 0 without one. A row that `is_split` draws it.
    states      The table beside the diagram (states.py).

Times that end in `_ns` are nanoseconds. A key without a value is left out.
"""

import base64
import gzip
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import msgspec

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.request_flow import CLIENT, RequestFlow
from chaosctl.reports.html.log import StepLog, log_of
from chaosctl.reports.html.states import NO_STATES, states_at, transaction_of
from chaosctl.reports.sequence.diagram import Diagram, DiagramRow
from chaosctl.reports.sequence.of_run import diagram_of
from chaosctl.reports.sequence.request import diagram_of_request
from chaosctl.reports.sequence.steps import Arrow, Note, Step
from chaosctl.reports.wording.commands import transcript_command
from chaosctl.reports.wording.formatting import time_text
from chaosctl.support.errors import BadInput
from chaosctl.support.text import printable

MAX_FOLDED_ROWS = 500
"""How many hidden rows the page holds for each gap of the first diagram."""

Json = dict[str, Any]


class Figure(NamedTuple):
    """What a page embeds. Its texts are printable, but not escaped."""

    diagram: Json
    log: str = ""
    """JSON, compressed with gzip and encoded as Base64. It is empty if there is no log."""


def figure_of_run(run: StoredRun, times_ns: Sequence[int], clickable: Sequence[Call]) -> Figure | None:
    """Return the first diagram and the log of a run, or None if there is nothing to draw.

    Even if the log must be shortened, it covers `times_ns` and the `clickable` calls.
    """
    diagram = diagram_of(run)
    if diagram is None:
        return None
    rows = list(_rows_with_folds(diagram, run))
    try:
        first = _as_json(diagram, rows, run.recording)
        if diagram.is_whole:
            return Figure(first)
        log = log_of(run.recording, times_ns, clickable)
        whole = _as_json(log.diagram, list(_rows_of_log(log, run)), run.recording)
    except BadInput as error:  # A damaged log must not hide the verdict. The report lists it as a problem.
        run.recording.notes.append(str(error))
        return Figure(_as_json(diagram, rows, None))
    packed = gzip.compress(msgspec.json.encode(whole | {"command": transcript_command(run)}), mtime=0)
    return Figure(first, base64.b64encode(packed).decode())


def figure_of_request(flow: RequestFlow) -> Figure | None:
    """Return the diagram of one request to an application, or None if it has no messages."""
    diagram = diagram_of_request(flow)
    if not diagram.lifelines:
        return None
    rows = list(_rows_with_folds(diagram, run=None))
    return Figure(_as_json(diagram, rows, recording=None))


def _as_json(diagram: Diagram, rows: list[Json], recording: Recording | None) -> Json:
    """Return a diagram with the states that its rows need, hidden rows included. Only a `recording` has states."""
    times_ns, transactions = set(), set()
    for row in rows:
        for step in row.get("folded", [row]):
            if step["kind"] == "gap":
                continue
            times_ns.add(step["time_ns"])
            times_ns.update(step.get("acted_ns", {}).values())
            if "transaction" in step:
                transactions.add(step["transaction"])
    nodes = {name for name, _ in diagram.lifelines}
    # Names are stripped, because the clients beyond a partition differ from CLIENT by a trailing space (FAR_CLIENT).
    return {
        "lifelines": [
            {"name": printable(name.strip()), "roles": printable(", ".join(roles)), "is_client": name.strip() == CLIENT}
            for name, roles in diagram.lifelines
        ],
        "wall": diagram.wall.position if diagram.wall else 0,
        "caption": diagram.caption,
        "rows": rows,
        "states": msgspec.to_builtins(states_at(recording, times_ns, nodes, transactions) if recording else NO_STATES),
    }


def _rows_with_folds(diagram: Diagram, run: StoredRun | None) -> Iterator[Json]:
    for row in diagram.rows():
        drawn = _row(row, diagram)
        if isinstance(row.step, Note) and (folded := row.step.folded):
            drawn["folded"] = [_row(each, diagram) for each in diagram.rows_of(folded[:MAX_FOLDED_ROWS])]
            if rest := folded[MAX_FOLDED_ROWS:]:
                drawn["folded"].append(_beyond_the_page(run, rest[0].time_ns, rest[-1].time_ns))
        yield drawn


def _rows_of_log(log: StepLog, run: StoredRun) -> Iterator[Json]:
    for part in log.parts:
        if part.gap_before_ns:
            yield _beyond_the_page(run, *part.gap_before_ns)
        yield from _rows_of_steps(log, part.steps)
    yield from (row | {"is_outside": True} for row in _rows_of_steps(log, log.outside))


def _rows_of_steps(log: StepLog, steps: Sequence[Step]) -> Iterator[Json]:
    if steps:
        # To find its statuses, each row scans all faults and all terms of leaders. A long run has thousands, so we pass
        # on only those that overlap these steps.
        start_ns, end_ns = steps[0].time_ns, steps[-1].time_ns
        faults = [one for one in log.diagram.faults if one.start_ns <= end_ns and one.end_ns >= start_ns]
        terms = [one for one in log.diagram.terms if one.start_ns <= end_ns and one.end_ns >= start_ns]
        diagram = replace(log.diagram, faults=faults, terms=terms)
        yield from (_row(row, diagram) for row in diagram.rows_of(steps))


def _beyond_the_page(run: StoredRun | None, start_ns: int, end_ns: int) -> Json:
    text = f"The rows from {time_text(start_ns)} to {time_text(end_ns)} do not fit this page"
    command = transcript_command(run, (start_ns, end_ns)) if run else "chaosctl report --transcript"
    return {"kind": "gap", "time_ns": start_ns, "until_ns": end_ns, "text": text, "command": command}


def _row(row: DiagramRow, diagram: Diagram) -> Json:
    step = row.step
    position = {name: number for number, (name, _) in enumerate(diagram.lifelines)}
    optional: Json = {
        "is_split": row.is_split,
        "acted_ns": {printable(name): time_ns for name, time_ns in step.joined_ns if time_ns > step.time_ns},
        "transaction": transaction_of(step.transaction),
    }
    if isinstance(step, Arrow):
        kind = "arrow"
        on = step.receivers
        classes = {"answer": step.is_answer, "marked": step.is_marked, "lost": step.is_lost_to_all}
        optional["senders"] = [position[name] for name in step.senders]
        optional["lost"] = sorted(position[name] for name in step.lost)
        optional["is_periodic"] = step.is_periodic
    else:
        kind, on = step.kind, step.lifelines
        classes = {"across": not on and not row.is_gap, "evidence": step.is_evidence}
    optional["classes"] = " ".join(name for name, applies in classes.items() if applies)

    drawn: Json = {
        "kind": kind,
        "time_ns": step.time_ns,
        "time": time_text(step.time_ns),
        "text": step.text,
        "on": [position[name] for name in on],
        "statuses": "".join(state[0] for state in row.states),
    }
    if step.operation is not None:  # Unlike in the other optional keys, 0 is a value here.
        drawn["operation"] = step.operation
    for key, value in optional.items():
        if value:
            drawn[key] = value
    return drawn
