"""Prepares this machine for a run on real processes: required programs, and the network and disks of a service."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from chaosctl.experiment.service import transport_of
from chaosctl.runner.plan import Plan
from chaosctl.runner.recording.run_folder import RunFolder
from chaosctl.runner.subjects.services import ServicesSubject
from chaosctl.services.linux.power_cut import mount_power_cut_disks
from chaosctl.services.linux.small_disk import enter_mount_namespace
from chaosctl.support.errors import MissingRequirement

if TYPE_CHECKING:
    from chaosctl.services.linux.packets import PacketNetwork
    from chaosctl.services.linux.tcp_proxy import TcpProxy


@contextmanager
def connect_service(plan: Plan, folder: RunFolder) -> Iterator["TcpProxy | PacketNetwork | None"]:
    """Yield the proxy or packet network between a service's nodes, or None if the system is not a service.

    All traffic between the nodes passes through it, so that faults can drop or delay that traffic. The ports are known
    only now, so this also writes the instructions for each node's *adapter*, the process that starts the service.
    """
    system = plan.experiment.system
    if not system.has_services:
        yield None
        return
    from chaosctl.services.adapter.instructions import port_numbers, write_instructions  # noqa: PLC0415 - only services need these.
    from chaosctl.services.linux.packets import PacketNetwork  # noqa: PLC0415
    from chaosctl.services.linux.tcp_proxy import TcpProxy  # noqa: PLC0415

    ports = port_numbers(system)
    if transport_of(plan.experiment) == "packets":
        carrier: TcpProxy | PacketNetwork = PacketNetwork(plan.subject.nodes, ports, plan.experiment.network, plan.seed)
    else:
        # In a private network, a forgotten `localhost:5432` cannot reach this machine's own database.
        assert isinstance(plan.subject, ServicesSubject)
        is_private = plan.subject.system_class.is_private if plan.subject.system_class else bool(system.servers())
        carrier = TcpProxy(plan.subject.nodes, ports, is_private=is_private)
    with carrier:
        data_folders = {node: Path(folder.data_directory(node)) for node in plan.subject.nodes}
        write_instructions(plan.experiment, carrier, data_folders)
        yield carrier


@contextmanager
def mount_disks(plan: Plan, folder: RunFolder) -> Iterator[str]:
    """Mount disks that can lose power, if a fault needs them.

    Yield "" on success. If this machine cannot mount them, raise MissingRequirement. A stepwise run, which tries its
    faults one at a time, can skip the power cut. For such a run, yield the reason instead of raising it.
    """
    if not (isinstance(plan.subject, ServicesSubject) and plan.subject.loses_power):
        yield ""
        return

    with ExitStack() as stack:
        why_not = enter_mount_namespace() if os.geteuid() == 0 else ""
        if not why_not:
            data_folders = [Path(folder.data_directory(node)) for node in plan.subject.nodes]
            try:
                stack.enter_context(mount_power_cut_disks(data_folders))
            except MissingRequirement as missing:
                why_not = str(missing)
        if why_not and not plan.experiment.stepwise:
            raise MissingRequirement(why_not)
        yield why_not
