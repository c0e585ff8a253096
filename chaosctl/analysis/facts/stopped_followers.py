"""The requests that reached only a stopped node, on which the other nodes are not known to depend."""

from collections import defaultdict

from chaosctl.analysis.facts.leadership import leader_at, terms_of
from chaosctl.analysis.facts.phases import end_of_run_ns, fault_periods
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span, merge_spans, overlapping_spans


@cached_per_recording
def requests_to_stopped_followers(recording: Recording) -> set[int]:
    """Return the indexes of the requests that tried only their client's own node, while it was crashed or paused.

    A node that was the leader when it stopped is excluded, because it may be the only one that accepts writes. So is
    any node of a program whose leader is unknown. Only a pattern always reports its leader, if it has one.
    """
    stops: defaultdict[str, list[Span]] = defaultdict(list)
    for fault in fault_periods(recording, end_of_run_ns(recording)):
        if fault.row.fault.stops_node_as:
            leader = leader_at(terms_of(recording), fault.start_ns - 1)
            for node in fault.row.targets:
                is_follower = leader.node != node if leader else recording.info.subject_kind == "pattern"
                if is_follower:
                    stops[node].append((fault.start_ns, fault.end_ns))
    spans = {node: merge_spans(of_node) for node, of_node in stops.items()}

    indexes = set()
    for call in workload_calls(recording):
        has_met_stop = overlapping_spans(spans.get(call.home, []), (call.sent_ns, call.ended_ns + 1))
        if has_met_stop and call.nodes == {call.home}:
            indexes.add(call.invoked.index)
    return indexes
