"""Availability over time, for the charts and timelines of reports.

The run is divided into equal windows. Each shows which share of the operations that clients wanted to send in it got an
answer in time. The samples are those of the metric `availability` (`demand.py`), so a chart agrees with that number.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise

from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.metrics.demand import Sample, Slice, demand_of

MIN_CHART_OPERATIONS = 10
"""A chart over time of fewer operations would be almost empty, and reports leave it out."""


@dataclass(frozen=True)
class Window:
    """The availability in one stretch of the run. `share` is None if no operation was due."""

    start_ns: int
    end_ns: int
    share: float | None


def availability_windows(
    recording: Recording, count: int, side: str = "", node: str = "", length_ns: int = 0
) -> list[Window]:
    """Return the availability over time in `count` equal windows: of the whole system, one side or one node.

    If `length_ns` sets the length of a window, the last one ends early, with the run.
    """
    demand = demand_of(recording)
    run_ns = max(demand.phases.end_ns, 1)
    edges_ns = [min(run_ns, number * length_ns) or number * run_ns // count for number in range(count + 1)]

    due_weights = [0] * count
    available_weights = [0] * count
    for sample in demand.samples:
        is_on_other_side = side and sample.side != side
        is_on_other_node = node and sample.call.invoked.node != node
        if is_on_other_side or is_on_other_node:
            continue
        for number, weight in _weights_by_window(sample, edges_ns):
            due_weights[number] += weight
            if sample.is_available(Slice(sample.phase)):
                available_weights[number] += weight

    windows = []
    for number, (start_ns, end_ns) in enumerate(pairwise(edges_ns)):
        share = available_weights[number] / due_weights[number] if due_weights[number] else None
        windows.append(Window(start_ns, end_ns, share))
    return windows


def _weights_by_window(sample: Sample, edges_ns: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yield the number of each window that a sample overlaps, and how much of its weight lies there.

    If clients send as fast as they can, the weight is the sample's length in nanoseconds, and may span several windows.
    If they send at a fixed rate, the weight is 1. We treat that as 1 ns, which always lies in a single window.
    """
    until_ns = sample.time_ns + sample.weight
    start = bisect_right(edges_ns, sample.time_ns) - 1
    stop = min(len(edges_ns) - 1, bisect_left(edges_ns, until_ns))
    for number in range(start, stop):
        yield number, min(until_ns, edges_ns[number + 1]) - max(sample.time_ns, edges_ns[number])
