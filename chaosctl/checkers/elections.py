"""Elections from what nodes emitted: one leader a term, one vote a term, terms that grow, votes behind every leader.

Diego Ongaro, "Consensus: Bridging Theory and Practice" (2014), section 3.2 (election safety), 3.3 and 3.4.
"""

from collections import defaultdict
from collections.abc import Iterator
from itertools import chain, pairwise, zip_longest
from typing import ClassVar

from msgspec.structs import replace

from chaosctl.checkers.check import (
    at,
    event_evidence,
    operation_evidence,
)
from chaosctl.checkers.objects import who
from chaosctl.history.calls import calls_of
from chaosctl.history.downtimes import DEATHS, down_at
from chaosctl.history.events import by_node, events_of, incarnation_of, term_of
from chaosctl.history.leadership import changes_by, changes_of, leading_between
from chaosctl.history.phases import occurrences
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event, Operation
from chaosctl.history.suspicions import Pair, Span, overlaps, pairs_of
from chaosctl.node.messages import RUNNER
from chaosctl.verdict.advice import not_applicable
from chaosctl.verdict.liveness import suspected
from chaosctl.verdict.machine import busy_machine, lost_ns
from chaosctl.verdict.result import CheckResult, Evidence, Rank, overdue, passed, untested, violated


