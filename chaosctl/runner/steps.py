"""Runs faults one at a time (`stepwise`). The system must recover from each, or a later restart could hide an outage.

    race, wait, hold | fault | nodes answer, read back, end of hold, everything works | race, wait, hold | fault ...

In a race, clients send conflicting operations at the same moment. During the hold they keep back the operations in
`Workload.held_back`, so a queue has a backlog and a lock has an owner when the fault comes.

The load keeps its rate until all nodes serve, so a slow recovery counts against availability. All other
operations are probes: checks see them, and metrics do not.
"""

from collections.abc import Sequence
from functools import partial
from itertools import cycle
from pathlib import Path

import msgspec
from msgspec.structs import replace

from chaosctl.experiment.application import application_plan
from chaosctl.experiment.default_plan import DefaultPlan, default_plan
from chaosctl.experiment.dump import as_written
from chaosctl.experiment.fault_validation import POWER_CUT
from chaosctl.experiment.model import FaultTable
from chaosctl.faults.plan import fault_names
from chaosctl.faults.schedule import Schedule
from chaosctl.history.event_types.runner import NotTried, StepEnded
from chaosctl.history.records import Unserved
from chaosctl.runner.application import Application
from chaosctl.runner.clock import POLL_NS, RunClock
from chaosctl.runner.journal import Journal
from chaosctl.runner.members import Members
from chaosctl.runner.plan import Plan
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.recovery_timer import RecoveryTimer
from chaosctl.verdict.steady_state import STEADY_NS
from chaosctl.workloads.workload import Invocation

RACERS = 4
"""Operations at the same moment. More would overflow the listen queue of small servers: Python's holds 5."""

RACE_SHARE = 0.5
"""Races take this share of the time between two faults."""

HOLD_NS = 200_000_000
"""How long before a fault the hold begins."""

READ_BACK_INTERVAL_NS = 1_000_000_000

MAX_WARM_UP_NS = 5_000_000_000

SHED_AFTER_NS = 3_000_000_000
"""A node that still fails after this time gets only probes. Otherwise an overloaded one would look broken for good."""

MAX_OVERTIME_NS = 20_000_000_000
"""When recoveries have taken this long, the default plan skips to its last faults, so that it ends within a minute.
An application gets all its faults: each one tests another service."""


