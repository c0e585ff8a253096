"""The headline, paragraphs and tables that open the report of a run in a terminal.

`full.py` prints them all in the full report, and `screen.py` as many as fit one screen.

Everything is Rich `Text`, never markup, so brackets in a node's output are not interpreted. Colour always comes with a
symbol or word that says the same.
"""

import re
from collections.abc import Sequence
from textwrap import wrap

from rich.console import Group, RenderableType
from rich.padding import Padding
from rich.table import Column, Table
from rich.text import Text

from chaosctl.reports.facts import LEFT_OUT
from chaosctl.reports.formatting import join_nonempty, time_text
from chaosctl.reports.logs import MAX_QUOTES, Quotes
from chaosctl.reports.outline import Line, Outline
from chaosctl.reports.sequence.diagram import Diagram
from chaosctl.reports.sequence.text import diagram_lines, narrow_legend, narrow_lines
from chaosctl.reports.steps import StepRow
from chaosctl.reports.story import Story
from chaosctl.reports.symbols import Symbols
from chaosctl.support.text import shorten

VERDICT_STYLES = {"pass": "green", "fail": "bold red", "unknown": "yellow", "broken": "bold red"}
"""The Rich style of each verdict. A run is "broken" if it ended without one."""

# Widths, in characters.
INDENT = 2
COLUMN_GAP = 2
MAX_TEXT_WIDTH = 100  # Longer lines are hard to read.
MIN_QUOTE_WIDTH = 30
MIN_TABLE_WIDTH = 50  # In a narrower table, even short words are broken.

SPACE_BEFORE_UNIT = re.compile(r"(?<=\d) (?=(s|ms)\b|%)")


# Parts of the opening.


def headline(story: Story, symbols: Symbols) -> Text:
    """Return the verdict line, which is red only if the verdict is unexpected."""
    # An unexpected pass must look like a failure, so an unexpected verdict takes its style from the story's tone.
    styled_as = story.verdict if story.is_expected else story.tone
    style = verdict_style(styled_as, is_expected=story.is_expected)
    text = Text(overflow="fold")
    text.append(f"{symbols.verdicts.get(story.verdict, '!')} {story.label}", style=style)
    text.append(f"  {story.name}", style="bold")
    text.append(f"  ({story.expectation})", style="green" if story.is_expected else "")
    return text


def diagram_block(diagram: Diagram, symbols: Symbols, width: int, limit: int | None = None) -> RenderableType:
    """Lay out at most `limit` rows of a sequence diagram."""
    lines = diagram_lines(diagram, symbols, width - INDENT, limit)
    return Group(*(Text(f"  {line}", no_wrap=True, overflow="crop") for line in lines))


def facts_table(rows: Sequence[tuple[str, str]], width: int) -> RenderableType:
    """Lay out the time and text of facts, below an empty line."""
    time_width = max((len(time) for time, _ in rows), default=0)
    text_column = INDENT + time_width + COLUMN_GAP
    lines = []
    for time, text in rows:
        has_command = time == LEFT_OUT
        wrapped = text if has_command else wrap_text(text, width - text_column).replace("\n", "\n" + " " * text_column)
        lines.append(unwrapped_line(f"  {time:>{time_width}}  {wrapped}", "dim" if has_command else ""))
    return Group("", *lines) if lines else Group()


def outline_block(outline: Outline, lines: Sequence[Line], symbols: Symbols, width: int) -> RenderableType:
    """Lay out some lines of an outline beside their lifelines. The heading says if there are more."""
    rows = [line.row for line in lines]
    heading, drawings = narrow_lines(outline.diagram, rows, symbols)
    time_width = max(len(time_text(line.row.step.time_ns)) for line in lines)
    text_width = width - (INDENT + len(heading) + time_width + COLUMN_GAP)
    count = f"{len(lines)} of {len(outline.lines)} steps" if len(lines) < len(outline.lines) else ""
    remark = join_nonempty(", ", count, *narrow_legend(rows, symbols))
    texts = [Text.assemble((f"  {heading.rstrip()}", "bold"), (remark and f" ({remark})", "dim"))]
    for line, (drawing, lifelines) in zip(lines, drawings, strict=True):
        first, *others = wrap_text(line.text, text_width).split("\n")
        texts.append(unwrapped_line(f"  {drawing}{time_text(line.row.step.time_ns):>{time_width}}  {first}"))
        texts += [unwrapped_line(f"  {lifelines}{'':{time_width}}  {other}") for other in others]
    return Group(*texts)


