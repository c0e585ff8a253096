"""Checks of what leadership achieves: old leaders and minorities have no effect, and one leader remains at the end.

They apply to any election algorithm. Two nodes may both believe that they lead, as long as only one of them can act
(M. Kleppmann, "How to do distributed locking", 2016).

Each leader has a higher *term* than the one before. It sends that number as a *fencing token* with each write to a
shared *resource*, which must refuse tokens below the highest that it has seen:

    the resource accepts a write of n2 with token 8
    the resource accepts a write of n1 with token 7    violation: the old leader still has an effect
"""

from collections.abc import Iterator
from itertools import pairwise, product, zip_longest
from operator import attrgetter
from typing import ClassVar, NamedTuple

from msgspec.structs import replace

from chaosctl.checkers.check import (
    client_name,
    event_evidence,
    final_window_ns,
    hosts_of,
    operation_evidence,
    timed_evidence,
)
from chaosctl.history.calls import Call, answered, calls_of
from chaosctl.history.downtimes import down_at
from chaosctl.history.event_types.elections import LeaderClaim, LeaderSeen, WorkWritten
from chaosctl.history.events import events_of, node_events
from chaosctl.history.leadership import leader_changes, leading_between, view_changes
from chaosctl.history.phases import occurrences
from chaosctl.history.recording import Recording
from chaosctl.history.records import Operation
from chaosctl.node.messages import RUNNER
from chaosctl.verdict.advice import not_applicable
from chaosctl.verdict.result import CheckResult, Evidence, Rank, overdue, passed, untested, violated


class OneEffectiveLeader:
    """An old leader has no effect: no work happens in a term after work in a higher one.

    If clients only ask who leads, the term in the answers never decreases, and each term has one leader.
    """

    needs: ClassVar[tuple[str, ...]] = ("ok:who-leads|work",)

    def judge(self, recording: Recording) -> CheckResult:
        return _judge_writes(recording) if calls_of(recording, "work") else _judge_answers(recording)


class LeaderInTheEnd:
    """After the grace period, exactly one node leads."""

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("complete",)

    def judge(self, recording: Recording) -> CheckResult:
        info = recording.info
        if info.leader_event is None:
            return not_applicable(recording, "The pattern does not declare which event makes a node leader.")
        if all(row.role == RUNNER for row in recording.events):
            return not_applicable(recording, "The nodes reported no events.")
        leader_sets = leading_between(recording, info.end_ns - final_window_ns(recording), info.end_ns)
        if any(len(leaders) == 1 for leaders in leader_sets):
            return passed("At the end, one node led.")
        if rivals := max(leader_sets, key=len):
            why = f"At the end, {' and '.join(sorted(rivals))} lead at the same time."
            evidence = [event_evidence(claim, "became leader and did not step down") for claim in rivals.values()]
        else:
            why = "At the end, no node leads."
            last = map(LeaderClaim.from_row, node_events(recording, info.leader_event)[-1:])
            evidence = [event_evidence(claim, "was the last node that became leader") for claim in last]
        return overdue(why, *evidence, since_ns=_single_leader_until_ns(recording), waits_for=info.nodes)


class LeaderAgreed:
    """After the grace period, all running members name the same leader, and that leader is running."""

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs: ClassVar[tuple[str, ...]] = ("events:leader_seen", "complete")

    def judge(self, recording: Recording) -> CheckResult:
        info = recording.info
        members = {node for event in events_of(recording, LeaderSeen) for node in hosts_of(recording, event.role)}
        window_start_ns = info.end_ns - final_window_ns(recording)
        views = [view for view in view_changes(recording) if view.time_ns <= info.end_ns]

        # A view says whom each member names as leader. It lasts until the following view.
        agreed_until_ns = 0
        for view, following in zip_longest(views, views[1:]):
            running = members - down_at(recording, max(view.time_ns, window_start_ns))
            leaders = {view.leader_of(node) for node in running}
            if len(leaders) == 1 and leaders <= running:
                agreed_until_ns = following.time_ns if following else info.end_ns
                if agreed_until_ns >= window_start_ns:
                    return passed(f"At the end, all members named {leaders.pop()} as leader.", members=len(running))

        last = views[-1]
        names = ", ".join(f"{node}: {last.leader_of(node) or 'none'}" for node in sorted(members))
        return overdue(
            f"At the end, the members do not name the same leader ({names}).",
            *(event_evidence(claim, f"named {last.leader_of(node)} as leader") for node, claim in last.claims.items()),
            since_ns=agreed_until_ns,
            waits_for=info.nodes,
        )


