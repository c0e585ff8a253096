"""A run on services whose requests chaosctl does not understand, and judges by what they cause."""

from functools import partial
from itertools import cycle
from typing import TYPE_CHECKING

import trio
from msgspec.structs import replace

from chaosctl.analysis.history.event_types.runner import RateChosen
from chaosctl.faults.schedule import Schedule
from chaosctl.node.messages import ErrorCode, error_name
from chaosctl.runner.application.application import Application
from chaosctl.runner.application.changes import ChangeWatcher
from chaosctl.runner.application.copies import Copies
from chaosctl.runner.application.queries import Queries
from chaosctl.runner.application.rate import MAX_COPY_RATE, MAX_RATE, Attempt, choose_rate
from chaosctl.runner.application.relay import Relay
from chaosctl.runner.drivers import Driver
from chaosctl.runner.subjects.deployment import Parts
from chaosctl.runner.subjects.service_deployment import ServiceDeployment
from chaosctl.runner.trials.client import TrialClient
from chaosctl.runner.trials.driver import Search, Trials
from chaosctl.runner.workloads.application import ApplicationWorkload
from chaosctl.services.linux.packets import PacketNetwork
from chaosctl.services.linux.tcp_proxy import TcpProxy
from chaosctl.support.errors import RunError
from chaosctl.support.units import NS_PER_MS

if TYPE_CHECKING:
    from chaosctl.runner.runtimes.processes import Processes

RETRY_NS = 200 * NS_PER_MS
"""The pause after a declared operation has failed in the preflight."""


