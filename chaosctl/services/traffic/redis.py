"""Labels for Redis's protocols RESP2 and RESP3: https://redis.io/docs/latest/develop/reference/protocol-spec/.

A command's label is its verb and its first key, with `*` for the parts that vary: `BRPOP jobs` or `SET order:*`.
Replies come in the order of the commands, except for *pushes*, which the server sends unasked to a subscriber.

Everything from MULTI to EXEC is one message, because nothing happens before the EXEC. A script is named after its
SHA-1, so it keeps its label when a client changes from EVAL to EVALSHA.
"""

from __future__ import annotations

import hashlib
import re
from collections import deque
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

from chaosctl.services.traffic.labels import AnswerKind, LabelList, Meaning, mask_name
from chaosctl.services.traffic.stream import ByteStream, Parsing, Unreadable, check_table_size

_SUBSCRIPTION = Meaning()
"""Marks an unanswered SUBSCRIBE or the like. It gets a confirmation per channel, and only the first answers it."""


class RedisParser:
    """The parser of one connection."""

    def __init__(self) -> None:
        self.database = 0
        """The number that the client has selected."""
        self._exchanges = count(1)
        self._unanswered: deque[Meaning] = deque()
        self._transaction: _Transaction | None = None
        self._has_asked_to_subscribe = False
        self._is_subscribed = False

    def read_client(self, stream: ByteStream) -> Parsing[None]:
        while True:
            command = yield from _read_command(stream)
            meaning = None
            if command.words:
                meaning = self._on_command(command.verb, command.words[1:])
                self._unanswered.append(meaning)
                check_table_size(self._unanswered, "unanswered requests")
            if self._transaction is None:
                stream.end_message(meaning)

    def read_server(self, stream: ByteStream) -> Parsing[None]:
        while True:
            reply = yield from _read_value(stream)
            stream.end_message(self._on_reply(reply))

    def _on_command(self, verb: str, arguments: list[bytes]) -> Meaning:
        """Return the meaning of a command. Inside a transaction it has no label, and only adds to that of the EXEC."""
        if not _VALID_COMMAND.fullmatch(verb):
            raise Unreadable("unknown protocol")
        if verb in ("MONITOR", "SYNC", "PSYNC") or (verb == "CLIENT" and arguments[0].upper() == b"REPLY"):
            raise Unreadable("a mode without one reply per command")

        if _SUBSCRIPTION_COMMAND.fullmatch(verb):
            self._has_asked_to_subscribe = True
            return _SUBSCRIPTION
        if verb == "SELECT":
            self.database = int(arguments[0])
        if verb == "MULTI":
            self._transaction = _Transaction()
            return Meaning()
        if verb in ("EXEC", "DISCARD"):
            transaction = self._transaction or _Transaction()
            self._transaction = None
            commits = verb == "EXEC" and transaction.may_write
            return Meaning(transaction.labels.label_for(verb), next(self._exchanges), commits)
        if _UNLABELLED_COMMAND.fullmatch(verb):
            return Meaning()

        label = _command_label(verb, arguments)
        may_write = not _READ_ONLY_COMMAND.fullmatch(verb)
        if self._transaction is None:
            return Meaning(label, next(self._exchanges), commits=may_write)
        self._transaction.labels.add(label)
        self._transaction.may_write |= may_write
        return Meaning()

    def _on_reply(self, reply: Value) -> Meaning | None:
        """Return the meaning of a value from the server: an answer, a published message, or None for anything else."""
        # RESP3 marks a push by its type. RESP2 sends it as an ordinary array, such as ["message", "news", "hello"]. But
        # a subscribed RESP2 client may only change its subscriptions or send PING. So while it is subscribed, every
        # array is a confirmation of such a change, a PONG, or a push.
        is_array = reply.type_byte == ARRAY
        may_confirm = self._has_asked_to_subscribe and reply.type_byte in (ARRAY, PUSH)
        if may_confirm and _SUBSCRIPTION_COMMAND.fullmatch(reply.verb):
            self._is_subscribed = is_array and reply.words[-1] != b"0"  # The number of remaining subscriptions.
            if self._unanswered and self._unanswered[0] is _SUBSCRIPTION:
                self._unanswered.popleft()
            return None

        is_push = reply.type_byte == PUSH or (is_array and self._is_subscribed and reply.verb != "PONG")
        if is_push:
            if not reply.verb.endswith("MESSAGE"):
                return None
            channel = reply.words[1]
            return Meaning(f"message {mask_name(channel)}", next(self._exchanges))

        if not self._unanswered:
            return None
        request = self._unanswered.popleft()
        return request.answer(_outcome_of(request, reply))


@dataclass
class _Transaction:
    """The commands since MULTI."""

    labels: LabelList = field(default_factory=LabelList)
    may_write: bool = False


def _outcome_of(request: Meaning, reply: Value) -> AnswerKind:
    if reply.type_byte in ERRORS:
        return AnswerKind.ERROR
    # A Lua array cannot hold nil. So when the script of a job queue finds no job, it returns an array of zeros. That
    # counts as an empty answer, like the null of a BRPOP that found nothing.
    is_script_array = reply.type_byte == ARRAY and request.label.startswith("script")
    if is_script_array and set(reply.words) == {b"0"}:
        return AnswerKind.EMPTY
    return AnswerKind.OK if reply.words else AnswerKind.EMPTY


