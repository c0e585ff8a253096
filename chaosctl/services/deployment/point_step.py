"""Runs a step that crashes a node at points of its file handling (`node/file_points.py`).

Such a step is a *chain* of faults at one node: perhaps an action, and then crashes. To *arm* a point means to have the
node crash when it gets there. We arm each point before the preceding action begins, or before the node restarts from
the preceding crash. So a crash can hit the middle of an action or of a recovery. Meanwhile clients write as fast as the
system answers, because most programs take a snapshot after a number of writes. For example, the chain "compaction,
crash at the point A, crash at the point B of the recovery" runs in this order:

    arm A, start the compaction, crash at A, arm B, restart, crash at B, restart

A *clean stop* is a `Crash` with SIGTERM. The crashes of a chain have no timer, so a node stays down until we call
`Schedule.end_hold`. `Schedule.withdraw` disarms a point that was not reached.

Replicas repair what one of them has lost, and so would hide its bug. With `sole_copy`, they cannot:

    n1   |── down, and misses the writes ──|──── starts ────|
    n2   ────────── acknowledges ──────────|───── down ─────┼──── starts
    n3   ────────── acknowledges ──────────✗──── starts ────|
                                         point          clients read

n1 and n3 are a majority, which promises to have every acknowledged write. Only n3 can keep that promise.

The code calls n1 a *laggard*, because it misses the writes, and n2 a *witness*, because it has seen them.
"""

from collections.abc import Callable
from dataclasses import dataclass
from itertools import cycle

from chaosctl.analysis.history.event_types.runner import NotTried
from chaosctl.experiment.fault_table import FaultTable
from chaosctl.faults.node_faults import Crash, Operator
from chaosctl.faults.plan import PlannedFault
from chaosctl.faults.schedule import Schedule
from chaosctl.node.file_points import RECOVERY, STOP
from chaosctl.node.pattern import majority
from chaosctl.runner.prober import PARALLEL_PROBES
from chaosctl.runner.recording.clock import POLL_NS
from chaosctl.runner.recovery import Recovery
from chaosctl.services.deployment.majority import Majority
from chaosctl.services.experiment.step import FaultStep, is_clean_stop
from chaosctl.support.units import END_OF_TIME, NS_PER_MS, NS_PER_S, to_ns

POINT_WAIT_NS = 8 * NS_PER_S
"""How long an `adaptive` crash waits for its point. Any other one waits for `recovery_timeout`."""

BUSY_NS = 150 * NS_PER_MS
"""How long clients write before a step, so that it finds keys to overwrite and work that is not finished."""

MAX_ROUND_NS = 50 * NS_PER_MS
"""How long a round of writes waits for its answers."""

FIRST_KEYS_NS = 30 * NS_PER_MS
"""How long clients write to their first set of keys while they wait for a point.

They then move on to new keys, and use each set for longer than the last. The crash thus finds data of every age that no
later write has overwritten, and a long wait still uses few keys.
"""

KEYS_GROWTH = 1.5
"""Each set of keys is used this many times as long as the one before."""

MAX_RETURN_NS = 10 * NS_PER_S
"""How long the new majority may take to start, and then to serve. Some systems do neither until all nodes have met."""


def lag_name(step: FaultStep) -> str:
    """Return the name of the fault that keeps a minority down before a crash with the sole copy."""
    return f"lag-before-{step.name}"


