"""Draws a sequence diagram with characters, for terminals and Markdown.

             n1                n2        n3
             leader
    0.200 s  ├── append ──────►│         │
    0.201 s  ┃                 ├────────✗│ forward, slot 7
    0.204 s  ✗ crash           │         │

Each row begins as a `_Line` with only the lifelines. Its arrow or note is drawn over them, and then its words. A label
stands in its arrow if it fits there, and otherwise beside it. Columns count from the first lifeline.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import pairwise, zip_longest
from textwrap import wrap

from chaosctl.analysis.facts.requests.request_flow import CLIENT
from chaosctl.reports.sequence.diagram import Diagram, DiagramRow, Lifeline
from chaosctl.reports.sequence.sentences import has_shaft, in_rows, sentence_of
from chaosctl.reports.sequence.steps import Arrow, Note
from chaosctl.reports.wording.formatting import glue_units, time_text
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.grouping import grouped
from chaosctl.support.text import printable, wrap_words

MAX_SPACING = 26
MIN_SPACING = 4
"""The bounds for the number of columns from one lifeline to the next."""

WORDS_COLUMNS = 26
"""The room to the right of the last lifeline."""

ARROW_END_COLUMNS = 2
"""At each end of an arrow, its label leaves room for the lifeline and the head."""

MAX_ROLE_LINES = 3
MAX_LINES_PER_ROW = 2

SIGN_BY_STATUS = {"running": "│", "leader": "┃", "paused": "┊", "down": " "}
SIGN_BY_NOTE_KIND = {"fault": "✗", "violation": "✗", "pause": "‖", "fold": "⋮"}


def diagram_lines(diagram: Diagram, symbols: Symbols, width: int) -> list[str]:
    """Return the headings and the rows, in lines of at most `width` characters.

    A row with many words takes two lines.
    """
    rows = diagram.rows()
    if not rows or not diagram.lifelines:
        return []
    margin = max(len(time_text(row.step.time_ns)) for row in rows) + 2
    layout = _Layout(diagram, width - margin)

    lines = [" " * margin + heading for heading in layout.headings()]
    last_time = ""
    for row in rows:
        time = "" if row.is_fold else time_text(row.step.time_ns)
        first, *others = layout.draw(row)
        shown_time = "" if time == last_time else time
        lines.append(shown_time.ljust(margin) + first)
        lines += [" " * margin + line for line in others]
        last_time = time
    return [symbols.spell(line).rstrip() for line in lines]


def trace_lines(trace: Diagram, symbols: Symbols, width: int) -> Iterator[str]:
    """Yield a heading, and the sentences of a trace beside narrow lifelines. A "!" in the margin marks evidence."""
    names = _initials([printable(name) for name, _ in trace.lifelines])
    nodes = [lifeline.name for lifeline in trace.lifelines if not lifeline.is_client]
    spacing = max(2, *map(len, names)) + 1
    layout = _Layout(trace, width, spacing)
    rows = {row.step: row for row in trace.rows()}
    time_column = spacing * len(names) + 1
    text_column = time_column + len(time_text(trace.steps[-1].time_ns))  # A gap takes the place of the unit.

    def wrapped(text: str) -> list[str]:
        return wrap_words(glue_units(text), max(WORDS_COLUMNS, width - text_column))

    def beside(drawing: str, time: str, text: str, below: str) -> Iterator[str]:
        first = drawing[:time_column] + time.rjust(text_column - time_column - 2)
        for left, line in zip_longest([first], wrapped(text), fillvalue=""):
            whole = (left or below)[:text_column].ljust(text_column) + line
            yield symbols.spell(whole).replace("\N{NO-BREAK SPACE}", " ").rstrip()

    yield from beside("  " + "".join(name.ljust(spacing) for name in names), "sec", _legend(trace), "")
    for steps in in_rows(trace.steps, lambda steps: len(wrapped(sentence_of(steps, nodes)))):
        row = rows[max(steps, key=has_shaft)]
        drawing = f"{'!' if row.step.is_evidence else ' '} {layout.without_words(row)}"
        time = time_text(row.step.time_ns).removesuffix(" s")
        yield from beside(drawing, time, sentence_of(steps, nodes), f"  {layout.lifelines(rows[steps[-1]])}")


def _legend(trace: Diagram) -> str:
    """Return the roles of the nodes, and the signs that occur: "(n1: coordinator; n2, n3: participant; ┊ paused)"."""
    roles_by_node = dict(trace.lifelines)
    nodes_by_roles = grouped(roles_by_node, lambda name: roles_by_node[name])
    casts = [f"{', '.join(nodes)}: {', '.join(roles)}" for roles, nodes in nodes_by_roles.items() if roles]
    statuses = {status for row in trace.rows() for status in row.statuses}
    signs = [f"{SIGN_BY_STATUS[status]} {status}" for status in ("leader", "paused") if status in statuses]
    return printable(f"({'; '.join([*casts, *signs])})") if casts or signs else ""


def _initials(names: list[str]) -> list[str]:
    """Return "a2" for "acceptor-2", unless two names would then look the same."""
    short = ["c" if name == CLIENT else re.sub(r"^(\D)\D*(\d+)$", r"\1\2", name) for name in names]
    return short if len(set(short)) == len(names) else names


class _Layout:
    """Spreads the lifelines of a diagram evenly over the available width, and draws rows on them."""

    def __init__(self, diagram: Diagram, width: int, spacing: int | None = None) -> None:
        count = len(diagram.lifelines)
        self._diagram = diagram
        self._width = max(width, MIN_SPACING * count + WORDS_COLUMNS // 2)
        even_spacing = (self._width - WORDS_COLUMNS) // max(1, count - 1)
        self._spacing = spacing or max(MIN_SPACING, min(MAX_SPACING, even_spacing))
        self._columns = {lifeline.name: self._spacing * number for number, lifeline in enumerate(diagram.lifelines)}

    def headings(self) -> Iterator[str]:
        """Yield lines with the names and roles of the lifelines."""
        lifelines = self._diagram.lifelines
        nodes = [lifeline for lifeline in lifelines if lifeline.roles]
        if len(nodes) > 1 and len(nodes[0].roles) > 1 and all(node.roles == nodes[0].roles for node in nodes):
            yield from self._headings([Lifeline(name) for name, _ in lifelines])
            common = " " * self._columns[nodes[0].name] + f"roles of each: {', '.join(nodes[0].roles)}"
            yield printable(common, self._width)
        else:
            yield from self._headings(lifelines)

    def _headings(self, lifelines: Sequence[Lifeline]) -> Iterator[str]:
        """Yield the lines with the name and the roles of each lifeline.

        If the headings are too wide to stand side by side, they are staggered over several *levels*. With two levels,
        the first and the third heading are on top, and the second and the fourth below them.
        """
        widest = 0
        for name, roles in lifelines:
            unbreakable = [name.strip(), *re.split("[ -]", _role_words(name, roles))]
            widest = max(widest, *map(len, unbreakable))
        levels = min(widest // self._spacing + 1, len(lifelines))
        for level in range(levels):
            headings = {}
            for number, (name, roles) in enumerate(lifelines):
                column = self._columns[name]
                room = min(levels * self._spacing - 1, self._width - column)
                if number % levels == level:
                    role_lines = wrap(_role_words(name, roles), room, max_lines=MAX_ROLE_LINES, placeholder="")
                    headings[column] = [_shortened(printable(name.strip()), room), *role_lines]
            for words in zip_longest(*headings.values(), fillvalue=""):
                line = _Line(self._width)
                for number, column in enumerate(self._columns.values()):
                    if number % levels < level:  # Its heading is further up, so its lifeline has begun.
                        line.write(column, "│")
                for column, word in zip(headings, words, strict=True):
                    line.write(column, word)
                yield str(line)

    def draw(self, row: DiagramRow) -> list[str]:
        """Return the lines of a row."""
        step = row.step
        columns = sorted(self._columns[name] for name in step.lifelines) or [0]
        line = self.without_words(row)
        if isinstance(step, Note) and not step.lifelines:
            line.write(0, _sign_of(step))
        label_column = _label_column(f" {step.text} ", columns) if isinstance(step, Arrow) else None
        if label_column is None:
            return self._with_words_beside(line, row, columns)
        line.write(label_column, f" {step.text} ")
        return [str(line)]

    def without_words(self, row: DiagramRow) -> "_Line":
        """Return the lifelines of a row, with its arrow or the signs of its note."""
        line = self.lifelines(row)
        columns = sorted(self._columns[name] for name in row.step.lifelines)
        if isinstance(row.step, Arrow) and columns[0] == columns[-1]:  # A node's own copy of its broadcast.
            line.write(columns[0], "●")
        elif isinstance(row.step, Arrow):
            self._draw_arrow(line, row.step, columns)
        else:
            for column in columns:
                line.write(column, _sign_of(row.step))
        return line

    def lifelines(self, row: DiagramRow) -> "_Line":
        line = _Line(self._width)
        for column, status in zip(self._columns.values(), row.statuses, strict=True):
            line.write(column, SIGN_BY_STATUS[status])
        if row.is_split and (wall := self._diagram.wall):
            line.write(self._spacing * wall.position - self._spacing // 2, "╏")
        return line

    def _draw_arrow(self, line: "_Line", arrow: Arrow, columns: Sequence[int]) -> None:
        """Draw a shaft across the `columns` of an arrow's lifelines, and a head wherever it reaches a receiver."""
        left, right = columns[0], columns[-1]
        # The shaft covers the lifelines that it crosses. Otherwise a receiver would seem to forward the message.
        line.write(left + 1, "─" * (right - left - 1))
        senders = [self._columns[name] for name in arrow.senders]
        for column in senders:
            line.write(column, {right: "┤", left: "├"}.get(column, "┼"))
        for name in arrow.receivers:
            column = self._columns[name]
            if min(senders) < column:
                line.write(column - 1, "✗" if name in arrow.lost else "►")
            if max(senders) > column:
                line.write(column + 1, "✗" if name in arrow.lost else "◄")

    def _with_words_beside(self, line: "_Line", row: DiagramRow, columns: Sequence[int]) -> list[str]:
        """Write the words of a row to the right of its `columns`, or to their left if only that has room."""
        words = row.step.text
        left, right = columns[0], columns[-1]
        room = self._width - right - 2
        if room < len(words) < left:
            line.write(left - len(words) - 1, f"{words} ")
            return [str(line)]

        # A remark such as "(delayed)" comes last, and may be the only sign of a fault.
        has_remark = isinstance(row.step, Arrow) and row.step.remark
        max_lines = None if self._diagram.is_whole or has_remark else MAX_LINES_PER_ROW
        parts = wrap(words, room, max_lines=max_lines, placeholder="...", break_on_hyphens=False)
        lines = [line, *(self.lifelines(row) for _ in parts[1:])]
        for target, part in zip(lines, parts, strict=False):  # Without words, there is still one line.
            target.write(right + 1, f" {part} ")
        return [str(target) for target in lines]


