"""Draws a sequence diagram with characters, for terminals and Markdown.

A label stands in its arrow if it fits there, and otherwise beside it. Words cover the lifelines behind them.
"""

from collections.abc import Mapping
from itertools import pairwise, zip_longest
from textwrap import wrap

from chaosctl.reports.formatting import time_text
from chaosctl.reports.sequence.diagram import ROWS, Arrow, Diagram, Note, Row
from chaosctl.reports.symbols import UNICODE, Symbols
from chaosctl.support.text import printable

MAX_SPACING = 26
MIN_SPACING = 4
MAX_HEADING_ROWS = 4

WORDS_COLUMNS = 26
"""The room to the right of the last lifeline."""

LIFELINES = {"running": "│", "leader": "┃", "paused": "┊", "down": " "}

TO_ASCII = str.maketrans("│┃┊├┤┼─◄►●‖✗⋮╏", "|H:+++-<>*=x:#")


def diagram_lines(diagram: Diagram, symbols: Symbols, width: int, limit: int = ROWS) -> list[str]:
    """Return the headings and at most `limit` rows, in lines of at most `width` characters.

    A row with many words takes two lines.
    """
    rows = diagram.rows(limit)
    if not rows or not diagram.lifelines:
        return []
    margin = max(len(time_text(row.step.time_ns)) for row in rows) + 2
    width = max(width - margin, MIN_SPACING * len(diagram.lifelines) + WORDS_COLUMNS // 2)
    spacing = (width - WORDS_COLUMNS) // max(1, len(diagram.lifelines) - 1)
    spacing = max(MIN_SPACING, min(MAX_SPACING, spacing))
    columns = {lifeline.name: spacing * position for position, lifeline in enumerate(diagram.lifelines)}

    headings = [
        [
            printable(name, spacing - 1),
            *wrap(printable(", ".join(roles)), spacing - 1, max_lines=MAX_HEADING_ROWS - 1, placeholder=""),
        ]
        for name, roles in diagram.lifelines
    ]
    lines = [
        " " * margin + "".join(word.ljust(spacing) for word in row) for row in zip_longest(*headings, fillvalue="")
    ]
    last_time = ""
    for row in rows:
        canvas = _lifelines(diagram, row, spacing, width)
        if isinstance(row.step, Arrow):
            left, right, words = _draw_arrow(canvas, row.step, columns)
        else:
            left, right, words = _draw_note(canvas, row.step, columns)
        canvases = [canvas, _lifelines(diagram, row, spacing, width)]
        used_count = _write_beside(canvases, words, left, right)
        time = "" if isinstance(row.step, Note) and row.step.kind == "gap" else time_text(row.step.time_ns)
        lines.append((time if time != last_time else "").ljust(margin) + "".join(canvas))
        lines += [" " * margin + "".join(more) for more in canvases[1:used_count]]
        last_time = time
    return [(line if symbols is UNICODE else line.translate(TO_ASCII)).rstrip() for line in lines]


def _lifelines(diagram: Diagram, row: Row, spacing: int, width: int) -> list[str]:
    canvas = [" "] * width
    for position, state in enumerate(row.states):
        canvas[spacing * position] = LIFELINES[state.status]
    if row.is_split and diagram.wall:
        canvas[spacing * diagram.wall[0] - spacing // 2] = "╏"
    return canvas


def _draw_arrow(canvas: list[str], arrow: Arrow, columns: Mapping[str, int]) -> tuple[int, int, str]:
    """Return the columns of its ends, and the words that did not fit between them."""
    ends = sorted(columns[name] for name in arrow.lifelines)
    left, right = ends[0], ends[-1]
    for column in range(left + 1, right):
        if column not in ends or canvas[column] == " ":
            canvas[column] = "─"
    sender_columns = [columns[name] for name in arrow.senders]
    for column in sender_columns:
        canvas[column] = "├" if column == left else "┤" if column == right else "┼"
    for name in arrow.receivers:
        column = columns[name]
        if min(sender_columns) < column:
            canvas[column - 1] = "✗" if name in arrow.lost else "►"
        if max(sender_columns) > column:
            canvas[column + 1] = "✗" if name in arrow.lost else "◄"

    text = f" {arrow.text} "
    start, end = max(pairwise(ends), key=lambda pair: pair[1] - pair[0])
    if len(text) > end - start - 3:
        return left, right, arrow.text
    start += 2 + (len(text) < end - start - 4)
    canvas[start : start + len(text)] = text
    return left, right, ""


def _draw_note(canvas: list[str], note: Note, columns: Mapping[str, int]) -> tuple[int, int, str]:
    """Return the columns of its first and last mark, and its words."""
    sign = {"fault": "✗", "violation": "✗", "pause": "‖", "gap": "⋮"}.get(note.kind, "!" if note.is_evidence else "●")
    marked = sorted(columns[name] for name in note.lifelines) or [0]
    for column in marked:
        canvas[column] = sign
    return marked[0], marked[-1], note.text


def _write_beside(canvases: list[list[str]], words: str, left: int, right: int) -> int:
    """Write to the right of the columns from `left` to `right`, or to their left if only that has room.

    Return how many lines that took.
    """
    room = len(canvases[0]) - right - 2
    if room < len(words) < left:
        canvases[0][left - len(words) - 1 : left] = f"{words} "
        return 1
    parts = wrap(words, room, max_lines=len(canvases), placeholder="...", break_on_hyphens=False)
    for canvas, part in zip(canvases, parts, strict=False):
        canvas[right + 1 : right + len(part) + 3] = f" {part} "
    return len(parts)
