"""The rules of elections and leases, checked against the votes and terms that nodes report.

Elections follow D. Ongaro, "Consensus: Bridging Theory and Practice" (2014), sections 3.2 to 3.4. Leases follow
C. Gray and D. Cheriton, "Leases" (1989); a grant counts as a vote, and a fencing token as a term.

A *term* numbers an election. Any two majorities share a voter, so one vote per node and term allows only one leader:

    term 4    n2 votes for n1    n1 leads with the votes of n1 and n2
              n2 restarts, and forgets its vote
    term 4    n2 votes for n3    violation: n3 can lead the same term

A *lease* is leadership for a limited time. Its *fencing token* is a number that grows with each new holder.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import ClassVar

from chaosctl.checkers.check import event_evidence, hosts_of
from chaosctl.history.event_types.elections import (
    BecameCandidate,
    BecameLeader,
    Granted,
    LeaderSeen,
    LeaseAcquired,
    LeaseRenewed,
    SteppedDown,
    TermEvent,
    Voted,
)
from chaosctl.history.event_types.runner import Exited, Killed
from chaosctl.history.events import by_node, events_of, incarnation_of
from chaosctl.history.recording import Recording
from chaosctl.verdict.liveness import suspected_on_busy_machine
from chaosctl.verdict.machine import lost_ns
from chaosctl.verdict.result import CheckResult, Evidence, passed, violated


class ElectionSafety:
    """At most one node leads in each term."""

    needs: ClassVar[tuple[str, ...]] = ("events:became_leader",)

    def judge(self, recording: Recording) -> CheckResult:
        claims: list[BecameLeader | LeaderSeen] = events_of(recording, BecameLeader, LeaderSeen)
        by_term: dict[int, BecameLeader | LeaderSeen] = {}
        for claim in claims:
            first = by_term.setdefault(claim.term, claim)
            if first.leader != claim.leader:
                why = f"{first.leader} and {claim.leader} both became leader of term {claim.term}."
                return violated(why, _claim_evidence(first), _claim_evidence(claim))
        return passed("No term had two leaders.", terms=len(by_term))


class OneVoteATerm:
    """A node votes for one candidate per term, also after a restart."""

    needs: ClassVar[tuple[str, ...]] = ("events:voted",)

    def judge(self, recording: Recording) -> CheckResult:
        votes: dict[tuple[str, int], Voted] = {}
        for vote in events_of(recording, Voted):
            first = votes.setdefault((vote.node, vote.term), vote)
            if first.candidate != vote.candidate:
                why = f"{vote.node} voted twice in term {vote.term}: for {first.candidate} and {vote.candidate}."
                return violated(why, _vote_evidence(first), _vote_evidence(vote))
        return passed("No node voted for two candidates in one term.", votes=len(votes))


class TermsGrow:
    """The term of a node never decreases, not even after a restart.

    The fencing tokens of a lease count as terms. Each role of a node has its own terms.
    """

    needs: ClassVar[tuple[str, ...]] = ("events:voted|granted|became_leader|leader_seen",)

    def judge(self, recording: Recording) -> CheckResult:
        events = events_of(recording, Voted, Granted, BecameCandidate, BecameLeader, LeaderSeen)
        for role in sorted({event.role for event in events}):
            for emitted in by_node(event for event in events if event.role == role).values():
                if violation := _falling_term(emitted):
                    return violation
        return passed("No node went back to an earlier term.", events=len(events))


class QuorumBacked:
    """Every leader has the votes of a majority, and every lease its grants."""

    needs: ClassVar[tuple[str, ...]] = ("events:became_leader", "events:voted|granted", "quorum", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        quorum = recording.info.electors
        assert quorum is not None, "guaranteed by `needs`"
        # Collect all votes first: the runner may read a vote after the victory that it caused.
        votes: defaultdict[tuple[int, str], dict[str, Voted]] = defaultdict(dict)
        for vote in events_of(recording, Voted, Granted):
            if vote.node in hosts_of(recording, vote.role):
                votes[vote.term, vote.candidate].setdefault(vote.node, vote)

        leaders = events_of(recording, BecameLeader, LeaseRenewed)
        for leader in leaders:
            cast = votes[leader.term, leader.node]
            backing = [cast[voter] for voter in sorted(cast) if leader.votes is None or voter in leader.votes]
            if len(backing) < quorum:
                victory = f"became leader of term {leader.term}"
                counted = "" if leader.votes is None else f" and counted {', '.join(leader.votes)}"
                why = f"{leader.node} {victory} with {len(backing)} of {quorum} required votes."
                return violated(why, event_evidence(leader, victory + counted), *map(_vote_evidence, backing))
        return passed(f"Every leader had {quorum} votes.", leaders=len(leaders))


class LeasesDisjoint:
    """No two nodes hold the lease at the same time.

    The event of a new holder contains the maximum duration of the lease (`at_most`, in true seconds).
    """

    needs: ClassVar[tuple[str, ...]] = ("events:became_leader",)

    def judge(self, recording: Recording) -> CheckResult:
        leases = 0
        suspicion = None
        for lease, rival in _leases_with_rivals(recording):
            leases += 1
            if rival is None:
                continue
            until_ns = _expiry_ns(rival)
            finding = _overlap(lease, rival)
            # A lease seems to end later if a busy machine delayed its event.
            duration_ns = until_ns - rival.time
            overlap_ns = until_ns - lease.time
            if overlap_ns > lost_ns(recording, rival.time - duration_ns, until_ns):
                return finding
            suspicion = suspected_on_busy_machine(finding, recording)
        return suspicion or passed("No two nodes held the lease at the same time.", leases=leases)


def _falling_term(events: list[TermEvent]) -> CheckResult | None:
    """Find a decrease among one node's terms. A candidacy is not durable, so it binds only its own incarnation."""
    durable: TermEvent | None = None
    candidacy: TermEvent | None = None
    for event in events:
        if candidacy and incarnation_of(candidacy) != incarnation_of(event):
            candidacy = None
        for earlier in (durable, candidacy):
            if earlier and event.term < earlier.term:
                why = f"{event.node} went back from term {earlier.term} to term {event.term}."
                return violated(why, _term_evidence(earlier), _term_evidence(event))
        if isinstance(event, BecameCandidate):
            candidacy = event
        else:
            durable = event
    return None


