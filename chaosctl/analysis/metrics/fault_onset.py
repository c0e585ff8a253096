"""When a fault really hit the leader, from which a failover is timed.

chaosctl applies its own faults at a known instant. A `command` takes effect at some moment while its `start` runs:

    start           [-------------------------]
    the leader                           ^ stops responding to polls
    onset           [--------------------]

Nothing shows that the onset was later than the launch. A primary that replicates asynchronously goes on acknowledging
writes after a command has isolated it.
"""

from chaosctl.analysis.facts.consensus.leadership import leader_at, silent_since_ns
from chaosctl.analysis.facts.run.phases import FaultPeriod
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
    silent_ns = silent_since_ns(observed.recording, term, noticed_ns) if term else None
    if silent_ns is None or silent_ns < launched_ns:
        return launched_ns, latest_ns
    return launched_ns, min(latest_ns, silent_ns)
