"""Reads both directions of one connection, without I/O and without changing a byte."""

from chaosctl.traffic.amqp import Amqp
from chaosctl.traffic.frame import Frame
from chaosctl.traffic.http import Http
from chaosctl.traffic.ids import FollowedIds
from chaosctl.traffic.mariadb import MariaDb
from chaosctl.traffic.postgresql import PostgreSql
from chaosctl.traffic.redis import Redis
from chaosctl.traffic.stream import Parser, Reading, Stream, Unreadable

PARSERS: dict[str, type[Parser]] = {"postgresql": PostgreSql, "mariadb": MariaDb, "redis": Redis, "rabbitmq": Amqp}

TLS_HANDSHAKE = b"\x16"
"""The first byte of a TLS connection, and of no protocol that we read."""


class Decoder:
    """Labels the messages of one connection. `kind` is the server's, such as "postgresql"; any other means HTTP."""

    def __init__(self, kind: str | None, ids: FollowedIds | None = None) -> None:
        self.unreadable: str | None = None
        """Why no more frames will come, such as "TLS". It is set once."""
        parser = PARSERS.get(kind or "", Http)()
        ids = ids or FollowedIds()
        self._client = Stream(ids, lambda stream: _read_client(parser, stream))
        self._server = Stream(ids, parser.read_server)

    def feed(self, data: bytes, *, from_client: bool) -> list[Frame]:
        """Return the messages that end in these bytes, in order. Call it before you pass them on. It never raises."""
        if self.unreadable:
            return []
        stream = self._client if from_client else self._server
        try:
            stream.feed(bytes(data))
        except Unreadable as error:
            self.unreadable = str(error)
        except (ValueError, IndexError):  # A field is missing or no number. The error's text could quote a secret.
            self.unreadable = "a malformed message"
        return stream.frames


def _read_client(parser: Parser, stream: Stream) -> Reading[None]:
    # MariaDB begins with a length, which can be any byte. It negotiates TLS itself.
    if (yield from stream.peek()) == TLS_HANDSHAKE and not isinstance(parser, MariaDb):
        raise Unreadable("TLS")
    yield from parser.read_client(stream)
