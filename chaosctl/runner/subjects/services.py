"""Services as the subject: real programs, each behind an adapter, on a network that faults can reach."""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property, partial
from pathlib import Path

from msgspec.structs import replace

from chaosctl.analysis.history.recording import RunInfo
from chaosctl.experiment.model import POWER_CUT, Experiment
from chaosctl.experiment.placement import place_services
from chaosctl.experiment.service import transport_of
from chaosctl.runner.cluster.adapter_router import AdapterRouter
from chaosctl.runner.cluster.launch import NodeProgram
from chaosctl.runner.recording.lateness import TimeLimit
from chaosctl.runner.subjects.deployment import Deploy
from chaosctl.runner.subjects.service_deployment import EffectsDeployment, ServiceDeployment
from chaosctl.runner.subjects.subject import Subject
from chaosctl.runner.workloads.application import ApplicationWorkload
from chaosctl.runner.workloads.workload import Workload
from chaosctl.services.adapter.adapter import adapter_command
from chaosctl.services.adapter.instructions import port_numbers, write_instructions
from chaosctl.services.linux.packets import PacketNetwork
from chaosctl.services.linux.power_cut import cut_power, mount_power_cut_disks
from chaosctl.services.linux.small_disk import enter_mount_namespace
from chaosctl.services.linux.tcp_proxy import TcpProxy
from chaosctl.services.servers.system import LEADER_EVENTS, System, load_system
from chaosctl.support.errors import MissingRequirement
from chaosctl.support.text import shell_argument


class ServicesSubject(Subject):
    """The subject of a file with `[system.services]`. Loading has turned the short form into that one."""

    leaves_data = False  # A service may write hundreds of megabytes.
    router_class = AdapterRouter

    def __init__(self, experiment: Experiment) -> None:
        super().__init__(experiment)
        self.placement, self.serving_nodes = place_services(experiment)

    @cached_property
    def system_class(self) -> type[System]:
        """The class of the server that is tested. Without one, `System` has what chaosctl assumes of any program.

        It is loaded late, because checking a recorded run must not load a file of the user.
        """
        server = self.experiment.system.tested_server
        return load_system(server.kind) if server and server.kind else System

    # Defaults.

    def make_workload(self, workload_class: type[Workload]) -> Workload:
        workload = super().make_workload(workload_class)
        if isinstance(workload, ApplicationWorkload):
            workload.declare(self.experiment.system.services)
        return workload

    def _with_own_checks(self, names: list[str]) -> list[str]:
        return super()._with_own_checks(["effects", *names] if self.experiment.expect.effects else names)

    # What it needs from the machine.

    def node_timeouts(self) -> list[TimeLimit]:
        return [TimeLimit(self.system_class.failure_timeout_s, "")]

    def why_not_simulated(self, file: Path) -> str:
        if self.experiment.system.has_named_programs:
            return (
                "system.services: an application cannot be simulated. "
                f"To try a fault at each of its messages, use: chaosctl explore {shell_argument(file)}"
            )
        return "system.service: your own service cannot be simulated. Use `chaosctl run` without --simulate."

    # How it runs.

    def node_program(self) -> NodeProgram:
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
    def install(self, data_directory: Callable[[str], str], seed: int) -> Iterator[Deploy]:
        """Mount the disks and build the network. The ports are known only then, so also instruct the adapters."""
        data_folders = {node: Path(data_directory(node)) for node in self.nodes}
        deployment_class = EffectsDeployment if self.experiment.expect.effects else ServiceDeployment
        with self._mount_disks(list(data_folders.values())) as why_not, self._make_carrier(seed) as carrier:
            write_instructions(self.experiment, carrier, data_folders)
            yield partial(deployment_class, carrier=carrier, why_no_power_cut=why_not)

    def _make_carrier(self, seed: int) -> TcpProxy | PacketNetwork:
        """Return what passes the traffic between the nodes, as the services' `network` says."""
        system = self.experiment.system
        ports = port_numbers(system)
        if transport_of(self.experiment) == "packets":
            return PacketNetwork(self.nodes, ports, self.experiment.network, seed)
        # In a private network, a forgotten `localhost:5432` cannot reach this machine's own database.
        is_private = self.system_class.is_private and any(service.kind for service in system.services.values())
        return TcpProxy(self.nodes, ports, is_private=is_private)

    @contextmanager
    def _mount_disks(self, data_folders: list[Path]) -> Iterator[str]:
        """Mount disks that can lose power, if a fault needs them, and yield "".

        Raises MissingRequirement if this machine cannot. A stepwise run can skip the power cut, so it gets the reason
        instead.
        """
        if not any(getattr(fault, "disk", None) == POWER_CUT for fault in self.experiment.faults):
            yield ""
            return

        with ExitStack() as stack:
            why_not = enter_mount_namespace() if os.geteuid() == 0 else ""
            if not why_not:
                try:
                    stack.enter_context(mount_power_cut_disks(data_folders))
                except MissingRequirement as missing:
                    why_not = str(missing)
            if why_not and not self.experiment.stepwise:
                raise MissingRequirement(why_not)
            yield why_not

    # What it tells the recording.

    def leader_events(self) -> tuple[str | None, str | None]:
        has_leader = self.system_class.has_leader() or self.experiment.system.has_leader_request
        return LEADER_EVENTS if has_leader else (None, None)

    def describe(self, info: RunInfo, workload: Workload) -> RunInfo:
        return replace(
            info, sees_messages=False, repairs_loss=True, server_nodes=tuple(self.experiment.system.servers())
        )

    def versions(self) -> dict[str, str]:
        version = self.system_class.version()
        return {"system": version} if version else {}
