"""Draws a sequence diagram as an SVG file that stands alone, for a slide or a ticket.

It looks like the diagram of the HTML page, which a script lays out. But programs that import SVG run no script, and
many ignore style sheets. So each shape has its own attributes, and the widths of words are estimated.

Lengths are in pixels. Within a row, an arrow is at y = 0, and its words are above it.
"""

from collections.abc import Iterator, Sequence
from textwrap import wrap
from xml.etree.ElementTree import Element, indent, tostring

from chaosctl.reports.formatting import time_text
from chaosctl.reports.sequence.diagram import Diagram, Row
from chaosctl.reports.sequence.steps import Arrow, Note

MARGIN = 16
LEFT = 84
"""The times stand left of this."""
MIN_WIDTH = 900
MIN_SPACING = 130
ROW = 26
LINE = 17
HEADING = 40
CHAR_WIDTH = 7.6
"""More than the average in common fonts of 13 pixels, also in bold, so that words stay inside the picture."""

INK, FAINT, RED, BLUE = "#1b1b1f", "#5c6068", "#b3261e", "#1565c0"
COLOURS = {"fault": RED, "violation": RED, "recovery": "#1a7f37", "pause": "#8a5a00", "event": "#6a4fb3", "gap": FAINT}
"""Of notes, by their kind. The others are changes of leader, and blue."""
GROUNDS = {RED: "#f9e9e8", COLOURS["recovery"]: "#e8f2eb"}
"""Behind a note that concerns the whole system."""
LIFELINES: dict[str, dict[str, object]] = {
    "running": {"stroke": FAINT},
    "leader": {"stroke": BLUE, "stroke_width": 4},
    "paused": {"stroke": FAINT, "stroke_dasharray": "4 4"},
    "down": {"stroke": "#c8ccd2", "stroke_dasharray": "1 5"},
}
LEGEND = "Rows show order, not duration. Red: a fault, or the evidence. Dashed: an answer. Thick line: leads."


