"""Configures the servers in which patterns store their data, and tells when they answer. The runner and tests use it.

Each server is a `System` with a single node. It listens only on a Unix socket, and admits only the current user.
"""

from contextlib import closing
from pathlib import Path

from chaosctl.services.backends import BACKEND_SERVERS
from chaosctl.services.backends.connection import ConnectionLost
from chaosctl.services.servers.system import ServerNode, System
from chaosctl.support.registry import load

CLIENT_TIMEOUT_S = 5.0


def create_server(kind: str, folder: Path, address: str, **options: object) -> System:
    """Return a server, not yet started, with its data in `folder` and its socket at `address`."""
    server_class = load_server(kind)
    # A `System` looks up its address by its usual port number. Here that number leads to the Unix socket.
    listening = dict.fromkeys(server_class.ports, address)
    node = ServerNode(name=kind, names=[kind], folder=str(folder), listening=listening, addresses={kind: listening})
    return server_class(node, server_class.Options(**options), CLIENT_TIMEOUT_S)


def load_server(kind: str) -> type[System]:
    """Return the class for "postgresql", "mariadb" or "redis". Its driver need not be installed."""
    server_class: type[System] = load(BACKEND_SERVERS[kind])
    return server_class


def is_serving(server: System) -> bool:
    """Return whether the server answers. Blocks."""
    try:
        with closing(server.connect()) as client:
            return server.is_ready(client)
    except ConnectionLost:
        return False
