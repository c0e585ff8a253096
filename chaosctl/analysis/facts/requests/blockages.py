"""What the faults alone say about requests, whatever the load has sampled.

A pattern names the roles that every write needs. While all nodes of such a role are stopped, or a partition separates
two of these roles, no write can be served: a *blockage*. If the only server is down for 2 s, so is the system.
"""

from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.recording import Recording, RunInfo, cached_per_recording
from chaosctl.recording.spans import Span, merge_spans, overlapping_spans


def blockage_within(recording: Recording, gap: Span) -> Span | None:
    """Return the longest blockage that lies wholly within a time without successes, if any."""
    start_ns, end_ns = gap
    overlapping = overlapping_spans(_blockages(recording), gap)
    within = [span for span in overlapping if start_ns <= span[0] and span[1] <= end_ns]
    return max(within, key=lambda span: span[1] - span[0], default=None)


@cached_per_recording
def _blockages(recording: Recording) -> list[Span]:
    if all(call.invoked.f in recording.info.load.read_only for call in workload_calls(recording)):
        return []
    blocking = [fault for fault in Phases.of(recording).faults if _blocks(fault, recording.info)]
    return merge_spans((fault.start_ns, fault.release_ns) for fault in blocking)


def _blocks(fault: FaultPeriod, info: RunInfo) -> bool:
    """Return whether a fault leaves no group of connected, running nodes that has all the needed roles."""
    row = fault.row
    groups = [set(group) for group in row.groups]
    if row.fault.stops_node_as:
        groups = [set(info.nodes).difference(row.targets)]
    for group in groups:
        if all(group.intersection(info.hosts_of(role)) for role in info.contract.needed_roles):
            return False
    return bool(groups)
