"""The check `majority-goes-on`: a healthy majority must keep working while a fault lasts.

The check `progress` does not cover this, because it looks at the system only after all faults have ended.

    n1 is away   |──────────────────────────────────────|
    n2 and n3    |──── recovery_timeout ────|  by now they must have a leader

Nodes are *healthy* if no fault touches them or the links between them. A node is *away* if it is stopped, or wholly cut
off from the healthy majority. `history/majorities.py` has the details.

A *standstill* is a time in which a healthy majority did not work. The check looks for two kinds:

- In a service that elects a leader, the majority had no leader.
- In a *store*, a service that answers the operations of clients, the majority answered none while a minority was away.
  The code calls this kind an *absence*.

If the runner repeats a fault after a rest, only the repetition can fail the check. `first_tries` names the faults that
do not count for this reason.
"""

from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Timing
from chaosctl.analysis.checks.consensus.takeovers import POLLING_MARGIN_NS
from chaosctl.analysis.checks.needs import CompleteRun
from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.downtimes import downtimes_of, nodes_down_at
from chaosctl.analysis.history.event_types.runner import PastNetwork
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.leadership import terms_of
from chaosctl.analysis.history.majorities import FAULT_ONSET_NS, ClusterState
from chaosctl.analysis.history.phases import FaultPeriod, Phases
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import NOT_SENT
from chaosctl.analysis.history.steps import first_tries
from chaosctl.analysis.verdict.advice import longer_recovery_advice, not_applicable
from chaosctl.analysis.verdict.liveness import MIN_ELAPSED_SHARE, as_suspected, suspected_on_busy_machine
from chaosctl.analysis.verdict.machine import time_lost_ns
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Rank, most_severe, passed, violated
from chaosctl.faults.row import FaultRow
from chaosctl.faults.wording import name_nodes
from chaosctl.support.units import NS_PER_S

MIN_ATTEMPTS = 5
"""Clients must have sent at least this many operations in vain before we conclude that a store serves nothing."""

MIN_ABSENCE_NS = 2 * NS_PER_S
"""An absence counts only if it lasts this long, because any store needs some time to notice that a node is away."""


class MajorityGoesOn:
    """While a fault lasts, a healthy majority has a leader within `recovery_timeout`, and a store needs not all nodes.

    A service gets this check if three or more of its nodes know each other, unless it promises `no-failover`. Nodes are
    healthy if no fault touches them, their links to each other, or another service. A leader that is only slow, stalled
    or partly cut off demands no takeover. Nor is a leader demanded while a node can call elections, but cannot hear.

    A store fails if it serves nothing for `recovery_timeout` whichever node is away. If only one node stops it, as a
    fixed primary does, it passes, and the report names that single point of failure.

    An `adaptive` step in which the majority does not go on is repeated after a rest, and only that repetition counts.
    """

    rank = Rank.PROGRESS
    timing = Timing.TRUE_TIMES
    needs = ()

    def judge(self, recording: Recording) -> CheckResult:
        if not recording.info.service.peers:
            return not_applicable(recording, "This check needs a service with three or more peers that fail over.")
        if finding := most_severe([*_judge_election(recording), _judge_store(recording)]):
            # `PastNetwork` says that a node's connections did not go through chaosctl's network as expected. Then we
            # cannot be sure which links the faults have hit, and so whether the majority was healthy.
            is_unsure = events_of(recording, PastNetwork)
            return as_suspected(finding, "But the faults may have hit other links too.") if is_unsure else finding
        # A complete run is not among the `needs`, because a violation counts even if the run was interrupted later.
        if unknown := CompleteRun().unmet_in(recording):
            return unknown
        why = " ".join(single_points_of_failure(recording)) or "No healthy majority stood still for recovery_timeout."
        result = passed(why, faults=len(Phases.of(recording).faults))
        return replace(result, leaderless_ns=_longest_leaderless_first_try_ns(recording))


def single_points_of_failure(recording: Recording) -> Iterator[str]:
    """Yield a sentence for each node or group without which a store has served nothing for `recovery_timeout`."""
    timeout_ns = recording.info.timing.recovery_timeout_ns
    lasting = {each.nodes: each for each in _stopping_absences(recording) if each.length_ns >= timeout_ns}
    for nodes, absence in lasting.items():
        names = name_nodes(sorted(nodes))
        what = f"{names} is a single point of failure" if len(nodes) == 1 else f"The store cannot lose {names}"
        yield f"{what}: the others served nothing {absence.phrase}."


