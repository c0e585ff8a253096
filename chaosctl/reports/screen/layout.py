"""Draws a `Screen` as lines of text, for a terminal, a CI log or a block of code in Markdown.

Everything is Rich `Text`, never markup, so brackets in a node's output are not interpreted. Colour always comes with a
sign or a word that says the same.
"""

import re
import sys
from collections.abc import Iterator, Sequence

from rich.console import Console
from rich.text import Text

from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.screen.blocks import (
    LOGGED,
    STRIP_CELLS,
    Alert,
    GateLine,
    Headline,
    Matrix,
    NextCommand,
    NoteLine,
    Screen,
    StepLine,
    Strip,
    Trends,
    ValueTable,
)
from chaosctl.reports.screen.matrix_lines import matrix_lines
from chaosctl.reports.screen.trend_lines import trend_lines
from chaosctl.reports.wording.formatting import glue_units, time_ticks
from chaosctl.reports.wording.symbols import UNICODE, Symbols, symbols_for
from chaosctl.support.text import align_left, align_right, text_width, truncate, wrap_words

ROWS, COLUMNS = 24, 80
"""The size of a standard terminal. A wider one gets the same screen, so that it can be pasted anywhere."""

ANSWER_LINES = 3
"""An answer always gets this many. A longer one takes the rows that the other blocks leave."""

GATE_VALUE_LINES = 2
MAX_NOTE_LINES = 3

INDENT = "  "
GAP = "  "
MIN_NAME_WIDTH = 15
MAX_NAME_WIDTH = COLUMNS - STRIP_CELLS - len(INDENT + GAP)
MAX_TICKS = 6

STYLES = {Verdict.PASS: "green", Verdict.FAIL: "bold red", Verdict.UNKNOWN: "yellow", None: "bold red"}


def print_screen(screen: Screen, console: Console, *, is_whole: bool = False) -> None:
    """Print a screen. With `is_whole`, no text and no note is cut, however long the screen gets."""
    for line in screen_lines(screen, symbols_for(console.encoding), is_whole=is_whole):
        console.print(line, soft_wrap=True)


def screen_text(screen: Screen, *, is_whole: bool = False) -> str:
    """Return a screen without colours, for a file."""
    return "\n".join(line.plain for line in screen_lines(screen, UNICODE, is_whole=is_whole))


def screen_lines(screen: Screen, symbols: Symbols, *, is_whole: bool = False) -> list[Text]:
    """Return the lines of a screen. Beyond ROWS, the empty lines between the blocks go, from the last one up."""
    name_width = _name_width(screen)
    blocks = [
        list(_gate_lines(screen.gate, name_width, symbols, sys.maxsize if is_whole else GATE_VALUE_LINES)),
        list(_strip_lines(screen.strip, name_width, symbols)) if screen.strip else [],
        list(_trend_lines(screen.trends, name_width, symbols)) if screen.trends else [],
        list(_table_blocks(screen.table, name_width, symbols)) if screen.table else [],
        list(_matrix_lines(screen.matrix, symbols)) if screen.matrix else [],
    ]
    taken_rows = 1 + ANSWER_LINES + sum(map(len, [*blocks, screen.steps, screen.next_steps]))
    last_lines = list(_last_lines(screen, symbols, _note_lines(screen, ROWS - taken_rows), is_whole=is_whole))
    free_rows = ROWS - 1 - sum(map(len, [*blocks, screen.steps, last_lines]))
    if is_whole or screen.matrix:  # A matrix may need any number of rows, and must not crowd out the answer.
        free_rows = sys.maxsize
    own_rows = ANSWER_LINES + 1 if screen.tells_origin else ANSWER_LINES
    answer = _answer_lines(screen.answer, symbols, own_rows, limit=max(own_rows, free_rows))
    steps = _step_lines(screen.steps, symbols, free_rows - len(answer))
    lines = [*alert_lines(screen.alerts), headline_text(screen.headline, symbols), *answer]
    spare_rows = free_rows - len(answer) - (len(steps) - len(screen.steps))
    for number, block in enumerate(filter(None, [*blocks, steps, last_lines])):
        if number < spare_rows:
            lines.append(Text())
        lines += block
    return lines


