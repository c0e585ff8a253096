"""How much of a run the strip of a screen shows. `run` and `compare` share it, so that their pictures agree."""

from chaosctl.analysis.metrics.demand import demand_of
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.recording.recording import Recording

RECOVERY_SHARE = 1 / 8


def end_of_strip_ns(recording: Recording) -> int:
    """Return the end of `duration`, which is what "whole run" covers, unless a fault or an outage lasted until then.

    In that case the strip goes on into the grace period, to show whether the system has recovered.
    """
    demand = demand_of(recording)
    ends_ns = [fault.end_ns for fault in demand.phases.faults]
    ends_ns += [outage.end_ns for outage in outages_of(recording).notable_of_system]
    last_ns = max(ends_ns, default=0)
    recovered_ns = min(last_ns + int(last_ns * RECOVERY_SHARE), demand.end_ns)
    return max(demand.phases.duration_ns, last_ns, recovered_ns)
