"""Traffic for the tests of decoders: messages built by hand, and recordings of real clients with real servers."""

import ast
from functools import cache
from pathlib import Path
from typing import NamedTuple

RECORDINGS = Path(__file__).parent / "recordings"

TLS_HANDSHAKE = b"\x16\x03\x01"

POSTGRESQL_STARTUP = b"\0\0\0\x10\0\x03\0\0user\0a\0\0"
POSTGRESQL_SSL_REQUEST = bytes.fromhex("0000000804d2162f")

MARIADB_LOGIN_WITH_COMPRESSION = b"\x20" + bytes(31)
MARIADB_QUERY = b"\x03"

AMQP_HEADER = b"AMQP\0\0\x09\x01"
AMQP_METHOD_FRAME = 1
AMQP_HEADER_FRAME = 2
AMQP_BODY_FRAME = 3


class Turn(NamedTuple):
    """Bytes that one side of a connection sends."""

    from_client: bool
    data: bytes


Traffic = list[Turn]


def client_sends(data: bytes) -> Turn:
    return Turn(from_client=True, data=data)


def server_sends(data: bytes) -> Turn:
    return Turn(from_client=False, data=data)


@cache
def load_recording(name: str) -> Traffic:
    """Read a file with one turn per line: `>` if it is the client's, then a bytes literal."""
    lines = (RECORDINGS / f"{name}.txt").read_text().splitlines()
    return [Turn(from_client=line.startswith(">"), data=ast.literal_eval(line[2:])) for line in lines]


def server_kind_of(recording_name: str) -> str:
    """Recordings are named after the server and the client, such as "postgresql-asyncpg"."""
    kind, _, _client = recording_name.partition("-")
    return kind


def postgresql_message(kind: bytes, body: bytes) -> bytes:
    size = len(body) + 4  # The size counts its own bytes.
    return kind + size.to_bytes(4) + body


def postgresql_extended_query(sql: bytes) -> bytes:
    """Return Parse, Bind and Execute for an unnamed statement without parameters."""
    parse = postgresql_message(b"P", b"\0%b\0\0\0" % sql)
    bind = postgresql_message(b"B", bytes(8))
    execute = postgresql_message(b"E", bytes(5))
    return parse + bind + execute


def mariadb_packet(payload: bytes, sequence: int = 0) -> bytes:
    return len(payload).to_bytes(3, "little") + bytes([sequence]) + payload


def amqp_method(payload: bytes, channel: int = 1) -> bytes:
    return _amqp_frame(AMQP_METHOD_FRAME, channel, payload)


def amqp_publish(channel: int, body_bytes: int, key: bytes = b"jobs", properties: bytes = b"\0\0") -> bytes:
    """Return the method frame and the header frame of a basic.publish. The body follows in `amqp_body` frames."""
    method = amqp_method(b"\0\x3c\0\x28\0\0\0" + bytes([len(key)]) + key + b"\0", channel)
    content_header = _amqp_frame(AMQP_HEADER_FRAME, channel, b"\0\x3c\0\0" + body_bytes.to_bytes(8) + properties)
    return method + content_header


def amqp_body(channel: int, text: str) -> bytes:
    return _amqp_frame(AMQP_BODY_FRAME, channel, text.encode())


def _amqp_frame(kind: int, channel: int, payload: bytes) -> bytes:
    return bytes([kind]) + channel.to_bytes(2) + len(payload).to_bytes(4) + payload + b"\xce"
