"""The layout of a sequence diagram in SVG units. templates/sequence.html.j2 draws it, and page.js steps through it.

Each lifeline runs down the middle of a column, and all columns are equally wide. Rows have a fixed height, so this
module computes only x coordinates.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from chaosctl.reports.formatting import time_text
from chaosctl.reports.sequence.diagram import Diagram, Row
from chaosctl.reports.sequence.steps import Note
from chaosctl.support.text import printable, shorten

WIDTH = 1000
LEFT = 64
"""Times are to the left of this."""

MAX_SPACING = 260
MAX_HEADING_WIDTH = 190
CHAR_WIDTH = 8
HEADING_CHAR_WIDTH = 6

# From a lifeline to the words of an arrow, and to those of a note.
ARROW_GAP = 10
NOTE_GAP = 14


class Heading(NamedTuple):
    """The box above a lifeline."""

    x: int
    name: str
    roles: str


class Words(NamedTuple):
    """Text that starts or ends at `x`, as `anchor` says."""

    text: str
    x: int
    anchor: Literal["start", "end"]


class Head(NamedTuple):
    """Where an arrow reaches the lifeline at `x`. `direction` is 1 if it points right, and -1 if left."""

    x: int
    direction: int
    is_lost: bool


@dataclass(frozen=True)
class DrawnRow:
    """A row. An arrow has `senders` and `heads`, and a note has `marks`."""

    row: Row
    classes: str
    time: str
    words: Words
    senders: Sequence[int] = ()
    heads: Sequence[Head] = ()
    marks: Sequence[int] = ()


@dataclass(frozen=True)
class Drawing:
    """A diagram with coordinates. Its texts are printable, but not escaped."""

    headings: list[Heading]
    heading_width: int
    rows: list[DrawnRow]
    wall_x: int
    caption: str


def draw(diagram: Diagram | None) -> Drawing | None:
    """Lay out a diagram. Return None if there is nothing to draw."""
    if diagram is None or not diagram.lifelines:
        return None
    spacing = min(MAX_SPACING, (WIDTH - LEFT) // len(diagram.lifelines))
    x_by_name = {name: LEFT + spacing * number + spacing // 2 for number, (name, _) in enumerate(diagram.lifelines)}
    room = max(4, spacing // HEADING_CHAR_WIDTH - 2)
    headings = [
        Heading(x_by_name[name], printable(name.strip(), room), printable(", ".join(roles), room))
        for name, roles in diagram.lifelines
    ]
    return Drawing(
        headings=headings,
        heading_width=min(spacing - CHAR_WIDTH, MAX_HEADING_WIDTH),
        rows=[_draw_row(row, x_by_name) for row in diagram.rows()],
        wall_x=LEFT + spacing * diagram.wall.position if diagram.wall else 0,
        caption=diagram.caption,
    )


def _draw_row(row: Row, x_by_name: dict[str, int]) -> DrawnRow:
    step = row.step
    time = "" if row.is_gap else time_text(step.time_ns)
    if isinstance(step, Note):
        marks = sorted(x_by_name[name] for name in step.lifelines)
        classes = _classes(f"note is-{step.kind}", across=not marks, evidence=step.is_evidence)
        return DrawnRow(row, classes, time, _note_words(step.text, marks), marks=marks)

    senders = [x_by_name[name] for name in step.senders]
    heads = []
    for name in step.receivers:
        x = x_by_name[name]
        if min(senders) < x:
            heads.append(Head(x, 1, name in step.lost))
        if max(senders) > x:
            heads.append(Head(x, -1, name in step.lost))
    classes = _classes("arrow", answer=step.is_answer, marked=step.is_marked, lost=step.is_lost_to_all)
    return DrawnRow(row, classes, time, _arrow_words(step.text, senders, heads), senders, heads)


def _classes(always: str, **optional: bool) -> str:
    """Return CSS classes: those of `always`, and the name of each argument that is true."""
    return " ".join([always, *(name for name, applies in optional.items() if applies)])


def _arrow_words(text: str, senders: Sequence[int], heads: Sequence[Head]) -> Words:
    """Place a label where the reader's eye starts: at the sender, on the side to which the arrow goes."""
    if any(head.direction > 0 for head in heads):
        return _words(text, min(senders) + ARROW_GAP, "start")
    return _words(text, max(senders) - ARROW_GAP, "end")


def _note_words(text: str, marks: Sequence[int]) -> Words:
    """Place words to the right of all marks, unless they do not fit there and the left has more room."""
    if not marks:
        return _words(text, LEFT + ARROW_GAP, "start")
    first, last = marks[0], marks[-1]
    width = CHAR_WIDTH * len(text)
    if width < WIDTH - last or last < WIDTH - last:
        return _words(text, last + NOTE_GAP, "start")
    fits_before_all = width < first - LEFT
    return _words(text, (first if fits_before_all else last) - NOTE_GAP, "end")


def _words(text: str, x: int, anchor: Literal["start", "end"]) -> Words:
    """Place words at `x`, or as close to it as the edges of the picture allow."""
    text = shorten(text, (WIDTH - LEFT) // CHAR_WIDTH)
    width = CHAR_WIDTH * len(text)
    return Words(text, min(x, WIDTH - width) if anchor == "start" else max(x, LEFT + width), anchor)
