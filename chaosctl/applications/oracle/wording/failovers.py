"""What does a report say about a failover: did another replica take over, and after how long?

These are only remarks. A slow failover is no bug, and neither is a missing one, as long as the data ends up right.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from chaosctl.applications.experiment.trials import FailoverTrial, Failure
from chaosctl.applications.records.trials import Absence, Trial
from chaosctl.applications.records.warm_up import WarmUp

_STATES: dict[Failure, str] = {"pause": "paused", "isolation": "isolated", "crash": "down"}


def failover_remarks(trials: Iterable[Trial], warm_up: WarmUp) -> Iterator[str]:
    """Yield the longest failover for each program and kind of fault, or else the longest wait for one."""
    absences_by_fault: defaultdict[tuple[str, str], list[Absence]] = defaultdict(list)
    for trial in trials:
        if trial.injection.absence and trial.active_failure and not trial.not_injected_reason:
            absences_by_fault[trial.fault.failed_service, _STATES[trial.active_failure]].append(trial.injection.absence)
    for (name, state), absences in sorted(absences_by_fault.items()):
        if times := [each.failover_s for each in absences if each.failover_s is not None]:
            yield f"{name}: another replica became active {max(times):.1f} s after the active one was {state}."
        else:
            length_s = max(each.length_s for each in absences)
            advice = _how_to_outlast(name, warm_up, max(each.lease_s for each in absences))
            yield f"{name}: no failover happened while the active replica was {state} for {length_s:.0f} s. {advice}"


def untested_failovers(trials: list[Trial], warm_up: WarmUp) -> Iterator[str]:
    """Yield the failovers that were not injected, and the programs that may have a leader but got no failover."""
    failovers = [trial for trial in trials if trial.is_failover]
    for trial in failovers:
        if trial.not_injected_reason:
            what = f"request after the {trial.name}" if trial.is_follow_up else trial.name
            yield f"The {what}: {trial.not_injected_reason}."
    targets = [trial.fault.failed_service for trial in failovers]
    for name, service in warm_up.services.items():
        if service.may_have_leader and name not in targets:
            yield f"A failover of {name}. That needs a request for which it writes something in the background."


def absence_details(trial: Trial, *, is_repeated: bool) -> Iterator[str]:
    """Yield what a finding says about the replica that failed. `is_repeated` is whether too much work was done."""
    absence, fault = trial.injection.absence, trial.fault
    if absence is None or not isinstance(fault, FailoverTrial):
        return
    role = "standby" if fault.standby else "active replica"
    failover = "" if absence.failover_s is None else f" Another replica became active after {absence.failover_s:.1f} s."
    what = f"was {_STATES[fault.by]} for {absence.length_s:.1f} s" if absence.length_s else "lost one connection"
    yield f"The {role} {absence.node} {what}.{failover}"
    if trial.is_follow_up:
        yield "This request was sent after it had recovered."
    if is_repeated and not trial.hits_active_replica:
        yield "Two replicas may be active at once (split brain)."


def _how_to_outlast(name: str, warm_up: WarmUp, lease_s: float) -> str:
    """Return advice on how to keep a replica away for longer than its lease, so that another one takes over."""
    service = warm_up.services.get(name)
    if service is None or not service.may_have_leader:
        return "If its jobs have a longer lease, shorten that or raise `settle`."
    lease = f"A lease in {', '.join(service.leases)}" if service.leases else "Its lock"
    if lease_s:
        return f"{lease} had {lease_s:.0f} s left, and did not expire. Shorten it, or raise `recovery_timeout`."
    return f"{lease} did not expire. If it has a TTL, shorten that or raise `recovery_timeout`."
