"""What became of an operator's commands that should make a node the leader (`Role.handover_commands`).

A node that is down or isolated cannot report that its handover has failed. So we derive that from who was the leader.
"""

from typing import NamedTuple

from chaosctl.analysis.facts.consensus.leadership import terms_of
from chaosctl.analysis.facts.run.node_lifetimes import downtimes_of
from chaosctl.faults.node_faults import Operator
from chaosctl.recording.recording import Recording
from chaosctl.support.units import END_OF_TIME, to_ns


class FailedHandover(NamedTuple):
    """A command after which none of the `nodes` that got it became the leader."""

    time_ns: int
    command: str
    nodes: list[str]


def failed_handovers(recording: Recording) -> list[FailedHandover]:
    """Return the failed handovers in order. An unfinished run has none, because its last one may be in flight."""
    if not recording.complete:
        return []
    failures = []
    for row in recording.faults:
        if row.phase != "applied" or not isinstance(row.fault, Operator):
            continue
        leader_transfer = row.fault.command in recording.info.vocabulary.handover_commands
        if leader_transfer and not any(_has_taken_over(recording, node, row.time) for node in row.targets):
            failures.append(FailedHandover(row.time, row.fault.command, row.targets))
    return failures


def _has_taken_over(recording: Recording, node: str, command_ns: int) -> bool:
    """Return whether a node was the leader within the system's recovery time, and before a crash made it forget."""
    recovery_s = recording.info.timing.recovery
    deadline_ns = command_ns + to_ns(recovery_s) if recovery_s else END_OF_TIME
    for downtime in downtimes_of(recording).get(node, []):
        if downtime.is_death and command_ns < downtime.started_ns:
            deadline_ns = min(deadline_ns, downtime.died_ns)
    own_terms = [term for term in terms_of(recording) if term.node == node]
    return any(term.start_ns <= deadline_ns and command_ns <= term.end_ns for term in own_terms)