def has_room_for(screen: Screen) -> bool:
    """Return whether a screen keeps the empty lines between its blocks, and the whole labels of its strip."""
    labels = [row.label for row in screen.strip.rows] if screen.strip else []
    blocks = [screen.gate, screen.strip, screen.table, screen.steps, [*screen.notes, *screen.next_steps]]
    lines = [line.plain for line in screen_lines(screen, UNICODE)]
    has_all_gaps = lines.count("") == sum(map(bool, blocks))
    return has_all_gaps and all(text_width(label) <= MAX_NAME_WIDTH for label in labels)


def alert_lines(alerts: Sequence[Alert]) -> Iterator[Text]:
    """Yield each alert, and below it its command on one line, so that it can be copied."""
    for text, command in alerts:
        yield Text(f"! {text}", STYLES[None])
        yield Text(INDENT + command, "bold")


def headline_text(headline: Headline, symbols: Symbols) -> Text:
    """Return the first line, with as much of its subject as fits."""
    line = Text.assemble(_signed(headline.result, headline.label, symbols), GAP, (headline.name, "bold"))
    separator = f"{GAP}{symbols.separator}{GAP}"
    parts = list(headline.subject)
    while parts and line.cell_len + text_width(separator + ", ".join(parts)) > COLUMNS:
        parts.pop()
    if parts:
        line.append(separator + ", ".join(parts), "dim")
    return line