class _Standstill(NamedTuple):
    """A time in which a healthy majority did not go on."""

    nodes: frozenset[str]
    """For an election, the majority that had no leader. For a store, the nodes that were away."""
    start_ns: int
    end_ns: int
    fault: FaultPeriod

    @property
    def length_ns(self) -> int:
        return self.end_ns - self.start_ns

    @property
    def phrase(self) -> str:
        return f"for {self.length_ns / NS_PER_S:.1f} s during {self.fault.row.name}"

    def is_proven(self, recording: Recording) -> bool:
        """Return whether the standstill lasted for `recovery_timeout`, and a busy machine cannot explain it.

        The timeout is generous, so it is enough if the delays of the machine left the nodes MIN_ELAPSED_SHARE of it.
        """
        timeout_ns = recording.info.timing.recovery_timeout_ns
        undisturbed_ns = self.length_ns - time_lost_ns(recording, self.start_ns, self.end_ns)
        return self.length_ns >= timeout_ns and undisturbed_ns >= MIN_ELAPSED_SHARE * timeout_ns

    def evidence(self, text: str) -> Evidence:
        return Evidence(f"{text} {self.phrase}", time_ns=self.end_ns, faults=(self.fault.row.occurrence,))


# Elections.


def _judge_election(recording: Recording) -> Iterator[CheckResult]:
    """Yield a finding for each time in which a healthy majority lacked a leader for `recovery_timeout`.

    We search twice. In the first pass, a restarted node belongs to a majority only once it is ready. But many programs
    become ready only when they have a leader, so the second pass counts a node as soon as its process has started. Such
    a node may really still have been starting, so a finding of the second pass is only suspected.
    """
    if not recording.info.service.peers_elect:
        return
    timeout_ns = recording.info.timing.recovery_timeout_ns
    victories_ns = {term.start_ns for term in terms_of(recording)}
    for with_starting in (False, True):
        for standstill in _times_without_leader(recording, with_starting=with_starting):
            is_ended_by_leader = standstill.end_ns in victories_ns
            # chaosctl sees a new leader only at the next poll, so the election may have ended a little earlier.
            needed_ns = timeout_ns + POLLING_MARGIN_NS if is_ended_by_leader else timeout_ns
            if standstill.length_ns < needed_ns or standstill.fault.row.name in first_tries(recording):
                continue
            names = name_nodes(sorted(standstill.nodes))
            why = f"{names} were a healthy majority, but had no leader {standstill.phrase}."
            finding = violated(
                f"{why} {longer_recovery_advice(timeout_ns)}",
                standstill.evidence(f"{names} had no leader"),
            )
            finding = replace(finding, leaderless_ns=standstill.length_ns)
            if not with_starting:
                yield finding if standstill.is_proven(recording) else suspected_on_busy_machine(finding, recording)
                continue
            # The second pass adds only what the first cannot see: no leader came, and a node never became ready.
            last_moment_ns = standstill.end_ns - 1
            still_starting = standstill.nodes & nodes_down_at(recording, last_moment_ns)
            if still_starting and not is_ended_by_leader:
                yield as_suspected(finding, "One of them was not `ready` yet, so it may still have been starting.")


def _longest_leaderless_first_try_ns(recording: Recording) -> int:
    """Return the longest time without a leader during the first try of a fault that was later repeated.

    A first try cannot fail the check, but its time without a leader is still downtime.
    """
    repeated = first_tries(recording)
    if not (repeated and recording.info.service.peers_elect):
        return 0
    standstills = _times_without_leader(recording, with_starting=False)
    return max((each.length_ns for each in standstills if each.fault.row.name in repeated), default=0)


class _Interval(NamedTuple):
    """A time under faults in which no fault, term or downtime begins or ends."""

    start_ns: int
    end_ns: int
    latest_fault: FaultPeriod
    cluster: ClusterState
    leaders: set[str]
    last_leader: str

    def leaderless_majority(self, among: Collection[str]) -> frozenset[str]:
        """Return a healthy majority `among` these nodes that lacks a leader, or an empty set if there is none."""
        return self.cluster.without_leader(self.leaders, self.last_leader, among)


def _times_without_leader(recording: Recording, *, with_starting: bool) -> Iterator[_Standstill]:
    """Yield each time under faults in which one majority stayed healthy, and lacked a leader.

    `with_starting` counts a restarted node before it is ready, because many nodes are ready only with a leader.
    """
    current: _Standstill | None = None
    for interval in _intervals_under_faults(recording, with_starting=with_starting):
        if current and current.end_ns == interval.start_ns:
            # A standstill continues into the next interval only if enough of its own nodes are still a healthy
            # majority. A different majority needs its own time to elect a leader, so it begins a new standstill.
            remaining = interval.leaderless_majority(among=current.nodes)
            if remaining:
                current = current._replace(nodes=remaining, end_ns=interval.end_ns)
                continue
        if nodes := interval.leaderless_majority(among=recording.info.service.peers):
            if current:
                yield current
            current = _Standstill(nodes, interval.start_ns, interval.end_ns, interval.latest_fault)
    if current:
        yield current


