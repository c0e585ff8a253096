"""Format numbers, times and the names of metrics in the same way for all reports.

`format_metric` gives the tables of the whole report more digits, such as "87.86 %", than `numbers.py` gives a screen.

A share is a fraction from 0 to 1. A measured share is always rounded down, so that 99.999 % never appears as 100 %.

Some values are not exact. A time such as an outage may have `bounds`, which are the least and the most that it can have
been. A value that `is_lower_bound` may in truth be any amount higher, and appears as ">= 2 s". What a threshold
allows is not called a bound here, but a *limit*.
"""

import math
import re

from chaosctl.analysis.facts.phases import MAJORITY, MINORITY, side_label
from chaosctl.recording.files.measurements import REGION_PREFIX
from chaosctl.support.text import bounds_in_hundredths, with_unit
from chaosctl.support.units import NS_PER_S

SLICE_LABELS = {
    "fail": "failed",
    "info": "indeterminate",
    "refused": "correctly rejected",
    "after-fault": "completed after the fault",
    "late": "completed too late",
}
"""Display names of slices. A slice is the part of a metric for one side of a partition, or for one outcome.

The outcome "info" is Jepsen's name for an operation whose client cannot know whether it took effect.
"""

PHASE_LABELS = {"before": "before faults", "faults": "during faults", "after": "after faults", "all": "whole run"}
"""Display names of the phases of a run."""

PRINTED_UNITS = frozenset({"s", "ms", "1/s"})
"""Units that follow the number. Other metrics are counts, whose name says what they count."""


OF_CLIENT_TIME = "of the clients' time"
"""The words after an availability if the workload has no rate (a closed loop).

Availability is then a share of time and not of operations, because one hanging operation holds back many others.
"""

CLIENT_KINDS = {"failover": "clients that retry on other nodes", "sticky": "sticky clients"}
"""How reports name the values of `client_kind`. Availability depends on it as much as on the system."""

CLOSED_LOOP_NOTE = (
    f"The workload has no rate, so availability is a percentage {OF_CLIENT_TIME}, not of their operations."
)


# Metrics and numbers.


def format_metric(value: float | None, unit: str) -> str:
    """Format a metric's value for a table: "94.25 %", "1.234 s"."""
    if value is None:
        return "no value"
    if unit == "share":
        percent = _percent_rounded_down(value, decimals=2)
        return f"{percent:g} %"
    digits = format_number(value)
    return with_unit(digits, unit) if unit in PRINTED_UNITS else digits


def with_uncertainty(
    text: str, value: float, upper_bound_s: float, *, is_lower_bound: bool = False, bound_f: str = ""
) -> str:
    """Return `text`, which is the formatted `value`, changed so that it claims no more than was measured.

    A lower bound gets the prefix ">=". A time of 0 becomes "none seen (resolution 0.16 s)", because the run cannot rule
    out a shorter one. `upper_bound_s` is 0 for a value that has no `bounds`.
    """
    if is_lower_bound:
        return f">= {text}"
    if upper_bound_s and not value:
        return f"none seen (resolution {upper_bound_text(upper_bound_s, bound_f)})"
    return text


def upper_bound_text(upper_bound_s: float, bound_f: str = "") -> str:
    """Return "0.16 s", rounded up, with the kind of operation on which the bound rests, if it rests on one."""
    _, at_most = bounds_in_hundredths(0, upper_bound_s)
    return f'{at_most} s for "{bound_f}"' if bound_f else f"{at_most} s"


def slice_label(name: str) -> str:
    """Return the display name of a slice."""
    if name in (MAJORITY, MINORITY):
        return side_label(name)
    return SLICE_LABELS.get(name, name)


def format_limit(limit: float, unit: str) -> str:
    """Format a threshold's limit. Unlike `format_metric`, this does not round a share down."""
    if unit != "share":
        return format_metric(limit, unit)
    percent = float(f"{limit * 100:.10g}")  # Drops the rounding error of the multiplication.
    return f"{percent:g} %"


def format_number(value: float) -> str:
    """Format a number with four significant digits. Larger ones are shown in full, without an exponent."""
    if (value == int(value) or abs(value) >= 1000) and abs(value) < 1e15:
        return str(round(value))
    return f"{value:.4g}"


def region_label(region: str | None) -> str:
    """Return "region eu", as in the keys of comparisons and baselines, or "" for all regions."""
    return REGION_PREFIX + region if region else ""


def _three_digits(value: float) -> str:
    """Format a number with at least three significant digits, and never with an exponent."""
    if value == int(value):
        return str(int(value))
    magnitude = math.floor(math.log10(abs(value)))
    decimals = max(0, 2 - magnitude)
    return f"{value:.{decimals}f}"


def _percent_rounded_down(share: float, decimals: int) -> float:
    # As floats, 0.29 * 100 is 28.999..., which would be rounded down to 28.9. So we first round to whole millionths,
    # and then divide integers. One percent is 10,000 millionths.
    millionths = round(share * 1e6)
    steps_per_percent: int = 10**decimals
    return (millionths * steps_per_percent // 10_000) / steps_per_percent


# Times.


def time_text(time_ns: int) -> str:
    """Return a run time as seconds, to the millisecond."""
    return f"{time_ns / NS_PER_S:z.3f} s"  # Never -0.000.


def span_text(seconds: float) -> str:
    """Format a duration for a sentence: "7.50 ms", "119 ms", "1.25 s"."""
    return f"{_three_digits(seconds)} s" if seconds >= 1 else f"{_three_digits(seconds * 1000)} ms"


def time_ticks(end_ns: int, max_steps: int) -> list[tuple[int, str]]:
    """Return the round times from 0 to `end_ns` that label an axis, each with its label."""
    round_steps_ns = (size * 10**power for power in range(20) for size in (1, 2, 5))  # 1, 2, 5, 10, 20, ...
    step_ns = next(step_ns for step_ns in round_steps_ns if end_ns <= max_steps * step_ns)
    return [(time_ns, f"{format_number(time_ns / NS_PER_S)} s") for time_ns in range(0, end_ns + 1, step_ns)]


# Sentences.


def as_expected_note(verdict: str) -> str:
    """Return the note for an expected verdict. It mentions that an expected failure exits with 0."""
    return "as expected, exit code 0" if verdict == "fail" else "as expected"


def glue_units(text: str) -> str:
    """Return a text in which no line can break between a number and its unit, as in "103 ms"."""
    return re.sub(r"(?<=\d) (?=(s|ms)\b|%)|(?<=[<≥]) (?=\d)", "\N{NO-BREAK SPACE}", text)


def first_paragraph(text: str) -> str:
    """Return the first paragraph of a docstring or a description, on one line."""
    return " ".join(text.strip().partition("\n\n")[0].split())


def join_nonempty(separator: str, *parts: str | None) -> str:
    """Join the parts that have any text."""
    return separator.join(part for part in parts if part)
