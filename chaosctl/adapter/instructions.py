"""Turns the services of an experiment into the instructions for the adapter of each node.

A service has one node for each of its replicas. With a `kind`, it is a system or server that chaosctl knows how to
start. Without one, it is the user's program. Each port of a node has an *inside* address, at which the node listens,
and an *outside* address, through which others reach it and faults apply.
"""

import secrets
from collections.abc import Iterator
from pathlib import Path

from chaosctl.adapter.driver import Instructions
from chaosctl.adapter.program import Command, Program
from chaosctl.adapter.servers import SERVERS
from chaosctl.experiment.application import ports_of
from chaosctl.experiment.model import Experiment, Request, System
from chaosctl.linux.packets import Packets
from chaosctl.linux.tcp_proxy import TcpProxy
from chaosctl.masking import store
from chaosctl.systems.system import Node, load_system

MAX_KEY_PREFIX = 10**9
"""Keys with such a prefix still fit into the 53 bits of a JavaScript number."""

SERVER_PASSWORD = secrets.token_hex(16)


def port_numbers(system: System) -> list[int]:
    """Return the numbers of the ports of all nodes."""
    return sorted({port for name in system.replicas() for port in _ports(system, name)})


def write_instructions(experiment: Experiment, network: TcpProxy | Packets, data: dict[str, Path]) -> None:
    """Write the instructions for each node; `data` are the nodes' folders."""
    for name in experiment.system.replicas():
        for instructions in _service_instructions(experiment, name, network, data):
            instructions.write(data[instructions.node.name])


def _service_instructions(
    experiment: Experiment, name: str, network: TcpProxy | Packets, data: dict[str, Path]
) -> Iterator[Instructions]:
    """Yield the instructions for each replica of one service."""
    system = experiment.system
    service = system.all_services()[name]
    replicas = system.replicas()[name]
    ports = _ports(system, name)

    kind = system.service.kind if system.service else None
    password = store("server", SERVER_PASSWORD) if kind else ""
    system_class = SERVERS[system.servers()[name]] if name in system.servers() else Program
    shared_options = service.options if service.kind else _program_options(experiment, name)

    addresses = {}
    for node in replicas:
        addresses[node] = {port: network.places[node, port].outside for port in ports}

    for node in replicas:
        listening = {port: network.places[node, port].inside for port in ports}
        own_options = {} if service.kind else _replica_options(system, name, node, network)
        yield Instructions(
            kind=kind,
            system_class=f"{system_class.__module__}:{system_class.__name__}",
            options=shared_options | own_options,
            node=Node(node, replicas, str(data[node].absolute()), listening, addresses, password),
            namespaces=network.namespaces[node],
            start_timeout=service.start_timeout,
            timeout=experiment.workload.timeout,
            has_leader=load_system(kind).has_leader() if kind else service.leader is not None,
        )


def _ports(system: System, name: str) -> tuple[int, ...]:
    """Return the ports of a service: those that its placeholders name, or those of its `kind`."""
    service = system.all_services()[name]
    if service.kind is None:
        return ports_of(service, system)
    return SERVERS[service.kind].ports if name in system.servers() else load_system(service.kind).ports


def _program_options(experiment: Experiment, name: str) -> dict[str, object]:
    """Return the fields of `ProgramOptions` that all replicas share."""
    system = experiment.system
    service = system.all_services()[name]
    unchanged = {"start", "folder", "member", "headers", "ca_file", "tls_name"}
    return service.model_dump(include=unchanged, exclude_none=True) | {
        "table": ".".join(system.path_of(name)),
        "environment": system.environment | service.environment,
        "operations": {operation: _request_options(request) for operation, request in service.operations.items()},
        "login": service.login and _request_options(service.login),
        "leader": service.leader and _request_options(service.leader),
        "key_prefix": secrets.randbelow(MAX_KEY_PREFIX) + 1 if service.endpoints else 0,
        "has_effects": bool(experiment.expect.effects),
        "once": _once_commands(system),
        "once_node": system.start_order()[-1][0],
    }


def _once_commands(system: System) -> list[Command]:
    """Return the programs that run to their end before the others start, such as migrations."""
    commands = []
    for name, service in system.services.items():
        if service.once:
            environment = system.environment | service.environment
            commands.append(Command(name, service.start or [], service.folder, environment, service.start_timeout))
    return commands


def _replica_options(system: System, name: str, node: str, network: TcpProxy | Packets) -> dict[str, object]:
    """Return the fields of `ProgramOptions` that differ between replicas."""
    service = system.all_services()[name]
    number = system.replicas()[name].index(node)
    return {
        "ready": service.endpoints[number] if service.endpoints else service.ready or "",
        "setup": [_request_options(request) for request in service.setup] if number == 0 else [],
        "proxies": {place.inside: place.outside for (other, _), place in network.places.items() if other != node},
        "addresses": _service_addresses(system, number, network),
    }


def _service_addresses(system: System, number: int, network: TcpProxy | Packets) -> dict[str, str]:
    """Return the values of placeholders such as `{db:5432}`. The nth replica of a program uses the nth of another."""
    addresses = {}
    for name, replicas in system.replicas().items():
        replica = replicas[number % len(replicas)]
        for port in ports_of(system.all_services()[name], system):
            addresses[f"{name}:{port}"] = network.places[replica, port].outside
    return addresses


def _request_options(request: Request) -> dict[str, object]:
    """Return the fields of `http_exchange.Request`."""
    ((method, path),) = request.methods().items()
    return {"method": method.upper(), "path": path} | request.model_dump(exclude={method}, exclude_defaults=True)
