"""The layout of a sequence diagram in SVG units. templates/sequence.html.j2 draws it, and page.js steps through it."""

from dataclasses import dataclass
from typing import Literal, NamedTuple

from chaosctl.reports.formatting import time_text
from chaosctl.reports.sequence.diagram import Arrow, Diagram, Note, Row
from chaosctl.support.text import printable, shorten

WIDTH = 1000
LEFT = 64
"""Times are to the left of this."""

MAX_SPACING = 260
CHAR_WIDTH = 8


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


@dataclass(frozen=True)
class DrawnRow:
    """A row. An arrow has `senders` and `heads`, and a note has `marks`."""

    row: Row
    classes: str
    time: str
    words: Words
    senders: list[int]
    heads: list[tuple[int, int, bool]]
    """For each arrowhead: the x of its lifeline, 1 if it points right or else -1, and whether the message was lost."""
    marks: list[int]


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
    room = max(4, spacing // 6 - 2)
    return Drawing(
        headings=[
            Heading(x_by_name[name], printable(name.strip(), room), printable(", ".join(roles), room))
            for name, roles in diagram.lifelines
        ],
        heading_width=min(spacing - 8, 190),
        rows=[
            _draw_arrow(row, row.step, x_by_name)
            if isinstance(row.step, Arrow)
            else _draw_note(row, row.step, x_by_name)
            for row in diagram.rows()
        ],
        wall_x=LEFT + spacing * diagram.wall[0] if diagram.wall else 0,
        caption=diagram.caption,
    )


def _draw_arrow(row: Row, arrow: Arrow, x_by_name: dict[str, int]) -> DrawnRow:
    senders = [x_by_name[name] for name in arrow.senders]
    heads = [
        (x_by_name[name], direction, name in arrow.lost)
        for name in arrow.receivers
        for direction in (1, -1)
        if any((x_by_name[name] - sender) * direction > 0 for sender in senders)
    ]
    # The label stands where the reader's eye starts: at the sender, on the side to which the arrow goes.
    goes_right = any(direction > 0 for _, direction, _ in heads)
    words = (
        _words(arrow.text, min(senders) + 10, "start") if goes_right else _words(arrow.text, max(senders) - 10, "end")
    )
    is_lost = len(arrow.lost) == len(arrow.receivers)
    classes = "arrow" + " answer" * arrow.is_answer + " marked" * arrow.is_marked + " lost" * is_lost
    return DrawnRow(row, classes, time_text(arrow.time_ns), words, senders, heads, marks=[])


def _draw_note(row: Row, note: Note, x_by_name: dict[str, int]) -> DrawnRow:
    marks = sorted(x_by_name[name] for name in note.lifelines)
    if not marks:
        words = _words(note.text, LEFT + 10, "start")
    elif CHAR_WIDTH * len(note.text) < WIDTH - marks[-1] or 2 * marks[-1] < WIDTH:
        words = _words(note.text, marks[-1] + 14, "start")
    else:
        words = _words(note.text, marks[0 if CHAR_WIDTH * len(note.text) < marks[0] - LEFT else -1] - 14, "end")
    time = "" if note.kind == "gap" else time_text(note.time_ns)
    classes = f"note is-{note.kind}" + " across" * (not marks) + " evidence" * note.is_evidence
    return DrawnRow(row, classes, time, words, senders=[], heads=[], marks=marks)


def _words(text: str, x: int, anchor: Literal["start", "end"]) -> Words:
    """Place words at `x`, or as close to it as the edges of the picture allow."""
    text = shorten(text, (WIDTH - LEFT) // CHAR_WIDTH)
    width = CHAR_WIDTH * len(text)
    return Words(text, min(x, WIDTH - width) if anchor == "start" else max(x, LEFT + width), anchor)
