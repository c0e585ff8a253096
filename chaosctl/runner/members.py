"""The life cycle of nodes: start, init, pause, kill and restart.

    down --start--> starting --init_ok--> up --kill or exit--> down

Each start is a new incarnation, whose first message is `init`. That message bypasses the network, so no fault drops it.
A node is live while it is starting or up, even if it is paused.
"""

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Literal

import msgspec
import trio
from msgspec.structs import asdict, replace

from chaosctl.errors import BUG, OWN_ERROR, REFUSED, RunError
from chaosctl.events import TERMINATED
from chaosctl.history.event_types.runner import Died, Exited, Killed, NoInitOk, Ready, Started, Unread
from chaosctl.history.records import Event
from chaosctl.linux.power_cut import cut_power
from chaosctl.node.host import ArmedPoint, Settings
from chaosctl.node.messages import RUNNER, Arm, Disarm, Exit, Terminate
from chaosctl.runner.journal import Journal
from chaosctl.runner.leaders import Leaders
from chaosctl.runtimes.runtime import KILLED, Launch, Runtime

INIT_CLIENT = "c0"
"""The sender of init. No client of the workload has this id."""

INIT_MSG_ID = 1
GREETING_MSG_ID = 2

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
    """Counts from 0; -1 before the first start."""
    state: Literal["down", "starting", "up"] = "down"
    is_exiting: bool = False
    """A fault has killed or terminated the process, but its exit has not been reported yet."""
    is_paused: bool = False
    disk_fault: Literal["active", "ended"] | None = None
    """A failing disk makes a node kill itself. A paused node may do so even after the fault has ended."""
    is_overdue: bool = False
    """This incarnation has been reported for not answering init."""
    pending_restart: Callable[[], None] | None = None
    started_ns: int = 0
    armed: list[ArmedPoint] = msgspec.field(default_factory=list)
    points_seen: dict[str, int] = msgspec.field(default_factory=dict)
    """How often the node has reached each named point, over all incarnations."""

    @property
    def is_live(self) -> bool:
        return self.state != "down"

    @property
    def can_become_ready(self) -> bool:
        """Whether it makes sense to wait for the node's answer to init."""
        return not self.is_paused and not self.is_overdue

    @property
    def is_about_to_restart(self) -> bool:
        return self.is_exiting and self.pending_restart is not None

    def begin_incarnation(self, now_ns: int) -> None:
        """Enter the state "starting", and forget what applied only to the previous process."""
        self.incarnation += 1
        self.state = "starting"
        self.started_ns = now_ns
        self.is_paused = False
        self.is_overdue = False
        self.disk_fault = None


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
    """Whether the runner restarts a node that exits on its own."""
    greeting: Callable[[str], dict[str, Any] | None] = lambda _node: None
    """Maps a node to a second request, such as `topology`, that it must answer before it is up."""
    start_timeout_ns: int = 0
    """Extra time for a service to become ready."""
    is_service: bool = False
    """Whether each node is an adapter with its service, whose child processes may leave the process group."""
    server_nodes: tuple[str, ...] = ()
    """The databases and brokers of an application."""

    def launch(self, member: Member, *, lost: int, wipe: bool) -> Launch:
        """Return how to start a node's current incarnation. See `Members.start` for `lost` and `wipe`."""
        settings = replace(
            self.settings,
            directory=self.directory(member.name),
            database=self.databases.get(member.name, ""),
            incarnation=member.incarnation,
            armed=[replace(point, seen=member.points_seen.get(point.name, 0)) for point in member.armed],
            lose_tail=lost,
        )
        return Launch(member.name, member.incarnation, self.command, settings, wipe, leaves_group=self.is_service)


