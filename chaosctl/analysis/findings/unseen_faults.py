"""Finds the `command` faults during which nothing changed that chaosctl observes.

A command that exits with 0 may have done nothing, as `ssh HOST svc status` does. We count three things as a change:

- A node answers a request or a probe differently from the previous one of its kind: it fails, refuses or times out
  where it succeeded, or the other way round. So a follower that always refuses writes has not changed.
- Most requests of one kind at one node are slow (`usual_latencies.py`).
- A node exits, or answers the poll for the leader differently, or not at all.

A healthy cluster may hide the fault of a follower, and a load balancer that of any node, so such a run can still pass.
But chaosctl polls the leader, and clients depend on it. If a fault on the leader shows nowhere, it has tested nothing.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from operator import attrgetter

from chaosctl.analysis.facts.consensus.leadership import leader_at, terms_of
from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.metrics.demand import Demand, demand_of
from chaosctl.node.event import LEADER_ANSWER, LEADER_CONFIRMED, LEADER_SILENT
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.event_types.runner import Exited
from chaosctl.recording.events import events_of, node_events
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.records import NOT_SENT, ORDINARY_REJECTIONS
from chaosctl.recording.spans import Span, merge_spans, overlapping_spans
from chaosctl.support.units import to_ns

SERVED = "served"


@cached_per_recording
def unseen_faults(recording: Recording) -> list[FaultPeriod]:
    """Return the occurrences whose `start` has succeeded, and during which nothing changed."""
    faults = Phases.of(recording).faults
    started = [fault for fault in faults if fault.commands.starts and not fault.commands.has_failed_start]
    if not started:
        return []
    changes = merge_spans([*_changed_responses(recording), *_changes_of_nodes(recording)])
    demand = demand_of(recording)
    unchanged = [fault for fault in started if not overlapping_spans(changes, (fault.start_ns, fault.end_ns))]
    return [fault for fault in unchanged if not _has_slowed_a_node(fault, demand)]


def is_aimed_at_leader(fault: FaultPeriod, recording: Recording) -> bool:
    term = leader_at(terms_of(recording), fault.start_ns)
    return term is not None and term.node in fault.row.targets


def _changed_responses(recording: Recording) -> Iterator[Span]:
    """Yield when each request was in flight that a node answered differently from the previous one of its kind."""
    previous: dict[tuple[str, str], str] = {}
    for call in calls_of(recording):
        if call.error == NOT_SENT:
            continue
        responses = dict.fromkeys(call.last.refused_by, "refused") | {call.node: _response_to(call)}
        for node, response in responses.items():
            if response != previous.get((node, call.kind), SERVED):
                yield call.sent_ns, call.ended_ns + 1
            previous[node, call.kind] = response


def _response_to(call: Call) -> str:
    if call.is_in_time or call.last.error_label in ORDINARY_REJECTIONS:
        return SERVED
    return call.last.error_label or "late"


def _changes_of_nodes(recording: Recording) -> Iterator[Span]:
    """Yield when each change of a node may have happened. A poll reports it up to one timeout later."""
    info = recording.info
    names = filter(None, [info.leader_event, info.stepped_down_event, LEADER_SILENT, LEADER_CONFIRMED, LEADER_ANSWER])
    times_ns = [row.time for row in node_events(recording, *names)]
    times_ns += [event.time for event in events_of(recording, Exited)]
    for time_ns in times_ns:
        yield time_ns - to_ns(info.timeout), time_ns + 1


def _has_slowed_a_node(fault: FaultPeriod, demand: Demand) -> bool:
    for calls in demand.calls_by_route.values():
        successes = [call for call in _due_within(calls, fault.certain_span) if call.is_in_time]
        slow_count = sum(demand.usual_latencies.was_surely_slow_at(call, call.ended_ns) for call in successes)
        if slow_count > len(successes) / 2:
            return True
    return False


def _due_within(calls: Sequence[Call], span: Span) -> Sequence[Call]:
    first, stop = (bisect_left(calls, time_ns, key=attrgetter("due_ns")) for time_ns in span)
    return calls[first:stop]
