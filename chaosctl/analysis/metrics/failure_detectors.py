"""The quality of failure detectors: how often they suspect a running node, and how soon a crashed one.

The metrics follow Chen, Toueg and Aguilera, "On the Quality of Service of Failure Detectors" (2002), whose symbols
the docstrings give. Their third metric, the detection time, is reported as `detection-time` by failover.py.

A *monitor* is a node that watches others, and *suspects* those that it believes to have crashed. To suspect a node
that runs is a *mistake*, even if that node is paused or partitioned off.
"""

from collections.abc import Iterator
from math import inf
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.suspicions import watches_of
from chaosctl.analysis.facts.run.phases import PhaseName
from chaosctl.analysis.metrics.metric import PHASES, Interval, Metric, Observed
from chaosctl.analysis.metrics.needs import PATTERN, AnyOf
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.spans import clip_span, intersect_spans, total_length_ns
from chaosctl.support.units import NS_PER_S


class MistakeRate(Metric):
    """False positives of a failure detector per second (1 / T_MR). Mean over all pairs of nodes.

    A pair is one monitor and one node that it watches. Two false alarms in 10 s give that pair 0.2 per second. T_MR is
    the literature's name for the time between two mistakes.
    """

    unit = "1/s"
    better = "lower"
    dimensions = ("phase",)
    needs = (PATTERN, AnyOf(data_types=("suspects",)))

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a rate per phase; nothing without monitors."""
        values = []
        for totals in _totals_by_phase(observed):
            per_second = totals.mistakes * NS_PER_S / totals.watched_ns
            values.append(MeasuredValue(per_second, samples=1, phase=totals.phase))
        return values


class QueryAccuracy(Metric):
    """Fraction of the time in which a failure detector trusts a running node (P_A). Mean over all pairs of nodes.

    A monitor that suspects a running node for 1 s out of 10 s has an accuracy of 90 %. P_A is the literature's name for
    this ratio. On average, a mistake lasts (1 - `query-accuracy`) / `mistake-rate` seconds.
    """

    unit = "share"
    better = "higher"
    dimensions = ("phase",)
    needs = (PATTERN, AnyOf(data_types=("suspects",)))

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a share per phase; nothing without monitors."""
        return [
            MeasuredValue(1 - totals.wrong_ns / totals.watched_ns, samples=1, phase=totals.phase)
            for totals in _totals_by_phase(observed)
        ]


class _PhaseTotals(NamedTuple):
    """Sums over all pairs of a monitor and a watched node, for the time in which both were running."""

    phase: PhaseName
    watched_ns: int
    wrong_ns: int
    """The part of that time in which the monitor suspected the node."""
    mistakes: int
    """The number of suspicions that began in that time."""


def _totals_by_phase(observed: Observed) -> Iterator[_PhaseTotals]:
    """Yield the sums of each phase in which a monitor watched a running node."""
    watches = watches_of(observed.recording)
    for phase in PHASES:
        watched_ns = 0
        wrong_ns = 0
        mistakes = 0
        for watch in watches:
            running_spans = watch.both_running(observed.phases.spans(phase))
            watched_ns += total_length_ns(running_spans)
            wrong_ns += total_length_ns(intersect_spans(watch.suspecting, running_spans))
            beginnings = [(since_ns, since_ns + 1) for since_ns, _ in watch.suspecting]
            mistakes += len(intersect_spans(beginnings, running_spans))
        if watched_ns:
            yield _PhaseTotals(phase, watched_ns, wrong_ns, mistakes)


def crash_detections(observed: Observed) -> list[Interval]:
    """Return how long each failure detector took for each crash (T_D). The interval of an unnoticed crash is open.

    A node may restart too soon for any detector. So a crash that ended unnoticed within `duration` counts only if it
    lasted longer than the other detections took.
    """
    detections = []
    unnoticed = []
    for watch in watches_of(observed.recording):
        # A monitor that was itself down for a part of the time had no fair chance to detect the crash.
        fully_watched = [span for span in watch.down if clip_span(span, watch.watching) == [span]]
        for down_ns, up_ns in fully_watched:
            # Only the suspicion that lasts until the restart counts. An earlier one was withdrawn.
            since_ns = next((start for start, end in watch.suspecting if start < up_ns <= end), None)
            if since_ns is not None:
                detections.append(observed.interval(down_ns, since_ns))
            elif up_ns >= observed.phases.duration_ns:
                # The node stayed down for the rest of the experiment's duration, and the monitor never noticed.
                detections.append(Interval(down_ns, up_ns, is_open=True))
            else:
                unnoticed.append(Interval(down_ns, up_ns, is_open=True))
    slowest_s = max((detection.seconds for detection in detections), default=inf)
    return detections + [crash for crash in unnoticed if crash.seconds > slowest_s]