_VALID_COMMAND = re.compile(r"[A-Z][A-Z._]{1,30}")
_UNLABELLED_COMMAND = re.compile(
    r"HELLO|AUTH|CLIENT|SELECT|PING|ECHO|INFO|COMMAND|CONFIG|ACL|SCRIPT|FUNCTION|QUIT|RESET"
)
_SUBSCRIPTION_COMMAND = re.compile(r"[PS]?(UN)?SUBSCRIBE")
_READ_ONLY_COMMAND = re.compile(
    r"(H|M|HM|JSON\.)?GET(ALL|BIT|RANGE)?|H?EXISTS|H?P?TTL|TYPE|TIME|H?KEYS|HVALS|DBSIZE|(UN)?WATCH|WAIT|.?SCAN|.*LEN"
    r"|.*CARD|.*COUNT|[LXZ](REV)?RANGE(BY.*)?|LINDEX|LPOS|.*MEMBERS?|ZM?SCORE|Z(REV)?RANK|[SZ](DIFF|INTER|UNION)"
    r"|XREAD|XINFO|XPENDING|PUBSUB|.*_RO"
)
"""Any other command may write."""

SCRIPT_HASH_DIGITS = 6


def _command_label(verb: str, arguments: list[bytes]) -> str:
    """Return the verb and the masked first key of a command, such as `GET user:*`."""
    keys = arguments[:1]
    if verb.startswith(("EVAL", "FCALL")):
        script, key_count, *rest = arguments
        verb = f"script {_script_name(verb, script)}"
        keys = rest[:1] if int(key_count) else []
    elif verb in ("BLPOP", "BRPOP", "BZPOPMIN", "BZPOPMAX"):
        # The last argument is the timeout. Workers change the order of their queues to be fair to each, so we sort the
        # keys. Otherwise the same poll would get different labels.
        keys = sorted(arguments[:-1])
    elif verb in ("LMPOP", "ZMPOP", "XGROUP", "XINFO"):
        keys = arguments[1:]  # After the number of keys, or a subcommand.
    elif verb in ("BLMPOP", "BZMPOP"):
        keys = arguments[2:]  # After the timeout and the number of keys.
    elif verb in ("XREAD", "XREADGROUP"):
        streams_index = [word.upper() for word in arguments].index(b"STREAMS")
        keys = arguments[streams_index + 1 :]
    return f"{verb} {mask_name(keys[0])}" if keys else verb


def _script_name(verb: str, script: bytes) -> str:
    if verb.startswith("FCALL"):
        return mask_name(script)
    if verb.startswith("EVALSHA"):
        digits = int(script[:SCRIPT_HASH_DIGITS], 16)  # Raises unless it is a hash, so no other text reaches the label.
        return f"{digits:0{SCRIPT_HASH_DIGITS}x}"
    return hashlib.sha1(script, usedforsecurity=False).hexdigest()[:SCRIPT_HASH_DIGITS]


MAX_WORDS = 16
"""Enough to reach the key of any command."""

# The first byte of a value says its type. Each of these has the bytes of one or more types.
ARRAY = b"*"
PUSH = b">"
MAP = b"%"
NULL = b"_"
SEQUENCES = b"*~>"  # Array, set and push.
SIZED_STRINGS = b"$=!"  # A line with the length, which is -1 for null, and then the bytes.
ONE_LINE_VALUES = b"+-:,#("  # Simple string, error, integer, double, boolean and big number.
ERRORS = b"-!"


class Value(NamedTuple):
    """A command or a reply. `words` are its first strings and numbers at any depth, without nulls."""

    type_byte: bytes
    words: list[bytes]

    @property
    def verb(self) -> str:
        return self.words[0].upper().decode("ascii", errors="replace") if self.words else ""


def _read_command(stream: ByteStream) -> Parsing[Value]:
    """Read an array of strings, or an inline command: a line of words, as typed into telnet."""
    first_byte = yield from stream.peek()
    if first_byte == ARRAY:
        return (yield from _read_value(stream))
    line = yield from stream.read_line()
    return Value(ARRAY, line.split())


def _read_value(stream: ByteStream) -> Parsing[Value]:
    """Read a value with all that is nested in it."""
    outer_type_byte = yield from stream.peek()
    words = []
    # An array adds its items to this count. Recursion would overflow the stack on a deeply nested value.
    unread_values = 1
    while unread_values:
        unread_values -= 1
        line = yield from stream.read_line()
        type_byte = line[:1]
        text = line[1:-2]  # Without the CRLF.
        if type_byte in SEQUENCES:
            unread_values += max(int(text), 0)
        elif type_byte == MAP:
            unread_values += 2 * max(int(text), 0)
        elif type_byte in SIZED_STRINGS:
            if text != b"-1":
                string = yield from stream.read(int(text))
                words.append(string)
                yield from stream.read(2)  # The CRLF.
        elif type_byte in ONE_LINE_VALUES:
            words.append(text)
        elif type_byte != NULL:
            raise Unreadable("unknown protocol")
        del words[MAX_WORDS:]
    return Value(outer_type_byte, words)
