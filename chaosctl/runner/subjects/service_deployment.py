"""Services during a run, and an application whose effects are watched."""

from typing import TYPE_CHECKING, cast

from chaosctl.analysis.history.records import FaultRow
from chaosctl.faults.schedule import Schedule
from chaosctl.node.seeds import random_stream
from chaosctl.runner.application.application import Application
from chaosctl.runner.application.queries import Queries
from chaosctl.runner.application.traffic import Traffic
from chaosctl.runner.cluster.adapter_router import AdapterRouter
from chaosctl.runner.drivers.driver import Driver
from chaosctl.runner.drivers.steps import Steps
from chaosctl.runner.drivers.trial_client import TrialClient
from chaosctl.runner.drivers.trials import Search, Trials
from chaosctl.runner.preflight import Preflight
from chaosctl.runner.subjects.deployment import Deployment, Parts

if TYPE_CHECKING:
    from chaosctl.runner.runtimes.processes import Processes
    from chaosctl.services.linux.packets import PacketNetwork
    from chaosctl.services.linux.tcp_proxy import TcpProxy


class ServiceDeployment(Deployment):
    """`carrier` passes all traffic between the nodes, so that faults can drop or delay it.

    `why_no_power_cut` says why this machine cannot cut the power of a disk, and is empty if it can.
    """

    def __init__(self, parts: Parts, carrier: "TcpProxy | PacketNetwork", why_no_power_cut: str) -> None:
        super().__init__(parts)
        self._carrier = carrier
        self._why_no_power_cut = why_no_power_cut
        self._router = cast("AdapterRouter", parts.router)
        if parts.experiment.is_application:
            self._router.label_with(Traffic(parts.experiment.system, parts.journal, self._router.new_message_id))
        self._preflight = Preflight(parts.experiment.system, parts.workload, parts.clients, parts.clock)

    async def carry_traffic(self, runtime: "Processes") -> None:
        report = self.parts.journal.reached_past_network
        await self._carrier.carry(self._router.network, runtime, runtime.root_pids, report, self._router.labeller)

    def _can_go_on(self) -> bool:
        return super()._can_go_on() and not self.parts.members.start_failures

    async def preflight(self) -> None:
        await self._preflight.try_workload(random_stream(self.parts.seed, "trial"))

    def make_driver(self, schedule: Schedule, search: Search | None) -> Driver:
        parts = self.parts
        if not parts.experiment.stepwise:
            return super().make_driver(schedule, search)
        return Steps(
            parts.experiment,
            parts.workload,
            schedule,
            parts.clients,
            self.recovery,
            parts.members,
            parts.journal,
            parts.clock,
            self._why_no_power_cut,
        )

    def saw_fault(self, row: FaultRow) -> None:
        if (row.kind, row.phase) == ("crash", "applied"):
            self.parts.workload.set_data_aside()  # So that new writes cannot hide what the crash lost.
        super().saw_fault(row)

    def saw_node_exit(self, node: str, status: int) -> None:
        if status != 0:  # With 0, the adapter has answered all its requests and ended in an orderly way.
            super().saw_node_exit(node, status)

    async def wait_for_writes(self) -> None:
        system = self.parts.experiment.system
        for name in system.servers():
            if name not in self._router.network.connected_nodes:
                why = f"No program connected to {name}, so its faults tested nothing. Pass its address, or remove it."
                self.parts.journal.reached_past_network(name, why)

        tally = self.parts.clients.tally
        invoked_before = tally.invoked
        await super().wait_for_writes()
        if tally.invoked > invoked_before and any(service.endpoints for service in system.services.values()):
            # chaosctl did not start this service, so it outlives the run, and the probes may have left locks or
            # messages in it. The final reads release those locks and drain those messages.
            await self.recovery.read_finally(timeout_ns=0)


class EffectsDeployment(ServiceDeployment):
    """For a file with `[expect.effects]`: the preflight, each recovery and the end all wait for effects."""

    every_node_serves = True

    def __init__(self, parts: Parts, carrier: "TcpProxy | PacketNetwork", why_no_power_cut: str) -> None:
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
        parts.clients.on_outcome.append(self._application.saw_outcome)
        self.recovery.after_each_fault.append(self._application.wait_for_new_effects)

    async def preflight(self) -> None:
        await self._queries.ignore_existing_ids()
        await self._preflight.try_declared_operations(self.parts.recovery_timeout_ns)
        await self._application.wait_for_first_effects()

    def make_driver(self, schedule: Schedule, search: Search | None) -> Driver:
        parts = self.parts
        if not parts.experiment.has_trials:
            return super().make_driver(schedule, search)
        client = TrialClient(
            self._application, parts.workload, parts.placement, parts.clients, parts.members, parts.clock
        )
        parts.clients.on_outcome.append(client.saw_outcome)
        assert self._router.labeller, "the messages of an application have labels"
        self._router.labeller.observers.append(client.saw_message)
        return Trials(
            parts.experiment, self._application, client, schedule, self.recovery, parts.journal, parts.clock, search
        )

    async def read_finally(self) -> None:
        await self._application.read_finally()
