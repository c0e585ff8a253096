"""The network in which nodes and the TCP proxy meet: the machine's own 127.0.0.1, or a private one.

Every user of a machine can connect to its ports, and servers under test have no passwords. A private network is a
namespace that only its owner and root can enter. The runner stays outside, because an ordinary user could never leave
again. A small process inside makes sockets for it: a socket belongs to the namespace where it was made.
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
"""It imports what the runner would: `-m` would look in the user's folder first."""

BATCH = 32
"""Sockets come so many at once, because the runner waits for them."""

REQUEST = struct.Struct("iii")
"""Family, type and protocol of a socket."""


class Loopback:
    """The machine's network, or that of the process `pid`, which makes sockets when asked over `channel`.

    `namespaces` are what a node must enter to be there.
    """

    def __init__(self, pid: int | None = None, channel: socket.socket | None = None) -> None:
        self._process, self._channel = Path("/proc", str(pid or "self")), channel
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
            spare += socket.recv_fds(self._channel, 1, BATCH)[1]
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
    """Yield a private network; the machine's own where it permits no namespaces."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with theirs:  # In a session of its own, because a terminal's Ctrl-C is for the runner.
        process = subprocess.Popen(
            [sys.executable, "-P", "-c", PROGRAM, *sys.path], stdin=theirs.fileno(), start_new_session=True
        )
    with process, ours, closing(Loopback(process.pid, ours) if ours.recv(1) else Loopback()) as loopback:
        yield loopback


def main() -> None:
    """Make a private network, and sockets in it until the runner has gone."""
    with socket.socket(fileno=0) as runner, suppress(OSError):
        leave_network()
        runner.send(b".")
        while request := runner.recv(REQUEST.size):
            with ExitStack() as sent:
                made = [sent.enter_context(socket.socket(*REQUEST.unpack(request))) for _ in range(BATCH)]
                socket.send_fds(runner, [b"."], [one.fileno() for one in made])
