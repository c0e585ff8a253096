"""Labels for the protocol of MariaDB and MySQL: https://mariadb.com/kb/en/clientserver-protocol/.

The client sends one command per packet. The server answers with OK, with an error, or with a result set:

    number of columns | a definition per column | EOF | a packet per row | EOF

A packet does not say what it is. That follows from the command that it answers, and from the *capabilities* on which
both sides agreed at the login. So the parser follows every answer to its end. All results of a command are one message.

A *label*, such as `INSERT orders`, is the name by which a fault can aim at a command or its answer. `sql.py` derives it
from the SQL. An EXECUTE has only the ID of a prepared statement, so the parser remembers the SQL of each PREPARE.
"""

from collections import deque
from typing import NamedTuple

from chaosctl.traffic import sql
from chaosctl.traffic.labels import AnswerKind, Meaning
from chaosctl.traffic.stream import MAX_KEPT_BYTES, ByteStream, Parsing, Unreadable, check_table_size
from chaosctl.traffic.transactions import TransactionTracker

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
OK_PACKET = b"\x00"
LOCAL_FILE_PACKET = b"\xfb"
EOF_PACKET = b"\xfe"
ERROR_PACKET = b"\xff"
PROGRESS_PACKET = b"\xff\xff\xff"

STATEMENT_ID_BYTES = 4

LAST_PREPARED_ID = b"\xff\xff\xff\xff"
"""In place of a statement's ID, so that a client can execute it before it knows the ID."""

MAX_PAYLOAD_BYTES = 0xFFFFFF
"""The payload of a packet of this size goes on in the next packet."""

PACKET_HEADER_BYTES = 4
"""Three bytes for the size of the payload, and one for the sequence number."""

INTEGER_BYTES_BY_MARKER = {0xFC: 2, 0xFD: 3, 0xFE: 8}
"""A length-encoded integer is one byte, or one of these markers and then so many bytes."""


class Request(NamedTuple):
    """A command that awaits an answer. Only PREPARE has a `statement`."""

    command: int
    meaning: Meaning = Meaning()
    statement: sql.Statement = sql.UNKNOWN_STATEMENT


