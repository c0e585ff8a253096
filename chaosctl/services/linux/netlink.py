"""The wire format of netlink(7), the socket protocol through which Linux configures devices and lists sockets.

A message is a header, a fixed struct that depends on its type, and then attributes. Each attribute has a length, a type
and a value, and may contain further attributes. Messages and attributes start at multiples of four bytes.
"""

import os
import socket
import struct
from collections.abc import Iterator

# Protocols, flags and message types, from linux/netlink.h and linux/sock_diag.h.
NETLINK_ROUTE = 0
NETLINK_SOCK_DIAG = 4
NLM_F_REQUEST = 0x1
NLM_F_ACK = 0x4
NLM_F_EXCL = 0x200
NLM_F_DUMP = 0x300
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


def request_dump(kernel: socket.socket, message_type: int, body: bytes) -> Iterator[bytes]:
    """Ask for all objects that match a request, and yield the message about each, without its header."""
    send_request(kernel, message_type, body, NLM_F_DUMP)
    while datagram := kernel.recv(MAX_DATAGRAM_BYTES):
        while datagram:
            length, answer_type, *_ = MESSAGE_HEADER.unpack_from(datagram)
            if answer_type != message_type:  # The end of the dump, or an error.
                return
            yield datagram[MESSAGE_HEADER.size : length]
            datagram = datagram[length + _padding(length) :]


def encode_attribute(attribute_type: int, value: bytes) -> bytes:
    """Return an attribute with its header and padding."""
    length = ATTRIBUTE_HEADER.size + len(value)
    return ATTRIBUTE_HEADER.pack(length, attribute_type) + value + bytes(_padding(length))


def decode_attributes(data: bytes) -> dict[int, bytes]:
    """Return the values of a sequence of attributes, by type."""
    values = {}
    while data:
        length, attribute_type = ATTRIBUTE_HEADER.unpack_from(data)
        values[attribute_type] = data[ATTRIBUTE_HEADER.size : length]
        data = data[length + _padding(length) :]
    return values


def _padding(length: int) -> int:
    """Return how many bytes are missing to the next multiple of four: 3 for a length of 5, and 0 for a length of 8."""
    return -length % ALIGNMENT_BYTES