def quotes_block(quotes: Quotes, width: int, limit: int = MAX_QUOTES, rows_each: int = 3) -> RenderableType:
    """Lay out at most `limit` lines of the logs below their heading, each cut to about `rows_each` rows."""
    shown = quotes.in_order(limit)
    time_width, node_width = max(len(quote.time) for quote in shown), max(len(quote.node) for quote in shown)
    texts = []
    for quote in shown:
        label = f"    {quote.time:>{time_width}}  {quote.node:<{node_width}}  "
        room = max(MIN_QUOTE_WIDTH, width - len(label))
        rows = wrap(shorten(quote.text, room * rows_each - len(quote.repeats)) + quote.repeats, room)
        texts.append(Text.assemble((label, "dim"), ("\n" + " " * len(label)).join(rows), overflow="fold"))
    return Group(paragraph_of(quotes.heading(limit), width), *texts)


def steps_table(steps: Sequence[StepRow]) -> RenderableType:
    """Lay out the faults of a run that applied them one at a time. The first row has the headings."""
    table = grid(*(Column(overflow="fold") for _ in StepRow._fields), gap=COLUMN_GAP)
    for row in steps:
        is_heading = table.row_count == 0
        table.add_row(*map(Text, row), style="bold" if is_heading else "")
    return indented(table)


def highlights_table(story: Story, width: int) -> RenderableType:
    """Lay out the key metrics: name, value and note."""
    is_wide = width > MIN_TABLE_WIDTH
    name, value = (Column(overflow="fold", no_wrap=is_wide) for _ in range(2))
    table = grid(name, value, Column(overflow="fold"), gap=COLUMN_GAP)

    name_width = max(len(metric.name) for metric in story.metrics)
    value_width = max(len(metric.value) for metric in story.metrics)
    note_width = width - (INDENT + name_width + COLUMN_GAP + value_width + COLUMN_GAP)
    for metric in story.metrics:
        table.add_row(metric.name, metric.value, wrap_text(metric.note, note_width))
    return indented(table)


def verdict_style(verdict: str, *, is_expected: bool) -> str:
    """Return the style for the verdict of a run or of a check. A failure that the experiment expects is not red."""
    if is_expected and verdict != "pass":
        return "bold"
    return VERDICT_STYLES.get(verdict, "bold")


def availability_style(sign: str, symbols: Symbols) -> str:
    styles = {symbols.levels[-1]: "green", symbols.outage: "bold red", symbols.idle: "dim"}
    return styles.get(sign, "yellow")


# Layout.


def paragraph_of(text: str, width: int) -> RenderableType:
    """Wrap and indent a paragraph. `width` includes the indent."""
    return indented(Text(wrap_text(text, width - INDENT), overflow="fold"))


def unwrapped_line(text: str, style: str = "") -> Text:
    """Leave the wrapping of a line to the terminal, so that a command in it can be copied whole."""
    return Text(text, style=style, no_wrap=True, overflow="ignore")


def wrap_text(text: str, width: int) -> str:
    """Wrap text without separating a number from its unit, as in "103 ms"."""
    with_glued_units = SPACE_BEFORE_UNIT.sub("\N{NO-BREAK SPACE}", text)
    lines = wrap(with_glued_units, max(10, width), break_on_hyphens=False)
    return "\n".join(lines).replace("\N{NO-BREAK SPACE}", " ")


def grid(*columns: Column, gap: int) -> Table:
    """Return a table without borders, with `gap` spaces between its columns."""
    return Table.grid(*columns, padding=(0, gap, 0, 0))  # As in CSS: top, right, bottom, left.


def indented(content: RenderableType) -> RenderableType:
    return Padding(content, (0, 0, 0, INDENT), expand=False)