def diagram_svg(diagram: Diagram, title: str) -> str:
    """Return the text of the file. The title must be printable, as the texts of a diagram are."""
    width = max(MIN_WIDTH, LEFT + MARGIN + MIN_SPACING * len(diagram.lifelines))
    spacing = (width - LEFT - MARGIN) // len(diagram.lifelines)
    xs = {name: LEFT + spacing * position + spacing // 2 for position, (name, _) in enumerate(diagram.lifelines)}

    titles = _wrapped(title, width - 2 * MARGIN)
    shapes = list(_words(titles, MARGIN, MARGIN + 12, font_weight="bold"))
    y = MARGIN + LINE * len(titles) + 8
    shapes += _headings(diagram, xs, y, spacing)
    y += HEADING

    last_time = ""
    for row in diagram.rows():
        time = "" if row.is_gap else time_text(row.step.time_ns)
        wall_x = LEFT + spacing * diagram.wall.position if diagram.wall and row.is_split else None
        group, height = _row(row, xs, width, "" if time == last_time else time, wall_x)
        last_time = time or last_time
        y += height
        group.set("transform", f"translate(0 {y - 6})")
        shapes.append(group)

    legend = _wrapped(f"{LEGEND} {diagram.caption}", width)
    shapes += _words(legend, MARGIN, y + 22, fill=FAINT, font_size=11)
    height = y + LINE * len(legend) + MARGIN
    svg = _shape("svg", xmlns="http://www.w3.org/2000/svg", width=width, height=height, viewBox=f"0 0 {width} {height}")
    svg.attrib |= {"font-family": "Helvetica, Arial, sans-serif", "font-size": "13", "fill": INK, "role": "img"}
    svg.extend([_shape("title", title), _shape("rect", width=width, height=height, fill="#fff"), *shapes])
    indent(svg)
    return tostring(svg, encoding="unicode") + "\n"


def _headings(diagram: Diagram, xs: dict[str, int], y: int, spacing: int) -> Iterator[Element]:
    box = min(190, spacing - 8)
    for name, roles in diagram.lifelines:
        x = xs[name]
        yield _shape("rect", x=x - box // 2, y=y, width=box, height=HEADING, rx=5, fill="#f5f6f8", stroke="#c8ccd2")
        for text, below, weight in ((name.strip(), 17 if roles else 25, "bold"), (", ".join(roles), 32, "normal")):
            size = min(13 if weight == "bold" else 11, round(13 * box / (CHAR_WIDTH * (len(text) + 1)), 1))
            yield _shape("text", text, x=x, y=y + below, text_anchor="middle", font_weight=weight, font_size=size)


def _row(row: Row, xs: dict[str, int], width: int, time: str, wall_x: int | None) -> tuple[Element, int]:
    """Return the shapes of a row, and its height."""
    step = row.step
    if isinstance(step, Arrow):
        colour = RED if step.is_marked else FAINT if step.is_lost_to_all else INK
    else:
        colour = RED if step.is_evidence else COLOURS.get(step.kind, BLUE)
    lines = _wrapped(step.text, width - LEFT - 2 * MARGIN)
    size = round(CHAR_WIDTH * max(map(len, lines)))
    left = max(LEFT, min(_words_x(step, xs, size, width), width - MARGIN - size))
    # Words that have no room beside the marks of a note stand above them.
    is_raised = isinstance(step, Note) and any(left - 8 < xs[name] < left + size + 8 for name in step.lifelines)
    extra = LINE * (len(lines) - 1 + is_raised)
    top, height = 6 - ROW - extra, ROW + extra
    baseline = (-6 if isinstance(step, Arrow) else -2) - extra

    group = _shape("g")
    ground = GROUNDS.get(colour, "#fff") if not step.lifelines else "#fff"
    group.append(_shape("rect", x=MARGIN - 4, y=top, width=width - 2 * MARGIN + 8, height=height, fill=ground))
    for x, state in zip(xs.values(), row.states, strict=True):
        group.append(_shape("path", d=f"M{x} {top}v{height}", **LIFELINES[state]))
    if wall_x is not None:
        group.append(_shape("path", d=f"M{wall_x} {top}l4 6l-8 {height - 12}l4 6", fill="none", stroke=RED))
    group.append(_shape("rect", x=left - 3, y=baseline - 12, width=size, height=LINE * len(lines) - 1, fill=ground))
    group.append(_shape("text", time, x=MARGIN, y=-2, fill=FAINT, font_size=11))
    group.extend(_arrow(step, xs, colour) if isinstance(step, Arrow) else _marks(step, xs, colour))
    weight = "normal" if isinstance(step, Arrow) or row.is_gap else "bold"
    group.extend(_words(lines, left, baseline, fill=colour, font_weight=weight))
    return group, height


def _words_x(step: Arrow | Note, xs: dict[str, int], size: int, width: int) -> int:
    """Return where words of this size start: at an arrow's sender, or beside the marks of a note."""
    marks = [xs[name] for name in (step.senders if isinstance(step, Arrow) else step.lifelines)]
    if not marks:
        return LEFT
    if isinstance(step, Arrow):
        return min(marks) + 10 if any(xs[name] > min(marks) for name in step.receivers) else max(marks) - 6 - size
    return max(marks) + 14 if max(marks) + 14 + size < width - MARGIN else min(marks) - 14 - size


def _arrow(arrow: Arrow, xs: dict[str, int], colour: str) -> Iterator[Element]:
    senders = [xs[name] for name in arrow.senders]
    dashes = "5 3" if arrow.is_answer else "none"
    for receiver in arrow.receivers:
        for start, direction in ((min(senders), 1), (max(senders), -1)):
            if (xs[receiver] - start) * direction <= 0:
                continue
            end = xs[receiver] - direction * (14 if receiver in arrow.lost else 2)
            yield _shape("path", d=f"M{start} 0H{end}", stroke=colour, stroke_width=1.2, stroke_dasharray=dashes)
            if receiver in arrow.lost:
                yield _shape("path", d=f"M{end - 4} -4l8 8m0 -8l-8 8", stroke=RED, stroke_width=2.2)
            else:
                yield _shape("path", d=f"M{end} 0l{-8 * direction} -4v8z", fill=colour)
    yield from (_shape("circle", cx=x, r=2.5, fill=colour) for x in senders)


def _marks(note: Note, xs: dict[str, int], colour: str) -> Iterator[Element]:
    for x in (xs[name] for name in note.lifelines):
        if note.kind == "fault":
            yield _shape("path", d=f"M{x - 6} -12l12 12m0 -12l-12 12", stroke=RED, stroke_width=2.2)
        elif note.kind == "pause":
            yield _shape("path", d=f"M{x - 6} -13h4v14h-4zm8 0h4v14h-4z", fill=colour)
        else:
            yield _shape("circle", cx=x, cy=-6, r=5, fill=colour)


def _wrapped(text: str, room: int) -> list[str]:
    return wrap(text, int(room / CHAR_WIDTH), break_on_hyphens=False) or [""]


def _words(lines: Sequence[str], x: int, y: int, **style: object) -> Iterator[Element]:
    return (_shape("text", line, x=x, y=y + LINE * number, **style) for number, line in enumerate(lines))


def _shape(tag: str, text: str = "", /, **attributes: object) -> Element:
    """Return an element. An underscore in the name of an attribute stands for a hyphen."""
    element = Element(tag, {name.replace("_", "-"): str(value) for name, value in attributes.items()})
    element.text = text
    return element
