"""The check `leases-disjoint`: no two nodes hold a lease at the same time.

A *lease* is leadership for a limited time (C. Gray and D. Cheriton, "Leases", 1989). A lease ends when it expires, or
when its holder steps down or crashes:

    0.0 s    n1 acquires the lease for 1 s
    0.8 s    n2 acquires the lease            violation: n1 may still act on its own

Nodes measure the duration with their own clocks, which may drift. So the check uses the clock of the runner.
"""

from collections.abc import Iterator

from chaosctl.analysis.checks.evidence import event_evidence
from chaosctl.analysis.checks.needs import Reported
from chaosctl.analysis.history.event_types.elections import LeaseAcquired, LeaseRenewed, SteppedDown
from chaosctl.analysis.history.event_types.runner import Exited, Killed
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.liveness import suspected_on_busy_machine
from chaosctl.analysis.verdict.machine import time_lost_ns
from chaosctl.analysis.verdict.result import CheckResult, passed, violated
from chaosctl.support.units import NS_PER_S


class LeasesDisjoint:
    """No two nodes hold the lease at the same time.

    The event of a new holder contains the maximum duration of the lease (`at_most`, in true seconds).
    """

    needs = (Reported("became_leader"),)

    def judge(self, recording: Recording) -> CheckResult:
        lease_count = 0
        inconclusive = None
        for lease, rival in _leases_with_rivals(recording):
            lease_count += 1
            if rival is None:
                continue
            violation = _report_overlap(lease, rival)
            if not _may_be_due_to_busy_machine(recording, lease, rival):
                return violation
            inconclusive = suspected_on_busy_machine(violation, recording)  # A later overlap may still be certain.
        return inconclusive or passed("No two nodes held the lease at the same time.", leases=lease_count)


def _may_be_due_to_busy_machine(recording: Recording, lease: LeaseAcquired, rival: LeaseAcquired) -> bool:
    """Return whether delays of the machine can explain the overlap of two leases.

    The check computes the end of a lease from the time of its event. If a busy machine delays that event by 50 ms, the
    lease seems to end 50 ms later than it does. Such a delay comes before the event, so we also count the delays in
    one lease duration before it.
    """
    expiry_ns = _expiry_ns(rival)
    duration_ns = expiry_ns - rival.time
    overlap_ns = expiry_ns - lease.time
    return overlap_ns <= time_lost_ns(recording, rival.time - duration_ns, expiry_ns)


def _leases_with_rivals(recording: Recording) -> Iterator[tuple[LeaseAcquired, LeaseAcquired | None]]:
    """Yield each lease and renewal, together with another node's lease that was still valid then, if any."""
    valid_leases: dict[str, LeaseAcquired] = {}
    # An incarnation is one life of a node's process. The runner may read its last events after it has died, and a
    # lease in those events has no holder any more.
    ended_incarnations: set[tuple[str, int]] = set()
    for event in events_of(recording, LeaseAcquired, LeaseRenewed, SteppedDown, Killed, Exited):
        valid_leases = {node: lease for node, lease in valid_leases.items() if _expiry_ns(lease) > event.time}
        match event:
            case Killed() | Exited():
                ended_incarnations.add((event.node, event.incarnation))
                valid_leases.pop(event.node, None)
            case SteppedDown():
                valid_leases.pop(event.node, None)
            # This also matches `LeaseRenewed`, which is a subclass.
            case LeaseAcquired() if (event.node, event.incarnation) not in ended_incarnations:
                rivals = (lease for node, lease in valid_leases.items() if node != event.node)
                yield event, next(rivals, None)
                valid_leases[event.node] = event


def _report_overlap(lease: LeaseAcquired, rival: LeaseAcquired) -> CheckResult:
    until_s = _expiry_ns(rival) / NS_PER_S
    return violated(
        f"{lease.node} held the lease under token {lease.term} while {rival.node} still held it.",
        event_evidence(rival, f"held it under token {rival.term} until {until_s:.3f} s, from"),
        event_evidence(lease, f"held it under token {lease.term}, from"),
    )


def _expiry_ns(lease: LeaseAcquired) -> int:
    return lease.time + round(lease.at_most * NS_PER_S)
