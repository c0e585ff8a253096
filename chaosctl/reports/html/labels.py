"""Place labels next to the arrows of a message diagram, without overlaps. Each arrow is a message between two nodes.

Arrows tend to meet at their ends and cross in the middle, so a label goes a third of the way along its arrow. If an
earlier label is in the way, the new one moves up or down by whole lines. Widths are estimates, because the browser
chooses the font.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

# In SVG units.
CHAR_WIDTH = 5.6
LINE_HEIGHT = 10
LABEL_GAP = 3  # Between two labels.
ARROW_GAP = 4  # Between an arrow and its label.

Y_OFFSETS = (0, LINE_HEIGHT, -LINE_HEIGHT, 2 * LINE_HEIGHT)
"""The vertical offsets to try. If none is free, only the arrow's tooltip has the text."""


class LabelledArrow(NamedTuple):
    """An arrow from (x1, y1) to (x2, y2), and the text that it should get."""

    x1: float
    y1: float
    x2: float
    y2: float
    text: str


@dataclass(frozen=True)
class Label:
    """A text whose baseline starts at (x, y)."""

    x: float
    y: float
    text: str

    def overlaps(self, other: "Label") -> bool:
        """Return whether two labels overlap."""
        left, right = sorted((self, other), key=lambda label: label.x)
        left_end = left.x + CHAR_WIDTH * len(left.text)
        return left_end + LABEL_GAP > right.x and abs(self.y - other.y) < LINE_HEIGHT


def place_labels(arrows: Iterable[LabelledArrow]) -> Iterator[Label]:
    """Yield a label for each arrow that has room for one.

    A node that sends the same message to several others has several arrows close together. If the same text already
    stands where a label would go, the arrows share it.
    """
    labels: list[Label] = []
    for x1, y1, x2, y2, text in arrows:
        x = round(x1 + (x2 - x1) / 3 + ARROW_GAP, 1)
        y = round(y1 + (y2 - y1) / 3, 1)
        preferred = Label(x, y, text)
        if any(other.text == text and other.overlaps(preferred) for other in labels):
            continue

        for offset in Y_OFFSETS:
            label = Label(x, y + offset, text)
            if not any(label.overlaps(other) for other in labels):
                labels.append(label)
                yield label
                break
