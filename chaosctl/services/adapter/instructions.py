"""Turns the services of an experiment into the instructions for the adapter of each node.

The runner calls `write_instructions` once the ports are known, and each adapter reads its file when it starts.

A node listens at the *inside* address of each port. Others reach it through the *outside* address, where faults apply.
"""

import secrets
from collections.abc import Iterator
from pathlib import Path

from msgspec.structs import replace

from chaosctl.experiment.model import Experiment, RequestTable, ServiceTable, SystemTable
from chaosctl.experiment.services.connections import ports_of
from chaosctl.services.adapter.driver import Instructions, ProgramRecipe, ServerRecipe
from chaosctl.services.adapter.program import Command, OncePrograms
from chaosctl.services.linux.packets import PacketNetwork
from chaosctl.services.linux.tcp_proxy import TcpProxy
from chaosctl.services.servers.queries import MAX_QUERY_S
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
    return sorted({port for name in system.replicas() for port in ports_of(system.services[name], system, load_system)})


def write_instructions(experiment: Experiment, carrier: Carrier, data_folders: dict[str, Path]) -> None:
    """Write the instructions for each node beside its data folder."""
    system = experiment.system
    for name in system.replicas():
        nodes = _server_nodes(system, name, carrier, data_folders)
        if kind := system.services[name].kind:
            instructions = _server_instructions(experiment, name, kind, nodes, carrier)
        else:
            instructions = _program_instructions(experiment, name, nodes, carrier, data_folders)
        for one in instructions:
            one.write(data_folders[one.node.name])


def _server_nodes(system: SystemTable, name: str, carrier: Carrier, data_folders: dict[str, Path]) -> list[ServerNode]:
    """Return the replicas of one service, with their folders and addresses."""
    replicas = system.replicas()[name]
    ports = ports_of(system.services[name], system, load_system)
    addresses = {node: {port: carrier.port_mappings[node, port].outside for port in ports} for node in replicas}
    return [
        ServerNode(
            name=node,
            names=replicas,
            folder=str(data_folders[node].absolute()),
            listening={port: carrier.port_mappings[node, port].inside for port in ports},
            addresses=addresses,
            container=carrier.container_of(node),
        )
        for node in replicas
    ]


def _server_instructions(
    experiment: Experiment, name: str, kind: str, nodes: list[ServerNode], carrier: Carrier
) -> Iterator[Instructions]:
    """Yield the instructions for the nodes of a server. Beside an application, its only clients run queries."""
    service = experiment.system.services[name]
    is_tested = service is experiment.system.tested_server
    password = store_in_environment("server", SERVER_PASSWORD) if is_tested else ""
    for node in nodes:
        yield Instructions(
            recipe=ServerRecipe(kind, service.options),
            node=replace(node, password=password, is_tested=is_tested),
            namespaces=carrier.namespaces[node.name],
            start_timeout=service.start_timeout,
            timeout=experiment.workload.timeout if is_tested else MAX_QUERY_S,
            has_leader=is_tested and load_system(kind).has_leader(),
        )


def _program_instructions(
    experiment: Experiment, name: str, nodes: list[ServerNode], carrier: Carrier, data_folders: dict[str, Path]
) -> Iterator[Instructions]:
    """Yield the instructions for the replicas of the user's program."""
    system = experiment.system
    service = system.services[name]
    shared_options = _program_options(system, name) | {
        "once": _once_programs(system, data_folders),
        "once_ready": _once_programs(system, data_folders, after=name),
    }
    for node in nodes:
        options = shared_options | _replica_options(system, name, node.name, carrier)
        yield Instructions(
            recipe=ProgramRecipe(options, has_effects=experiment.has_own_requests),
            node=node,
            namespaces=carrier.namespaces[node.name],
            start_timeout=service.start_timeout,
            timeout=experiment.workload.timeout,
            has_leader=service.leader is not None,
        )


def _program_options(system: SystemTable, service_name: str) -> dict[str, object]:
    """Return the fields of `ProgramOptions` that all replicas share."""
    service = system.services[service_name]
    copied_keys = {"start", "folder", "member", "headers", "ca_file", "tls_name"}
    return service.model_dump(include=copied_keys, exclude_none=True) | {
        "table": ".".join(system.path_of(service_name)),
        "environment": {} if service.container else system.environment | service.environment,
        "setup_timeout": service.start_timeout,
        "files": _templates(service),
        "operations": {operation: _request_options(request) for operation, request in service.operations.items()},
        "login": _request_options(service.login) if service.login else None,
        "leader": _request_options(service.leader) if service.leader else None,
        # With `endpoints`, the service was running before, and may still have the keys of an earlier run.
        "key_prefix": secrets.randbelow(MAX_KEY_PREFIX) + 1 if service.endpoints else 0,
    }


def _once_programs(system: SystemTable, data_folders: dict[str, Path], after: str | None = None) -> OncePrograms | None:
    """Return the programs that run to their end once `after` is ready, or else before all start, if there are any."""
    commands = []
    files: dict[str, str] = {}
    for name, service in system.services.items():
        if service.once and service.start and service.after == after:
            files |= _templates(service)
            command = Command(
                name=name,
                words=service.start,
                folder=service.folder,
                environment=system.environment | service.environment,
                timeout_s=service.start_timeout,
            )
            commands.append(command)
    if not commands:
        return None
    node = system.replicas()[after or system.host_of_once_programs()][0]
    done_file = data_folders[node].absolute().with_name("after.done" if after else "once.done")
    return OncePrograms(commands, files, node, str(done_file))


def _templates(service: ServiceTable) -> dict[str, str]:
    return {name: file.template for name, file in service.files.items()}


def _replica_options(system: SystemTable, service_name: str, node: str, carrier: Carrier) -> dict[str, object]:
    """Return the fields of `ProgramOptions` that differ between replicas."""
    service = system.services[service_name]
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
        for port in ports_of(system.services[name], system, load_system):
            addresses[f"{name}:{port}"] = carrier.port_mappings[replica, port].outside
    return addresses


def _request_options(request: RequestTable) -> dict[str, object]:
    """Return the fields of `RequestTemplate`. In the file, the method is the key of the path: `get = "/orders"`."""
    ((method, path),) = request.path_by_method().items()
    return {"method": method.upper(), "path": path} | request.model_dump(exclude={method}, exclude_defaults=True)
