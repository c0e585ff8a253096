"""The check `no-minority-progress`: during a partition, a side without a majority completes no operation.

A system that chooses consistency must stop serving there, because the other side may have elected a new leader:

    n1 n2 | n3 n4 n5    a write that starts and succeeds on n1 during the partition is a violation

If leaders hold leases, the check allows the minority to serve until a lease from before the partition has expired.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.evidence import client_evidence, client_name, operation_evidence
from chaosctl.analysis.checks.needs import Sent
from chaosctl.analysis.facts.consensus.quorums import quorum_at
from chaosctl.analysis.facts.run.phases import fault_periods
from chaosctl.analysis.findings.advice import load_key, not_applicable
from chaosctl.analysis.findings.result import CheckResult, passed, untested, violated
from chaosctl.analysis.findings.unstated import untested_unless_stated
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording
from chaosctl.support.units import NS_PER_S


class _MinorityHasClients:
    """The need that, if there are minorities, clients can send to one of them.

    If `explore` has drawn the faults, a client must have done so. Nobody has aimed such a partition at the clients, so
    one that ends before their next request is no gap in the user's experiment.
    """

    def unmet_in(self, recording: Recording) -> CheckResult | None:
        sides = list(_minority_sides(recording))
        have_clients = any(side.has_clients for side in sides)
        if not sides or (have_clients and not recording.info.setup.has_drawn_faults):
            return None
        calls = sorted(calls_of(recording), key=_sent_ns)
        if any(side.received(calls) for side in sides):  # A script or a failover may reach any node.
            return None
        return not_applicable(
            recording, "No minority side got a request." if have_clients else "No minority side has clients."
        )


class NoMinorityProgress(Check):
    """No progress without a quorum: the minority side of a partition completes no operation that starts there.

    The usual cause of a violation is a quorum that counts only the reachable nodes.

    Only voting members count, with the pattern's own quorum. With `tie_breaker`, half of them is enough on the side of
    that node. A leader may use a lease that it acquired before the partition. If no such side has clients, the check is
    reported as not applicable.
    """

    violation = "the minority completed requests"
    timing = Timing.TRUE_TIMES  # It compares requests with the periods of partitions and leases.
    is_decided_by_prefix = True
    needs = (_MinorityHasClients(),)

    def judge(self, recording: Recording) -> CheckResult:
        if unknown := Sent().unmet_in(recording):  # Not among the needs, because that would skip the check.
            return unknown
        sides = list(_minority_sides(recording))
        calls = sorted(calls_of(recording), key=_sent_ns)
        request_count = 0
        for side in sides:
            for call in side.received(calls):
                request_count += 1
                # An answer after the partition has ended is fine: the node could reach a majority again.
                if call.outcome == "ok" and call.last.node in side.nodes and call.last.time < side.end_ns:
                    return _unless_tie(recording, _report_minority_answer(recording, call, side), side)

        # The check has tested something only if a client sent a request to a minority, so a pass normally needs such a
        # request. The exception is a pattern whose run never had a minority: it passes without one.
        needs_request = bool(sides) or recording.info.subject_kind != "pattern"
        if needs_request and not request_count:
            advice = _advice_for_request(recording, sides)
            return untested("Clients sent no operation to a minority side.").with_advice(advice)
        when = f"over {recording.info.membership.lingers:g} s into" if recording.info.membership.lingers else "during"
        why = f"No minority side completed an operation that began {when} a partition."
        return passed(why, sides=len(sides), asked=request_count)


class _Minority(NamedTuple):
    """One side of a partition, and the time in which it must not serve."""

    nodes: set[str]
    start_ns: int
    end_ns: int
    fault_occurrence: int
    """Identifies the partition among the faults of the run, so that the evidence can cite it."""
    has_clients: bool

    def received(self, calls: list[Call]) -> list[Call]:
        """Return the calls that were first sent to this side while it must not serve.

        A client that is rejected there tries other nodes, which is how a correct minority usually shows. `calls` must
        be sorted by the time at which they were sent.
        """
        first = bisect_right(calls, self.start_ns, key=_sent_ns)
        stop = bisect_left(calls, self.end_ns, key=_sent_ns)
        return [call for call in calls[first:stop] if call.invoked.node in self.nodes]


def _unless_tie(recording: Recording, finding: CheckResult, side: _Minority) -> CheckResult:
    """Return the finding, unless the side has half of the votes, and may have a tie-breaker that is not stated."""
    voters = quorum_at(recording, side.start_ns).voters
    if 2 * len(voters & side.nodes) != len(voters):
        return finding
    return untested_unless_stated(recording, finding, "tie_breaker", "pattern")


def _sent_ns(call: Call) -> int:
    return call.invoked.time


def _minority_sides(recording: Recording) -> Iterator[_Minority]:
    """Yield the sides of each partition that were no majority."""
    info = recording.info
    for fault in fault_periods(recording, info.end_ns):
        # A lease from before the partition may be valid for `lingers` more seconds. Until then, a minority may serve.
        start_ns = fault.start_ns + round(info.membership.lingers * NS_PER_S)
        is_partition = len(fault.row.groups) >= 2
        if not is_partition or start_ns >= fault.end_ns:
            continue
        # What counts as a quorum can depend on the members and on the leader, and either may have been changing when
        # the partition began. So a side is a minority only if it lacks a quorum both at the start and at the end.
        quorums = [quorum_at(recording, fault.start_ns), quorum_at(recording, fault.end_ns)]
        for group in fault.row.groups:
            if not any(quorum.is_met_by(group) for quorum in quorums):
                has_clients = any(node in info.nodes and node not in info.load.nodes_without_clients for node in group)
                yield _Minority(set(group), start_ns, fault.end_ns, fault.row.occurrence, has_clients)


def _advice_for_request(recording: Recording, sides: list[_Minority]) -> str:
    """Return what to change so that a minority gets a request."""
    # The lease must expire first. After that, clients get one second to send requests.
    long_enough = f"for at least {1 + recording.info.membership.lingers:g} s"
    if not sides:
        return f"Isolate a minority {long_enough}."
    side = max(sides, key=lambda each: (each.has_clients, each.end_ns - each.start_ns))
    nodes = ", ".join(sorted(side.nodes))
    if recording.info.load.is_scripted:
        return f"Add an operation for {nodes} to workload.script, shortly before the partition ends."
    if side.end_ns - side.start_ns < NS_PER_S:
        return f"Isolate {nodes} {long_enough}."
    return f"Keep {nodes} running during the partition, and raise {load_key(recording)}."


def _report_minority_answer(recording: Recording, call: Call, side: _Minority) -> CheckResult:
    request = call.invoked
    voters = quorum_at(recording, side.start_ns).voters
    noun = "nodes" if len(voters) == len(recording.info.nodes) else "voters"
    size = f"{len(side.nodes & voters)} of {len(voters)} {noun}"
    sent = client_evidence(request, f"{client_name(request)} sent {request.f} to {request.node}")
    return violated(
        f"{call.last.node} completed an operation although its side of the partition had no majority ({size}).",
        replace(sent, faults=(side.fault_occurrence,)),
        operation_evidence(call.last, f"{call.last.node} completed it"),
    )
