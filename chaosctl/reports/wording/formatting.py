"""The labels, times and small pieces of text that all reports share. `numbers.py` writes what was measured."""

import re

from chaosctl.analysis.facts.run.phases import MAJORITY, MINORITY, side_label
from chaosctl.reports.wording.numbers import quantity_text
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

OF_CLIENT_TIME = "of the clients' time"
"""The words after an availability if the workload has no rate (a closed loop).

Availability is then a share of time and not of operations, because one hanging operation holds back many others.
"""

CLIENT_KINDS = {"failover": "clients that retry on other nodes", "sticky": "sticky clients"}
"""How reports name the values of `client_kind`. Availability depends on it as much as on the system."""

CLOSED_LOOP_NOTE = (
    f"The workload has no rate, so availability is a percentage {OF_CLIENT_TIME}, not of their operations."
)


def slice_label(name: str) -> str:
    """Return the display name of a slice."""
    if name in (MAJORITY, MINORITY):
        return side_label(name)
    return SLICE_LABELS.get(name, name)


# Times.


def time_text(time_ns: int) -> str:
    """Return a run time as seconds, to the millisecond."""
    return f"{time_ns / NS_PER_S:z.3f} s"  # Never -0.000.


def seconds_text(time_ns: int) -> str:
    """Return a measured time with the digits of a metric: "0.23 s"."""
    return quantity_text(time_ns / NS_PER_S, "s")


def span_text(seconds: float) -> str:
    """Format a duration for a sentence: "7.5 ms", "119 ms", "1.25 s"."""
    return quantity_text(seconds, "s") if seconds >= 1 else quantity_text(seconds * 1000, "ms")


def time_ticks(end_ns: int, max_steps: int) -> list[tuple[int, str]]:
    """Return the round times from 0 to `end_ns` that label an axis, each with its label."""
    round_steps_ns = (size * 10**power for power in range(20) for size in (1, 2, 5))  # 1, 2, 5, 10, 20, ...
    step_ns = next(step_ns for step_ns in round_steps_ns if end_ns <= max_steps * step_ns)
    return [(time_ns, f"{time_ns / NS_PER_S:g} s") for time_ns in range(0, end_ns + 1, step_ns)]


# Sentences.


def glue_units(text: str) -> str:
    """Return a text in which no line can break between a number and its unit, as in "103 ms"."""
    return re.sub(r"(?<=\d) (?=(s|ms|min|h)\b|%)|(?<=[<≥]) (?=\d)", "\N{NO-BREAK SPACE}", text)


def join_nonempty(separator: str, *parts: str | None) -> str:
    """Join the parts that have any text."""
    return separator.join(part for part in parts if part)
