"""The protocol of MariaDB and MySQL: https://mariadb.com/kb/en/clientserver-protocol/.

A packet does not say what it is. That follows from the command that it answers, and from the capabilities on which
both sides agreed. All results of a command are one answer.
"""

from collections import deque
from typing import NamedTuple

from chaosctl.traffic import sql
from chaosctl.traffic.labels import Meaning, Outcome
from chaosctl.traffic.stream import MAX_KEPT_BYTES, Reading, Stream, Unreadable, check_bound

# Capabilities. MariaDB's own begin at bit 32.
COMPRESS = 1 << 5
SSL = 1 << 11
DEPRECATE_EOF = 1 << 24
ZSTD = 1 << 26
QUERY_ATTRIBUTES = 1 << 27
CACHE_METADATA = 1 << 36

# Flags of the server's status.
IN_TRANSACTION = 0x01
AUTOCOMMIT = 0x02
MORE_RESULTS = 0x08
CURSOR_EXISTS = 0x40

# Commands.
QUIT = 0x01
QUERY = 0x03
FIELD_LIST = 0x04
CHANGE_USER = 0x11
BINLOG_DUMP = 0x12
BINLOG_DUMP_GTID = 0x1E
PREPARE = 0x16
EXECUTE = 0x17
LONG_DATA = 0x18
CLOSE = 0x19
FETCH = 0x1C
BULK_EXECUTE = 0xFA

# How packets from the server begin.
OK = b"\x00"
LOCAL_FILE = b"\xfb"
EOF = b"\xfe"
ERROR = b"\xff"
PROGRESS = b"\xff\xff\xff"

LAST_PREPARED = b"\xff\xff\xff\xff"
"""In place of a statement's ID, so that a client can execute it before it knows the ID."""

CONTINUED = 0xFFFFFF
"""The size of a packet whose payload goes on in the next."""


class Request(NamedTuple):
    """A command that awaits an answer. Only PREPARE has a `statement`."""

    command: int
    meaning: Meaning = Meaning()
    statement: sql.Statement = sql.UNKNOWN


