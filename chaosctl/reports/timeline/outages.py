"""The outages of a run in words, for its timeline and for its downtime.

For example: "0.12 s for the majority, 1.00 s for the clients of n2".
"""

from collections.abc import Collection, Iterator, Sequence
from heapq import nlargest
from operator import attrgetter

from chaosctl.analysis.history.phases import MINORITY, FaultPeriod
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.spans import overlapping_spans
from chaosctl.analysis.metrics.degradation import DegradedPeriod, degraded_periods
from chaosctl.analysis.metrics.demand import Slice, demand_of
from chaosctl.analysis.metrics.downtime import downtime_of
from chaosctl.analysis.metrics.outages import Gap, notable_outages, outages_of
from chaosctl.analysis.verdict.blame import last_fault_before
from chaosctl.faults.wording import name_nodes
from chaosctl.reports.wording.formatting import format_measured, join_nonempty
from chaosctl.support.units import NS_PER_S


def downtime_phrases(recording: Recording, length: str) -> Iterator[str]:
    """Yield the `length` of the longest outage with whom it hit, and then what was worse for some clients."""
    outages, phases = outages_of(recording), demand_of(recording).phases
    counted = notable_outages(outages.select(Slice()))
    longest = max(counted, key=attrgetter("seconds"), default=None)
    of_few = [(gap, homes) for gap, homes in listed_outages(recording) if homes and gap not in outages.of_system]
    cut_off = [gap for gap in notable_outages(outages.select(Slice(side=MINORITY))) if gap not in counted]
    has_minority = bool(cut_off and of_few) and any(side.is_majority for side in phases.sides)

    fault = fault_behind_downtime(recording) if len(phases.faults) > 1 else None
    kind = f'for "{longest.f}" operations' if longest and longest.f else ""
    yield join_nonempty(
        " ", length, kind or "for the majority" * has_minority, f"after {fault.row.name}" if fault else ""
    )
    if longest is None:
        yield from _our_stop(recording)
    longest_s = longest.seconds if longest else 0
    for gap, homes in nlargest(1, of_few, key=lambda each: each[0].seconds):
        if has_minority or gap.seconds > longest_s:
            yield f"{outage_text(recording, [gap])} for the {clients_text(recording, gap.f, homes)}"
    for period in nlargest(1, degraded_periods(recording), key=lambda each: len(each.unserved)):
        length_s = (period.end_ns - period.start_ns) / NS_PER_S
        if length_s * len(period.unserved) / period.due_count > longest_s:  # It has cost more than that outage.
            yield f"but only {share_text(recording, period)} served for {length_s:.1f} s"


def fault_behind_downtime(recording: Recording) -> FaultPeriod | None:
    """Return the last fault before the longest outage began. A later one, such as a promotion, may be the cure."""
    for outage in nlargest(1, notable_outages(outages_of(recording).select(Slice())), key=attrgetter("seconds")):
        first_ns = demand_of(recording).attributed_time_ns(outage.missed[0])
        return last_fault_before(max(outage.start_ns, first_ns), recording)
    return None


def downtime_notes(recording: Recording) -> Iterator[str]:
    """Yield the outages that the longest one says nothing about."""
    outages = outages_of(recording)
    counted = notable_outages(outages.select(Slice()))
    if len(counted) > 1:
        yield f"{len(counted)} outages, {sum(outage.seconds for outage in counted):.1f} s in all"
    if counted:
        yield from _our_stop(recording)


def _our_stop(recording: Recording) -> Iterator[str]:
    outages = outages_of(recording)
    ours = [gap for gap in outages.of_system if overlapping_spans(outages.stops_of_majority, gap.at_most)]
    if text := outage_text(recording, ours):
        yield f"{text} when chaosctl stopped {'a majority' if recording.info.nodes[1:] else 'the only node'}"


def outage_text(recording: Recording, gaps: Sequence[Gap]) -> str:
    """Return the length of the longest outage in these gaps, or "" if none is notable."""
    return format_measured(downtime_of(gaps, demand_of(recording).phases), "s") if notable_outages(gaps) else ""


def listed_outages(recording: Recording) -> list[tuple[Gap, Collection[str]]]:
    """Return the outages that a timeline shows, each with the homes of its clients, or with none for all clients.

    The clients of one node get a line only if no other line tells of most of their failures.
    """
    outages, phases = outages_of(recording), demand_of(recording).phases
    listed: list[tuple[Gap, Collection[str]]] = []
    for outage in notable_outages(outages.of_system):
        side = phases.side_of(outage.missed[0].home, outage.start_ns)
        listed.append((outage, side.homes if side and side.is_majority and phases.are_nodes_peers else ()))

    told = {call.invoked.index for gap in outages.of_system if gap.seconds for call in gap.missed}
    told |= {call.invoked.index for period in degraded_periods(recording) for call in period.unserved}
    groups = [(side.homes, outages.of_side(side)) for side in phases.sides]
    groups += [(homes, outages.of_clients(homes)) for homes in (frozenset([home]) for home in sorted(outages.homes))]
    for homes, gaps in groups:
        for outage in notable_outages(gaps):
            missed = {call.invoked.index for call in outage.missed}
            if 2 * len(missed - told) > len(missed):
                listed.append((outage, homes))
                told |= missed
    return listed


def clients_text(recording: Recording, f: str, homes: Collection[str]) -> str:
    """Return "clients", "clients of n2" or '"write" operations at n2'."""
    return f'"{f}" operations{_place(recording, "at", homes)}' if f else f"clients{_place(recording, 'of', homes)}"


def share_text(recording: Recording, period: DegradedPeriod) -> str:
    """Return "40 % of operations", with their kind and their side if the period has those."""
    kind = f'"{period.f}" ' if period.f else ""
    percent = 100 * (period.due_count - len(period.unserved)) // period.due_count
    return f"{percent} % of {kind}operations{_place(recording, 'at', period.side.homes if period.side else ())}"


def _place(recording: Recording, preposition: str, homes: Collection[str]) -> str:
    with_clients = outages_of(recording).homes.intersection(homes)
    names = [home for home in (*recording.info.nodes, *recording.info.regions) if home in with_clients]
    return f" {preposition} {name_nodes(names)}" if names else ""