def _intervals_under_faults(recording: Recording, *, with_starting: bool) -> Iterator[_Interval]:
    """Yield the intervals in order, from the first term of a leader on."""
    info = recording.info
    faults = Phases.of(recording).faults
    terms = terms_of(recording)
    edges_ns: set[int] = set()
    for fault in faults:
        edges_ns |= {fault.start_ns, fault.end_ns}
    for term in terms:
        edges_ns |= {term.start_ns, term.end_ns}
    downtimes = []
    for node, of_node in downtimes_of(recording).items():
        for downtime in of_node:
            back_ns = downtime.started_ns if with_starting else downtime.ready_ns
            downtimes.append((node, downtime.died_ns, back_ns))
            edges_ns |= {downtime.died_ns, back_ns}

    for start_ns, end_ns in pairwise(sorted(edges_ns)):
        active = [fault for fault in faults if fault.start_ns <= start_ns < fault.end_ns]
        begun = [term for term in terms if term.start_ns <= start_ns]
        if not (active and begun):
            continue
        down = {node for node, died_ns, back_ns in downtimes if died_ns <= start_ns < back_ns}
        ended = _rows_ended_by(faults, start_ns)
        yield _Interval(
            start_ns,
            end_ns,
            latest_fault=active[-1],
            cluster=ClusterState(info.nodes, info.service.peers, [fault.row for fault in active], ended, down),
            leaders={term.node for term in begun if start_ns < term.end_ns},
            last_leader=begun[-1].node,
        )


def _rows_ended_by(faults: Sequence[FaultPeriod], time_ns: int) -> list[FaultRow]:
    return [fault.row for fault in faults if fault.end_ns <= time_ns]


# Stores.


def _judge_store(recording: Recording) -> CheckResult | None:
    """Return a finding if the store needs all of its nodes: each was away once, and the others then served nothing.

    The finding is certain only if each absence lasted for `recovery_timeout`, because a fixed primary may wait a few
    seconds for a lost standby, and then go on.
    """
    info = recording.info
    absences = sorted(_stopping_absences(recording), key=lambda each: (each.is_proven(recording), each.length_ns))
    longest: dict[str, _Standstill] = {}
    # Keep the most convincing absence of each node. Later entries overwrite earlier ones, so the sort above makes a
    # proven absence win over an unproven one, and then a longer absence over a shorter one.
    for absence in absences:
        longest |= dict.fromkeys(absence.nodes, absence)
    if len(longest) < len(info.service.peers):
        return None
    cited = [each for each in sorted(absences, key=lambda each: each.start_ns) if each in longest.values()]
    finding = violated(
        f"Whichever node was away, the others served nothing: {', '.join(each.phrase for each in cited)}.",
        *(each.evidence(f"nothing was served without {name_nodes(sorted(each.nodes))}") for each in cited),
    )
    if any(each.length_ns < info.timing.recovery_timeout_ns for each in cited):
        timeout_s = info.timing.recovery_timeout_ns / NS_PER_S
        return as_suspected(finding, f"To see whether they go on, let each outlast recovery_timeout ({timeout_s:g} s).")
    is_proven = all(each.is_proven(recording) for each in cited)
    return finding if is_proven else suspected_on_busy_machine(finding, recording)


def _stopping_absences(recording: Recording) -> Iterator[_Standstill]:
    """Yield each time in which a minority was away, and clients asked the other nodes without getting any answer.

    A fault counts only if no other fault overlaps it.
    """
    info = recording.info
    if not info.service.peers:
        return
    faults = Phases.of(recording).faults
    for fault in faults:
        start_ns, end_ns = fault.start_ns, fault.end_ns
        is_alone = sum(each.start_ns < end_ns and start_ns < each.end_ns for each in faults) == 1
        if not is_alone or end_ns - start_ns < MIN_ABSENCE_NS or fault.row.name in first_tries(recording):
            continue

        in_effect_ns = start_ns + FAULT_ONSET_NS
        down = nodes_down_at(recording, in_effect_ns)
        ended = _rows_ended_by(faults, start_ns)
        away = ClusterState(info.nodes, info.service.peers, [fault.row], ended, down).absent_minority()
        if not away:
            continue

        others = set(info.service.peers) - away
        attempts = _calls_sent_to(recording, others, in_effect_ns, end_ns)
        # A client may have failed over to a node that is away, or got its answer after the fault. Neither counts.
        has_served = any(call.is_answered and call.node in others and call.ended_ns <= end_ns for call in attempts)
        if len(attempts) >= MIN_ATTEMPTS and not has_served:
            asked_until_ns = min(end_ns, max(call.ended_ns for call in attempts))
            yield _Standstill(away, start_ns, asked_until_ns, fault)


def _calls_sent_to(recording: Recording, nodes: set[str], start_ns: int, end_ns: int) -> list[Call]:
    """Return the calls that began between these times, and went to any of the nodes."""
    begun = [call for call in calls_of(recording) if start_ns <= call.invoked.time < end_ns]
    return [call for call in begun if call.nodes & nodes and call.error != NOT_SENT]
