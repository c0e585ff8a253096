"""The life cycle of nodes: start, init, pause, kill and restart.

    down --start--> starting --init_ok--> up --kill or exit--> down

Each start is a new incarnation, whose first message is `init`. That message bypasses the network, so no fault drops it.
A node is live while it is starting or up, even if it is paused.
"""

import signal
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Literal

import msgspec
import trio

from chaosctl.errors import BUG, REFUSED, RunError
from chaosctl.events import TERMINATED
from chaosctl.history.event_types.runner import Died, Exited, Killed, NoInitOk, Ready, Started, Unread
from chaosctl.history.records import Event
from chaosctl.linux.power_cut import cut_power
from chaosctl.node.host import ArmedPoint, Settings
from chaosctl.node.messages import RUNNER, Arm, Disarm, Exit, Terminate
from chaosctl.runner.journal import Journal
from chaosctl.runtimes.runtime import Launch, Runtime

INIT_CLIENT = "c0"
"""The sender of init. No client of the workload has this id."""

INIT_MSG_ID, GREETING_MSG_ID = 1, 2

INIT_TIMEOUT_NS = 10_000_000_000
"""Maelstrom's timeout, in real time. Time that the node spent waiting for a CPU does not count."""

MIN_INIT_WAIT_NS = 1_000_000_000
"""A node that started less than this before the end of the run is not blamed for a missing init_ok."""

MIN_RESTART_INTERVAL_NS = 100_000_000
"""Throttles a node that is restarted automatically and keeps exiting."""


class Member(msgspec.Struct):
    """The runner's view of one node."""

    name: str
    incarnation: int = -1
    state: Literal["down", "starting", "up"] = "down"
    is_exiting: bool = False
    """A fault has killed or terminated the process, but its exit has not been reported yet."""
    is_paused: bool = False
    is_exit_expected: bool = False
    """A disk fault may make this incarnation kill itself."""
    is_disk_repaired: bool = False
    """That fault has ended. A node that was paused meanwhile may still exit because of it."""
    is_overdue: bool = False
    """This incarnation has been reported for not answering init."""
    next_launch: Callable[[], None] | None = None
    """A pending restart."""
    started_ns: int = 0
    armed: list[ArmedPoint] = msgspec.field(default_factory=list)
    points_seen: dict[str, int] = msgspec.field(default_factory=dict)
    """How often the node has reached each named point, over all incarnations."""
    led_term: int | None = None
    """The term in which the node currently leads, if any."""
    led_since_ns: int = 0


class LaunchConfig(msgspec.Struct, frozen=True):
    """How the nodes of a run are launched."""

    command: tuple[str, ...] | None
    """None for a built-in pattern."""
    settings: Settings
    directory: Callable[[str], str]
    """Maps a node to its data directory."""
    databases: Mapping[str, str]
    """Maps a node to the address of its database server."""
    leader_event: str | None
    stepped_down_event: str | None
    restarts_by_itself: bool
    greeting: Callable[[str], dict[str, Any] | None] = lambda _node: None
    """Maps a node to a second request, such as `topology`, that it must answer before it is up."""
    start_timeout_ns: int = 0
    """Extra time for a service to become ready."""
    is_service: bool = False
    """Whether each node is an adapter with its service, whose child processes may leave the process group."""


