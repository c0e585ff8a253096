"""Whether real programs *drain*: what became of the requests that were in flight when SIGTERM arrived."""

from typing import NamedTuple

from chaosctl.recording.calls import Call, calls_of, workload_calls
from chaosctl.recording.event_types.runner import (
    Exited,
    Killed,
    Ready,
    RequestDropped,
    RequestFinished,
    RequestsInFlight,
    StopRequested,
)
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import END_OF_TIME


class Drain(NamedTuple):
    """One graceful shutdown of one node."""

    node: str
    start_ns: int
    exit_ns: int
    is_watched: bool
    """Whether chaosctl could see the requests that the program was working on."""
    dropped_count: int
    finished_after_ns: list[int]
    """For each request in flight that got its response: how long after the signal."""
    error_statuses: list[int]
    """The HTTP status of each dropped request that got an error. The others got no response."""
    retried_count: int
    """How many of the dropped requests did not fail for their clients, because a retry succeeded."""
    has_dropped_probes: bool
    """Whether some were sent only to be in flight at the signal, and so count for no availability."""

    @property
    def in_flight_count(self) -> int:
        return self.dropped_count + len(self.finished_after_ns)


@cached_per_recording
def drains_of(recording: Recording) -> list[Drain]:
    """Return the graceful shutdowns that have ended, and during which no other node was stopped or killed.

    If nodes stop together, a request may fail for lack of a peer, however well its own node drains.
    """
    exit_ns = {(event.node, event.incarnation): event.time for event in events_of(recording, Exited)}
    stops: list[StopRequested | Killed] = events_of(recording, StopRequested, Killed)

    def end_ns(stop: StopRequested | Killed) -> int:
        return exit_ns.get((stop.node, stop.incarnation), END_OF_TIME)

    drains = []
    for stop in events_of(recording, StopRequested):
        others = (other for other in stops if other.node != stop.node)
        is_alone = not any(other.time < end_ns(stop) and stop.time < end_ns(other) for other in others)
        if is_alone and end_ns(stop) != END_OF_TIME:
            drains.append(_drain(recording, stop, end_ns(stop)))
    return drains


def refused_connection_count(recording: Recording, drain: Drain) -> int:
    """Return how many operations of the workload failed because they could not connect to the stopped node."""
    ready_times_ns = (ready.time for ready in events_of(recording, Ready) if ready.node == drain.node)
    back_ns = next((time_ns for time_ns in ready_times_ns if time_ns > drain.start_ns), END_OF_TIME)

    def is_refused(call: Call) -> bool:
        met_stop = call.node == drain.node and drain.start_ns <= call.ended_ns and call.invoked.time < back_ns
        return met_stop and (call.last.no_connection or call.error == "connection-refused")

    return sum(map(is_refused, workload_calls(recording)))


def _drain(recording: Recording, stop: StopRequested, exit_ns: int) -> Drain:
    def is_of_stop(event: RequestsInFlight | RequestFinished | RequestDropped) -> bool:
        return (event.node, event.incarnation) == (stop.node, stop.incarnation)

    signals = [event for event in events_of(recording, RequestsInFlight) if is_of_stop(event)]
    responses = [event for event in events_of(recording, RequestFinished) if is_of_stop(event)]
    dropped_count = sum(signal.count for signal in signals) - len(responses)
    failed = _failed_calls(recording, stop, signals[0].time) if signals else []
    return Drain(
        stop.node,
        stop.time,
        exit_ns,
        is_watched=bool(signals),
        dropped_count=dropped_count,
        finished_after_ns=[response.after_ns for response in responses if response.after_ns > 0],
        error_statuses=[event.status for event in events_of(recording, RequestDropped) if is_of_stop(event)],
        retried_count=max(0, dropped_count - len(failed)),
        has_dropped_probes=any(call.invoked.probe for call in failed),
    )


def _failed_calls(recording: Recording, stop: StopRequested, signal_ns: int) -> list[Call]:
    """Return the calls that were open at a node when it got SIGTERM, and that no retry has saved."""
    failed = []
    for call in calls_of(recording):
        was_open = stop.node in call.nodes and call.sent_ns <= signal_ns and stop.time <= call.ended_ns
        if was_open and not call.has_result:
            failed.append(call)
    return failed
