"""What a benchmark is given and what it yields: `measure(size: Size) -> Iterator[Row]`."""

import math
from dataclasses import dataclass
from enum import StrEnum
from typing import Literal


class Size(StrEnum):
    """How much a benchmark measures."""

    TINY = "tiny"
    """Shows that the script works, in about two seconds of CPU. The numbers mean nothing."""
    NORMAL = "normal"
    """Each script takes minutes at most."""
    LONG = "long"
    """Longer runs and more samples, where a script has use for them."""


@dataclass(frozen=True)
class Row:
    """One measurement, and the bounds of its goal if it has one."""

    what: str
    value: float | None
    """None if it could not be measured. `note` then says why."""
    unit: str = ""
    at_least: float | None = None
    at_most: float | None = None
    note: str = ""
    """What the value is compared with: a peer with its version, or a paper's number."""

    @property
    def result(self) -> Literal["met", "missed", "not measured", ""]:
        """Whether the value is within its bounds. Empty if there are none."""
        if self.value is None:
            return "not measured"
        if self.at_least is None and self.at_most is None:
            return ""
        is_high_enough = self.at_least is None or self.value >= self.at_least
        is_low_enough = self.at_most is None or self.value <= self.at_most
        return "met" if is_high_enough and is_low_enough else "missed"


def near(what: str, value: float, unit: str, *, expected: float, tolerance: float, source: str) -> Row:
    """Return a row whose goal is the number that `source` gives. `tolerance` is a share of that number."""
    margin = expected * tolerance
    note = f"{source}: {format_number(expected)} {unit}".rstrip()
    return Row(what, value, unit, at_least=expected - margin, at_most=expected + margin, note=note)


def format_number(value: float) -> str:
    """Return three significant digits, or the whole number if it has more."""
    if value == math.inf:
        return "∞"
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"
