"""The bytes of the protocol of MariaDB and MySQL, as far as labels need them.

Each *packet* is a short header and a payload. A payload from the client begins with a `CommandCode`. One from the
server begins with a marker, such as `OK_PACKET`, unless it is part of a result set. Integers are little-endian.

See https://mariadb.com/kb/en/clientserver-protocol/. `mariadb.py` follows the conversation that the packets form.
"""

from enum import IntEnum
from typing import NamedTuple

from chaosctl.services.traffic.stream import MAX_KEPT_BYTES, ByteStream, Parsing, Unreadable

# Packets.

PACKET_HEADER_BYTES = 4
"""Three bytes for the size of the payload, and one for the sequence number."""

MAX_PAYLOAD_BYTES = 0xFFFFFF
"""The payload of a packet of this size goes on in the next packet."""

# How payloads from the server begin.
OK_PACKET = b"\x00"
LOCAL_FILE_PACKET = b"\xfb"
EOF_PACKET = b"\xfe"
ERROR_PACKET = b"\xff"
DEADLOCK_PACKET = ERROR_PACKET + (1213).to_bytes(2, "little")
PROGRESS_PACKET = b"\xff\xff\xff"


class Packet(NamedTuple):
    """One packet. `sequence` counts from 0 within each command and its answer."""

    sequence: int
    payload: bytes


def read_packet(stream: ByteStream) -> Parsing[Packet]:
    """Read a packet, and skip its continuations: labels come from the start of a payload."""
    header = yield from stream.read(PACKET_HEADER_BYTES)
    size = _little_endian(header[:3])
    sequence = header[3]
    payload = yield from stream.read(size)
    while size == MAX_PAYLOAD_BYTES:
        header = yield from stream.read(PACKET_HEADER_BYTES)
        size = _little_endian(header[:3])
        yield from stream.read(size)
    return Packet(sequence, payload)


def read_server_payload(stream: ByteStream) -> Parsing[bytes]:
    """Return the next payload that is no progress report."""
    while True:
        packet = yield from read_packet(stream)
        if not packet.payload.startswith(PROGRESS_PACKET):
            return packet.payload


# The login.


class CapabilityFlag(IntEnum):
    """The bits by which each side says what it supports. MariaDB's own begin at bit 32."""

    COMPRESS = 1 << 5
    SSL = 1 << 11
    DEPRECATE_EOF = 1 << 24
    ZSTD = 1 << 26
    QUERY_ATTRIBUTES = 1 << 27
    CACHE_METADATA = 1 << 36


GREETING_START = b"\0\0\0\x0a"
"""The four bytes that follow the first byte of a greeting.

They are the two upper bytes of its size, which are 0, the sequence number 0, and the protocol version 10.
"""


def read_greeting(stream: ByteStream) -> Parsing[bytes]:
    """Return the payload of the server's first packet, without the protocol's version."""
    (size,) = yield from stream.read(1)
    if (yield from stream.read(len(GREETING_START))) != GREETING_START:
        raise Unreadable("unknown protocol")
    return (yield from stream.read(size - 1))


def server_capabilities(greeting: bytes) -> int:
    """Return the server's 64 capability bits, which its greeting spreads over three fields."""
    _version, _, fields = greeting.partition(b"\0")
    lower = fields[13:15]
    upper = fields[18:20]
    mariadb_only = fields[27:31]
    return _little_endian(lower + upper + mariadb_only)


def client_capabilities(login: bytes) -> int:
    """Return the client's 64 capability bits, which its login spreads over two fields."""
    standard = login[:4]
    mariadb_only = login[28:32]
    return _little_endian(standard + mariadb_only)


# Commands.


class CommandCode(IntEnum):
    """The first byte of a payload from the client."""

    QUIT = 0x01
    QUERY = 0x03
    FIELD_LIST = 0x04
    CHANGE_USER = 0x11
    BINLOG_DUMP = 0x12
    PREPARE = 0x16
    EXECUTE = 0x17
    LONG_DATA = 0x18
    CLOSE = 0x19
    FETCH = 0x1C
    BINLOG_DUMP_GTID = 0x1E
    BULK_EXECUTE = 0xFA


STATEMENT_ID_BYTES = 4

LAST_PREPARED_ID = b"\xff\xff\xff\xff"
"""The ID that means the statement that was prepared last. A client can use it before it knows the real ID."""


# Answers.


class StatusFlag(IntEnum):
    """The bits of the server's status, which OK and EOF carry."""

    IN_TRANSACTION = 0x01
    AUTOCOMMIT = 0x02
    MORE_RESULTS = 0x08
    CURSOR_EXISTS = 0x40


class Ok(NamedTuple):
    """The answer to a statement that returns no rows."""

    changed_rows: int
    status: int


class PrepareOk(NamedTuple):
    """The answer to PREPARE. A definition of each parameter and each column follows it."""

    statement_id: bytes
    column_count: int
    parameter_count: int


def parse_ok(payload: bytes) -> Ok:
    changed_rows, rest = split_integer(payload[1:])
    _insert_id, rest = split_integer(rest)
    return Ok(changed_rows, status=_little_endian(rest[:2]))


def parse_prepare_ok(payload: bytes) -> PrepareOk:
    return PrepareOk(
        statement_id=payload[1:5],
        column_count=_little_endian(payload[5:7]),
        parameter_count=_little_endian(payload[7:9]),
    )


def is_eof(payload: bytes) -> bool:
    """Return whether a payload ends the rows of a result set.

    A row whose first value has 16 MiB or more begins with the same byte. The size tells them apart: a real EOF is
    short, and such a row is so long that the stream has cut it to MAX_KEPT_BYTES.
    """
    return payload.startswith(EOF_PACKET) and len(payload) != MAX_KEPT_BYTES


def status_of_eof(payload: bytes, capabilities: int) -> int:
    if capabilities & CapabilityFlag.DEPRECATE_EOF:  # An EOF then has the fields of an OK.
        return parse_ok(payload).status
    return _little_endian(payload[3:5])  # After the marker and the number of warnings.


# Integers.

INTEGER_BYTES_BY_MARKER = {0xFC: 2, 0xFD: 3, 0xFE: 8}
"""A length-encoded integer is one byte, or one of these markers and then so many bytes."""


def split_integer(data: bytes) -> tuple[int, bytes]:
    """Return a length-encoded integer, and the bytes after it."""
    size = INTEGER_BYTES_BY_MARKER.get(data[0])
    if size is None:
        return data[0], data[1:]
    return _little_endian(data[1 : 1 + size]), data[1 + size :]


def _little_endian(data: bytes) -> int:
    return int.from_bytes(data, "little")
