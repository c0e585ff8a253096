"""The *log* of a page: all operations, messages, faults and captioned events of a run, as steps of a diagram.

The sequence diagram with which a page opens shows only a few chosen steps. The log has all steps, so that the reader
can choose: a click on a line of the timeline shows the steps around its time, and a click on an operation shows the
steps that the operation caused.

A page has room for MAX_ROWS rows of the run's files. If a run has more, the log keeps an equal number of rows around
the evidence, the faults and the lines of the timeline, with folds in between.
log_steps.py turns the kept rows into arrows and notes.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from typing import NamedTuple

from chaosctl.analysis.facts.request_flow import CLIENT
from chaosctl.analysis.facts.row_order import Row, rows_by_time
from chaosctl.recording.calls import Call
from chaosctl.recording.files.log_parts import Focus
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.recording.records import Operation
from chaosctl.reports.html.log_steps import steps_of_rows
from chaosctl.reports.sequence.diagram import Diagram
from chaosctl.reports.sequence.of_run import whole_diagram
from chaosctl.reports.sequence.steps import Step, join

MAX_ROWS = 16_000
"""The most rows that a log holds. A message takes two. Drawing a row costs more CPU than simulating it did."""


@dataclass
class LogFold:
    """Consecutive rows that the log leaves out, from the time of the first to that of the last."""

    start_ns: int
    end_ns: int


class StepLog(NamedTuple):
    """The steps of a run. `diagram` has their lifelines."""

    diagram: Diagram
    parts: list[list[Step] | LogFold]
    outside: list[Step]
    """The requests and answers that fall into a fold, but belong to an operation that the reader can click."""
    drawable: frozenset[int]
    """The operations of which no row falls into a fold."""


def log_of(recording: Recording, times_ns: Sequence[int], clickable: Sequence[Call]) -> StepLog:
    """Return the whole run, or if it is too long, what happened around these times. Raises BadInput for a bad file."""
    chosen = _choose_rows(recording, times_ns)
    parts: list[list[Step] | LogFold] = [
        part if isinstance(part, LogFold) else join(steps_of_rows(recording, part)) for part in chosen
    ]
    outside = list(steps_of_rows(recording, _rows_in_folds(chosen, clickable)))

    inside = [part for part in parts if not isinstance(part, LogFold)]
    names = _lifeline_names(chain(outside, *inside), recording.info)
    drawable = frozenset(call.invoked.index for call in clickable) - {step.operation for step in outside}
    return StepLog(whole_diagram(recording, names, (), _caption(recording.info)), parts, outside, drawable)


def _choose_rows(recording: Recording, times_ns: Sequence[int]) -> list[list[Row] | LogFold]:
    """Return all rows if they fit, and otherwise an equal number before and after each of these times.

    For example, take a row at each of the times 1 to 20, `times_ns` = [5, 12], and room for two on each side:

        LogFold(1, 2), [3, 4, 5, 6], LogFold(7, 9), [10, 11, 12, 13], LogFold(14, 20)
    """
    first_rows = list(islice(rows_by_time(recording), MAX_ROWS + 1))
    if len(first_rows) <= MAX_ROWS:
        return [first_rows]

    upcoming_ns = deque(sorted(set(times_ns)) or [0])
    rows_per_side = MAX_ROWS // (2 * len(upcoming_ns))
    parts: list[list[Row] | LogFold] = []
    undecided: deque[Row] = deque()  # The latest rows, which we keep if one of the times follows soon enough.
    keep_until = 0
    # One row more on each side tells where the folds end and begin.
    focus = Focus([(time_ns, time_ns) for time_ns in upcoming_ns], margin=rows_per_side + 1)
    for position, row in enumerate(rows_by_time(recording, focus)):
        while upcoming_ns and upcoming_ns[0] <= row.time:
            upcoming_ns.popleft()
            keep_until = position + rows_per_side
        undecided.append(row)
        if position < keep_until:
            _keep(parts, undecided)
            undecided.clear()
        elif len(undecided) > rows_per_side:
            _leave_out_until(parts, undecided.popleft().time)

    # The last rows extend a fold that has begun, unless one of the times lies after them.
    if isinstance(parts[-1], LogFold) and not upcoming_ns:
        _leave_out_until(parts, undecided[-1].time)
    else:
        parts.append(list(undecided))
    return parts


def _keep(parts: list[list[Row] | LogFold], rows: Iterable[Row]) -> None:
    if parts and isinstance(last := parts[-1], list):
        last.extend(rows)
    else:
        parts.append(list(rows))


def _leave_out_until(parts: list[list[Row] | LogFold], time_ns: int) -> None:
    if parts and isinstance(last := parts[-1], LogFold):
        last.end_ns = time_ns
    else:
        parts.append(LogFold(time_ns, time_ns))


def _rows_in_folds(parts: Sequence[list[Row] | LogFold], calls: Sequence[Call]) -> list[Operation]:
    """Return the rows of these calls that no part has, in the order of the history."""
    by_index = {row.index: row for row in chain.from_iterable(call.rows for call in calls)}
    kept: set[int] = set()
    for part in parts:
        if not isinstance(part, LogFold):
            kept.update(row.index for row in part if isinstance(row, Operation))
    return [by_index[index] for index in sorted(by_index.keys() - kept)]


def _lifeline_names(steps: Iterable[Step], info: RunInfo) -> list[str]:
    """Return the client if it takes part, then all nodes, then whoever else occurs in the steps."""
    in_steps = list(chain.from_iterable(step.lifelines for step in steps))
    names = [*info.nodes, *in_steps]
    if CLIENT in in_steps:
        names.insert(0, CLIENT)
    return list(dict.fromkeys(names))


def _caption(info: RunInfo) -> str:
    caption = "A message is drawn where it was sent. Messages from a node to itself are omitted."
    if not info.setup.records_causes:
        caption += " Which operation caused a message is inferred from the logs."
    if not info.sees_messages:
        caption += " chaosctl may not see all messages of these nodes."
    return caption
