"""The *log* of a page: all operations, messages, faults and captioned events of a run, as steps of a diagram.

The sequence diagram with which a page opens shows only a few chosen steps. The log has all steps, so that the reader
can choose: a click on a line of the timeline shows the steps around its time, and a click on an operation shows the
steps that the operation caused.

A page has room for MAX_ROWS rows of the run's files. If a run has more, the log keeps an equal number of rows around
the evidence, the faults and the lines of the timeline, with folds in between. Some operations must be drawn wherever
they are, such as the first lost writes. If a fold cuts into one, the log also has all steps of that operation.
log_steps.py turns the kept rows into arrows and notes.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, groupby, islice
from typing import NamedTuple

from chaosctl.analysis.facts.requests.request_flow import CLIENT
from chaosctl.analysis.facts.run.row_order import Row, rows_by_time
from chaosctl.recording.calls import Call
from chaosctl.recording.files.log_parts import Focus
from chaosctl.recording.recording import Recording, RunInfo
from chaosctl.recording.records import Operation
from chaosctl.recording.spans import Span, merge_spans
from chaosctl.reports.html.log_steps import steps_of_operations, steps_of_rows
from chaosctl.reports.sequence.diagram import Diagram
from chaosctl.reports.sequence.excerpt.scope import calls_by_row
from chaosctl.reports.sequence.of_run import whole_diagram
from chaosctl.reports.sequence.steps import Step, join
from chaosctl.reports.sequence.tracing import MAX_ENTRIES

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
    outside: list[list[Step]]
    """For some spans of time, the steps of the required operations that `parts` lacks, wholly or in part."""
    drawable: frozenset[int]
    """The operations that one of the parts or `outside` has from the request to the response."""


def log_of(recording: Recording, times_ns: Sequence[int], required: Sequence[Call]) -> StepLog:
    """Return the whole run, or if it is too long, what happened around these times and in the `required` calls.

    Raises BadInput for a bad file.
    """
    parts: list[list[Step] | LogFold] = []
    drawable: set[int] = set()
    for part in _choose_rows(recording, times_ns):
        if isinstance(part, LogFold):
            parts.append(part)
        else:
            parts.append(join(steps_of_rows(recording, part)))
            drawable |= _operations_within(recording, part)

    missing = {call.invoked.index: call for call in required if call.invoked.index not in drawable}
    outside = []
    for rows in _rows_within(recording, [span_of(call) for call in missing.values()]):
        operations = _operations_within(recording, rows) & missing.keys()
        outside.append(join(steps_of_operations(recording, rows, operations)))
        drawable |= operations

    inside = [part for part in parts if not isinstance(part, LogFold)]
    names = _lifeline_names(chain(*outside, *inside), recording.info)
    return StepLog(whole_diagram(recording, names, (), _caption(recording.info)), parts, outside, frozenset(drawable))


def span_of(call: Call) -> Span:
    """Return the time of a call, and as much again: a node may respond first, and tell the other nodes afterwards."""
    return call.sent_ns, call.ended_ns + (call.ended_ns - call.sent_ns)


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


def _operations_within(recording: Recording, rows: Sequence[Row]) -> set[int]:
    """Return the operations that begin and end within these rows."""
    indexes = {row.index for row in rows if isinstance(row, Operation)}
    calls = calls_by_row(recording)
    begun = [calls[index] for index in indexes if index in calls and calls[index].invoked.index == index]
    return {call.invoked.index for call in begun if call.last.index in indexes}


def _rows_within(recording: Recording, spans: Sequence[Span]) -> Iterator[list[Row]]:
    """Yield the rows of each span, but no more than can be traced. Spans that overlap count as one."""
    merged = merge_spans(spans)
    if not merged:
        return
    ends_ns = [end_ns for _, end_ns in merged]
    all_rows = rows_by_time(recording, Focus(merged))
    for number, rows_until_end in groupby(all_rows, key=lambda row: bisect_left(ends_ns, row.time)):
        if number == len(merged):
            break
        start_ns, _ = merged[number]
        yield list(islice((row for row in rows_until_end if row.time >= start_ns), MAX_ENTRIES))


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