class MariaDbParser:
    """The parser of one connection."""

    def __init__(self) -> None:
        self._capabilities = 0
        self._status = AUTOCOMMIT
        self._transactions = TransactionTracker()
        self._prepared: dict[bytes, sql.Statement] = {}
        self._unanswered: deque[Request] = deque()

    def read_client(self, stream: ByteStream) -> Parsing[None]:
        _, login = yield from _read_packet(stream)
        # The server's greeting came first, with what it offers. Only what both sides support is in force.
        self._capabilities &= _client_capabilities(login)
        if self._capabilities & SSL:
            raise Unreadable("TLS")
        if self._capabilities & (COMPRESS | ZSTD):
            raise Unreadable("compression")
        stream.end_message()

        while True:
            sequence, payload = yield from _read_packet(stream)
            if sequence != 0:  # Every command starts at 0, so this is a later step of the login.
                stream.end_message()
                continue
            command, body = payload[0], payload[1:]
            if command != LONG_DATA:  # That belongs to the EXECUTE that follows.
                stream.end_message(self._on_command(command, body))

    def read_server(self, stream: ByteStream) -> Parsing[None]:
        greeting = yield from _read_server_packet(stream)
        self._capabilities = _server_capabilities(greeting)
        self._unanswered.append(Request(CHANGE_USER))  # The first login is answered like a later one.
        while True:
            first_packet = yield from _read_server_packet(stream)
            if not self._unanswered:  # The server says why it closes the connection.
                continue
            outcome = yield from self._read_answer(stream, self._unanswered[0], first_packet)
            stream.end_message(self._unanswered.popleft().meaning.answer(outcome))
            # Correct the tracker with the server's status. An error has none, and if the client has sent further
            # commands, the status is already out of date.
            if not self._unanswered and outcome is not AnswerKind.ERROR:
                self._transactions.autocommit = bool(self._status & AUTOCOMMIT)
                self._transactions.set_status(is_open=bool(self._status & IN_TRANSACTION))

    def _on_command(self, command: int, body: bytes) -> Meaning:
        """Return the meaning of a command, and remember the command if the server will answer it."""
        request = Request(command)
        if command == QUERY:
            # With this capability, a query begins with the number of its attributes. We cannot skip any to find the
            # SQL.
            if self._capabilities & QUERY_ATTRIBUTES and body[0]:
                raise Unreadable("query attributes")
            request = Request(command, self._transactions.execute(sql.scan(body, sql.MARIADB)))
        elif command == PREPARE:
            request = Request(command, statement=sql.scan(body, sql.MARIADB)[0])
            self._prepared[LAST_PREPARED_ID] = request.statement
        elif command in (EXECUTE, BULK_EXECUTE):
            statement = self._prepared.get(body[:STATEMENT_ID_BYTES], sql.UNKNOWN_STATEMENT)
            request = Request(command, self._transactions.execute([statement]))
        elif command == FETCH:
            request = Request(command, self._transactions.execute([sql.Statement("FETCH")]))
        elif command == CLOSE:
            self._prepared.pop(body[:STATEMENT_ID_BYTES], None)
        elif command in (BINLOG_DUMP, BINLOG_DUMP_GTID):
            raise Unreadable("replication")

        if command not in (CLOSE, QUIT):  # These get no answer.
            self._unanswered.append(request)
            check_table_size(self._unanswered, "unanswered requests")
        return request.meaning

    # Answers. In each method, `packet` is the first one, which has already been read.

    def _read_answer(self, stream: ByteStream, request: Request, packet: bytes) -> Parsing[AnswerKind]:
        """Read the rest of an answer, and return its outcome."""
        # A login can take several rounds.
        while request.command == CHANGE_USER and not packet.startswith((OK_PACKET, ERROR_PACKET)):
            packet = yield from _read_server_packet(stream)
        if packet.startswith(ERROR_PACKET):
            return AnswerKind.ERROR
        if request.command in (QUERY, EXECUTE, BULK_EXECUTE):
            return (yield from self._read_results(stream, request, packet))
        if request.command in (FETCH, FIELD_LIST):
            return (yield from self._read_rows(stream, packet))
        if request.command == PREPARE:
            yield from self._read_prepared(stream, request.statement, packet)
        elif packet.startswith(OK_PACKET):
            self._on_ok(packet)
        return AnswerKind.OK

    def _read_prepared(self, stream: ByteStream, statement: sql.Statement, packet: bytes) -> Parsing[None]:
        """Remember the ID that the server gave a statement, and skip the definitions that follow."""
        statement_id = packet[1:5]
        columns = _little_endian(packet[5:7])
        parameters = _little_endian(packet[7:9])
        self._prepared[statement_id] = statement
        check_table_size(self._prepared, "prepared statements")
        if parameters:
            yield from self._read_definitions(stream, parameters)
        if columns:
            yield from self._read_definitions(stream, columns)

    def _read_results(self, stream: ByteStream, request: Request, packet: bytes) -> Parsing[AnswerKind]:
        """Read one result for each statement of a request. The answer is empty only if all of them are."""
        is_empty = True
        while True:
            outcome = yield from self._read_result(stream, request, packet)
            if outcome is AnswerKind.ERROR:
                return outcome
            is_empty &= outcome is AnswerKind.EMPTY
            if not self._status & MORE_RESULTS:
                return AnswerKind.EMPTY if is_empty else AnswerKind.OK
            packet = yield from _read_server_packet(stream)

    def _read_result(self, stream: ByteStream, request: Request, packet: bytes) -> Parsing[AnswerKind]:
        """Read the result of one statement: an error, an OK with the number of changed rows, or a result set."""
        if packet.startswith(LOCAL_FILE_PACKET):
            raise Unreadable("LOAD DATA LOCAL")
        if packet.startswith(ERROR_PACKET):
            return AnswerKind.ERROR
        if packet.startswith(OK_PACKET):
            changed_rows = self._on_ok(packet)
            counts_rows = request.meaning.label.startswith(("INSERT", "UPDATE", "DELETE"))
            return AnswerKind.EMPTY if counts_rows and not changed_rows else AnswerKind.OK

        columns, rest = _split_integer(packet)
        # The server may leave out the column definitions if the client has them already. A zero byte says so.
        is_cached = self._capabilities & CACHE_METADATA and rest == b"\0"
        # Clear the flag of an earlier command. The EOF after the definitions sets it again if this one opens a cursor.
        self._status &= ~CURSOR_EXISTS
        yield from self._read_definitions(stream, 0 if is_cached else columns)
        if self._status & CURSOR_EXISTS:  # The client will FETCH the rows.
            return AnswerKind.OK
        packet = yield from _read_server_packet(stream)
        return (yield from self._read_rows(stream, packet))

    def _read_definitions(self, stream: ByteStream, count: int) -> Parsing[None]:
        """Skip `count` definitions of columns or parameters, and read the EOF after them if the server sends one."""
        for _ in range(count):
            yield from _read_server_packet(stream)
        if not self._capabilities & DEPRECATE_EOF:
            eof = yield from _read_server_packet(stream)
            self._on_eof(eof)

    def _read_rows(self, stream: ByteStream, packet: bytes) -> Parsing[AnswerKind]:
        """Skip the rows of a result set up to its EOF, and return whether there were any, or an error."""
        outcome = AnswerKind.EMPTY
        # A row whose first value has 16 MiB or more begins with the same byte as EOF. The size tells them apart: a real
        # EOF is short, and such a row is so long that the stream has cut it to MAX_KEPT_BYTES.
        while not packet.startswith(EOF_PACKET) or len(packet) == MAX_KEPT_BYTES:
            if packet.startswith(ERROR_PACKET):
                return AnswerKind.ERROR
            outcome = AnswerKind.OK
            packet = yield from _read_server_packet(stream)
        self._on_eof(packet)
        return outcome

    def _on_eof(self, packet: bytes) -> None:
        if self._capabilities & DEPRECATE_EOF:
            self._on_ok(packet)
        else:
            self._status = _little_endian(packet[3:5])  # After the marker and the number of warnings.

    def _on_ok(self, packet: bytes) -> int:
        """Note the status, and return the number of changed rows."""
        changed_rows, rest = _split_integer(packet[1:])
        _insert_id, rest = _split_integer(rest)
        self._status = _little_endian(rest[:2])
        return changed_rows