class OwnRequestsDeployment(ServiceDeployment):
    """For a scenario or declared operations. The preflight, each recovery and the end wait for any declared effects."""

    every_node_serves = True
    _nursery: trio.Nursery
    """Runs the copies of a scenario. It is open while `carry_traffic` runs."""

    def __init__(self, parts: Parts, carrier: TcpProxy | PacketNetwork, why_no_power_cut: str) -> None:
        super().__init__(parts, carrier, why_no_power_cut)
        self._queries = Queries(parts.experiment, parts.placement, parts.members, parts.clock)
        self._application = Application(
            parts.experiment,
            parts.workload,
            self._queries,
            parts.journal,
            parts.clock,
            settle_ns=parts.settle_ns,
            timeout_ns=parts.recovery_timeout_ns,
        )
        assert isinstance(parts.workload, ApplicationWorkload), "`has_own_requests` means this workload"
        self._workload = parts.workload
        self._relay = Relay(self._workload, parts.clients, parts.members)
        parts.clients.on_outcome.append(self._application.saw_outcome)
        self.recovery.after_each_fault.append(self._application.wait_for_new_effects)
        if "no-durability" not in parts.experiment.expect.promises:  # Otherwise a restart may lose work.
            self.recovery.programs = _programs_in_restart_order(parts)

    async def carry_traffic(self, runtime: "Processes") -> None:
        """Also carry the requests of a scenario."""
        async with trio.open_nursery() as self._nursery:
            await super().carry_traffic(runtime)

    async def preflight(self) -> None:
        """Send each declared operation until it succeeds, and wait for its effects. Older data does not count."""
        await self._queries.ignore_existing_ids()
        system = self.parts.experiment.system
        for name, service in system.services.items():
            for operation in service.operations:
                if (why := await self._why_it_keeps_failing(operation)) is not None:
                    raise RunError(f"{'.'.join(system.path_of(name))}.operations.{operation}: {why}")
        try:
            await self._application.wait_for_first_effects()
        except RunError:
            self._check_redis_databases()  # It has the better explanation.
            raise
        self._check_redis_databases()
        if not self.parts.experiment.has_trials:  # Trials have a warm-up of their own.
            await self._prepare_load()

    async def _why_it_keeps_failing(self, operation: str) -> str | None:
        """Repeat an operation until it succeeds. Return its last error if the time is up, or if the file is wrong."""
        clock = self.parts.clock
        deadline_ns = clock.now_ns() + self.parts.recovery_timeout_ns
        while True:
            row = await self._relay.complete(replace(self._workload.scripted(operation, None), extra={"preflight": {}}))
            if not row.error:
                return None
            if row.error[0] == error_name(ErrorCode.NOT_SUPPORTED) or clock.now_ns() >= deadline_ns:
                return "no answer within workload.timeout" if row.error[0] == "net-timeout" else str(row.error[-1])
            await clock.sleep(RETRY_NS)

    async def _prepare_load(self) -> None:
        """Add the scenario to the workload, and choose the rate if the file has none."""
        experiment = self.parts.experiment
        attempts: list[Attempt] = [partial(self._try_operation, name) for name in experiment.system.operations()]
        if experiment.workload.scenario:
            attempts.append(await self._add_scenario())
        if experiment.workload.rate is None and not experiment.workload.script:
            rate = await choose_rate(attempts, MAX_COPY_RATE if experiment.workload.scenario else MAX_RATE)
            self.parts.clients.rate = rate
            self.parts.journal.event(RateChosen, rate=rate)

    async def _try_operation(self, name: str) -> bool:
        return (await self._relay.complete(self._workload.scripted(name, None))).is_answer

    async def _add_scenario(self) -> Attempt:
        """Warm up the scenario, and return how to run one more copy. Raises RunError if it is not usable."""
        parts = self.parts
        (nodes,) = (parts.placement[name] for name, table in parts.experiment.system.services.items() if table.entry)
        copies = Copies(
            parts.experiment.workload,
            self._relay,
            parts.clients,
            self.health,
            parts.journal,
            parts.clock,
            self._nursery,
            hang_ns=parts.recovery_timeout_ns,
        )
        # `health` cannot probe a single request of a scenario, so it hears only of whole copies.
        parts.clients.on_outcome.remove(self.health.saw_outcome)
        parts.clients.on_outcome.append(copies.saw_outcome)
        parts.clients.delegate = copies
        await copies.warm_up(nodes)
        self._workload.add_scenario(nodes)
        turns = cycle(nodes)
        return lambda: copies.run(next(turns))

    def _check_redis_databases(self) -> None:
        if self.router.labeller is not None:
            self._queries.check_redis_databases(self.router.labeller.redis_databases)

    def make_driver(self, schedule: Schedule, search: Search | None) -> Driver:
        """Return `Trials` for a file with trials. Their client watches the outcome and messages of each request."""
        parts = self.parts
        if not parts.experiment.has_trials:
            return super().make_driver(schedule, search)
        client = TrialClient(parts.experiment.system, self._relay, parts.members, parts.journal, parts.clock)
        watcher = ChangeWatcher(parts.experiment, self._queries)
        assert self.router.labeller, "the messages of an application have labels"
        self.router.labeller.observers += [client.saw_message, watcher.saw_message]
        return Trials(self._application, watcher, client, schedule, self.recovery, search)

    async def read_finally(self) -> None:
        """Read the effects with the file's queries, in place of the workload's final reads."""
        if not self._application.contracts:
            return
        experiment = self.parts.experiment
        # Each trial has waited for its work. Without a count of pending work, a wait beyond `settle` tells nothing.
        has_waited = experiment.has_trials and not experiment.expect.pending
        timeout_ns = 0 if has_waited else self.parts.recovery_timeout_ns
        await self.recovery.wait_or_restart(self._application.wait_until_finished, timeout_ns)
        self._application.record_last_reading()

    async def wait_for_writes(self) -> None:
        """Send no more probes after trials: the last one has ended with its own."""
        if self.parts.experiment.has_trials:
            self.report_unused_servers()
        else:
            await super().wait_for_writes()


def _programs_in_restart_order(parts: Parts) -> list[list[str]]:
    """Return the nodes of the user's programs, without servers and stubs.

    Workers, which have no `ready` test, come last. They resume their work at once, and a service that is still down
    would be a new fault for that work.
    """
    listening: list[str] = []
    workers: list[str] = []
    for name, service in parts.experiment.system.services.items():
        if not (service.kind or service.stub or service.leave_out or service.once or service.endpoints):
            (listening if service.ready else workers).extend(parts.placement[name])
    return [nodes for nodes in (listening, workers) if nodes]
