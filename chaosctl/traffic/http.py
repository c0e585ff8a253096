"""HTTP/1.0 and 1.1, parsed by h11.

h11 plays one side of a connection, and takes turns. We only listen, and requests may be pipelined, so each message
gets an `h11.Connection` of its own.
"""

import re
from collections import deque
from itertools import count
from typing import NamedTuple
from urllib.parse import urlsplit

import h11

from chaosctl.traffic.labels import Meaning, Outcome, mask
from chaosctl.traffic.stream import MAX_KEPT_BYTES, Reading, Stream, Unreadable, check_bound

SAFE_METHODS = ("GET", "HEAD", "OPTIONS")

_FIRST_LINE = re.compile(rb"[A-Z-]{1,20} \S+ HTTP/1\.[01]|HTTP/1\.[01] ")


class Request(NamedTuple):
    """A request that awaits its response. The method decides whether that has a body."""

    method: str
    meaning: Meaning


class Http:
    """The parser of one connection."""

    def __init__(self) -> None:
        self._unanswered: deque[Request] = deque()

    def read_client(self, stream: Stream) -> Reading[None]:
        for exchange in count(1):
            connection = h11.Connection(h11.SERVER)
            head = yield from _read_head(stream, connection)
            assert isinstance(head, h11.Request), "h11 gives a server nothing else first"
            method = head.method.decode()
            if method == "CONNECT":
                raise Unreadable("a tunnel through HTTP")
            path = mask(urlsplit(head.target).path)
            meaning = Meaning(f"{method} {path}", exchange, commits=method not in SAFE_METHODS)
            self._unanswered.append(Request(method, meaning))  # Before the body: a server need not wait for it.
            check_bound(self._unanswered, "unanswered requests")
            yield from _read_body(stream, connection)
            stream.end_message(meaning)

    def read_server(self, stream: Stream) -> Reading[None]:
        while True:
            yield from stream.peek()
            # A server may send 408 unasked, before it closes an idle connection.
            request = self._unanswered.popleft() if self._unanswered else Request("GET", Meaning())
            connection = h11.Connection(h11.CLIENT)
            connection.send(h11.Request(method=request.method, target="/", headers=[("Host", "server")]))
            head = yield from _read_head(stream, connection)
            while not isinstance(head, h11.Response):  # Such as 100 Continue.
                stream.end_message()
                head = yield from _read_head(stream, connection)
            answer = request.meaning.answer(Outcome.ERROR if head.status_code >= 400 else Outcome.OK)
            if any(name in (b"content-length", b"transfer-encoding") for name, _ in head.headers):
                yield from _read_body(stream, connection)
                stream.end_message(answer)
            else:  # The body ends with the connection, and then it is too late for a fault.
                stream.end_message(answer)
                yield from _read_body(stream, connection)


def _read_head(stream: Stream, connection: h11.Connection) -> Reading[object]:
    # h11 would wait for an empty line, which another protocol may never send.
    if not (yield from stream.peek()).isupper():
        raise Unreadable("unknown protocol")
    line = yield from stream.read_line()
    if not _FIRST_LINE.match(line):
        raise Unreadable("HTTP/2" if line.startswith(b"PRI * HTTP/2") else "unknown protocol")
    if line.startswith(b"HTTP/1.1 101"):
        raise Unreadable("an upgrade from HTTP, such as WebSocket")
    head = bytearray(line)
    while line not in (b"\r\n", b"\n"):
        line = yield from stream.read_line()
        head += line
        if len(head) > MAX_KEPT_BYTES:
            raise Unreadable(f"more than {MAX_KEPT_BYTES:,} bytes of headers")
    connection.receive_data(bytes(head))
    return _next_event(connection)


def _read_body(stream: Stream, connection: h11.Connection) -> Reading[None]:
    while not isinstance(event := _next_event(connection), h11.EndOfMessage):
        if event is h11.NEED_DATA:
            connection.receive_data((yield from stream.read_some()))
    next_message, _ = connection.trailing_data
    stream.unread(len(next_message))


def _next_event(connection: h11.Connection) -> object:
    try:
        return connection.next_event()
    except h11.RemoteProtocolError as error:
        raise ValueError("no valid HTTP") from error