class MinoritySilent:
    """A side of a partition without a majority completes no operation that starts there.

    Only nodes that vote count. With `tie_breaker`, half of them is enough on the side of that node. A leader may use a
    lease that it got before the partition.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        sides = list(_minorities(recording))
        asked = 0
        for call, side in product(calls_of(recording), sides):
            if side.start_ns < call.invoked.time < side.end_ns and call.nodes <= side.nodes:
                asked += 1
                if call.outcome == "ok" and call.last.time < side.end_ns:
                    return _served_by_minority(recording, call, side)
        if not asked and (sides or not recording.info.pattern):
            advice = f"Cut off a minority for at least {1 + recording.info.lingers:g} s."
            return untested(f"Clients sent no operation to a side without a majority. {advice}")
        return passed("No side without a majority completed an operation.", sides=len(sides), asked=asked)


def _single_leader_until_ns(recording: Recording) -> int:
    """Return when the last period with exactly one leader ended, or 0 if there was none."""
    changes = [change for change in leader_changes(recording) if change.time_ns <= recording.info.end_ns]
    ends_ns = [after.time_ns for before, after in pairwise(changes) if len(before.claims) == 1]
    return max(ends_ns, default=0)


class _Write(NamedTuple):
    """A write that the shared resource accepted, according to the resource or to a client."""

    position: int
    token: int
    holder: str
    source: WorkWritten | Operation

    def evidence(self) -> Evidence:
        text = f"the resource accepted write {self.position} of {self.holder} with token {self.token},"
        if isinstance(self.source, Operation):
            return operation_evidence(self.source, text)
        return timed_evidence(text, self.source.time, events=(self.source.id,) if self.source.id else ())


def _judge_writes(recording: Recording) -> CheckResult:
    """Fencing tokens must not decrease in the resource's own order of writes."""
    # Events come first, so that the evidence has the time of the write and not that of its answer.
    writes = [_Write(event.position, event.token, event.holder, event) for event in events_of(recording, WorkWritten)]
    writes += [
        _Write(int(call.result["position"]), int(call.result["token"]), call.result["holder"], call.last)
        for call in answered(recording, "work")
    ]
    writes.sort(key=attrgetter("position"))
    highest = writes[0]
    for write in writes:
        if write.token < highest.token:
            why = f"The resource accepted fencing token {write.token} after token {highest.token}."
            return violated(why, highest.evidence(), write.evidence())
        highest = max(highest, write, key=attrgetter("token"))
    count = len({write.position for write in writes})
    return passed("The resource accepted all writes in the order of their fencing tokens.", work=count)


class _Answer(NamedTuple):
    """An answer to `who-leads`."""

    leader: str
    term: int
    row: Operation

    def evidence(self) -> Evidence:
        text = f"{self.row.node or 'a node'} told {client_name(self.row)} that {self.leader} leads term {self.term},"
        return operation_evidence(self.row, text)


def _judge_answers(recording: Recording) -> CheckResult:
    """Each term must have one leader, and no answer a lower term than one that preceded its request."""
    newest: _Answer | None = None
    newest_at_invocation: dict[int, _Answer | None] = {}
    by_term: dict[int, _Answer] = {}
    for row in recording.operations:
        if row.f != "who-leads":
            continue
        if row.type == "invoke":
            newest_at_invocation[row.process] = newest
        elif row.type == "ok" and row.process in newest_at_invocation:
            answer = _Answer(row.value["leader"], int(row.value["term"]), row)
            first = by_term.setdefault(answer.term, answer)
            if first.leader != answer.leader:
                why = f"Clients received two leaders for term {answer.term}."
                return violated(why, first.evidence(), answer.evidence())
            earlier = newest_at_invocation.pop(row.process)
            if earlier and answer.term < earlier.term:
                return _old_leader_named(earlier, answer)
            if newest is None or answer.term > newest.term:
                newest = answer
    return passed("No client received an old leader.", terms=len(by_term))


def _old_leader_named(earlier: _Answer, later: _Answer) -> CheckResult:
    why = (
        f"{later.row.node} named the old leader {later.leader} (term {later.term}) after"
        f" {earlier.row.node} had named {earlier.leader} (term {earlier.term})."
    )
    return violated(why, earlier.evidence(), later.evidence())


class _Minority(NamedTuple):
    """One side of a partition, and the time in which it must not serve."""

    nodes: set[str]
    start_ns: int
    end_ns: int
    fault_occurrence: int


def _minorities(recording: Recording) -> Iterator[_Minority]:
    info = recording.info
    voters = set(info.members or info.nodes)
    for fault in occurrences(recording, info.end_ns):
        start_ns = fault.start_ns + round(info.lingers * 1e9)  # An earlier lease may be valid until then.
        if len(fault.row.groups) < 2 or start_ns >= fault.end_ns:
            continue
        for group in fault.row.groups:
            inside = len(voters.intersection(group))
            outside = len(voters.difference(group))
            loses_tie = inside == outside and info.options.get("tie_breaker") not in group
            if inside < outside or loses_tie:
                yield _Minority(set(group), start_ns, fault.end_ns, fault.row.occurrence)


def _served_by_minority(recording: Recording, call: Call, side: _Minority) -> CheckResult:
    request = call.invoked
    size = f"{len(side.nodes)} of {len(recording.info.nodes)} nodes"
    sent = operation_evidence(request, f"{client_name(request)} sent {request.f} to {request.node}")
    return violated(
        f"{call.last.node} completed an operation although its side of the partition had no majority ({size}).",
        replace(sent, faults=(side.fault_occurrence,)),
        operation_evidence(call.last, f"{call.last.node} completed it"),
    )
