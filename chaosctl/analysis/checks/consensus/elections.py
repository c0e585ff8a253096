"""The rules of elections, checked against the votes and terms that nodes report, and whether an election settles.

Elections follow D. Ongaro, "Consensus: Bridging Theory and Practice" (2014), sections 3.2 to 3.4.

A *term* numbers an election. Any two majorities share a voter, so one vote per node and term allows only one leader:

    term 4    n2 votes for n1    n1 leads with the votes of n1 and n2
              n2 restarts, and forgets its vote
    term 4    n2 votes for n3    violation: n3 can lead the same term

The same rules hold for leases, which grant leadership for a limited time. There, a grant counts as a vote. The
lease's *fencing token*, a number that grows with each new holder, counts as the term.

An election has *settled* if there is one leader after the grace period (`LeaderInTheEnd`), and all members know that
leader (`LeaderAgreed`). These two checks apply to any election algorithm, because they read only the events with which
nodes claim leadership, name a leader and step down.

A correct system may be in the middle of an election at any single instant. So "at the end" means at some moment in a
short window before the end (`final_window_ns`). If the checks find no such moment, they report *overdue* and not a
violation, because more time could still bring a leader. `verdict.liveness` then decides whether there was enough time.
"""

from collections import defaultdict
from itertools import pairwise, zip_longest

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Timing, final_window_ns
from chaosctl.analysis.checks.evidence import event_evidence
from chaosctl.analysis.checks.needs import CompleteRun, KnownQuorum, NamedLeaders, Reported, Terms
from chaosctl.analysis.history.damaged_files import damaged_nodes
from chaosctl.analysis.history.downtimes import nodes_down_at
from chaosctl.analysis.history.event_types.consensus import (
    BecameCandidate,
    BecameLeader,
    Granted,
    LeaderAnswer,
    LeaderClaim,
    LeaderSeen,
    LeaseRenewed,
    MembersChanged,
    TermEvent,
    Voted,
)
from chaosctl.analysis.history.events import events_of, group_by_node, incarnation_of, node_events
from chaosctl.analysis.history.leadership import (
    known_until_ns,
    leader_changes,
    leader_sets_between,
    overlaps_of,
    polling_precision_ns,
    terms_of,
    view_changes,
)
from chaosctl.analysis.history.membership import Membership
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.advice import not_applicable
from chaosctl.analysis.verdict.liveness import as_suspected
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Harm, Rank, overdue, passed, violated
from chaosctl.node.messages import RUNNER


class ElectionSafety:
    """At most one node leads in each term.

    A service may tell its new role a moment before its new term, as Patroni does with its timeline. So the result is
    unknown if two of its nodes led in one term, but one after the other, and the second went on to a higher term.
    """

    harm = Harm("two leaders in one term", is_main=False)
    timing = Timing.NO_ORDER
    needs = (Reported("became_leader"), Terms())

    def judge(self, recording: Recording) -> CheckResult:
        # A node names a term's leader when it wins the election itself, and when it begins to follow another node.
        claims: list[BecameLeader | LeaderSeen] = events_of(recording, BecameLeader, LeaderSeen)
        by_term: dict[int, BecameLeader | LeaderSeen] = {}
        suspected = None
        for claim in claims:
            first = by_term.setdefault(claim.term, claim)
            if first.leader != claim.leader:
                result = _second_leader(recording, first, claim)
                if not result.is_suspected:
                    return result
                suspected = suspected or result
        return suspected or passed("No term had two leaders.", terms=len(by_term))


