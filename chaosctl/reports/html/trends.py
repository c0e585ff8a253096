"""The coordinates of the charts in index.html, one for each row of `Trends`. templates/index.html.j2 draws them.

A chart has a point for each run, the oldest first. Its axis includes 0, so that noise looks small.
"""

import math
from typing import NamedTuple

from chaosctl.reports.screen.blocks import TrendRow, Trends
from chaosctl.reports.wording.numbers import limit_text

# In SVG units. The margins hold the labels of the axes.
WIDTH, HEIGHT = 440, 130
LEFT, RIGHT, TOP, BOTTOM = 62, WIDTH - 8, 10, HEIGHT - 24

MAX_RADIUS, MIN_RADIUS = 3.0, 1.0


class Chart(NamedTuple):
    """The scales of one chart."""

    trends: Trends
    unit: str
    low: float
    high: float

    def x(self, position: int) -> float:
        return round(LEFT + (position + 0.5) * self.step, 1)

    def y(self, value: float) -> float:
        return round(BOTTOM - (value - self.low) / (self.high - self.low) * (BOTTOM - TOP), 1)

    @property
    def step(self) -> float:
        """The distance between two runs."""
        return (RIGHT - LEFT) / len(self.trends.runs)

    @property
    def radius(self) -> float:
        return round(max(MIN_RADIUS, min(MAX_RADIUS, self.step / 2)), 1)

    def value_ticks(self) -> list[tuple[float, str]]:
        """Return the y and the label of both ends and the middle."""
        values = (self.low, (self.low + self.high) / 2, self.high)
        return [(self.y(value), limit_text(value, self.unit)) for value in values]

    def time_ticks(self) -> list[tuple[float, str, str]]:
        """Return the x, the label and its anchor, for the oldest and the newest run. More would overlap."""
        runs = self.trends.runs
        return [(LEFT, runs[0].when, "start"), (RIGHT, runs[-1].when, "end")]


def chart_of(trends: Trends, row: TrendRow) -> Chart:
    """Return scales on which all values of a row fit, with their bounds."""
    ends = [0.0]
    for point in filter(None, row.points):
        ends += [point.value, point.at_least, point.at_most or 0]
    high = max(1, *ends) if row.unit == "share" else _rounded_up(max(ends))
    return Chart(trends, row.unit, -_rounded_up(-min(ends)), high or 2)


def _rounded_up(value: float) -> float:
    """Return the next number at or above a positive value whose half is round too, such as 0.4, 6 or 20."""
    if value <= 0:
        return 0
    power: float = 10 ** math.floor(math.log10(value))
    return next(digit * power for digit in (1, 2, 4, 6, 8, 10, 20) if digit * power >= value)
