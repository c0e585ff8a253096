"""Checks that an election has settled by the end of a run. `elections.py` checks its rules.

An election has *settled* if there is one leader after the grace period (`EventualLeader`), and all members know that
leader (`LeaderAgreement`). These two checks apply to any election algorithm, because they read only the events with
which nodes claim leadership, name a leader and step down.

A correct system may be in the middle of an election at any single instant. So "at the end" means at some moment in a
short window before the end (`final_window_ns`). If the checks find no such moment, they report *overdue* and not a
violation, because more time could still bring a leader. `findings.liveness` then decides whether there was enough time.
"""

from collections.abc import Iterator
from itertools import pairwise, zip_longest
from typing import NamedTuple

from chaosctl.analysis.checks.check import Check, Timing, final_window_ns
from chaosctl.analysis.checks.evidence import event_evidence
from chaosctl.analysis.checks.needs import CompleteRun, Declared, NamedLeaders
from chaosctl.analysis.facts.consensus.leadership import (
    LeaderChange,
    known_until_ns,
    leader_changes,
    leader_sets_between,
    silent_nodes_at,
    terms_of,
    view_changes,
)
from chaosctl.analysis.facts.run.damaged_files import damaged_nodes
from chaosctl.analysis.facts.run.node_lifetimes import nodes_down_at
from chaosctl.analysis.findings.advice import not_applicable
from chaosctl.analysis.findings.result import CheckResult, Evidence, Rank, overdue, passed
from chaosctl.node.messages import RUNNER
from chaosctl.recording.event_types.consensus import (
    LeaderAnswer,
    LeaderClaim,
    LeaderSeen,
)
from chaosctl.recording.event_types.runner import NotRecovered
from chaosctl.recording.events import events_of, node_events
from chaosctl.recording.recording import Recording


class EventualLeader(Check):
    """After the grace period, there is exactly one leader."""

    violation = "the run ended without a single leader"
    rank = Rank.PROGRESS
    timing = Timing.END_OF_RUN
    needs = (Declared("leader", lambda pattern: pattern.leader_event), CompleteRun())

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
            return passed("At the end, there was exactly one leader.")

        rivals = max(leader_sets, key=len)
        if rivals:
            why = f"At the end, {' and '.join(sorted(rivals))} each claim to be leader."
            evidence = [event_evidence(claim, "became leader and did not step down") for claim in rivals.values()]
        else:
            why = "At the end, there is no leader."
            evidence = []
            if claims := node_events(recording, info.leader_event):
                evidence = [event_evidence(LeaderClaim.from_row(claims[-1]), "was the last node that became leader")]
        return overdue(why, *evidence, since_ns=_single_leader_until_ns(recording), waits_for=info.nodes)


def _single_leader_until_ns(recording: Recording) -> int:
    """Return when the last period with exactly one leader ended, or 0 if there was none."""
    changes = [change for change in leader_changes(recording) if change.time_ns <= recording.info.end_ns]
    ends_ns = [after.time_ns for before, after in pairwise(changes) if len(before.claims) == 1]
    return max(ends_ns, default=0)


class LeaderAgreement(Check):
    """After the grace period, all running members agree on the leader, and that leader is running.

    A service gets this check if its followers name the leader in their response to the `leader` request.
    """

    violation = "nodes agreed on no running leader"
    rank = Rank.PROGRESS
    timing = Timing.END_OF_RUN
    needs = (NamedLeaders(), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        info = recording.info
        members = _members(recording)
        # A view says whom each member names as leader. It lasts until the following view.
        views = [view for view in view_changes(recording) if view.time_ns <= info.end_ns]
        window_start_ns = info.end_ns - final_window_ns(recording)

        disagreed_since_ns = 0
        for agreement in _agreements(recording, members, views, window_start_ns):
            if agreement.end_ns >= window_start_ns:
                why = f"At the end, all running members recognized {agreement.leader} as leader."
                return passed(why, members=len(agreement.running))
            disagreed_since_ns = agreement.end_ns

        final_view = views[-1]
        why = _describe_disagreement(recording, members, final_view)
        return overdue(why, *_view_evidence(recording, final_view), since_ns=disagreed_since_ns, waits_for=info.nodes)


def _describe_disagreement(recording: Recording, members: set[str], view: LeaderChange) -> str:
    """Return whom each member names, or only the nodes that are down, if all others agree."""
    unavailable = {each.node for outage in events_of(recording, NotRecovered) for each in outage.unserved}
    unavailable |= silent_nodes_at(recording, recording.info.end_ns)
    absent = {node for node in members & unavailable if not view.leader_of(node)}
    named = {view.leader_of(node) for node in members - absent}
    if absent and len(named) == 1 and named <= members - absent:
        return f"At the end, {' and '.join(sorted(absent))} still served no requests, and named no leader."
    names = ", ".join(f"{node}: {view.leader_of(node) or 'none'}" for node in sorted(members))
    return f"At the end, the members disagree on the leader ({names})."


def _members(recording: Recording) -> set[str]:
    """Return the nodes that have answered a poll, and all whose role names leaders, even if they never named one."""
    roles = {event.role for event in events_of(recording, LeaderSeen)}
    return set(_last_poll_answers(recording)).union(*map(recording.info.hosts_of, roles))


class _Agreement(NamedTuple):
    """Until `end_ns`, the `running` members named one of themselves as the leader."""

    leader: str
    running: set[str]
    end_ns: int


def _agreements(
    recording: Recording, members: set[str], views: list[LeaderChange], window_start_ns: int
) -> Iterator[_Agreement]:
    # A node with a damaged file need not serve, so it need not know the leader. The others may still name it.
    damaged = damaged_nodes(recording)
    for view, next_view in zip_longest(views, views[1:]):
        # A view may have begun long before the window. What counts then is who runs when the window opens.
        running = members - nodes_down_at(recording, max(view.time_ns, window_start_ns))
        leaders = {view.leader_of(node) for node in running - damaged}
        if len(leaders) == 1 and leaders <= running:
            [leader] = running & leaders
            yield _Agreement(leader, running, end_ns=next_view.time_ns if next_view else recording.info.end_ns)


def _view_evidence(recording: Recording, view: LeaderChange) -> Iterator[Evidence]:
    """Cite whom each node names as leader in the final view."""
    for node, claim in view.claims.items():
        yield event_evidence(claim, f"recognized {view.leader_of(node)} as leader")
    answers = _last_poll_answers(recording)
    silent = silent_nodes_at(recording, recording.info.end_ns)
    for node in sorted(answers.keys() - view.claims.keys() - nodes_down_at(recording, recording.info.end_ns)):
        yield event_evidence(answers[node], "stopped responding" if node in silent else "reported no leader")


def _last_poll_answers(recording: Recording) -> dict[str, LeaderAnswer]:
    """Return the last answer of each node of a real service. Such nodes report no events, so chaosctl polls them."""
    return {each.node: each for each in events_of(recording, LeaderAnswer) if each.time <= recording.info.end_ns}
