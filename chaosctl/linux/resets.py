"""Parses the TCP headers of raw frames, and forges the resets that abort a connection (RFC 9293, section 3.10.7).

A frame, as the switch reads it from a node:

    virtio_net_hdr (10 bytes) | Ethernet (14) | IPv4 (20 or more) | TCP (20 or more) | data
"""

import struct
from socket import IPPROTO_TCP

VNET_HEADER_BYTES = 10
"""Each frame starts with a virtio_net_hdr."""

IP_START = VNET_HEADER_BYTES + 14
"""Offset of the IP header, which follows Ethernet's."""

MIN_HEADER_BYTES = 20
"""Size of an IP or a TCP header without options."""

# Offsets of fields within their headers.
IP_FRAGMENT, IP_PROTOCOL, IP_CHECKSUM = 6, 9, 10
TCP_FLAGS, TCP_CHECKSUM = 13, 16

SOURCE_IP = slice(IP_START + 12, IP_START + 16)
DEST_IP = slice(IP_START + 16, IP_START + 20)

FIN, SYN, RST, ACK = 1, 2, 4, 16

IP_VERSION_AND_LENGTH, TTL = 0x45, 64

DATA_OFFSET = 5 << 4
"""The data offset byte of a TCP header without options."""


def is_reset(frame: bytes) -> bool:
    return bool(_flags(frame) & RST)


def is_syn(frame: bytes) -> bool:
    return bool(_flags(frame) & SYN)


def connection_of(frame: bytes) -> frozenset[bytes]:
    """Return the two endpoints (IP address and port) of a frame, or an empty set if it is not TCP."""
    start = _tcp_start(frame)
    if not start:
        return frozenset()
    source_port = frame[start : start + 2]
    dest_port = frame[start + 2 : start + 4]
    return frozenset((frame[SOURCE_IP] + source_port, frame[DEST_IP] + dest_port))


def resets_for(frame: bytes) -> tuple[bytes, bytes]:
    """Return reset frames for the sender and the receiver of a frame.

    The second is empty if the connection is not established yet. Both are empty if the frame is not TCP.
    """
    start = _tcp_start(frame)
    if not start:
        return b"", b""
    source, dest, sequence, acknowledged, offset, flags = struct.unpack_from("!HHIIBB", frame, start)
    forward = frame[SOURCE_IP] + frame[DEST_IP]
    backward = frame[DEST_IP] + frame[SOURCE_IP]

    if flags & ACK:  # Each side accepts a reset only with the sequence number that it expects next.
        to_sender = _tcp_header(dest, source, RST, sequence=acknowledged)
        to_receiver = _tcp_header(source, dest, RST, sequence=sequence)
        return _build_frame(frame, backward, to_sender), _build_frame(frame, forward, to_receiver)

    # The sender is still connecting. It accepts only a reset that acknowledges its segment.
    header_words = offset >> 4
    data_bytes = len(frame) - start - 4 * header_words
    length = data_bytes + (flags & (SYN | FIN)).bit_count()  # Each of these flags takes a sequence number.
    refusal = _tcp_header(dest, source, RST | ACK, acknowledged=(sequence + length) % (1 << 32))
    return _build_frame(frame, backward, refusal), b""


def _tcp_header(source_port: int, dest_port: int, flags: int, *, sequence: int = 0, acknowledged: int = 0) -> bytes:
    return struct.pack("!HHIIBB6x", source_port, dest_port, sequence, acknowledged, DATA_OFFSET, flags)


def _build_frame(frame: bytes, addresses: bytes, tcp: bytes) -> bytes:
    """Wrap a TCP header in an IP header with these addresses, and in the Ethernet header of `frame`."""
    pseudo_header = addresses + struct.pack("!HH", IPPROTO_TCP, len(tcp))
    tcp = _with_checksum(tcp, TCP_CHECKSUM, pseudo_header)
    ip = struct.pack("!BxH4xBB2x", IP_VERSION_AND_LENGTH, MIN_HEADER_BYTES + len(tcp), TTL, IPPROTO_TCP) + addresses
    ethernet = frame[VNET_HEADER_BYTES:IP_START]
    return bytes(VNET_HEADER_BYTES) + ethernet + _with_checksum(ip, IP_CHECKSUM) + tcp


def _flags(frame: bytes) -> int:
    start = _tcp_start(frame)
    return frame[start + TCP_FLAGS] if start else 0


def _tcp_start(frame: bytes) -> int:
    """Return the offset of the TCP header, or 0 for another protocol or a later IP fragment."""
    ip_header_words = frame[IP_START] & 0x0F
    start = IP_START + 4 * ip_header_words
    fragment_offset = struct.unpack_from("!H", frame, IP_START + IP_FRAGMENT)[0] & 0x1FFF
    is_tcp = frame[IP_START + IP_PROTOCOL] == IPPROTO_TCP
    has_header = fragment_offset == 0 and len(frame) >= start + MIN_HEADER_BYTES
    return start if is_tcp and has_header else 0


def _with_checksum(header: bytes, offset: int, pseudo_header: bytes = b"") -> bytes:
    """Return the header with its Internet checksum (RFC 1071) inserted at `offset`."""
    total = sum(word for (word,) in struct.iter_unpack("!H", header + pseudo_header))
    while total >> 16:  # One's complement addition: the carry wraps around.
        total = (total & 0xFFFF) + (total >> 16)
    return header[:offset] + struct.pack("!H", ~total & 0xFFFF) + header[offset + 2 :]
