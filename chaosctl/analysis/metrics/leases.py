"""How long a lock outlives its lease."""

from chaosctl.analysis.facts.data.leases import ended_leases, first_overdue_refusal
from chaosctl.analysis.metrics.metric import Metric, Observed
from chaosctl.analysis.metrics.needs import Feature
from chaosctl.experiment.validation.scope import Scope
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.support.units import NS_PER_S


def _has_lease(scope: Scope) -> bool:
    if scope.diagnostics.has_error_at("workload"):
        return True
    is_lock = scope.semantics is not None and scope.semantics.data_type == "lock"
    return is_lock and bool(scope.workload_facts().lease_s)


class LeaseOverrun(Metric):
    """The longest time for which a lock was still refused after its lease had ended.

    It runs from one `lease` after the response that granted the lock, until the last refused acquire was sent. A
    refusal does not count if a concurrent acquire or one without a response explains it. So an overrun that is
    over within `workload.timeout` of a recovery may not show.

    Some services, such as etcd, renew their leases at a failover by design. So `free-lock-granted` fails only a lock
    that is still refused a whole lease after the last recovery, and a shorter overrun needs a threshold.
    """

    unit = "s"
    better = "lower"
    needs = (
        Feature(
            _has_lease,
            "there is no lock with a lease (workload.options.lease, or `Facts.lease_s` of your own workload)",
        ),
    )

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest overrun. The samples are the leases that ran out."""
        recording = observed.recording
        leases = ended_leases(recording)
        if not leases:
            return []
        value = MeasuredValue(max(lease.overrun_ns for lease in leases) / NS_PER_S, samples=len(leases))
        for lease in leases:
            was_given_up = lease.ending == "released" and first_overdue_refusal(recording, lease) is not None
            if lease.ending == "open" or was_given_up:
                value.mark_as_lower_bound()
        return [value]
