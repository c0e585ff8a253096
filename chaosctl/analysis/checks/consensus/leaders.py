"""Checks that an election settles: after the grace period there is one leader, and all members know it.

The checks apply to any election algorithm, and read only the events with which nodes claim, name and give up
leadership.

A correct system may be in the middle of an election at any single instant. So "at the end" means at some moment in a
short window before the end (`final_window_ns`). If the checks find no such moment, they report *overdue* and not a
violation, because more time could still bring a leader. `verdict.liveness` then decides whether there was enough time.
"""

from itertools import pairwise, zip_longest
from typing import ClassVar

from chaosctl.analysis.checks.check import final_window_ns, hosts_of
from chaosctl.analysis.checks.evidence import event_evidence
from chaosctl.analysis.checks.needs import CompleteRun, Reported
from chaosctl.analysis.history.downtimes import nodes_down_at
from chaosctl.analysis.history.event_types.elections import LeaderClaim, LeaderSeen
from chaosctl.analysis.history.events import events_of, node_events
from chaosctl.analysis.history.leadership import leader_changes, leader_sets_between, view_changes
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.advice import not_applicable
from chaosctl.analysis.verdict.result import CheckResult, Rank, overdue, passed
from chaosctl.node.messages import RUNNER


class LeaderInTheEnd:
    """After the grace period, exactly one node leads."""

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs = (CompleteRun(),)

    def judge(self, recording: Recording) -> CheckResult:
        info = recording.info
        if info.leader_event is None:
            return not_applicable(recording, "The pattern does not declare which event makes a node leader.")
        if all(row.role == RUNNER for row in recording.events):  # Only chaosctl itself reported events.
            return not_applicable(recording, "The nodes reported no events.")

        # Each set has the nodes that led at one moment of the window, with the events in which they claimed to.
        leader_sets = leader_sets_between(recording, info.end_ns - final_window_ns(recording), info.end_ns)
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
    """After the grace period, all running members name the same leader, and that leader is running."""

    rank: ClassVar[Rank] = Rank.PROGRESS
    needs = (Reported("leader_seen"), CompleteRun())

    def judge(self, recording: Recording) -> CheckResult:
        info = recording.info
        # The members are all nodes with a role that names leaders, including nodes that have never named one.
        members = {node for event in events_of(recording, LeaderSeen) for node in hosts_of(recording, event.role)}
        window_start_ns = info.end_ns - final_window_ns(recording)
        # A view says whom each member names as leader. It lasts until the following view.
        views = [view for view in view_changes(recording) if view.time_ns <= info.end_ns]

        agreed_until_ns = 0  # The end of the last view in which the members agreed.
        for view, next_view in zip_longest(views, views[1:]):
            # A view may have begun long before the window. What counts then is who runs when the window opens.
            running = members - nodes_down_at(recording, max(view.time_ns, window_start_ns))
            leaders = {view.leader_of(node) for node in running}
            agree_on_running_leader = len(leaders) == 1 and leaders <= running
            if agree_on_running_leader:
                agreed_until_ns = next_view.time_ns if next_view else info.end_ns
                if agreed_until_ns >= window_start_ns:
                    return passed(f"At the end, all members named {leaders.pop()} as leader.", members=len(running))

        final_view = views[-1]
        names = ", ".join(f"{node}: {final_view.leader_of(node) or 'none'}" for node in sorted(members))
        why = f"At the end, the members do not name the same leader ({names})."
        evidence = [
            event_evidence(claim, f"named {final_view.leader_of(node)} as leader")
            for node, claim in final_view.claims.items()
        ]
        return overdue(why, *evidence, since_ns=agreed_until_ns, waits_for=info.nodes)


def _single_leader_until_ns(recording: Recording) -> int:
    """Return when the last period with exactly one leader ended, or 0 if there was none."""
    changes = [change for change in leader_changes(recording) if change.time_ns <= recording.info.end_ns]
    ends_ns = [after.time_ns for before, after in pairwise(changes) if len(before.claims) == 1]
    return max(ends_ns, default=0)
