"""Render the full report of a run for a terminal, as `chaosctl report` prints it.

    ✓ PASS  raft-election-leader-crash  (as expected)
      11 of 11 checks passed. 1 of 1 threshold met.
      Tested: raft-election, 5 nodes, simulation, seed 1

    ...
    metrics                      before   faults    after       all
    availability in 0.5 s         100 %     71 %    100 %   87.86 %

The report opens with the `Story` of the run: the verdict, its reasons, and what the faults did. The evidence of failed
checks, a timeline, the metrics and any problems follow. Other modules choose the words, and this one only lays them
out. It also prints two runs side by side.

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

from chaosctl.history.request_flow import RequestFlow, failed_request
from chaosctl.history.stored_run import StoredRun
from chaosctl.reports import summary
from chaosctl.reports.evidence import EvidenceLine, Explanation, explain_checks
from chaosctl.reports.request_text import MAX_STEPS, request_lines
from chaosctl.reports.steps import StepRow
from chaosctl.reports.story import Story, run_argument, story_of
from chaosctl.reports.symbols import Symbols, symbols_for
from chaosctl.reports.text_timeline import legend, timeline
from chaosctl.text import printable

VERDICT_STYLES = {"pass": "green", "fail": "bold red", "unknown": "yellow", "broken": "bold red"}
"""The Rich style of each verdict. A run is "broken" if it ended without one."""

ROW_STYLES = {"fault": "red", "leader": "cyan", "axis": "dim"}

MIN_SIDE_BY_SIDE_COLUMNS = 110
"""In a narrower terminal, two runs are printed one below the other."""

MAX_TEXT_COLUMNS = 100
"""Longer lines of text are hard to read."""

MIN_TABLE_COLUMNS = 50
"""In narrower columns even short words are broken."""

GAP_BETWEEN_RUNS = 4

INDENT = (0, 0, 0, 2)
"""The padding of everything below a heading. As in CSS, Rich's order is top, right, bottom, left."""


