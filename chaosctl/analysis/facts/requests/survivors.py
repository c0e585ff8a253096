"""Finds the nodes that kept serving while another one failed."""

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.event_types.runner import Exited
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording


def nodes_serving_through(recording: Recording, time_ns: int) -> list[str]:
    """Return the nodes that served a request after this time, and failed none from the last fault before it on."""
    starts_ns = [fault.start_ns for fault in Phases.of(recording).faults if fault.start_ns <= time_ns]
    failing = _nodes_failing_since(recording, max(starts_ns, default=0))
    serving = {call.node for call in workload_calls(recording) if call.sent_ns >= time_ns} - failing
    return [node for node in recording.info.nodes if node in serving]


def _nodes_failing_since(recording: Recording, since_ns: int) -> set[str]:
    failing = {event.node for event in events_of(recording, Exited) if event.time >= since_ns}
    for call in workload_calls(recording):
        if call.ended_ns >= since_ns:
            failing.update(call.last.refused_by if call.is_in_time else call.nodes)
    return failing
