"""Leadership as the nodes reported it: elections, times with two leaders, and the writes of old leaders."""

from dataclasses import replace
from typing import Any, ClassVar

from chaosctl.history.event_types.elections import WorkWritten
from chaosctl.history.events import events_of
from chaosctl.history.leadership import LeaderTerm, known_until_ns, leaders_between
from chaosctl.history.phases import ALL
from chaosctl.history.suspicions import overlaps
from chaosctl.metrics.metric import PHASES, Observed, Value, counts_by_phase


class Elections:
    """How often a node became leader."""

    unit: ClassVar[str] = "elections"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("leader",)

    def measure(self, observed: Observed) -> list[Value]:
        """Return a count per phase, from the start of the workload to the end of the grace period."""
        if observed.recording.declared.leader_event is None:
            return []
        times = [term.start_ns for term in observed.terms if 0 <= term.start_ns < observed.phases.end_ns]
        return counts_by_phase(observed, times, samples=1)


class DualLeaderTime:
    """Time in which two or more nodes considered themselves the leader. Terms can make this harmless."""

    unit: ClassVar[str] = "s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("leader",)

    def measure(self, observed: Observed) -> list[Value]:
        """Return the total per phase. `all` includes the grace period. A leader that cannot be asked is left out."""
        if observed.recording.declared.leader_event is None:
            return []
        run = (0, observed.phases.end_ns)
        known = [replace(term, end_ns=known_until_ns(observed.recording, term)) for term in observed.terms]
        values = []
        for phase in PHASES:
            if spans := [run] if phase == ALL else observed.phases.spans(phase):
                certain_ns, possible_ns = (_dual_ns(terms, run, spans) for terms in (known, observed.terms))
                extra = {"at_least": True} if certain_ns < possible_ns else {}
                values.append(Value(certain_ns / 1e9, 1, phase, extra=extra))
        return values


class LeaderConvergenceTime:
    """Time from the end of a partition until exactly one node considers itself the leader.

    `extra.each` lists for each partition the remaining leader and the nodes that stepped down. If two nodes or none led
    until the next partition or the end of the run, the time is a lower bound (`at_least`).
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()
    needs: ClassVar[tuple[str, ...]] = ("leader", "partition")

    def measure(self, observed: Observed) -> list[Value]:
        """Return the longest time; nothing if no partition ended."""
        ended = [one for one in observed.phases.occurrences if one.row.cuts and one.end_ns < observed.phases.end_ns]
        if not ended or observed.recording.declared.leader_event is None:
            return []
        each = [{"fault": partition.row.name} | _convergence(observed, partition.end_ns) for partition in ended]
        worst = max(each, key=lambda one: one["seconds"])
        at_least = {"at_least": True} if worst.get("at_least") else {}
        return [Value(worst["seconds"], len(each), extra={"each": each} | at_least)]


class FencedWrites:
    """Writes of old leaders that the resource refused."""

    unit: ClassVar[str] = "writes"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("workload:fenced-work", "event:fenced")

    def measure(self, observed: Observed) -> list[Value]:
        """Return a count per phase; nothing if no write reached the resource."""
        times = [event.time for event in observed.events("fenced")]
        return counts_by_phase(observed, times, len(observed.events("written", "fenced")))


class DamagingWrites:
    """Writes of old leaders that the resource accepted."""

    depends_on_time: ClassVar[bool] = False
    unit: ClassVar[str] = "writes"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("workload:fenced-work", "event:written")

    def measure(self, observed: Observed) -> list[Value]:
        """Return per phase how many writes followed one with a higher fencing token."""
        writes = sorted(events_of(observed.recording, WorkWritten), key=lambda event: event.position)
        highest, times = 0, []
        for write in writes:
            if write.token < highest:
                times.append(write.time)
            highest = max(highest, write.token)
        return counts_by_phase(observed, times, len(writes))


def _dual_ns(terms: list[LeaderTerm], run: tuple[int, int], spans: list[tuple[int, int]]) -> int:
    dual = [(start, end) for start, end, leaders in leaders_between(terms, *run) if leaders > 1]
    return sum(end - start for start, end in overlaps(dual, spans))


def _convergence(observed: Observed, healed_ns: int) -> dict[str, Any]:
    """Return how long after a partition one leader remained, which one, and which nodes stepped down."""
    until_ns = observed.phases.end_ns
    for fault in observed.phases.occurrences:  # Do not charge this partition with the effects of a later fault.
        leading = sum(term.start_ns < fault.start_ns <= term.end_ns for term in observed.terms)
        if fault.start_ns > healed_ns and (fault.row.cuts or leading == 1):
            until_ns = min(until_ns, fault.start_ns)
    spans = leaders_between(observed.terms, healed_ns, until_ns)
    since_ns = max([end for _, end, leaders in spans if leaders != 1], default=healed_ns)
    stepped_down = {term.node for term in observed.terms if term.is_over and healed_ns < term.end_ns <= since_ns}
    found = {"seconds": (since_ns - healed_ns) / 1e9, "stepped_down": sorted(stepped_down)}
    if since_ns == until_ns:
        return found | {"at_least": True}
    return found | {"leader": next(term.node for term in observed.terms if term.start_ns <= since_ns < term.end_ns)}
