"""When a fault really hit the leader, from which a failover is timed.

chaosctl applies its own faults at a known instant. A `command` takes effect at some moment while its `start` runs:

    start           [-------------------------]
    the leader      acknowledges a write ^   ^ stops responding to polls
    onset                                [---]
"""

from chaosctl.analysis.facts.leadership import LeaderTerm, leader_at, silent_since_ns
from chaosctl.analysis.facts.phases import FaultPeriod
from chaosctl.analysis.metrics.metric import Observed
from chaosctl.recording.spans import Span
from chaosctl.support.units import END_OF_TIME


def onset_of(fault: FaultPeriod, observed: Observed, noticed_ns: int) -> Span:
    """Return the earliest and the latest time at which a fault hit the leader. Others had noticed by `noticed_ns`."""
    if not fault.commands.starts:
        return fault.start_ns, fault.start_ns
    term = leader_at(observed.terms, fault.start_ns)
    returned_ns = max(run.returned_ns for run in fault.commands.starts)
    latest_ns = min(returned_ns, noticed_ns, term.end_ns if term else END_OF_TIME)
    launched_ns = min(latest_ns, *(run.launched_ns for run in fault.commands.starts))
    if term is None:
        return launched_ns, latest_ns
    silent_ns = silent_since_ns(observed.recording, term, noticed_ns)
    if silent_ns is None or silent_ns < launched_ns:  # A leader that is only isolated may go on acknowledging writes.
        return launched_ns, latest_ns
    latest_ns = min(latest_ns, silent_ns)
    return _last_write_ns(observed, term, (launched_ns, latest_ns)), latest_ns


def _last_write_ns(observed: Observed, term: LeaderTerm, span: Span) -> int:
    """Return when the last write within a span was sent that the leader has acknowledged, or else the span's start."""
    start_ns, end_ns = span
    read_only = observed.recording.info.load.read_only
    times_ns = [start_ns]
    for call in observed.calls:
        is_acknowledged_write = call.outcome == "ok" and call.invoked.f not in read_only
        if is_acknowledged_write and call.node == term.node and call.ended_ns <= end_ns:
            times_ns.append(call.sent_ns)
    return max(times_ns)
