"""How a run on real services differs from the plain `Deployment`.

Services talk through sockets, and not through the router, so a *carrier* must pass their traffic. The file describes
them and may be wrong, so a preflight tries them first. The file also chooses the class and the driver:

    the file has          deployment           driver
    neither of these      ServiceDeployment    Timed
    stepwise              ServiceDeployment    Steps
    [expect.effects]      EffectsDeployment    Trials if it has trials, and otherwise as above
"""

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
    """Services whose answers to clients are checked.

    `carrier` passes all traffic between the nodes, so that faults can drop or delay it.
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
        """Run the carrier. It asks the router's network about all traffic, and reports connections that bypass it."""
        report = self.parts.journal.beyond_network_faults
        await self._carrier.carry(self._router.network, runtime, runtime.root_pids, report, self._router.labeller)

    def _can_go_on(self) -> bool:
        """Require every node: a service that does not start is an error in the file, and no finding."""
        return super()._can_go_on() and not self.parts.members.start_failures

    async def preflight(self) -> None:
        """Try each operation of the workload, and compare its result."""
        random = random_stream(self.parts.seed, "trial")  # The label is part of the seed; `Trials` is unrelated.
        await self._preflight.try_workload(random)

    def make_driver(self, schedule: Schedule, search: Search | None) -> Driver:
        """Return `Steps` for a stepwise file."""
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
        """At a crash, have the workload leave the present data alone, so that new writes cannot hide what was lost."""
        if (row.kind, row.phase) == ("crash", "applied"):
            self.parts.workload.set_data_aside()
        super().saw_fault(row)

    def saw_node_exit(self, node: str, status: int) -> None:
        """Ignore the status 0, with which an adapter ends after it has answered all its requests."""
        if status != 0:
            super().saw_node_exit(node, status)

    async def wait_for_writes(self) -> None:
        """Also report the servers that no program has used, and clean up a service that outlives the run."""
        self._report_unused_servers()

        services = self.parts.experiment.system.services.values()
        tally = self.parts.clients.tally
        invoked_before = tally.invoked
        await super().wait_for_writes()
        if tally.invoked > invoked_before and any(service.endpoints for service in services):
            # chaosctl did not start this service, so it outlives the run, and the probes may have left locks or
            # messages in it. The final reads release those locks and drain those messages.
            await self.recovery.read_finally(timeout_ns=0)

    def _report_unused_servers(self) -> None:
        for name in self.parts.experiment.system.servers():
            if name not in self._router.network.connected_nodes:
                why = f"No program connected to {name}, so its faults tested nothing. Pass its address, or remove it."
                self.parts.journal.beyond_network_faults(name, why)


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
        """Send each declared operation until it succeeds, and wait for its effects. Older data does not count."""
        await self._queries.ignore_existing_ids()
        await self._preflight.try_declared_operations(self.parts.recovery_timeout_ns)
        await self._application.wait_for_first_effects()

    def make_driver(self, schedule: Schedule, search: Search | None) -> Driver:
        """Return `Trials` for a file with trials. Their client watches the outcome and messages of each request."""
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
        """Read the effects with the file's queries, in place of the workload's final reads."""
        await self._application.read_finally()
