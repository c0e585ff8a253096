"""How long it took to notice a fault, to have a leader again, and to serve again those whom the fault hurt.

Each figure is the longest over the faults of the run, and `extra.each` has them one by one. Where it never came to
pass the time is that up to the end of the run, marked `at_least`: a limit must not be kept by never getting there.
"""

from typing import Any, ClassVar

import msgspec

from chaosctl.history.leadership import LeaderTerm, leader_at
from chaosctl.history.phases import Occurrence
from chaosctl.history.records import FaultRow
from chaosctl.metrics.metric import Observed, Value

ELECTION_BEGINS = ("became_candidate", "election_started")
SUSPECTED = "suspected"


class Lasted(msgspec.Struct, frozen=True):
    """How long something took after one fault."""

    occurrence: Occurrence
    time_ns: int
    at_least: bool = False


class LeaderHit(msgspec.Struct, frozen=True):
    """A fault that hit the leader of its moment; `until_ns` is when the next such fault came, or the run ended."""

    occurrence: Occurrence
    led: LeaderTerm
    until_ns: int


class DetectTime:
    """Time from a fault that hit the leader until a node suspects it or starts an election."""

    unit: ClassVar[str] = "s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()

    def measure(self, observed: Observed) -> list[Value]:
        """Return the longest; none where no fault hit a leader, or none was noticed."""
        noticed = observed.events(*ELECTION_BEGINS, SUSPECTED)
        found = []
        for hit in leader_hits(observed):
            start_ns, leader = hit.occurrence.start_ns, hit.led.node
            begun = [event.time for event in noticed if event.event != SUSPECTED or event.fields.get("of") == leader]
            if (first := _first_between(begun, start_ns, hit.until_ns)) is not None:
                found.append(Lasted(hit.occurrence, first - start_ns))
        return _longest(found)


class TakeoverTime:
    """Time from a fault that hit the leader until a node becomes leader. This may be the same node.

    Faults that the leader survived do not count. If no node took over, the time is a lower bound: it lasted to the end
    of the run.
    """

    unit: ClassVar[str] = "s"
    better: ClassVar[str] = "lower"
    dimensions: ClassVar[tuple[str, ...]] = ()

    def measure(self, observed: Observed) -> list[Value]:
        """Return the longest; none where no fault cost a leader its office."""
        begun = [led.start_ns for led in observed.terms]
        found = []
        for hit in leader_hits(observed):
            start_ns = hit.occurrence.start_ns
            if (first := _first_between(begun, start_ns, hit.until_ns)) is not None:
                found.append(Lasted(hit.occurrence, first - start_ns))
            elif hit.led.is_over and hit.until_ns >= observed.phases.end_ns:
                found.append(Lasted(hit.occurrence, hit.until_ns - start_ns, at_least=True))
        return _longest(found)


def leader_hits(observed: Observed) -> list[LeaderHit]:
    """Return the faults that had the leader for a target, or cut it off from so many that no majority was left."""
    hits = []
    for occurrence in observed.phases.occurrences:
        led = leader_at(observed.terms, occurrence.start_ns)
        if led is not None and _hits(occurrence.row, led.node, observed.recording.declared.nodes):
            hits.append((occurrence, led))
    ends = [occurrence.start_ns for occurrence, _ in hits[1:]] + [observed.phases.end_ns]
    return [LeaderHit(occurrence, led, end_ns) for (occurrence, led), end_ns in zip(hits, ends, strict=False)]


def _hits(row: FaultRow, leader: str, nodes: tuple[str, ...]) -> bool:
    if not row.cuts and not row.groups:
        return leader in row.targets
    lost = {other for cut in row.cuts if leader in cut for other in cut if other != leader}
    for group in row.groups if not row.cuts else ():
        lost.update(group if leader not in group else ())
    return 2 * (len(nodes) - len(lost.intersection(nodes))) <= len(nodes)


def _first_between(times: list[int], after_ns: int, until_ns: int) -> int | None:
    return min((time for time in times if after_ns < time <= until_ns), default=None)


def _longest(found: list[Lasted]) -> list[Value]:
    """Return the one value of such a figure."""
    if not found:
        return []
    each: list[dict[str, Any]] = [
        {"fault": one.occurrence.row.name, "occurrence": one.occurrence.row.occurrence, "seconds": one.time_ns / 1e9}
        | ({"at_least": True} if one.at_least else {})
        for one in found
    ]
    longest = max(found, key=lambda one: (one.time_ns, one.at_least))
    extra: dict[str, Any] = {"each": each} | ({"at_least": True} if longest.at_least else {})
    return [Value(longest.time_ns / 1e9, len(found), extra=extra)]
