"""A run on a terminal: the story first, then evidence, timeline, metrics and problems.

Everything is Rich `Text`, never markup, so that a node's brackets are brackets. Colour follows the console (NO_COLOR);
each colour has a sign or a word beside it.
"""

import re
import sys
from collections.abc import Sequence
from io import TextIOWrapper
from textwrap import wrap

import msgspec
from rich.console import Console, Group, RenderableType
from rich.padding import Padding
from rich.table import Column, Table
from rich.text import Text

from chaosctl.history.folder import StoredRun
from chaosctl.history.leadership import LeaderTerm, terms_of
from chaosctl.history.phases import Occurrence, Phases
from chaosctl.metrics.demand import availability_windows
from chaosctl.reports import summary
from chaosctl.reports.evidence import Explanation, evidence
from chaosctl.reports.steps import StepRow
from chaosctl.reports.story import Story, run_argument, story_of
from chaosctl.reports.symbols import Symbols, symbols_for
from chaosctl.reports.words import number
from chaosctl.text import printable

# The run as rows over one time axis: availability, the faults as bars under it, and who led.
#
# Drawn as plain signs, one a window of time, so that the same rows serve a terminal of any width and Markdown.


LONGEST_LABEL = 22


class Row(msgspec.Struct, frozen=True):
    """One row: its label, its signs (a column each), and of what it is: availability, fault, leader, axis."""

    label: str
    signs: str
    kind: str


