"""Parses the TCP headers of raw frames, and forges the resets that abort a connection (RFC 9293, section 3.10.7)."""

import struct
from socket import IPPROTO_TCP

IP_START = 24
"""Offset of the IP header: after 10 bytes of virtio_net_hdr and 14 of Ethernet."""

SOURCE_IP = slice(IP_START + 12, IP_START + 16)
DEST_IP = slice(IP_START + 16, IP_START + 20)

FIN, SYN, RST, ACK = 1, 2, 4, 16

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
    source_ip, dest_ip = frame[SOURCE_IP], frame[DEST_IP]
    return frozenset((source_ip + frame[start : start + 2], dest_ip + frame[start + 2 : start + 4]))


def resets_for(frame: bytes) -> tuple[bytes, bytes]:
    """Return reset frames for the sender and the receiver of a frame.

    The second is empty if the connection is not established yet. Both are empty if the frame is not TCP.
    """
    start = _tcp_start(frame)
    if not start:
        return b"", b""
    source, dest, sequence, acknowledged, offset, flags = struct.unpack_from("!HHIIBB", frame, start)
    source_ip, dest_ip = frame[SOURCE_IP], frame[DEST_IP]
    if flags & ACK:  # Each side accepts a reset only with the sequence number that it expects next.
        to_sender = struct.pack("!HHIIBB6x", dest, source, acknowledged, 0, DATA_OFFSET, RST)
        to_receiver = struct.pack("!HHIIBB6x", source, dest, sequence, 0, DATA_OFFSET, RST)
        return _build_frame(frame, dest_ip + source_ip, to_sender), _build_frame(
            frame, source_ip + dest_ip, to_receiver
        )
    length = len(frame) - start - (offset >> 4) * 4 + bool(flags & SYN) + bool(flags & FIN)
    refusal = struct.pack("!HHIIBB6x", dest, source, 0, (sequence + length) % (1 << 32), DATA_OFFSET, RST | ACK)
    return _build_frame(frame, dest_ip + source_ip, refusal), b""


def _build_frame(frame: bytes, addresses: bytes, tcp: bytes) -> bytes:
    """Wrap a TCP header in an IP header with these addresses, and in the Ethernet header of `frame`."""
    tcp = _with_checksum(tcp, 16, addresses + struct.pack("!HH", IPPROTO_TCP, len(tcp)))
    ip = struct.pack("!BBHHHBBH", 4 << 4 | 5, 0, 20 + len(tcp), 0, 0, 64, IPPROTO_TCP, 0) + addresses
    return bytes(10) + frame[10:IP_START] + _with_checksum(ip, 10) + tcp


def _flags(frame: bytes) -> int:
    start = _tcp_start(frame)
    return frame[start + 13] if start else 0


def _tcp_start(frame: bytes) -> int:
    """Return the offset of the TCP header, or 0 for another protocol or a later IP fragment."""
    start = IP_START + (frame[IP_START] & 15) * 4
    is_first = not struct.unpack_from("!H", frame, IP_START + 6)[0] & 0x1FFF
    return start if frame[IP_START + 9] == IPPROTO_TCP and is_first and len(frame) >= start + 20 else 0


def _with_checksum(header: bytes, offset: int, pseudo_header: bytes = b"") -> bytes:
    """Return the header with its Internet checksum (RFC 1071) inserted at `offset`."""
    total = sum(struct.unpack(f"!{len(header + pseudo_header) // 2}H", header + pseudo_header))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return header[:offset] + struct.pack("!H", ~total & 0xFFFF) + header[offset + 2 :]
