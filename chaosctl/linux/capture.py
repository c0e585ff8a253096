"""A capture file for Wireshark, in which dropped packets have an interface of their own (the pcapng format).

The filter `frame.interface_name == "dropped"` shows them. The comment of each says why.

The file is a sequence of blocks: a section header, one block for each interface, and then one for each packet. A block
can end with options, each a code and a value.
"""

import struct
import time
from pathlib import Path

from chaosctl.masking import mask_bytes

INTERFACES = ("delivered", "dropped")

ETHERNET = 1  # The link type.
NANOSECONDS = 9  # The resolution of times, as a negative power of ten.
END_OF_OPTIONS, COMMENT, IF_NAME, IF_TSRESOL = 0, 1, 2, 9  # Option codes.
SECTION, INTERFACE, PACKET = 0x0A0D0D0A, 1, 6  # Block types.

SECTION_HEADER = struct.pack("=IHHq", 0x1A2B3C4D, 1, 0, -1)
"""The byte-order mark, version 1.0, and an unknown length."""

BLOCK_OVERHEAD_BYTES = 12
"""A block's type, and its size before and after the body."""

MAX_BYTES = 1 << 30
"""Packets beyond this file size are not captured."""


class Capture:
    """Writes packets, with their Ethernet headers, as they are delivered or dropped."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("wb")
        self._size = 0
        self._write(SECTION, SECTION_HEADER)
        for name in INTERFACES:
            options = _options({IF_NAME: name.encode(), IF_TSRESOL: bytes([NANOSECONDS])})
            self._write(INTERFACE, struct.pack("=HHI", ETHERNET, 0, 0) + options)

    def add(self, packet: bytes, dropped: str = "") -> None:
        """Append a packet. `dropped` is the reason if it was not delivered."""
        if self._size < MAX_BYTES:
            interface = INTERFACES.index("dropped" if dropped else "delivered")
            time_high, time_low = divmod(time.time_ns(), 1 << 32)
            head = struct.pack("=IIIII", interface, time_high, time_low, len(packet), len(packet))
            options = _options({COMMENT: dropped.encode()}) if dropped else b""
            self._write(PACKET, head + _padded(mask_bytes(packet, keep_length=True)) + options)

    def close(self) -> None:
        self._file.close()

    def _write(self, kind: int, body: bytes) -> None:
        size = struct.pack("=I", len(body) + BLOCK_OVERHEAD_BYTES)
        self._size += self._file.write(struct.pack("=I", kind) + size + body + size)


def _options(values: dict[int, bytes]) -> bytes:
    options = [*values.items(), (END_OF_OPTIONS, b"")]
    return b"".join(struct.pack("=HH", code, len(value)) + _padded(value) for code, value in options)


def _padded(data: bytes) -> bytes:
    return data + bytes(-len(data) % 4)
