"""Keeps a game day from making things worse on a cluster that chaosctl has not started.

    before a fault, if no other is active    wait until every node is healthy (`node_health.py`)
    at any time                              stop at a limit on downtime (`downtime_budget.py`)
    while faults are active                  stop if a node that none of them targets stays sick

Stopping only ends the driver. The conductor then ends all faults, and goes on to the final reads.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import NamedTuple

import trio

from chaosctl.analysis.checks.consensus.leader_changes import POLLING_MARGIN_NS
from chaosctl.faults.row import FaultRow
from chaosctl.faults.schedule import Schedule
from chaosctl.recording.event_types.runner import StoppedEarly, UnavailableOperation
from chaosctl.recording.records import Operation
from chaosctl.runner.health import MAX_ATTEMPTS_WITHOUT_OUTCOME
from chaosctl.runner.prober import backoff
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.routes import Route
from chaosctl.runner.subjects.deployment import Driver, Parts
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.workload import Invocation
from chaosctl.services.deployment.downtime_budget import DowntimeBudget
from chaosctl.services.deployment.leaders import Leaders
from chaosctl.services.deployment.node_health import NodeHealth
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.support.errors import RunError
from chaosctl.support.grouping import first_of_each
from chaosctl.support.text import as_sentence, printable
from chaosctl.support.units import NS_PER_MS, NS_PER_S, to_ns

WATCH_INTERVAL_NS = 100 * NS_PER_MS

MIN_PROBE_INTERVAL_NS = NS_PER_S
"""During a fault, a route that the load does not use gets a probe this often, or once per timeout if that is longer."""

MAX_ERROR_CHARS = 200


class Safeguards:
    """Watches a running cluster for as long as its driver runs."""

    def __init__(
        self, parts: Parts[ServiceExperiment], schedule: Schedule, recovery: Recovery, leaders: Leaders
    ) -> None:
        self._parts = parts
        self._clock = parts.clock
        self._schedule = schedule
        self._recovery = recovery
        self._leaders = leaders
        self._health = NodeHealth(knows_followers=leaders.are_tested)
        self._budget = DowntimeBudget(parts)
        self._scope = trio.CancelScope()
        self._may_stop_at_budget = not parts.experiment.whole_plan
        self._active: dict[int, FaultRow] = {}
        self._last_ended: FaultRow | None = None
        self._sick_since_ns: dict[Route, int] = {}
        self._tried_ns: defaultdict[Route, int] = defaultdict(int)
        if parts.experiment.is_timed:
            schedule.require_admission()
        parts.clients.on_outcome.append(self._saw_outcome)
        parts.clients.on_move.append(self._saw_outcome)

    async def run(self, driver: Driver) -> None:
        """Run a driver until it is done, or until the run must stop."""
        with self._scope:
            async with trio.open_nursery() as nursery:
                if self._parts.experiment.is_timed:  # `Steps` calls `require_health` itself.
                    nursery.start_soon(self._admit_faults)
                if self._may_stop_at_budget:
                    nursery.start_soon(self._watch_budget)
                await driver.run()
                nursery.cancel_scope.cancel()
        self._recovery.resume_full_load()  # A step may have been cancelled.

    def saw_fault(self, row: FaultRow) -> None:
        if row.phase == "applied":
            self._active[row.occurrence] = row
        elif row.phase == "healed":
            self._active.pop(row.occurrence, None)
            self._last_ended = row

    def _saw_outcome(self, invocation: Invocation, node: str, sent_ns: int, outcome: Operation) -> None:
        route = Route(node, self._parts.workload.part(Probing).kind_of(invocation))
        self._health.saw_outcome(route, sent_ns, outcome)
        if self._parts.journal.has_begun:
            self._tried_ns[route] = outcome.time
        if not self._health.is_sick(route):
            self._sick_since_ns.pop(route, None)

    # Before a fault.

    async def _admit_faults(self) -> None:
        while True:
            await self._clock.wait_while(lambda: not self._schedule.awaits_admission)
            await self.require_health()
            self._schedule.admit()

    async def require_health(self) -> None:
        """Return when the next fault may begin. Otherwise stop the run, or raise RunError if it has had no fault."""
        self._health.forget(self._clock.now_ns())
        if self._last_ended is None:
            if failures := await self._wait_for_health(self._recovery.timeout_ns):
                raise _sick_from_start(failures, self._recovery.timeout_ns)
            self._health.learn_roles()
        elif not await self._recovery.wait_until_recovered(self._wait_for_health):
            self._stop(f'the cluster did not recover from "{self._last_ended.name}"', is_budget_spent=False)
        self._sick_since_ns.clear()
        if self._may_stop_at_budget:
            self._stop_at_downtime(is_urgent=True)
        await trio.lowlevel.checkpoint_if_cancelled()

    async def _wait_for_health(self, timeout_ns: int) -> list[UnavailableOperation]:
        """Probe until every node is healthy. Return what is still wrong at the timeout, as each `Wait` does."""
        deadline_ns = self._clock.now_ns() + timeout_ns
        if self._last_ended and self._leaders.are_tested:  # What a node said during the fault is out of date.
            await self._clock.sleep_until(self._last_ended.time + POLLING_MARGIN_NS)
        pauses = backoff()
        while routes := self._health.unproven(self._routes_at(self._members())):
            if self._clock.now_ns() >= deadline_ns and (sick := list(filter(self._health.is_sick, routes))):
                return list(map(self._health.describe, sorted(sick)))
            self._recovery.send_probes(routes)
            await self._clock.sleep(next(pauses))
            # Clients keep probing a node that they have left, so some probe may always be in flight.
            await self._parts.clients.finish_earlier_operations()
        if not self._leaders.are_tested:
            return []
        return await self._leaders.wait_for_agreement(max(0, deadline_ns - self._clock.now_ns()))

    def _members(self) -> list[str]:
        cluster = self._parts.members.cluster
        return [node for node in self._parts.members.names if not cluster.is_removed(node)]

    def _routes_at(self, nodes: Collection[str]) -> list[Route]:
        """Return the routes that we can probe. A script lists the exact operations of its history, so it has none."""
        if self._parts.experiment.workload.script:
            return []
        states = self._recovery.health.routes
        kinds = sorted({route.kind for route, state in states.items() if state.has_served})
        routes = (Route(node, kind) for node in self._parts.workload.nodes if node in nodes for kind in kinds)
        return [route for route in routes if states[route].attempts_without_outcome < MAX_ATTEMPTS_WITHOUT_OUTCOME]

    # The budget.

    async def _watch_budget(self) -> None:
        while True:
            await self._clock.sleep(WATCH_INTERVAL_NS)
            self._stop_at_downtime()
            self._stop_at_sick_bystander()

    def _stop_at_downtime(self, *, is_urgent: bool = False) -> None:
        if self._budget.exceeded(is_urgent=is_urgent):
            self._stop("the downtime had exceeded its limit")

    def _stop_at_sick_bystander(self) -> None:
        now_ns = self._clock.now_ns()
        bystanders = self._bystanders()
        routes = self._routes_at(bystanders)
        self._probe_idle(routes)
        sick = list(filter(self._health.is_sick, routes))
        if self._leaders.are_tested:
            # Without operations, having a leader is all that the nodes can serve.
            unserving = self._leaders.silent_nodes() if routes or self._leaders.claimants() else bystanders
            sick += [Route(node, "leader") for node in unserving if node in bystanders]
        self._sick_since_ns = {route: self._sick_since_ns.get(route, now_ns) for route in sick}

        timeout_ns = self._recovery.timeout_ns
        if overdue := {route.node for route in sick if now_ns - self._sick_since_ns[route] >= timeout_ns}:
            nodes = ", ".join(sorted(overdue))
            self._stop(f"{nodes}, which no fault targeted, did not serve for {timeout_ns / NS_PER_S:g} s")

    def _bystanders(self) -> list[str]:
        """Return the nodes that the active faults spare. A fault without a target may have hit any node."""
        faults = self._active.values()
        if not faults or not all(fault.targets for fault in faults):
            return []
        return [node for node in self._members() if not any(node in fault.targets for fault in faults)]

    def _probe_idle(self, routes: Iterable[Route]) -> None:
        now_ns = self._clock.now_ns()
        interval_ns = max(MIN_PROBE_INTERVAL_NS, to_ns(self._parts.experiment.workload.timeout))
        idle = [route for route in routes if now_ns - self._tried_ns[route] >= interval_ns]
        self._tried_ns.update(dict.fromkeys(idle, now_ns))
        self._recovery.send_probes(idle)

    def _stop(self, why: str, *, is_budget_spent: bool = True) -> None:
        if not self._schedule.has_load_ended:  # A failed command may have aborted it.
            self._parts.journal.event(StoppedEarly, why=why, is_budget_spent=is_budget_spent)
            self._schedule.abort(f"the run was stopped, because {why}")
        self._scope.cancel()


class Guarded(NamedTuple):
    """The `Driver` of a running cluster."""

    driver: Driver
    safeguards: Safeguards

    async def run(self) -> None:
        await self.safeguards.run(self.driver)


def _sick_from_start(failures: Collection[UnavailableOperation], timeout_ns: int) -> RunError:
    lines = [f"chaosctl injected no fault, because the cluster was not healthy within {timeout_ns / NS_PER_S:g} s:"]
    for node, failure in first_of_each(failures, lambda each: each.node).items():
        error = as_sentence(printable(failure.error, MAX_ERROR_CHARS))
        lines.append(f"  {node} did not serve {failure.kind}: {error}" if node else f"  {error}")
    advice = "Repair the cluster."
    if any(failure.status for failure in failures):
        advice += " If a healthy follower responds like this, name that response in `refused`."
    lines.append(advice)
    return RunError("\n".join(lines))
