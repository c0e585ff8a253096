r"""Turns the bytes of one connection into labelled frames, without I/O and without changing a byte.

The runner creates a `Decoder` for each connection through the TCP proxy, and feeds it both directions:

    decoder = Decoder(is_redis=True)
    decoder.feed(b"GET user:17\r\n", from_client=True)  # One frame: "GET user:*"
    decoder.feed(b"$-1\r\n", from_client=False)         # One frame: "empty answer to GET user:*"

A *frame* is one message with its place in the bytes. Its *label* says what the message does, without the values that
differ between requests. Faults can aim at a label. Traffic that we cannot read is cut into turns.
"""

from chaosctl.services.traffic.amqp import AmqpParser
from chaosctl.services.traffic.http import HttpParser
from chaosctl.services.traffic.ids import FollowedIds
from chaosctl.services.traffic.labels import UNREAD_PUSH, UNREAD_REQUEST
from chaosctl.services.traffic.mariadb import MariaDbParser
from chaosctl.services.traffic.postgresql import PostgreSqlParser
from chaosctl.services.traffic.redis import RedisParser
from chaosctl.services.traffic.smtp import GREETING, SmtpParser
from chaosctl.services.traffic.stream import ByteStream, Frame, Parser, Unreadable
from chaosctl.support.answer_labels import AnswerKind

PARSER_BY_CLIENTS_BYTE: dict[bytes, type[Parser]] = {b"\0": PostgreSqlParser, b"*": RedisParser, b"A": AmqpParser}

TLS_HANDSHAKE = b"\x16"
"""The first byte of a TLS connection."""


class Decoder:
    """Labels the messages of one connection.

    The first byte chooses the parser, which gives up if the next ones do not fit. Only Redis also takes plain words,
    which begin as HTTP does. Those are read only if the server `is_redis`.
    """

    def __init__(self, ids: FollowedIds | None = None, *, is_redis: bool = False) -> None:
        self.parser: Parser | None = None
        self.unreadable: str | None = None
        """Why the frames are only turns from now on, such as "TLS". It is set once."""
        self._ids = ids or FollowedIds()
        self._is_redis = is_redis
        self._turns = _Turns(self._ids)

    def feed(self, data: bytes, *, from_client: bool) -> list[Frame]:
        """Return the messages that end in these bytes, in order. Call it before you pass them on. It never raises."""
        if self.parser is None:
            self._choose_parser(bytes(data[:1]), from_client=from_client)
        if self.unreadable:
            return self._turns.feed(data, from_client=from_client)
        stream = self._client_stream if from_client else self._server_stream
        try:
            stream.feed(bytes(data))
        except Unreadable as error:
            self.unreadable = str(error)
        except (ValueError, IndexError):  # A field is missing or no number. The error's text could quote a secret.
            self.unreadable = "a malformed message"
        if self.unreadable and not stream.frames:
            return self._turns.feed(data, from_client=from_client)
        return stream.frames

    def unfinished_start(self) -> int | None:
        """Return where a request begins in the client's latest bytes, if they have its head but not all of its body."""
        return None if self.unreadable or not self.parser else self._client_stream.unfinished_start

    def refusal(self, exchange: int, status: int) -> bytes | None:
        """Return the answer that refuses a request that `is_refusable`. None while earlier answers are missing."""
        assert isinstance(self.parser, HttpParser | SmtpParser), "no other parser finds refusable requests"
        return self.parser.refusal(exchange, status)

    def _choose_parser(self, first_byte: bytes, *, from_client: bool) -> None:
        if not from_client:
            self.parser = SmtpParser() if GREETING.startswith(first_byte) else MariaDbParser()
        else:
            self.parser = RedisParser() if self._is_redis else PARSER_BY_CLIENTS_BYTE.get(first_byte, HttpParser)()
            self.unreadable = "TLS" if first_byte == TLS_HANDSHAKE else None
        self._client_stream = ByteStream(self._ids, self.parser.read_client)
        self._server_stream = ByteStream(self._ids, self.parser.read_server)


class _Turns:
    """Cuts traffic into messages if no parser can read it, such as Memcached, MongoDB, gRPC or TLS.

    Most protocols take *turns*: the client sends until the server answers. So the first bytes of each turn count as a
    message, and a fault that hits them stops the whole turn. Some sides go on without an answer, as a server does that
    pushes jobs. There, the ID of another request begins a new message.

        client   get cart         unread request
        server   VALUE cart 0 2   answer to unread request
        server   END              the same turn

    A request may do anything, so each counts as a commit.
    """

    def __init__(self, ids: FollowedIds) -> None:
        self._ids = ids
        self._is_clients_turn: bool | None = None
        self._ids_of_turn: frozenset[str] = frozenset()
        self._exchange = 0  # Counts downwards, to differ from the exchanges that a parser has numbered before.

    def feed(self, data: bytes, *, from_client: bool) -> list[Frame]:
        """Return a frame if these bytes begin a message."""
        ids = self._ids.find(data)
        if from_client == self._is_clients_turn and ids <= self._ids_of_turn:
            return []

        is_first_answer = not from_client and bool(self._is_clients_turn)
        self._is_clients_turn = from_client
        self._ids_of_turn = ids
        if is_first_answer:
            label = f"{AnswerKind.OK} {UNREAD_REQUEST}"
        else:
            label = UNREAD_REQUEST if from_client else UNREAD_PUSH
            self._exchange -= 1
        frame = Frame(
            start=0,
            end=len(data),
            label=label,
            is_answer=not from_client,
            commits=label != UNREAD_PUSH,
            exchange=self._exchange,
            ids=ids,
        )
        return [frame]
