"""One run from the first start to the last read, the same over either runtime.

1. Nodes start and answer init. This is time 0. If some do not start, the run goes on without them.
2. Clients and faults are active for `duration`. Then all faults end, and clients continue for `grace`.
   In a stepwise run, the system must recover after each fault (steps.py).
3. The conductor waits until reads work again, lets the system settle, and sends the final reads.
4. It waits until all other operations work again. That comes last, because a write can hide lost data.

The conductor records what it saw and judges nothing.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import trio
from msgspec.structs import replace

from chaosctl.errors import RunError
from chaosctl.experiment.model import Step
from chaosctl.faults.control import Control
from chaosctl.faults.schedule import Schedule
from chaosctl.faults.triggers import Trigger
from chaosctl.history.recorder import Recorder
from chaosctl.history.records import Event, FaultRow, Operation, Unserved
from chaosctl.network.network import Network
from chaosctl.node.messages import RUNNER
from chaosctl.node.points import EVERY_POINT
from chaosctl.node.seeds import LazyRandom, stream
from chaosctl.runner.commands import Commands
from chaosctl.runner.journal import Journal
from chaosctl.runner.maelstrom_services import services
from chaosctl.runner.members import LaunchConfig, Members
from chaosctl.runner.plan import Plan
from chaosctl.runner.preflight import Preflight
from chaosctl.runner.recovery import Health, Recovery
from chaosctl.runner.router import Router
from chaosctl.runner.servers import Servers
from chaosctl.runner.steps import Steps
from chaosctl.runner.system_control import SystemControl
from chaosctl.runtimes.delays import MAX_LATENESS_RATIO, slowdown_for
from chaosctl.runtimes.runtime import Runtime
from chaosctl.workloads.clients import Clients
from chaosctl.workloads.workload import Workload

FLUSH_NS = 100_000_000
"""What was seen is on its way to the disk after so long."""

LATEST_SYNC_NS = 50_000_000
"""A sync that is later than this has met a fault that pauses its node."""

MAX_LAGGED_SHARE = 0.02
"""If chaosctl sends more of the operations late, it has not kept the rate."""

NOWHERE = Path()

NEVER_NS = 2**62

POLL_NS = 10_000_000

MIN_REPORTED_WAIT_NS = 1_000_000_000

ROUNDS = 3
"""What one node has missed may reach it by way of others: so many rounds of gossip later."""

LONGEST_SETTLE_NS = 10_000_000_000
"""Maelstrom's: who gossips more seldom needs a `settle` in the file."""


NAMES_SHOWN = 3
"""So many nodes are named that did not start for the same reason."""


# What nodes say to the runner (node/events.py, node/points.py).


class Emitted(msgspec.Struct, tag_field="type", tag="event"):
    """A node emitted an event. The id is the node, its incarnation and a number, as n1/0/17."""

    event: str = ""
    role: str = ""
    id: str = ""
    fields: dict[str, Any] = {}


class Synced(msgspec.Struct, tag_field="type", tag="synced"):
    """A node's disk has these writes. It took so long, and longer than it was meant to by `late_ns`."""

    writes: int | None = None
    duration_ns: int | None = None
    late_ns: int = 0


class PointReached(msgspec.Struct, tag_field="type", tag="point_reached"):
    """A node has reached a named point, for the nth time. `armed`: which point it is since any would do."""

    point: str = ""
    nth: int = 0
    action: str = ""
    armed: int = 0


class Problem(msgspec.Struct, tag_field="type", tag="problem"):
    """Something is wrong in a node that no fault explains."""

    what: str = ""


_decode_said = msgspec.json.Decoder(Emitted | Synced | PointReached | Problem).decode


