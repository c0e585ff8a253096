"""The phases of a run and the sides of its partitions, from the times at which faults were really active.

    fault active            ▓▓▓▓▓▓       ▓▓▓▓▓▓
    phase          before   faults after faults after
    all          |---------- duration -----------|  grace period

Metrics are reported for each phase and side. `duration` is the time in which the experiment injects its faults. The
grace period follows it. Between the two comes the *repair*: chaosctl ends the faults that the file has not ended.

A partition has sides if it splits the nodes into two or more groups. `quorums.py` says which side is the majority,
and every other side is a minority.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import chain, pairwise
from operator import attrgetter, itemgetter
from typing import Final, Literal

import msgspec

from chaosctl.analysis.facts.consensus.quorums import quorum_at
from chaosctl.analysis.facts.run.fault_commands import NO_COMMANDS, FaultCommands, commands_by_occurrence
from chaosctl.analysis.facts.run.shutdowns import late_exits_ns
from chaosctl.faults.row import FaultRow
from chaosctl.recording.events import last_event_ns
from chaosctl.recording.recording import Recording
from chaosctl.recording.spans import Span, clip_span, merge_spans, overlapping_spans, subtract_spans
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME

PhaseName = Literal["all", "before", "faults", "after"]
ALL: Final = "all"
BEFORE: Final = "before"
FAULTS: Final = "faults"
AFTER: Final = "after"

SideName = Literal["majority", "minority"]
MAJORITY: Final = "majority"
MINORITY: Final = "minority"


class FaultPeriod(msgspec.Struct, frozen=True):
    """One application of a fault, until the fault or the run ended."""

    row: FaultRow
    start_ns: int
    end_ns: int
    is_cut_short: bool = False
    """Whether the fault had an effect, and was still active when the repair at the end of `duration` ended it."""
    touched: int = 0
    """How many messages or nodes it has affected; 0 if its end was not recorded."""
    killed_ns: int = END_OF_TIME
    """For a stall: when its node crashed, if that happened before it was over."""
    commands: FaultCommands = NO_COMMANDS

    @property
    def certain_span(self) -> Span:
        """When it was certainly in force. That is the whole period, except while its own commands ran."""
        return self.commands.certain_part((self.start_ns, self.end_ns))

    @property
    def was_killed(self) -> bool:
        return self.killed_ns != END_OF_TIME

    @property
    def release_ns(self) -> int:
        """When it really ended. A stall outlasts the repair unless its node crashes, and a pause may resume early."""
        if self.row.stall_ns:
            return min(self.start_ns + self.row.stall_ns, self.killed_ns)
        return min(self.end_ns, self.row.resume_ns)


class Side(msgspec.Struct, frozen=True):
    """One group of a partition, for as long as exactly these nodes could reach each other."""

    nodes: frozenset[str]
    is_majority: bool
    start_ns: int
    end_ns: int
    client_regions: frozenset[str] = frozenset()
    """The regions on this side that have clients, but no serving node."""

    @property
    def span(self) -> Span:
        return self.start_ns, self.end_ns

    @property
    def homes(self) -> frozenset[str]:
        """The homes of the clients on this side. A client's home is its node, or its region if no node serves there."""
        return self.nodes | self.client_regions

    @property
    def name(self) -> SideName:
        """What thresholds call this side."""
        return MAJORITY if self.is_majority else MINORITY


