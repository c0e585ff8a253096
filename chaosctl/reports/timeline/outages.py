"""The outages of a run in words, for its timeline and for its downtime.

For example: "0.12 s for the majority, 1.00 s for the clients of n2".

An outage may hit the whole system, or only some clients. We identify clients by their *home*, which is the node or the
region to which they belong even after a failover. A `Gap` is the time between two answers, with the outage in it. Its
`f` names a kind of operation, such as "write", if only that kind went unserved.

The downtime of the system leaves out two things, which therefore get rows of their own (see `metrics/outages.py`):

- Clients that a partition has *cut off* from the side that goes on, such as the clients of n2 above.
- The time for which chaosctl's own plan has *held* a majority of the nodes down.
"""

from collections.abc import Collection, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.analysis.history.recording import Recording, cached_per_recording
from chaosctl.analysis.history.spans import merge_spans, overlapping_spans
from chaosctl.analysis.metrics.degradation import DegradedPeriod, degraded_periods
from chaosctl.analysis.metrics.demand import Slice, demand_of
from chaosctl.analysis.metrics.downtime import downtime_of
from chaosctl.analysis.metrics.gaps import Gap, notable_outages
from chaosctl.analysis.metrics.outages import outages_of, parts_within
from chaosctl.analysis.verdict.blame import last_fault_before
from chaosctl.faults.wording import name_nodes
from chaosctl.reports.wording.formatting import format_measured
from chaosctl.support.units import NS_PER_S

MIN_UNTOLD_SHARE = 1 / 3
"""An outage of some clients is listed if more than this share of its unserved operations is in no other line."""


class ListedOutage(NamedTuple):
    """An outage, and the homes of the clients that it hit. Without homes, it hit all clients."""

    gap: Gap
    homes: Collection[str]


def longest_outage_phrase(recording: Recording) -> str:
    """Return whom the longest outage hit and after which fault, unless that is obvious."""
    words = []
    longest = _longest_outage(recording)
    if longest and longest.f:
        words.append(f'for "{longest.f}" operations')
    elif _leaves_out_cut_off_clients(recording, longest):
        phases = demand_of(recording).phases
        has_majority = recording.info.has_quorum and any(side.is_majority for side in phases.sides)
        words.append("for the majority" if has_majority else "for the side that went on")
    fault = fault_behind_downtime(recording)
    if fault and (len(demand_of(recording).phases.faults) > 1 or recording.info.setup.is_stepwise):
        words.append(f"after {fault.row.name}")
    return " ".join(words)


def further_outages(recording: Recording) -> Iterator[tuple[str, str]]:
    """Yield the outages that the length of the longest outage does not show, each as the value and remark of a row.

    These are the sum of all outages, the worst outage of only some clients, the worst period in which only some
    operations were served, and the time for which chaosctl itself held the system down.
    """
    outages = outages_of(recording)
    counted = _counted_outages(recording)
    longest_s = max((outage.seconds for outage in counted), default=0)
    if len(counted) > 1:
        yield f"{sum(outage.seconds for outage in counted):.2f} s in all", f"{len(counted)} outages"

    # An outage of only some clients gets a row if it is longer than the system's, or if clients were cut off.
    if of_few := _outages_of_few(recording):
        gap, homes = max(of_few, key=lambda outage: outage.gap.seconds)
        if gap.seconds > longest_s or _cut_off_outages(recording):
            yield f"{outage_text(recording, [gap])} for the {clients_text(recording, gap.f, homes)}", ""

    # A partial outage gets a row if its length times its share of unserved operations exceeds the longest outage.
    if periods := degraded_periods(recording):
        period = max(periods, key=lambda each: len(each.unserved))
        length_s = (period.end_ns - period.start_ns) / NS_PER_S
        if length_s * len(period.unserved) / period.due_count > longest_s:
            yield f"but only {share_text(recording, period)} served for {length_s:.2f} s", ""

    if held := notable_outages(parts_within(outages.of_system, outages.held_spans)):
        yield f"{sum(outage.seconds for outage in held):.2f} s left out", "chaosctl itself held the system down"


