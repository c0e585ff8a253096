"""The loopback network that nodes and the TCP proxy share: the machine's own, or a private one.

Servers under test have no passwords, and any local user can connect to 127.0.0.1. A private network is a namespace that
only its owner and root can enter.

The proxy is part of the runner, and needs sockets in that network. But the runner cannot go
there, because a process of an ordinary user could not leave again. So a child process lives in the network, creates
sockets, and passes them to the runner. This works because a socket stays in the namespace in which it was created.
"""

import errno
import os
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress

from chaosctl.services.network.namespaces import enter_new_network
from chaosctl.services.network.tcp_table import read_tcp_table
from chaosctl.services.process.programs import python_command

BATCH_SIZE = 32
"""How many sockets the child sends at once. The runner blocks while it waits for them, so it should ask rarely."""

SOCKET_REQUEST = struct.Struct("iii")
"""Family, type and protocol of a socket."""


class Loopback:
    """Creates sockets in the network of the child process `pid`, which sends them over `channel`.

    Without these arguments, it is the machine's own network.
    """

    def __init__(self, pid: int | None = None, channel: socket.socket | None = None) -> None:
        self._pid = pid
        self._channel = channel
        self._spare_fds: dict[bytes, list[int]] = {}  # The rest of the last batch, by request.
        self.namespaces = [f"/proc/{pid}/ns/user", f"/proc/{pid}/ns/net"] if pid else []
        """The paths of the namespaces that a node must enter to join the network."""

    def new_socket(
        self, family: int = socket.AF_INET, kind: int = socket.SOCK_STREAM, protocol: int = 0
    ) -> socket.socket:
        """Return a socket in this network. Blocks briefly; raises OSError."""
        if self._channel is None:
            return socket.socket(family, kind, protocol)
        request = SOCKET_REQUEST.pack(family, kind, protocol)
        spare_fds = self._spare_fds.setdefault(request, [])
        if not spare_fds:
            self._channel.send(request)
            _data, descriptors, _flags, _address = socket.recv_fds(self._channel, 1, BATCH_SIZE)
            spare_fds.extend(descriptors)
        if not spare_fds:  # Linux delivers no descriptors to a process that has too many open.
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        return socket.socket(family, kind, protocol, spare_fds.pop())

    def close(self) -> None:
        """Close the sockets that were never used."""
        for spare_fds in self._spare_fds.values():
            while spare_fds:
                os.close(spare_fds.pop())

    def tcp_table(self) -> bytes:
        """Return all TCP sockets in this network, in the format of /proc/net/tcp."""
        return read_tcp_table(self._pid)

    def udp_table(self) -> bytes:
        return read_tcp_table(self._pid, "udp")


@contextmanager
def private_loopback() -> Iterator[Loopback]:
    """Yield a private network, or the machine's own if namespaces are not permitted."""
    if sys.platform != "linux":
        yield Loopback()
        return
    runner_end, child_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with child_end:
        # In a session of its own, because a terminal's Ctrl-C is for the runner.
        child = subprocess.Popen(python_command(__name__), stdin=child_end.fileno(), start_new_session=True)

    with child, runner_end:
        is_permitted = bool(runner_end.recv(1))  # The child sends one byte from inside its namespace, or exits.
        loopback = Loopback(child.pid, runner_end) if is_permitted else Loopback()
        with closing(loopback):
            yield loopback


def main() -> None:
    """The child process: create a private network, and serve sockets until the runner disconnects."""
    with socket.socket(fileno=0) as runner, suppress(OSError):
        enter_new_network()
        runner.send(b".")
        while request := runner.recv(SOCKET_REQUEST.size):
            family, kind, protocol = SOCKET_REQUEST.unpack(request)
            with ExitStack() as stack:
                batch = [stack.enter_context(socket.socket(family, kind, protocol)) for _ in range(BATCH_SIZE)]
                socket.send_fds(runner, [b"."], [sock.fileno() for sock in batch])
