"""TCP connections in packets: which one a packet belongs to, and packets that break it (RFC 9293, section 3.10.7)."""

import struct
from socket import IPPROTO_TCP

FRAME = 24
"""Bytes before a packet: virtio_net_hdr and Ethernet."""

FIN, SYN, RST, ACK = 1, 2, 4, 16

HEADER = 5 << 4
"""The length of a TCP header without options, as it stands there."""


def is_reset(frame: bytes) -> bool:
    """Return whether a frame breaks a connection."""
    return bool(_flags(frame) & RST)


def begins(frame: bytes) -> bool:
    """Return whether a frame begins a connection, from either side."""
    return bool(_flags(frame) & SYN)


def connection_of(frame: bytes) -> frozenset[bytes]:
    """Return both ends of a frame's connection; none where the frame is not TCP."""
    start = _tcp(frame)
    if not start:
        return frozenset()
    here, there = frame[FRAME + 12 : FRAME + 16], frame[FRAME + 16 : FRAME + 20]
    return frozenset((here + frame[start : start + 2], there + frame[start + 2 : start + 4]))


def resets_for(frame: bytes) -> tuple[bytes, bytes]:
    """Return frames that reset the connection of this one: for its sender, and for its receiver if that knows of it.

    Both are empty where the frame is not TCP.
    """
    start = _tcp(frame)
    if not start:
        return b"", b""
    source, dest, sequence, acknowledged, offset, flags = struct.unpack_from("!HHIIBB", frame, start)
    here, there = frame[FRAME + 12 : FRAME + 16], frame[FRAME + 16 : FRAME + 20]
    if flags & ACK:  # Each side believes only the number that it expects next.
        to_sender = struct.pack("!HHIIBB6x", dest, source, acknowledged, 0, HEADER, RST)
        to_receiver = struct.pack("!HHIIBB6x", source, dest, sequence, 0, HEADER, RST)
        return _frame(frame, there + here, to_sender), _frame(frame, here + there, to_receiver)
    length = len(frame) - start - (offset >> 4) * 4 + bool(flags & SYN) + bool(flags & FIN)
    refusal = struct.pack("!HHIIBB6x", dest, source, 0, (sequence + length) % (1 << 32), HEADER, RST | ACK)
    return _frame(frame, there + here, refusal), b""


def _frame(frame: bytes, addresses: bytes, tcp: bytes) -> bytes:
    """Return a TCP header as a frame between these addresses; `frame` is any other one of this network."""
    tcp = _with_checksum(tcp, 16, addresses + struct.pack("!HH", IPPROTO_TCP, len(tcp)))
    ip = struct.pack("!BBHHHBBH", 4 << 4 | 5, 0, 20 + len(tcp), 0, 0, 64, IPPROTO_TCP, 0) + addresses
    return bytes(10) + frame[10:FRAME] + _with_checksum(ip, 10) + tcp


def _flags(frame: bytes) -> int:
    start = _tcp(frame)
    return frame[start + 13] if start else 0


def _tcp(frame: bytes) -> int:
    """Return where the TCP header of a frame begins; 0 where it has none, such as in the second part of a packet."""
    start = FRAME + (frame[FRAME] & 15) * 4
    is_first = not struct.unpack_from("!H", frame, FRAME + 6)[0] & 0x1FFF
    return start if frame[FRAME + 9] == IPPROTO_TCP and is_first and len(frame) >= start + 20 else 0


def _with_checksum(header: bytes, place: int, also: bytes = b"") -> bytes:
    """Return a header with its checksum at this place; `also` is counted, but not sent (RFC 1071)."""
    total = sum(struct.unpack(f"!{len(header + also) // 2}H", header + also))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return header[:place] + struct.pack("!H", ~total & 0xFFFF) + header[place + 2 :]