class Conductor:
    """Runs a plan over a runtime. `load_end_ns` and `ended_ns` (of the grace) are 0 where it never came so far."""

    def __init__(
        self,
        plan: Plan,
        blueprint: LaunchConfig,
        runtime: Runtime,
        recorder: Recorder,
        servers: Servers | None = None,
    ) -> None:
        self.plan, self.runtime = plan, runtime
        self.directory = blueprint.directory
        experiment = plan.experiment
        self.journal = Journal(runtime, recorder)
        self.members = Members(plan.nodes, blueprint, runtime, self.journal)
        self.servers = servers or Servers({}, NOWHERE, runtime)
        self.servers.journal = self.journal
        network = Network(experiment.network, plan.placement, stream(plan.seed, "network"))
        self.router = Router(runtime, network, self.members, self.journal)
        self.commands = Commands(self.journal)
        self.handles = SystemControl(
            runtime,
            self.journal,
            self.members,
            self.router,
            servers=self.servers,
            commands=self.commands,
            placement=plan.placement,
            random=stream(plan.seed, "faults"),
        )
        self.load_ns = round(experiment.duration * 1e9)
        timed, self._load_limit_ns = ([], NEVER_NS) if experiment.stepwise else (experiment.faults, self.load_ns)
        self.schedule = Schedule(timed, self.handles, self._record_fault, self._load_limit_ns)
        self.why_no_power_cut = ""
        self.clients = Clients(experiment.workload, plan.workload, plan.served, _Wire(self), plan.seed)
        health, random = Health(plan.workload, all_serve=plan.pattern is not None), stream(plan.seed, "recovery")
        self.clients.on_outcome = health.saw_outcome
        self.recovery = Recovery(
            health, self.clients, plan.workload, random, self.journal.now_ns, self._finish_operations
        )
        service = experiment.system.service
        self.preflight = Preflight(service, plan.workload, self.clients, self._finish_operations) if service else None
        self.script = Script(experiment.workload.script, plan.workload, self.handles, self.clients)
        self.router.clients = self.clients
        self.router.services = services(LazyRandom(plan.seed, "services"))
        self.router.listener = self
        self.wanted_types: set[str] = set()
        self.load_end_ns = self.ended_ns = 0
        self._synced_ns = 0
        self._is_over = self._has_given_up = False
        runtime.on_line = self.router.node_wrote
        runtime.on_exit = self._exited
        runtime.on_problem = self.router.node_garbled
        self._changed = trio.Event()
        self.members.on_change = self._changed.set
        self.members.on_start = self.schedule.saw_start

    async def conduct(self) -> None:
        """Run the plan to its end. All faults end and are recorded, whatever ends the run."""
        try:
            grace_ns = round(self.plan.grace * 1e9)
            await self._start()
            self._flush_now_and_then()
            self.schedule.begin()
            self.script.begin()
            self.wanted_types = self.schedule.wanted_types | self.script.wanted_types
            self.clients.begin()
            await self._run_faults()
            self._heal()
            while self.commands.are_ending():
                await self._sleep_until(self.journal.now_ns() + POLL_NS)
            await self._sleep_until(self.journal.now_ns() + grace_ns)
            if grace_ns and self.members.is_any_starting():
                await self._wait_while(self.members.is_any_starting, self.members.init_timeout_ns)
                await self._sleep_until(self.journal.now_ns() + grace_ns)
            self.ended_ns = self.journal.now_ns()
            self.clients.end_load()
            await self._wait_while(self.members.is_any_starting, self.members.init_timeout_ns)
            await self._finish_operations()
            await self._recover()
            self.members.end()
        finally:
            if self.journal.zero_ns is not None and not self.load_end_ns:
                self._heal()
            self.commands.finish()
            self._say_who_waited()
            self._record_lag()
            if self.journal.zero_ns is None:
                self.journal.begin()  # Else nothing would be written of a system that did not start.
            self._is_over = True
            self.journal.recorder.flush()

    def saw_message(self, process: str, dest: str, message_type: str) -> None:
        """See a message at its send, before it is routed: faults and scripted operations may wait for it."""
        self.schedule.saw_message(process, dest, message_type)
        self.script.saw_message(process, dest, message_type)

    def runner_line(self, node: str, body: msgspec.Raw) -> None:
        """Take what a node said to the runner: an event, a sync, a point reached, a problem."""
        if self.journal.is_history_closed:
            return
        try:
            said = _decode_said(body)
        except msgspec.MsgspecError:
            self.journal.problem(node, "malformed-line", line=bytes(body)[:200].decode("utf-8", "replace"))
            return
        match said:
            case Emitted():
                self._take_event(node, said)
            case Synced():
                self.journal.event(node, "synced", writes=said.writes, duration_ns=said.duration_ns)
                if self.journal.zero_ns is not None:
                    self._synced_ns += min(said.late_ns, LATEST_SYNC_NS)
            case PointReached():
                self._take_point(node, said)
            case Problem():
                self.journal.problem(node, "node-problem", why=said.what)

    async def _start(self) -> None:
        await self.servers.start_all()
        for name in self.members.names:
            self.members.start(name)
        while not self.members.are_settled():
            await self._changed.wait()
            self._changed = trio.Event()
            self.members.on_change = self._changed.set
        is_service = self.plan.experiment.system.service is not None
        if not self.members.is_any_up() or (is_service and self.members.not_ready):
            raise RunError(self._why_not_ready())
        if self.preflight is not None:
            await self.preflight.run(stream(self.plan.seed, "trial"))
        self.journal.begin()
        self.runtime.take_delay()  # Starting takes no time of the run.

    async def _run_faults(self) -> None:
        if not self.plan.experiment.stepwise:
            await self._sleep_until(self.load_ns)
            return
        parts = self.plan, self.schedule, self.recovery, self.members, self.journal
        await Steps(*parts, self.directory, self._sleep_until, self._wait_for).run(self.why_no_power_cut)

    def _exited(self, name: str, incarnation: int, status: int) -> None:
        owner = self.servers if name in self.servers.names else self.members
        owner.exited(name, incarnation, status)
        if status or not self.plan.experiment.system.service:  # An adapter that exits with 0 has answered everything.
            self.clients.node_died(name)

    def _why_not_ready(self) -> str:
        nodes: dict[str, list[str]] = {}
        for node in self.members.names:
            if node in self.members.not_ready:
                nodes.setdefault(self.members.not_ready[node] + self._no_message_of(node), []).append(node)
        return "the system did not start: " + "; ".join(f"{_some(names)} {why}" for why, names in nodes.items())

    def _no_message_of(self, node: str) -> str:
        found = self.journal.no_message_of(node)
        if found is None:
            return ""
        line, why = found
        advice = why if line.startswith("{") else "write log lines to stderr"
        return f", and wrote {line!r} to stdout, which is not a message: {advice}"

    def _heal(self) -> None:
        self.members.disarm()  # First: a node that starts again now must not crash at an armed point.
        self.load_end_ns = min(self.journal.now_ns(), self._load_limit_ns)
        self.schedule.end_load()

    async def _sleep_until(self, run_ns: int) -> None:
        await self.runtime.sleep_until(run_ns + (self.journal.zero_ns or 0))

    @property
    def _settle_ns(self) -> int:
        """How long nothing is asked before the final reads: for your own nodes some rounds of gossip at least."""
        settle_ns = round(self.plan.settle * 1e9)
        if self.plan.pattern is not None or not self.plan.workload.settle:
            return settle_ns
        return max(settle_ns, min(ROUNDS * self.router.longest_silence_ns, LONGEST_SETTLE_NS))

    async def _recover(self) -> None:
        """Do steps 3 and 4."""
        began_ns = self.journal.now_ns()
        if not self.plan.experiment.workload.script:  # The history of a script has only its steps.
            await self._wait_for(self.recovery.wait_for_reads)
        if self.journal.now_ns() > began_ns:
            self.ended_ns = self.journal.now_ns()
        await self._sleep_until(self.journal.now_ns() + self._settle_ns)
        await self._wait_for(self.recovery.read_finally)
        self.journal.close_history()
        sent = self.clients.tally.invoked
        await self._wait_for(self.recovery.wait)
        service = self.plan.experiment.system.service
        if service and service.endpoints and self.clients.tally.invoked > sent:
            await self.recovery.read_finally(0)  # The service outlives the run: leave no lock and no message in it.

    async def _wait_for(self, wait: Callable[[int], Awaitable[list[Unserved]]]) -> bool:
        """Wait, and return whether the system recovered. Once it has not, or a node is gone, all waiting ends."""
        since_ns, timeout_ns = self.journal.now_ns(), round(self.plan.recovery_timeout * 1e9)
        self._has_given_up |= self.members.is_any_gone()
        unserved = await wait(0 if self._has_given_up else timeout_ns)
        if self._has_given_up:
            return False
        if unserved:
            self._has_given_up = True
            rows = msgspec.to_builtins(unserved)
            self.journal.event(RUNNER, "not_recovered", since_ns=since_ns, timeout_ns=timeout_ns, unserved=rows)
        elif (waited_ns := self.journal.now_ns() - since_ns) >= MIN_REPORTED_WAIT_NS:
            self.journal.event(RUNNER, "recovered_late", waited_ns=waited_ns)
        return not unserved and not self.members.is_any_gone()

    def _record_fault(self, row: FaultRow) -> None:
        self.journal.fault(row)
        if (row.kind, row.phase) == ("crash", "applied") and self.plan.experiment.system.service:
            self.plan.workload.preserve()
        if row.phase in ("applied", "healed"):
            self.recovery.health.saw_fault(row.time)

    async def _finish_operations(self, pause_ns: int = 0) -> None:
        """Pause, and wait until all operations have ended. Their timeouts bound the wait."""
        if pause_ns:
            await self._sleep_until(self.journal.now_ns() + pause_ns)
        while not self.clients.is_quiet:
            await self._sleep_until(self.journal.now_ns() + POLL_NS)

    async def _wait_while(self, condition: Callable[[], bool], limit_ns: int) -> None:
        end_ns = self.journal.now_ns() + limit_ns
        while condition() and self.journal.now_ns() < end_ns:
            await self._sleep_until(self.journal.now_ns() + POLL_NS)

    def _flush_now_and_then(self) -> None:
        if self._is_over:
            return
        self.journal.recorder.flush()
        self.runtime.call_at(self.runtime.now_ns() + FLUSH_NS, self._flush_now_and_then)

    def _take_event(self, node: str, said: Emitted) -> None:
        event = Event(
            time=self.journal.now_ns(),
            node=node,
            event=said.event,
            role=said.role,
            incarnation=_incarnation(said.id),
            id=said.id,
            fields=said.fields,
        )
        self.journal.record(event)
        self.members.saw(event)
        self.schedule.saw_event(event)
        if self.script.waiting:
            self.script.saw_event(event)

    def _take_point(self, node: str, said: PointReached) -> None:
        point, nth = said.point, said.nth
        self.journal.event(node, "point_reached", point=point, nth=nth)
        member = self.members.members[node]
        member.points_seen[point] = nth
        if said.armed:  # Any point would do, and once: not again after a restart.
            point, nth = EVERY_POINT, said.armed
            member.armed = [each for each in member.armed if (each.name, each.nth) != (point, nth)]
        self.schedule.saw_point(node, point, nth)
        if said.action == "crash":
            self.members.kill(node)

    def _say_who_waited(self) -> None:
        """Note where the machine kept a process or messages waiting for so long that it changed the run."""
        delay = self.runtime.take_delay()
        if not (delay.longest_ns or delay.mean_ns or self._synced_ns):
            return  # As in each of the thousands of simulations of a search.
        shortest, timeout = self.plan.shortest_delay, self.plan.shortest_timeout
        limit, key = timeout if delay.longest_ns > timeout[0] * 1e9 else shortest
        if delay.longest_ns > limit * 1e9:
            self.journal.event(
                RUNNER,
                "machine_busy",
                process=delay.process,
                delay_ns=delay.longest_ns,
                timeout_ns=round(limit * 1e9),
                timeout_key=key,
                delays=[[at - (self.journal.zero_ns or 0), ns] for at, ns in delay.per_window if ns > limit * 1e9],
                slowdown_needed=self._slower(delay.longest_ns, shortest[0]),
            )
        late_ns = delay.mean_ns + self._synced_ns / max(1, self.router.count)
        if late_ns > MAX_LATENESS_RATIO * self.plan.latency * 1e9:
            needed = self._slower(late_ns, MAX_LATENESS_RATIO * self.plan.latency)
            self.journal.event(RUNNER, "messages_late", mean_ns=round(late_ns), slowdown_needed=needed)

    def _record_lag(self) -> None:
        """Note it if chaosctl itself sent too many operations late."""
        tally = self.clients.tally
        if tally.lagged > MAX_LAGGED_SHARE * tally.invoked:
            self.journal.event(RUNNER, "rate_not_kept", late=tally.lagged, due=tally.invoked, lag_ns=tally.max_lag_ns)

    def _slower(self, delay_ns: float, limit: float) -> float:
        """Return the factor at which a delay of this run would have been shorter than a limit (s); 0: none can be."""
        if not self.plan.can_run_slower:
            return 0
        needed = slowdown_for(delay_ns / 1e9 * self.runtime.slowdown, limit)
        return needed if needed > self.runtime.slowdown else 0


