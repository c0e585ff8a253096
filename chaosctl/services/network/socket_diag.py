"""Asks Linux about one end of a TCP connection. sock_diag(7) is far faster than reading /proc/net/tcp."""

import socket
import struct
import sys
from contextlib import suppress
from typing import NamedTuple

from chaosctl.services.network import netlink
from chaosctl.services.network.netlink import NETLINK_SOCK_DIAG, NO_COOKIE, SOCK_DIAG_BY_FAMILY

ANY_STATE_MASK = 0xFFFFFFFF

ANSWER = struct.Struct("=22xH48xI8xI")
"""The remote port, the unread bytes and the inode in a struct nlmsghdr and inet_diag_msg (linux/inet_diag.h)."""


class SocketState(NamedTuple):
    """A socket that some process has open."""

    inode: int
    unread_bytes: int


def open_socket_diag() -> socket.socket | None:
    """Return the `kernel` for `socket_state` in the caller's network, or None if this machine has none."""
    if sys.platform == "linux":
        with suppress(OSError):
            return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG)
    return None


def socket_state(kernel: socket.socket, local: tuple[str, int], remote: tuple[str, int]) -> SocketState:
    """Return the socket at `local` that is connected to `remote`. Raises LookupError if no process has it open.

    An IPv4 query also finds IPv6 sockets that are connected to an IPv4 address, such as Java's.
    """
    netlink.send_request(kernel, SOCK_DIAG_BY_FAMILY, _select_connection(local, remote))
    answer = kernel.recv(netlink.MAX_DATAGRAM_BYTES)
    _length, message_type, *_ = netlink.MESSAGE_HEADER.unpack_from(answer)
    if message_type == SOCK_DIAG_BY_FAMILY:
        remote_port, unread_bytes, inode = ANSWER.unpack_from(answer)
        is_listener = remote_port == 0  # The kernel falls back to it if there is no such connection.
        if inode != 0 and not is_listener:  # A socket has no inode before it is accepted, nor after it is closed.
            return SocketState(inode, unread_bytes)
    raise LookupError(f"the connection from {local} is closed")


def _select_connection(local: tuple[str, int], remote: tuple[str, int]) -> bytes:
    """Return a struct inet_diag_req_v2 that selects one connection."""
    protocol = struct.pack("=BB2xI", socket.AF_INET, socket.IPPROTO_TCP, ANY_STATE_MASK)
    ports = struct.pack("!HH", local[1], remote[1])
    hosts = struct.pack("16s16s", socket.inet_aton(local[0]), socket.inet_aton(remote[0]))
    cookie = struct.pack("=4xII", NO_COOKIE, NO_COOKIE)
    return protocol + ports + hosts + cookie
