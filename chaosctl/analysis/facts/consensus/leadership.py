"""Which nodes considered themselves the leader, and when.

A node is the leader from the event in which it announces this until it steps down or its process exits. Each system has
its own name for that event (`RunInfo.leader_event`). These are the nodes' own views, so there may be several leaders at
once.

Such an event is a *claim*. If n1 claims at 1 s, n2 claims at 3 s, and n1 steps down at 4 s, then `leader_changes` gives
the claims of {}, {n1}, {n1, n2} and {n2}. `terms_of` turns these into two terms, which overlap for a second.

A real program reports nothing, so chaosctl *polls* it. Each change then happened at some time since the previous poll,
and its event has the length of that interval as `within_ns`.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

import msgspec

from chaosctl.analysis.facts.consensus.named_leaders import named_leaders
from chaosctl.analysis.facts.run.node_lifetimes import unpaused_spans
from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases, end_of_run_ns, fault_periods
from chaosctl.node.event import LEADER_ANSWER, LEADER_CONFIRMED, LEADER_SILENT
from chaosctl.node.messages import RUNNER
from chaosctl.recording.event_types import RecordedEvent
from chaosctl.recording.event_types.consensus import LeaderClaim, LeaderSeen
from chaosctl.recording.event_types.runner import RunnerEvent
from chaosctl.recording.events import EventName, event_rows, node_events
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.recording.records import EventRow
from chaosctl.recording.spans import merge_spans
from chaosctl.support.units import END_OF_TIME


@dataclass
class LeaderTerm:
    """One node's time as the leader of one term."""

    node: str
    term: int
    start_ns: int
    end_ns: int
    is_over: bool = False
    """False if the node was still the leader when the run ended."""

    @property
    def is_empty(self) -> bool:
        """Whether the term ended in the instant in which it began, so that the node never acted as the leader."""
        return self.is_over and self.start_ns == self.end_ns

    @property
    def claimed_until_ns(self) -> int:
        """When the node gave up its claim. Unlike `end_ns`, this covers the final reads, which follow the run's end."""
        return self.end_ns if self.is_over else END_OF_TIME


class Overlap(NamedTuple):
    """An interval in which several nodes claimed to be leader. `nodes` is in the order of their claims."""

    start_ns: int
    end_ns: int
    nodes: tuple[str, ...]


class LeaderFailure(NamedTuple):
    """A fault with `until = "failover"`, the term that it targeted, and the first term of another node during it."""

    fault: FaultPeriod
    old_term: LeaderTerm
    successor: LeaderTerm | None


class LeaderCount(NamedTuple):
    """The number of leaders throughout an interval."""

    start_ns: int
    end_ns: int
    leaders: int


class LeaderChange(msgspec.Struct, frozen=True):
    """Each node's view of the leader, from `time_ns` until the next change."""

    time_ns: int
    claims: dict[str, LeaderClaim | LeaderSeen]
    """For each node that knows a leader, the event in which it said so."""

    def leader_of(self, node: str) -> str | None:
        """Return the leader according to this node, or None if it knows none."""
        claim = self.claims.get(node)
        if claim is None:
            return None
        return claim.leader if isinstance(claim, LeaderSeen) else node


@cached_per_recording
def terms_of(recording: Recording) -> list[LeaderTerm]:
    """Return the terms of all leaders in order of their start; an empty list if the system has no leader."""
    end_ns = end_of_run_ns(recording)
    terms: list[LeaderTerm] = []
    open_terms: dict[str, LeaderTerm] = {}
    for before, after in pairwise(leader_changes(recording)):
        # A claim that is gone ends a term, and a new claim begins one. An unchanged claim is the same object in both.
        for node, claim in before.claims.items():
            if after.claims.get(node) is not claim:
                open_terms[node].end_ns = after.time_ns
                open_terms[node].is_over = True
        for node, claim in after.claims.items():
            if before.claims.get(node) is not claim:
                open_terms[node] = LeaderTerm(node, claim.term, start_ns=claim.time, end_ns=end_ns)
                terms.append(open_terms[node])
    return terms


def successor_terms(recording: Recording) -> list[LeaderTerm]:
    """Return the terms with which the leadership moved to another node."""
    terms = [term for term in terms_of(recording) if not term.is_empty]
    return [new for old, new in pairwise(terms) if new.node != old.node]


