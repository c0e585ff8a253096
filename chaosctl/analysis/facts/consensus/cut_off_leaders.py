"""When faults made it impossible for a node to lead, whatever else happened to it.

A leader is *cut off* while it is crashed or paused, or while a partition leaves it without a majority. If the design
needs a quorum, crashed and paused nodes are missing from that majority too. Here, n3 leads three nodes:

    crash n1         [-----------------------]
    clock n3               [-----------]
    crash n2                    [----------------]
    n3 is cut off               [------------]

So a fault that leaves the leader its quorum neither starts nor extends such a time.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.quorums import quorum_at
from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.faults.row import FaultRow
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span, merge_spans


class CutOff(NamedTuple):
    """A time without a break in which a node could not lead. It starts with `fault`."""

    fault: FaultPeriod
    end_ns: int


def cut_offs_of(recording: Recording, node: str) -> list[CutOff]:
    """Return the times in which a node was cut off, in order."""
    return _cut_offs_by_node(recording).get(node, [])


def separated_from(node: str, row: FaultRow) -> set[str]:
    """Return the nodes that a partition separates from this one; none for any other fault."""
    if row.partitioned_links:  # A link that is blocked in either direction is useless.
        links = [link for link in row.partitioned_links if node in link]
        return set().union(*links) - {node}
    other_groups = [group for group in row.groups if node not in group]
    return set().union(*other_groups)


def is_partition(row: FaultRow) -> bool:
    """Return whether a fault has blocked links, instead of hitting nodes."""
    return bool(row.partitioned_links or row.groups)


@cached_per_recording
def _cut_offs_by_node(recording: Recording) -> dict[str, list[CutOff]]:
    faults = [fault for fault in Phases.of(recording).faults if fault.row.silences_node]
    edges_ns = sorted({time_ns for fault in faults for time_ns in (fault.start_ns, fault.end_ns)})
    spans: dict[str, list[Span]] = {node: [] for node in recording.info.nodes}
    for start_ns, end_ns in pairwise(edges_ns):
        active = [fault.row for fault in faults if fault.start_ns <= start_ns < fault.end_ns]
        for node in recording.info.nodes:
            if active and _is_cut_off(recording, node, active, start_ns):
                spans[node].append((start_ns, end_ns))
    return {node: _with_first_faults(node, merge_spans(each), faults) for node, each in spans.items()}


def _is_cut_off(recording: Recording, node: str, active: Sequence[FaultRow], time_ns: int) -> bool:
    stopped = {target for row in active if not is_partition(row) for target in row.targets}
    if node in stopped:
        return True
    missing = set().union(*(separated_from(node, row) for row in active))
    if recording.info.has_quorum:
        missing |= stopped
    return not quorum_at(recording, time_ns).is_met_by(set(recording.info.nodes) - missing)


def _with_first_faults(node: str, spans: list[Span], faults: Sequence[FaultPeriod]) -> list[CutOff]:
    """Return each span with the fault that began it. Of simultaneous faults, that is one on the node itself."""
    cut_offs = []
    for start_ns, end_ns in spans:
        started = [fault for fault in faults if fault.start_ns <= start_ns < fault.end_ns]
        cut_offs.append(CutOff(max(started, key=lambda fault: (fault.start_ns, node in fault.row.targets)), end_ns))
    return cut_offs
