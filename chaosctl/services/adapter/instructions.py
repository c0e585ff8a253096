"""Turns the services of an experiment into the instructions for the adapter of each node.

An *adapter* is the process that starts a node's programs and sends them the operations of clients. The runner calls
`write_instructions` once the ports are known, and each adapter reads its file when it starts.

A service has one node for each of its replicas, and is one of three things:

    a built-in system, or the user's Python class  [system.service] with a `kind`
    a database or broker of an application         [system.services.NAME] with a `kind`
    the user's program                             no `kind`

A node listens at the *inside* address of each port. Others reach it through the *outside* address, where faults apply.
"""

import secrets
from collections.abc import Iterator
from pathlib import Path

from chaosctl.experiment.application import ports_of
from chaosctl.experiment.model import Experiment, RequestTable, SystemTable
from chaosctl.services.adapter.command import Command
from chaosctl.services.adapter.driver import Instructions
from chaosctl.services.adapter.program import Program
from chaosctl.services.adapter.servers import SERVERS
from chaosctl.services.linux.packets import PacketNetwork
from chaosctl.services.linux.tcp_proxy import TcpProxy
from chaosctl.services.servers.system import ServerNode, load_system
from chaosctl.support.masking import store_in_environment

MAX_KEY_PREFIX = 10**9
"""The limit of `HttpOptions.key_prefix`. Prefixed keys stay near 10**15 at most, which JavaScript holds exactly."""

SERVER_PASSWORD = secrets.token_hex(16)
"""For servers that need one. The instructions hold only a reference to it."""

Carrier = TcpProxy | PacketNetwork
"""What moves the traffic between the nodes and applies faults to it. It knows the addresses of all ports."""


def port_numbers(system: SystemTable) -> list[int]:
    """Return the numbers of the ports of all nodes."""
    return sorted({port for name in system.replicas() for port in _service_ports(system, name)})


def write_instructions(experiment: Experiment, carrier: Carrier, data_folders: dict[str, Path]) -> None:
    """Write the instructions for each node beside its data folder."""
    for name in experiment.system.replicas():
        for instructions in _service_instructions(experiment, name, carrier, data_folders):
            instructions.write(data_folders[instructions.node.name])


def _service_instructions(
    experiment: Experiment, service_name: str, carrier: Carrier, data_folders: dict[str, Path]
) -> Iterator[Instructions]:
    """Yield the instructions for each replica of one service."""
    system = experiment.system
    service = system.all_services()[service_name]
    replicas = system.replicas()[service_name]
    ports = _service_ports(system, service_name)

    # At most one of the two kinds is set: `system_kind` for a system under test, `server_kind` for a database or broker
    # of an application. With neither, the service is the user's program.
    system_kind = system.service.kind if system.service else None
    password = store_in_environment("server", SERVER_PASSWORD) if system_kind else ""
    has_leader = load_system(system_kind).has_leader() if system_kind else service.leader is not None
    server_kind = system.servers().get(service_name)
    system_class = SERVERS[server_kind] if server_kind else Program  # The adapter ignores it if there is a kind.
    shared_options = service.options if service.kind else _program_options(experiment, service_name)

    outside_addresses = {}
    for node in replicas:
        outside_addresses[node] = {port: carrier.port_mappings[node, port].outside for port in ports}

    for node in replicas:
        server_node = ServerNode(
            name=node,
            names=replicas,
            folder=str(data_folders[node].absolute()),
            listening={port: carrier.port_mappings[node, port].inside for port in ports},
            addresses=outside_addresses,
            password=password,
        )
        replica_options = {} if service.kind else _replica_options(system, service_name, node, carrier)
        yield Instructions(
            kind=system_kind,
            system_class=f"{system_class.__module__}:{system_class.__name__}",
            options=shared_options | replica_options,
            node=server_node,
            namespaces=carrier.namespaces[node],
            start_timeout=service.start_timeout,
            timeout=experiment.workload.timeout,
            has_leader=has_leader,
        )


def _service_ports(system: SystemTable, service_name: str) -> tuple[int, ...]:
    """Return the ports of a service: those that its placeholders name, or those of its `kind`."""
    service = system.all_services()[service_name]
    if service.kind is None:
        return ports_of(service, system)
    if service_name in system.servers():
        return SERVERS[service.kind].ports
    return load_system(service.kind).ports


def _program_options(experiment: Experiment, service_name: str) -> dict[str, object]:
    """Return the fields of `ProgramOptions` that all replicas share."""
    system = experiment.system
    service = system.all_services()[service_name]
    copied_keys = {"start", "folder", "member", "headers", "ca_file", "tls_name"}
    # Nodes start in groups. A node of the last group runs the `once` programs, such as migrations, because the
    # databases that they need are ready by then.
    last_nodes = system.start_order()[-1]
    return service.model_dump(include=copied_keys, exclude_none=True) | {
        "table": ".".join(system.path_of(service_name)),
        "environment": system.environment | service.environment,
        "operations": {operation: _request_options(request) for operation, request in service.operations.items()},
        "login": _request_options(service.login) if service.login else None,
        "leader": _request_options(service.leader) if service.leader else None,
        # With `endpoints`, the service was running before, and may still have the keys of an earlier run.
        "key_prefix": secrets.randbelow(MAX_KEY_PREFIX) + 1 if service.endpoints else 0,
        "has_effects": bool(experiment.expect.effects),
        "once": _once_commands(system),
        "once_node": last_nodes[0],
    }


def _once_commands(system: SystemTable) -> list[Command]:
    """Return the programs that run to their end before the others start, such as migrations."""
    commands = []
    for name, service in system.services.items():
        if service.once:
            command = Command(
                name=name,
                words=service.start or [],
                folder=service.folder,
                environment=system.environment | service.environment,
                timeout_s=service.start_timeout,
            )
            commands.append(command)
    return commands


def _replica_options(system: SystemTable, service_name: str, node: str, carrier: Carrier) -> dict[str, object]:
    """Return the fields of `ProgramOptions` that differ between replicas."""
    service = system.all_services()[service_name]
    replica_index = system.replicas()[service_name].index(node)
    ready_url = service.endpoints[replica_index] if service.endpoints else service.ready
    setup = service.setup if replica_index == 0 else []  # Replicas share their data, so one setup is enough.

    # A node may redirect a request to the inside address of another. The adapter then uses the outside one instead.
    proxies = {}
    for (owner, _port), mapping in carrier.port_mappings.items():
        if owner != node:
            proxies[mapping.inside] = mapping.outside

    return {
        "ready": ready_url or "",
        "setup": [_request_options(request) for request in setup],
        "proxies": proxies,
        "addresses": _service_addresses(system, replica_index, carrier),
    }


def _service_addresses(system: SystemTable, replica_index: int, carrier: Carrier) -> dict[str, str]:
    """Return the values of placeholders such as `{db:5432}` for one replica of a program.

    Replicas are spread over those of the service that they use. If that has two, the replicas 0, 1 and 2 use its
    replicas 0, 1 and 0.
    """
    addresses = {}
    for name, replicas in system.replicas().items():
        replica = replicas[replica_index % len(replicas)]
        for port in ports_of(system.all_services()[name], system):
            addresses[f"{name}:{port}"] = carrier.port_mappings[replica, port].outside
    return addresses


def _request_options(request: RequestTable) -> dict[str, object]:
    """Return the fields of `RequestTemplate`. In the file, the method is the key of the path: `get = "/orders"`."""
    ((method, path),) = request.path_by_method().items()
    return {"method": method.upper(), "path": path} | request.model_dump(exclude={method}, exclude_defaults=True)
