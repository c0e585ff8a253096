"""Configures and probes backend servers. Each listens on a Unix socket and admits only the current user."""

from contextlib import closing
from pathlib import Path
from typing import Any

from chaosctl.backends import BACKEND_SERVERS
from chaosctl.backends.connection import ConnectionLost
from chaosctl.registry import load
from chaosctl.systems.system import Node, System

TIMEOUT_S = 5.0


def server(kind: str, folder: Path, address: str, **options: Any) -> System:
    """Return a server, not yet started, with its data in `folder` and its socket at `address`."""
    system = load_server(kind)
    listening = dict.fromkeys(system.ports, address)
    node = Node(kind, [kind], str(folder), listening, {kind: listening})
    return system(node, system.Options(**options), TIMEOUT_S)


def load_server(kind: str) -> type[System]:
    return load(BACKEND_SERVERS[kind])  # type: ignore[no-any-return]


def is_serving(system: System) -> bool:
    """Return whether the server answers. Blocks."""
    try:
        with closing(system.connect()) as client:
            return system.is_ready(client)
    except ConnectionLost:
        return False