@cached_per_recording
def deposing_occurrences(recording: Recording) -> set[int]:
    """Return the faults that have deposed a leader: they were aimed at it, and another node took over meanwhile."""
    terms = [term for term in terms_of(recording) if not term.is_empty]
    occurrences = set()
    for fault in Phases.of(recording).faults:
        earlier_count = bisect_left(terms, fault.start_ns, key=attrgetter("start_ns"))
        if 0 < earlier_count < len(terms):
            old, new = terms[earlier_count - 1], terms[earlier_count]
            if old.node in fault.row.targets and new.node != old.node and new.start_ns <= fault.end_ns:
                occurrences.add(fault.row.occurrence)
    return occurrences


@cached_per_recording
def leader_changes(recording: Recording) -> list[LeaderChange]:
    """Return every change of the set of leaders, in order. The first entry has no leader."""
    return _track_claims(recording, with_followers=False)


def view_changes(recording: Recording) -> list[LeaderChange]:
    """Like `leader_changes`, but also with the nodes that follow a leader."""
    return _track_claims(recording, with_followers=True)


def leader_sets_between(recording: Recording, start_ns: int, end_ns: int) -> list[Mapping[str, RecordedEvent]]:
    """Return the successive sets of leaders in a closed interval, each leader with the event that made it one."""
    changes = leader_changes(recording)
    earlier = [change for change in changes if change.time_ns <= start_ns]
    at_start = earlier[-1:]
    within = [change for change in changes if start_ns < change.time_ns <= end_ns]
    return [change.claims for change in at_start + within]


def known_until_ns(recording: Recording, term: LeaderTerm) -> int:
    """Return the last time a node was known to be leader: the end of its term, or when it went permanently silent.

    chaosctl polls a real server for its role. It records LEADER_SILENT when a leader stops responding, and
    LEADER_CONFIRMED when it responds as the leader again. A server that stays silent may have stepped down long ago.
    """
    until_ns = term.end_ns
    for row in node_events(recording, LEADER_SILENT, LEADER_CONFIRMED):
        if row.node == term.node and term.start_ns <= row.time < term.end_ns:
            until_ns = max(term.start_ns, row.time - _within_ns(row)) if row.event == LEADER_SILENT else term.end_ns
    return until_ns


def silent_since_ns(recording: Recording, term: LeaderTerm, time_ns: int) -> int | None:
    """Return when a poll of a leader failed, if it answered none after it that was sent by `time_ns`."""
    silent_ns = None
    for row in node_events(recording, LEADER_SILENT, LEADER_CONFIRMED):
        if row.node == term.node and term.start_ns <= row.time and row.time - _within_ns(row) <= time_ns:
            silent_ns = row.time if row.event == LEADER_SILENT else None
    return silent_ns


def silent_nodes_at(recording: Recording, time_ns: int) -> set[str]:
    """Return the nodes that had not responded to their last poll at this time."""
    polls = node_events(recording, LEADER_SILENT, LEADER_CONFIRMED)
    last_events = {row.node: row.event for row in polls if row.time <= time_ns}
    return {node for node, event in last_events.items() if event == LEADER_SILENT}


def polling_precision_ns(recording: Recording) -> int:
    """Return the maximum delay in observing the start of a term; 0 if the nodes reported it themselves."""
    return max(polling_delays_ns(recording).values(), default=0)


def polling_delays_ns(recording: Recording) -> dict[int, int]:
    """Return for the recorded start of each term how much earlier it may really have been."""
    return {row.time: _within_ns(row) for row in node_events(recording, recording.info.leader_event or "")}


def overlaps_of(recording: Recording, *, with_silent: bool = False, only_running: bool = False) -> list[Overlap]:
    """Return the intervals with several leaders, from time 0 on. `with_silent` also counts unresponsive leaders.

    A polled node does not count as a leader while it is paused, and with `only_running` no node does. An overlap does
    not count if the polling alone can explain it: after a clean handover, the new leader may well be polled before the
    old one.
    """
    end_ns = end_of_run_ns(recording)
    terms = terms_of(recording)
    if not with_silent:
        terms = [replace(term, end_ns=known_until_ns(recording, term)) for term in terms]
    if only_running or polling_precision_ns(recording):
        terms = [part for term in terms for part in _without_pauses(recording, term)]

    lateness_ns = {row.time: _within_ns(row) for row in node_events(recording, recording.info.stepped_down_event or "")}
    counts = leader_counts_between(terms, 0, end_ns)
    overlaps = []
    for start, end in merge_spans((count.start_ns, count.end_ns) for count in counts if count.leaders > 1):
        if end - start > lateness_ns.get(end, 0):
            nodes = dict.fromkeys(term.node for term in terms if term.start_ns < end and start < term.end_ns)
            overlaps.append(Overlap(start, end, tuple(nodes)))
    return overlaps


