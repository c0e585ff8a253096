"""The note on an outage that was mostly the start-up of a real program.

n1 was restarted after 1 s, but needed 7 s more to become ready.
"""

from chaosctl.analysis.facts.run.node_lifetimes import NodeDowntime, downtimes_of, unpaused_spans
from chaosctl.analysis.facts.run.shutdowns import shutdowns_of
from chaosctl.analysis.findings.shown_outages import longest_outage
from chaosctl.recording.event_types.runner import Ready
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.reports.wording.numbers import long_time_text
from chaosctl.support.units import NS_PER_S


def slow_start(recording: Recording) -> str:
    """Return the sentence if a node spent most of the longest outage starting, and was ready by its end, or else ""."""
    outage = longest_outage(recording) if recording.info.has_real_programs else None
    if outage is None:
        return ""
    for ready in reversed(events_of(recording, Ready)):  # Clients may have had to wait for the last of several nodes.
        restart = _restart_before(recording, ready)
        if restart is None or ready.time > outage.latest_end_ns:
            continue
        starting_ns = min(ready.time, outage.end_ns) - max(restart.started_ns, outage.start_ns)
        if 2 * starting_ns > outage.end_ns - outage.start_ns:
            stopped = _length_text(restart.started_ns - _stopped_ns(recording, ready.node, restart))
            needed = _length_text(ready.time - restart.started_ns)
            return f"{ready.node} was restarted after {stopped}, but needed {needed} more to become ready."
    return ""


def _restart_before(recording: Recording, ready: Ready) -> NodeDowntime | None:
    """Return the downtime that this event ends, unless it is the first start, or a pause has made the start longer."""
    for downtime in downtimes_of(recording).get(ready.node, ()):
        if downtime.is_death and downtime.ready_ns == ready.time:
            start_up = downtime.started_ns, downtime.ready_ns
            return downtime if unpaused_spans(recording, ready.node, start_up) == [start_up] else None
    return None


def _stopped_ns(recording: Recording, node: str, downtime: NodeDowntime) -> int:
    """Return when the node got SIGTERM, or else when it died."""
    for shutdown in shutdowns_of(recording):
        if shutdown.node == node and shutdown.requested_ns <= downtime.died_ns <= shutdown.exited_ns:
            return shutdown.requested_ns
    return downtime.died_ns


def _length_text(length_ns: int) -> str:
    return long_time_text(length_ns / NS_PER_S, length_ns / NS_PER_S)
