"""Render a run for a terminal: the opening, then evidence, timeline, metrics and problems.

Everything is Rich `Text`, never markup, so brackets in a node's output are not interpreted. Colour respects NO_COLOR,
and always comes with a symbol or word that says the same.
"""

import re
import sys
from collections.abc import Sequence
from io import TextIOWrapper
from textwrap import wrap

from rich.console import Console, Group, RenderableType
from rich.padding import Padding
from rich.table import Column, Table
from rich.text import Text

from chaosctl.history.folder import StoredRun
from chaosctl.history.request_flow import RequestFlow, failed_request
from chaosctl.reports import summary
from chaosctl.reports.evidence import Explanation, Step, evidence
from chaosctl.reports.request_text import MAX_STEPS, request_lines
from chaosctl.reports.steps import StepRow
from chaosctl.reports.story import Story, run_argument, story_of
from chaosctl.reports.symbols import Symbols, symbols_for
from chaosctl.reports.text_timeline import legend, timeline
from chaosctl.text import printable

STYLES = {"pass": "green", "fail": "bold red", "unknown": "yellow", "broken": "bold red"}

ROW_STYLES = {"fault": "red", "leader": "cyan", "axis": "dim"}

MIN_SIDE_BY_SIDE_COLUMNS = 110
"""In a narrower terminal, two runs are printed one below the other."""

MAX_TEXT_COLUMNS = 100
"""Longer lines of text are hard to read."""

MIN_TABLE_COLUMNS = 50
"""In narrower columns even short words are broken."""


def standard_console() -> Console:
    """Return a console on stdout that escapes the characters which its encoding lacks."""
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    return Console(highlight=False, emoji=False)


def render(run: StoredRun, console: Console, *, is_whole: bool = False) -> None:
    """Print the report. `is_whole` adds all metrics, and the log rows behind the evidence."""
    symbols = symbols_for(console.encoding)
    width = min(console.width, MAX_TEXT_COLUMNS)
    console.print(_opening(run, symbols, width), "", crop=False)
    console.print(_checks(run, symbols, width, is_whole=is_whole), crop=False)
    console.print(_timeline(run, console.width, symbols))
    if run.metrics:
        console.print(_metrics(run, console.width, is_whole=is_whole), crop=False)
    console.print(_problems(run))
    console.print(Text(printable(str(run.folder)), style="dim", overflow="fold"))


def render_headline(run: StoredRun, console: Console) -> None:
    """Print the verdict alone, on one line."""
    console.print(headline(story_of(run), symbols_for(console.encoding)), soft_wrap=True)


def side_by_side(runs: Sequence[StoredRun], console: Console) -> None:
    """Print the openings and timelines of several runs: in columns if there are two and they fit."""
    symbols = symbols_for(console.encoding)
    if console.width < MIN_SIDE_BY_SIDE_COLUMNS or len(runs) != 2:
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


def headline(story: Story, symbols: Symbols) -> Text:
    """Return the verdict line, which is red only if the verdict is unexpected."""
    style = _style(story.word if story.is_expected else story.tone, is_expected=story.is_expected)
    text = Text(overflow="fold")
    text.append(f"{symbols.verdicts.get(story.word, '!')} {story.label}", style=style)
    text.append(f"  {story.name}", style="bold")
    text.append(f"  ({story.expectation})", style="green" if story.is_expected else "")
    return text


def request(flow: RequestFlow, symbols: Symbols, width: int, limit: int = MAX_STEPS) -> RenderableType:
    """Lay out about `limit` messages of a request, below an empty line."""
    lines = [Text(f"  {line}") for line in request_lines(flow, symbols, limit)]
    return Group("", indented(f"Request {printable(flow.id)}:", width), *lines)


def steps_table(steps: Sequence[StepRow]) -> RenderableType:
    """Lay out the faults of a stepwise run. The first row has the headings."""
    table = Table.grid(*(Column(overflow="fold") for _ in StepRow._fields), padding=(0, 2, 0, 0))
    for row in steps:
        table.add_row(*map(Text, row), style="" if table.row_count else "bold")
    return Padding(table, (0, 0, 0, 2), expand=False)


