"""Prepares this machine for a run on real processes: required programs, and the network and disks of a service."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from chaosctl.backends.launch import load_server
from chaosctl.errors import Missing, require_linux
from chaosctl.experiment.service import mechanism
from chaosctl.linux.power_cut import disks
from chaosctl.linux.small_disk import enter_namespace
from chaosctl.runner.plan import Plan
from chaosctl.runner.run_folder import RunFolder

if TYPE_CHECKING:
    from chaosctl.linux.packets import Packets
    from chaosctl.linux.tcp_proxy import TcpProxy


def check_machine(plan: Plan) -> None:
    """Raise Missing if this machine lacks a server or a permission that the plan needs."""
    require_linux()
    for kind in plan.server_kinds:
        if missing := load_server(kind).missing():
            raise Missing(f"{plan.experiment.name}: unknown, not run: {kind} is not installed. Run: {missing}")
    if plan.small_disks and (refused := enter_namespace()):
        raise Missing(f"{plan.experiment.name}: unknown, not run: {refused}")


@contextmanager
def connect_service(plan: Plan, folder: RunFolder) -> Iterator["TcpProxy | Packets | None"]:
    """Yield the proxy or packet network between a service's nodes, or None if the system is not a service.

    The ports are known only now, so this also writes the instructions for each node's adapter.
    """
    system = plan.experiment.system
    service = plan.experiment.system.service
    if not system.has_services:
        yield None
        return
    from chaosctl.adapter.instructions import port_numbers, write_instructions  # noqa: PLC0415 - only services need these.
    from chaosctl.linux.packets import Packets  # noqa: PLC0415
    from chaosctl.linux.tcp_proxy import TcpProxy  # noqa: PLC0415

    numbers = port_numbers(system)
    if mechanism(plan.experiment) == "packets":
        capture = str((folder.path / "packets.pcapng").absolute()) if service and service.capture else ""
        carrier: TcpProxy | Packets = Packets(plan.nodes, numbers, plan.experiment.network, plan.seed, capture)
    else:
        # In a private network, a forgotten `localhost:5432` cannot reach this machine's own database.
        is_private = plan.system_class.is_private if plan.system_class else bool(system.servers())
        carrier = TcpProxy(plan.nodes, numbers, is_private=is_private)
    with carrier:
        data = {node: Path(folder.data_directory(node)) for node in plan.nodes}
        write_instructions(plan.experiment, carrier, data)
        yield carrier


@contextmanager
def mount_disks(plan: Plan, folder: RunFolder) -> Iterator[str]:
    """Mount disks that can lose power, if a fault needs them.

    If this machine cannot do that, raise Missing. A stepwise run can skip the fault, so yield the reason instead.
    """
    if not plan.loses_power:
        yield ""
        return

    with ExitStack() as stack:
        why_not = enter_namespace() if os.geteuid() == 0 else ""
        if not why_not:
            data_folders = [Path(folder.data_directory(node)) for node in plan.nodes]
            try:
                stack.enter_context(disks(data_folders))
            except Missing as missing:
                why_not = str(missing)
        if why_not and not plan.experiment.stepwise:
            raise Missing(why_not)
        yield why_not
