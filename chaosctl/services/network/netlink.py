"""The wire format of netlink(7), the socket protocol through which Linux configures devices and lists sockets.

A message is a header, a fixed struct that depends on its type, and then attributes. Each attribute has a length, a type
and a value, and may contain further attributes. Messages and attributes start at multiples of four bytes.
"""

import os
import socket
import struct

# Protocols, flags and message types, from linux/netlink.h and linux/sock_diag.h.
NETLINK_ROUTE = 0
NETLINK_SOCK_DIAG = 4
NLM_F_REQUEST = 0x1
NLM_F_ACK = 0x4
NLM_F_EXCL = 0x200
NLM_F_CREATE = 0x400
SOCK_DIAG_BY_FAMILY = 20

NO_COOKIE = 0xFFFFFFFF
"""In a sock_diag(7) request: do not select the socket by its unique number."""

MESSAGE_HEADER = struct.Struct("=IHHII")
"""struct nlmsghdr: length, type, flags, sequence number and the sender's port."""

ATTRIBUTE_HEADER = struct.Struct("=HH")
"""struct nlattr: length and type."""

ALIGNMENT_BYTES = 4
MAX_DATAGRAM_BYTES = 64 * 1024


def send_request(kernel: socket.socket, message_type: int, body: bytes, flags: int = 0) -> None:
    """Send one request. Callers read its answer before they send the next, so the sequence number can stay the same."""
    length = MESSAGE_HEADER.size + len(body)
    sequence_number = 1
    sender_port = 0
    kernel.send(MESSAGE_HEADER.pack(length, message_type, NLM_F_REQUEST | flags, sequence_number, sender_port) + body)


def request_change(kernel: socket.socket, message_type: int, body: bytes, flags: int = 0) -> None:
    """Send a request, and wait until the kernel has carried it out. Raises OSError if it refuses."""
    send_request(kernel, message_type, body, NLM_F_ACK | flags)
    (status,) = struct.unpack_from("=i", kernel.recv(MAX_DATAGRAM_BYTES), MESSAGE_HEADER.size)
    if status != 0:  # A negated errno.
        raise OSError(-status, os.strerror(-status))


def encode_attribute(attribute_type: int, value: bytes) -> bytes:
    """Return an attribute with its header and padding."""
    length = ATTRIBUTE_HEADER.size + len(value)
    return ATTRIBUTE_HEADER.pack(length, attribute_type) + value + bytes(_padding(length))


def _padding(length: int) -> int:
    """Return how many bytes are missing to the next multiple of four: 3 for a length of 5, and 0 for a length of 8."""
    return -length % ALIGNMENT_BYTES