class Members:
    """Controls the nodes, and tracks which are live and which lead."""

    def __init__(self, names: tuple[str, ...], launch: LaunchConfig, runtime: Runtime, journal: Journal) -> None:
        self.names = names
        self.members = {name: Member(name) for name in names}
        self.directory = launch.directory
        self.on_start: Callable[[str], None] = lambda _name: None
        """Called as soon as a new incarnation can receive messages."""
        self.not_ready: dict[str, str] = {}
        """The nodes that failed to start, each with the reason."""
        self.is_external = launch.command is not None
        """Whether the nodes run a command rather than a built-in pattern."""
        self._readiness_changed = trio.Event()
        self._has_lost_node = False
        self._launch = launch
        self._runtime = runtime
        self._journal = journal

    @property
    def init_timeout_ns(self) -> int:
        """How long a node may take to answer init."""
        return INIT_TIMEOUT_NS + self._launch.start_timeout_ns

    async def start_all(self, names: list[str]) -> None:
        """Start these nodes, and wait until each is up or listed in `not_ready`."""
        for name in names:
            self.start(name)
        while not self.are_settled():
            await self._readiness_changed.wait()
            self._readiness_changed = trio.Event()

    def start(self, name: str, *, lost: int = 0, wipe: bool = False) -> None:
        """Start a node that is down. Its disk first loses the last `lost` syncs, or everything with `wipe`."""
        member = self.members[name]
        member.incarnation += 1
        member.state = "starting"
        member.is_paused = member.is_exit_expected = member.is_disk_repaired = member.is_overdue = False
        settings = msgspec.structs.replace(
            self._launch.settings,
            directory=self._launch.directory(name),
            database=self._launch.databases.get(name, ""),
            incarnation=member.incarnation,
            armed=[
                msgspec.structs.replace(point, seen=member.points_seen.get(point.name, 0)) for point in member.armed
            ],
            lose_tail=lost,
        )
        member.started_ns = self._runtime.now_ns()
        self._journal.event(Started, node=name, incarnation=member.incarnation, wiped=wipe, lost_syncs=lost)
        command, is_service = self._launch.command, self._launch.is_service
        self._runtime.start(Launch(name, member.incarnation, command, settings, wipe, leaves_group=is_service))
        self._request(name, {"type": "init", "node_id": name, "node_ids": list(self.names)}, INIT_MSG_ID)
        self.on_start(name)
        self._check_init(member, member.incarnation)

    def answered(self, name: str, message_type: str, in_reply_to: int | None) -> None:
        """Handle an answer to init or to the greeting. The node is up once it has answered both."""
        member = self.members[name]
        if member.state != "starting":
            return
        greeting = self._launch.greeting(name)
        if message_type == "init_ok" and greeting is not None:
            self._request(name, greeting, GREETING_MSG_ID)
        elif message_type == "init_ok" or (greeting is not None and in_reply_to == GREETING_MSG_ID):
            member.state = "up"
            self.not_ready.pop(name, None)
            self._journal.event(Ready, node=name, incarnation=member.incarnation)
            self._readiness_changed.set()

    def are_settled(self) -> bool:
        """Return whether every node that was started is up or has failed to start."""
        started = (member for member in self.members.values() if member.incarnation >= 0)
        return all(member.state == "up" or member.name in self.not_ready for member in started)

    def is_any_starting(self) -> bool:
        """Return whether an external node, which may start slowly, can still answer init in time."""
        starting = [member for member in self.members.values() if member.state == "starting"]
        starting += [member for member in self.members.values() if member.is_exiting and member.next_launch]
        return self.is_external and any(not member.is_paused and not member.is_overdue for member in starting)

    def is_listening(self, name: str) -> bool:
        """Return whether messages reach a node. While it starts, a pipe keeps them, but a service's port is closed."""
        state = self.members[name].state
        return state == "up" or (state == "starting" and not self._launch.is_service)

    def is_any_gone(self) -> bool:
        """Return whether a node has exited on its own and will not be started again."""
        return self._has_lost_node

    def is_any_up(self) -> bool:
        return any(member.state == "up" for member in self.members.values())

    def end(self) -> None:
        """At the end of the run, report the nodes that should have answered init by now."""
        for member in self.members.values():
            waited_ns = self._runtime.now_ns() - member.started_ns
            is_awaited = member.state == "starting" and not member.is_paused and not member.is_overdue
            if is_awaited and waited_ns >= MIN_INIT_WAIT_NS:
                self._report_overdue(member, f"in the {waited_ns / 1e9:.1f} s from its start to the end of the run")

    def live(self) -> list[str]:
        """Return the nodes that are up or starting, paused ones included."""
        return [name for name, member in self.members.items() if member.state != "down"]

    def is_live(self, name: str) -> bool:
        return self.members[name].state != "down"

    def leaders(self) -> list[str]:
        """Return the live leaders by descending term. Within a term, the most recent comes first."""
        leading = [member for member in self.members.values() if member.led_term is not None and member.state != "down"]
        leading.sort(key=lambda member: (member.led_term, member.led_since_ns), reverse=True)
        return [member.name for member in leading]

    def saw(self, event: Event) -> None:
        """Track changes of leadership, and the exit of a service after SIGTERM."""
        if event.event == self._launch.leader_event:
            member = self.members[event.node]
            if event.incarnation == member.incarnation:
                member.led_term = int(event.fields.get("term", event.fields.get("epoch", 0)))
                member.led_since_ns = event.time
        elif event.event == self._launch.stepped_down_event:
            self.members[event.node].led_term = None
        elif event.event == TERMINATED and self._launch.is_service:
            self.send_control(event.node, Exit())
            self._went_down(self.members[event.node])

    def terminate(self, name: str, grace_s: float) -> None:
        """Have the adapter send SIGTERM to its service, which stays up until it ends or `grace_s` is over."""
        member = self.members[name]
        if member.state != "up":  # The adapter reads no line before its service is ready.
            self.kill(name)
            return
        self.resume(name)
        member.is_exiting, member.next_launch = True, None
        self.send_control(name, Terminate())
        deadline_ns = self._runtime.now_ns() + round(grace_s * 1e9)
        self._runtime.call_at(deadline_ns, partial(self._end_grace, member, member.incarnation))

    def kill(self, name: str) -> None:
        """Kill a node for a fault. It counts as down at once."""
        member = self.members[name]
        member.next_launch = None  # Of two overlapping crashes, the later one restarts the node.
        if member.state != "down":
            self._kill(member)

    def cut_power(self, name: str) -> None:
        """Discard a service's unsynced writes. A pattern's node loses them in every crash anyway."""
        if self.is_external:
            cut_power(Path(self._launch.directory(name)))

    def expect_exit(self, name: str) -> None:
        """Attribute it to a disk fault if this incarnation kills itself."""
        self.members[name].is_exit_expected, self.members[name].is_disk_repaired = True, False

    def repair_disk(self, name: str) -> None:
        """Note the end of the disk fault. If the node still exits because of it, it is restarted."""
        self.members[name].is_disk_repaired = True

    def restart(self, name: str, *, lost: int = 0, wipe: bool = False) -> None:
        """Start a node as soon as its old process has exited. Does nothing if the node is running."""
        member = self.members[name]
        if member.is_exiting:
            member.next_launch = lambda: self.start(name, lost=lost, wipe=wipe)
        elif member.state == "down":
            self.start(name, lost=lost, wipe=wipe)

    def pause(self, name: str) -> None:
        member = self.members[name]
        if member.state != "down" and not member.is_paused:
            member.is_paused = True
            self._runtime.pause(name)

    def resume(self, name: str) -> None:
        member = self.members[name]
        if member.is_paused:
            member.is_paused = False
            if member.state != "down":
                self._runtime.resume(name)

    def send_control(self, name: str, message: msgspec.Struct) -> None:
        """Send a control message to a node if it is live, bypassing the network."""
        if self.is_live(name):
            self._runtime.deliver(name, msgspec.json.encode({"src": RUNNER, "dest": name, "body": message}))

    def arm(self, name: str, point: ArmedPoint) -> None:
        """Arm a named point for this incarnation and those to come."""
        self.members[name].armed.append(point)
        self.send_control(name, Arm(**msgspec.structs.asdict(point)))

    def disarm(self) -> None:
        """Disarm all named points on all nodes."""
        for name, member in self.members.items():
            if member.armed:
                member.armed.clear()
                self.send_control(name, Disarm())

    def exited(self, name: str, incarnation: int, status: int) -> None:
        """Record the exit of a process and do any pending restart. Raises RunError if the node refused to run."""
        member = self.members[name]
        if incarnation != member.incarnation:
            return
        is_disk_failure = member.is_exit_expected and status == -signal.SIGKILL and not member.is_exiting
        expected = member.is_exiting or is_disk_failure
        if unread := self._runtime.inbox_left(name):
            self._journal.event(Unread, node=name, count=unread)
        was_starting = member.state == "starting"
        if expected:
            self._journal.event(Exited, node=name, incarnation=incarnation, status=status, expected=True)
        else:
            self._record_unexpected_exit(member, status)
        self._went_down(member)
        member.is_exiting = False
        if member.next_launch is not None:
            self._launch_pending(member)
        elif is_disk_failure and member.is_disk_repaired:
            self.start(name)
        if not expected:
            self._exited_on_its_own(member, status, was_starting=was_starting)

    def _end_grace(self, member: Member, incarnation: int) -> None:
        if member.incarnation == incarnation and member.is_exiting:
            self._kill(member)

    def _kill(self, member: Member) -> None:
        self._journal.event(Killed, node=member.name, incarnation=member.incarnation)
        self._went_down(member)
        member.is_exiting = True
        self._runtime.kill(member.name)

    def _record_unexpected_exit(self, member: Member, status: int) -> None:
        """Record an exit with its likely cause. Raises RunError if the node refused to run."""
        name = member.name
        self._journal.event(
            Exited,
            node=name,
            incarnation=member.incarnation,
            status=status,
            expected=False,
            was_starting=member.state == "starting",
            error=self._runtime.stderr_excerpt(name).cause,
            bug=self._last_line(name, BUG) or None,
        )
        if refusal := self._last_line(name, REFUSED):
            raise RunError(f"{name} ended: {refusal}")

    def _exited_on_its_own(self, member: Member, status: int, *, was_starting: bool) -> None:
        """Count an exit that no fault caused as a problem, and restart the node if `system.on_exit` says so."""
        self._has_lost_node = not self._launch.restarts_by_itself
        when = " before it answered init" if was_starting else ""
        why = f"ended{when} ({_status_text(status)}){self._stderr_summary(member.name)}"
        self._journal.event(Died, node=member.name, status=status, why=why)
        if was_starting:
            self.not_ready[member.name] = f"ended before answering init ({_status_text(status)})"
        elif not self._launch.restarts_by_itself:
            self.not_ready[member.name] = f"ended before all nodes were ready ({_status_text(status)})"
        if self._launch.restarts_by_itself and member.state == "down":
            member.next_launch = partial(self.start, member.name)
            at_ns = max(self._runtime.now_ns(), member.started_ns + MIN_RESTART_INTERVAL_NS)
            self._runtime.call_at(at_ns, partial(self._launch_pending, member))
        self._readiness_changed.set()

    def _launch_pending(self, member: Member) -> None:
        """Do the pending restart, unless a crash has cancelled it."""
        launch, member.next_launch = member.next_launch, None
        if launch is not None and member.state == "down":
            launch()

    def _request(self, name: str, body: dict[str, Any], msg_id: int) -> None:
        """Send init or the greeting, bypassing the network."""
        line = {"src": INIT_CLIENT, "dest": name, "body": body | {"msg_id": msg_id}}
        self._runtime.deliver(name, msgspec.json.encode(line))

    def _went_down(self, member: Member) -> None:
        member.state = "down"
        member.is_paused = False
        member.led_term = None

    def _check_init(self, member: Member, incarnation: int) -> None:
        """Report a node whose init timeout has passed, or schedule another check for its deadline."""
        is_current = member.incarnation == incarnation or self._journal.zero_ns is None
        if not is_current or member.state != "starting" or member.is_paused:
            return
        limit_ns = round(self.init_timeout_ns / self._runtime.slowdown)
        end_ns = member.started_ns + limit_ns + self._runtime.kept_waiting_ns(member.name)
        if self._runtime.now_ns() < end_ns:
            self._runtime.call_at(end_ns, partial(self._check_init, member, incarnation))
        else:
            self._report_overdue(member, f"within {self.init_timeout_ns / 1e9:g} s (is stdout flushed?)")
            self._readiness_changed.set()

    def _report_overdue(self, member: Member, how_long: str) -> None:
        member.is_overdue = True
        asked = "init, or the topology," if self._launch.greeting(member.name) else "init"
        self.not_ready[member.name] = f"did not answer {asked} {how_long}"
        why = f"no answer {how_long}{self._stderr_summary(member.name)}"
        self._journal.event(NoInitOk, node=member.name, incarnation=member.incarnation, why=why)

    def _last_line(self, name: str, prefix: str) -> str:
        """Return the rest of a pattern's or adapter's last stderr line, if it starts with `prefix`."""
        is_ours = not self.is_external or self._launch.is_service
        last = self._runtime.stderr_excerpt(name).last
        return last.removeprefix(prefix) if is_ours and last.startswith(prefix) else ""

    def _stderr_summary(self, name: str) -> str:
        """Return a clause that quotes the first and last stderr line, or "" if there is no output."""
        if bug := self._last_line(name, BUG):
            return f" by a bug in chaosctl: {bug}"
        stderr = self._runtime.stderr_excerpt(name)
        if not stderr.first:
            return ""
        ending = f" and ends with {stderr.last!r}" if stderr.last != stderr.first else ""
        return f"; its stderr begins with {stderr.first!r}{ending}"


def _status_text(status: int) -> str:
    return f"killed by signal {-status}" if status < 0 else f"exit status {status}"
