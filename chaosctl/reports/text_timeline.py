"""A run's timeline in characters: availability, faults and leaders as rows over one time axis.

Each character stands for one window of time. The rows are plain text, for both terminals and Markdown.
"""

import msgspec

from chaosctl.history.folder import StoredRun
from chaosctl.history.leadership import LeaderTerm, terms_of
from chaosctl.history.phases import Occurrence, Phases
from chaosctl.metrics.demand import availability_windows
from chaosctl.reports.symbols import Symbols
from chaosctl.reports.words import number
from chaosctl.text import printable

MAX_LABEL_CHARS = 22


class Row(msgspec.Struct, frozen=True):
    """A labelled row with one character per column. `kind` is availability, fault, leader or axis."""

    label: str
    signs: str
    kind: str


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
    """Return rows that fit in `width` characters, including the label and two spaces after it."""
    phases = Phases.of(run.recording)
    faults = _by_kind(phases.occurrences)
    sides = {f"{side} side": side for side in phases.named_sides}

    labels = ["availability", "leader", *sides, *(label for label, _ in faults)]
    longest_label = max(map(len, labels))
    label_width = min(longest_label, MAX_LABEL_CHARS, max(8, width // 3))
    axis = Axis(columns=max(10, width - label_width - 2), end_ns=max(1, phases.end_ns))

    levels = [symbols.level(window.share) for window in availability_windows(run.recording, axis.columns)]
    rows = [Row("availability", "".join(levels), kind="availability")]
    for label, side in sides.items():
        rows.append(Row(label, _side_availability(run, phases, side, axis, symbols), kind="availability"))
    for label, occurrences in faults:
        rows.append(Row(label, _bar(occurrences, axis, symbols), kind="fault"))
    if run.recording.info.leader_event is not None:
        rows.append(Row("leader", _leaders(terms_of(run.recording), axis, symbols), kind="leader"))
    rows.append(Row("", _ticks(axis), kind="axis"))

    return [Row(_fit(row.label, label_width), row.signs, row.kind) for row in rows]


def legend(symbols: Symbols, *, has_leader: bool) -> str:
    """Return one line that explains the symbols."""
    parts = [f"{symbols.levels[-1]} all ok", f"{symbols.none} none ok", f"{symbols.nothing} no operation"]
    return "  ".join([*parts, f"{symbols.several_lead} two lead"] if has_leader else parts)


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


def _by_kind(occurrences: tuple[Occurrence, ...]) -> list[tuple[str, list[Occurrence]]]:
    """Group fault occurrences by kind, and label each group."""
    kinds: dict[str, list[Occurrence]] = {}
    for occurrence in occurrences:
        kinds.setdefault(occurrence.row.kind, []).append(occurrence)
    return [(_label(kind, {fault.row.name for fault in group}), group) for kind, group in kinds.items()]


def _label(kind: str, names: set[str]) -> str:
    name = names.pop() if len(names) == 1 else kind
    return printable(name if kind in name else f"{name} ({kind})")


def _bar(occurrences: list[Occurrence], axis: Axis, symbols: Symbols) -> str:
    """Fill the columns in which a fault was active. An instantaneous fault fills one."""
    signs = [" "] * axis.columns
    for occurrence in occurrences:
        last = axis.column(max(occurrence.start_ns, occurrence.end_ns - 1))
        for column in range(axis.column(occurrence.start_ns), last + 1):
            signs[column] = symbols.held
    return "".join(signs)


def _leaders(terms: list[LeaderTerm], axis: Axis, symbols: Symbols) -> str:
    """Draw each leader as its name, followed by a line for as long as it led."""
    signs = [" "] * axis.columns
    free_from, named = 0, ""
    for column in range(axis.columns):
        leading = [term for term in terms if term.start_ns <= axis.middle_ns(column) < term.end_ns]
        leader = max(leading, key=lambda term: (term.term, term.start_ns), default=None)
        if column < free_from:  # The previous name covers this column, so a new leader is named later.
            continue
        if leader is None:
            named = ""
        elif leader.node != named:
            shown = printable(leader.node)[: axis.columns - column]
            signs[column : column + len(shown)] = shown
            free_from, named = column + len(shown), leader.node
        else:
            signs[column] = symbols.several_lead if len({term.node for term in leading}) > 1 else symbols.leads
    return "".join(signs)


def _ticks(axis: Axis) -> str:
    """Label the axis in seconds, at round steps that are at least ten columns apart."""
    end = axis.end_ns / 1e9
    step = next(
        size * 10.0**power
        for power in range(-9, 12)
        for size in (1, 2, 5)
        if axis.columns * size * 10.0**power / end >= 10
    )
    signs = [" "] * axis.columns
    for tick in range(int(end / step) + 1):
        text = f"{number(tick * step)}s"
        column = axis.column(round(tick * step * 1e9))
        if column + len(text) <= axis.columns:
            signs[column : column + len(text)] = text
    return "".join(signs).rstrip()


def _fit(label: str, width: int) -> str:
    return label.ljust(width) if len(label) <= width else label[: width - 1] + "."
