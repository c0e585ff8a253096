"""The rules of elections, checked against the votes and terms that nodes report.

Elections follow D. Ongaro, "Consensus: Bridging Theory and Practice" (2014), sections 3.2 to 3.4.

A *term* numbers an election. Any two majorities share a voter, so one vote per node and term allows only one leader:

    term 4    n2 votes for n1    n1 leads with the votes of n1 and n2
              n2 restarts, and forgets its vote
    term 4    n2 votes for n3    violation: n3 can lead the same term

The same rules hold for leases, which grant leadership for a limited time. There, a grant counts as a vote. The
lease's *fencing token*, a number that grows with each new holder, counts as the term.
"""

from collections import defaultdict

from chaosctl.analysis.checks.check import hosts_of
from chaosctl.analysis.checks.evidence import event_evidence
from chaosctl.analysis.checks.needs import CompleteRun, KnownQuorum, Reported
from chaosctl.analysis.history.event_types.elections import (
    BecameCandidate,
    BecameLeader,
    Granted,
    LeaderSeen,
    LeaseRenewed,
    TermEvent,
    Voted,
)
from chaosctl.analysis.history.events import events_of, group_by_node, incarnation_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.result import CheckResult, Evidence, passed, violated


class ElectionSafety:
    """At most one node leads in each term."""

    needs = (Reported("became_leader"),)

    def judge(self, recording: Recording) -> CheckResult:
        # A node names a term's leader when it wins the election itself, and when it begins to follow another node.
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

    needs = (Reported("voted"),)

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

    needs = (Reported("voted", "granted", "became_leader", "leader_seen"),)

    def judge(self, recording: Recording) -> CheckResult:
        events = events_of(recording, Voted, Granted, BecameCandidate, BecameLeader, LeaderSeen)
        for role in sorted({event.role for event in events}):
            role_events = [event for event in events if event.role == role]
            for node_events in group_by_node(role_events).values():
                if violation := _find_falling_term(node_events):
                    return violation
        return passed("No node went back to an earlier term.", events=len(events))


class QuorumBacked:
    """Every leader has the votes of a majority, and every lease its grants."""

    needs = (Reported("became_leader"), Reported("voted", "granted"), KnownQuorum(), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        quorum = recording.info.votes_needed
        assert quorum is not None, "guaranteed by `needs`"
        # Collect all votes first: the runner may read a vote after the victory that it caused.
        votes: defaultdict[tuple[int, str], dict[str, Voted]] = defaultdict(dict)  # By term and candidate, then voter.
        for vote in events_of(recording, Voted, Granted):
            if vote.node in hosts_of(recording, vote.role):
                votes[vote.term, vote.candidate].setdefault(vote.node, vote)

        leaders = events_of(recording, BecameLeader, LeaseRenewed)
        for leader in leaders:
            by_voter = votes[leader.term, leader.node]
            # A leader may report whose votes it counted. Then other votes, which it may never have received, do not
            # justify its victory.
            counted_voters = [voter for voter in sorted(by_voter) if leader.votes is None or voter in leader.votes]
            backing = [by_voter[voter] for voter in counted_voters]
            if len(backing) < quorum:
                victory = f"became leader of term {leader.term}"
                counted = "" if leader.votes is None else f" and counted {', '.join(leader.votes)}"
                why = f"{leader.node} {victory} with {len(backing)} of {quorum} required votes."
                return violated(why, event_evidence(leader, victory + counted), *map(_vote_evidence, backing))
        return passed(f"Every leader had {quorum} votes.", leaders=len(leaders))


def _find_falling_term(events: list[TermEvent]) -> CheckResult | None:
    """Find a decrease among one node's terms.

    A node reports a candidacy before the new term is on its disk. If it crashes as a candidate of term 5, it may
    rightly restart in term 4. So a candidacy is compared only with events of the same incarnation, that is, before the
    next restart. The term of any other event is durable, and the node must never go below it.
    """
    last_durable: TermEvent | None = None
    candidacy: TermEvent | None = None
    for event in events:
        if candidacy and incarnation_of(candidacy) != incarnation_of(event):
            candidacy = None
        for earlier in (last_durable, candidacy):
            if earlier and event.term < earlier.term:
                why = f"{event.node} went back from term {earlier.term} to term {event.term}."
                return violated(why, _term_evidence(earlier), _term_evidence(event))
        if isinstance(event, BecameCandidate):
            candidacy = event
        else:
            last_durable = event
    return None


def _claim_evidence(claim: BecameLeader | LeaderSeen) -> Evidence:
    action = "became leader" if isinstance(claim, BecameLeader) else f"followed {claim.leader} as the leader"
    return event_evidence(claim, f"{action} of term {claim.term}")


def _vote_evidence(vote: Voted) -> Evidence:
    return event_evidence(vote, f"voted for {vote.candidate} in term {vote.term}")


def _term_evidence(event: TermEvent) -> Evidence:
    return event_evidence(event, f"reported {event.name.replace('_', ' ')} in term {event.term}")