def highlights_table(story: Story, width: int) -> RenderableType:
    """Lay out the key metrics."""
    table = Table.grid(padding=(0, 2, 0, 0))
    table.add_column(overflow="fold", no_wrap=width > MIN_TABLE_COLUMNS)
    table.add_column(overflow="fold", no_wrap=width > MIN_TABLE_COLUMNS)
    table.add_column(overflow="fold")
    name_width = max(len(metric.name) for metric in story.metrics)
    value_width = max(len(metric.value) for metric in story.metrics)
    room = width - name_width - value_width - 6  # The indent and the two gaps.
    for metric in story.metrics:
        table.add_row(metric.name, metric.value, wrapped(metric.note, room))
    return Padding(table, (0, 0, 0, 2), expand=False)


def unbroken(text: str, style: str = "") -> Text:
    """Leave the wrapping of a line to the terminal, so that a command in it can be copied whole."""
    return Text(text, style=style, no_wrap=True, overflow="ignore")


def indented(text: str, width: int, by: int = 2) -> RenderableType:
    """Wrap a paragraph to `width` columns, including its indent."""
    return Padding(Text(wrapped(text, width - by), overflow="fold"), (0, 0, 0, by), expand=False)


def wrapped(text: str, width: int) -> str:
    """Wrap text without separating a number from its unit."""
    glued = re.sub(r"(\d) (?=(s|ms|%|1/s)\b|%)", "\\1\N{NO-BREAK SPACE}", text)
    return "\n".join(wrap(glued, max(10, width), break_on_hyphens=False)).replace("\N{NO-BREAK SPACE}", " ")


def _style(valid: str, *, is_expected: bool) -> str:
    """Return how a verdict or a check's result is shown: a failure that the experiment expects is not red."""
    return "bold" if is_expected and valid != "pass" else STYLES.get(valid, "bold")


def _opening(run: StoredRun, symbols: Symbols, width: int, *, is_column: bool = False) -> RenderableType:
    """Lay out the story. With `is_column`, even the command is wrapped, to stay inside its column."""
    story = story_of(run)
    parts: list[RenderableType] = [headline(story, symbols)]
    parts += [indented(line, width) for line in (*story.reasons, f"Tested: {story.tested}")]
    if flow := failed_request(run):
        parts.append(request(flow, symbols, width))
    parts += [Group("", indented(text, width)) for text in (story.description, story.happened) if text]
    if story.steps:
        parts += ["", steps_table(story.steps)]
    parts += [indented(line, width) for line in story.not_tried]
    parts.append("")
    if story.metrics:
        parts.append(highlights_table(story, width))
    next_step = f"Next: {story.next_command}"
    return Group(*parts, indented(next_step, width) if is_column else unbroken(f"  {next_step}"))


def _checks(run: StoredRun, symbols: Symbols, width: int, *, is_whole: bool) -> RenderableType:
    """Return the evidence of each check that did not pass, the thresholds that were not met, and what passed."""
    parts: list[RenderableType] = []
    is_expected = run.verdict is not None and run.verdict.as_expected
    for explanation in evidence(run, symbols):
        style = _style(explanation.valid, is_expected=is_expected)
        parts += [
            _statement(explanation.valid, explanation.name, explanation.why, style, symbols, width),
            _evidence_table(explanation, is_whole=is_whole),
            "",
        ]
    thresholds = [threshold for threshold in summary.thresholds(run) if threshold.valid != "pass" or is_whole]
    for threshold in thresholds:
        style = _style(threshold.valid, is_expected=is_expected)
        parts.append(_statement(threshold.valid, f"threshold {threshold.name}", threshold.text, style, symbols, width))
    if thresholds:
        parts.append("")
    passed = [check.name for check in summary.checks(run) if check.valid == "pass"]
    if passed:
        parts += [_passed_checks(passed, symbols, width), ""]
    return Group(*parts)


def _passed_checks(names: Sequence[str], symbols: Symbols, width: int) -> RenderableType:
    sign = Text(f"{symbols.verdicts['pass']} ", style=STYLES["pass"])
    lines = wrap(f"passed: {', '.join(names)}", width - 2, break_on_hyphens=False)
    row = Table.grid()
    row.add_row(sign, Text("\n".join(lines)))
    return row


