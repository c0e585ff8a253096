"""Numbers, times and foreign text as people read them; the same in the terminal and in Markdown.

What nodes and users wrote is shown by `plain` only: a terminal must not obey an escape sequence in a node's message.
"""

import math
import re
from collections.abc import Collection

SLICES = {"majority": "majority side", "minority": "minority side", "fail": "failed", "info": "indeterminate"}
"""How tables name the slices of a metric, where it is not by the name in the document."""

PHASES = {"before": "before faults", "faults": "during faults", "after": "after faults", "all": "whole run"}
"""How tables name the phases of a run."""


def as_expected(verdict: str) -> str:
    """Return what stands beside a verdict that was expected. A failure says its exit code, which might surprise."""
    return "as expected, exit code 0" if verdict == "fail" else "as expected"


def with_deadline(metric: str, deadlines: Collection[float]) -> str:
    """Return a figure's name, with the deadline (s) that it means, where it means one and there is but one."""
    means_one = metric == "availability" and len(deadlines) == 1
    return f"{metric} in {next(iter(deadlines)):g} s" if means_one else metric


def time_text(time_ns: int) -> str:
    """Return a run time as seconds, to the millisecond."""
    return f"{time_ns / 1e9:z.3f} s"  # Never -0.000.


def amount(value: float | None, unit: str) -> str:
    """Return a figure's value with its unit; a share as a percentage that never rounds up to what it is not."""
    if value is None:
        return "no value"
    if unit == "share":
        percent = math.floor(round(value * 1e6) / 100) / 100
        return f"{percent:g} %"
    digits = number(value)
    return f"{digits} {unit}" if unit in {"s", "ms", "1/s"} else digits


def exact(bound: float, unit: str) -> str:
    """Return a threshold as the file means it: never rounded."""
    return f"{float(f'{bound * 100:.10g}'):g} %" if unit == "share" else amount(bound, unit)


def bounds(least: float | None, most: float | None, unit: str) -> str:
    """Return what a threshold asks for: "at least 95 %", "at most 1 s"."""
    asked = (("at least", least), ("at most", most))
    return " and ".join(f"{word} {exact(bound, unit)}" for word, bound in asked if bound is not None)


def number(value: float) -> str:
    """Return a number with four digits that count, whole ones as they are."""
    if value == int(value) and abs(value) < 1e15:
        return str(int(value))
    return f"{value:.4g}"


def spaced(durations: str) -> str:
    """Return durations of an experiment file as sentences write them: "10ms to 2s" is "10 ms to 2 s"."""
    return re.sub(r"(\d)(?=(ns|us|ms|s|m|h)\b)", r"\1 ", durations)


def span_text(seconds: float) -> str:
    """Return how long something took, as a sentence says it: 7.5 ms, 119 ms, 1.25 s."""
    return f"{_three(seconds)} s" if seconds >= 1 else f"{_three(seconds * 1000)} ms"


def brief(value: float, unit: str) -> str:
    """Return a metric's value with three digits that count; a share is never rounded up."""
    if unit == "share":
        percent = math.floor(round(value * 1e6) / 1000) / 10
        return f"{percent:.0f} %" if percent in {0, 100} else f"{percent:.1f} %"
    if unit == "s" and 0 < value < 0.1:
        return f"{_three(value * 1000)} ms"
    return f"{_three(value)} {unit}" if unit in {"s", "ms", "1/s"} else _three(value)


def _three(value: float) -> str:
    """Return a number with three digits that count; whole ones as they are."""
    if value == int(value):
        return str(int(value))
    return f"{value:.{max(0, 2 - math.floor(math.log10(abs(value))))}f}"
