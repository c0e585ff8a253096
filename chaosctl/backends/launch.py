"""The servers that store the data of patterns. Each listens at a Unix socket, and lets in only our user."""

from contextlib import closing
from pathlib import Path
from typing import Any

from chaosctl.backends import BACKEND_SERVERS
from chaosctl.backends.connection import Lost
from chaosctl.registry import load
from chaosctl.systems.system import Node, System

TIMEOUT_S = 5.0


def server(kind: str, folder: Path, address: str, **options: Any) -> System:
    """Return a server that keeps its data in this folder, and listens at this address alone."""
    system = load_server(kind)
    listening = dict.fromkeys(system.ports, address)
    node = Node(kind, [kind], str(folder), listening, {kind: listening})
    return system(node, system.Options(**options), TIMEOUT_S)


def load_server(kind: str) -> type[System]:
    """Return the description of a backend's server."""
    return load(BACKEND_SERVERS[kind])  # type: ignore[no-any-return]


def is_serving(one: System) -> bool:
    """Return whether a server answers; blocks."""
    try:
        with closing(one.connect()) as client:
            return one.is_ready(client)
    except Lost:
        return False