class Phases(msgspec.Struct, frozen=True):
    """Maps a time to its phase, and a node to its side of a partition."""

    duration_ns: int
    """End of the experiment's `duration`."""
    end_ns: int
    """End of the grace period."""
    repair_ns: int | None
    """When chaosctl ended the faults that were still active; None if there were none."""
    faults: tuple[FaultPeriod, ...]
    faults_by_scheduled_ns: dict[int, list[FaultPeriod]]
    fault_spans: tuple[Span, ...]
    """When at least one fault was active, in order. A fault that takes no time has an empty span."""
    uncertain_spans: tuple[Span, ...]
    """The parts of `fault_spans` in which no fault was certainly in force, because its commands were running."""
    sides: tuple[Side, ...]
    """The sides of all partitions, in the order of their start."""
    sides_by_node: dict[str, list[Side]]
    """The sides that a node was on, one after another."""
    are_nodes_peers: bool
    """Whether the nodes are replicas of one system.

    The nodes of an application are different services instead, so a majority of them means nothing.
    """

    @classmethod
    def of(cls, recording: Recording) -> "Phases":
        """Return the phases of a recording. An incomplete recording ends with its last row."""
        end_ns = end_of_run_ns(recording)
        faults = fault_periods(recording, end_ns)
        partitions = [fault for fault in faults if len(fault.row.groups) > 1]
        sides = _sides_of(recording, partitions)
        homes = (*recording.info.nodes, *recording.info.regions)
        planned_duration_ns = recording.info.load_end_ns or end_ns
        repairs_ns = [min(fault.end_ns, end_ns) for fault in faults if fault.is_cut_short]
        fault_spans = merge_spans((fault.start_ns, fault.end_ns) for fault in faults)
        return cls(
            duration_ns=min(planned_duration_ns, end_ns),  # An interrupted run may end earlier.
            end_ns=end_ns,
            repair_ns=min(repairs_ns, default=None),
            faults=tuple(faults),
            faults_by_scheduled_ns=grouped(faults, attrgetter("row.scheduled_ns")),
            fault_spans=tuple(fault_spans),
            uncertain_spans=tuple(_uncertain_spans(fault_spans, faults)),
            sides=tuple(sides),
            sides_by_node={home: [side for side in sides if home in side.homes] for home in homes},
            are_nodes_peers=recording.info.data_type != "application",
        )

    @property
    def faults_start_ns(self) -> int | None:
        """When the first fault started; None without faults."""
        if not self.fault_spans:
            return None
        start_ns, _ = self.fault_spans[0]
        return start_ns

    @property
    def faults_end_ns(self) -> int | None:
        """When the last fault ended; None without faults."""
        if not self.fault_spans:
            return None
        _, end_ns = self.fault_spans[-1]
        return end_ns

    def faults_begun_within(self, since_ns: int, until_ns: int) -> list[FaultPeriod]:
        """Return the faults that began at or between these times, and those that were scheduled together with them.

        On processes, faults that are scheduled for the same time begin a few milliseconds apart. Their order is only
        that of the file, so it must not decide which of them is blamed.
        """
        first = bisect_left(self.faults, since_ns, key=attrgetter("start_ns"))
        stop = bisect_right(self.faults, until_ns, key=attrgetter("start_ns"))
        times_ns = dict.fromkeys(fault.row.scheduled_ns for fault in self.faults[first:stop])
        simultaneous = chain.from_iterable(self.faults_by_scheduled_ns[time_ns] for time_ns in times_ns)
        return sorted(simultaneous, key=attrgetter("start_ns"))

    def phase_at(self, time_ns: int) -> PhaseName:
        """Return the phase that a time lies in. A run without faults is "before" throughout."""
        started_count = bisect_right(self.fault_spans, time_ns, key=itemgetter(0))
        if not started_count:
            return BEFORE
        _, fault_end_ns = self.fault_spans[started_count - 1]
        return FAULTS if time_ns < fault_end_ns else AFTER

    def is_uncertain(self, start_ns: int, end_ns: int) -> bool:
        """Return whether a command ran at the first time, and no fault was certainly in force until the second.

        A success in such a time counts for no phase but "all", because it may or may not have met the fault.
        """
        if not self.uncertain_spans or not overlapping_spans(self.uncertain_spans, (start_ns, start_ns + 1)):
            return False
        span = start_ns, end_ns + 1
        return clip_span(span, self.fault_spans) == clip_span(span, self.uncertain_spans)

    def spans(self, phase: str) -> list[Span]:
        """Return the times of a phase in order; none if the run has no such phase."""
        # Each time without faults ends with the start of the next fault, and the last one with the run.
        calm_ends_ns = [start_ns for start_ns, _ in self.fault_spans] + [self.end_ns]
        fault_ends_ns = [end_ns for _, end_ns in self.fault_spans]
        spans_by_phase = {
            ALL: [(0, self.duration_ns)],
            BEFORE: [(0, calm_ends_ns[0])],
            FAULTS: list(self.fault_spans),
            AFTER: list(zip(fault_ends_ns, calm_ends_ns[1:], strict=True)),
        }
        return [(start_ns, end_ns) for start_ns, end_ns in spans_by_phase[phase] if start_ns < end_ns]

    def possible_spans(self, phase: str) -> list[Span]:
        """Return the `spans` of a phase if each `end` command took effect at its launch, which extends "after"."""
        if phase != AFTER:
            return self.spans(phase)
        launches_ns = {end_ns: start_ns for start_ns, end_ns in self.uncertain_spans}
        return [(launches_ns.get(start_ns, start_ns), end_ns) for start_ns, end_ns in self.spans(AFTER)]

    def cut_off_by_repair(self, spans: Sequence[Span], phase: str = ALL) -> list[Span]:
        """Return the waits that might never have ended if chaosctl had not repaired the faults.

        `spans` are waits of one kind, such as the outages of a run. If a wait ended only because of the repair, its
        measured length is just a lower bound.

        A wait counts as cut off if it was still open at the repair. But ordinary short waits are open at that moment
        too. So the wait must also be longer than every wait that began after the start of the last fault and ended
        before the repair:

            fault    [----------------------) repair
            waits      [--)  [---)        [--)      ordinary: an earlier wait was longer, and ended by itself
            waits      [--)  [---------------)      cut off

        For the phases "before" and "after" the result is empty, because the parts of a wait in those phases are exact.
        """
        repair_ns = self.repair_ns
        if repair_ns is None or phase not in (ALL, FAULTS):
            return []
        since_ns = self.faults[-1].start_ns
        ordinary_lengths_ns = (end - start for start, end in spans if since_ns <= start and end < repair_ns)
        longest_ordinary_ns = max(ordinary_lengths_ns, default=0)
        open_at_repair = [(start, end) for start, end in spans if start < repair_ns <= end]
        return [(start, end) for start, end in open_at_repair if end - start > longest_ordinary_ns]

    @property
    def named_sides(self) -> tuple[str, ...]:
        """The sides that get metrics of their own: both majority and minority, or none.

        If every side is a minority, as in a split of 2 and 2, the minority's metrics would cover all nodes anyway.
        """
        has_both = {side.name for side in self.sides} == {MAJORITY, MINORITY}
        return (MAJORITY, MINORITY) if has_both and self.are_nodes_peers else ()

    def side_at(self, node: str, time_ns: int) -> SideName | None:
        """Return the name of a node's side, or None if no partition had sides at that time."""
        side = self.side_of(node, time_ns)
        return side.name if side else None

    def side_of(self, node: str, time_ns: int) -> Side | None:
        sides = self.sides_by_node.get(node, [])
        started_count = bisect_right(sides, time_ns, key=attrgetter("start_ns"))
        if not started_count:
            return None
        latest = sides[started_count - 1]
        return latest if time_ns < latest.end_ns else None


