"""The metrics `downtime` and `recovery-time`: for how long the system was down, and for how long after a fault.

Both are computed from *gaps*. A gap is the time between two answers to a group of clients. It contains an *outage* if
more operations were *missed* in it, by failing or having to wait, than chance explains. Clients test the system only
when they send something, so the length of an outage is known only within two bounds:

    answers      |   |                        |   |
    missed              x    x   x    x
    at_least            [-------------]
    the outage          [---------------------]
    at_most          [------------------------]

`gaps.py` finds the gaps, and `outages.py` chooses the groups of clients.
"""

from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import ClassVar

from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.history.phases import AFTER, ALL, BEFORE, FAULTS, PhaseName, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.spans import overlapping_spans, total_length_ns
from chaosctl.analysis.metrics.degradation import degraded_periods
from chaosctl.analysis.metrics.demand import Demand, Slice, demand_of
from chaosctl.analysis.metrics.gaps import IDLE_INTERVALS, STRAY_CHANCE, Gap, notable_outages
from chaosctl.analysis.metrics.metric import Dimension, Direction, Observed
from chaosctl.analysis.metrics.needs import FAULT
from chaosctl.analysis.metrics.outages import outages_of
from chaosctl.support.units import NS_PER_S


class Downtime:
    """Longest time in which clients asked, and none got an answer, whether they failed or waited.

    If all writes fail or hang from 2 s to 3.5 s, the value is 1.5 s, even if reads kept working.

    - Clients that a partition cuts off from the majority count only for their `side`. In a design without a quorum, the
      same holds if another side goes on serving. If no side does, the system is down.
    - Where a default plan stops a majority, the time for which chaosctl holds it down is left out. The recovery counts.
    - One node or shard that is down while others answer is no outage, and lowers `availability` instead. To measure the
      clients of one node alone, set `side` to its name.
    - The truth lies within `extra.bounds`, which a higher rate narrows. A threshold between them is `unknown`.
    - Without an outage, the value is 0. Reports then give the longest that the rate could overlook: "under 0.16 s".
    - `extra.outages` counts the outages of 50 ms or more, and `extra.total_s` is their sum.
    - A run with a `script` has no value, because it asks too rarely.
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ("phase", "side", "f", "node", "region", "fault")

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the downtime of each slice, and of each fault."""
        by_slice = demand_of(observed.recording).by_slice
        faults = dict.fromkeys(fault.row.name for fault in observed.phases.faults)
        selections = [(selection, "") for selection in by_slice]
        selections += [(Slice(), fault) for fault in faults]
        values = []
        for selection, fault in selections:
            if gaps := outages_of(observed.recording).select(selection, fault):
                longest = downtime_of(gaps, observed.phases, selection.phase)
                samples = len(by_slice.get(selection, ()))
                # The gaps come from all kinds of operations together. If this slice has one kind that clients rarely
                # send, a longer outage of that kind could hide between two of its operations. So we raise the upper
                # bound to a few times the mean interval between them.
                if selection.f:
                    spans = observed.phases.spans(FAULTS if selection.side else selection.phase)
                    unseen_s = min(1, IDLE_INTERVALS / samples) * total_length_ns(spans) / NS_PER_S
                    at_least_s, _ = longest.extra["bounds"]
                    longest.extra["bounds"] = [at_least_s, max(longest.upper_bound, unseen_s)]
                values.append(
                    MeasuredValue(longest.value, samples, **selection._asdict(), fault=fault, extra=longest.extra)
                )
        return values


class RecoveryTime:
    """Time from the end of a fault until the last outage or partial outage is over, for the worst fault.

    If a partition heals at 4 s and the clients of one node keep failing until 4.5 s, the value is 0.5 s.

    - Faults that overlap count as one.
    - If failures continue until the next fault or the end of the run, the value is a lower bound.
    - Operations that a node did not serve before the faults either, such as writes to a replica, are ignored.
    - Like `downtime`, it has `extra.bounds`, and no value in a run with a `script`.
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[Direction] = "lower"
    dimensions: ClassVar[tuple[Dimension, ...]] = ()
    needs = (FAULT,)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time; no value without faults."""
        phases = observed.phases
        recoveries = recoveries_of(observed.recording)
        if not recoveries:
            return []
        longest = downtime_of(recoveries, phases, AFTER)
        value = MeasuredValue(longest.value, samples=len(phases.fault_spans), extra={"bounds": longest.bounds})
        last_call = demand_of(observed.recording).calls[-1]
        _, faults_end_ns = phases.fault_spans[-1]
        # If no operation tested the system after the last fault, it may never have recovered.
        if longest.is_lower_bound or last_call.due_ns < faults_end_ns:
            value.mark_as_lower_bound()
        return [value]


