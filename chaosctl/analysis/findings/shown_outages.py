"""The outages that a report shows. Every format, of a run and of a sweep, takes their length and victims from here.

An outage may hit the whole system, or only some clients. We identify clients by their *home*, which is the node or the
region to which they belong even after a failover. Suppose that a partition isolates the leader n2:

    0.12 s for the majority         counts for the downtime, and is listed in the timeline
    1.00 s for the clients of n2    is only listed, because these clients were cut off from the side that went on
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterator
from itertools import product
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.findings.blame import last_fault_before
from chaosctl.analysis.findings.losses import active_faults, faults_between
from chaosctl.analysis.metrics.degradation import DegradedPeriod, degraded_periods
from chaosctl.analysis.metrics.demand import Slice, demand_of
from chaosctl.analysis.metrics.downtime import downtime_of
from chaosctl.analysis.metrics.outage_estimate import OutageEstimate, notable_outages
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.recording.calls import workload_calls
from chaosctl.recording.files.measurements import MeasuredValue
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.spans import Span
from chaosctl.support.units import END_OF_TIME, NS_PER_S

MIN_UNREPORTED_SHARE = 1 / 3
"""An outage of some clients is listed if more than this share of its unserved operations is in no other line."""


class ListedOutage(NamedTuple):
    """An outage, and the clients that its line names."""

    outage: OutageEstimate
    homes: Collection[str]
    """Empty for all clients. During a partition, even an outage of the system has homes: the side that counts."""
    kinds: list[str]
    """The kinds of operation that were down. It is empty unless another kind stayed up."""
    recovered_ns: int | None
    """The time of the response that ended it, or None if these clients got none."""


@cached_per_recording
def listed_outages(recording: Recording) -> list[ListedOutage]:
    """Return the outages that count for the downtime, and then those of only some clients."""
    outages = outages_of(recording)
    listed = []
    for outage in counted_outages(recording):
        cut_off = outages.isolated.homes_at(outage.start_ns)
        listed.append(_listed(recording, outage, outages.homes - cut_off if cut_off else ()))
    return listed + outages_of_some_clients(recording)


@cached_per_recording
def outages_of_some_clients(recording: Recording) -> list[ListedOutage]:
    """Return the outages that hit only the clients of one side or one home, and not the whole system.

    These clients get a line only if other lines leave out much of their failures. We go from large groups to small
    ones: the system, each side of a partition, and each home. So if a partition cuts off n4 and n5, their side gets a
    line, which leaves nothing to tell about the clients of n4 alone.
    """
    outages = outages_of(recording)
    if not outages.troubled_homes:
        return []
    listed = []
    reported: set[int] = set()  # The unserved operations that some line covers.
    for outage in outages.of_system:
        if outage.seconds:
            reported.update(call.invoked.index for call in outage.missed)
    for period in degraded_periods(recording):
        reported.update(call.invoked.index for call in period.unserved)

    groups = [(side.homes, outages.of_side(side)) for side in demand_of(recording).phases.sides]
    for home in sorted(outages.homes & outages.troubled_homes):
        one_home = frozenset([home])
        groups.append((one_home, outages.of_clients(one_home)))
    for homes, of_group in groups:
        for outage in notable_outages(of_group):
            missed = {call.invoked.index for call in outage.missed}
            if len(missed - reported) > MIN_UNREPORTED_SHARE * len(missed):
                listed.append(_listed(recording, outage, homes))
                reported |= missed
    return listed


@cached_per_recording
def counted_outages(recording: Recording) -> list[OutageEstimate]:
    """Return the outages that count for the system's downtime, except those that are too short to list."""
    outages = outages_of(recording)
    return notable_outages(outages.counted_for_slice(Slice())) if outages.troubled_homes else []


@cached_per_recording
def longest_outage(recording: Recording) -> OutageEstimate | None:
    return max(counted_outages(recording), key=attrgetter("seconds"), default=None)


@cached_per_recording
def worse_local_outage(recording: Recording) -> ListedOutage | None:
    """Return the longest outage of only some clients, if it was surely longer than every outage of the system."""
    local = max(outages_of_some_clients(recording), key=lambda listed: listed.outage.seconds, default=None)
    # Amid many failures, some come in a row by chance. That is no outage of its own.
    others_s = list(map(_lost_seconds, degraded_periods(recording)))
    others_s += [outage.gap_s for outage in counted_outages(recording)]
    longest_other_s = max(others_s, default=0)
    if local and local.outage.seconds > longest_other_s:
        return local
    # The timeline lists an outage of half of the clients as a partial one of all, which sounds half as bad.
    unlisted = max(_outages_of_each_home(recording), key=lambda listed: listed.outage.proven_s, default=None)
    return unlisted if unlisted and unlisted.outage.proven_s > longest_other_s else None


def _outages_of_each_home(recording: Recording) -> Iterator[ListedOutage]:
    """Yield the longest outage of the clients of each home, if they had one."""
    outages = outages_of(recording)
    for home in sorted(outages.homes & outages.troubled_homes):
        own = notable_outages(outages.without_held_time(outages.of_clients(frozenset([home]))))
        if longest := max(own, key=attrgetter("proven_s"), default=None):
            yield _listed(recording, longest, [home])


def _lost_seconds(period: DegradedPeriod) -> float:
    """Return the length of a full outage in which as many requests would have failed as in this partial one."""
    return (period.end_ns - period.start_ns) / NS_PER_S * len(period.unserved) / period.due_count