def side_label(side: str) -> str:
    """Return what reports call a side, such as "majority side"."""
    return f"{side} side"


def fault_periods(recording: Recording, end_ns: int) -> list[FaultPeriod]:
    """Return every fault that was applied, in order. One that was not undone lasts until `end_ns`."""
    healed_ns = {
        row.occurrence: _undone_ns(recording, row, end_ns) for row in recording.faults if row.phase == "healed"
    }
    cut_short = {row.occurrence for row in recording.faults if row.is_cut_short and row.touched}
    touched = {row.occurrence: row.touched for row in recording.faults if row.phase == "healed"}
    periods = []
    for row in recording.faults:
        if row.phase == "applied":
            commands = commands_by_occurrence(recording).get(row.occurrence, NO_COMMANDS)
            until_ns = end_ns if commands.failed_ends else healed_ns.get(row.occurrence, end_ns)
            period = FaultPeriod(
                row,
                start_ns=row.time,
                end_ns=max(row.time, until_ns),
                is_cut_short=row.occurrence in cut_short,
                touched=touched.get(row.occurrence, 0),
                commands=commands,
            )
            periods.append(period)
    return _with_kills(periods)


def _undone_ns(recording: Recording, healed: FaultRow, end_ns: int) -> int:
    """Return when a fault was over. A graceful shutdown lasts until its last node has exited, and so can restart."""
    last_exit_ns = max(late_exits_ns(recording, healed).values(), default=healed.time)
    return max(healed.time, end_ns) if last_exit_ns == END_OF_TIME else last_exit_ns


