"""What all SVG plots over time share: the time axis and the fault bands.

          ░░░ crash ░░░              a `Band` shades the time of a fault
          0 s      1 s      2 s      the `Scale`

All plots have the same width and margins, so their axes line up. This module computes the coordinates, and the
templates draw them.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.reports.fault_text import affected_nodes, name_and_kind
from chaosctl.reports.formatting import time_ticks
from chaosctl.support.text import printable

# In SVG units. The axis starts to the right of the labels.
WIDTH = 1000
LABEL_WIDTH = 110
RIGHT_MARGIN = 10
AXIS_WIDTH = WIDTH - LABEL_WIDTH - RIGHT_MARGIN
MIN_BAND_WIDTH = 2.0  # Even an instant stays visible.

MAX_TICK_STEPS = 12

MAX_BANDS = 1000
"""Bounds the size of a page."""


@dataclass(frozen=True)
class Scale:
    """Maps the time from 0 to `end_ns` onto the x axis."""

    end_ns: int

    def x(self, time_ns: int) -> float:
        """Return the x coordinate of a time, clamped to the range."""
        share = time_ns / max(1, self.end_ns)
        clamped = max(0.0, min(1.0, share))
        return round(LABEL_WIDTH + clamped * AXIS_WIDTH, 2)

    def ticks(self) -> Iterator[tuple[float, str]]:
        """Yield (x, label) for about ten round times."""
        for time_ns, label in time_ticks(self.end_ns, MAX_TICK_STEPS):
            yield self.x(time_ns), label


@dataclass(frozen=True)
class Band:
    """The time in which a fault was active; `where` names its nodes."""

    name: str
    x: float
    width: float
    kind: str = ""
    where: str = ""


def fault_bands(phases: Phases, scale: Scale) -> list[Band]:
    """Return a band for each occurrence of a fault within the scale."""
    visible = (fault for fault in phases.faults if fault.start_ns <= scale.end_ns)
    return [_band(fault, scale) for fault in islice(visible, MAX_BANDS)]


def _band(fault: FaultPeriod, scale: Scale) -> Band:
    left, right = scale.x(fault.start_ns), scale.x(fault.end_ns)
    where = affected_nodes(fault.row)
    name = printable(f"{name_and_kind(fault.row)} {where}")
    width = round(max(MIN_BAND_WIDTH, right - left), 2)
    return Band(name=name, x=left, width=width, kind=printable(fault.row.kind), where=printable(where))
