"""The range in `--vary KEY=LOW..HIGH`: which values to try in it, and how to write them."""

import math
import re
from dataclasses import dataclass
from decimal import Decimal
from typing import Literal, NamedTuple, Self

from chaosctl.experiment.values import duration_text, parse_duration
from chaosctl.support.errors import BadInput

FIRST_VALUES = 9
"""How many values are spread over the whole range, before any border is narrowed down."""

MIN_RATIO_FOR_LOG_SCALE = 10

PRECISION = 0.05
"""A border is narrow enough if the values on its two sides differ by this share."""

MIN_STEPS = 40
"""In a narrow range, such as 100..110, they must also be at most this part of the range apart."""

MAX_STEPS = 1000
"""A border at 0 can never reach `PRECISION`, so the search also stops at this part of the range."""

Kind = Literal["duration", "percentage", "number", "integer"]

_LOOKS_LIKE_RANGE = re.compile(r'"?-?\d[^,/]*\.\.[^/]*|[^,/]*\.\.\s*"?-?\d[^/]*')
"""A path such as ../old.py is a value of a list."""

_NUMBER = re.compile(r"(-?\d+(?:\.\d+)?(?:e-?\d+)?) ?(%?)")


class Axis(NamedTuple):
    """A linear or logarithmic scale, on which `low` has the position 0 and `high` the position 1."""

    low: float
    high: float

    @property
    def is_logarithmic(self) -> bool:
        return 0 < MIN_RATIO_FOR_LOG_SCALE * self.low <= self.high

    def position(self, number: float) -> float:
        if self.is_logarithmic:
            return math.log(number / self.low) / math.log(self.high / self.low)
        return (number - self.low) / (self.high - self.low) if self.high > self.low else 0.0

    def number_at(self, position: float) -> float:
        if self.is_logarithmic:
            return self.low * math.pow(self.high / self.low, position)
        return self.low + position * (self.high - self.low)


@dataclass(frozen=True)
class ValueRange:
    """A key, and its values from `axis.low` to `axis.high`. Durations are in seconds."""

    key: str
    axis: Axis
    kind: Kind

    @classmethod
    def parse(cls, option: str) -> Self | None:
        """Return the range in a value of `--vary`, or None if it has a list. Raises BadInput."""
        key, _, values = (part.strip() for part in option.partition("="))
        if not key or not _LOOKS_LIKE_RANGE.fullmatch(values):
            return None
        try:
            (low, low_kind), (high, high_kind) = map(_parse_end, values.split(".."))
        except ValueError:
            examples = "10..200, 0%..20% or 50ms..2s"
            raise BadInput(f"--vary {option}: a range needs two numbers or durations, such as {examples}.") from None
        if low_kind != high_kind:
            raise BadInput(f"--vary {option}: write both bounds with a unit, or both without one.")
        if low >= high:
            raise BadInput(f"--vary {option}: the first bound must be below the second.")
        return cls(key, Axis(low, high), low_kind)

    def text(self, number: float) -> str:
        """Return a value as `--set` takes it."""
        if self.kind == "duration":
            return duration_text(number)
        return f"{Decimal(repr(number)).normalize():f}" + ("%" if self.kind == "percentage" else "")

    def first_values(self) -> list[float]:
        """Return both ends, and round values at about equal distances between them."""
        step = 1 / (FIRST_VALUES - 1)
        inner = (self._round_value(number * step, step) for number in range(1, FIRST_VALUES - 1))
        return sorted({*self.axis, *inner})

    def between(self, lower: float, higher: float) -> float | None:
        """Return a round value about halfway between two others, or None if they are close enough."""
        start, end = self.axis.position(lower), self.axis.position(higher)
        is_precise = higher - lower <= PRECISION * abs(higher) and end - start <= 1 / MIN_STEPS
        if is_precise or end - start <= 1 / MAX_STEPS:
            return None
        middle = self._round_value((start + end) / 2, (end - start) / 2)
        return middle if lower < middle < higher else None

    def _round_value(self, position: float, step: float) -> float:
        """Return the value with the fewest digits that is within a quarter of a step from a position."""
        exact = self.axis.number_at(position)
        lowest, highest = (self.axis.number_at(position + sign * step / 4) for sign in (-1, 1))
        candidates = (float(f"{exact:.{digits}g}") for digits in range(1, 17))
        value = next((candidate for candidate in candidates if lowest <= candidate <= highest), exact)
        return float(round(value)) if self.kind == "integer" else value


def _parse_end(text: str) -> tuple[float, Kind]:
    """Raises ValueError."""
    text = text.strip().strip('"')
    match = _NUMBER.fullmatch(text)
    if match is None or not math.isfinite(float(match[1])):
        return parse_duration(text), "duration"
    return float(match[1]), "percentage" if match[2] else "number"