class ElectionSafety:
    """At most one node leads in each term."""

    needs: ClassVar[tuple[str, ...]] = ("events:became_leader",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        leaders: dict[int, Event] = {}
        for event in events_of(recording, "became_leader", "leader_seen"):
            term = term_of(event)
            first = leaders.setdefault(term, event)
            if _named(first) != _named(event):
                both = f"{_named(first)} and {_named(event)}"
                return violated(f"{both} both became leader of term {term}.", *map(_seen_leader, (first, event)))
        return passed("No term had two leaders.", terms=len(leaders))


class OneVoteATerm:
    """A node votes for one candidate per term, also after a restart."""

    needs: ClassVar[tuple[str, ...]] = ("events:voted",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        votes: dict[tuple[str, int], Event] = {}
        for event in events_of(recording, "voted"):
            term = term_of(event)
            first = votes.setdefault((event.node, term), event)
            if first.fields["candidate"] != event.fields["candidate"]:
                both = f"{first.fields['candidate']} and {event.fields['candidate']}"
                evidence = (
                    event_evidence(vote, f"voted for {vote.fields['candidate']} in term {term}")
                    for vote in (first, event)
                )
                return violated(f"{event.node} voted twice in term {term}: for {both}.", *evidence)
        return passed("No node voted for two candidates in one term.", votes=len(votes))


class TermsGrow:
    """The term of a node never decreases, not even after a restart.

    The fencing tokens of a lease count as terms. Each role of a node has its own terms.
    """

    needs: ClassVar[tuple[str, ...]] = ("events:voted|granted|became_leader|leader_seen",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; who says that it follows the leader of a term has entered that term."""
        acts = events_of(recording, "voted", "granted", "became_candidate", "became_leader", "leader_seen")
        roles = {event.role for event in acts}
        by_role = (by_node(event for event in acts if event.role == role).items() for role in sorted(roles))
        for node, emitted in chain.from_iterable(by_role):
            if (pair := _falling(emitted)) is not None:
                evidence = (
                    event_evidence(event, f"reported {event.event.replace('_', ' ')} in term {term_of(event)}")
                    for event in pair
                )
                return violated(f"{node} went back from term {term_of(pair[0])} to term {term_of(pair[1])}.", *evidence)
        return passed("No node went back to an earlier term.", events=len(acts))


class QuorumBacked:
    """Every leader has the votes of a majority, and every lease its grants."""

    needs: ClassVar[tuple[str, ...]] = ("events:became_leader", "events:voted|granted", "quorum", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording.

        The order of reading between nodes proves nothing, so a vote counts wherever in the events it stands. Where the
        leader says whose votes it counted, those alone count.
        """
        quorum = recording.declared.electors
        assert quorum is not None, "the verdict asks for a declared quorum first"
        voters = _voters(recording)
        leaders = events_of(recording, "became_leader", "renewed")
        for leader in leaders:
            term = term_of(leader)
            real = voters.get((term, leader.node), {})
            claimed = leader.fields.get("votes")
            backing = [vote for node, vote in sorted(real.items()) if claimed is None or node in claimed]
            if len(backing) < quorum:
                counted = "" if claimed is None else f" and counted {', '.join(map(str, claimed))}"
                why = f"{leader.node} became leader of term {term} with {len(backing)} of {quorum} required votes."
                return violated(
                    why,
                    event_evidence(leader, f"became leader of term {term}{counted}"),
                    *(event_evidence(vote, f"voted for {leader.node} in term {term}") for vote in backing),
                )
        return passed(f"Every leader had {quorum} votes.", leaders=len(leaders))


class LeaderCompleteness:
    """The log of a new leader contains everything that was committed in earlier terms.

    Leaders report their log (`leads_with`), and nodes report committed entries. A leader may commit an entry only when
    a majority has it on disk, and also an entry of the leader's own term. In an election without a log, the members in
    `behind` lack a committed entry.
    """

    needs: ClassVar[tuple[str, ...]] = ("events:became_leader", "quorum")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; where too few are ahead, nothing is committed, and anybody may lead."""
        if lacking := _lacking(recording):
            leader, committed = lacking
            index, term = committed.fields["index"], committed.fields["term"]
            why = (
                f"{leader.node} leads term {term_of(leader)} without entry {index} of term {term}, which was committed."
            )
            text = f"became leader with a log of {leader.fields['last']} entries, without this one"
            return violated(
                why, event_evidence(committed, f"knew that entry {index} was committed"), event_evidence(leader, text)
            )
        if recording.complete and (unsafe := _unsafe(recording)):
            committed, having = unsafe
            index, term, needed = committed.fields["index"], committed.fields["by"], recording.declared.quorum
            why = f"{committed.node} committed entry {index} too early: a later leader may lack it."
            saved = f"only {having} of {needed} required nodes had saved an entry of that term there or later"
            return violated(why, event_evidence(committed, f"committed entry {index} in term {term}, but {saved}"))
        declared = recording.declared
        behind = set(declared.options.get("behind", ())) & set(declared.nodes)
        ahead = len(declared.nodes) - len(behind)
        for leader in events_of(recording, "became_leader"):
            if leader.node in behind and ahead >= (declared.quorum or 0):
                text = f"became leader of term {term_of(leader)}, and its log lacks what {ahead} members have"
                return violated(
                    f"{leader.node} became leader without an entry that may be committed.", event_evidence(leader, text)
                )
        return passed("Every new leader had all committed entries.", behind=len(behind))


def _lacking(recording: Recording) -> tuple[Event, Event] | None:
    """Return a leader and an entry, committed under an earlier term (`by`), that its log did not have; None if none."""
    committed: dict[tuple[int, int], Event] = {}
    for event in events_of(recording, "committed"):
        entry = (int(event.fields["index"]), int(event.fields["term"]))
        if entry not in committed or event.fields["by"] < committed[entry].fields["by"]:
            committed[entry] = event
    for leader in events_of(recording, "leads_with"):
        terms = dict(leader.fields["terms"])  # From this index on entries are of this term.
        own, term = {}, 0
        for index in range(1, int(leader.fields["last"]) + 1):
            term = own[index] = terms.get(index, term)
        for (index, of), event in committed.items():
            if event.fields["by"] < term_of(leader) and own.get(index) != of:
                return leader, event
    return None


def _unsafe(recording: Recording) -> tuple[Event, int] | None:
    """Return an entry that was committed too early, and how many nodes made it safe; None if none.

    The first node to commit an entry leads that term (`by`), and has counted. A node makes the entry safe if it has one
    of that very term on disk, there or later: then it votes for no log without it. With an entry of an earlier term
    alone, it may (5.4.2 and figure 8 of the Raft paper).
    """
    last: dict[int, dict[str, int]] = defaultdict(dict)  # Of each term: the last index of each node.
    committed = 0
    for event in events_of(recording, "appended", "committed"):
        index = int(event.fields["index"])
        if event.event == "appended":
            of_term = last[int(event.fields["term"])]
            of_term[event.node] = max(index, of_term.get(event.node, 0))
        elif index > committed and last:  # Others who commit it later were told.
            committed = index
            having = sum(end >= index for end in last[int(event.fields["by"])].values())
            if having < (recording.declared.quorum or 0):
                return event, having
    return None


def _named(event: Event) -> str:
    """Return whom an event calls the leader of its term."""
    return event.node if event.event == "became_leader" else str(event.fields["leader"])


def _seen_leader(event: Event) -> Evidence:
    who = "became leader" if event.event == "became_leader" else f"followed {_named(event)} as the leader"
    return event_evidence(event, f"{who} of term {term_of(event)}")


def _falling(emitted: list[Event]) -> tuple[Event, Event] | None:
    """Return an act and a later one of a lower term, of one node.

    A candidacy that was not durable binds its own incarnation alone: a crash may undo it before anybody saw it.
    """
    highest: Event | None = None  # Over all incarnations: votes, which are durable, and terms led, which rest on them.
    candidacy: Event | None = None
    for event in emitted:
        term = term_of(event)
        if candidacy is not None and incarnation_of(candidacy) != incarnation_of(event):
            candidacy = None
        for before in (highest, candidacy):
            if before is not None and term < term_of(before):
                return before, event
        if event.event == "became_candidate":
            candidacy = event
        else:
            highest = event
    return None


def _voters(recording: Recording) -> dict[tuple[int, str], dict[str, Event]]:
    """Return by (term, candidate) who of the members voted, each with its first vote."""
    placement, nodes = recording.declared.placement, recording.declared.nodes
    voters: dict[tuple[int, str], dict[str, Event]] = {}
    for vote in events_of(recording, "voted", "granted"):
        if vote.node in placement.get(vote.role, nodes):
            voters.setdefault((term_of(vote), vote.fields["candidate"]), {}).setdefault(vote.node, vote)
    return voters


# Leadership by its effect and as clients saw it, and whether there is a leader in the end.
#
# M. Kleppmann, "How to do distributed locking" (2016): who believes to lead matters less than what the resource takes.


class OneEffectiveLeader:
    """An old leader has no effect: no work happens in a term after work in a higher one.

    If clients only ask who leads, the term in the answers never decreases, and each term has one leader.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:who-leads|work",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, by damage where there is work, else by what clients were told."""
        is_work = any(row.f == "work" for row in recording.operations)
        return _judge_work(recording) if is_work else _judge_answers(recording)


class LeaderInTheEnd:
    """After the grace period, exactly one node leads."""

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("complete",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording: at some instant of its end exactly one live node leads."""
        declared = recording.declared
        if declared.leader_event is None:
            return not_applicable(recording, "The pattern does not declare which event makes a node leader.")
        if not events_of(recording):
            return not_applicable(recording, "The nodes reported no events.")
        start_ns = declared.end_ns - end_span_ns(recording)
        sets = leading_between(recording, start_ns, declared.end_ns)
        if any(len(leading) == 1 for leading in sets):
            return passed("At the end, one node led.")
        changes = [one for one in changes_of(recording) if one.time_ns <= declared.end_ns]
        since_ns = max((after.time_ns for one, after in pairwise(changes) if len(one.leading) == 1), default=0)
        if leading := max(sets, key=len):
            evidence = (event_evidence(event, "became leader and did not step down") for event in leading.values())
            return overdue(
                f"At the end, {' and '.join(sorted(leading))} lead at the same time.",
                *evidence,
                since_ns=since_ns,
                waits_for=declared.nodes,
            )
        last = events_of(recording, declared.leader_event)[-1:]
        evidence = (event_evidence(event, "was the last node that became leader") for event in last)
        return overdue("At the end, no node leads.", *evidence, since_ns=since_ns, waits_for=declared.nodes)


def _judge_work(recording: Recording) -> CheckResult:
    """Judge what clients were told, and what the resource says of the work that nobody heard of, by its order."""
    work = [  # The resource's own rows first: they have the time of the write, not that of the answer.
        (int(event.fields["position"]), int(event.fields["token"]), _done(event.fields, event_evidence(event, "")))
        for event in events_of(recording, "written")
    ]
    work += [
        (int(row.value["position"]), int(row.value["token"]), _done(row.value, operation_evidence(row, "")))
        for row in recording.operations
        if row.f == "work" and row.type == "ok"
    ]
    work.sort(key=lambda done: done[0])
    highest = work[0]
    for done in work:
        if done[1] < highest[1]:
            why = f"The resource accepted fencing token {done[1]} after token {highest[1]}."
            return violated(why, highest[2], done[2])
        highest = max(highest, done, key=lambda one: one[1])
    return passed(
        "The resource accepted all writes in the order of their fencing tokens.", work=len({done[0] for done in work})
    )


def _judge_answers(recording: Recording) -> CheckResult:
    """Judge that an operation invoked after another completed sees no lower term."""
    newest: Operation | None = None
    known_at_invoke: dict[int, Operation | None] = {}
    leaders: dict[int, Operation] = {}
    for row in recording.operations:
        if row.f != "who-leads":
            continue
        if row.type == "invoke":
            known_at_invoke[row.process] = newest
        elif row.type == "ok" and row.process in known_at_invoke:
            known = known_at_invoke.pop(row.process)
            same = leaders.setdefault(_term(row), row)
            if same.value["leader"] != row.value["leader"]:
                return violated(f"Clients received two leaders for term {_term(row)}.", _answer(same), _answer(row))
            if known is not None and _term(row) < _term(known):
                why = (
                    f"{row.node} named the old leader {row.value['leader']} (term {_term(row)}) after"
                    f" {known.node} had named {known.value['leader']} (term {_term(known)})."
                )
                return violated(why, _answer(known), _answer(row))
            if newest is None or _term(row) > _term(newest):
                newest = row
    return passed("No client received an old leader.", terms=len(leaders))


def _term(row: Operation) -> int:
    return int(row.value["term"])


def _answer(row: Operation) -> Evidence:
    who = row.client or f"process {row.process}"
    return operation_evidence(
        row, f"{row.node or 'a node'} told {who} that {row.value['leader']} leads term {_term(row)},"
    )


def _done(work: dict[str, object], source: Evidence) -> Evidence:
    assert source.time_ns is not None, "what was seen has its time"
    write = f"write {work['position']} of {work['holder']} with token {work['token']}"
    text = f"the resource accepted {write}, {at(source.time_ns)}"
    return Evidence(text, source.operations, source.events, time_ns=source.time_ns)


# What each part of a cluster owes: one that is whole agrees on its leader, the smaller one of a cut one is silent.
#
# Invariants of elections that the paper of each pattern states for connected components, not for terms.


class LeaderAgreed:
    """After the grace period, all running members name the same leader, and that leader is running."""

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("events:leader_seen", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording: at some instant of its end all members name one of them."""
        declared = recording.declared
        members = _members(recording)
        start_ns, last = declared.end_ns - end_span_ns(recording), dict[str, Event]()
        changes = changes_by(recording, {"leader_seen", declared.leader_event})
        since_ns = 0
        for change, after in zip_longest(changes, changes[1:]):
            if change.time_ns > declared.end_ns:
                continue
            last = named = change.leading
            live = members - down_at(recording, max(change.time_ns, start_ns))
            leaders = {_leader(named[node]) if node in named else "" for node in live}
            if len(leaders) == 1 and leaders <= live:
                if after is not None and after.time_ns < start_ns:
                    since_ns = after.time_ns
                    continue
                return passed(f"At the end, all members named {leaders.pop()} as leader.", members=len(live))
        names = ", ".join(f"{node}: {_leader(last[node]) if node in last else 'none'}" for node in sorted(members))
        evidence = (event_evidence(event, f"named {_leader(event)} as leader") for event in last.values())
        return overdue(
            f"At the end, the members do not name the same leader ({names}).",
            *evidence,
            since_ns=since_ns,
            waits_for=declared.nodes,
        )


class MinoritySilent:
    """A side of a partition without a majority completes no operation that starts there.

    Only nodes that vote count. With `tie_breaker`, half of them is enough on the side of that node. A leader may use a
    lease that it got before the partition.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; what was under way when the cut came or ended proves nothing."""
        sides = list(_small_sides(recording))
        asked = 0
        for call in calls_of(recording):
            for side, start_ns, end_ns, occurrence in sides:
                if not (start_ns < call.invoked.time < end_ns and call.nodes <= side):
                    continue
                asked += 1
                if call.outcome == "ok" and call.completed is not None and call.completed.time < end_ns:
                    why = (
                        f"{call.completed.node} completed an operation although its side of the partition had no"
                        f" majority ({len(side)} of {len(recording.declared.nodes)} nodes)."
                    )
                    proof = operation_evidence(call.completed, f"{call.completed.node} completed it")
                    sent = operation_evidence(call.invoked, f"{who(call)} sent {call.invoked.f} to {call.invoked.node}")
                    return violated(why, replace(sent, faults=(occurrence,)), proof)
        if not asked and (sides or not recording.declared.pattern):
            advice = f"Cut off a minority for at least {1 + recording.declared.lingers:g} s."
            return untested(f"Clients sent no operation to a side without a majority. {advice}")
        return passed("No side without a majority completed an operation.", sides=len(sides), asked=asked)


END_NS = 500_000_000
"""The end of a run, for what must hold "in the end": an instant alone might fall into a change of leaders."""


def end_span_ns(recording: Recording) -> int:
    """Return how long the end of a run is: at most half of its grace period."""
    return min(END_NS, round(recording.declared.grace * 5e8))


def _members(recording: Recording) -> set[str]:
    """Return the nodes that host a role which follows a leader."""
    declared = recording.declared
    roles = {event.role for event in events_of(recording, "leader_seen")}
    return {node for role in roles for node in declared.placement.get(role, declared.nodes)}


def _leader(event: Event) -> str:
    return str(event.fields["leader"]) if event.event == "leader_seen" else event.node


def _small_sides(recording: Recording) -> Iterator[tuple[set[str], int, int, int]]:
    """Yield each side that may not serve: its nodes, from when to when, by which fault."""
    declared = recording.declared
    members, lingers_ns = set(declared.members or declared.nodes), round(declared.lingers * 1e9)
    for fault in occurrences(recording, declared.end_ns):
        for group in fault.row.groups if len(fault.row.groups) > 1 else ():
            there = len(members.intersection(group))
            is_tie_won = 2 * there == len(members) and declared.options.get("tie_breaker") in group
            if 2 * there <= len(members) and not is_tie_won:
                start_ns = fault.start_ns + lingers_ns
                if start_ns < fault.end_ns:  # Else a lease from before the partition outlived it.
                    yield set(group), start_ns, fault.end_ns, fault.row.occurrence


# Leases: no two nodes hold the lease at a time.
#
# C. Gray, D. Cheriton, "Leases" (SOSP 1989), section 3.1. It rests on clocks; that work is done in the order of its
# tokens (`one-effective-leader`) does not.


class LeasesDisjoint:
    """No two nodes hold the lease at the same time.

    The event of a new holder contains the maximum duration of the lease (`at_most`, in true seconds).
    """

    needs: ClassVar[tuple[str, ...]] = ("events:became_leader",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording, by the time at which the runner heard of each fact.

        A dead incarnation holds nothing: it can use its lease no more, and what it sent before is fenced.
        """
        held: dict[str, tuple[Event, int]] = {}
        dead: set[tuple[str, int]] = set()
        leases, doubt = 0, None
        for event in recording.events:
            held = {node: lease for node, lease in held.items() if lease[1] > event.time}
            if event.role == RUNNER and event.event in DEATHS:
                dead.add((event.node, int(event.fields.get("incarnation", 0))))
                held.pop(event.node, None)
            elif event.event == "stepped_down":
                held.pop(event.node, None)
            if event.event not in ("became_leader", "renewed") or (event.node, event.incarnation) in dead:
                continue
            leases += 1
            if others := [lease for node, lease in held.items() if node != event.node]:
                other, until_ns = others[0]
                why = f"{event.node} held the lease under token {term_of(event)} while {other.node} still held it."
                earlier = f"held it under token {term_of(other)} until {until_ns / 1e9:.3f} s, from"
                finding = violated(
                    why,
                    event_evidence(other, earlier),
                    event_evidence(event, f"held it under token {term_of(event)}, from"),
                )
                # A lease seems to last longer if the runner heard of it late.
                if until_ns - event.time > lost_ns(recording, 2 * other.time - until_ns, until_ns):
                    return finding
                doubt = suspected(finding, busy_machine(recording))
            held[event.node] = (event, event.time + round(float(event.fields["at_most"]) * 1e9))
        return doubt or passed("No two nodes held the lease at the same time.", leases=leases)


# What a failure detector must do in the end: T. Chandra, S. Toueg, "Unreliable Failure Detectors" (1996), class <>P.
#
# Within which time is the pattern's to say: its grace period. How well it does before that is a matter of figures.


class StrongCompleteness:
    """Every running monitor suspects a crashed node within the grace period.

    For a restarted monitor, the grace period begins when it starts.
    """

    needs: ClassVar[tuple[str, ...]] = ("complete",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        pairs = pairs_of(recording)
        if not pairs:
            return not_applicable(recording, "No node monitors another node.")
        grace_ns = round(max(recording.declared.grace, recording.declared.recovery) * 1e9)
        deaths, doubt = 0, None
        for pair in pairs:
            for since_ns, until_ns in overlaps(pair.dead, pair.watching):
                due = (since_ns + grace_ns, until_ns)
                if due[0] < due[1]:
                    deaths += 1
                    if overlaps(pair.suspecting, [due]) != [due]:
                        finding = _not_suspected(pair, since_ns, due)
                        right_ns = sum(end - start for start, end in overlaps(pair.suspecting, [due]))
                        if due[1] - due[0] - right_ns >= lost_ns(recording, since_ns, until_ns):
                            return finding
                        doubt = suspected(finding, busy_machine(recording))
        return doubt or passed(
            "Every node that stayed down was suspected by all running nodes.", pairs=len(pairs), deaths=deaths
        )


class EventualAccuracy:
    """After the grace period, no monitor suspects a running node."""

    needs: ClassVar[tuple[str, ...]] = ("complete",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording: at some instant of its end each pair is without suspicion."""
        pairs, end_ns = pairs_of(recording), recording.declared.end_ns
        if not pairs:
            return not_applicable(recording, "No node monitors another node.")
        end = (end_ns - max(1, end_span_ns(recording)), end_ns)
        for pair in pairs:
            if pair.both_alive(end) == [end] and overlaps(pair.suspecting, [end]) == [end]:
                since_ns = next(begin for begin, until in pair.suspecting if begin < end_ns <= until)
                text = f"{pair.monitor} began to suspect {pair.watched} {at(since_ns)}, and never trusted it again"
                why = f"At the end, {pair.monitor} still suspects {pair.watched}, although {pair.watched} is running."
                return overdue(
                    why, Evidence(text, time_ns=since_ns), since_ns=since_ns, waits_for=(pair.monitor, pair.watched)
                )
        return passed("At the end, every node trusted all running nodes.", pairs=len(pairs))


def _not_suspected(pair: Pair, since_ns: int, due: Span) -> CheckResult:
    text = f"{pair.watched} was down while {pair.monitor} was running, for longer than the grace period {at(since_ns)}"
    when = f"from {due[0] / 1e9:.3f} s to {due[1] / 1e9:.3f} s"
    why = f"{pair.monitor} did not always suspect {pair.watched}, which was down, {when}."
    return violated(why, Evidence(text, time_ns=since_ns))
