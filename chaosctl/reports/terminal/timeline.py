"""A run's timeline in characters: availability and faults as rows over one time axis.

    availability  ██████████___▃████████████████
    outage                  ███
    crash                   ██████████
                  0 s       1 s       2 s

Each character stands for one window of time. The rows are plain text, for both terminals and Markdown.

The height of a sign shows the availability in its window: the percentage of operations that succeeded in time. If a
partition split the nodes, the majority side and the minority side each get such a row too.
"""

from collections.abc import Iterator, Sequence
from typing import Literal

import msgspec

from chaosctl.analysis.facts.phases import FaultPeriod, Phases
from chaosctl.analysis.metrics.clients import MIN_CHART_OPERATIONS, availability_windows
from chaosctl.analysis.metrics.outage_estimate import OutageEstimate, notable_outages
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.wording.fault_text import name_and_kind
from chaosctl.reports.wording.formatting import slice_label, time_ticks
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.text import align_left, printable, truncate

MAX_LABEL_CHARS = 22

MIN_LABEL_CHARS = 8
MIN_COLUMNS = 10
MIN_TICK_COLUMNS = 10
"""The least distance between two labels of the time axis."""


class TimelineRow(msgspec.Struct, frozen=True):
    """A labelled row with one character per column."""

    label: str
    signs: str
    kind: Literal["availability", "fault", "axis"]


class TimeAxis(msgspec.Struct, frozen=True):
    """Maps the time from 0 to `end_ns` onto a number of columns."""

    columns: int
    end_ns: int

    def column(self, time_ns: int) -> int:
        """Return the column that a time falls in."""
        return max(0, min(self.columns - 1, time_ns * self.columns // self.end_ns))

    def columns_between(self, start_ns: int, end_ns: int) -> range:
        """Return the columns from `start_ns` up to but excluding `end_ns`. An instant has one."""
        return range(self.column(start_ns), self.column(max(start_ns, end_ns - 1)) + 1)


def timeline(run: StoredRun, width: int, symbols: Symbols) -> list[TimelineRow]:
    """Return rows that fit in `width` characters, including the label and two spaces after it.

    A run with only a few operations gets no rows, because the report's list of facts already tells all that happened.
    """
    if run.recording.info.setup.is_counterexample or len(workload_calls(run.recording)) < MIN_CHART_OPERATIONS:
        return []
    phases = Phases.of(run.recording)
    faults = list(_faults_by_kind(phases.faults))
    sides = {slice_label(side): side for side in phases.named_sides}

    labels = ["availability", *sides, *(label for label, _ in faults)]
    longest_label = max(map(len, labels))
    room_for_labels = max(MIN_LABEL_CHARS, width // 3)  # In a narrow terminal, two thirds remain for the signs.
    label_width = min(longest_label, MAX_LABEL_CHARS, room_for_labels)
    axis = TimeAxis(columns=max(MIN_COLUMNS, width - label_width - 2), end_ns=max(1, phases.end_ns))

    levels = [symbols.level(window.share) for window in availability_windows(run.recording, axis.columns)]
    rows = [TimelineRow("availability", "".join(levels), kind="availability")]
    for label, side in sides.items():
        rows.append(TimelineRow(label, _side_availability(run, phases, side, axis, symbols), kind="availability"))
    outages = notable_outages(outages_of(run.recording).of_system)
    rows.append(TimelineRow("outage", _bar(outages, axis, symbols), kind="fault"))
    for label, occurrences in faults:
        rows.append(TimelineRow(label, _bar(occurrences, axis, symbols), kind="fault"))
    rows.append(TimelineRow("", ticks(axis), kind="axis"))

    return [TimelineRow(_fit_label(row.label, label_width), row.signs, row.kind) for row in rows if row.signs.strip()]


def legend(symbols: Symbols) -> str:
    """Return one line that explains the symbols."""
    return f"{symbols.levels[-1]} all ok  {symbols.outage} none ok  {symbols.idle} no operation"


def _side_availability(run: StoredRun, phases: Phases, side: str, axis: TimeAxis, symbols: Symbols) -> str:
    """Draw the availability of one side of the partitions. The row is blank outside them."""
    windows = availability_windows(run.recording, axis.columns, side)
    spans = [span for span in phases.sides if span.name == side]
    split = {column for span in spans for column in axis.columns_between(span.start_ns, span.end_ns)}
    return "".join(symbols.level(windows[column].share) if column in split else " " for column in range(axis.columns))


def _faults_by_kind(occurrences: tuple[FaultPeriod, ...]) -> Iterator[tuple[str, list[FaultPeriod]]]:
    """Yield a label and the occurrences for each kind of fault.

    The label has the fault's name and kind, as in "split (partition)". If the names differ, it has only the kind.
    """
    for kind in dict.fromkeys(fault.row.kind for fault in occurrences):
        group = [fault for fault in occurrences if fault.row.kind == kind]
        has_one_name = len({fault.row.name for fault in group}) == 1
        yield printable(name_and_kind(group[0].row) if has_one_name else kind), group


def _bar(occurrences: Sequence[FaultPeriod | OutageEstimate], axis: TimeAxis, symbols: Symbols) -> str:
    """Fill the columns in which a fault was active, or an outage lasted."""
    active = {column for fault in occurrences for column in axis.columns_between(fault.start_ns, fault.end_ns)}
    return "".join(symbols.fault if column in active else " " for column in range(axis.columns))


def ticks(axis: TimeAxis) -> str:
    """Label the axis in seconds, with the smallest round step that leaves MIN_TICK_COLUMNS between two labels."""
    signs = [" "] * axis.columns
    for time_ns, text in time_ticks(axis.end_ns, axis.columns // MIN_TICK_COLUMNS):
        column = axis.column(time_ns)
        if column + len(text) <= axis.columns:
            signs[column : column + len(text)] = text
    return "".join(signs).rstrip()


def _fit_label(label: str, width: int) -> str:
    return align_left(truncate(label, width, "."), width)