class Script:
    """Sends each step of `workload.script` once. `waiting` are the steps whose trigger has not fired."""

    def __init__(self, steps: Sequence[Step], workload: Workload, control: Control, clients: Clients) -> None:
        self.waiting: list[tuple[Step, Trigger]] = []
        self._steps, self._control, self._clients = steps, control, clients
        self._workload = workload

    @property
    def wanted_types(self) -> set[str]:
        """The message types that some waiting step wants to see."""
        return {trigger.message for _, trigger in self.waiting if trigger.message}

    def begin(self) -> None:
        """Arm the triggers and schedule the rest, at time 0."""
        for step in self._steps:
            if step.when is not None:
                self.waiting.append((step, Trigger(step.when, self._control)))
            else:
                self._control.call_at(round((step.at or 0.0) * 1e9), partial(self._invoke, step))

    def saw_message(self, process: str, dest: str, message_type: str) -> None:
        """See a message at its send; steps that waited for it are invoked before it is routed."""
        self._fire([entry for entry in self.waiting if entry[1].saw_message(process, dest, message_type)])

    def saw_event(self, event: Event) -> None:
        """See a node's event."""
        self._fire([entry for entry in self.waiting if entry[1].saw_event(event)])

    def _fire(self, fired: list[tuple[Step, Trigger]]) -> None:
        for entry in fired:
            self.waiting.remove(entry)
            self._invoke(entry[0])

    def _invoke(self, step: Step) -> None:
        invocation = self._workload.scripted(step.f, step.value)
        self._clients.script(replace(invocation, node=step.node))


class _Wire:
    """What the clients need of the run."""

    def __init__(self, conductor: Conductor) -> None:
        self._conductor = conductor
        self.now_ns = conductor.journal.now_ns
        self.call_at = conductor.handles.call_at

    def send(self, client: str, dest: str, body: dict[str, Any]) -> None:
        """Send a client's message."""
        self._conductor.router.client_sent(client, dest, body)

    def operation(self, row: Operation) -> None:
        """Record an operation; an answer that is none is a problem of the node that gave it."""
        self._conductor.journal.operation(row)
        if self._conductor.preflight is not None and row.type != "invoke":
            self._conductor.preflight.last = row
        if row.error and row.error[0] == "malformed":
            self._conductor.journal.problem(row.node, "malformed-answer", f=row.f, why=str(row.error[1]))


def _some(names: Sequence[str]) -> str:
    """Return the names, or the first ones and how many more there are."""
    more = len(names) - NAMES_SHOWN
    return ", ".join(names[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")


def _incarnation(identity: str) -> int:
    """Return which incarnation of its node an event is of; 0 where its id has another form than ours."""
    _, _, numbers = identity.partition("/")
    incarnation = numbers.partition("/")[0]
    return int(incarnation) if incarnation.isdecimal() else 0
