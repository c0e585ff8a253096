"""Receives the reports that nodes address to the runner: events, syncs, named points and problems.

Reports bypass the network. Each is recorded, then passed to the faults and script steps whose triggers may wait for it.
"""

from typing import Any

import msgspec

from chaosctl.faults.schedule import Schedule
from chaosctl.history.event_types.runner import MalformedLine, NodeProblem, PointReached, Synced
from chaosctl.history.records import Event
from chaosctl.network.labelled import LabelledMessage
from chaosctl.node.points import EVERY_POINT
from chaosctl.runner.journal import Journal
from chaosctl.runner.lateness import Lateness
from chaosctl.runner.members import Members
from chaosctl.runner.script import Script

MAX_QUOTED_BYTES = 200


class EventReport(msgspec.Struct, tag_field="type", tag="event"):
    """A node emitted an event. `id` is node, incarnation and sequence number, such as "n1/0/17"."""

    event: str = ""
    role: str = ""
    id: str = ""
    fields: dict[str, Any] = {}


class SyncReport(msgspec.Struct, tag_field="type", tag="synced"):
    """A node synced its disk. `late_ns` is how much longer that took than configured."""

    writes: int | None = None
    duration_ns: int | None = None
    late_ns: int = 0


class PointReport(msgspec.Struct, tag_field="type", tag="point_reached"):
    """A node reached a named point for the nth time."""

    point: str = ""
    nth: int = 0
    action: str = ""
    armed: int = 0
    """If a trigger for any point fired, the number of points that it counted; otherwise 0."""


class ProblemReport(msgspec.Struct, tag_field="type", tag="problem"):
    """A node hit an error that no fault explains."""

    what: str = ""


_decode_report = msgspec.json.Decoder(EventReport | SyncReport | PointReport | ProblemReport).decode


class NodeListener:
    """Implements `router.Listener`."""

    def __init__(
        self, journal: Journal, members: Members, schedule: Schedule, script: Script, lateness: Lateness
    ) -> None:
        self.wanted_types: set[str] = set()
        self._journal = journal
        self._members = members
        self._schedule = schedule
        self._script = script
        self._lateness = lateness

    def begin(self) -> None:
        """Subscribe to the message types that triggers wait for. The script must have begun."""
        self.wanted_types = self._schedule.wanted_types  # Not a copy: a stepwise run adds faults later.
        self.wanted_types |= self._script.wanted_types

    def saw_message(self, process: str, dest: str, message_type: str) -> None:
        self._schedule.saw_message(process, dest, message_type)
        self._script.saw_message(process, dest, message_type)

    def saw_labelled(self, message: LabelledMessage) -> None:
        self._schedule.saw_labelled(message)
        self._script.saw_labelled(message)

    def saw_report(self, node: str, body: msgspec.Raw) -> None:
        if self._journal.is_history_closed:
            return
        try:
            report = _decode_report(body)
        except msgspec.MsgspecError:
            excerpt = bytes(body)[:MAX_QUOTED_BYTES].decode("utf-8", "replace")
            self._journal.event(MalformedLine, node=node, line=excerpt)
            return
        match report:
            case EventReport():
                self._on_event(node, report)
            case SyncReport():
                self._journal.event(Synced, node=node, writes=report.writes, duration_ns=report.duration_ns)
                self._lateness.saw_sync(report.late_ns)
            case PointReport():
                self._on_point(node, report)
            case ProblemReport():
                self._journal.event(NodeProblem, node=node, why=report.what)

    def _on_event(self, node: str, report: EventReport) -> None:
        event = Event(
            time=self._journal.now_ns(),
            node=node,
            event=report.event,
            role=report.role,
            incarnation=_incarnation(report.id),
            id=report.id,
            fields=report.fields,
        )
        self._journal.record(event)
        self._members.saw_event(event)
        self._schedule.saw_event(event)
        if self._script.waiting:
            self._script.saw_event(event)

    def _on_point(self, node: str, report: PointReport) -> None:
        point = report.point
        nth = report.nth
        self._journal.event(PointReached, node=node, point=point, nth=nth)
        member = self._members.members[node]
        member.points_seen[point] = nth
        if report.armed:  # This trigger fires once, so do not arm it again after a restart.
            point = EVERY_POINT
            nth = report.armed
            member.armed = [armed for armed in member.armed if (armed.name, armed.nth) != (point, nth)]
        self._schedule.saw_point(node, point, nth)
        if report.action == "crash":
            self._members.kill(node)


def _incarnation(event_id: str) -> int:
    """Return the incarnation in an event id, or 0 if the id has another format."""
    _, _, numbers = event_id.partition("/")
    incarnation = numbers.partition("/")[0]
    return int(incarnation) if incarnation.isdecimal() else 0
