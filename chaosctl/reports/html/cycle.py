"""Draw a dependency cycle between transactions as a self-contained SVG.

    ┌─> [T1  process 1: "y" = [], "x" += 2]
    │     │ rw: T1 read key "y" as [], without the 1 that T2 appended
    └── [T2  process 0: "x" = [], "y" += 1]
    and back: rw: T2 read key "x" as [], without the 2 that T1 appended

Each arrow is a `CycleStep`: it says why the transaction `step.before` must precede the next one. The last arrow leads
back to the first box. So T1 would have to precede itself, which shows that no serial order exists.
"""

from chaosctl.analysis.checks.evidence import client_name
from chaosctl.analysis.checks.isolation.txns import micro_ops_text
from chaosctl.recording.calls import Call
from chaosctl.recording.files.verdict_document import Cycle, CycleStep
from chaosctl.recording.recording import Recording
from chaosctl.reports.html.drawing import ACCENT, FAINT, INK, MAX_TEXT_CHARS, OLIVE, PANEL, paint, svg_picture, svg_text
from chaosctl.reports.sequence.excerpt.scope import calls_by_row

MAX_TRANSACTIONS = 12

# The layout, in pixels.
LEFT = 70  # Leaves room for the arrow back to the top.
TOP = 44
BOX_HEIGHT = 44
BOX_SPACING = 46
CHAR_WIDTH = 7
MIN_WIDTH = 640
BOX_MARGIN = 20  # To the right of the boxes.
BOX_PADDING = 40  # How much wider a box is than the longest label.
BACK_EDGE_X = 30
FOOTER_HEIGHT = 50  # Holds the label of the arrow back to the top.


EDGE_COLOURS = {"ww": INK, "wr": ACCENT, "rw": OLIVE, "time": FAINT}
"""The colour of each kind of edge.

The second transaction overwrote a write of the first (ww), read it (wr), overwrote what the first had read (rw), or
began after the first had ended (time).
"""


def draw(recording: Recording, cycle: Cycle) -> str:
    """Return the SVG. A cycle with more than MAX_TRANSACTIONS is truncated, with a note."""
    steps = cycle.steps[:MAX_TRANSACTIONS]
    box_labels = {step.before: _transaction_text(calls_by_row(recording)[step.before]) for step in steps}
    # The labels of the arrows call the transactions T1, T2, ... in the order of the cycle. The boxes must match.
    transactions = dict.fromkeys(step.before for step in cycle.steps)
    numbers = {transaction: number for number, transaction in enumerate(transactions, 1)}

    labels = [*box_labels.values(), *map(_edge_label, cycle.steps), cycle.meaning]
    longest_label = max(map(len, labels))
    box_width = CHAR_WIDTH * min(longest_label, MAX_TEXT_CHARS) + BOX_PADDING
    width = max(MIN_WIDTH, LEFT + box_width + BOX_MARGIN)
    bottom = TOP + len(steps) * (BOX_HEIGHT + BOX_SPACING) - BOX_SPACING
    height = bottom + FOOTER_HEIGHT

    parts = [svg_text(10, 20, f"{cycle.name}: {cycle.meaning}", weight="bold")]
    for position, step in enumerate(steps):
        top = TOP + position * (BOX_HEIGHT + BOX_SPACING)
        parts += _box(f"T{numbers[step.before]}  {box_labels[step.before]}", top, width)
        if position < len(steps) - 1:
            parts += _edge_down(step, top + BOX_HEIGHT)
    parts += _edge_back(steps[-1], bottom, cycle_length=len(cycle.steps))
    return svg_picture(width, height, parts)


def _box(label: str, top: int, picture_width: int) -> list[str]:
    width = picture_width - LEFT - BOX_MARGIN
    return [
        f'<rect x="{LEFT}" y="{top}" width="{width}" height="{BOX_HEIGHT}" rx="5" {paint(fill=PANEL, stroke=FAINT)}/>',
        svg_text(LEFT + 10, top + 26, label),
    ]


def _edge_down(step: CycleStep, y: int) -> list[str]:
    """Draw the labelled arrow from the box that ends at `y` to the next box."""
    x = LEFT + 24
    arrow = _arrow(f"M {x} {y} L {x} {y + BOX_SPACING - 8}", x, y + BOX_SPACING, step.kind, is_down=True)
    return [*arrow, svg_text(x + 14, y + 27, _edge_label(step), colour=EDGE_COLOURS[step.kind])]


def _edge_back(step: CycleStep, bottom: int, cycle_length: int) -> list[str]:
    """Draw the labelled arrow from the last box, which ends at `bottom`, to the first box."""
    first_y, last_y = TOP + BOX_HEIGHT // 2, bottom - BOX_HEIGHT // 2
    path = f"M {LEFT} {last_y} H {BACK_EDGE_X} V {first_y} H {LEFT - 8}"
    arrow = _arrow(path, LEFT, first_y, step.kind, is_down=False)
    is_truncated = cycle_length > MAX_TRANSACTIONS
    label = f"and so on, {cycle_length} transactions in total" if is_truncated else f"and back: {_edge_label(step)}"
    return [*arrow, svg_text(BACK_EDGE_X, bottom + 26, label, colour=EDGE_COLOURS[step.kind])]


def _transaction_text(call: Call) -> str:
    text = f"{client_name(call.last)}: {micro_ops_text(call.last.value or ())}"
    if call.completed is None:
        return f"{text} (no response)"
    return text if call.outcome == "ok" else f"{text} ({call.outcome})"


def _edge_label(step: CycleStep) -> str:
    return f"{step.kind}: {step.why}"


def _arrow(path: str, x: int, y: int, kind: str, *, is_down: bool) -> list[str]:
    """Draw a line along `path`, and an arrowhead with its tip at (x, y) that points down or else to the right."""
    colour = EDGE_COLOURS[kind]
    head = f"{x - 5},{y - 9} {x + 5},{y - 9} {x},{y}" if is_down else f"{x - 9},{y - 5} {x - 9},{y + 5} {x},{y}"
    dashes = ' stroke-dasharray="5 4"' if kind == "time" else ""
    return [
        f'<path d="{path}" fill="none" {paint(stroke=colour)} stroke-width="2"{dashes}/>',
        f'<polygon points="{head}" {paint(fill=colour)}/>',
    ]