class Axis(msgspec.Struct, frozen=True):
    """So many columns stand for the time from 0 to the run's end."""

    columns: int
    end_ns: int

    def column(self, time_ns: int) -> int:
        """Return the column that a time falls in."""
        return max(0, min(self.columns - 1, time_ns * self.columns // self.end_ns))

    def middle_ns(self, column: int) -> int:
        """Return the time in the middle of a column."""
        return (2 * column + 1) * self.end_ns // (2 * self.columns)


def timeline(run: StoredRun, width: int, symbols: Symbols) -> list[Row]:
    """Return the rows for a width in columns, labels and two spaces between included."""
    phases = Phases.of(run.recording)
    faults = _by_kind(phases.occurrences)
    sides = {f"{side} side": side for side in phases.named_sides}
    labels = ["availability", "leader", *sides, *(label for label, _ in faults)]
    label_width = min(max(len(label) for label in labels), LONGEST_LABEL, max(8, width // 3))
    axis = Axis(max(10, width - label_width - 2), max(1, phases.end_ns))
    windows = availability_windows(run.recording, axis.columns)
    rows = [Row("availability", "".join(symbols.level(window.share) for window in windows), "availability")]
    rows += [Row(label, _of_side(run, phases, side, axis, symbols), "availability") for label, side in sides.items()]
    rows += [Row(label, _bar(occurrences, axis, symbols), "fault") for label, occurrences in faults]
    if run.recording.declared.leader_event is not None:
        terms = terms_of(run.recording)
        rows.append(Row("leader", _leaders(terms, axis, symbols), "leader"))
    rows.append(Row("", _ticks(axis), "axis"))
    return [Row(_fit(row.label, label_width), row.signs, row.kind) for row in rows]


def legend(symbols: Symbols, *, has_leader: bool) -> str:
    """Return what the signs mean, on one line."""
    parts = [f"{symbols.levels[-1]} all ok", f"{symbols.none} none ok", f"{symbols.nothing} no operation"]
    return "  ".join([*parts, f"{symbols.several_lead} two lead"] if has_leader else parts)


def _of_side(run: StoredRun, phases: Phases, side: str, axis: Axis, symbols: Symbols) -> str:
    """Return the availability of one side of the partitions, and nothing while there was none."""
    windows = availability_windows(run.recording, axis.columns, side)
    spans = [(axis.column(one.start_ns), axis.column(one.end_ns - 1)) for one in phases.sides if one.name == side]
    is_there = [any(first <= column <= last for first, last in spans) for column in range(axis.columns)]
    return "".join(symbols.level(w.share) if there else " " for w, there in zip(windows, is_there, strict=True))


def _by_kind(occurrences: tuple[Occurrence, ...]) -> list[tuple[str, list[Occurrence]]]:
    """Return the occurrences of each kind of fault under a label: the kind, and the name where all have the same."""
    kinds: dict[str, list[Occurrence]] = {}
    for occurrence in occurrences:
        kinds.setdefault(occurrence.row.kind, []).append(occurrence)
    return [(_label(kind, {one.row.name for one in of}), of) for kind, of in kinds.items()]


def _label(kind: str, names: set[str]) -> str:
    name = names.pop() if len(names) == 1 else kind
    return printable(name if kind in name else f"{name} ({kind})")


def _bar(occurrences: list[Occurrence], axis: Axis, symbols: Symbols) -> str:
    """Return a bar over the columns in which a fault held; one of an instant fills one column."""
    signs = [" "] * axis.columns
    for occurrence in occurrences:
        last = axis.column(max(occurrence.start_ns, occurrence.end_ns - 1))
        for column in range(axis.column(occurrence.start_ns), last + 1):
            signs[column] = symbols.held
    return "".join(signs)


def _leaders(terms: list[LeaderTerm], axis: Axis, symbols: Symbols) -> str:
    """Return who led in the middle of each column: the name where it begins, then a line as long as it lasted."""
    signs = [" "] * axis.columns
    free_from, named = 0, ""
    for column in range(axis.columns):
        there = [led for led in terms if led.start_ns <= axis.middle_ns(column) < led.end_ns]
        leader = max(there, key=lambda led: (led.term, led.start_ns), default=None)
        if column < free_from:  # A name is being written here; whoever came to power meanwhile is named after it.
            continue
        if leader is None:
            named = ""
        elif leader.node != named:
            shown = printable(leader.node)[: axis.columns - column]
            signs[column : column + len(shown)] = shown
            free_from, named = column + len(shown), leader.node
        else:
            signs[column] = symbols.several_lead if len({led.node for led in there}) > 1 else symbols.leads
    return "".join(signs)


def _ticks(axis: Axis) -> str:
    """Return seconds under the columns they belong to, at steps of 1, 2 or 5, none running into the next."""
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


STYLES = {"pass": "green", "fail": "bold red", "unknown": "yellow", "broken": "bold red"}
ROW_STYLES = {"fault": "red", "leader": "cyan", "axis": "dim"}
NARROWEST_PAIR = 110
"""Two runs stand side by side from this many columns on, else under one another."""

WIDEST_TEXT = 100
"""Longer lines of text are hard to read."""

NARROWEST_TABLE = 50
"""In narrower columns even short words are broken."""


def standard_console() -> Console:
    """Return a console on stdout that never fails at a sign which its encoding lacks."""
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    return Console(highlight=False, emoji=False)


def render(run: StoredRun, console: Console, *, is_whole: bool = False) -> None:
    """Print the report; `is_whole`: with all metrics, and every row that the evidence rests on."""
    symbols = symbols_for(console.encoding)
    width = min(console.width, WIDEST_TEXT)
    console.print(_opening(run, symbols, width), "", crop=False)
    console.print(_checks(run, symbols, width, is_whole=is_whole), crop=False)
    console.print(_timeline(run, console.width, symbols))
    if run.metrics:
        console.print(_metrics(run, console.width, is_whole=is_whole), crop=False)
    console.print(_problems(run))
    console.print(Text(printable(str(run.folder)), style="dim", overflow="fold"))


def render_headline(run: StoredRun, console: Console) -> None:
    """Print the verdict alone, on one line."""
    console.print(_headline(story_of(run), symbols_for(console.encoding)), soft_wrap=True)


def side_by_side(runs: Sequence[StoredRun], console: Console) -> None:
    """Print two runs in two columns, or any number under one another where the terminal is too narrow for that."""
    symbols = symbols_for(console.encoding)
    if console.width < NARROWEST_PAIR or len(runs) != 2:
        for run in runs:
            console.print(_opening(run, symbols, console.width), "", _timeline(run, console.width, symbols), crop=False)
        return
    width = (console.width - 4) // 2
    columns = Table.grid(padding=(0, 4, 0, 0))
    for _ in runs:
        columns.add_column(width=width, overflow="fold")
    columns.add_row(*(Group(_opening(run, symbols, width, is_column=True), "") for run in runs))
    columns.add_row(*(_timeline(run, width, symbols) for run in runs))
    console.print(columns)


def _headline(story: Story, symbols: Symbols) -> Text:
    """Return the verdict, which is red only where it is not what the experiment expects."""
    style = _style(story.word if story.is_expected else story.tone, is_expected=story.is_expected)
    text = Text(overflow="fold")
    text.append(f"{symbols.verdicts.get(story.word, '!')} {story.label}", style=style)
    text.append(f"  {story.name}", style="bold")
    text.append(f"  ({story.expectation})", style="green" if story.is_expected else "")
    return text


def _style(valid: str, *, is_expected: bool) -> str:
    """Return how a verdict or a check's result is shown: a failure that the experiment expects is not red."""
    return "bold" if is_expected and valid != "pass" else STYLES.get(valid, "bold")


def _opening(run: StoredRun, symbols: Symbols, width: int, *, is_column: bool = False) -> RenderableType:
    """Return the story: what every reader should know, in one screen; `is_column`: beside another one."""
    story = story_of(run)
    parts: list[RenderableType] = [_headline(story, symbols)]
    parts += [_indented(line, width) for line in (*story.reasons, f"Tested: {story.tested}")]
    parts += [Group("", _indented(text, width)) for text in (story.description, story.happened) if text]
    steps = Table.grid(*(Column(overflow="fold") for _ in StepRow._fields), padding=(0, 2, 0, 0))
    for row in story.steps:
        steps.add_row(*map(Text, row), style="" if steps.row_count else "bold")
    parts += ["", Padding(steps, (0, 0, 0, 2), expand=False)] if story.steps else []
    parts += [_indented(line, width) for line in story.not_tried]
    table = Table.grid(padding=(0, 2, 0, 0))
    table.add_column(overflow="fold", no_wrap=width > NARROWEST_TABLE)
    table.add_column(overflow="fold", no_wrap=width > NARROWEST_TABLE)
    table.add_column(overflow="fold")
    values = [(metric.name, metric.value) for metric in story.metrics]
    room = width - 6 - sum(max((len(text) for text in column), default=0) for column in zip(*values, strict=True))
    for metric in story.metrics:
        table.add_row(metric.name, metric.value, _wrapped(metric.note, room))
    parts += ["", Padding(table, (0, 0, 0, 2), expand=False)] if story.metrics else [""]
    following = f"Next: {story.next}"
    return Group(*parts, _indented(following, width) if is_column else _unbroken(f"  {following}"))


def _unbroken(text: str, style: str = "") -> Text:
    """Return one line of any length that holds a command: the terminal breaks it, so it can be copied whole."""
    return Text(text, style=style, no_wrap=True, overflow="ignore")


def _indented(text: str, width: int, by: int = 2) -> RenderableType:
    return Padding(Text(_wrapped(text, width - by), overflow="fold"), (0, 0, 0, by), expand=False)


def _wrapped(text: str, width: int) -> str:
    """Return a text in lines that fit a width, where a number and its unit stay together."""
    kept = re.sub(r"(\d) (?=(s|ms|%|1/s)\b|%)", "\\1\N{NO-BREAK SPACE}", text)
    return "\n".join(wrap(kept, max(10, width), break_on_hyphens=False)).replace("\N{NO-BREAK SPACE}", " ")


def _checks(run: StoredRun, symbols: Symbols, width: int, *, is_whole: bool) -> RenderableType:
    """Return the evidence of each check that did not pass, the thresholds that were not met, and what passed."""
    parts: list[RenderableType] = []
    is_expected = run.verdict is not None and run.verdict.as_expected
    for one in evidence(run, symbols):
        style = _style(one.valid, is_expected=is_expected)
        parts += [
            _statement(one.valid, one.name, one.why, style, symbols, width),
            _labelled(one, is_whole=is_whole),
            "",
        ]
    limits = [limit for limit in summary.thresholds(run) if limit.valid != "pass" or is_whole]
    for limit in limits:
        style = _style(limit.valid, is_expected=is_expected)
        parts.append(_statement(limit.valid, f"threshold {limit.name}", limit.text, style, symbols, width))
    parts += [""] if limits else []
    passed = [check.name for check in summary.checks(run) if check.valid == "pass"]
    if passed:
        sign = Text(f"{symbols.verdicts['pass']} ", style=STYLES["pass"])
        row = Table.grid()
        row.add_row(sign, Text("\n".join(wrap(f"passed: {', '.join(passed)}", width - 2, break_on_hyphens=False))))
        parts += [row, ""]
    return Group(*parts)


def _statement(valid: str, name: str, text: str, style: str, symbols: Symbols, width: int) -> RenderableType:
    """Return a sign, a name and a sentence: on one line where that fits, else with the sentence indented below."""
    head = Text(f"{symbols.verdicts.get(valid, '!')} {name}", style=style, overflow="fold")
    if len(head) + 2 + len(text) <= width:
        return head.append(f"  {text}", style="default")
    return Group(head, _indented(text, width))


def _labelled(one: Explanation, *, is_whole: bool) -> RenderableType:
    table = Table.grid(padding=(0, 3, 0, 0))
    table.add_column(style="dim", no_wrap=True)
    table.add_column(overflow="fold")
    steps = Table.grid(padding=(0, 2, 0, 0))
    steps.add_column(no_wrap=True)
    steps.add_column(overflow="fold")
    for step in one.steps:
        rows = [Text(row, style="dim", overflow="fold") for row in step.rows if is_whole]
        steps.add_row(step.time, Group(Text(step.text, overflow="fold"), *rows))
    parts = {"expected": one.expected, "evidence": steps if one.steps else "", "lost": one.lost, "fault": one.fault}
    for label, content in parts.items():
        if content:
            table.add_row(label, Text(content, overflow="fold") if isinstance(content, str) else content)
    lines: list[RenderableType] = [Padding(table, (0, 0, 0, 2), expand=False)] if table.row_count else []
    if one.next:
        lines.append(_unbroken(f"  {'next':11}{one.next}"))
    return Group(*lines)


def _timeline(run: StoredRun, width: int, symbols: Symbols) -> RenderableType:
    lines: list[RenderableType] = [_title("timeline")]
    for row in timeline(run, width, symbols):
        text = Text(f"{row.label}  ", no_wrap=True, overflow="crop")
        text.append(row.signs, style=ROW_STYLES.get(row.kind, ""))
        if row.kind == "availability":
            _colour_levels(text, len(row.label) + 2, row.signs, symbols)
        lines.append(text)
    has_leader = run.recording.declared.leader_event is not None
    return Group(*lines, Text(legend(symbols, has_leader=has_leader), style="dim"), Text(""))


def _colour_levels(text: Text, offset: int, signs: str, symbols: Symbols) -> None:
    styles = {symbols.levels[-1]: "green", symbols.none: "bold red", symbols.nothing: "dim"}
    for column, sign in enumerate(signs):
        text.stylize(styles.get(sign, "yellow"), offset + column, offset + column + 1)


def _metrics(run: StoredRun, width: int, *, is_whole: bool) -> RenderableType:
    """Return the metrics by phase: the main ones, or all."""
    phases, rows = summary.metric_table(run, is_whole=is_whole)
    values = zip(*([phases] + [row.values for row in rows]), strict=True)
    room = max(12, width - sum(1 + max(map(len, column)) for column in values) - 1)
    table = Table.grid(padding=(0, 1, 0, 0))
    table.add_column(overflow="fold", ratio=1)
    for _ in phases:
        table.add_column(justify="right", overflow="fold")
    table.add_row(_title(summary.metrics_title(run)), *(_title(phase if len(phases) > 1 else "") for phase in phases))
    for row in rows:
        table.add_row(Text("\n".join(wrap(row.name, room))), *(Text(value) for value in row.values))
    more = len(run.metrics or {}) - summary.MOST_METRICS
    hint = f"{more} more metrics: chaosctl report --all {run_argument(run)}" if more > 0 and not is_whole else ""
    return Group(table, *([_unbroken(hint, "dim")] if hint else []), Text(""))


def _problems(run: StoredRun) -> RenderableType:
    found = summary.problems(run)
    if not found:
        return Group()
    lines = [Padding(Text(f"! {problem}", overflow="fold"), (0, 0, 0, 2), expand=False) for problem in found]
    return Group(_title("problems"), *lines, Text(""))


def _title(text: str) -> Text:
    return Text(text, style="bold")
