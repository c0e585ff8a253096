"""A capture file for Wireshark, in which dropped packets have an interface of their own (the pcapng format).

The filter `frame.interface_name == "dropped"` shows them. The comment of each says why.
"""

import struct
import time
from pathlib import Path

from chaosctl.masking import mask_bytes

INTERFACES = ("delivered", "dropped")

ETHERNET, NANOSECONDS = 1, 9
IF_NAME, IF_TSRESOL, COMMENT = 2, 9, 1
SECTION, INTERFACE, PACKET = 0x0A0D0D0A, 1, 6

MAX_BYTES = 1 << 30
"""Packets beyond this file size are not captured."""


class Capture:
    """Writes packets, with their Ethernet headers, as they are delivered or dropped."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("wb")
        self._size = 0
        self._write(SECTION, struct.pack("=IHHq", 0x1A2B3C4D, 1, 0, -1))
        for name in INTERFACES:
            options = _option(IF_NAME, name.encode()) + _option(IF_TSRESOL, bytes([NANOSECONDS])) + _option(0, b"")
            self._write(INTERFACE, struct.pack("=HHI", ETHERNET, 0, 0) + options)

    def add(self, packet: bytes, dropped: str = "") -> None:
        """Append a packet. `dropped` is the reason if it was not delivered."""
        if self._size < MAX_BYTES:
            now = divmod(time.time_ns(), 1 << 32)
            head = struct.pack("=IIIII", bool(dropped), *now, len(packet), len(packet))
            options = _option(COMMENT, dropped.encode()) + _option(0, b"") if dropped else b""
            self._write(PACKET, head + _padded(mask_bytes(packet, keep_length=True)) + options)

    def close(self) -> None:
        self._file.close()

    def _write(self, kind: int, body: bytes) -> None:
        size = struct.pack("=I", len(body) + 12)
        self._size += self._file.write(struct.pack("=I", kind) + size + body + size)


def _option(code: int, value: bytes) -> bytes:
    return struct.pack("=HH", code, len(value)) + _padded(value)


def _padded(data: bytes) -> bytes:
    return data + bytes(-len(data) % 4)
