"""How fast each node's clock ran, according to the clock faults of the run.

Nodes measure durations with their own clocks, but a recording has only true times. If a clock runs at half speed from
1 s to 2 s, then a lease of 1 s that begins at 0.8 s ends at 2.3 s. Offsets do not count, because they move no timer.
"""

from bisect import bisect_right
from collections import defaultdict
from math import prod
from operator import attrgetter
from typing import NamedTuple

from chaosctl.faults.node_faults import Clock
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import to_ns


def timer_end_ns(recording: Recording, node: str, start_ns: int, seconds: float) -> int:
    """Return the true time at which a node's clock has advanced by `seconds` since the true time `start_ns`."""
    rates = _rates_by_node(recording).get(node, [_CORRECT])
    at_start = rates[bisect_right(rates, start_ns, lo=1, key=attrgetter("since_ns")) - 1]
    local_end_ns = at_start.local_ns_at(start_ns) + to_ns(seconds)
    at_end = rates[bisect_right(rates, local_end_ns, lo=1, key=attrgetter("local_ns")) - 1]
    return at_end.since_ns + round((local_end_ns - at_end.local_ns) / at_end.rate)


class _ClockRate(NamedTuple):
    """The rate of a clock from the true time `since_ns` on, at which it showed `local_ns`."""

    since_ns: int
    local_ns: int
    rate: float

    def local_ns_at(self, time_ns: int) -> int:
        return self.local_ns + round((time_ns - self.since_ns) * self.rate)


_CORRECT = _ClockRate(since_ns=0, local_ns=0, rate=1.0)


@cached_per_recording
def _rates_by_node(recording: Recording) -> dict[str, list[_ClockRate]]:
    """Return the successive rates of each clock that a fault has changed. The rates of overlapping faults multiply."""
    rates: dict[str, list[_ClockRate]] = {}
    factors: defaultdict[str, dict[int, float]] = defaultdict(dict)  # By node, and occurrence of an active fault.
    for row in recording.faults:
        if not isinstance(row.fault, Clock) or row.phase not in ("applied", "healed"):
            continue
        for node in row.targets:
            if row.phase == "applied":
                factors[node][row.occurrence] = 1 + row.fault.drift
            else:
                factors[node].pop(row.occurrence, None)
            earlier = rates.setdefault(node, [_CORRECT])
            earlier.append(_ClockRate(row.time, earlier[-1].local_ns_at(row.time), prod(factors[node].values())))
    return rates