def _uncertain_spans(fault_spans: Sequence[Span], faults: Sequence[FaultPeriod]) -> Iterator[Span]:
    if all(fault.commands is NO_COMMANDS for fault in faults):
        return
    certain_spans = merge_spans(fault.certain_span for fault in faults)
    for span in fault_spans:
        yield from subtract_spans(span, overlapping_spans(certain_spans, span))


def _with_kills(periods: list[FaultPeriod]) -> list[FaultPeriod]:
    """Return these periods, each stall with its `killed_ns`."""
    result = list(periods)
    stalls_by_node: defaultdict[str, list[int]] = defaultdict(list)  # The positions of those since its last crash.
    for position, period in enumerate(periods):
        for node in period.row.targets:
            if period.row.stall_ns:
                stalls_by_node[node].append(position)
            elif period.row.is_crash_start:
                for stall in stalls_by_node.pop(node, ()):
                    if period.start_ns < periods[stall].release_ns:
                        result[stall] = msgspec.structs.replace(periods[stall], killed_ns=period.start_ns)
    return result


def end_of_run_ns(recording: Recording) -> int:
    """Return when the grace period ended (ns), or the time of the last row if the recording is incomplete."""
    planned_ns = recording.info.end_ns  # It is 0 if the end is not known.
    if recording.complete and planned_ns > 0:
        return planned_ns

    last_ns = last_event_ns(recording)
    for rows in (recording.operations, recording.faults):
        if rows:
            last_ns = max(last_ns, rows[-1].time)
    return min(planned_ns, last_ns) if planned_ns > 0 else max(last_ns, 0)


def _sides_of(recording: Recording, partitions: list[FaultPeriod]) -> list[Side]:
    """Return the sides in order of time.

    While several partitions are active, a side is a group that none of them splits. For example, `a b | c d` and
    `a | b c d` together give the sides `a`, `b` and `c d`.
    """
    nodes = recording.info.nodes
    regions = recording.info.regions
    # Cut the run wherever a partition starts or ends. Within each of these spans, the same partitions are active.
    edges = sorted({time for fault in partitions for time in (fault.start_ns, fault.end_ns)})
    partitions_by_span: defaultdict[Span, list[FaultPeriod]] = defaultdict(list)
    for fault in partitions:
        own_edges = edges[bisect_left(edges, fault.start_ns) : bisect_right(edges, fault.end_ns)]
        for span in pairwise(own_edges):
            partitions_by_span[span].append(fault)

    # Find the groups of each span. A key is (the nodes of a group, the regions whose clients are on its side).
    spans_by_group: dict[tuple[frozenset[str], frozenset[str]], list[Span]] = {}
    for span, active_partitions in partitions_by_span.items():
        cuts = {(source, dest) for fault in active_partitions for source, dest in fault.row.cuts}
        # A region that has clients but no serving node appears in the cuts under its own name, like a node. Its clients
        # are on the side of the nodes that they can still reach.
        affected_regions = {source for source, _ in cuts}.intersection(regions)
        for node in nodes:
            group = _reachable_nodes(node, nodes, active_partitions)
            blocked_regions = {region for region in affected_regions if (region, node) in cuts}
            client_regions = frozenset(affected_regions - blocked_regions)
            spans_by_group.setdefault((group, client_regions), []).append(span)

    sides = []
    for (group, client_regions), group_spans in spans_by_group.items():
        for start_ns, end_ns in merge_spans(group_spans):
            is_majority = quorum_at(recording, start_ns).is_met_by(group)
            sides.append(Side(group, is_majority, start_ns, end_ns, client_regions))
    return sorted(sides, key=lambda side: (side.start_ns, sorted(side.nodes)))


def _reachable_nodes(node: str, nodes: tuple[str, ...], partitions: list[FaultPeriod]) -> frozenset[str]:
    """Return the nodes that are in one group with this one in every partition."""
    reachable = frozenset(nodes)
    for partition in partitions:
        own_group = next((group for group in partition.row.groups if node in group), [node])
        reachable = reachable.intersection(own_group)
    return reachable