class MariaDb:
    """The parser of one connection."""

    def __init__(self) -> None:
        self._capabilities = 0
        self._status = AUTOCOMMIT
        self._transactions = sql.Transactions()
        self._prepared: dict[bytes, sql.Statement] = {}
        self._unanswered: deque[Request] = deque()

    def read_client(self, stream: Stream) -> Reading[None]:
        _, login = yield from _read_packet(stream)
        self._capabilities &= _client_capabilities(login)
        if self._capabilities & SSL:
            raise Unreadable("TLS")
        if self._capabilities & (COMPRESS | ZSTD):
            raise Unreadable("compression")
        stream.end_message()
        while True:
            sequence, payload = yield from _read_packet(stream)
            if sequence:  # A later step of the login.
                stream.end_message()
            elif payload[0] != LONG_DATA:  # That belongs to the EXECUTE that follows.
                stream.end_message(self._on_command(payload[0], payload[1:]))

    def read_server(self, stream: Stream) -> Reading[None]:
        greeting = yield from _read_reply(stream)
        self._capabilities = _server_capabilities(greeting)
        self._unanswered.append(Request(CHANGE_USER))  # The first login is answered like a later one.
        while True:
            first = yield from _read_reply(stream)
            if not self._unanswered:  # The server says why it closes the connection.
                continue
            outcome = yield from self._read_answer(stream, self._unanswered[0], first)
            stream.end_message(self._unanswered.popleft().meaning.answer(outcome))
            if not self._unanswered and outcome is not Outcome.ERROR:  # An error has no status.
                self._transactions.autocommit = bool(self._status & AUTOCOMMIT)
                self._transactions.set_status(is_open=bool(self._status & IN_TRANSACTION))

    def _on_command(self, command: int, body: bytes) -> Meaning:
        request = Request(command)
        if command == QUERY:
            if self._capabilities & QUERY_ATTRIBUTES and body[0]:
                raise Unreadable("query attributes")
            request = Request(command, self._transactions.execute(sql.scan(body, sql.MARIADB)))
        elif command == PREPARE:
            request = Request(command, statement=sql.scan(body, sql.MARIADB)[0])
            self._prepared[LAST_PREPARED] = request.statement
        elif command in (EXECUTE, BULK_EXECUTE):
            statement = self._prepared.get(body[:4], sql.UNKNOWN)
            request = Request(command, self._transactions.execute([statement]))
        elif command == FETCH:
            request = Request(command, self._transactions.execute([sql.Statement("FETCH")]))
        elif command == CLOSE:
            self._prepared.pop(body[:4], None)
        elif command in (BINLOG_DUMP, BINLOG_DUMP_GTID):
            raise Unreadable("replication")
        if command not in (CLOSE, QUIT):
            self._unanswered.append(request)
            check_bound(self._unanswered, "unanswered requests")
        return request.meaning

    def _read_answer(self, stream: Stream, request: Request, packet: bytes) -> Reading[Outcome]:
        """Read the rest of the answer that begins with `packet`."""
        while request.command == CHANGE_USER and not packet.startswith((OK, ERROR)):
            packet = yield from _read_reply(stream)
        if packet.startswith(ERROR):
            return Outcome.ERROR
        if request.command in (QUERY, EXECUTE, BULK_EXECUTE):
            return (yield from self._read_results(stream, request, packet))
        if request.command in (FETCH, FIELD_LIST):
            return (yield from self._read_rows(stream, packet))
        if request.command == PREPARE:
            yield from self._read_prepared(stream, request.statement, packet)
        elif packet.startswith(OK):
            self._on_ok(packet)
        return Outcome.OK

    def _read_prepared(self, stream: Stream, statement: sql.Statement, packet: bytes) -> Reading[None]:
        """Remember the ID that the server gave a statement, and skip the definitions that follow."""
        statement_id = packet[1:5]
        columns = _integer(packet[5:7])
        parameters = _integer(packet[7:9])
        self._prepared[statement_id] = statement
        check_bound(self._prepared, "prepared statements")
        if parameters:
            yield from self._read_definitions(stream, parameters)
        if columns:
            yield from self._read_definitions(stream, columns)

    def _read_results(self, stream: Stream, request: Request, packet: bytes) -> Reading[Outcome]:
        is_empty = True
        while True:
            outcome = yield from self._read_result(stream, request, packet)
            if outcome is Outcome.ERROR:
                return outcome
            is_empty &= outcome is Outcome.EMPTY
            if not self._status & MORE_RESULTS:
                return Outcome.EMPTY if is_empty else Outcome.OK
            packet = yield from _read_reply(stream)

    def _read_result(self, stream: Stream, request: Request, packet: bytes) -> Reading[Outcome]:
        if packet.startswith(LOCAL_FILE):
            raise Unreadable("LOAD DATA LOCAL")
        if packet.startswith(ERROR):
            return Outcome.ERROR
        if packet.startswith(OK):
            changed_rows = self._on_ok(packet)
            counts_rows = request.meaning.label.startswith(("INSERT", "UPDATE", "DELETE"))
            return Outcome.EMPTY if counts_rows and not changed_rows else Outcome.OK
        columns, rest = _split_length(packet)
        is_cached = self._capabilities & CACHE_METADATA and rest == b"\0"
        self._status &= ~CURSOR_EXISTS
        yield from self._read_definitions(stream, 0 if is_cached else columns)
        if self._status & CURSOR_EXISTS:  # The client will FETCH the rows.
            return Outcome.OK
        packet = yield from _read_reply(stream)
        return (yield from self._read_rows(stream, packet))

    def _read_definitions(self, stream: Stream, count: int) -> Reading[None]:
        for _ in range(count):
            yield from _read_reply(stream)
        if not self._capabilities & DEPRECATE_EOF:
            self._on_eof((yield from _read_reply(stream)))

    def _read_rows(self, stream: Stream, packet: bytes) -> Reading[Outcome]:
        outcome = Outcome.EMPTY
        # A row begins like EOF if its first value has 16 MiB or more.
        while not packet.startswith(EOF) or len(packet) == MAX_KEPT_BYTES:
            if packet.startswith(ERROR):
                return Outcome.ERROR
            outcome = Outcome.OK
            packet = yield from _read_reply(stream)
        self._on_eof(packet)
        return outcome

    def _on_eof(self, packet: bytes) -> None:
        if self._capabilities & DEPRECATE_EOF:
            self._on_ok(packet)
        else:
            self._status = _integer(packet[3:5])

    def _on_ok(self, packet: bytes) -> int:
        """Note the status, and return the number of changed rows."""
        changed_rows, rest = _split_length(packet[1:])
        _insert_id, rest = _split_length(rest)
        self._status = _integer(rest[:2])
        return changed_rows


def _read_packet(stream: Stream) -> Reading[tuple[int, bytes]]:
    """Return the sequence number and the payload."""
    header = yield from stream.read(4)
    size = _integer(header[:3])
    payload = yield from stream.read(size)
    while size == CONTINUED:
        size = _integer((yield from stream.read(4))[:3])
        yield from stream.read(size)
    return header[3], payload


def _read_reply(stream: Stream) -> Reading[bytes]:
    """Return the next payload that is no progress report."""
    while True:
        _, payload = yield from _read_packet(stream)
        if not payload.startswith(PROGRESS):
            return payload


def _server_capabilities(greeting: bytes) -> int:
    """Join the three fields over which the initial handshake spreads the 64 bits."""
    _version, _, fields = greeting.partition(b"\0")
    lower = fields[13:15]
    upper = fields[18:20]
    mariadb_only = fields[27:31]
    return _integer(lower + upper + mariadb_only)


def _client_capabilities(login: bytes) -> int:
    """Join the two fields over which the handshake response spreads the 64 bits."""
    standard = login[:4]
    mariadb_only = login[28:32]
    return _integer(standard + mariadb_only)


def _split_length(data: bytes) -> tuple[int, bytes]:
    """Return a length-encoded integer, and the bytes after it."""
    if size := {0xFC: 2, 0xFD: 3, 0xFE: 8}.get(data[0]):
        return _integer(data[1 : 1 + size]), data[1 + size :]
    return data[0], data[1:]


def _integer(data: bytes) -> int:
    return int.from_bytes(data, "little")
