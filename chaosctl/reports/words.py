"""Format numbers, durations and metric names in the same way for all reports.

Shares are always rounded down, so that 99.999 % never appears as 100 %.
"""

import math
import re
from collections.abc import Collection
from typing import NamedTuple

from chaosctl.reports.symbols import Symbols
from chaosctl.text import printable

SLICES = {"majority": "majority side", "minority": "minority side", "fail": "failed", "info": "indeterminate"}
"""Display names of the slices of a metric. Other slices are shown by their key."""

PHASES = {"before": "before faults", "faults": "during faults", "after": "after faults", "all": "whole run"}
"""Display names of the phases of a run."""


class Headline(NamedTuple):
    """The first line of a search's report. `verdict` is pass, fail, unknown or broken, and `label` displays it."""

    verdict: str
    label: str
    subject: str
    expectation: str = ""

    def __str__(self) -> str:
        """Return the line for a terminal."""
        return f"{self.label}  {self.subject}  {self.expectation}".rstrip()


def search_headline(verdict: str, experiment: str, expected: str, symbols: Symbols, *, is_expected: bool) -> Headline:
    """Return the headline of a sweep or an exploration."""
    label = "! RUN ERROR" if verdict == "broken" else f"{symbols.verdicts[verdict]} {verdict.upper()}"
    expectation = as_expected(verdict) if is_expected else f"expected {expected}"
    return Headline(verdict, label, printable(experiment), f"({expectation})")


def as_expected(verdict: str) -> str:
    """Return the note for an expected verdict. It mentions that an expected failure exits with 0."""
    return "as expected, exit code 0" if verdict == "fail" else "as expected"


def join_nonempty(separator: str, *parts: str | None) -> str:
    """Join the parts that have any text."""
    return separator.join(part for part in parts if part)


def with_deadline(metric: str, deadlines: Collection[float]) -> str:
    """Return a metric's label. Availability includes the client timeout in seconds, if there is only one."""
    has_deadline = metric == "availability" and len(deadlines) == 1
    return f"{metric} in {next(iter(deadlines)):g} s" if has_deadline else metric


def time_text(time_ns: int) -> str:
    """Return a run time as seconds, to the millisecond."""
    return f"{time_ns / 1e9:z.3f} s"  # Never -0.000.


def amount(value: float | None, unit: str) -> str:
    """Format a metric's value for a table: "94.25 %", "1.234 s"."""
    if value is None:
        return "no value"
    if unit == "share":
        percent = _percent_rounded_down(value, decimals=2)
        return f"{percent:g} %"
    digits = number(value)
    return f"{digits} {unit}" if unit in {"s", "ms", "1/s"} else digits


def exact(bound: float, unit: str) -> str:
    """Format a threshold's bound. Unlike `amount`, this does not round a share down."""
    if unit != "share":
        return amount(bound, unit)
    percent = float(f"{bound * 100:.10g}")  # Drops the rounding error of the multiplication.
    return f"{percent:g} %"


def bounds(minimum: float | None, maximum: float | None, unit: str) -> str:
    """Return what a threshold asks for: "at least 95 %", "at most 1 s"."""
    sides = (("at least", minimum), ("at most", maximum))
    return " and ".join(f"{word} {exact(bound, unit)}" for word, bound in sides if bound is not None)


def number(value: float) -> str:
    """Format a number with four significant digits. Integers are shown in full."""
    if value == int(value) and abs(value) < 1e15:
        return str(int(value))
    return f"{value:.4g}"


def spaced(durations: str) -> str:
    """Put a space before duration units: "10ms to 2s" becomes "10 ms to 2 s"."""
    return re.sub(r"(\d)(?=(ns|us|ms|s|m|h)\b)", r"\1 ", durations)


def span_text(seconds: float) -> str:
    """Format a duration for a sentence: "7.50 ms", "119 ms", "1.25 s"."""
    return f"{_three_digits(seconds)} s" if seconds >= 1 else f"{_three_digits(seconds * 1000)} ms"


def brief(value: float, unit: str) -> str:
    """Format a metric's value for a sentence, with three significant digits."""
    if unit == "share":
        percent = _percent_rounded_down(value, decimals=1)
        return f"{percent:.0f} %" if percent in {0, 100} else f"{percent:.1f} %"
    if unit == "s" and 0 < value < 0.1:
        return f"{_three_digits(value * 1000)} ms"
    return f"{_three_digits(value)} {unit}" if unit in {"s", "ms", "1/s"} else _three_digits(value)


def _three_digits(value: float) -> str:
    """Format a number with at least three significant digits, and never with an exponent."""
    if value == int(value):
        return str(int(value))
    magnitude = math.floor(math.log10(abs(value)))
    decimals = max(0, 2 - magnitude)
    return f"{value:.{decimals}f}"


def _percent_rounded_down(share: float, decimals: int) -> float:
    millionths = round(share * 1e6)  # Rounded first: as floats, 0.29 * 100 is less than 29.
    steps_per_percent: int = 10**decimals
    return (millionths * steps_per_percent // 10_000) / steps_per_percent
