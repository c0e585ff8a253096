"""What the adapter of a node does if the node's program is a container.

The adapter's child is `docker start --attach`, which copies the container's output and ends with its status. So the
adapter treats it like any program. Signals would reach only that child, so the runner has the engine repeat them.

No port is published. Instead, the adapter listens where a program of this machine would, and passes its own requests
and queries on through a socket of the node's anchor (anchor.py):

    adapter --> inside address of the node --> thread of the adapter --> the container's address and port
"""

import json
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, NoReturn

import msgspec

from chaosctl.services.containers import anchor
from chaosctl.services.network.addresses import split_address
from chaosctl.services.network.tcp_table import ESTABLISHED, LISTEN, parse_tcp_table
from chaosctl.support.masking import mask_bytes
from chaosctl.support.units import NS_PER_S

MAX_KILL_S = 10.0
"""How long the container of the previous incarnation may need to end, before we kill it ourselves."""

HEALTH_POLL_S = 0.2
DEFAULT_HEALTH_TIMEOUT_S = 30.0

MAX_QUOTED_CHARS = 200
READ_BYTES = 64 * 1024


class Login(msgspec.Struct, frozen=True):
    """How a client logs in to a server that the user has set up."""

    user: str = ""
    password: str = ""
    database: str = ""
    """For RabbitMQ, the virtual host."""


class Container(msgspec.Struct, frozen=True):
    """The container of a node, and its anchor."""

    name: str
    anchor_name: str
    anchor_socket: str
    server_port: int | None = None
    """Replaces the first port of a server's `System`: 5433 if the project has moved PostgreSQL away from 5432."""
    login: Login | None = None
    """For a server. The password is still `${NAME}`."""
    admin_login: Login | None = None
    """The same for a database's superuser, whom it may not admit."""

    def run_python_beside(self, source: str, *arguments: str, timeout_s: float) -> str:
        """Run a script that sees the container's files at /proc/1/root, and return its output. Raises OSError.

        The container itself may have no Python, and not even a shell.
        """
        image = _docker("container", "inspect", "--format={{.Image}}", self.anchor_name).strip()
        access = [f"--pid=container:{self.name}", "--cap-add=SYS_PTRACE", "--security-opt=label=disable", "--user=0"]
        command = ["--entrypoint=python3", image, "-I", "-S", "-c", source, *arguments]
        return _docker("run", "--rm", "--network=none", *access, *command, timeout_s=timeout_s)

    def command_inside(self, *words: str) -> list[str]:
        """Return the command that runs a program in the container."""
        return ["docker", "exec", "--interactive", self.name, *words]

    def has_tcp_socket(self) -> bool:
        """Return whether the program listens for other containers, or has connected to one."""
        table = anchor.tcp_table(self.anchor_socket)
        listens = any(not row.is_on_loopback() for row in parse_tcp_table(table, states={LISTEN}))
        # Each connection that the program opens ends at the anchor's listener.
        has_connected = any(row.local_port == anchor.PROXY_PORT for row in parse_tcp_table(table, states={ESTABLISHED}))
        return listens or has_connected


class AttachedContainer:
    """One incarnation of a container. `listening` is where the adapter expects each port."""

    def __init__(self, container: Container, listening: Mapping[int, str], abort: Callable[[str], NoReturn]) -> None:
        self._container = container
        self._listening = listening
        self._is_healthy = False
        try:
            state, anchor_state = json.loads(_docker("container", "inspect", container.name, container.anchor_name))
            if state["State"]["Running"]:
                self._wait_for_previous_incarnation()
        except OSError as error:
            abort(f"Docker cannot start its container: {error}")
        self._settings: dict[str, Any] = state["Config"]
        # Not 127.0.0.1: a server may treat local clients differently, and some programs listen only at one of these.
        self._hosts = [network["IPAddress"] for network in anchor_state["NetworkSettings"]["Networks"].values()]

    def start_command(self) -> list[str]:
        return ["docker", "start", "--attach", self._container.name]

    def terminate(self) -> None:
        """Send the signal that `docker stop` would: SIGTERM, unless the image or the Compose file names another."""
        with suppress(OSError):  # It has just ended.
            _docker("kill", f"--signal={self._settings.get('StopSignal') or 'SIGTERM'}", self._container.name)

    def why_unhealthy(self) -> str | None:
        """Run the health check of the Compose file or the image, until it has passed once. Return why it failed."""
        check = self._settings.get("Healthcheck") or {}
        form, *words = check.get("Test") or ["NONE"]
        if self._is_healthy or form == "NONE":
            return None
        shell = (self._settings.get("Shell") or ["/bin/sh", "-c"]) if form == "CMD-SHELL" else []
        timeout_s = check.get("Timeout", 0) / NS_PER_S or DEFAULT_HEALTH_TIMEOUT_S
        try:
            _docker("exec", self._container.name, *shell, *words, timeout_s=timeout_s)
        except OSError as error:
            time.sleep(HEALTH_POLL_S)  # Each try starts several processes.
            return f"its health check failed: {error}"
        self._is_healthy = True
        return None

    def _wait_for_previous_incarnation(self) -> None:
        # The runner's kill may still be on its way, and must not hit the new incarnation.
        try:
            _docker("wait", self._container.name, timeout_s=MAX_KILL_S)
        except TimeoutError:  # No fault ended the previous adapter: it gave up by itself.
            _docker("kill", self._container.name)

    # Passing the adapter's connections on

    def forward_ports(self) -> None:
        """Listen at the node's inside addresses, and pass all connections on in the background."""
        for index, (port, address) in enumerate(self._listening.items()):
            moved_port = self._container.server_port if index == 0 else None
            listener = socket.create_server(split_address(address), backlog=socket.SOMAXCONN)
            _in_background(self._accept, listener, moved_port or port)

    def _accept(self, listener: socket.socket, port: int) -> None:
        while True:
            client, _address = listener.accept()
            _in_background(self._forward, client, port)

    def _forward(self, client: socket.socket, port: int) -> None:
        with client:
            for host in self._hosts:
                with suppress(OSError), anchor.new_socket(self._container.anchor_socket) as server:
                    server.connect((host, port))
                    join_sockets(client, server)
                    return
            # Nothing listens. Closing with a linger time of 0 sends a reset, as a closed port would.
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def join_sockets(client: socket.socket, server: socket.socket) -> None:
    """Pass all bytes on in both directions, until both have ended."""
    requests = _in_background(_copy, client, server)
    _copy(server, client)
    requests.join()


def _copy(source: socket.socket, dest: socket.socket) -> None:
    with suppress(OSError):  # A Unix socket has no such option.
        dest.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with suppress(OSError):
        while data := source.recv(READ_BYTES):
            dest.sendall(data)
    with suppress(OSError):
        dest.shutdown(socket.SHUT_WR)


def _in_background(function: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def _docker(*arguments: str, timeout_s: float | None = None) -> str:
    """Run `docker`, and return what it prints. Raises OSError. Importing the SDK would slow every restart."""
    try:
        result = subprocess.run(
            ["docker", *arguments], stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout_s, check=False
        )
    except subprocess.TimeoutExpired:
        raise TimeoutError(f"no result within {timeout_s:g} s") from None
    if result.returncode:
        # Mask before the cut, because the end of a secret is not recognised.
        output = " ".join(mask_bytes(result.stdout + result.stderr).decode(errors="replace").split())
        raise OSError(f"status {result.returncode} {output[-MAX_QUOTED_CHARS:]}".strip())
    return result.stdout.decode(errors="replace")