def _statement(valid: str, name: str, text: str, style: str, symbols: Symbols, width: int) -> RenderableType:
    """Lay out a result on one line if it fits, otherwise with the text indented below the name."""
    head = Text(f"{symbols.verdicts.get(valid, '!')} {name}", style=style, overflow="fold")
    if len(head) + 2 + len(text) <= width:
        return head.append(f"  {text}", style="default")
    return Group(head, indented(text, width))


def _evidence_table(explanation: Explanation, *, is_whole: bool) -> RenderableType:
    table = Table.grid(padding=(0, 3, 0, 0))
    table.add_column(style="dim", no_wrap=True)
    table.add_column(overflow="fold")
    parts = {
        "expected": explanation.expected,
        "evidence": _findings_table(explanation.steps, is_whole=is_whole) if explanation.steps else "",
        "lost": explanation.lost,
        "fault": explanation.fault,
    }
    for label, content in parts.items():
        if content:
            table.add_row(label, Text(content, overflow="fold") if isinstance(content, str) else content)
    lines: list[RenderableType] = [Padding(table, (0, 0, 0, 2), expand=False)] if table.row_count else []
    if explanation.next:
        lines.append(unbroken(f"  {'next':11}{explanation.next}"))
    return Group(*lines)


def _findings_table(steps: Sequence[Step], *, is_whole: bool) -> RenderableType:
    table = Table.grid(Column(no_wrap=True), Column(overflow="fold"), padding=(0, 2, 0, 0))
    for step in steps:
        log_rows = [Text(row, style="dim", overflow="fold") for row in step.rows] if is_whole else []
        table.add_row(step.time, Group(Text(step.text, overflow="fold"), *log_rows))
    return table


def _timeline(run: StoredRun, width: int, symbols: Symbols) -> RenderableType:
    lines: list[RenderableType] = [_title("timeline")]
    for row in timeline(run, width, symbols):
        text = Text(f"{row.label}  ", no_wrap=True, overflow="crop")
        text.append(row.signs, style=ROW_STYLES.get(row.kind, ""))
        if row.kind == "availability":
            _colour_levels(text, len(row.label) + 2, row.signs, symbols)
        lines.append(text)
    has_leader = run.recording.info.leader_event is not None
    return Group(*lines, Text(legend(symbols, has_leader=has_leader), style="dim"), Text(""))


def _colour_levels(text: Text, offset: int, signs: str, symbols: Symbols) -> None:
    styles = {symbols.levels[-1]: "green", symbols.none: "bold red", symbols.nothing: "dim"}
    for column, sign in enumerate(signs):
        text.stylize(styles.get(sign, "yellow"), offset + column, offset + column + 1)


def _metrics(run: StoredRun, width: int, *, is_whole: bool) -> RenderableType:
    """Return the metrics by phase: the main ones, or all."""
    phases, rows = summary.metric_table(run, is_whole=is_whole)
    value_columns = zip(phases, *(row.values for row in rows), strict=True)
    values_width = sum(1 + max(map(len, column)) for column in value_columns)
    name_width = max(12, width - values_width - 1)

    table = Table.grid(padding=(0, 1, 0, 0))
    table.add_column(overflow="fold", ratio=1)
    for _ in phases:
        table.add_column(justify="right", overflow="fold")
    headings = phases if len(phases) > 1 else ("",)
    table.add_row(_title(summary.metrics_title(run)), *map(_title, headings))
    for row in rows:
        name = "\n".join(wrap(row.name, name_width))
        table.add_row(Text(name), *map(Text, row.values))

    more = len(run.metrics or {}) - summary.MAX_METRICS
    if is_whole or more <= 0:
        return Group(table, "")
    hint = unbroken(f"{more} more metrics: chaosctl report --all {run_argument(run)}", "dim")
    return Group(table, hint, "")


def _problems(run: StoredRun) -> RenderableType:
    problems = summary.problems(run)
    if not problems:
        return Group()
    lines = [Padding(Text(f"! {problem}", overflow="fold"), (0, 0, 0, 2), expand=False) for problem in problems]
    return Group(_title("problems"), *lines, Text(""))


def _title(text: str) -> Text:
    return Text(text, style="bold")