def _leases_with_rivals(recording: Recording) -> Iterator[tuple[LeaseAcquired, LeaseAcquired | None]]:
    """Yield each lease and renewal, together with another node's lease that was still valid then, if any."""
    held: dict[str, LeaseAcquired] = {}
    ended: set[tuple[str, int]] = set()  # The runner may still read output of an incarnation that has ended.
    for event in events_of(recording, LeaseAcquired, LeaseRenewed, SteppedDown, Killed, Exited):
        held = {node: lease for node, lease in held.items() if _expiry_ns(lease) > event.time}
        match event:
            case Killed() | Exited():
                ended.add((event.node, event.incarnation))
                held.pop(event.node, None)
            case SteppedDown():
                held.pop(event.node, None)
            case LeaseAcquired() if (event.node, event.incarnation) not in ended:
                rivals = (lease for node, lease in held.items() if node != event.node)
                yield event, next(rivals, None)
                held[event.node] = event


def _overlap(lease: LeaseAcquired, rival: LeaseAcquired) -> CheckResult:
    until_s = _expiry_ns(rival) / 1e9
    return violated(
        f"{lease.node} held the lease under token {lease.term} while {rival.node} still held it.",
        event_evidence(rival, f"held it under token {rival.term} until {until_s:.3f} s, from"),
        event_evidence(lease, f"held it under token {lease.term}, from"),
    )


def _expiry_ns(lease: LeaseAcquired) -> int:
    return lease.time + round(lease.at_most * 1e9)


def _claim_evidence(claim: BecameLeader | LeaderSeen) -> Evidence:
    action = "became leader" if isinstance(claim, BecameLeader) else f"followed {claim.leader} as the leader"
    return event_evidence(claim, f"{action} of term {claim.term}")


def _vote_evidence(vote: Voted) -> Evidence:
    return event_evidence(vote, f"voted for {vote.candidate} in term {vote.term}")


def _term_evidence(event: TermEvent) -> Evidence:
    return event_evidence(event, f"reported {event.name.replace('_', ' ')} in term {event.term}")
