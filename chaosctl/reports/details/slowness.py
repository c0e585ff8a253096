"""Tells of answers that stay slow after a fault, because a run can pass every check and still end worse off.

For example:

    Latency stayed high: its median was 2.5 ms before the faults, and 352 ms at the end.
"""

from collections.abc import Iterator, Sequence
from operator import attrgetter
from statistics import median

from chaosctl.analysis.facts.run.phases import AFTER, BEFORE
from chaosctl.analysis.metrics.demand import Slice, demand_of
from chaosctl.analysis.metrics.latencies import latencies_by_slice
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording
from chaosctl.reports.wording.numbers import quantity_text
from chaosctl.support.grouping import grouped
from chaosctl.support.units import NS_PER_MS

LASTING_RISE = 3
"""Latency has stayed high if its median at the end is this many times its median before the faults."""

DISTURBED_RISE = 20
"""The factor that replaces LASTING_RISE on a busy machine, whose own load can raise the latency."""

MIN_RISE_NS = 10 * NS_PER_MS
"""The median must also rise by this much, because a smaller rise may be the noise of the machine."""

MIN_RESPONSES = 10
"""A median of fewer answers says too little."""

LAST_SHARE = 0.2
"""The end of a run is this share of the answers after its faults. Earlier ones may be part of the recovery."""


def lasting_slowness(recording: Recording, *, is_disturbed: bool) -> Iterator[str]:
    """Yield a sentence if the answers of the system, or else those of one node, stayed slow after a fault."""
    if "stages" in recording.info.load.load_keys:  # The load itself has changed.
        return
    rise = DISTURBED_RISE if is_disturbed else LASTING_RISE
    demand = demand_of(recording)
    answers = [call for call in demand.calls if call.has_result]
    by_node = grouped(answers, attrgetter("node")) | {"": answers}  # "" stands for the whole system.
    for node in ("", *recording.info.nodes):
        by_phase = grouped(by_node[node], lambda call: demand.phases.phase_at(call.due_ns))
        before, after = by_phase[BEFORE], by_phase[AFTER]
        usual_ns = _p50_before_ns(recording, node)
        if min(len(before), len(after)) < MIN_RESPONSES or usual_ns is None:
            continue
        slow_ns = max(rise * usual_ns, usual_ns + MIN_RISE_NS)
        last_count = max(MIN_RESPONSES, int(LAST_SHARE * len(after)))
        last = after[-last_count:]
        # The very last answers must be slow too. Otherwise the system has recovered, though late.
        if min(_median_ns(last), _median_ns(last[-MIN_RESPONSES:])) >= slow_ns:
            end = quantity_text(_median_ns(last) / NS_PER_MS, "ms")
            usual = quantity_text(usual_ns / NS_PER_MS, "ms")
            where = f" at {node}" if node else ""
            yield f"Latency{where} stayed high: its median was {usual} before the faults, and {end} at the end."
            return


def _p50_before_ns(recording: Recording, node: str) -> float | None:
    """Return the metric `latency-p50` before the faults, so that the sentence agrees with the table above it."""
    latencies = latencies_by_slice(recording).get(Slice(BEFORE, node=node))
    percentile = latencies.percentile(50) if latencies else None
    return percentile.latency_ns if percentile else None


def _median_ns(calls: Sequence[Call]) -> float:
    return median(call.latency_ns for call in calls)
