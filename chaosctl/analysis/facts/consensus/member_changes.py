"""What became of an operator's commands to add and remove members, in a pattern that `changes_members`.

A command such as "add n4" only asks for a change. The change has happened once a leader reports the new members as
committed. If no such report follows the command, the change has failed, and this module finds out why.
"""

from typing import NamedTuple

from chaosctl.faults.node_faults import Operator
from chaosctl.faults.row import FaultRow
from chaosctl.recording.event_types.consensus import ChangeStalled, MembersCommitted
from chaosctl.recording.event_types.runner import Exited
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.support.units import END_OF_TIME


class CommittedChange(NamedTuple):
    """The addition or removal of `node`. `members` are the members after the change."""

    time_ns: int
    node: str
    members: list[str]

    @property
    def command(self) -> str:
        return "add" if self.node in self.members else "remove"


class FailedChange(NamedTuple):
    """A command that no committed change has followed. `text` is a clause such as "n4 was not added: ..."."""

    time_ns: int
    text: str


class _MemberCommand(NamedTuple):
    """An operator's command to add or remove `node`. The node that received the command is in `row.targets`."""

    row: FaultRow
    command: str
    node: str


@cached_per_recording
def committed_changes(recording: Recording) -> list[CommittedChange]:
    """Return the changes in order, each at the time when a leader first knew that it is committed."""
    if not recording.info.membership.changes_members:
        return []
    changes: list[CommittedChange] = []
    members = set(recording.info.membership.members)
    last_index = 0
    for event in events_of(recording, MembersCommitted):
        # A later leader may report the same change again. We recognize that by `index`, the change's position in the
        # log.
        if event.index > last_index:
            for node in sorted(members.symmetric_difference(event.members)):
                changes.append(CommittedChange(event.time, node, event.members))
            members = set(event.members)
            last_index = event.index
    return changes


def failed_changes(recording: Recording) -> list[FailedChange]:
    """Return the commands that had no effect, each with the reason."""
    if not recording.info.membership.changes_members:
        return []
    commands = []
    for row in recording.faults:
        if row.phase == "applied" and isinstance(row.fault, Operator) and row.fault.command in ("add", "remove"):
            commands.append(_MemberCommand(row, row.fault.command, row.fault.arguments["node"]))

    last_commit_ns = {(change.command, change.node): change.time_ns for change in committed_changes(recording)}
    failures = []
    for row, command, node in commands:
        if last_commit_ns.get((command, node), -1) >= row.time:  # With -1, the change was never committed.
            continue
        # Whatever happens after the next command about the same node belongs to that command.
        later_ns = [other.row.time for other in commands if other.node == node and other.row.time > row.time]
        why = _why_not_committed(recording, row, node, until_ns=min(later_ns, default=END_OF_TIME))
        verb = "added" if command == "add" else "removed"
        failures.append(FailedChange(row.time, f"{node} was not {verb}: {why}"))
    return failures


def _why_not_committed(recording: Recording, command: FaultRow, node: str, until_ns: int) -> str:
    """Return a clause that says why the command to add or remove `node` had no effect before `until_ns`.

    The clause gives the last reason that a leader reported. It also says if the node that got the command crashed,
    because that node keeps repeating the command, which is lost in a crash.
    """
    why = "no leader received the command"
    for stall in events_of(recording, ChangeStalled):
        if stall.subject == node and command.time <= stall.time < until_ns:
            why = stall.why
    for crash in events_of(recording, Exited):
        if crash.node in command.targets and command.time <= crash.time < until_ns:
            return f"{why}, and then {crash.node}, which had accepted the command, crashed"
    return why
