"""What clients experienced in one stretch of a run, and whether that changed from its first half to its second."""

import math
from collections.abc import Sequence
from itertools import pairwise
from operator import attrgetter
from statistics import fmean

from chaosctl.analysis.metrics.outage_estimate import OutageEstimate
from chaosctl.recording.calls import Call, workload_calls
from chaosctl.recording.recording import Recording
from chaosctl.support.grouping import grouped

SIGMAS = 3
"""How many standard deviations we allow for chance. They cover 99.7 % of all samples."""

SLOWEST_GROWTH = 0.005
"""A queue whose server is 0.5 % too slow. It needs over three minutes to delay a request by one second.

We chose to look for no slower queue, so one may go unnoticed. A lower value makes more runs use a longer window.
"""


class SteadyWindow:
    """The requests of the load that were due from `since_ns` until before `until_ns`."""

    def __init__(self, recording: Recording, since_ns: int, until_ns: int) -> None:
        self.since_ns = since_ns
        self.until_ns = until_ns
        self.calls = [call for call in workload_calls(recording) if call.due_ns in self]

    def __contains__(self, time_ns: int) -> bool:
        return self.since_ns <= time_ns < self.until_ns

    @property
    def failing_share(self) -> float:
        return _failing_share(self.calls)

    @property
    def failing_share_error(self) -> float:
        """By how much chance may have changed that ratio. Clients take turns, so only a client's own mix varies."""
        variance = 0.0
        for calls in grouped(self.calls, attrgetter("home", "region")).values():
            share = _failing_share(calls)
            variance += len(calls) * share * (1 - share)
        return SIGMAS * math.sqrt(variance) / max(1, len(self.calls))

    def fails_evenly(self) -> bool:
        """Return whether both halves have requests, and the same ratio of failures as far as chance allows."""
        half = len(self.calls) // 2
        if not half:
            return False
        early, late = _failing_share(self.calls[:half]), _failing_share(self.calls[half:])
        mean = (early + late) / 2
        return abs(early - late) <= SIGMAS * math.sqrt(2 * mean * (1 - mean) / half)

    def keeps_failing_in_part(self) -> bool:
        """Return whether failures go on among successes, unlike those of an outage that ends in this time."""
        for calls in grouped(self.calls[len(self.calls) // 2 :], attrgetter("region")).values():
            if any(earlier.is_in_time and not call.is_in_time for earlier, call in pairwise(calls)):
                return self.fails_evenly()
        return False

    def latency_rises_ns(self) -> list[int]:
        """Return by how much each success of the second half was slower than a like one of the first."""
        successes = [call for call in self.calls if call.is_in_time]
        rises_ns = []
        for calls in grouped(successes, attrgetter("kind", "home", "region")).values():
            half = len(calls) // 2
            rises_ns += [calls[index + half].latency_ns - calls[index].latency_ns for index in range(half)]
        return rises_ns

    def may_hide_queue(self) -> bool:
        """Return whether latencies vary by more than the slowest queue that we look for would raise them."""
        rises_ns = self.latency_rises_ns()
        half_ns = (self.until_ns - self.since_ns) / 2
        return bool(rises_ns) and fmean(map(abs, rises_ns)) > SLOWEST_GROWTH * half_ns

    def is_filled_by(self, outage: OutageEstimate) -> bool:
        """Return whether requests of an outage failed in this time, and none of its clients' succeeded."""
        has_failures = any(call.ended_ns > self.since_ns for call in outage.missed)
        return has_failures and outage.earliest_start_ns <= self.since_ns and self.until_ns <= outage.latest_end_ns

    def may_end_in(self, outage: OutageEstimate) -> bool:
        """Return whether an outage has begun when this time ends, and no success shows yet that it is over."""
        return outage.is_proven and outage.start_ns <= self.until_ns <= outage.latest_end_ns


def _failing_share(calls: Sequence[Call]) -> float:
    return sum(not call.is_in_time for call in calls) / len(calls) if calls else 0.0
