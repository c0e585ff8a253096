"""The diagrams, paragraphs and tables that follow a screen in a terminal.

Everything is Rich `Text`, never markup, so brackets in a node's output are not interpreted. Colour always comes with a
symbol or word that says the same.
"""

import re
from collections.abc import Sequence
from itertools import zip_longest

from rich.console import Group, RenderableType
from rich.text import Text

from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.details.incidents import comparison_table
from chaosctl.reports.sequence.diagram import Diagram
from chaosctl.reports.sequence.text import diagram_lines, trace_lines
from chaosctl.reports.wording.formatting import glue_units
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.text import align_left, align_right, text_width, wrap_words

# Widths, in characters.
INDENT = 2
COLUMN_SPACING = 2
MAX_TEXT_WIDTH = 100  # Longer lines are hard to read.


def diagram_block(diagram: Diagram, symbols: Symbols, width: int) -> RenderableType:
    """Lay out a sequence diagram."""
    lines = diagram_lines(diagram, symbols, width - INDENT)
    return Group(*(Text(f"  {line}", no_wrap=True, overflow="crop") for line in lines))


def trace_block(trace: Diagram, symbols: Symbols, width: int) -> RenderableType:
    """Lay out the trace of a shrunk run."""
    return Group(*map(unwrapped_line, trace_lines(trace, symbols, width)), paragraph_of(trace.caption, width))


def comparison_block(run: StoredRun, symbols: Symbols, width: int) -> list[RenderableType]:
    """Lay out the expected and the found data, if a finding has any."""
    table = comparison_table(run, symbols)
    if not table:
        return []
    headings, *rows = table
    indented_rows = [[" " * INDENT + name, *cells] for name, *cells in rows]
    alignments = "<" + ">" * (len(headings) - 2) + "<"
    return [*headed_table([headings, *indented_rows], alignments, width, indent=0)]


# Layout.


def paragraph_of(text: str, width: int) -> RenderableType:
    """Wrap and indent a paragraph. `width` includes the indent."""
    return Text("  " + wrap_text(text, width - INDENT).replace("\n", "\n  "), overflow="ignore")


def unwrapped_line(text: str, style: str = "") -> Text:
    """Leave the wrapping of a line to the terminal, so that a command in it can be copied whole."""
    return Text(text, style=style, no_wrap=True, overflow="ignore")


def wrap_text(text: str, width: int) -> str:
    """Wrap text without separating a number from its unit, as in "103 ms", or breaking a trigger to copy."""
    text = re.sub(r"when = \{.*?\}", lambda trigger: trigger[0].replace(" ", "\N{NO-BREAK SPACE}"), text)
    lines = wrap_words(glue_units(text), max(10, width))
    return "\n".join(lines).replace("\N{NO-BREAK SPACE}", " ")


def title(text: str) -> Text:
    return unwrapped_line(text, "bold")


def headed_table(rows: Sequence[Sequence[str]], alignments: str, width: int, *, indent: int = INDENT) -> list[Text]:
    """Return the `table_rows` of a table whose first row has the headings."""
    lines = table_rows(rows, alignments, width, indent=indent)
    lines[0].stylize("bold")
    return lines


def table_rows(rows: Sequence[Sequence[str]], alignments: str, width: int, *, indent: int = INDENT) -> list[Text]:
    """Lay out a table without borders. `alignments` has "<" or ">" for each column, and cells wrap to fit `width`.

    We do not use Rich's tables, because they break or cut a word that is wider than its column.
    """
    widths = _column_widths(rows, room=width - indent - COLUMN_SPACING * (len(alignments) - 1))
    texts = []
    for row in rows:
        cells = [wrap_words(glue_units(cell), column_width) for cell, column_width in zip(row, widths, strict=True)]
        lines = []
        for pieces in zip_longest(*cells, fillvalue=""):
            line = (" " * COLUMN_SPACING).join(map(_aligned, pieces, alignments, widths))
            lines.append(" " * indent + line.replace("\N{NO-BREAK SPACE}", " ").rstrip())
        texts.append(unwrapped_line("\n".join(lines)))
    return texts


def _column_widths(rows: Sequence[Sequence[str]], room: int) -> list[int]:
    """Narrow the widest columns until all fit the room, but none below its longest word."""
    columns = list(zip(*rows, strict=True))
    widths = [max(1, *map(text_width, column)) for column in columns]
    word_widths = [max(1, *map(text_width, glue_units(" ".join(column)).split(" "))) for column in columns]
    for _ in range(sum(widths) - room):
        narrowable = [number for number, width in enumerate(widths) if width > word_widths[number]]
        if narrowable:
            widths[max(narrowable, key=widths.__getitem__)] -= 1
    return widths


def _aligned(text: str, alignment: str, width: int) -> str:
    return align_left(text, width) if alignment == "<" else align_right(text, width)
