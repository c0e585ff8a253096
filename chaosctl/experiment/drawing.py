"""Draws the fault schedule as a text chart for `chaosctl validate`.

Each fault has a bar over the duration of the run, with its keys below. A full block means that the fault is certainly
active, and a light block that this depends on random times. Dots mean that it is started by a trigger.
"""

from dataclasses import dataclass
from math import ceil
from textwrap import wrap

from chaosctl.experiment.dump import as_written
from chaosctl.experiment.fault_validation import start_times
from chaosctl.experiment.model import Experiment, FaultTable
from chaosctl.experiment.values import Range, duration_text, toml_key, toml_text

MAX_REPETITIONS = 500
"""More repetitions of a fault are not drawn: they would fill every column anyway."""

MIN_WIDTH_CHARS = 40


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
    try:
        "".join(vars(UNICODE).values()).encode(encoding)
    except (UnicodeEncodeError, LookupError):
        return ASCII
    return UNICODE


def draw_schedule(experiment: Experiment, *, width: int = 80, glyphs: Glyphs = UNICODE) -> str:
    """Return the chart, at most `width` characters wide. Without faults, it is only a caption."""
    width = max(width, MIN_WIDTH_CHARS)
    names = [fault.name or fault.kind for fault in experiment.faults]
    label_width = min(max((len(name) for name in names), default=0), width // 4)
    track = width - label_width - 2
    lines = [_clipped(line, width) for line in wrap(_caption(experiment), width)]
    if not experiment.faults:
        return "\n".join([*lines, "No faults."])
    lines += ["", *(" " * (label_width + 2) + row for row in _axis(experiment.duration, track, glyphs))]
    starts = start_times(experiment.faults)
    for number, fault in enumerate(experiment.faults):
        bar = _bar(fault, starts[number], experiment.duration, glyphs, track)
        lines.append(f"{_clipped(names[number], label_width):<{label_width}}  {bar}".rstrip())
        lines += wrap(_settings_text(fault), width, initial_indent="  ", subsequent_indent="    ")
    return "\n".join(lines)


def _caption(experiment: Experiment) -> str:
    system, workload = experiment.system, experiment.workload
    subject = system.subject if system.has_services else system.pattern or " ".join(system.command or [])
    variant = f" ({system.broken})" if system.broken else ""
    nodes, steps = len(system.node_names()), len(workload.script)
    load = f"{steps} scripted operations" if steps else f"{workload.clients or ''} clients".lstrip()
    time = duration_text(experiment.duration)
    return f"{experiment.name}: {subject}{variant} on {nodes} nodes, {load}, workload for {time}"


def _axis(duration: float, track: int, glyphs: Glyphs) -> list[str]:
    """Return the two rows of the time axis: labels at every quarter, and the line with its ticks."""
    times, line = [" "] * (track + 1), [glyphs.line] * track
    for quarter in range(5):
        column = round(quarter * (track - 1) / 4)
        text = duration_text(round(duration * quarter / 4, 6))
        start = min(max(0, column - len(text) // 2), track - len(text))
        line[column] = glyphs.tick
        if all(char == " " for char in times[max(0, start - 1) : start + len(text) + 1]):
            times[start : start + len(text)] = text
    return ["".join(times).rstrip(), "".join(line)]


def _bar(fault: FaultTable, begin: Range | None, end: float, glyphs: Glyphs, track: int) -> str:
    """Return the bar of one fault, `track` columns wide, for a run of `end` seconds."""
    if begin is None:
        return glyphs.waiting * track
    cells = [" "] * track
    for start, stop in _occurrences(fault, begin, end):
        for column in _columns(start.low, min(stop.high, end), end, track):
            if cells[column] != glyphs.active:
                cells[column] = glyphs.maybe_active
        earliest_stop = min(stop.low, end)
        if start.high < earliest_stop:
            for column in _columns(start.high, earliest_stop, end, track):
                cells[column] = glyphs.active
        if stop == start:
            cells[_column(start.low, end, track)] = glyphs.instant
    return "".join(cells)


def _occurrences(fault: FaultTable, begin: Range, end: float) -> list[tuple[Range, Range]]:
    """Return the possible start and stop times of each repetition."""
    length = fault.length()
    occurrences: list[tuple[Range, Range]] = []
    start = begin
    limit = min(fault.count or MAX_REPETITIONS, MAX_REPETITIONS) if fault.every is not None else 1
    while len(occurrences) < limit and start.low < end:
        stop = Range(end, end) if length is None else Range(start.low + length.low, start.high + length.high)
        occurrences.append((start, stop))
        if fault.every is not None:
            start = Range(start.low + fault.every.low, start.high + fault.every.high)
    return occurrences


def _columns(start: float, stop: float, end: float, track: int) -> range:
    """Return the columns that the time from `start` to `stop` touches."""
    return range(_column(start, end, track), min(track, ceil(stop / end * track)))


def _column(time: float, end: float, track: int) -> int:
    return min(track - 1, int(time / end * track))


def _settings_text(fault: FaultTable) -> str:
    keys = {key: value for key, value in as_written(fault).items() if key not in {"name", "kind"}}
    return f"{fault.kind}: " + ", ".join(f"{toml_key(key)} = {toml_text(value)}" for key, value in keys.items())


def _clipped(text: str, width: int) -> str:
    return text if len(text) <= width else text[: width - 1] + "~"