def is_of_minority(recording: Recording, outage: OutageEstimate) -> bool:
    """Return whether an outage hit clients that a partition had isolated from a quorum."""
    has_sides = recording.info.has_quorum and bool(Phases.of(recording).named_sides)
    return has_sides and any(map(outages_of(recording).is_cut_off, outage.missed))


def longest_outage_in(recording: Recording, region: str) -> ListedOutage | None:
    """Return the outage behind the `downtime` of a region, unless it is too short to list."""
    outages = notable_outages(outages_of(recording).counted_for_slice(Slice(region=region)))
    longest = max(outages, key=attrgetter("seconds"), default=None)
    return _listed(recording, longest, [region]) if longest else None


def fault_ended_before(recording: Recording, outage: OutageEstimate) -> FaultPeriod | None:
    """Return the last fault if an outage began only after its end, as when a node that rejoins deposes the leader.

    Some request must have succeeded since the fault began. Otherwise the outage may be that of a short fault, which
    no request happened to meet.
    """
    last = last_fault_before(outage.start_ns, recording)
    if last is None or last.row.fault.is_instant or outage.earliest_start_ns <= last.start_ns:
        return None
    return None if active_faults(recording, outage.start_ns, outage.end_ns) else last


def only_fault_during(recording: Recording, outage: OutageEstimate) -> FaultPeriod | None:
    """Return the fault with which an outage began, if no other was active from the last success to the last failure."""
    faults = active_faults(recording, outage.earliest_start_ns, outage.at_least[1])
    return faults[0] if len(faults) == 1 and faults[0].start_ns <= outage.cause_ns else None


def kinds_down_longest(recording: Recording) -> list[str]:
    """Return the `kinds` of the system's longest outage."""
    longest = longest_outage(recording)
    return next((listed.kinds for listed in listed_outages(recording) if listed.outage is longest), [])


def length_of(recording: Recording, outage: OutageEstimate) -> MeasuredValue:
    """Return the bounds of an outage: the `downtime` of the first slice in which it is the longest, or else its own.

    Several estimates may describe one outage, such as that of all requests, and that of a fault. They share its span.
    """
    own = downtime_of([outage], demand_of(recording).phases)
    return _lengths_by_span(recording).get(outage.span, own)


@cached_per_recording
def _lengths_by_span(recording: Recording) -> dict[Span, MeasuredValue]:
    """The slices are in the order of the table of all metrics, which gives an outage only its first row."""
    outages, phases = outages_of(recording), demand_of(recording).phases
    fault_names = dict.fromkeys(fault.row.name for fault in phases.faults)
    places = product(["", *sorted(recording.info.regions)], ["", *fault_names])
    groups = [outages.counted_for(Slice(region=region), fault) for region, fault in places]
    groups += [outages.counted_for_slice(Slice(side=name)) for name in sorted({side.name for side in phases.sides})]
    groups += [outages.counted_for_slice(Slice(node=home)) for home in sorted(outages.homes)]
    groups += [[outage] for outage in counted_outages(recording)]
    lengths: dict[Span, MeasuredValue] = {}
    for estimates in filter(None, groups):
        longest = max(estimates, key=attrgetter("seconds"))
        lengths.setdefault(longest.span, downtime_of(estimates, phases))
    return lengths


def faults_behind_downtime(recording: Recording) -> list[FaultPeriod]:
    """Return the last fault before the longest outage began, and those that no successful request separates from it.

    The run cannot tell such faults apart, so their order in the file must not choose one of them. A fault that starts
    during the outage is not blamed. It may even be the cure, as when an operator promotes a node.
    """
    outage = longest_outage(recording)
    last = last_fault_before(outage.cause_ns, recording) if outage else None
    if outage is None or last is None:
        return []
    since_ns = min(last.start_ns, outage.earliest_start_ns)
    suspects = demand_of(recording).phases.faults_begun_within(since_ns, last.start_ns)
    return [fault for fault in faults_between(recording, 0, END_OF_TIME) if fault in suspects]


def _listed(recording: Recording, outage: OutageEstimate, homes: Collection[str]) -> ListedOutage:
    # An open outage ends only because the load does. After a partition, the other side may get the first response.
    has_recovered = outage.is_end_observed and not outage.is_open
    if homes:
        has_recovered &= any((home, outage.latest_end_ns) in _responses(recording) for home in homes)
    recovered_ns = outage.latest_end_ns if has_recovered else None
    return ListedOutage(outage, homes, _kinds_down(recording, outage, homes), recovered_ns)


@cached_per_recording
def _responses(recording: Recording) -> set[tuple[str, int]]:
    return {(call.home, call.ended_ns) for call in workload_calls(recording) if call.has_result}


def _kinds_down(recording: Recording, outage: OutageEstimate, homes: Collection[str]) -> list[str]:
    """Return the kinds that were down while another stayed up: most of its requests succeeded within the outage.

    That an estimate rests on one kind does not show this, because one success of another kind is enough for that.
    """
    if not outage.f:
        return []
    calls = demand_of(recording).calls
    first, stop = (bisect_left(calls, time_ns, key=attrgetter("due_ns")) for time_ns in outage.span)
    during = [call for call in calls[first:stop] if not homes or call.home in homes]
    sent = Counter(call.kind for call in during)
    served = Counter(call.kind for call in during if call.is_in_time and call.ended_ns <= outage.end_ns)
    up = {kind for kind, count in sent.items() if 2 * served[kind] > count} - {outage.f}
    return sorted({outage.f, *sent} - up) if up else []