def downtime_of(gaps: Sequence[Gap], phases: Phases, phase: PhaseName = ALL) -> MeasuredValue:
    """Return the longest outage in one or more gaps, in seconds, with its bounds."""
    longest = max(gaps, key=attrgetter("seconds"))
    at_least_ns = max(total_length_ns([gap.at_least]) for gap in gaps)
    at_most_ns = max(total_length_ns([gap.at_most]) for gap in gaps)
    value = MeasuredValue(longest.seconds, extra={"bounds": [at_least_ns / NS_PER_S, at_most_ns / NS_PER_S]})
    if outages := notable_outages(gaps):
        value.extra |= {"outages": len(outages), "total_s": sum(outage.seconds for outage in outages)}
    # The value is only a lower bound if an outage was cut off, either by the end of the load or because chaosctl
    # repaired the faults. That holds even for a short outage, which might have gone on to become the longest. An outage
    # that begins only with the repair, as when the old leader returns, does not count as cut off.
    waits = [(gap.start_ns, gap.latest_end_ns) for gap in gaps if gap.missed]
    if any(gap.is_open for gap in gaps) or phases.cut_off_by_repair(waits, phase):
        value.mark_as_lower_bound()
    return value


def recoveries_of(recording: Recording) -> list[Gap]:
    """Return the recoveries from the faults, each as a gap that begins at the end of a fault.

    If a fault ends at 4 s and some clients have an outage from 4.2 s to 4.5 s, the recovery lasts from 4 s to 4.5 s.
    Two kinds of gap without an outage are returned too. They can raise only the upper bound of the recovery time:

    - The first answer comes at 4.1 s, and nothing was missed. The recovery may have taken up to 0.1 s.
    - One operation fails between answers at 4.6 s and 4.7 s. That may be chance, or the end of a recovery of 0.7 s.
    """
    demand = demand_of(recording)
    calm_spans = demand.phases.spans(AFTER)
    recoveries = []
    for gap in (*_gaps_of_any_clients(recording), *_partial_outages(recording)):
        for since_ns, until_ns in overlapping_spans(calm_spans, gap.at_most):
            [part] = gap.within([(since_ns, until_ns)])
            earliest_start_ns, latest_end_ns = part.at_most
            at_most = (since_ns, latest_end_ns)
            lasts_to_end_of_calm = latest_end_ns == until_ns  # No answer came before the next fault or the run's end.
            if part.has_outage:
                _, earliest_end_ns = part.at_least
                at_least = (since_ns, earliest_end_ns)
                is_open = part.is_open or lasts_to_end_of_calm
                recoveries.append(Gap(at_most, at_least, since_ns, part.end_ns, part.missed, is_open=is_open))
            elif earliest_start_ns == since_ns:  # An outage may hide before the first answer after the fault.
                recoveries.append(part)
            elif not lasts_to_end_of_calm and any(map(demand.is_unserved, gap.missed)):
                recoveries.append(part._replace(at_most=at_most))  # A stray failure may be the end of the recovery.
    return recoveries


def _gaps_of_any_clients(recording: Recording) -> Iterator[Gap]:
    """Yield the gaps of the whole system, and the gaps of each node's clients.

    A gap is left out if it missed only operations that were not served before the faults either, such as writes to a
    replica.
    """
    demand = demand_of(recording)
    outages = outages_of(recording)
    gaps = list(outages.of_system)
    for home in sorted(outages.homes):
        gaps += [gap for gap in outages.of_clients(frozenset([home])) if gap.missed]
    for gap in gaps:
        if not gap.missed or any(_was_served_before(demand, call) for call in gap.missed):
            yield gap


def _partial_outages(recording: Recording) -> Iterator[Gap]:
    """Yield a gap for each degraded period that was clearly worse than the time before the faults.

    In a degraded period, only a share of the operations is served (`degradation.py`). Clearly worse means that more
    than twice the usual share failed, on top of the stray failures that even a healthy system may have.
    """
    demand = demand_of(recording)
    before = [sample.call for sample in demand.by_slice.get(Slice(BEFORE), ())]
    failure_count = sum(not call.is_in_time and _was_served_before(demand, call) for call in before)
    usual_share = failure_count / max(1, len(before))
    clearly_worse_share = 2 * usual_share + STRAY_CHANCE
    for period in degraded_periods(recording):
        unserved = [call for call in period.unserved if _was_served_before(demand, call)]
        if len(unserved) > clearly_worse_share * period.due_count:
            start_ns, end_ns = period.start_ns, period.end_ns
            last_failure_ns = min(end_ns - 1, max(start_ns, unserved[-1].due_ns))
            yield Gap(
                at_most=(start_ns, end_ns),
                at_least=(start_ns, last_failure_ns),
                start_ns=start_ns,
                end_ns=end_ns,
                missed=unserved,
            )


def _was_served_before(demand: Demand, call: Call) -> bool:
    """Return whether these clients got such an operation served before the faults. If they sent none, assume so."""
    samples = demand.by_slice.get(Slice(BEFORE, f=call.invoked.f, node=call.home))
    return not samples or any(sample.call.is_in_time for sample in samples)