def list_entry(headline: Headline, text: str, name_width: int, symbols: Symbols) -> list[Text]:
    """Return what stands for a screen in a list, such as "✗ isolate  36 acknowledged writes lost". Nothing is cut."""
    margin = Text.assemble(_signed(headline.result, align_left(headline.name, name_width), symbols), GAP)
    first, *others = _wrap(text, max(COLUMNS - margin.cell_len, COLUMNS // 2), symbols, sys.maxsize) or [""]
    return [Text.assemble(margin, first), *(Text(" " * margin.cell_len + other) for other in others)]


def _signed(result: Verdict | None, text: str, symbols: Symbols) -> Text:
    return Text(f"{symbols.verdicts[result] if result else '!'} {text}", STYLES[result])


def _answer_lines(answer: str, symbols: Symbols, own_rows: int, limit: int) -> list[Text]:
    """Begin each sentence and each quoted error on a new line, unless all fit on one, or that takes too many lines."""
    width = COLUMNS - len(INDENT)
    answer = re.sub(r"(?<=\d) of (?=\d)", "\N{NO-BREAK SPACE}of\N{NO-BREAK SPACE}", answer)
    lines = _wrap(answer, width, symbols, limit)
    by_sentence = []
    for sentence in re.split(r"(?<=\.) |(?<=:) (?=')", answer):
        by_sentence += _wrap(sentence, width, symbols, limit)
    if len(lines) > 1 and len(by_sentence) <= own_rows:
        lines = by_sentence
    return [Text(INDENT + line) for line in lines]


def _name_width(screen: Screen) -> int:
    """Return the width of the first column, which the gate, the strip and the table share."""
    names = [line.name for line in screen.gate]
    if screen.strip:
        names += [row.label for row in screen.strip.rows]
    if screen.table:
        names += [name for name, *_cells in screen.table.rows]
    widths = [text_width(name) for name in names]
    return max([MIN_NAME_WIDTH, *(width for width in widths if width <= MAX_NAME_WIDTH)])


def _gate_lines(gate: Sequence[GateLine], name_width: int, symbols: Symbols, limit: int) -> Iterator[Text]:
    width = _gate_name_width(gate, name_width, symbols)
    for result, name, value in gate:
        sign, style = (symbols.verdicts[result], STYLES[result]) if result else (" ", "dim")
        yield from _labelled(Text(f"{sign} {align_left(name, width)}{GAP}", style), value, symbols, limit)


def _gate_name_width(gate: Sequence[GateLine], name_width: int, symbols: Symbols) -> int:
    """Return one width for all names of the gate. It is that of the other blocks, unless a name or a value needs more.

    A name that is wider than MAX_NAME_WIDTH stands out instead, if it would make any value wrap.
    """
    widths = [text_width(line.name) for line in gate]
    room = COLUMNS - max((text_width(INDENT + GAP + symbols.spell(line.value)) for line in gate), default=0)
    aligned = [width for width in widths if width <= max(room, MAX_NAME_WIDTH)]
    needed = max(aligned, default=0)
    if needed > room:  # A value wraps anyway.
        return name_width
    return max(needed, min(name_width, room))


def _strip_lines(strip: Strip, name_width: int, symbols: Symbols) -> Iterator[Text]:
    yield Text(f"{INDENT}{'':{name_width}}{GAP}{_axis(strip.end_ns)}", "dim")
    for kind, label, cells in strip.rows:
        line = Text(INDENT + align_left(truncate(label, name_width, symbols.ellipsis), name_width) + GAP)
        filled = [number for number, cell in enumerate(cells) if cell is not None]
        for number, cell in enumerate(cells):
            if cell is None:  # A blank between requests would look like an outage.
                is_between = kind == "requests" and bool(filled) and filled[0] < number < filled[-1]
                line.append(symbols.idle if is_between else " ", "dim")
            elif kind == "requests":
                line.append(symbols.level(cell), style_of_share(cell))
            else:
                line.append(symbols.fault if kind == "fault" else "x", "red")
        line.rstrip()
        yield line


def _trend_lines(trends: Trends, name_width: int, symbols: Symbols) -> Iterator[Text]:
    for line in trend_lines(trends, name_width, COLUMNS - len(INDENT), symbols, STYLES):
        line.rstrip()
        yield Text.assemble(INDENT, line)


def _matrix_lines(matrix: Matrix, symbols: Symbols) -> Iterator[Text]:
    for line in matrix_lines(matrix, COLUMNS - len(INDENT), symbols, STYLES):
        indented = Text.assemble(INDENT, line)
        indented.rstrip()
        yield indented


def _axis(end_ns: int) -> str:
    axis = ""
    for time_ns, label in time_ticks(end_ns, MAX_TICKS):
        start = min(time_ns * STRIP_CELLS // end_ns, STRIP_CELLS - len(label))
        if not axis or start > len(axis):
            axis = axis.ljust(start) + label
    return axis


def style_of_share(share: float) -> str:
    """Return the colour of an availability from 0 to 1."""
    if share >= 1:
        return "green"
    return "yellow" if share else "bold red"


def table_fits(table: ValueTable) -> bool:
    """Return whether no line of a table is wider than COLUMNS."""
    return all(line.cell_len <= COLUMNS for line in _table_lines(table, 0, UNICODE))


def _table_blocks(table: ValueTable, name_width: int, symbols: Symbols) -> Iterator[Text]:
    """Yield the lines of a table. The columns that do not fit continue below, under their own headings."""
    count = len(table.headings)
    while count > 1 and not table.meanings and not table_fits(table.with_columns(slice(count))):
        count -= 1
    yield from _table_lines(table.with_columns(slice(count)), name_width, symbols)
    if count < len(table.headings):
        yield from _table_blocks(table.with_columns(slice(count, None)), name_width, symbols)


def _table_lines(table: ValueTable, name_width: int, symbols: Symbols) -> Iterator[Text]:
    rows = [[symbols.spell(cell) for cell in row] for row in [["", *table.headings], *table.rows]]
    names, *columns = zip(*rows, strict=True)
    widths = [max(map(text_width, column)) for column in columns]
    values = [f"{GAP} ".join(map(align_right, cells, widths)) for _name, *cells in rows]
    room = COLUMNS - text_width(INDENT + GAP + values[0])
    name_width = max(min(name_width, room), *map(text_width, names))
    if table.meanings:  # They need room, so such a table is as wide as a strip.
        values = [align_right(cells, min(STRIP_CELLS, COLUMNS - name_width - len(INDENT + GAP))) for cells in values]
    for number, (name, cells) in enumerate(zip(names, values, strict=True)):
        meaning = table.meanings.get(name, "")
        if not cells.startswith(" " * text_width(meaning + GAP)):
            meaning = ""
        line = Text.assemble(INDENT, align_left(name, name_width), GAP, (meaning, "dim"), cells[text_width(meaning) :])
        line.stylize("" if number else "dim")
        line.rstrip()
        yield line


def _step_lines(steps: Sequence[StepLine], symbols: Symbols, free_rows: int) -> list[Text]:
    """Wrap long steps into the free rows, because their ends hold the evidence. The last step gets them first."""
    width = max((text_width(step.when) for step in steps), default=0)
    lines: list[Text] = []
    for when, text in reversed(steps):
        wrapped = _labelled(Text(INDENT + align_right(when, width) + GAP, "dim"), text, symbols, 1 + max(free_rows, 0))
        free_rows -= len(wrapped) - 1
        lines = [*wrapped, *lines]
    return lines


def _note_lines(screen: Screen, free_rows: int) -> int:
    """Return how many lines the notes of a short screen get. A quoted error displaces others only on a full screen."""
    if screen.matrix:  # They say what a matrix leaves out.
        return sys.maxsize
    if any(note.label == LOGGED for note in screen.notes):
        return max(MAX_NOTE_LINES, min(2 * MAX_NOTE_LINES, free_rows))
    return MAX_NOTE_LINES


def _last_lines(screen: Screen, symbols: Symbols, note_lines: int, *, is_whole: bool) -> Iterator[Text]:
    """Yield the first notes and the commands, whose labels share a column."""
    if is_whole:
        note_lines = sys.maxsize
    notes = screen.notes if is_whole else screen.main_notes[:note_lines]
    entries: list[NoteLine | NextCommand] = [*notes, *screen.next_steps]
    width = max((text_width(entry.label) for entry in entries), default=0)
    for note in notes:
        lines = _labelled(_margin(note.label, width), note.text, symbols, sys.maxsize)
        if len(lines) > note_lines and note is not notes[0]:  # Half a note would only puzzle.
            continue
        yield from _labelled(_margin(note.label, width), note.text, symbols, note_lines)
        note_lines -= len(lines)
    yield from command_lines(screen.next_steps, width)


def command_lines(commands: Sequence[NextCommand], label_width: int = 0) -> Iterator[Text]:
    """Yield the lines of commands, whose labels share a column of at least this width."""
    width = max([label_width, *(text_width(command.label) for command in commands)])
    for label, command in commands:
        yield from _broken_command(_margin(label, width), command)


def _margin(label: str, width: int) -> Text:
    return Text(INDENT + align_left(label, width) + GAP, "bold")


def _broken_command(margin: Text, command: str) -> Iterator[Text]:
    """Break a long command as a POSIX shell reads it. cmd.exe has another syntax, so there it stays one line."""
    first, *words = re.findall(r"""(?:--\S+ (?!--))?(?:'[^']*'|"[^"]*"|\S)+""", command)
    line = Text.assemble(margin, first)
    for number, word in enumerate(words, 1):
        continuation = "" if number == len(words) else " \\"
        if line.cell_len + text_width(f" {word}{continuation}") > COLUMNS and sys.platform != "win32":
            yield line.append(" \\")
            line = Text(" " * margin.cell_len + " ")
        line.append(f" {word}")
    yield line


def _labelled(margin: Text, text: str, symbols: Symbols, limit: int) -> list[Text]:
    """Return at most `limit` lines of a text, the first of which begins with `margin`."""
    first, *others = _wrap(text, COLUMNS - margin.cell_len, symbols, limit) or [""]
    line = Text.assemble(margin, first)
    line.rstrip()
    return [line, *(Text(" " * margin.cell_len + other) for other in others)]


def _wrap(text: str, width: int, symbols: Symbols, limit: int) -> list[str]:
    """Wrap a text into at most `limit` lines. An ellipsis marks a cut, and a number keeps its unit."""
    width = max(width, MIN_NAME_WIDTH)
    lines = wrap_words(glue_units(symbols.spell(text)), width)
    if len(lines) > limit:
        mark = f" {symbols.ellipsis}"
        last = wrap_words(lines[limit - 1], width - len(mark))[0]
        lines = [*lines[: limit - 1], truncate(last, width - len(mark), "") + mark]
    if limit <= ROWS:  # Only a whole report keeps a word that is longer than a line.
        lines = [truncate(line, width, symbols.ellipsis) for line in lines]
    return [line.replace("\N{NO-BREAK SPACE}", " ") for line in lines]
