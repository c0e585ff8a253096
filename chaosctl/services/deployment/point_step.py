"""Runs a step that crashes a node at points of its file handling (`node/file_points.py`).

Such a step is a *chain* of faults at one node: perhaps an action, and then crashes. To *arm* a point means to have the
node crash when it gets there. We arm each point before the preceding action begins, or before the node restarts from
the preceding crash. So a crash can hit the middle of an action or of a recovery. Meanwhile clients write as fast as the
system answers, because most programs take a snapshot after a number of writes. For example, the chain "compaction,
crash at the point A, crash at the point B of the recovery" runs in this order:

    arm A, start the compaction, crash at A, arm B, restart, crash at B, restart

A plain crash after a point gives the node a *second start*. It begins a new part of the chain:

    arm A, crash at A, restart  |  wait for the recovery, a few writes, crash, restart

A *graceful shutdown* is a `Crash` with SIGTERM. The crashes of a chain have no timer, so a node stays down until we
call `Schedule.end`. `Schedule.stop_waiting` disarms a point that was not reached.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import cycle
from typing import NamedTuple

from chaosctl.experiment.fault_table import FaultTable
from chaosctl.faults.node_faults import Crash, Operator
from chaosctl.faults.plan import PlannedFault
from chaosctl.faults.schedule import Schedule
from chaosctl.node.file_points import RECOVERY, STOP
from chaosctl.runner.journaling.clock import POLL_NS
from chaosctl.runner.prober import PARALLEL_PROBES
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.workloads.parts.around_faults import AroundFaults
from chaosctl.services.deployment.majority import Majority
from chaosctl.services.deployment.replica_shutdown import SoleCopy
from chaosctl.services.experiment.step import FaultStep
from chaosctl.support.units import NS_PER_MS, NS_PER_S, to_ns

POINT_WAIT_NS = 8 * NS_PER_S
"""How long an `adaptive` crash waits for its point. Any other one waits for `recovery_timeout`."""

BUSY_NS = 150 * NS_PER_MS
"""How long clients write before a step, so that it finds keys to overwrite and work that is not finished."""

MAX_ROUND_NS = 50 * NS_PER_MS
"""How long a round of writes waits for its answers."""


class _ChainedCrash(NamedTuple):
    """A crash of a chain, with the action or the graceful shutdown that it interrupts, if any."""

    crash: Crash
    action: Operator | None
    stop: FaultTable | None
    has_later_stop: bool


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
        self._around_faults = self._workload.part(AroundFaults)
        self._members = self.recovery.members
        self._clock = self.recovery.clock
        self._journal = self.recovery.journal
        self._has_missed_point = False

    async def run(self) -> None:
        """Apply the faults, and return when all nodes are starting again."""
        nodes = self.schedule.resolve(self.step.fault.target or [])
        first, *later = FaultStep.of([each.model_copy(update={"target": nodes}) for each in self.step.faults]).parts
        must_arm_at_once = self.is_first and self.step.fault.file_point
        await self._run_part(first, nodes, busy_ns=0 if must_arm_at_once else BUSY_NS)

        for part in later:
            if not await self.recovery.after_fault():  # Another restart could hide that outage.
                return
            if not any(self._members.by_name[node].incarnation for node in nodes):
                return  # No crash has struck in this run, so there is no recovery to test.
            # Only a few writes, because a compaction could repair what the recovery has damaged.
            self._send_writes(nodes)
            await self._clients.finish_probes()
            if self._has_missed_point:  # Do not wait for it again. But an earlier step may need the second start.
                await self._run_part(part[:1], nodes)
                return
            await self._run_part(part, nodes)

    async def _run_part(self, faults: list[FaultTable], nodes: list[str], busy_ns: int = 0) -> None:
        """Write for `busy_ns`, apply the faults to their `nodes`, and return when those are starting again."""
        # Clients hold back their dequeues, so that a queue has messages to lose. They do not hold back the release of a
        # lock, because the service would then have nothing to write.
        self._around_faults.is_holding = not self._workload.operation_types.exclusive
        sole_copy = SoleCopy(FaultStep.of(faults), self.schedule, self.recovery, self.majority)
        await sole_copy.begin(nodes)
        await self._write_for(busy_ns)

        with ExitStack() as pauses:
            last_crash = await self._run_chain(faults, sole_copy, pauses)

        self._around_faults.is_holding = True  # Now locks stay held too. The recovery ends the hold, as after any step.
        await self._restart(last_crash)
        await sole_copy.end()
        await self._clock.wait_while(self.schedule.is_busy)  # An action may outlast the wait for its point.

    async def _run_chain(self, faults: list[FaultTable], sole_copy: SoleCopy, pauses: ExitStack) -> PlannedFault | None:
        """Apply the crashes, each of which ends the one before it. Return the last that struck, to be ended too."""
        last_crash: PlannedFault | None = None
        for crash, action, stop, has_later_stop in _crashes_in(faults):
            # The chain "crash, restart, graceful shutdown" tests whether the stop keeps what the node has just
            # recovered. A request in between could repair that data and hide a loss, so the clients pause.
            if has_later_stop and not crash.file_point:
                pauses.enter_context(self._clients.pause.during())
                await self._clients.finish_earlier_operations()
            if crash.is_graceful_shutdown() or crash.file_point.startswith(STOP):
                planned = await self._stop(crash, stop, last_crash)
            else:
                planned = await self._crash(crash, action, last_crash)
            if not planned.occurrence_count:
                self._has_missed_point = True
                break
            last_crash = planned
            sole_copy.saw_crash()
        return last_crash

    async def _crash(self, crash: Crash, action: Operator | None, last_crash: PlannedFault | None) -> PlannedFault:
        """Arm a crash, begin the restart or the action that it is to interrupt, and wait for its point."""
        planned = self.schedule.add(crash, has_timer=False)
        await self._restart(last_crash)
        if action:
            self.schedule.add(action)
        await self._write_until_point(crash, planned, is_restarting=last_crash is not None)
        self.schedule.stop_waiting(planned)
        return planned

    async def _write_until_point(self, crash: Crash, planned: PlannedFault, *, is_restarting: bool) -> None:
        """Write until the node has crashed, or the wait for its point times out."""

        def is_over() -> bool:
            return bool(planned.occurrence_count) or self._members.has_lost_node

        timeout_ns = POINT_WAIT_NS if crash.adaptive else self.recovery.timeout_ns
        self._journal.activity.wait_for(f'the failpoint "{crash.file_point}"', timeout_ns)
        if is_restarting:
            await self._clock.wait_while(lambda: self._members.is_any_starting() and not is_over())
        if not crash.file_point.startswith(RECOVERY):  # A point of the recovery has come by now, or never will.
            await self._write_for(timeout_ns, until=is_over)

    async def _stop(self, crash: Crash, stop: FaultTable | None, last_crash: PlannedFault | None) -> PlannedFault:
        """Apply `crash`: a graceful shutdown, or a crash with its point within `stop`. Return when the node is down."""
        await self._restart(last_crash)  # Only a node that is up can be stopped.
        await self._clock.wait_while(self._members.is_any_starting, timeout_ns=self._members.init_timeout_ns)
        planned = self.schedule.add(crash, has_timer=False)
        planned_stop = self.schedule.add(stop, has_timer=False) if stop else None
        members = [self._members.by_name[node] for node in self.schedule.resolve(crash.target or [])]
        self._journal.activity.wait_for("the node to stop")
        await self._clock.wait_while(lambda: any(member.is_exiting for member in members))  # `kill_after` bounds this.
        self.schedule.stop_waiting(planned)
        if planned_stop:
            self.schedule.end(planned_stop)
        return planned

    async def _restart(self, last_crash: PlannedFault | None) -> None:
        """If the node is still down after `last_crash`, wait for the length of that crash, and then start the node."""
        if last_crash and last_crash.active_count:
            length = last_crash.fault.length()
            await self._clock.sleep(to_ns(length.high) if length else 0)
            self.schedule.end(last_crash)

    async def _write_for(self, length_ns: int, until: Callable[[], bool] = lambda: False) -> None:
        """Send rounds of writes for `length_ns`, or until `until()` is true.

        A write may be stuck at the armed point. So a round waits only briefly for its answers, and the next round
        replaces only the writes that have ended.
        """
        random = self.recovery.random
        nodes = self._workload.nodes
        end_ns = self._clock.now_ns() + length_ns
        while self._clock.now_ns() < end_ns and not until():
            self._send_writes(random.sample(nodes, len(nodes)))
            await self._clock.sleep(POLL_NS)
            await self._clock.wait_while(
                lambda: self._clients.pending_probes > 0, timeout_ns=MAX_ROUND_NS, poll_ns=POLL_NS // 5
            )

    def _send_writes(self, nodes: list[str]) -> None:
        """Send writes to those of the nodes that are up, until `PARALLEL_PROBES` are in flight."""
        live = list(filter(self._members.is_live, nodes))
        count = PARALLEL_PROBES - self._clients.pending_probes
        if live and count > 0:
            for write, node in zip(self._around_faults.last_writes(count, self.recovery.random), cycle(live)):
                self._clients.send_probe(write, node, to_any_node=True)


def _crashes_in(chain: list[FaultTable]) -> Iterator[_ChainedCrash]:
    """Yield the crashes of a chain. A graceful shutdown counts as one, unless the next crash has its point in it."""
    for position, fault in enumerate(chain):
        previous = chain[position - 1] if position else None
        later = chain[position + 1 :]
        if not isinstance(fault, Crash) or (later and _is_stop_interrupted_by(fault, later[0])):
            continue  # It is the `action` or the `stop` of the next crash.
        yield _ChainedCrash(
            fault,
            action=previous if isinstance(previous, Operator) else None,
            stop=previous if previous and _is_stop_interrupted_by(previous, fault) else None,
            has_later_stop=any(each.is_graceful_shutdown() for each in later),
        )


def _is_stop_interrupted_by(fault: FaultTable, crash: FaultTable) -> bool:
    """Return whether a fault is a graceful shutdown, within which the crash has its point."""
    return fault.is_graceful_shutdown() and crash.file_point.startswith(STOP)
