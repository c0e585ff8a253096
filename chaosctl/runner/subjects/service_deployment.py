"""How a run on real services differs from the plain `Deployment`.

Services talk through sockets, and not through the router, so a *carrier* must pass their traffic. The file describes
them and may be wrong, so a preflight tries them first. The file also chooses the class and the driver:

    the file has          deployment              driver
    neither of these      ServiceDeployment       Timed
    stepwise              ServiceDeployment       Steps
    requests of its own   OwnRequestsDeployment   Trials if it has trials, and otherwise as above
"""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import TYPE_CHECKING

import trio
from msgspec.structs import replace

from chaosctl.analysis.history.event_types.runner import RateChosen
from chaosctl.analysis.history.records import FaultRow
from chaosctl.experiment.model import POWER_CUT, Experiment
from chaosctl.experiment.service import transport_of
from chaosctl.faults.schedule import Schedule
from chaosctl.node.messages import ErrorCode, error_name
from chaosctl.node.seeds import random_stream
from chaosctl.runner.application.application import Application
from chaosctl.runner.application.changes import ChangeWatcher
from chaosctl.runner.application.copies import Copies
from chaosctl.runner.application.queries import Queries
from chaosctl.runner.application.rate import MAX_COPY_RATE, MAX_RATE, Attempt, choose_rate
from chaosctl.runner.application.relay import Relay
from chaosctl.runner.application.traffic import Traffic
from chaosctl.runner.cluster.adapter_router import AdapterRouter
from chaosctl.runner.cluster.launch import NodeProgram
from chaosctl.runner.drivers import Driver, Steps
from chaosctl.runner.preflight import Preflight
from chaosctl.runner.subjects.deployment import Deploy, Deployment, Parts
from chaosctl.runner.trials.client import TrialClient
from chaosctl.runner.trials.driver import Search, Trials
from chaosctl.runner.workloads.application import ApplicationWorkload
from chaosctl.services.adapter.adapter import adapter_command
from chaosctl.services.adapter.instructions import port_numbers, write_instructions
from chaosctl.services.containers.project import Containers
from chaosctl.services.containers.proxy import ContainerProxy
from chaosctl.services.linux.packets import PacketNetwork
from chaosctl.services.linux.power_cut import cut_power, mount_power_cut_disks
from chaosctl.services.linux.small_disk import enter_mount_namespace
from chaosctl.services.linux.tcp_proxy import TcpProxy
from chaosctl.services.servers.system import System
from chaosctl.support.errors import MissingRequirement, RunError
from chaosctl.support.units import NS_PER_MS, to_ns

if TYPE_CHECKING:
    from chaosctl.runner.runtimes.processes import Processes

RETRY_NS = 200 * NS_PER_MS
"""The pause after a declared operation has failed in the preflight."""


class ServiceDeployment(Deployment):
    """Services whose answers to clients are checked.

    `carrier` passes all traffic between the nodes, so that faults can drop or delay it.
    `why_no_power_cut` says why this machine cannot cut the power of a disk, and is empty if it can.
    """

    def __init__(self, parts: Parts, carrier: TcpProxy | PacketNetwork, why_no_power_cut: str) -> None:
        super().__init__(parts)
        self._carrier = carrier
        self._why_no_power_cut = why_no_power_cut
        assert isinstance(parts.router, AdapterRouter), "the subject has chosen it"
        self._router = parts.router
        self._servers = [parts.members.by_name[node] for node in parts.experiment.system.servers()]
        parts.members.may_restart = self._is_no_server_starting
        if parts.experiment.is_application:
            self._router.label_with(Traffic(parts.experiment.system, parts.journal, self._router.new_message_id))

    def _is_no_server_starting(self) -> bool:
        """Many programs exit at once without their server. Restarting them again and again would take its CPU."""
        return all(server.state != "starting" for server in self._servers)

    async def carry_traffic(self, runtime: "Processes") -> None:
        """Run the carrier. It asks the router's network about all traffic, and reports connections that bypass it."""
        report = self.parts.journal.beyond_network_faults
        runtime.on_signal = self._carrier.repeat_signal
        await self._carrier.carry(self._router.network, runtime, runtime.root_pids, report, self._router.labeller)

    async def _prepare_start(self, ready_nodes: list[str]) -> None:
        await self._carrier.prepare_start(ready_nodes)

    async def _start_group(self, nodes: list[str]) -> None:
        """Also wait for containers that exit at first, and rely on their `restart`."""
        clock = self.parts.clock
        deadlines_ns = {
            node: clock.now_ns() + to_ns(service.start_timeout)
            for name, service in self.parts.experiment.system.services.items()
            for node in self.parts.placement.get(name, ())
            if service.container and service.container.restarts
        }
        await super()._start_group(nodes)
        failed = self.parts.members.start_failures

        def may_still_start(node: str) -> bool:
            return node in deadlines_ns and clock.now_ns() < deadlines_ns[node]

        await clock.wait_while(lambda: bool(failed) and all(map(may_still_start, failed)))

    def _can_go_on(self) -> bool:
        """Require every node: a service that does not start is an error in the file, and no finding."""
        return super()._can_go_on() and not self.parts.members.start_failures

    async def preflight(self) -> None:
        """Try each operation of the workload, and compare its result."""
        parts = self.parts
        random = random_stream(parts.seed, "trial")  # The label is part of the seed; `Trials` is unrelated.
        await Preflight(parts.experiment.system, parts.workload, parts.clients, parts.clock).run(random)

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
        system = self.parts.experiment.system
        for name in system.servers():
            if name not in self._router.network.connected_nodes and name not in system.left_out_nodes():
                why = f"No program connected to {name}, so its faults tested nothing. Pass its address, or remove it."
                self.parts.journal.beyond_network_faults(name, why)


