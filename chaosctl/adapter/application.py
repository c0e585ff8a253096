"""Turns `[system.services]` into the instructions for the adapter of each node."""

from pathlib import Path

from chaosctl.adapter.driver import Instructions
from chaosctl.adapter.instructions import request_options
from chaosctl.adapter.program import Command, Program
from chaosctl.adapter.servers import SERVERS
from chaosctl.experiment.application import ports_of
from chaosctl.experiment.model import Component, System
from chaosctl.linux.tcp_proxy import TcpProxy
from chaosctl.systems.system import Node


def make_proxy(system: System) -> TcpProxy:
    """Return the proxy between the services.

    With servers, the network is private. Then a forgotten `localhost:5432` cannot reach this machine's own database.
    """
    services = system.services.values()
    numbers = sorted({port for service in services for port in _all_ports(service, system)})
    return TcpProxy(system.node_names(), numbers, is_private=any(service.kind for service in services))


def write_instructions(system: System, timeout: float, proxy: TcpProxy, data: dict[str, Path]) -> None:
    """Write the instructions for each node; `data` are the nodes' folders, `timeout` is that of a client."""
    for name, replicas in system.replicas().items():
        service = system.services[name]
        ports = _all_ports(service, system)
        system_class = SERVERS[service.kind] if service.kind else Program
        addresses = {node: {port: proxy.places[node, port].outside for port in ports} for node in replicas}
        for number, node in enumerate(replicas):
            listening = {port: proxy.places[node, port].inside for port in ports}
            instructions = Instructions(
                kind=None,
                system_class=f"{system_class.__module__}:{system_class.__name__}",
                options={} if service.kind else _program_options(service, number, system, proxy),
                node=Node(node, replicas, str(data[node].absolute()), listening, addresses),
                namespaces=proxy.namespaces[node],
                start_timeout=service.start_timeout,
                timeout=timeout,
            )
            instructions.write(data[node])


def _all_ports(service: Component, system: System) -> tuple[int, ...]:
    return SERVERS[service.kind].ports if service.kind else ports_of(service, system)


def _program_options(service: Component, replica: int, system: System, proxy: TcpProxy) -> dict[str, object]:
    """Return the fields of `ProgramOptions`. The nth replica of a program uses the nth replica of another one."""
    return service.model_dump(include={"start", "folder", "headers"}) | {
        "ready": service.ready or "",
        "environment": system.environment | service.environment,
        "operations": {name: request_options(request) for name, request in service.operations.items()},
        "login": service.login and request_options(service.login),
        "addresses": {
            f"{name}:{port}": proxy.places[nodes[replica % len(nodes)], port].outside
            for name, nodes in system.replicas().items()
            for port in ports_of(system.services[name], system)
        },
        "once": [
            Command(name, once.start or [], once.folder, system.environment | once.environment, once.start_timeout)
            for name, once in system.services.items()
            if once.once
        ],
        "once_node": system.start_order()[-1][0],
    }
