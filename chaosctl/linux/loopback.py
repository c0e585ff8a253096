"""The loopback network that nodes and the TCP proxy share: the machine's own, or a private one.

Servers under test have no passwords, and any local user can connect to 127.0.0.1. A private network is a namespace that
only its owner and root can enter. The runner stays outside, because an ordinary user could not leave again. A child
process inside creates sockets and passes them out: a socket stays in the namespace in which it was created.
"""

import errno
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from chaosctl.linux.namespaces import leave_network

PROGRAM = "import sys; sys.path[:] = sys.argv[1:]; from chaosctl.linux.loopback import main; main()"
"""Uses the runner's import path. With `-m`, a module in the user's folder could shadow one of ours."""

BATCH_SIZE = 32
"""Sockets per request. Each round trip blocks the runner."""

REQUEST = struct.Struct("iii")
"""Family, type and protocol of a socket."""


class Loopback:
    """The machine's network, or that of the child process `pid`, which sends sockets over `channel`.

    `namespaces` lists the paths that a node must enter to join the network.
    """

    def __init__(self, pid: int | None = None, channel: socket.socket | None = None) -> None:
        self._process = Path("/proc", str(pid or "self"))
        self._channel = channel
        self._spare: dict[bytes, list[int]] = {}
        self.namespaces = [f"/proc/{pid}/ns/user", f"/proc/{pid}/ns/net"] if pid else []

    def new_socket(
        self, family: int = socket.AF_INET, kind: int = socket.SOCK_STREAM, protocol: int = 0
    ) -> socket.socket:
        """Return a socket in this network. Blocks briefly; raises OSError."""
        if self._channel is None:
            return socket.socket(family, kind, protocol)
        request = REQUEST.pack(family, kind, protocol)
        spare = self._spare.setdefault(request, [])
        if not spare:
            self._channel.send(request)
            _data, descriptors, _flags, _address = socket.recv_fds(self._channel, 1, BATCH_SIZE)
            spare.extend(descriptors)
        if not spare:
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        return socket.socket(family, kind, protocol, spare.pop())

    def close(self) -> None:
        """Close the sockets that were never used."""
        for spare in self._spare.values():
            while spare:
                os.close(spare.pop())

    def tcp_table(self) -> bytes:
        """Return all TCP sockets in this network, in the format of /proc/net/tcp."""
        tables = [self._process / "net" / name for name in ("tcp", "tcp6")]
        return b"".join(table.read_bytes() for table in tables if table.exists())


@contextmanager
def private_loopback() -> Iterator[Loopback]:
    """Yield a private network, or the machine's own if namespaces are not permitted."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:  # In a session of its own, because a terminal's Ctrl-C is for the runner.
        process = subprocess.Popen(
            [sys.executable, "-P", "-c", PROGRAM, *sys.path], stdin=theirs.fileno(), start_new_session=True
        )
    with process, ours:
        is_permitted = bool(ours.recv(1))  # The child sends one byte from inside its namespace, or exits.
        with closing(Loopback(process.pid, ours) if is_permitted else Loopback()) as loopback:
            yield loopback


def main() -> None:
    """The child process: create a private network, and serve sockets until the runner disconnects."""
    with socket.socket(fileno=0) as runner, suppress(OSError):
        leave_network()
        runner.send(b".")
        while request := runner.recv(REQUEST.size):
            with ExitStack() as stack:
                sockets = [stack.enter_context(socket.socket(*REQUEST.unpack(request))) for _ in range(BATCH_SIZE)]
                socket.send_fds(runner, [b"."], [sock.fileno() for sock in sockets])