def standard_console() -> Console:
    """Return a console on stdout that escapes the characters which its encoding lacks."""
    if isinstance(sys.stdout, TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    return Console(highlight=False, emoji=False)


def render(run: StoredRun, console: Console, *, show_all: bool = False) -> None:
    """Print the report. `show_all` adds all metrics, and the log rows behind the evidence."""
    symbols = symbols_for(console.encoding)
    width = min(console.width, MAX_TEXT_COLUMNS)
    console.print(_opening_section(run, symbols, width), "", crop=False)
    console.print(_check_section(run, symbols, width, show_all=show_all), crop=False)
    console.print(_timeline_section(run, console.width, symbols))
    if run.metrics:
        console.print(_metrics_section(run, console.width, show_all=show_all), crop=False)
    console.print(_problem_section(run))
    console.print(Text(printable(str(run.folder)), style="dim", overflow="fold"))


def render_headline(run: StoredRun, console: Console) -> None:
    """Print the verdict alone, on one line."""
    console.print(headline(story_of(run), symbols_for(console.encoding)), soft_wrap=True)


def side_by_side(runs: Sequence[StoredRun], console: Console) -> None:
    """Print the openings and timelines of several runs: in columns if there are two and they fit."""
    symbols = symbols_for(console.encoding)
    if console.width < MIN_SIDE_BY_SIDE_COLUMNS or len(runs) != 2:
        for run in runs:
            opening = _opening_section(run, symbols, console.width)
            console.print(opening, "", _timeline_section(run, console.width, symbols), crop=False)
        return

    width = (console.width - GAP_BETWEEN_RUNS) // 2
    columns = Table.grid(padding=(0, GAP_BETWEEN_RUNS, 0, 0))
    for _ in runs:
        columns.add_column(width=width, overflow="fold")
    columns.add_row(*(Group(_opening_section(run, symbols, width, is_column=True), "") for run in runs))
    columns.add_row(*(_timeline_section(run, width, symbols) for run in runs))
    console.print(columns)


# Parts that `screen.py` uses too.


def headline(story: Story, symbols: Symbols) -> Text:
    """Return the verdict line, which is red only if the verdict is unexpected."""
    # An unexpected pass must look like a failure, so an unexpected verdict takes its style from the story's tone.
    styled_as = story.verdict if story.is_expected else story.tone
    style = _verdict_style(styled_as, is_expected=story.is_expected)
    text = Text(overflow="fold")
    text.append(f"{symbols.verdicts.get(story.verdict, '!')} {story.label}", style=style)
    text.append(f"  {story.name}", style="bold")
    text.append(f"  ({story.expectation})", style="green" if story.is_expected else "")
    return text


def request_block(flow: RequestFlow, symbols: Symbols, width: int, limit: int = MAX_STEPS) -> RenderableType:
    """Lay out about `limit` messages of a request, below an empty line."""
    lines = [Text(f"  {line}") for line in request_lines(flow, symbols, limit)]
    return Group("", paragraph_of(f"Request {printable(flow.id)}:", width), *lines)


def steps_table(steps: Sequence[StepRow]) -> RenderableType:
    """Lay out the faults of a stepwise run, which applies one fault at a time. The first row has the headings."""
    table = Table.grid(*(Column(overflow="fold") for _ in StepRow._fields), padding=(0, 2, 0, 0))
    for row in steps:
        table.add_row(*map(Text, row), style="" if table.row_count else "bold")
    return Padding(table, INDENT, expand=False)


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
        table.add_row(metric.name, metric.value, wrap_text(metric.note, room))
    return Padding(table, INDENT, expand=False)


def unwrapped_line(text: str, style: str = "") -> Text:
    """Leave the wrapping of a line to the terminal, so that a command in it can be copied whole."""
    return Text(text, style=style, no_wrap=True, overflow="ignore")


def paragraph_of(text: str, width: int, indent: int = 2) -> RenderableType:
    """Wrap a paragraph to `width` columns, including its indent."""
    return Padding(Text(wrap_text(text, width - indent), overflow="fold"), (0, 0, 0, indent), expand=False)


def wrap_text(text: str, width: int) -> str:
    """Wrap text without separating a number from its unit, as in "103 ms".

    The space between the two becomes a no-break space while the text is wrapped, and then an ordinary space again.
    """
    with_glued_units = re.sub(r"(\d) (?=(s|ms|%|1/s)\b|%)", "\\1\N{NO-BREAK SPACE}", text)
    lines = wrap(with_glued_units, max(10, width), break_on_hyphens=False)
    return "\n".join(lines).replace("\N{NO-BREAK SPACE}", " ")


# The sections of the full report.


def _verdict_style(valid: str, *, is_expected: bool) -> str:
    """Return how a verdict or a check's result is shown: a failure that the experiment expects is not red."""
    return "bold" if is_expected and valid != "pass" else VERDICT_STYLES.get(valid, "bold")


def _opening_section(run: StoredRun, symbols: Symbols, width: int, *, is_column: bool = False) -> RenderableType:
    """Lay out the story. With `is_column`, even the command is wrapped, to stay inside its column."""
    story = story_of(run)
    parts: list[RenderableType] = [headline(story, symbols)]
    parts += [paragraph_of(line, width) for line in (*story.reasons, f"Tested: {story.tested}")]
    if flow := failed_request(run):
        parts.append(request_block(flow, symbols, width))
    parts += [Group("", paragraph_of(text, width)) for text in (story.description, story.narrative) if text]
    if story.steps:
        parts += ["", steps_table(story.steps)]
    parts += [paragraph_of(line, width) for line in story.not_tried]
    parts.append("")
    if story.metrics:
        parts.append(highlights_table(story, width))

    next_step = f"Next: {story.next_command}"
    return Group(*parts, paragraph_of(next_step, width) if is_column else unwrapped_line(f"  {next_step}"))


def _check_section(run: StoredRun, symbols: Symbols, width: int, *, show_all: bool) -> RenderableType:
    """Return the evidence of each check that did not pass, the thresholds that were not met, and what passed."""
    parts: list[RenderableType] = []
    is_expected = run.verdict is not None and run.verdict.as_expected
    for explanation in explain_checks(run, symbols):
        style = _verdict_style(explanation.valid, is_expected=is_expected)
        parts += [
            _result_line(explanation.valid, explanation.name, explanation.why, style, symbols, width),
            _evidence_table(explanation, show_all=show_all),
            "",
        ]

    thresholds = [threshold for threshold in summary.threshold_lines(run) if threshold.valid != "pass" or show_all]
    for threshold in thresholds:
        style = _verdict_style(threshold.valid, is_expected=is_expected)
        name = f"threshold {threshold.name}"
        parts.append(_result_line(threshold.valid, name, threshold.text, style, symbols, width))
    if thresholds:
        parts.append("")

    passed = [check.name for check in summary.check_lines(run) if check.valid == "pass"]
    if passed:
        parts += [_passed_checks(passed, symbols, width), ""]
    return Group(*parts)


def _passed_checks(names: Sequence[str], symbols: Symbols, width: int) -> RenderableType:
    sign = Text(f"{symbols.verdicts['pass']} ", style=VERDICT_STYLES["pass"])
    lines = wrap(f"passed: {', '.join(names)}", width - 2, break_on_hyphens=False)
    row = Table.grid()
    row.add_row(sign, Text("\n".join(lines)))
    return row


def _result_line(valid: str, name: str, text: str, style: str, symbols: Symbols, width: int) -> RenderableType:
    """Lay out a result on one line if it fits, otherwise with the text indented below the name."""
    head = Text(f"{symbols.verdicts.get(valid, '!')} {name}", style=style, overflow="fold")
    if len(head) + 2 + len(text) <= width:
        return head.append(f"  {text}", style="default")
    return Group(head, paragraph_of(text, width))


def _evidence_table(explanation: Explanation, *, show_all: bool) -> RenderableType:
    table = Table.grid(padding=(0, 3, 0, 0))
    table.add_column(style="dim", no_wrap=True)
    table.add_column(overflow="fold")
    parts = {
        "expected": explanation.expected,
        "evidence": _findings_table(explanation.findings, show_all=show_all) if explanation.findings else "",
        "lost": explanation.lost_message,
        "fault": explanation.fault,
    }
    for label, content in parts.items():
        if content:
            table.add_row(label, Text(content, overflow="fold") if isinstance(content, str) else content)

    lines: list[RenderableType] = [Padding(table, INDENT, expand=False)] if table.row_count else []
    if explanation.next_command:  # It stays outside the table, which would wrap it, but lines up with the columns.
        lines.append(unwrapped_line(f"  {'next':11}{explanation.next_command}"))
    return Group(*lines)


def _findings_table(findings: Sequence[EvidenceLine], *, show_all: bool) -> RenderableType:
    table = Table.grid(Column(no_wrap=True), Column(overflow="fold"), padding=(0, 2, 0, 0))
    for finding in findings:
        log_rows = [Text(row, style="dim", overflow="fold") for row in finding.rows] if show_all else []
        table.add_row(finding.time, Group(Text(finding.text, overflow="fold"), *log_rows))
    return table


def _timeline_section(run: StoredRun, width: int, symbols: Symbols) -> RenderableType:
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
    """Colour each sign of an availability row. The signs start at `offset` in `text`."""
    styles = {symbols.levels[-1]: "green", symbols.outage: "bold red", symbols.idle: "dim"}
    for column, sign in enumerate(signs):
        text.stylize(styles.get(sign, "yellow"), offset + column, offset + column + 1)


def _metrics_section(run: StoredRun, width: int, *, show_all: bool) -> RenderableType:
    """Return the metrics by phase: the main ones, or all."""
    phases, rows = summary.metric_table(run, show_all=show_all)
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

    omitted = len(run.metrics or {}) - summary.MAX_METRICS
    if show_all or omitted <= 0:
        return Group(table, "")
    hint = unwrapped_line(f"{omitted} more metrics: chaosctl report --all {run_argument(run)}", "dim")
    return Group(table, hint, "")


def _problem_section(run: StoredRun) -> RenderableType:
    problems = summary.problem_lines(run)
    if not problems:
        return Group()
    lines = [Padding(Text(f"! {problem}", overflow="fold"), INDENT, expand=False) for problem in problems]
    return Group(_title("problems"), *lines, Text(""))


def _title(text: str) -> Text:
    return Text(text, style="bold")