class OwnRequestsDeployment(ServiceDeployment):
    """For a scenario or declared operations. The preflight, each recovery and the end wait for any declared effects."""

    every_node_serves = True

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
        parts.clients.on_outcome.remove(self.health.saw_outcome)
        parts.clients.on_outcome.append(copies.saw_outcome)
        parts.clients.delegate = copies
        await copies.warm_up(nodes)
        self._workload.add_scenario(nodes)
        turns = cycle(nodes)
        return lambda: copies.run(next(turns))

    def _check_redis_databases(self) -> None:
        if self._router.labeller is not None:
            self._queries.check_redis_databases(self._router.labeller.redis_databases)

    def make_driver(self, schedule: Schedule, search: Search | None) -> Driver:
        """Return `Trials` for a file with trials. Their client watches the outcome and messages of each request."""
        parts = self.parts
        if not parts.experiment.has_trials:
            return super().make_driver(schedule, search)
        client = TrialClient(parts.experiment.system, self._relay, parts.members, parts.journal, parts.clock)
        watcher = ChangeWatcher(parts.experiment, self._queries)
        assert self._router.labeller, "the messages of an application have labels"
        self._router.labeller.observers += [client.saw_message, watcher.saw_message]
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
            self._report_unused_servers()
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


# Setting up the machine before the first node starts.


def adapter_program() -> NodeProgram:
    return NodeProgram(
        adapter_command(),
        queues_early_messages=False,
        start_goal="it was ready",
        explains_its_exit=True,
        has_detached_children=True,
        pauses_only_children=True,
        cut_power=cut_power,
    )


@contextmanager
def install_services(
    experiment: Experiment, system_class: type[System], data_directory: Callable[[str], str], seed: int
) -> Iterator[Deploy]:
    """Mount the disks and build the network. The ports are known only then, so also instruct the adapters."""
    data_folders = {node: Path(data_directory(node)) for node in experiment.system.node_names()}
    deployment_class = OwnRequestsDeployment if experiment.has_own_requests else ServiceDeployment
    with (
        _mount_disks(experiment, list(data_folders.values())) as why_not,
        _make_carrier(experiment, system_class, seed, data_folders) as carrier,
    ):
        write_instructions(experiment, carrier, data_folders)
        yield partial(deployment_class, carrier=carrier, why_no_power_cut=why_not)


def _make_carrier(
    experiment: Experiment, system_class: type[System], seed: int, data_folders: dict[str, Path]
) -> TcpProxy | PacketNetwork:
    """Return what passes the traffic between the nodes, as the services' `network` says."""
    system = experiment.system
    nodes = tuple(system.node_names())
    ports = port_numbers(system)
    if system.compose:
        # The project's folder may have the results in it, and a container may get a copy of that folder.
        results_folders = [folder for folder in data_folders[nodes[0]].resolve().parents if folder.name == "results"]
        return ContainerProxy(system, ports, Containers(system, results_folders))
    if transport_of(experiment) == "packets":
        return PacketNetwork(nodes, ports, experiment.network, seed)
    # In a private network, a forgotten `localhost:5432` cannot reach this machine's own database.
    is_private = system_class.is_private and any(service.kind for service in system.services.values())
    return TcpProxy(nodes, ports, is_private=is_private)


@contextmanager
def _mount_disks(experiment: Experiment, data_folders: list[Path]) -> Iterator[str]:
    """Mount disks that can lose power, if a fault needs them, and yield "".

    Raises MissingRequirement if this machine cannot. A stepwise run can skip the power cut, so it gets the reason
    instead.
    """
    if not any(getattr(fault, "disk", None) == POWER_CUT for fault in experiment.faults):
        yield ""
        return

    with ExitStack() as stack:
        why_not = enter_mount_namespace() if os.geteuid() == 0 else ""
        if not why_not:
            try:
                stack.enter_context(mount_power_cut_disks(data_folders))
            except MissingRequirement as missing:
                why_not = str(missing)
        if why_not and not experiment.stepwise:
            raise MissingRequirement(why_not)
        yield why_not
