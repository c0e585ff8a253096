"""Tests that a lease ends: a client abandons its lock, as if it had died, and the others wait until they get it.

Clients abandon the lock that is held when a node crashes, pauses or runs an action, because a restart or a failover may
lose the timer of its lease. They abandon one more after the load. During a network fault they abandon none, because two
sides can grant a lock twice only while it is free.

`analysis/facts/data/leases.py` judges how long they had to wait.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from itertools import cycle

from chaosctl.analysis.facts.data.leases import MAX_EXTENSION_NS, lingering_ns
from chaosctl.faults.node_faults import Crash, Operator, Pause
from chaosctl.faults.row import FaultRow
from chaosctl.recording.event_types.runner import NotTried
from chaosctl.runner.health import Health
from chaosctl.runner.journaling.clock import RunClock
from chaosctl.runner.journaling.journal import Journal
from chaosctl.runner.prober import PARALLEL_PROBES
from chaosctl.runner.workloads.clients import Clients
from chaosctl.runner.workloads.lock import LockWorkload
from chaosctl.support.units import NS_PER_MS, to_ns

PROBE_INTERVAL_NS = 50 * NS_PER_MS
"""The pause between two requests for an abandoned lock, and so the resolution of `lease-overrun` without a load."""

FinishRound = Callable[[int], Awaitable[None]]
"""Takes a pause in nanoseconds. It waits for that long, and for the outcomes of the probes."""


@dataclass
class LeaseTest:
    """Decides when clients abandon a lock, and waits for the end of its lease."""

    workload: LockWorkload
    health: Health
    clients: Clients
    journal: Journal
    clock: RunClock
    recovery_timeout_ns: int

    def __post_init__(self) -> None:
        self._lease_ns = to_ns(self.workload.options.lease)
        self._is_too_long = self._lease_ns > self.recovery_timeout_ns
        self._calm_ns = 0  # When the faults that have ended can delay no more requests.
        self.workload.may_abandon = not self._is_too_long

    def saw_fault(self, row: FaultRow) -> None:
        """Note that a fault has been applied or healed."""
        if row.phase == "applied":
            self.workload.active_fault_count += 1
            if isinstance(row.fault, Crash | Pause | Operator):
                self.workload.abandon()
            return
        self.workload.active_fault_count -= 1
        self._calm_ns = max(self._calm_ns, row.time + lingering_ns(row))
        self.clock.call_at(self._calm_ns, self._release_again_if_calm)

    def _release_again_if_calm(self) -> None:
        if not self.workload.active_fault_count and self.clock.now_ns() >= self._calm_ns:
            self.workload.release_unanswered_again()

    async def wait_under_load(self) -> None:
        """Wait until another owner has got the abandoned lock, if there is one."""
        await self._wait_for_expiry(self.clients.finish_probes)

    async def run_after_load(self) -> None:
        """Wait for the lock that a fault has left abandoned. Then abandon a new one, and wait for that too."""
        if self._is_too_long:
            why = "it is longer than `recovery_timeout`. Raise that, or use a shorter lease"
            self.journal.event(NotTried, fault="the end of a lease", why=why)
            return
        finish_round = self.clients.finish_all
        await self._wait_for_expiry(finish_round)
        if self.workload.may_abandon:
            await self._request_lock(self.workload.abandon, finish_round)
            await self._wait_for_expiry(finish_round)

    async def _wait_for_expiry(self, finish_round: FinishRound) -> None:
        workload = self.workload
        if workload.abandoned_owner:
            self.journal.activity.wait_for("the lease of an abandoned lock to end")
            if not await self._request_lock(lambda: not workload.abandoned_owner, finish_round):
                workload.stop_abandoning()  # One lease that does not end decides the verdict.

    async def _request_lock(self, is_done: Callable[[], bool], finish_round: FinishRound) -> bool:
        """Request the lock until `is_done`. Return False once the check must have seen an overdue refusal."""
        clock = self.clock
        nodes = cycle(self.workload.nodes)
        # The check counts from the first answer after a fault, and only once the unanswered acquires are released.
        is_counting = False
        deadline_ns = clock.now_ns() + self.recovery_timeout_ns
        while not is_done():
            if clock.now_ns() >= deadline_ns:
                return False
            probes = self.workload.probes_for_lock(PARALLEL_PROBES)
            if not is_counting and len(probes) == 1 and self.health.serving_nodes():
                is_counting = True
                deadline_ns = clock.now_ns() + 2 * (self._lease_ns + MAX_EXTENSION_NS)
            node = next(nodes)
            for probe in probes:
                self.clients.send_probe(probe, node, to_any_node=True)
            await finish_round(PROBE_INTERVAL_NS)
        return True
