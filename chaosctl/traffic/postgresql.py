"""PostgreSQL's protocol, version 3: https://www.postgresql.org/docs/current/protocol-flow.html.

In the extended protocol a request ends with its Execute, not with the Sync after it: the server runs a COMMIT as soon
as it reads the Execute. Parse alone has no label, so labels stay the same when a driver begins to prepare a statement.

Parse names a *prepared statement*, Bind gives it parameters and names the result a *portal*, and Execute runs a portal.
A result ends with a *tag* such as "UPDATE 3", whose last word is the number of rows.
"""

from collections import deque
from typing import NamedTuple

from chaosctl.traffic import sql
from chaosctl.traffic.labels import Meaning, Outcome, mask
from chaosctl.traffic.stream import Reading, Stream, Unreadable, check_bound

SSL_REQUEST = 80877103
GSS_REQUEST = 80877104
CANCEL_REQUEST = 80877102
MAX_NAME_BYTES = 63
"""The server ignores the rest of a name too."""

# From the client.
QUERY = ord("Q")
PARSE = ord("P")
BIND = ord("B")
DESCRIBE = ord("D")
EXECUTE = ord("E")
CLOSE = ord("C")
SYNC = ord("S")
FUNCTION_CALL = ord("F")
COPY_DONE = ord("c")
COPY_FAIL = ord("f")

# From the server.
COMPLETE = ord("C")
SUSPENDED = ord("s")
EMPTY_QUERY = ord("I")
ERROR = ord("E")
READY = ord("Z")
NOTIFICATION = ord("A")


class Request(NamedTuple):
    """A message that awaits an answer. For all kinds but Execute, the answer ends with ReadyForQuery."""

    kind: int
    meaning: Meaning


class PostgreSql:
    """The parser of one connection."""

    def __init__(self) -> None:
        self._asks_for_encryption = False
        self._transactions = sql.Transactions()
        self._prepared: dict[bytes, sql.Statement] = {}
        self._portals: dict[bytes, sql.Statement] = {}
        self._unanswered: deque[Request] = deque()
        self._outcome = Outcome.OK  # Of the simple query that is being answered.
        self._notifications = 0

    def read_client(self, stream: Stream) -> Reading[None]:
        yield from self._read_startup(stream)
        while True:
            kind, body = yield from _read_message(stream)
            if kind in (PARSE, BIND, DESCRIBE, CLOSE):  # These belong to the Execute that follows.
                self._on_definition(kind, body)
            else:
                stream.end_message(self._on_request(kind, body))

    def read_server(self, stream: Stream) -> Reading[None]:
        while True:
            yield from stream.peek()
            if self._asks_for_encryption:
                self._asks_for_encryption = False
                if (yield from stream.read(1)) != b"N":
                    raise Unreadable("TLS")
                continue
            kind, body = yield from _read_message(stream)
            if kind == READY:
                stream.end_message(self._on_ready(body))
            elif kind == NOTIFICATION:
                self._notifications += 1  # Each is an exchange of its own. Transactions have the positive numbers.
                channel = _name(body[4:])  # After the process ID of the sender.
                stream.end_message(Meaning(f"notification {mask(channel)}", exchange=-self._notifications))
            elif kind in (COMPLETE, SUSPENDED, EMPTY_QUERY, ERROR) and self._unanswered:
                self._on_result(stream, kind, body)

    def _read_startup(self, stream: Stream) -> Reading[None]:
        while True:
            header = yield from stream.read(8)
            size = int.from_bytes(header[:4])
            code = int.from_bytes(header[4:])
            if code not in (SSL_REQUEST, GSS_REQUEST):
                break
            self._asks_for_encryption = True

        major_version = code >> 16
        if major_version != 3 and code != CANCEL_REQUEST:
            raise Unreadable("unknown protocol")
        parameters = yield from stream.read(size - 8)
        if b"\0replication\0database\0" in b"\0" + parameters:
            raise Unreadable("logical replication")
        stream.end_message()

    def _on_definition(self, kind: int, body: bytes) -> None:
        if kind == PARSE:
            query = body.split(b"\0", 2)[1]
            self._prepared[_name(body)] = sql.scan(query, sql.POSTGRESQL)[0]
            check_bound(self._prepared, "prepared statements")
        elif kind == BIND:
            statement_name = _name(body.partition(b"\0")[2])
            self._portals[_name(body)] = self._prepared.get(statement_name, sql.UNKNOWN)
            check_bound(self._portals, "portals")
        elif kind == CLOSE:
            table = self._prepared if body.startswith(b"S") else self._portals
            table.pop(_name(body[1:]), None)

    def _on_request(self, kind: int, body: bytes) -> Meaning:
        meaning = Meaning()
        if kind == QUERY:
            meaning = self._transactions.execute(sql.scan(body, sql.POSTGRESQL))
        elif kind == EXECUTE:
            meaning = self._transactions.execute([self._portals.get(_name(body), sql.UNKNOWN)])
        elif kind in (COPY_DONE, COPY_FAIL) and self._unanswered and self._unanswered[-1].kind == SYNC:
            self._unanswered.pop()  # The server ignores a Sync during COPY.
        if kind in (QUERY, EXECUTE, SYNC, FUNCTION_CALL):
            self._unanswered.append(Request(kind, meaning))
            check_bound(self._unanswered, "unanswered requests")
        return meaning

    def _on_result(self, stream: Stream, kind: int, tag: bytes) -> None:
        request = self._unanswered[0]
        outcome = Outcome.EMPTY if tag.endswith(b" 0\0") else Outcome.OK
        # The COMMIT of a failed transaction gets no error, only this tag.
        if kind == ERROR or (tag == b"ROLLBACK\0" and request.meaning.label.startswith("COMMIT")):
            outcome = Outcome.ERROR
        if request.kind == EXECUTE:
            stream.end_message(self._unanswered.popleft().meaning.answer(outcome))
        elif tag != b"COMMIT\0":  # `BEGIN; UPDATE ...; COMMIT` is as empty as its UPDATE.
            self._outcome = outcome

    def _on_ready(self, status: bytes) -> Meaning | None:
        while self._unanswered and self._unanswered[0].kind == EXECUTE:
            self._unanswered.popleft()  # After an error, the server skips everything up to the Sync.
        answer = self._unanswered.popleft().meaning.answer(self._outcome) if self._unanswered else None
        self._outcome = Outcome.OK
        if not self._unanswered:
            self._transactions.set_status(is_open=status != b"I")
        return answer


def _read_message(stream: Stream) -> Reading[tuple[int, bytes]]:
    """Return the kind and the body."""
    header = yield from stream.read(5)
    if not header[:1].isalnum():
        raise ValueError("no kind of message")
    body = yield from stream.read(int.from_bytes(header[1:]) - 4)
    return header[0], body


def _name(data: bytes) -> bytes:
    return data[:MAX_NAME_BYTES].partition(b"\0")[0]
