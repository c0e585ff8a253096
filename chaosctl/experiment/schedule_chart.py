"""Draws the fault schedule as a text chart for `chaosctl validate`.

Each fault has a bar over the duration of the run, with its keys below. A full block means that the fault is certainly
active, and a light block that this depends on random times. Dots mean that the start cannot be predicted,
because the fault waits for a message or an event. A diamond is a fault that ends as soon as it is applied.

           0s     2s     4s     6s     8s
           ┬──────┬──────┬──────┬───────┬
    crash         ███████░░░░░░░
      crash: at = "2s", restart_after = { random = ["2s", "4s"] }
"""

from collections.abc import Iterator
from dataclasses import dataclass
from math import ceil

from chaosctl.experiment.fault_table import FaultTable
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.validation.fault_order import start_times
from chaosctl.experiment.values import Range, toml_assignments
from chaosctl.support.text import align_left, can_encode, plural, text_width, truncate, wrap_words
from chaosctl.support.units import duration_words

MAX_REPETITIONS = 50_000
"""Later repetitions of a fault are not drawn. This is enough for an hour with ten faults a second."""

MIN_WIDTH_CHARS = 40

AXIS_INTERVALS = 4
"""The time axis has a tick at every quarter of the run."""


@dataclass(frozen=True)
class Glyphs:
    """The characters of the chart."""

    active: str = "█"
    maybe_active: str = "░"
    waiting: str = "·"
    instant: str = "◆"
    tick: str = "┬"
    line: str = "─"


UNICODE = Glyphs()
ASCII = Glyphs(active="#", maybe_active="~", waiting=".", instant="*", tick="+", line="-")


def glyphs_for(encoding: str) -> Glyphs:
    """Return the Unicode glyphs if the encoding supports them, and otherwise ASCII."""
    return UNICODE if can_encode("".join(vars(UNICODE).values()), encoding) else ASCII


def draw_schedule(experiment: Experiment, *, width: int = 80, glyphs: Glyphs = UNICODE, longest_s: float = 0) -> str:
    """Return the chart, at most `width` characters wide. Without faults, it is only a caption.

    `longest_s` is how long the workload may run, if waits for the system can make it outlast its `duration`.
    """
    width = max(width, MIN_WIDTH_CHARS)
    lines = [truncate(line, width, "~") for line in wrap_words(_caption(experiment, longest_s), width)]
    if not experiment.faults:
        return "\n".join([*lines, "No faults."])

    names = [fault.name or fault.kind for fault in experiment.faults]
    label_width = min(max(map(text_width, names)), width // 4)
    indent = label_width + 2
    scale = _Scale(experiment.duration, width - indent)

    lines.append("")
    lines += [" " * indent + row for row in _axis(scale, glyphs)]
    for name, fault, start in zip(names, experiment.faults, start_times(experiment.faults), strict=True):
        label = align_left(truncate(name, label_width, "~"), indent)
        bar = _bar(fault, start, scale, glyphs)
        lines.append(f"{label}{bar}".rstrip())
        lines += wrap_words(_settings_text(fault), width, prefix="  ", indent="    ")
    return "\n".join(lines)


@dataclass(frozen=True)
class _Scale:
    """Maps the times of a run to the columns of a bar."""

    duration_s: float
    width: int

    def column(self, time_s: float) -> int:
        return min(self.width - 1, int(time_s / self.duration_s * self.width))

    def columns(self, start_s: float, stop_s: float) -> range:
        """Return the columns that an interval touches, up to the end of the run."""
        stop = ceil(stop_s / self.duration_s * self.width)
        return range(self.column(start_s), min(self.width, stop))


def _caption(experiment: Experiment, longest_s: float) -> str:
    system = experiment.system
    subject = f"{system.subject} ({system.broken_variant})" if system.broken_variant else system.subject

    workload = experiment.workload
    counts = {"node": len(system.node_names())}
    if workload.script:
        counts["scripted operation"] = len(workload.script)
    elif workload.clients:
        counts["client"] = workload.clients
    size = ", ".join(f"{count} {plural(count, noun)}" for noun, count in counts.items())

    duration = duration_words(experiment.duration)
    if longest_s > experiment.duration:
        duration += f" to about {ceil(longest_s / 60)} min, depending on how fast the system fails over and recovers"
    return f"{experiment.name}: {subject} on {size}, workload for {duration}"


def _axis(scale: _Scale, glyphs: Glyphs) -> list[str]:
    """Return the two rows of the time axis: the labels, and the line with its ticks."""
    # A label is centred on its tick, but stays within the chart. It is left out if it would touch the previous label.
    labels = [" "] * (scale.width + 1)
    line = [glyphs.line] * scale.width
    for tick in range(AXIS_INTERVALS + 1):
        column = round(tick * (scale.width - 1) / AXIS_INTERVALS)
        line[column] = glyphs.tick

        text = duration_words(scale.duration_s * tick / AXIS_INTERVALS, digits=4)
        centred_start = max(0, column - len(text) // 2)
        start = min(centred_start, scale.width - len(text))
        stop = start + len(text)
        has_room = all(char == " " for char in labels[max(0, start - 1) : stop + 1])
        if has_room:
            labels[start:stop] = text
    return ["".join(labels).rstrip(), "".join(line)]


def _bar(fault: FaultTable, first_start: Range | None, scale: _Scale, glyphs: Glyphs) -> str:
    """Return the bar of one fault. `first_start` is None if it cannot be predicted."""
    if first_start is None:
        return glyphs.waiting * scale.width
    cells = [" "] * scale.width
    # Times may be random, so each start and stop is a range from its earliest (`low`) to its latest (`high`) time.
    for start, stop in _occurrences(fault, first_start, scale.duration_s):
        # It may be active from its earliest start to its latest stop.
        for column in scale.columns(start.low, stop.high):
            if cells[column] != glyphs.active:
                cells[column] = glyphs.maybe_active
        # It is certainly active from its latest start to its earliest stop.
        if start.high < min(stop.low, scale.duration_s):
            for column in scale.columns(start.high, stop.low):
                cells[column] = glyphs.active
        if stop == start:
            cells[scale.column(start.low)] = glyphs.instant
    return "".join(cells)


def _occurrences(fault: FaultTable, start: Range, end_s: float) -> Iterator[tuple[Range, Range]]:
    """Yield the possible start and stop times of each repetition, from the first `start` to the end of the run."""
    length = fault.length()
    for _ in range(min(fault.count or MAX_REPETITIONS, MAX_REPETITIONS)):
        if start.low >= end_s:
            return
        stop = Range(end_s, end_s) if length is None else start.plus(length)
        yield start, stop
        if fault.every is None:
            return
        start = start.plus(fault.every)


def _settings_text(fault: FaultTable) -> str:
    """Return the line below a bar, such as `crash: at = "2s"`."""
    settings = {key: value for key, value in as_written(fault).items() if key not in {"name", "kind"}}
    return f"{fault.kind}: {', '.join(toml_assignments(settings))}"
