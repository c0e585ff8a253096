"""Place labels next to the arrows of a message diagram, without overlaps.

Arrows tend to meet at their ends and cross in the middle, so a label goes a third of the way along its arrow.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

CHAR_WIDTH, LINE_HEIGHT = 5.6, 10
"""In SVG units."""

LABEL_GAP = 3  # Between two labels.
ARROW_GAP = 4  # Between an arrow and its label.

Y_OFFSETS = (0, LINE_HEIGHT, -LINE_HEIGHT, 2 * LINE_HEIGHT)
"""The vertical offsets to try. If none is free, only the arrow's tooltip has the text."""


@dataclass(frozen=True)
class Label:
    """A text whose baseline starts at (x, y)."""

    x: float
    y: float
    text: str

    def is_over(self, other: "Label") -> bool:
        """Return whether two labels overlap."""
        left, right = sorted((self, other), key=lambda label: label.x)
        left_end = left.x + CHAR_WIDTH * len(left.text)
        return left_end + LABEL_GAP > right.x and abs(self.y - other.y) < LINE_HEIGHT


def placed(arrows: Iterable[tuple[float, float, float, float, str]]) -> Iterator[Label]:
    """Yield a label for each arrow (x1, y1, x2, y2, text) that has room for one. Equal neighbours share a label."""
    labels: list[Label] = []
    for x1, y1, x2, y2, text in arrows:
        x = round(x1 + (x2 - x1) / 3 + ARROW_GAP, 1)
        y = round(y1 + (y2 - y1) / 3, 1)
        preferred = Label(x, y, text)
        if any(other.text == text and other.is_over(preferred) for other in labels):
            continue

        for offset in Y_OFFSETS:
            label = Label(x, y + offset, text)
            if not any(label.is_over(other) for other in labels):
                labels.append(label)
                yield label
                break