class Steps(msgspec.Struct):
    """The faults of a stepwise run."""

    plan: Plan
    schedule: Schedule
    recovery: Recovery
    timer: RecoveryTimer
    members: Members
    journal: Journal
    clock: RunClock
    application: Application | None
    why_no_power_cut: str
    """Why this machine cannot cut the power of a disk; empty if it can."""

    async def run(self) -> None:
        """Run all faults while the load goes on. Record those that were not tried."""
        experiment, random = self.plan.experiment, self.recovery.random
        names = fault_names(experiment.faults)
        default = self._default_plan()
        is_default = names == [fault["name"] for fault in default.faults]
        if is_default:
            for name, why in default.left_out.items():
                self._skip(name, why)
        planned_ns = 0  # Run time without the recoveries, which is what `at` refers to.
        for number, (name, fault) in enumerate(zip(names, experiment.faults, strict=True)):
            length = fault.length()
            gap_ns = max(0, round(fault.at.draw(random) * 1e9) - planned_ns) if fault.at else 0
            is_late = not experiment.is_application and self.clock.now_ns() - planned_ns > MAX_OVERTIME_NS
            planned_ns += gap_ns + (round(length.high * 1e9) if length else 0)
            if is_default and is_late and fault.target != "all":
                self._skip(name, "earlier recoveries took too long")
                continue
            step = self._prepare(name, fault)
            await self._race_then_wait(gap_ns)
            if number == 0:
                await self._warm_up()
            if not await self._step(step):
                for later in names[number + 1 :]:
                    self._skip(later, f"the system did not recover from {step.name}")
                return
        await self._race_then_wait(round(experiment.duration * 1e9) - planned_ns)

    def _prepare(self, name: str, fault: FaultTable) -> FaultTable:
        """Return a copy of a fault that starts at once. A power cut that cannot work becomes a plain crash."""
        changes = {"name": name, "at": None}
        if getattr(fault, "disk", None) == POWER_CUT and (why := self.why_no_power_cut or self._why_no_data()):
            self._skip(name, why)
            changes |= {"name": "crash-again", "disk": "keep"}
        return fault.model_copy(update=changes)

    def _default_plan(self) -> DefaultPlan:
        experiment, timeout_s = self.plan.experiment, self.plan.experiment.workload.timeout
        if experiment.system.services:
            return application_plan(
                as_written(experiment.system), timeout_s, experiment.expect.promises, experiment.duration
            )
        return default_plan(self.plan.nodes, timeout_s, experiment.expect.promises, experiment.duration)

    async def _step(self, fault: FaultTable) -> bool:
        """Run one fault, and return whether the system recovered."""
        assert fault.name is not None, "`_prepare` names each fault"
        await self._inject(fault)
        has_recovered = await self._wait_for_recovery()
        held_back = tuple(sorted(self.plan.workload.held_back))
        self.journal.event(StepEnded, fault=fault.name, has_recovered=has_recovered, held_back=held_back)
        return has_recovered

    async def _inject(self, fault: FaultTable) -> None:
        """Begin the hold, apply a fault, and wait until it has ended."""
        workload, clients = self.plan.workload, self.recovery.clients
        if workload.held_back:
            workload.is_holding = True
            await self._finish_earlier_operations()
            await self._finish_probes(HOLD_NS)
        if fault.kind == "crash" and fault.when is None:
            # It comes just after some writes were acknowledged, and in the middle of others.
            self._send(workload.last_writes(RACERS, self.recovery.random), workload.nodes)
            await self.clock.wait_while(lambda: clients.probes > RACERS // 2, poll_ns=POLL_NS // 10)
        planned = self.schedule.add(fault)
        if fault.when is not None:
            timeout_ns = round(self.plan.recovery_timeout * 1e9)
            await self.clock.wait_while(lambda: not planned.happened, timeout_ns=timeout_ns)
            self.schedule.withdraw(planned)
        await self.clock.wait_while(self.schedule.is_busy)
        workload.preserve()

    async def _wait_for_recovery(self) -> bool:
        """Return whether the system serves again in time. Ends the hold in either case."""
        clients, health = self.recovery.clients, self.recovery.health
        shed_ns = self.clock.now_ns() + SHED_AFTER_NS
        clients.is_shed = lambda operation, node: self.clock.now_ns() > shed_ns and health.is_failing(operation, node)
        ended_ns = self.clock.now_ns()
        has_recovered = await self.timer.run(self._recover)
        if has_recovered and self.application is not None:
            has_recovered = await self.timer.run(partial(self.application.wait_for_new_effects, ended_ns))
        self.plan.workload.is_holding = False
        clients.is_shed = None
        return has_recovered

    async def _recover(self, timeout_ns: int) -> list[Unserved]:
        """Wait for answers, read the data back, then wait until everything works. Return what still fails."""
        workload, now_ns = self.plan.workload, self.clock.now_ns
        recovery = replace(self.recovery, pause=self._finish_probes)
        await self._finish_earlier_operations()
        await self.clock.wait_while(self.members.is_any_starting, timeout_ns=self.members.init_timeout_ns)
        if self.members.is_any_gone():
            return []
        deadline_ns = now_ns() + timeout_ns
        if unserved := await recovery.wait_for_answers(timeout_ns):
            return unserved
        while True:  # More than once, because a request that was still on its way may have taken a lock again.
            await self._read_back(deadline_ns)
            workload.is_holding = False
            unserved = await recovery.wait(READ_BACK_INTERVAL_NS)
            if not unserved or now_ns() >= deadline_ns:
                return unserved

    async def _read_back(self, deadline_ns: int) -> None:
        """Send `Workload.read_back` to the nodes that serve: RACERS at a time, and all at once after the deadline."""
        workload, clients = self.plan.workload, self.recovery.clients
        nodes = self.recovery.health.serving() or workload.nodes
        for operation, node in zip(workload.read_back(), cycle(nodes)):
            clients.probe(operation, node)
            await self.clock.wait_while(lambda: clients.probes >= RACERS and self.clock.now_ns() < deadline_ns)
        await self._finish_probes()

    async def _race_then_wait(self, length_ns: int) -> None:
        """Spend the time between faults. Races go to one node or to several: a mutex prevents only the first kind."""
        workload, random, start_ns = self.plan.workload, self.recovery.random, self.clock.now_ns()
        while self.clock.now_ns() < start_ns + RACE_SHARE * length_ns:
            nodes = random.sample(workload.nodes, random.choice((1, len(workload.nodes))))
            self._send(workload.race(RACERS, random), nodes)
            await self._finish_probes(POLL_NS)
        await self.clock.sleep_until(start_ns + length_ns)

    async def _warm_up(self) -> None:
        """Give a system that still fails operations more time. A run cannot pass if it did so just before a fault."""
        tally = self.recovery.clients.tally
        failures, deadline_ns = 0, self.clock.now_ns() + MAX_WARM_UP_NS
        while failures < (latest := sum(tally.outcomes.values()) - tally.answered):
            if self.clock.now_ns() >= deadline_ns:
                return
            failures = latest
            await self.clock.sleep(STEADY_NS)

    def _send(self, operations: Sequence[Invocation], nodes: Sequence[str]) -> None:
        for operation, node in zip(operations, cycle(nodes)):
            self.recovery.clients.probe(operation, node)

    async def _finish_probes(self, pause_ns: int = 0) -> None:
        await self.clock.sleep(pause_ns)
        await self.clock.wait_while(lambda: self.recovery.clients.probes > 0)

    async def _finish_earlier_operations(self) -> None:
        now_ns = self.clock.now_ns()
        await self.clock.wait_while(lambda: self.recovery.clients.waits_since(now_ns))

    def _why_no_data(self) -> str:
        has_data = any(any(Path(self.members.directory(node)).iterdir()) for node in self.plan.nodes)
        return "" if has_data else "no node has stored anything in {data}"

    def _skip(self, name: str, why: str) -> None:
        self.journal.event(NotTried, fault=name, why=why)
