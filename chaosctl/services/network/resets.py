"""Parses the TCP headers of raw frames, and forges the resets that abort a connection (RFC 9293, section 3.10.7).

The packet switch only forwards frames between nodes, so it has no socket that it could close. For a `reset` fault it
sends each end a segment that seems to come from the other, as a firewall does. A frame, as the switch reads it:

    virtio_net_hdr (10 bytes) | Ethernet (14) | IPv4 (20 or more) | TCP (20 or more) | data
"""

import struct
from socket import IPPROTO_TCP
from typing import NamedTuple

VNET_HEADER_BYTES = 10
ETHERNET_HEADER_BYTES = 14
IP_START = VNET_HEADER_BYTES + ETHERNET_HEADER_BYTES

MIN_HEADER_BYTES = 20
"""Size of an IP or a TCP header without options."""

WORD_BYTES = 4
"""Both headers state their size in words."""

# Offsets of fields within their headers.
IP_FRAGMENT_OFFSET = 6
IP_PROTOCOL_OFFSET = 9
IP_CHECKSUM_OFFSET = 10
TCP_FLAGS_OFFSET = 13
TCP_CHECKSUM_OFFSET = 16

# The IP addresses within a frame.
SOURCE_IP = slice(IP_START + 12, IP_START + 16)
DEST_IP = slice(IP_START + 16, IP_START + 20)

# TCP flags.
FIN = 0x01
SYN = 0x02
RST = 0x04
ACK = 0x10

# Values for the forged headers, which have no options: five words each.
IP_VERSION_AND_SIZE = 0x45
TCP_HEADER_SIZE = 0x50
TIME_TO_LIVE = 64

ConnectionId = frozenset[bytes]
"""The two ends of a connection, each an IP address and a port. It is the same in both directions."""


class Resets(NamedTuple):
    """The frames that abort a connection. The receiver gets none if the connection is not established yet."""

    to_sender: bytes | None = None
    to_receiver: bytes | None = None


def is_reset(frame: bytes) -> bool:
    return bool(_flags(frame) & RST)


def is_syn(frame: bytes) -> bool:
    return bool(_flags(frame) & SYN)


def connection_of(frame: bytes) -> ConnectionId | None:
    """Return the connection to which a frame belongs, or None if it is not TCP."""
    start = _tcp_start(frame)
    if start is None:
        return None
    source_port = frame[start : start + 2]
    dest_port = frame[start + 2 : start + 4]
    return frozenset((frame[SOURCE_IP] + source_port, frame[DEST_IP] + dest_port))


def forge_resets(frame: bytes) -> Resets:
    """Return the resets that abort the connection of a frame. There are none if the frame is not TCP."""
    start = _tcp_start(frame)
    if start is None:
        return Resets()
    source_port, dest_port, sequence, acknowledgement, size_field, flags = struct.unpack_from("!HHIIBB", frame, start)
    forward_ips = frame[SOURCE_IP] + frame[DEST_IP]
    backward_ips = frame[DEST_IP] + frame[SOURCE_IP]

    # The connection is established. Each side accepts a reset only with the sequence number that it expects next. The
    # frame has both: its sender expects `acknowledgement`, and its receiver expects `sequence`.
    if flags & ACK:
        to_sender = _tcp_header(dest_port, source_port, RST, sequence=acknowledgement)
        to_receiver = _tcp_header(source_port, dest_port, RST, sequence=sequence)
        return Resets(_build_frame(frame, backward_ips, to_sender), _build_frame(frame, forward_ips, to_receiver))

    # The sender is still connecting. It accepts only a reset that acknowledges its segment.
    header_words = size_field >> 4
    data_bytes = len(frame) - start - WORD_BYTES * header_words
    length = data_bytes + (flags & (SYN | FIN)).bit_count()  # Each of these flags takes a sequence number.
    refusal = _tcp_header(dest_port, source_port, RST | ACK, acknowledgement=(sequence + length) % 2**32)
    return Resets(to_sender=_build_frame(frame, backward_ips, refusal))


def _tcp_header(source_port: int, dest_port: int, flags: int, *, sequence: int = 0, acknowledgement: int = 0) -> bytes:
    # The last six bytes are zero: the window, the checksum, which is set later, and the urgent pointer.
    return struct.pack("!HHIIBB6x", source_port, dest_port, sequence, acknowledgement, TCP_HEADER_SIZE, flags)


def _build_frame(original: bytes, ip_addresses: bytes, tcp_header: bytes) -> bytes:
    """Wrap a TCP header in an IP header with these two addresses, and in the Ethernet header of `original`."""
    pseudo_header = ip_addresses + struct.pack("!HH", IPPROTO_TCP, len(tcp_header))
    tcp_header = _with_checksum(tcp_header, TCP_CHECKSUM_OFFSET, pseudo_header)

    packet_bytes = MIN_HEADER_BYTES + len(tcp_header)
    ip_header = struct.pack("!BxH4xBB2x", IP_VERSION_AND_SIZE, packet_bytes, TIME_TO_LIVE, IPPROTO_TCP) + ip_addresses
    ip_header = _with_checksum(ip_header, IP_CHECKSUM_OFFSET)

    ethernet_header = original[VNET_HEADER_BYTES:IP_START]
    return bytes(VNET_HEADER_BYTES) + ethernet_header + ip_header + tcp_header


def _flags(frame: bytes) -> int:
    start = _tcp_start(frame)
    return 0 if start is None else frame[start + TCP_FLAGS_OFFSET]


def _tcp_start(frame: bytes) -> int | None:
    """Return the offset of the TCP header, or None for another protocol or a later IP fragment."""
    ip_header_words = frame[IP_START] & 0x0F
    start = IP_START + WORD_BYTES * ip_header_words
    (fragment_field,) = struct.unpack_from("!H", frame, IP_START + IP_FRAGMENT_OFFSET)
    is_first_fragment = fragment_field & 0x1FFF == 0  # The upper three bits are flags.
    is_tcp = frame[IP_START + IP_PROTOCOL_OFFSET] == IPPROTO_TCP
    has_header = is_first_fragment and len(frame) >= start + MIN_HEADER_BYTES
    return start if is_tcp and has_header else None


def _with_checksum(header: bytes, offset: int, pseudo_header: bytes = b"") -> bytes:
    """Return the header with its Internet checksum (RFC 1071) inserted at `offset`."""
    total = sum(word for (word,) in struct.iter_unpack("!H", header + pseudo_header))
    while total >> 16:  # One's complement addition: the carry wraps around.
        total = (total & 0xFFFF) + (total >> 16)
    return header[:offset] + struct.pack("!H", ~total & 0xFFFF) + header[offset + 2 :]