class OneVoteATerm:
    """A node votes for one candidate per term, also after a restart."""

    timing = Timing.NO_ORDER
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

    The fencing tokens of a lease count as terms. Each role of a node has its own terms. A node may report that it
    follows a leader before it has saved that term, and a crash may then lose it.
    """

    timing = Timing.NODE_ORDER
    needs = (Reported("voted", "granted", "became_leader", "leader_seen"), Terms())

    def judge(self, recording: Recording) -> CheckResult:
        events = events_of(recording, Voted, Granted, BecameCandidate, BecameLeader, LeaderSeen)
        unsaved = {row.id for row in node_events(recording, "leader_seen") if row.ahead_of_disk}
        for role in sorted({event.role for event in events}):
            role_events = [event for event in events if event.role == role]
            for own_events in group_by_node(role_events).values():
                if violation := _find_falling_term(own_events, unsaved):
                    return violation
        return passed("No node went back to an earlier term.", events=len(events))


class QuorumBacked:
    """Every leader has the votes of a majority, and every lease its grants."""

    timing = Timing.NODE_ORDER
    needs = (Reported("became_leader"), Reported("voted", "granted"), KnownQuorum(), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        quorum = recording.info.votes_needed
        assert quorum is not None, "guaranteed by `needs`"
        # Collect all votes first: the runner may read a vote after the victory that it caused.
        votes: defaultdict[tuple[int, str], dict[str, Voted]] = defaultdict(dict)  # By term and candidate, then voter.
        for vote in events_of(recording, Voted, Granted):
            if vote.node in recording.info.hosts_of(vote.role):
                votes[vote.term, vote.candidate].setdefault(vote.node, vote)

        membership = Membership(quorum)
        events: list[BecameLeader | MembersChanged] = events_of(recording, BecameLeader, LeaseRenewed, MembersChanged)
        for event in events:
            if isinstance(event, MembersChanged):
                membership.saw(event)
                continue
            leader = event
            by_voter = votes[leader.term, leader.node]
            # A leader may report whose votes it counted. Then other votes, which it may never have received, do not
            # justify its victory.
            counted_voters = [voter for voter in sorted(by_voter) if leader.votes is None or voter in leader.votes]
            if lack := membership.shortfall(leader.node, counted_voters):
                backing = [by_voter[voter] for voter in lack.backers]
                victory = f"became leader of term {leader.term}"
                counted = "" if leader.votes is None else f" and counted {', '.join(leader.votes)}"
                why = f"{leader.node} {victory} with {len(backing)} of {lack.quorum} required votes."
                return violated(why, event_evidence(leader, victory + counted), *map(_vote_evidence, backing))
        leader_count = sum(isinstance(event, BecameLeader) for event in events)
        members_changed = any(isinstance(event, MembersChanged) for event in events)
        enough = "the votes of a majority of its members" if members_changed else f"{quorum} votes"
        return passed(f"Every leader had {enough}.", leaders=leader_count)


class LeaderInTheEnd:
    """After the grace period, exactly one node leads."""

    rank = Rank.PROGRESS
    timing = Timing.END_OF_RUN
    needs = (CompleteRun(),)

    def judge(self, recording: Recording) -> CheckResult:
        info = recording.info
        if info.leader_event is None:
            return not_applicable(recording, "The pattern does not declare which event makes a node leader.")
        if all(row.role == RUNNER for row in recording.events):  # Only chaosctl itself reported events.
            return not_applicable(recording, "The nodes reported no events.")

        silent = set()  # Leaders that have stopped answering, and so may have stepped down.
        for term in terms_of(recording):
            if not term.is_over and known_until_ns(recording, term) < info.end_ns:
                silent.add(term.node)
        # Each set has the nodes that led at one moment of the window, with the events in which they claimed to.
        leader_sets = []
        for leaders in leader_sets_between(recording, info.end_ns - final_window_ns(recording), info.end_ns):
            leader_sets.append({node: claim for node, claim in leaders.items() if node not in silent})
        if any(len(leaders) == 1 for leaders in leader_sets):
            return passed("At the end, one node led.")

        rivals = max(leader_sets, key=len)
        if rivals:
            why = f"At the end, {' and '.join(sorted(rivals))} lead at the same time."
            evidence = [event_evidence(claim, "became leader and did not step down") for claim in rivals.values()]
        else:
            why = "At the end, no node leads."
            evidence = []
            if claims := node_events(recording, info.leader_event):
                evidence = [event_evidence(LeaderClaim.from_row(claims[-1]), "was the last node that became leader")]
        return overdue(why, *evidence, since_ns=_single_leader_until_ns(recording), waits_for=info.nodes)


class LeaderAgreed:
    """After the grace period, all running members name the same leader, and that leader is running.

    A service gets this check if its followers name the leader in their answer to the `leader` request.
    """

    rank = Rank.PROGRESS
    timing = Timing.END_OF_RUN
    needs = (NamedLeaders(), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        info = recording.info
        # The members are all nodes with a role that names leaders, including nodes that have never named one.
        members: set[str] = set()
        for event in events_of(recording, LeaderSeen):
            members.update(info.hosts_of(event.role))
        # The nodes of a real service report no events. chaosctl polls them, and each one that has answered is a member.
        last_answers = {each.node: each for each in events_of(recording, LeaderAnswer) if each.time <= info.end_ns}
        members |= last_answers.keys()
        window_start_ns = info.end_ns - final_window_ns(recording)
        # A view says whom each member names as leader. It lasts until the following view.
        views = [view for view in view_changes(recording) if view.time_ns <= info.end_ns]

        # A node with a damaged file need not serve, so it need not know the leader. The others may still name it as
        # their leader.
        damaged = damaged_nodes(recording)
        agreed_until_ns = 0  # The end of the last view in which the members agreed.
        for view, next_view in zip_longest(views, views[1:]):
            # A view may have begun long before the window. What counts then is who runs when the window opens.
            running = members - nodes_down_at(recording, max(view.time_ns, window_start_ns))
            leaders = {view.leader_of(node) for node in running - damaged}
            agree_on_running_leader = len(leaders) == 1 and leaders <= running
            if not agree_on_running_leader:
                continue
            agreed_until_ns = next_view.time_ns if next_view else info.end_ns
            if agreed_until_ns >= window_start_ns:
                [leader] = leaders
                return passed(f"At the end, all running members named {leader} as leader.", members=len(running))

        final_view = views[-1]
        names = ", ".join(f"{node}: {final_view.leader_of(node) or 'none'}" for node in sorted(members))
        why = f"At the end, the members do not name the same leader ({names})."
        evidence = []
        for node, claim in final_view.claims.items():
            evidence.append(event_evidence(claim, f"named {final_view.leader_of(node)} as leader"))
        uninformed = sorted(last_answers.keys() - final_view.claims.keys() - nodes_down_at(recording, info.end_ns))
        evidence += [event_evidence(last_answers[node], "named no leader") for node in uninformed]
        return overdue(why, *evidence, since_ns=agreed_until_ns, waits_for=info.nodes)


def _second_leader(
    recording: Recording, first: BecameLeader | LeaderSeen, second: BecameLeader | LeaderSeen
) -> CheckResult:
    """Return the result for two claims that name different leaders for the same term.

    This is normally a violation. But chaosctl learns who leads a real service by polling it, and a new leader may
    announce its role a moment before its new term. For that moment, it seems to lead the term of its predecessor. So
    the violation is only suspected if no other node led at the same time, and the second leader went straight on to a
    higher term.
    """
    why = f"{first.leader} and {second.leader} both became leader of term {second.term}."
    finding = violated(why, _claim_evidence(first), _claim_evidence(second))
    # The periods in which the second node led, from its claim on. The first of them has the disputed term.
    periods = [term for term in terms_of(recording) if term.node == second.node and term.start_ns >= second.time]
    is_polled = recording.info.service.has_leader_request
    if not is_polled or not periods:
        return finding
    disputed, *later = periods
    overlaps = overlaps_of(recording)  # The times in which several nodes led at once.
    if any(each.start_ns < disputed.end_ns and disputed.start_ns < each.end_ns for each in overlaps):
        return finding

    lag_hint = "the term may lag behind the role, as Patroni's timeline does. If so, remove `answer` from `leader`."
    if later:
        following = later[0]
        if following.term > disputed.term and following.start_ns - disputed.end_ns <= polling_precision_ns(recording):
            explanation = f"They did not overlap, and {disputed.node} went on to term {following.term}, so {lag_hint}"
            return as_suspected(finding, explanation)
    return replace(finding, why=f"{why} They did not overlap, so either the term was used again, or {lag_hint}")


def _find_falling_term(events: list[TermEvent], unsaved: set[str]) -> CheckResult | None:
    """Find a decrease among one node's terms.

    A node must never go below a term that it has saved on its disk. But it reports a candidacy before it saves the new
    term. If it crashes as a candidate of term 5, it may rightly restart in term 4. So a candidacy is compared only with
    events of the same incarnation, that is, before the next restart.

    `unsaved` has the IDs of other events that the node reported while it had unsynced writes. We treat them like
    candidacies.
    """
    last_durable: TermEvent | None = None
    last_unsaved: TermEvent | None = None
    for event in events:
        if last_unsaved and incarnation_of(last_unsaved) != incarnation_of(event):
            last_unsaved = None
        for earlier in (last_durable, last_unsaved):
            if earlier and event.term < earlier.term:
                why = f"{event.node} went back from term {earlier.term} to term {event.term}."
                return violated(why, _term_evidence(earlier), _term_evidence(event))
        if isinstance(event, BecameCandidate) or event.id in unsaved:
            last_unsaved = event
        else:
            last_durable = event
    return None


def _single_leader_until_ns(recording: Recording) -> int:
    """Return when the last period with exactly one leader ended, or 0 if there was none."""
    changes = [change for change in leader_changes(recording) if change.time_ns <= recording.info.end_ns]
    ends_ns = [after.time_ns for before, after in pairwise(changes) if len(before.claims) == 1]
    return max(ends_ns, default=0)


def _claim_evidence(claim: BecameLeader | LeaderSeen) -> Evidence:
    action = "became leader" if isinstance(claim, BecameLeader) else f"followed {claim.leader} as the leader"
    return event_evidence(claim, f"{action} of term {claim.term}")


def _vote_evidence(vote: Voted) -> Evidence:
    return event_evidence(vote, f"voted for {vote.candidate} in term {vote.term}")


def _term_evidence(event: TermEvent) -> Evidence:
    return event_evidence(event, f"reported {event.name.replace('_', ' ')} in term {event.term}")
