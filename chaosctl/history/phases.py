"""The phases of a run and the sides of its partitions, from the times at which faults were really active.

    fault active            ▓▓▓▓▓▓       ▓▓▓▓▓▓
    phase          before   faults after faults after
    all          |---------- duration -----------|  grace period

A partition has sides if it splits the nodes into two or more groups. A side with more than half of the nodes is the
majority, and every other side is a minority.
"""

from bisect import bisect_right
from collections.abc import Iterable
from itertools import pairwise
from operator import itemgetter

import msgspec

from chaosctl.history.events import last_event_ns
from chaosctl.history.recording import Recording
from chaosctl.history.records import FaultRow

ALL = "all"
BEFORE = "before"
FAULTS = "faults"
AFTER = "after"
MAJORITY = "majority"
MINORITY = "minority"

Span = tuple[int, int]
"""Start and end in nanoseconds of the run. The end is not included."""


class Occurrence(msgspec.Struct, frozen=True):
    """One application of a fault, until the fault or the run ended."""

    row: FaultRow
    start_ns: int
    end_ns: int


class Side(msgspec.Struct, frozen=True):
    """One group of a partition, for as long as exactly these nodes could reach each other."""

    nodes: frozenset[str]
    is_majority: bool
    start_ns: int
    end_ns: int

    @property
    def name(self) -> str:
        return MAJORITY if self.is_majority else MINORITY


class Phases(msgspec.Struct, frozen=True):
    """Maps a time to its phase, and a node to its side of a partition."""

    duration_ns: int
    """End of the experiment's `duration`."""
    end_ns: int
    """End of the grace period."""
    occurrences: tuple[Occurrence, ...]
    fault_spans: tuple[Span, ...]
    """When at least one fault was active, in order. A fault that takes no time has an empty span."""
    sides: tuple[Side, ...]
    are_nodes_peers: bool
    """False for an application: a majority of its services means nothing."""

    @classmethod
    def of(cls, recording: Recording) -> "Phases":
        """Return the phases of a recording. An incomplete recording ends with its last row."""
        end_ns = end_of(recording)
        faults = occurrences(recording, end_ns)
        partitions = [fault for fault in faults if len(fault.row.groups) > 1]
        return cls(
            duration_ns=min(recording.info.load_end_ns or end_ns, end_ns),
            end_ns=end_ns,
            occurrences=tuple(faults),
            fault_spans=tuple(merged((fault.start_ns, fault.end_ns) for fault in faults)),
            sides=tuple(_sides(recording.info.nodes, partitions)),
            are_nodes_peers=recording.info.workload != "application",
        )

    @property
    def faults_start_ns(self) -> int | None:
        """When the first fault started; None without faults."""
        return self.fault_spans[0][0] if self.fault_spans else None

    @property
    def faults_end_ns(self) -> int | None:
        """When the last fault ended; None without faults."""
        return self.fault_spans[-1][1] if self.fault_spans else None

    def phase(self, time_ns: int) -> str:
        """Return before, faults or after. A run without faults is "before" throughout."""
        started = bisect_right(self.fault_spans, time_ns, key=itemgetter(0))
        if not started:
            return BEFORE
        _, fault_end_ns = self.fault_spans[started - 1]
        return FAULTS if time_ns < fault_end_ns else AFTER

    def spans(self, phase: str) -> list[Span]:
        """Return the times of a phase in order; none if the run has no such phase."""
        starts = [*(start_ns for start_ns, _ in self.fault_spans), self.end_ns]
        spans = {
            ALL: [(0, self.duration_ns)],
            BEFORE: [(0, starts[0])],
            FAULTS: list(self.fault_spans),
            AFTER: [(end_ns, next_ns) for (_, end_ns), next_ns in zip(self.fault_spans, starts[1:], strict=True)],
        }
        return [(start_ns, end_ns) for start_ns, end_ns in spans[phase] if start_ns < end_ns]

    @property
    def named_sides(self) -> tuple[str, ...]:
        """Majority and minority if the run had both. Otherwise no side differs from the whole."""
        has_both = {side.name for side in self.sides} == {MAJORITY, MINORITY}
        return (MAJORITY, MINORITY) if has_both and self.are_nodes_peers else ()

    def side(self, node: str, time_ns: int) -> str | None:
        """Return majority or minority, or None if no partition had sides at that time."""
        for side in self.sides:
            if side.start_ns <= time_ns < side.end_ns and node in side.nodes:
                return side.name
        return None


def occurrences(recording: Recording, end_ns: int) -> list[Occurrence]:
    """Return every fault that was applied, in order. One without a recorded end lasts until `end_ns`."""
    ended = {row.occurrence: row.time for row in recording.faults if row.phase == "healed"}
    applied = [row for row in recording.faults if row.phase == "applied"]
    return [Occurrence(row, row.time, max(row.time, ended.get(row.occurrence, end_ns))) for row in applied]


def end_of(recording: Recording) -> int:
    """Return when the grace period ended (ns), or the time of the last row if the recording is incomplete."""
    planned_ns = recording.info.end_ns
    if recording.complete and planned_ns > 0:
        return planned_ns
    files = (recording.operations, recording.faults)
    last_ns = max([last_event_ns(recording), *(rows[-1].time for rows in files if rows)])
    return min(planned_ns, last_ns) if planned_ns > 0 else max(last_ns, 0)


def merged(spans: Iterable[Span]) -> list[Span]:
    """Return the spans in order, with those that overlap or touch joined."""
    joined: list[Span] = []
    for start_ns, end_ns in sorted(spans):
        if joined:
            last_start_ns, last_end_ns = joined[-1]
            if start_ns <= last_end_ns:
                joined[-1] = (last_start_ns, max(last_end_ns, end_ns))
                continue
        joined.append((start_ns, end_ns))
    return joined


def _sides(nodes: tuple[str, ...], partitions: list[Occurrence]) -> list[Side]:
    """Return the sides in order. Where partitions overlap, a side is a group that none of them splits."""
    edges = sorted({time for fault in partitions for time in (fault.start_ns, fault.end_ns)})
    spans: dict[frozenset[str], list[Span]] = {}
    for start_ns, end_ns in pairwise(edges):
        active = [fault.row.groups for fault in partitions if fault.start_ns <= start_ns and end_ns <= fault.end_ns]
        if not active:
            continue
        for node in nodes:
            spans.setdefault(_reachable(node, nodes, active), []).append((start_ns, end_ns))

    sides = []
    for group, group_spans in spans.items():
        is_majority = 2 * len(group) > len(nodes)
        sides += [Side(group, is_majority, start_ns, end_ns) for start_ns, end_ns in merged(group_spans)]
    return sorted(sides, key=lambda side: (side.start_ns, sorted(side.nodes)))


def _reachable(node: str, nodes: tuple[str, ...], partitions: list[list[list[str]]]) -> frozenset[str]:
    """Return the nodes that are in one group with this one in every partition."""
    reached = frozenset(nodes)
    for groups in partitions:
        own_group = next((group for group in groups if node in group), [node])
        reached = reached.intersection(own_group)
    return reached