def leader_failures(recording: Recording) -> list[LeaderFailure]:
    """Return the outcome of each fault that was meant to last until a failover."""
    terms = terms_of(recording)
    failures = []
    for fault in fault_periods(recording, end_of_run_ns(recording)):
        is_aimed_at_leader = fault.row.fault.is_failover() and not fault.row.fault.when  # A trial targets a message.
        if is_aimed_at_leader and (old_term := leader_at(terms, fault.start_ns)):
            during = (term for term in terms if fault.start_ns < term.end_ns and term.start_ns <= fault.end_ns)
            successor = next((term for term in during if term.node != old_term.node), None)
            failures.append(LeaderFailure(fault, old_term, successor))
    return failures


def leader_at(terms: list[LeaderTerm], time_ns: int) -> LeaderTerm | None:
    """Return the highest term that includes this time; of equal terms, the one that started last."""
    active_terms = [term for term in terms if term.start_ns <= time_ns <= term.end_ns]
    return max(active_terms, key=attrgetter("term", "start_ns"), default=None)


def leader_counts_between(terms: list[LeaderTerm], start_ns: int, end_ns: int) -> list[LeaderCount]:
    """Split an interval at every change of leaders, and count the leaders in each part."""
    terms = [term for term in terms if term.start_ns <= end_ns and start_ns <= term.end_ns]
    edges = {start_ns, end_ns}
    for term in terms:
        edges.update(time for time in (term.start_ns, term.end_ns) if start_ns < time < end_ns)
    counts = []
    for start, end in pairwise(sorted(edges)):
        leaders = {term.node for term in terms if term.start_ns <= start and end <= term.end_ns}
        counts.append(LeaderCount(start, end, len(leaders)))
    return counts


def _within_ns(row: EventRow) -> int:
    within_ns = row.fields.get("within_ns")
    return within_ns if isinstance(within_ns, int) else 0


def _without_pauses(recording: Recording, term: LeaderTerm) -> Iterator[LeaderTerm]:
    """Yield the parts of a term in which its node was running."""
    for start_ns, end_ns in unpaused_spans(recording, term.node, (term.start_ns, term.end_ns)):
        yield replace(term, start_ns=start_ns, end_ns=end_ns)


def _track_claims(recording: Recording, *, with_followers: bool) -> list[LeaderChange]:
    """Return the current claims of all nodes after each change."""
    info = recording.info
    claim_types: dict[str, type[LeaderClaim | LeaderSeen]] = {}
    if info.leader_event:
        claim_types[info.leader_event] = LeaderClaim
    if with_followers:
        claim_types["leader_seen"] = LeaderSeen
    named = named_leaders(recording) if with_followers else {}
    names = [EventName(name) for name in (*claim_types, info.stepped_down_event, named and LEADER_ANSWER) if name]
    names += [EventName(name, from_runner=True) for name in ("killed", "exited")]

    changes = [LeaderChange(time_ns=-END_OF_TIME, claims={})]
    # The runner may still read a claim from a process that has exited. Such a claim does not count.
    ended_processes: set[tuple[str, int]] = set()  # As (node, number of restarts).
    for row in event_rows(recording, names):
        claims = changes[-1].claims
        is_claim = row.role != RUNNER and row.event in claim_types
        if claim := claim_types[row.event].from_row(row) if is_claim else named.get(row.id):
            if (row.node, row.incarnation) not in ended_processes:
                changes.append(LeaderChange(row.time, claims | {row.node: claim}))
            continue

        # The node has stepped down or names no leader, or the runner reports that its process has exited.
        if row.role == RUNNER:
            ended_processes.add((row.node, RunnerEvent.from_row(row).incarnation))
        if row.node in claims:
            other_claims = {node: claim for node, claim in claims.items() if node != row.node}
            changes.append(LeaderChange(row.time, other_claims))
    return changes