class _Line:
    """A line of characters. What is written later covers what was there."""

    def __init__(self, width: int) -> None:
        self._characters = [" "] * width

    def __str__(self) -> str:
        return "".join(self._characters)

    def write(self, column: int, text: str) -> None:
        self._characters[column : column + len(text)] = text


def _sign_of(note: Note) -> str:
    return SIGN_BY_NOTE_KIND.get(note.kind, "!" if note.is_evidence else "●")


def _role_words(name: str, roles: Sequence[str]) -> str:
    """Return the roles to write below a name, except a role that is part of the name, as in "acceptor-1"."""
    return printable(", ".join(role for role in roles if role not in name))


def _shortened(name: str, room: int) -> str:
    """Leave out the middle of a name that is too long. Names often differ only in their ends."""
    if len(name) <= room:
        return name
    head_chars = (room - 1) // 2
    tail_chars = room // 2
    return f"{name[:head_chars]}~{name[-tail_chars:]}"


def _label_column(label: str, columns: Sequence[int]) -> int | None:
    """Return where a label begins in the widest space between an arrow's lifelines, or None if it does not fit."""
    left, right = max(pairwise(columns), key=lambda pair: pair[1] - pair[0])
    first, last = left + ARROW_END_COLUMNS, right - ARROW_END_COLUMNS
    spare = last - first + 1 - len(label)
    if spare < 0:
        return None
    return first + 1 if spare > 1 else first  # If there is room, some of the shaft shows on both sides.
