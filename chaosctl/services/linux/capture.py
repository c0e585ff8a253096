"""Writes packets.pcapng, a capture of the switch's traffic for Wireshark.

The file lists two interfaces, "delivered" and "dropped". So the filter `frame.interface_name == "dropped"` shows the
packets that faults removed, and the comment of each says why.

A pcapng file is a sequence of blocks: a section header, one block for each interface, and then one for each packet. A
block can end with options, each a code and a value. See https://pcapng.com.
"""

import struct
import time
from pathlib import Path

from chaosctl.support.masking import mask_bytes

MAX_FILE_BYTES = 1024**3
"""Packets beyond this file size are not captured."""

INTERFACES = ("delivered", "dropped")

# Block types.
SECTION_HEADER_BLOCK = 0x0A0D0D0A
INTERFACE_BLOCK = 1
PACKET_BLOCK = 6

# Option codes.
END_OF_OPTIONS = 0
COMMENT_OPTION = 1
INTERFACE_NAME_OPTION = 2
TIME_RESOLUTION_OPTION = 9

SECTION_HEADER = struct.pack("=IHHq", 0x1A2B3C4D, 1, 0, -1)
"""The byte-order mark, version 1.0, and an unknown length."""

ETHERNET_INTERFACE = struct.pack("=HHI", 1, 0, 0)
"""The link type Ethernet, a reserved field, and no limit on the size of packets."""

NANOSECOND_RESOLUTION = bytes([9])
"""Timestamps count units of 10^-9 s."""

BLOCK_OVERHEAD_BYTES = 12
"""A block's type, and its size before and after the body."""


class Capture:
    """Writes packets, with their Ethernet headers, as they are delivered or dropped. Secrets are masked."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("wb")
        self._file_bytes = 0
        self._write_block(SECTION_HEADER_BLOCK, SECTION_HEADER)
        for name in INTERFACES:
            options = {INTERFACE_NAME_OPTION: name.encode(), TIME_RESOLUTION_OPTION: NANOSECOND_RESOLUTION}
            self._write_block(INTERFACE_BLOCK, ETHERNET_INTERFACE + _encode_options(options))

    def add_delivered(self, packet: bytes) -> None:
        self._write_packet("delivered", packet, options=b"")

    def add_dropped(self, packet: bytes, reason: str) -> None:
        self._write_packet("dropped", packet, options=_encode_options({COMMENT_OPTION: reason.encode()}))

    def close(self) -> None:
        self._file.close()

    def _write_packet(self, interface: str, packet: bytes, options: bytes) -> None:
        if self._file_bytes >= MAX_FILE_BYTES:
            return
        time_high, time_low = divmod(time.time_ns(), 2**32)
        captured_size = original_size = len(packet)
        header = struct.pack("=IIIII", INTERFACES.index(interface), time_high, time_low, captured_size, original_size)
        self._write_block(PACKET_BLOCK, header + _pad(mask_bytes(packet, keep_length=True)) + options)

    def _write_block(self, block_type: int, body: bytes) -> None:
        size = struct.pack("=I", len(body) + BLOCK_OVERHEAD_BYTES)
        self._file_bytes += self._file.write(struct.pack("=I", block_type) + size + body + size)


def _encode_options(values: dict[int, bytes]) -> bytes:
    options = [*values.items(), (END_OF_OPTIONS, b"")]
    return b"".join(struct.pack("=HH", code, len(value)) + _pad(value) for code, value in options)


def _pad(data: bytes) -> bytes:
    """Append zeros up to a multiple of four bytes."""
    return data + bytes(-len(data) % 4)
