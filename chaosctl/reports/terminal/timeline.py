"""A run's timeline in characters: availability, faults and leaders as rows over one time axis.

    availability  ██████████___▃████████████████
    crash                   ██████████
    leader        n2────────   n1───────────────
                  0s        1s        2s

Each character stands for one window of time. The rows are plain text, for both terminals and Markdown.

The height of a sign shows the availability in its window: the share of operations that were answered in time. If a
partition split the nodes, the majority side and the minority side each get such a row too. A system without leaders has
no leader row.
"""

from collections.abc import Iterator
from typing import Literal

import msgspec

from chaosctl.analysis.history.calls import workload_calls
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.leadership import LeaderTerm, terms_of
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.metrics.clients import MIN_CHART_OPERATIONS, availability_windows
from chaosctl.reports.formatting import format_number
from chaosctl.reports.symbols import Symbols
from chaosctl.support.text import printable
from chaosctl.support.units import NS_PER_S, to_ns

MAX_LABEL_CHARS = 22

MIN_LABEL_CHARS = 8
MIN_COLUMNS = 10
MIN_TICK_COLUMNS = 10
"""The least distance between two labels of the time axis."""


class Row(msgspec.Struct, frozen=True):
    """A labelled row with one character per column."""

    label: str
    signs: str
    kind: Literal["availability", "fault", "leader", "axis"]


