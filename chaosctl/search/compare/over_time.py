"""What the clients of each variant experienced over time, as the mean of all seeds.

We use the mean, because a median would hide an outage that comes at another time with each seed. Time is divided into
*windows* of equal length, and a *series* has one value per window. All variants share the same windows, so that reports
can draw them over one axis.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import chain
from statistics import fmean

import msgspec

from chaosctl.analysis.facts.run.phases import Phases, side_label
from chaosctl.analysis.metrics.clients import Window, availability_windows
from chaosctl.analysis.metrics.consistency import checked_reads, lost_writes
from chaosctl.analysis.shown_time import end_of_strip_ns
from chaosctl.recording.files.search_documents import Series
from chaosctl.recording.spans import Span
from chaosctl.runner.result import RunResult

MAX_WINDOWS = 48
"""The strip of a screen has this many cells."""

ROUND_LENGTHS_NS: list[int] = [size * 10**power for power in range(15) for size in (100, 125, 200, 250, 500)]
"""The lengths that a window may have, shortest first."""


class Timeline(msgspec.Struct):
    """One run over time."""

    end_ns: int
    availability: dict[str, list[Window]]
    """The availability in each window, for each side of a partition. The key "" stands for all clients."""
    faults: dict[str, list[Span]] = {}
    """For each kind of fault, the spans of time in which it was active."""
    anomalies: dict[str, list[int]] = {}
    """When each stale read began, and when each lost write was acknowledged."""
    held_by_targets: dict[str, list[str]] = {}
    """The data that each stopped node holds, such as "stock", unless its name says so."""

    @classmethod
    def of(cls, run: RunResult, metrics: dict[str, float]) -> "Timeline":
        recording = run.recording
        phases = Phases.of(recording)
        end_ns = end_of_strip_ns(recording)
        length_ns = window_length_ns(end_ns)
        count = math.ceil(end_ns / length_ns)
        timeline = cls(end_ns, {})
        for side in ("", *phases.named_sides):
            timeline.availability[side] = availability_windows(recording, count, side, length_ns=length_ns)
        for fault in phases.faults:
            span = (fault.start_ns, max(fault.end_ns, fault.start_ns + 1))  # A fault may take no time.
            timeline.faults.setdefault(fault.row.kind, []).append(span)
            for node in fault.row.targets if fault.row.fault.stops_node_as else ():
                held = recording.info.data_roles_of(node)
                if held and held != [node]:
                    timeline.held_by_targets[node] = held
        if metrics.get("stale-reads/all"):
            stale = [call for call, is_stale in checked_reads(recording) if is_stale]
            timeline.anomalies["stale reads"] = [call.invoked.time for call in stale]
        if metrics.get("lost-writes/all"):
            timeline.anomalies["lost writes"] = [write.time_ns for write in lost_writes(recording).writes]
        return timeline

    def has_fault(self, kind: str, span: Span) -> bool:
        """Return whether a fault of this kind was active at some time within the span."""
        return any(_overlap(span, fault) for fault in self.faults.get(kind, ()))


def window_length_ns(end_ns: int) -> int:
    """Return the shortest round length with which `MAX_WINDOWS` windows cover a run.

    Faults usually begin at round times. If a window began just before a fault, the outage would seem to precede it.
    """
    return next(length_ns for length_ns in ROUND_LENGTHS_NS if end_ns <= MAX_WINDOWS * length_ns)


def mean_series(runs: Sequence[Timeline], length_ns: int) -> Iterator[Series]:
    """Yield the faults, the availability and the anomalies of one variant's runs, in windows of this length."""
    end_ns = max((run.end_ns for run in runs), default=0)
    spans = [(start_ns, start_ns + length_ns) for start_ns in range(0, end_ns, length_ns)]

    yield from _fault_series(runs, spans)
    yield from _availability_series(runs, spans)
    yield from _anomaly_series(runs, end_ns, length_ns)


def _fault_series(runs: Sequence[Timeline], spans: Sequence[Span]) -> Iterator[Series]:
    """Yield for each kind of fault the share of the runs in which it was active."""
    kinds = dict.fromkeys(chain.from_iterable(run.faults for run in runs))
    for kind in kinds:
        shares = []
        for span in spans:
            shares.append(_mean([run.has_fault(kind, span) for run in runs]))
        yield Series(kind="fault", name=kind, values=shares)


def _availability_series(runs: Sequence[Timeline], spans: Sequence[Span]) -> Iterator[Series]:
    """Yield the mean availability for all clients, and then for each side of a partition."""
    shares_by_side: dict[str, list[tuple[Span, float]]] = defaultdict(list)
    for run in runs:
        for side, windows in run.availability.items():
            for window in windows:
                if window.share is not None:
                    shares_by_side[side].append(((window.start_ns, window.end_ns), window.share))

    for side, shares in sorted(shares_by_side.items()):
        means = []
        for span in spans:  # A shorter run may have shorter windows, so several of them can fall into one span.
            means.append(_mean([share for time, share in shares if _overlap(span, time)]))
        name = side_label(side) if side else "availability"
        yield Series(kind="availability", name=name, values=means)


def _anomaly_series(runs: Sequence[Timeline], end_ns: int, length_ns: int) -> Iterator[Series]:
    """Yield the mean number of stale reads in each window, and then that of lost writes."""
    counts_by_name: dict[str, Counter[int]] = defaultdict(Counter)
    for run in runs:
        for name, times_ns in run.anomalies.items():
            for time_ns in times_ns:
                window = min(time_ns, end_ns - 1) // length_ns  # The last window also gets what came after the end.
                counts_by_name[name][window] += 1

    windows = range(math.ceil(end_ns / length_ns))
    for name, counts in sorted(counts_by_name.items(), reverse=True):
        yield Series(kind="anomaly", name=name, values=[counts[window] / len(runs) for window in windows])


def _overlap(one: Span, other: Span) -> bool:
    start_ns, end_ns = one
    other_start_ns, other_end_ns = other
    return start_ns < other_end_ns and other_start_ns < end_ns


def _mean(values: Sequence[float]) -> float | None:
    return round(fmean(values), 6) if values else None