class Members:
    """Controls the nodes, and tracks which are live and which lead."""

    def __init__(self, names: tuple[str, ...], config: LaunchConfig, runtime: Runtime, journal: Journal) -> None:
        self.names = names
        self.members = {name: Member(name) for name in names}
        self.directory = config.directory
        self.on_start: Callable[[str], None] = lambda _name: None
        """Called as soon as a new incarnation can receive messages."""
        self.not_ready: dict[str, str] = {}
        """The nodes that failed to start, each with the reason."""
        self.is_external = config.command is not None
        """Whether the nodes run a command rather than a built-in pattern."""
        self._readiness_changed = trio.Event()
        self._has_lost_node = False
        self._leaders = Leaders()
        self._config = config
        self._runtime = runtime
        self._journal = journal

    # State.

    def live(self) -> list[str]:
        """Return the nodes that are up or starting, paused ones included."""
        return [name for name, member in self.members.items() if member.is_live]

    def is_live(self, name: str) -> bool:
        return self.members[name].is_live

    def is_listening(self, name: str) -> bool:
        """Return whether messages reach a node. While it starts, a pipe keeps them, but a service's port is closed."""
        state = self.members[name].state
        return state == "up" or (state == "starting" and not self._config.is_service)

    def leaders(self) -> list[str]:
        """Return the live leaders by descending term. Within a term, the most recent comes first."""
        return self._leaders.among(self.live())

    def are_settled(self) -> bool:
        """Return whether every node that was started is up or has failed to start."""
        started = (member for member in self.members.values() if member.incarnation >= 0)
        return all(member.state == "up" or member.name in self.not_ready for member in started)

    def is_any_up(self) -> bool:
        return any(member.state == "up" for member in self.members.values())

    def is_any_starting(self) -> bool:
        """Return whether an external node, which may start slowly, can still answer init in time."""
        return self.is_external and any(
            member.can_become_ready
            for member in self.members.values()
            if member.state == "starting" or member.is_about_to_restart
        )

    def is_any_gone(self) -> bool:
        """Return whether a node has exited on its own and will not be started again."""
        return self._has_lost_node

    def saw_event(self, event: Event) -> None:
        """Track changes of leadership, and the exit of a service after SIGTERM."""
        if event.event == self._config.leader_event:
            if event.incarnation == self.members[event.node].incarnation:
                self._leaders.add(event)
        elif event.event == self._config.stepped_down_event:
            self._leaders.discard(event.node)
        elif event.event == TERMINATED and self._config.is_service:
            self.send_control(event.node, Exit())
            self._mark_down(self.members[event.node])

    # Starting, and the init handshake.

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
        member.begin_incarnation(self._runtime.now_ns())
        self._journal.event(Started, node=name, incarnation=member.incarnation, wiped=wipe, lost_syncs=lost)
        self._runtime.start(self._config.launch(member, lost=lost, wipe=wipe))
        self._request(name, {"type": "init", "node_id": name, "node_ids": list(self.names)}, INIT_MSG_ID)
        self.on_start(name)
        self._check_init_timeout(member, member.incarnation)

    def saw_init_reply(self, name: str, message_type: str, in_reply_to: int | None) -> None:
        """Handle an answer to init or to the greeting. The node is up once it has answered both."""
        member = self.members[name]
        if member.state != "starting":
            return
        greeting = self._config.greeting(name)
        if message_type == "init_ok" and greeting is not None:
            self._request(name, greeting, GREETING_MSG_ID)
        elif message_type == "init_ok" or (greeting is not None and in_reply_to == GREETING_MSG_ID):
            member.state = "up"
            self.not_ready.pop(name, None)
            self._journal.event(Ready, node=name, incarnation=member.incarnation)
            self._readiness_changed.set()

    @property
    def init_timeout_ns(self) -> int:
        """How long a node may take to answer init."""
        return INIT_TIMEOUT_NS + self._config.start_timeout_ns

    def report_still_starting(self) -> None:
        """At the end of the run, report the nodes that should have answered init by now."""
        for member in self.members.values():
            waited_ns = self._runtime.now_ns() - member.started_ns
            if member.state == "starting" and member.can_become_ready and waited_ns >= MIN_INIT_WAIT_NS:
                self._report_overdue(member, f"in the {waited_ns / 1e9:.1f} s from its start to the end of the run")

    def _request(self, name: str, body: dict[str, Any], msg_id: int) -> None:
        """Send init or the greeting, bypassing the network."""
        line = {"src": INIT_CLIENT, "dest": name, "body": body | {"msg_id": msg_id}}
        self._runtime.deliver(name, msgspec.json.encode(line))

    def _check_init_timeout(self, member: Member, incarnation: int) -> None:
        """Report a node whose init timeout has passed, or schedule another check for its deadline."""
        is_current = member.incarnation == incarnation or self._journal.zero_ns is None
        if not is_current or member.state != "starting" or member.is_paused:
            return
        limit_ns = round(self.init_timeout_ns / self._runtime.slowdown)
        end_ns = member.started_ns + limit_ns + self._runtime.kept_waiting_ns(member.name)
        if self._runtime.now_ns() < end_ns:
            self._runtime.call_at(end_ns, partial(self._check_init_timeout, member, incarnation))
        else:
            self._report_overdue(member, f"within {self.init_timeout_ns / 1e9:g} s (is stdout flushed?)")
            self._readiness_changed.set()

    def _report_overdue(self, member: Member, how_long: str) -> None:
        member.is_overdue = True
        asked = "init, or the topology," if self._config.greeting(member.name) else "init"
        self.not_ready[member.name] = f"did not answer {asked} {how_long}"
        why = f"no answer {how_long}{self._stderr_summary(member.name)}"
        self._journal.event(NoInitOk, node=member.name, incarnation=member.incarnation, why=why)

    # Faults.

    def kill(self, name: str) -> None:
        """Kill a node for a fault. It counts as down at once."""
        member = self.members[name]
        member.pending_restart = None  # Of two overlapping crashes, the later one restarts the node.
        if member.is_live:
            self._kill(member)

    def terminate(self, name: str, grace_s: float) -> None:
        """Have the adapter send SIGTERM to its service, which stays up until it ends or `grace_s` is over."""
        member = self.members[name]
        if member.state != "up":  # The adapter reads no line before its service is ready.
            self.kill(name)
            return
        self.resume(name)
        member.is_exiting = True
        member.pending_restart = None
        self.send_control(name, Terminate())
        deadline_ns = self._runtime.now_ns() + round(grace_s * 1e9)
        self._runtime.call_at(deadline_ns, partial(self._kill_if_still_exiting, member, member.incarnation))

    def restart(self, name: str, *, lost: int = 0, wipe: bool = False) -> None:
        """Start a node as soon as its old process has exited. Does nothing if the node is running."""
        member = self.members[name]
        if member.is_exiting:
            member.pending_restart = partial(self.start, name, lost=lost, wipe=wipe)
        elif member.state == "down":
            self.start(name, lost=lost, wipe=wipe)

    def pause(self, name: str) -> None:
        member = self.members[name]
        if member.is_live and not member.is_paused:
            member.is_paused = True
            self._runtime.pause(name)

    def resume(self, name: str) -> None:
        member = self.members[name]
        if member.is_paused:
            member.is_paused = False
            if member.is_live:
                self._runtime.resume(name)

    def cut_power(self, name: str) -> None:
        """Discard a service's unsynced writes. A pattern's node loses them in every crash anyway."""
        if self.is_external:
            cut_power(Path(self._config.directory(name)))

    def break_disk(self, name: str) -> None:
        """Note the start of a disk fault, so that the node is not blamed if it kills itself."""
        self.members[name].disk_fault = "active"

    def repair_disk(self, name: str) -> None:
        """Note the end of the disk fault. If the node still exits because of it, it is restarted."""
        member = self.members[name]
        if member.disk_fault == "active":
            member.disk_fault = "ended"

    def arm(self, name: str, point: ArmedPoint) -> None:
        """Arm a named point for this incarnation and those to come."""
        self.members[name].armed.append(point)
        self.send_control(name, Arm(**asdict(point)))

    def disarm(self) -> None:
        """Disarm all named points on all nodes."""
        for name, member in self.members.items():
            if member.armed:
                member.armed.clear()
                self.send_control(name, Disarm())

    def send_control(self, name: str, message: msgspec.Struct) -> None:
        """Send a control message to a node if it is live, bypassing the network."""
        if self.is_live(name):
            self._runtime.deliver(name, msgspec.json.encode({"src": RUNNER, "dest": name, "body": message}))

    def _kill(self, member: Member) -> None:
        self._journal.event(Killed, node=member.name, incarnation=member.incarnation)
        self._mark_down(member)
        member.is_exiting = True
        self._runtime.kill(member.name)

    def _kill_if_still_exiting(self, member: Member, incarnation: int) -> None:
        if member.incarnation == incarnation and member.is_exiting:
            self._kill(member)

    # Exits.

    def exited(self, name: str, incarnation: int, status: int) -> None:
        """Record the exit of a process and do any pending restart. Raises RunError if the node refused to run."""
        member = self.members[name]
        if incarnation != member.incarnation:
            return
        if unread := self._runtime.inbox_left(name):
            self._journal.event(Unread, node=name, count=unread)
        if member.is_exiting or (member.disk_fault and status == KILLED):
            self._exited_by_fault(member, status)
        else:
            self._exited_on_its_own(member, status)

    def _exited_by_fault(self, member: Member, status: int) -> None:
        # A disk fault restarts its nodes when it ends. It has missed a node that exits only afterwards.
        missed_its_restart = member.disk_fault == "ended" and not member.is_exiting
        self._journal.event(Exited, node=member.name, incarnation=member.incarnation, status=status, expected=True)
        self._mark_down(member)
        member.is_exiting = False
        if member.pending_restart is not None:
            self._restart_if_pending(member)
        elif missed_its_restart:
            self.start(member.name)

    def _exited_on_its_own(self, member: Member, status: int) -> None:
        """Count an exit that no fault caused as a problem, and restart the node if `system.on_exit` says so."""
        was_starting = member.state == "starting"
        self._record_unexpected_exit(member, status)
        self._mark_down(member)
        self._restart_if_pending(member)

        self._has_lost_node = not self._config.restarts_by_itself
        when = " before it answered init" if was_starting else ""
        why = f"ended{when} ({_status_text(status)}){self._stderr_summary(member.name)}"
        self._journal.event(Died, node=member.name, status=status, why=why)
        own_error = self._exit_reason(member.name, OWN_ERROR)
        cause = f"{OWN_ERROR}{own_error}" if own_error else _status_text(status)
        if was_starting:
            step = "it was ready" if self._config.is_service else "answering init"
            self.not_ready[member.name] = f"ended before {step} ({cause})"
        elif not self._config.restarts_by_itself:
            self.not_ready[member.name] = f"ended before all nodes were ready ({cause})"
        if self._config.restarts_by_itself and member.state == "down":
            self._schedule_restart(member)
        self._readiness_changed.set()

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
            bug=self._exit_reason(name, BUG) or None,
        )
        if refusal := self._exit_reason(name, REFUSED):
            raise RunError(f"{name} ended: {refusal}")

    def _mark_down(self, member: Member) -> None:
        member.state = "down"
        member.is_paused = False
        self._leaders.discard(member.name)

    def _schedule_restart(self, member: Member) -> None:
        member.pending_restart = partial(self.start, member.name)
        at_ns = max(self._runtime.now_ns(), member.started_ns + MIN_RESTART_INTERVAL_NS)
        self._runtime.call_at(at_ns, partial(self._restart_after_servers, member))

    def _restart_after_servers(self, member: Member) -> None:
        """Restart when no server is starting. A program that exits without its server would take that server's CPU."""
        if any(self.members[server].state == "starting" for server in self._config.server_nodes):
            at_ns = self._runtime.now_ns() + MIN_RESTART_INTERVAL_NS
            self._runtime.call_at(at_ns, partial(self._restart_after_servers, member))
        else:
            self._restart_if_pending(member)

    def _restart_if_pending(self, member: Member) -> None:
        """Do the pending restart, unless a crash has cancelled it."""
        launch, member.pending_restart = member.pending_restart, None
        if launch is not None and member.state == "down":
            launch()

    def _exit_reason(self, name: str, prefix: str) -> str:
        """Return the rest of a pattern's or adapter's last stderr line, if it starts with `prefix`."""
        is_ours = not self.is_external or self._config.is_service
        last = self._runtime.stderr_excerpt(name).last
        return last.removeprefix(prefix) if is_ours and last.startswith(prefix) else ""

    def _stderr_summary(self, name: str) -> str:
        """Return a clause that quotes the first and last stderr line, or "" if there is no output."""
        if bug := self._exit_reason(name, BUG):
            return f" by a bug in chaosctl: {bug}"
        stderr = self._runtime.stderr_excerpt(name)
        if not stderr.first:
            return ""
        ending = f" and ends with {stderr.last!r}" if stderr.last != stderr.first else ""
        return f"; its stderr begins with {stderr.first!r}{ending}"


def _status_text(status: int) -> str:
    return f"killed by signal {-status}" if status < 0 else f"exit status {status}"