def _read_packet(stream: ByteStream) -> Parsing[tuple[int, bytes]]:
    """Return the sequence number and the payload."""
    header = yield from stream.read(PACKET_HEADER_BYTES)
    size, sequence = _little_endian(header[:3]), header[3]
    payload = yield from stream.read(size)
    while size == MAX_PAYLOAD_BYTES:  # Labels come from the start, so the continuations are skipped.
        header = yield from stream.read(PACKET_HEADER_BYTES)
        size = _little_endian(header[:3])
        yield from stream.read(size)
    return sequence, payload


def _read_server_packet(stream: ByteStream) -> Parsing[bytes]:
    """Return the next payload that is no progress report."""
    while True:
        _, payload = yield from _read_packet(stream)
        if not payload.startswith(PROGRESS_PACKET):
            return payload


def _server_capabilities(greeting: bytes) -> int:
    """Join the three fields over which the initial handshake spreads the 64 bits."""
    _version, _, fields = greeting.partition(b"\0")
    lower = fields[13:15]
    upper = fields[18:20]
    mariadb_only = fields[27:31]
    return _little_endian(lower + upper + mariadb_only)


def _client_capabilities(login: bytes) -> int:
    """Join the two fields over which the handshake response spreads the 64 bits."""
    standard = login[:4]
    mariadb_only = login[28:32]
    return _little_endian(standard + mariadb_only)


def _split_integer(data: bytes) -> tuple[int, bytes]:
    """Return a length-encoded integer, and the bytes after it."""
    size = INTEGER_BYTES_BY_MARKER.get(data[0])
    if size is None:
        return data[0], data[1:]
    return _little_endian(data[1 : 1 + size]), data[1 + size :]


def _little_endian(data: bytes) -> int:
    return int.from_bytes(data, "little")