def fault_behind_downtime(recording: Recording) -> FaultPeriod | None:
    """Return the last fault before the longest outage began.

    A fault that starts during the outage is not blamed. It may even be the cure, as when an operator promotes a node.
    """
    outage = _longest_outage(recording)
    if outage is None:
        return None
    first_ns = demand_of(recording).attributed_time_ns(outage.missed[0])
    return last_fault_before(max(outage.start_ns, first_ns), recording)


def _counted_outages(recording: Recording) -> list[Gap]:
    """Return the outages that count for the system's downtime, except those that are too short to list."""
    all_operations = Slice()
    return notable_outages(outages_of(recording).select(all_operations))


def _longest_outage(recording: Recording) -> Gap | None:
    return max(_counted_outages(recording), key=attrgetter("seconds"), default=None)


def _leaves_out_cut_off_clients(recording: Recording, longest: Gap | None) -> bool:
    """Return whether the system's downtime leaves out clients that were cut off during its `longest` outage.

    If the system had no outage, clients that were cut off at any time count.
    """
    cut_off = merge_spans(gap.span for gap in _cut_off_outages(recording))
    return bool(overlapping_spans(cut_off, longest.span) if longest else cut_off)


def _outages_of_few(recording: Recording) -> list[ListedOutage]:
    """Return the listed outages that hit only the clients of one side or one home, and not the whole system."""
    of_system = outages_of(recording).of_system
    return [outage for outage in listed_outages(recording) if outage.gap not in of_system]


def _cut_off_outages(recording: Recording) -> list[Gap]:
    is_cut_off = outages_of(recording).is_cut_off
    return [gap for gap, _homes in _outages_of_few(recording) if any(map(is_cut_off, gap.missed))]


def outage_text(recording: Recording, gaps: Sequence[Gap]) -> str:
    """Return the length of the longest outage in these gaps, or "" if none is notable."""
    return format_measured(downtime_of(gaps, demand_of(recording).phases), "s") if notable_outages(gaps) else ""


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
        # During a partition, "the system" is only the side that goes on, so the line names the clients of that side.
        side = phases.side_of(outage.missed[0].home, outage.start_ns)
        listed.append(ListedOutage(outage, side.homes if side in outages.sides_that_go_on else ()))

    told: set[int] = set()  # The unserved operations that some line covers.
    for gap in outages.of_system:
        if gap.seconds:
            told.update(call.invoked.index for call in gap.missed)
    for period in degraded_periods(recording):
        told.update(call.invoked.index for call in period.unserved)

    groups = [(side.homes, outages.of_side(side)) for side in phases.sides]
    for home in sorted(outages.homes):
        one_home = frozenset([home])
        groups.append((one_home, outages.of_clients(one_home)))
    for homes, gaps in groups:
        for outage in notable_outages(gaps):
            missed = {call.invoked.index for call in outage.missed}
            if len(missed - told) > MIN_UNTOLD_SHARE * len(missed):
                listed.append(ListedOutage(outage, homes))
                told |= missed
    return listed


def clients_text(recording: Recording, f: str, homes: Collection[str]) -> str:
    """Return "clients", "clients of n2" or '"write" operations at n2'."""
    if f:
        return f'"{f}" operations' + _place(recording, "at", homes)
    return "clients" + _place(recording, "of", homes)


def share_text(recording: Recording, period: DegradedPeriod) -> str:
    """Return "40 % of operations", with their kind and their side if the period has those."""
    kind = f'"{period.f}" ' if period.f else ""
    percent = 100 * (period.due_count - len(period.unserved)) // period.due_count
    homes = period.side.homes if period.side else ()
    return f"{percent} % of {kind}operations{_place(recording, 'at', homes)}"


def _place(recording: Recording, preposition: str, homes: Collection[str]) -> str:
    with_clients = outages_of(recording).homes.intersection(homes)
    names = [home for home in (*recording.info.nodes, *recording.info.regions) if home in with_clients]
    return f" {preposition} {name_nodes(names)}" if names else ""
