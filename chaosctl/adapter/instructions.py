"""Turns `[system.service]` into the instructions for the adapter of each node."""

import secrets
from pathlib import Path

from chaosctl.adapter.driver import Instructions
from chaosctl.experiment.model import Request, Service
from chaosctl.experiment.placeholders import placeholders
from chaosctl.linux.packets import Packets
from chaosctl.linux.tcp_proxy import TcpProxy
from chaosctl.masking import store
from chaosctl.systems.system import Node, load_system

MAX_KEY_PREFIX = 10**9
"""Keys with such a prefix still fit into the 53 bits of a JavaScript number."""

SERVER_PASSWORD = secrets.token_hex(16)


def port_numbers(service: Service) -> list[int]:
    """Return the numbers of a node's ports: those that the placeholders name, or the system's description."""
    if service.kind:
        return sorted(load_system(service.kind).ports)
    return sorted({int(match["port"]) for match in placeholders(service.model_dump()) if match["port"]})


def write_instructions(service: Service, timeout: float, network: TcpProxy | Packets, data: dict[str, Path]) -> None:
    """Write the instructions for each node; `data` are the nodes' folders, `timeout` is that of a client."""
    key_prefix = secrets.randbelow(MAX_KEY_PREFIX) + 1 if service.endpoints else 0
    password = store("server", SERVER_PASSWORD) if service.kind else ""
    addresses: dict[str, dict[int, str]] = {name: {} for name in data}
    for (name, port), place in network.places.items():
        addresses[name][port] = place.outside
    for name, folder in data.items():
        listening = {port: network.places[name, port].inside for port in addresses[name]}
        node = Node(name, list(data), str(folder.absolute()), listening, addresses, password)
        instructions = Instructions(
            kind=service.kind,
            options=service.options if service.kind else _http_options(service, node, network, key_prefix),
            node=node,
            namespaces=network.namespaces[name],
            start_timeout=service.start_timeout,
            timeout=timeout,
            has_leader=load_system(service.kind).has_leader() if service.kind else service.leader is not None,
        )
        instructions.write(folder)


def _http_options(service: Service, node: Node, network: TcpProxy | Packets, key_prefix: int) -> dict[str, object]:
    """Return the fields of `HttpOptions`."""
    unchanged = {"start", "folder", "environment", "member", "headers", "ca_file", "tls_name"}
    return service.model_dump(include=unchanged, exclude_none=True) | {
        "ready": service.endpoints[node.names.index(node.name)] if service.endpoints else service.ready,
        "operations": {name: request_options(request) for name, request in service.operations.given().items()},
        "login": service.login and request_options(service.login),
        "leader": service.leader and request_options(service.leader),
        "proxies": {place.inside: place.outside for (name, _), place in network.places.items() if name != node.name},
        "key_prefix": key_prefix,
    }


def request_options(request: Request) -> dict[str, object]:
    """Return the fields of `http_exchange.Request`."""
    ((method, path),) = request.methods().items()
    return {"method": method.upper(), "path": path} | request.model_dump(exclude={method}, exclude_defaults=True)