@dataclass
class PointStep:
    """Runs one chain of faults."""

    step: FaultStep
    schedule: Schedule
    recovery: Recovery
    majority: Majority
    is_first: bool
    """Whether this is the first step of its run.

    The first step arms its point before clients write fast, because some points come only once.
    """

    def __post_init__(self) -> None:
        self._clients = self.recovery.clients
        self._workload = self.recovery.workload
        self._members = self.recovery.members
        self._clock = self.recovery.clock
        self._journal = self.recovery.journal

    async def run(self) -> None:
        """Apply the faults, and return when all nodes are starting again."""
        nodes = self.schedule.resolve(self.step.fault.target or [])
        faults = [fault.model_copy(update={"target": nodes}) for fault in self.step.faults]
        # Clients hold back their dequeues, so that a queue has messages to lose. They do not hold back the release of a
        # lock, because the service would then have nothing to write.
        self._workload.is_holding = not self._workload.exclusive
        laggards, witnesses = self._other_replicas(nodes)
        lag = self._take_away(laggards, lag_name(self.step))
        if lag:
            await self._wait_for_majority()

        crashed = None  # The latest crash of the chain.
        absence = None  # The fault that keeps the witnesses down, from the first crash on.
        for position, crash in enumerate(faults):
            before = faults[position - 1] if position else None
            later = faults[position + 1 :]
            if not isinstance(crash, Crash) or (later and _is_stop_interrupted_by(crash, later[0])):
                # This is an action or a clean stop that the next crash interrupts. `_crash` starts it in the next
                # round, after arming the point of that crash.
                continue
            planned = await self._crash(crash, before, crashed, stops_next=any(map(is_clean_stop, later)))
            if not planned.occurrence_count:  # The node never reached the point.
                break
            crashed = planned
            if lag and not absence:
                # Exchange the witnesses for the laggards. A node that starts without its peers may give up, which
                # is no failure until the witnesses have had time to return.
                self._members.may_fail_to_start_until_ns = END_OF_TIME
                absence = self._take_away(witnesses, f"{self.step.name}-with-sole-copy")
                self.schedule.end_hold(lag)
        self._workload.is_holding = True  # Now locks stay held too. The recovery ends the hold, as after any step.
        self._clients.is_load_paused = False  # `_crash` may have paused it.
        await self._restart(crashed)
        if lag:  # The laggards are still down if the node never reached the point.
            self.schedule.end_hold(lag)
        if absence:
            await self._read_from_other_majority()
            self.schedule.end_hold(absence)
            self._members.may_fail_to_start_until_ns = self._clock.now_ns() + MAX_RETURN_NS
        await self._clock.wait_while(self.schedule.is_busy)  # An action may outlast the wait for its point.

    async def _crash(
        self, crash: Crash, before: FaultTable | None, crashed: PlannedFault | None, *, stops_next: bool
    ) -> PlannedFault:
        """Arm a crash, and write until the node crashes or the wait for the point times out.

        `before` is the preceding fault of the chain. If it is an action or a clean stop that this crash interrupts, we
        start it here. `crashed` is the chain's latest crash, from which the node has yet to restart. `stops_next` says
        whether a clean stop comes later in the chain.

        Return the crash as it was scheduled. Its `occurrence_count` is 0 if the node never reached the point.
        """
        must_arm_at_once = self.is_first and self.step.fault.file_point
        if not crashed and not must_arm_at_once:
            await self._write_for(BUSY_NS)
        if stops_next and not crash.file_point:  # A request after the restart could repair what the stop would lose.
            self._clients.is_load_paused = True
            await self._clients.finish_earlier_operations()
        if is_clean_stop(crash) or crash.file_point.startswith(STOP):  # Only a node that is up can be stopped.
            await self._restart(crashed)
            await self._clock.wait_while(self._members.is_any_starting, timeout_ns=self._members.init_timeout_ns)
            return await self._stop(crash, before)

        planned = self.schedule.add(crash, has_timer=False)
        await self._restart(crashed)
        if isinstance(before, Operator):
            self.schedule.add(before)

        def is_over() -> bool:
            return bool(planned.occurrence_count) or self._members.has_lost_node

        timeout_ns = POINT_WAIT_NS if crash.adaptive else self.recovery.timeout_ns
        self._journal.activity.wait_for(f'the point "{crash.file_point}"', timeout_ns)
        if crashed:
            await self._clock.wait_while(lambda: self._members.is_any_starting() and not is_over())
        deadline_ns = self._clock.now_ns()
        if not crash.file_point.startswith(RECOVERY):  # A point of the recovery has come by now, or never will.
            deadline_ns += timeout_ns
        keys_ns = FIRST_KEYS_NS
        while not is_over() and (left_ns := deadline_ns - self._clock.now_ns()) > 0:
            await self._write_for(min(keys_ns, left_ns), until=is_over)
            self._workload.set_data_aside()
            keys_ns = round(keys_ns * KEYS_GROWTH)
        self.schedule.withdraw(planned)
        return planned

    async def _stop(self, crash: Crash, before: FaultTable | None) -> PlannedFault:
        """Apply a clean stop, or a crash at a point within the clean stop `before` it. Return when the node is down."""
        planned = self.schedule.add(crash, has_timer=False)
        stop = self.schedule.add(before, has_timer=False) if before and _is_stop_interrupted_by(before, crash) else None
        members = [self._members.by_name[node] for node in self.schedule.resolve(crash.target or [])]
        self._journal.activity.wait_for("the node to stop")
        await self._clock.wait_while(lambda: any(member.is_exiting for member in members))  # `kill_after` bounds this.
        self.schedule.withdraw(planned)
        if stop:
            self.schedule.end_hold(stop)
        return planned

    async def _restart(self, crashed: PlannedFault | None) -> None:
        """If the node is still down after `crashed`, wait for the length of that crash, and then start the node."""
        if crashed and crashed.active_count:
            length = crashed.fault.length()
            await self._clock.sleep(to_ns(length.high) if length else 0)
            self.schedule.end_hold(crashed)

    async def _write_for(self, length_ns: int, until: Callable[[], bool] = lambda: False) -> None:
        """Send rounds of writes for `length_ns`, or until `until()` is true.

        A write may be stuck at the armed point. So a round waits only briefly for its answers, and the next round
        replaces only the writes that have ended.
        """
        random = self.recovery.random
        nodes = self._workload.nodes
        end_ns = self._clock.now_ns() + length_ns
        while self._clock.now_ns() < end_ns and not until():
            live = [node for node in random.sample(nodes, len(nodes)) if self._members.is_live(node)]
            count = PARALLEL_PROBES - self._clients.pending_probes
            if live and count > 0:
                for write, node in zip(self._workload.last_writes(count, random), cycle(live)):
                    self._clients.send_probe(write, node, to_any_node=True)
            await self._clock.sleep(POLL_NS)
            await self._clock.wait_while(
                lambda: self._clients.pending_probes > 0, timeout_ns=MAX_ROUND_NS, poll_ns=POLL_NS // 5
            )

    # The sole copy.

    def _other_replicas(self, nodes: list[str]) -> tuple[list[str], list[str]]:
        """Return the laggards and the witnesses for a crash of `nodes`. Both are empty without `sole_copy`.

        The leader becomes a witness if possible, because taking it down before the writes would cost an election.
        """
        if not any(isinstance(fault, Crash) and fault.sole_copy for fault in self.step.faults):
            return [], []
        peers = self.majority.peers
        leaders = self._members.leaders()
        if len(nodes) != 1 or nodes[0] not in peers:
            self._journal.event(NotTried, fault=f"sole_copy of {self.step.name}", why="its target is not one replica")
            return [], []
        others = [node for node in peers if node not in nodes]
        others.sort(key=lambda node: node in leaders)  # Leaders come last.
        count = len(peers) - majority(len(peers))
        return others[:count], others[count:]

    def _take_away(self, nodes: list[str], name: str) -> PlannedFault | None:
        return self.schedule.add(Crash(name=name, target=[*nodes])) if nodes else None

    async def _wait_for_majority(self) -> None:
        await self.majority.wait_for_leader()
        await self.majority.wait_for_answer()

    async def _read_from_other_majority(self) -> None:
        """Read the data back as soon as the nodes serve, because those that return later could repair the loss."""
        tally = self._clients.tally
        self._journal.activity.wait_for("the other majority to serve", 2 * MAX_RETURN_NS)
        await self._clock.wait_while(self._members.is_any_starting, timeout_ns=MAX_RETURN_NS)
        await self._clients.finish_earlier_operations()
        enough = tally.answered + PARALLEL_PROBES
        await self._clock.wait_while(
            lambda: tally.answered < enough and not self._members.has_lost_node, timeout_ns=MAX_RETURN_NS
        )
        if tally.answered >= enough and self._workload.idempotent:  # A lock has no reads, and must stay held.
            await self.recovery.read_back(self._clock.now_ns() + MAX_RETURN_NS)


def _is_stop_interrupted_by(fault: FaultTable, crash: FaultTable) -> bool:
    """Return whether a fault is a clean stop, within which the crash has its point."""
    return is_clean_stop(fault) and crash.file_point.startswith(STOP)
