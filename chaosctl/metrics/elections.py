"""Leadership as the nodes reported it: elections, times with two leaders, and the return to one leader.

A *term* is the time in which one node considered itself the leader (`history/leadership.py`). Terms can overlap:
a leader that is partitioned off does not learn at once that the others have elected a new one.
"""

from dataclasses import replace
from typing import ClassVar, NotRequired, TypedDict

from chaosctl.history.leadership import LeaderTerm, known_until_ns, leaders_between
from chaosctl.history.measurements import MeasuredValue
from chaosctl.history.phases import ALL, Occurrence, Span
from chaosctl.history.suspicions import overlaps
from chaosctl.metrics.metric import PHASES, Observed, counts_by_phase


class Elections:
    """How often a node became leader."""

    unit: ClassVar[str] = "elections"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("leader",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return a count per phase, from the start of the workload to the end of the grace period."""
        if observed.recording.info.leader_event is None:
            return []
        times = [term.start_ns for term in observed.terms if 0 <= term.start_ns < observed.phases.end_ns]
        return counts_by_phase(observed, times, samples=1)


class DualLeaderTime:
    """Time in which two or more nodes considered themselves the leader. Terms can make this harmless."""

    unit: ClassVar[str] = "s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ("phase",)
    needs: ClassVar[tuple[str, ...]] = ("leader",)

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the total per phase. `all` includes the grace period. A leader that cannot be asked is left out."""
        if observed.recording.info.leader_event is None:
            return []
        run = (0, observed.phases.end_ns)
        # A silent leader may or may not still lead. `confirmed` ends its term when it last was known to.
        confirmed = [replace(term, end_ns=known_until_ns(observed.recording, term)) for term in observed.terms]
        values = []
        for phase in PHASES:
            spans = [run] if phase == ALL else observed.phases.spans(phase)
            if spans:
                certain_ns = _dual_leader_ns(confirmed, run, spans)
                possible_ns = _dual_leader_ns(observed.terms, run, spans)
                extra = {"at_least": True} if certain_ns < possible_ns else {}
                values.append(MeasuredValue(certain_ns / 1e9, 1, phase, extra=extra))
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

    def measure(self, observed: Observed) -> list[MeasuredValue]:
        """Return the longest time; nothing if no partition ended."""
        phases = observed.phases
        healed = [fault for fault in phases.occurrences if fault.row.cuts and fault.end_ns < phases.end_ns]
        if not healed or observed.recording.info.leader_event is None:
            return []
        convergences = [_convergence(observed, partition) for partition in healed]
        slowest = max(convergences, key=lambda convergence: convergence["seconds"])
        value = MeasuredValue(slowest["seconds"], len(convergences), extra={"each": convergences})
        if slowest.get("at_least"):
            value.extra["at_least"] = True
        return [value]


def _dual_leader_ns(terms: list[LeaderTerm], run: Span, spans: list[Span]) -> int:
    """Return the time within `spans` in which more than one node led."""
    dual = [(start, end) for start, end, leaders in leaders_between(terms, *run) if leaders > 1]
    return sum(end - start for start, end in overlaps(dual, spans))


class _Convergence(TypedDict):
    """An entry of `extra.each`. It has `leader` if exactly one remained, otherwise `at_least`."""

    fault: str
    seconds: float
    stepped_down: list[str]
    leader: NotRequired[str]
    at_least: NotRequired[bool]


def _convergence(observed: Observed, partition: Occurrence) -> _Convergence:
    """Return how long after a partition one leader remained, which one, and which nodes stepped down."""
    terms = observed.terms
    healed_ns = partition.end_ns
    until_ns = _next_disruption_ns(observed, healed_ns)
    spans = leaders_between(terms, healed_ns, until_ns)
    converged_ns = max((end for _, end, leaders in spans if leaders != 1), default=healed_ns)

    stepped_down = {term.node for term in terms if term.is_over and healed_ns < term.end_ns <= converged_ns}
    entry = _Convergence(
        fault=partition.row.name,
        seconds=(converged_ns - healed_ns) / 1e9,
        stepped_down=sorted(stepped_down),
    )
    if converged_ns == until_ns:
        entry["at_least"] = True
    else:
        entry["leader"] = next(term.node for term in terms if term.start_ns <= converged_ns < term.end_ns)
    return entry


def _next_disruption_ns(observed: Observed, healed_ns: int) -> int:
    """Return from when a healed partition is no longer the cause of changes in leadership.

    That is the next partition, the next fault that starts under a single leader, or the end of the run.
    """
    until_ns = observed.phases.end_ns
    for fault in observed.phases.occurrences:
        leaders = sum(term.start_ns < fault.start_ns <= term.end_ns for term in observed.terms)
        if fault.start_ns > healed_ns and (fault.row.cuts or leaders == 1):
            until_ns = min(until_ns, fault.start_ns)
    return until_ns
