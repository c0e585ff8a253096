"""Chooses the outages that a report shows.

An outage may hit the whole system, or only some clients. We identify clients by their *home*, which is the node or the
region to which they belong even after a failover. Suppose that a partition isolates the leader n2:

    0.12 s for the majority         counts for the downtime, and is listed in the timeline
    1.00 s for the clients of n2    is only listed, because these clients were cut off from the side that went on
"""

from collections.abc import Collection
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.facts.phases import FaultPeriod
from chaosctl.analysis.findings.blame import last_fault_before
from chaosctl.analysis.findings.losses import faults_between
from chaosctl.analysis.metrics.degradation import degraded_periods
from chaosctl.analysis.metrics.demand import Slice, demand_of
from chaosctl.analysis.metrics.outage_estimate import OutageEstimate, notable_outages
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import END_OF_TIME

MIN_UNTOLD_SHARE = 1 / 3
"""An outage of some clients is listed if more than this share of its unserved operations is in no other line."""


class ListedOutage(NamedTuple):
    """An outage, and the clients that its line names."""

    outage: OutageEstimate
    homes: Collection[str]
    """Empty for all clients. During a partition, even an outage of the system has homes: the side that counts."""


@cached_per_recording
def listed_outages(recording: Recording) -> list[ListedOutage]:
    """Return the outages that a timeline shows.

    The clients of a side or a node get a line only if other lines leave out much of their failures. We go from large
    groups to small ones: the system, each side of a partition, and each home. So if a partition cuts off n4 and n5,
    their side gets a line, which leaves nothing to tell about the clients of n4 alone.
    """
    outages = outages_of(recording)
    phases = demand_of(recording).phases
    listed: list[ListedOutage] = []
    for outage in notable_outages(outages.of_system):
        cut_off = outages.isolated.homes_at(outage.start_ns)
        listed.append(ListedOutage(outage, outages.homes - cut_off if cut_off else ()))

    told: set[int] = set()  # The unserved operations that some line covers.
    for outage in outages.of_system:
        if outage.seconds:
            told.update(call.invoked.index for call in outage.missed)
    for period in degraded_periods(recording):
        told.update(call.invoked.index for call in period.unserved)

    groups = [(side.homes, outages.of_side(side)) for side in phases.sides]
    for home in sorted(outages.homes):
        one_home = frozenset([home])
        groups.append((one_home, outages.of_clients(one_home)))
    for homes, of_group in groups:
        for outage in notable_outages(of_group):
            missed = {call.invoked.index for call in outage.missed}
            if len(missed - told) > MIN_UNTOLD_SHARE * len(missed):
                listed.append(ListedOutage(outage, homes))
                told |= missed
    return listed


def outages_of_some_clients(recording: Recording) -> list[ListedOutage]:
    """Return the listed outages that hit only the clients of one side or one home, and not the whole system."""
    of_system = outages_of(recording).of_system
    return [listed for listed in listed_outages(recording) if listed.outage not in of_system]


def cut_off_outages(recording: Recording) -> list[OutageEstimate]:
    is_cut_off = outages_of(recording).is_cut_off
    return [outage for outage, _homes in outages_of_some_clients(recording) if any(map(is_cut_off, outage.missed))]


def counted_outages(recording: Recording) -> list[OutageEstimate]:
    """Return the outages that count for the system's downtime, except those that are too short to list."""
    all_operations = Slice()
    return notable_outages(outages_of(recording).counted_for_slice(all_operations))


def longest_outage(recording: Recording) -> OutageEstimate | None:
    return max(counted_outages(recording), key=attrgetter("seconds"), default=None)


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
