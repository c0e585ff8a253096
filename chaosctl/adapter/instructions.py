"""From `[system.service]` to the instructions for the adapter of each node, with all placeholders replaced."""

import re
import secrets
from collections.abc import Callable
from functools import partial
from pathlib import Path

import msgspec

from chaosctl.adapter.described import SystemInstructions
from chaosctl.experiment.model import Request, Service
from chaosctl.experiment.placeholders import PLACEHOLDER
from chaosctl.linux.packets import Packets
from chaosctl.linux.tcp_proxy import TcpProxy
from chaosctl.systems.http import FILE, Instruction, Instructions
from chaosctl.systems.system import Node, load_system

MOST_RUNS = 10**9
"""So many runs against a service that goes on are told apart by their keys, which still fit into 53 bits."""


def numbers_of(service: Service) -> list[int]:
    """Return the numbers of a node's ports: those that the placeholders name, or the system's description."""
    if service.kind:
        return sorted(load_system(service.kind).ports)
    texts = [*(service.start or ()), service.ready or "", *service.environment.values(), *service.headers.values()]
    return sorted({int(port) for text in texts for _word, port in PLACEHOLDER.findall(text) if port})


def write_instructions(service: Service, timeout: float, network: TcpProxy | Packets, data: dict[str, Path]) -> None:
    """Write the instructions for each node; `data` are the nodes' folders, `timeout` is that of a client."""
    run = secrets.randbelow(MOST_RUNS) + 1
    for node, folder in data.items():
        instructions: Instructions | SystemInstructions
        if service.kind:
            instructions = _of_system(service, timeout, network, data, node)
        else:
            instructions = _of_service(service, timeout, network, data, node, run)
        (folder.parent / FILE).write_bytes(msgspec.json.format(msgspec.json.encode(instructions)))


def _of_service(
    service: Service, timeout: float, network: TcpProxy | Packets, data: dict[str, Path], node: str, run: int
) -> Instructions:
    fill = partial(PLACEHOLDER.sub, partial(_replaced, _words(service, network, data, node)))
    running = service.endpoints[list(data).index(node)] if service.endpoints else ""
    return Instructions(
        start=[fill(word) for word in service.start or ()],
        environment={key: fill(text) for key, text in service.environment.items()},
        ready=fill(service.ready or running),
        start_timeout=service.start_timeout,
        timeout=timeout,
        headers={key: fill(text) for key, text in service.headers.items()},
        operations={name: _instruction(request) for name, request in service.operations.given().items()},
        ports=[place.number for (name, _), place in network.places.items() if name == node],
        namespaces=network.namespaces[node],
        outside={place.inside: place.outside for (name, _), place in network.places.items() if name != node},
        run=run if service.endpoints else 0,
    )


def _of_system(
    service: Service, timeout: float, network: TcpProxy | Packets, data: dict[str, Path], node: str
) -> SystemInstructions:
    own = {port: place for (name, port), place in network.places.items() if name == node}
    addresses: dict[str, dict[int, str]] = {name: {} for name in data}
    for (name, port), place in network.places.items():
        addresses[name][port] = place.outside
    return SystemInstructions(
        kind=service.kind or "",
        options=service.options,
        node=Node(
            name=node,
            names=list(data),
            folder=str(data[node]),
            listening={port: place.inside for port, place in own.items()},
            addresses=addresses,
        ),
        ports=[place.number for place in own.values()],
        namespaces=network.namespaces[node],
        start_timeout=service.start_timeout,
        timeout=timeout,
    )


def _instruction(request: Request) -> Instruction:
    ((method, path),) = request.methods().items()
    return Instruction(method, path, request.body, request.answer, request.missing, request.refused)


def _words(
    service: Service, network: TcpProxy | Packets, data: dict[str, Path], node: str
) -> dict[str, Callable[[int], str]]:
    """Return what each placeholder is for one node, by the number of the port."""
    places, nodes = network.places, list(data)

    def members(names: list[str], port: int) -> str:
        written = [service.member.replace("{name}", name) for name in names]
        return ",".join(
            text.replace("{address}", places[name, port].outside) for name, text in zip(names, written, strict=True)
        )

    return {
        "listen": lambda port: places[node, port].inside,
        "port": lambda port: str(places[node, port].number),
        "self": lambda port: places[node, port].outside,
        "members": lambda port: members(nodes, port),
        "peers": lambda port: members([name for name in nodes if name != node], port),
        "data": lambda _: str(data[node]),
        "name": lambda _: node,
        "number": lambda _: str(nodes.index(node) + 1),
    }


def _replaced(words: dict[str, Callable[[int], str]], match: re.Match[str]) -> str:
    """Return what stands for a placeholder; other words in braces are the program's own."""
    return words[match[1]](int(match[2] or 0)) if match[1] in words else match[0]