class Axis(msgspec.Struct, frozen=True):
    """Maps the time from 0 to `end_ns` onto a number of columns."""

    columns: int
    end_ns: int

    def column(self, time_ns: int) -> int:
        """Return the column that a time falls in."""
        return max(0, min(self.columns - 1, time_ns * self.columns // self.end_ns))

    def middle_ns(self, column: int) -> int:
        """Return the time in the middle of a column."""
        return (2 * column + 1) * self.end_ns // (2 * self.columns)


def timeline(run: StoredRun, width: int, symbols: Symbols) -> list[Row]:
    """Return rows that fit in `width` characters, including the label and two spaces after it.

    A run with only a few operations has none. Its facts say all that they would show.
    """
    if len(workload_calls(run.recording)) < MIN_CHART_OPERATIONS:
        return []
    phases = Phases.of(run.recording)
    faults = _faults_by_kind(phases.faults)
    sides = {f"{side} side": side for side in phases.named_sides}

    labels = ["availability", "leader", *sides, *(label for label, _ in faults)]
    longest_label = max(map(len, labels))
    room_for_labels = max(MIN_LABEL_CHARS, width // 3)  # In a narrow terminal, two thirds remain for the signs.
    label_width = min(longest_label, MAX_LABEL_CHARS, room_for_labels)
    axis = Axis(columns=max(MIN_COLUMNS, width - label_width - 2), end_ns=max(1, phases.end_ns))

    levels = [symbols.level(window.share) for window in availability_windows(run.recording, axis.columns)]
    rows = [Row("availability", "".join(levels), kind="availability")]
    for label, side in sides.items():
        rows.append(Row(label, _side_availability(run, phases, side, axis, symbols), kind="availability"))
    for label, occurrences in faults:
        rows.append(Row(label, _fault_bar(occurrences, axis, symbols), kind="fault"))
    if run.recording.info.leader_event is not None:
        rows.append(Row("leader", _leader_signs(terms_of(run.recording), axis, symbols), kind="leader"))
    rows.append(Row("", _ticks(axis), kind="axis"))

    return [Row(_fit_label(row.label, label_width), row.signs, row.kind) for row in rows if row.signs.strip()]


def legend(symbols: Symbols, *, has_leader: bool) -> str:
    """Return one line that explains the symbols."""
    parts = [f"{symbols.levels[-1]} all ok", f"{symbols.outage} none ok", f"{symbols.idle} no operation"]
    if has_leader:
        parts.append(f"{symbols.several_leaders} two lead")
    return "  ".join(parts)


def _side_availability(run: StoredRun, phases: Phases, side: str, axis: Axis, symbols: Symbols) -> str:
    """Draw the availability of one side of the partitions. The row is blank outside them."""
    windows = availability_windows(run.recording, axis.columns, side)
    signs = [" "] * axis.columns
    for span in phases.sides:
        if span.name == side:
            last = axis.column(span.end_ns - 1)
            for column in range(axis.column(span.start_ns), last + 1):
                signs[column] = symbols.level(windows[column].share)
    return "".join(signs)


def _faults_by_kind(occurrences: tuple[FaultPeriod, ...]) -> list[tuple[str, list[FaultPeriod]]]:
    """Group fault occurrences by kind, and label each group."""
    kinds: dict[str, list[FaultPeriod]] = {}
    for occurrence in occurrences:
        kinds.setdefault(occurrence.row.kind, []).append(occurrence)
    return [(_fault_label(kind, {fault.row.name for fault in group}), group) for kind, group in kinds.items()]


def _fault_label(kind: str, names: set[str]) -> str:
    """Label a row with the name of its fault, as in "split (partition)". Several names leave only the kind."""
    name = next(iter(names)) if len(names) == 1 else kind
    return printable(name if kind in name else f"{name} ({kind})")


def _fault_bar(occurrences: list[FaultPeriod], axis: Axis, symbols: Symbols) -> str:
    """Fill the columns in which a fault was active. An instantaneous fault fills one."""
    signs = [" "] * axis.columns
    for occurrence in occurrences:
        last = axis.column(max(occurrence.start_ns, occurrence.end_ns - 1))
        for column in range(axis.column(occurrence.start_ns), last + 1):
            signs[column] = symbols.fault
    return "".join(signs)


def _leader_signs(terms: list[LeaderTerm], axis: Axis, symbols: Symbols) -> str:
    """Draw each leader as its name, followed by a line for as long as it led.

    Two nodes may both believe that they lead, for example on two sides of a partition. The row then names the one with
    the higher election term, and draws a double line.
    """
    signs = [" "] * axis.columns
    first_free_column = 0
    named_leader = None
    for column in range(axis.columns):
        active_terms = [term for term in terms if term.start_ns <= axis.middle_ns(column) < term.end_ns]
        leader = max(active_terms, key=lambda term: (term.term, term.start_ns), default=None)
        if column < first_free_column:  # The previous name covers this column, so a new leader is named later.
            continue

        if leader is None:
            named_leader = None
        elif leader.node != named_leader:
            name = printable(leader.node)[: axis.columns - column]
            signs[column : column + len(name)] = name
            first_free_column = column + len(name)
            named_leader = leader.node
        elif len({term.node for term in active_terms}) > 1:
            signs[column] = symbols.several_leaders
        else:
            signs[column] = symbols.one_leader
    return "".join(signs)


def _ticks(axis: Axis) -> str:
    """Label the axis in seconds, with the smallest round step that leaves MIN_TICK_COLUMNS between two labels."""
    end_s = axis.end_ns / NS_PER_S
    step_s = next(step_s for step_s in _round_steps() if axis.columns * step_s / end_s >= MIN_TICK_COLUMNS)
    signs = [" "] * axis.columns
    for tick in range(int(end_s / step_s) + 1):
        text = f"{format_number(tick * step_s)}s"
        column = axis.column(to_ns(tick * step_s))
        if column + len(text) <= axis.columns:
            signs[column : column + len(text)] = text
    return "".join(signs).rstrip()


def _round_steps() -> Iterator[float]:
    """Yield ..., 0.1, 0.2, 0.5, 1, 2, 5, 10, ... seconds, from one nanosecond upwards."""
    for power in range(-9, 12):
        for size in (1, 2, 5):
            yield size * 10.0**power


def _fit_label(label: str, width: int) -> str:
    return label.ljust(width) if len(label) <= width else label[: width - 1] + "."
