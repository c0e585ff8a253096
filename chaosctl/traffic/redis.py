"""Redis's protocols RESP2 and RESP3: https://redis.io/docs/latest/develop/reference/protocol-spec/.

Everything from MULTI to EXEC is one message, because nothing happens before the EXEC. A script is named after its
SHA-1, so it keeps its label when a client changes from EVAL to EVALSHA.
"""

import hashlib
import re
from collections import deque
from itertools import count
from typing import NamedTuple

from chaosctl.traffic.labels import Meaning, Outcome, Summary, mask
from chaosctl.traffic.stream import Reading, Stream, Unreadable, check_bound

MAX_WORDS = 16
"""Enough to reach the key of any command."""

_COMMAND = re.compile(r"[A-Z][A-Z._]{1,30}")
_HOUSEKEEPING = re.compile(r"HELLO|AUTH|CLIENT|SELECT|PING|ECHO|INFO|COMMAND|CONFIG|ACL|SCRIPT|FUNCTION|QUIT|RESET")
_SUBSCRIPTION = re.compile(r"[PS]?(UN)?SUBSCRIBE")
_READ = re.compile(
    r"(H|M|HM|JSON\.)?GET(ALL|BIT|RANGE)?|H?EXISTS|H?P?TTL|TYPE|TIME|H?KEYS|HVALS|DBSIZE|(UN)?WATCH|WAIT|.?SCAN|.*LEN"
    r"|.*CARD|.*COUNT|[LXZ](REV)?RANGE(BY.*)?|LINDEX|LPOS|.*MEMBERS?|ZM?SCORE|Z(REV)?RANK|[SZ](DIFF|INTER|UNION)"
    r"|XREAD|XINFO|XPENDING|PUBSUB|.*_RO"
)
"""Any other command may write."""


class Value(NamedTuple):
    """A command or a reply: its type byte, and its first strings and numbers at any depth, without nulls."""

    kind: bytes
    words: list[bytes]

    @property
    def verb(self) -> str:
        return self.words[0].upper().decode("ascii", errors="replace") if self.words else ""


class Redis:
    """The parser of one connection."""

    def __init__(self) -> None:
        self._exchanges = count(1)
        self._unanswered: deque[Meaning] = deque()
        self._queued: Summary | None = None  # The commands since MULTI.
        self._has_queued_write = False
        self._has_asked_to_subscribe = False
        self._is_subscribed = False

    def read_client(self, stream: Stream) -> Reading[None]:
        while True:
            if (yield from stream.peek()) == b"*":
                command = yield from _read_value(stream)
            else:  # An inline command.
                command = Value(b"*", (yield from stream.read_line()).split())
            meaning = None
            if _SUBSCRIPTION.fullmatch(command.verb):  # It gets a push per channel in place of a reply.
                self._has_asked_to_subscribe = True
            elif command.words:
                meaning = self._on_command(command.verb, command.words[1:])
                self._unanswered.append(meaning)
                check_bound(self._unanswered, "unanswered requests")
            if self._queued is None:
                stream.end_message(meaning)

    def read_server(self, stream: Stream) -> Reading[None]:
        while True:
            reply = yield from _read_value(stream)
            stream.end_message(self._on_reply(reply))

    def _on_command(self, verb: str, arguments: list[bytes]) -> Meaning:
        if not _COMMAND.fullmatch(verb):
            raise Unreadable("unknown protocol")
        if verb in ("MONITOR", "SYNC", "PSYNC") or (verb == "CLIENT" and arguments[0].upper() == b"REPLY"):
            raise Unreadable("a mode without one reply per command")
        if verb == "MULTI":
            self._queued = Summary()
            self._has_queued_write = False
        elif verb in ("EXEC", "DISCARD"):
            queued = self._queued or Summary()
            self._queued = None
            commits = verb == "EXEC" and self._has_queued_write
            return Meaning(queued.after(verb), next(self._exchanges), commits)
        elif not _HOUSEKEEPING.fullmatch(verb):
            label = _label(verb, arguments)
            may_write = not _READ.fullmatch(verb)
            if self._queued is None:
                return Meaning(label, next(self._exchanges), may_write)
            self._queued.add(label)
            self._has_queued_write |= may_write
        return Meaning()

    def _on_reply(self, reply: Value) -> Meaning | None:
        # RESP2 has no type for pushes. They are arrays, but a subscriber can ask for no array that looks like one.
        is_array = reply.kind == b"*"
        if is_array and self._has_asked_to_subscribe and _SUBSCRIPTION.fullmatch(reply.verb):
            self._is_subscribed = reply.words[-1] != b"0"
            return None
        if reply.kind == b">" or (is_array and self._is_subscribed and reply.verb != "PONG"):
            is_message = reply.verb.endswith("MESSAGE")
            return Meaning(f"message {mask(reply.words[1])}", next(self._exchanges)) if is_message else None
        if not self._unanswered:
            return None
        request = self._unanswered.popleft()
        return request.answer(_outcome(request, reply))


def _outcome(request: Meaning, reply: Value) -> Outcome:
    if reply.kind in b"-!":  # Simple error, bulk error.
        return Outcome.ERROR
    # A Lua array cannot hold nil, so the scripts of job queues say "nothing" with zeros.
    is_script_array = reply.kind == b"*" and request.label.startswith("script")
    if is_script_array and set(reply.words) == {b"0"}:
        return Outcome.EMPTY
    return Outcome.OK if reply.words else Outcome.EMPTY


def _label(verb: str, arguments: list[bytes]) -> str:
    """Return the verb and the masked first key of a command, such as `GET user:*`."""
    keys = arguments[:1]
    if verb.startswith(("EVAL", "FCALL")):
        script, key_count, *rest = arguments
        verb = f"script {_script_name(verb, script)}"
        keys = rest[:1] if int(key_count) else []
    elif verb in ("BLPOP", "BRPOP", "BZPOPMIN", "BZPOPMAX"):
        keys = sorted(arguments[:-1])  # Workers rotate their queues, to be fair to each.
    elif verb in ("LMPOP", "ZMPOP", "XGROUP", "XINFO"):
        keys = arguments[1:]
    elif verb in ("BLMPOP", "BZMPOP"):
        keys = arguments[2:]
    elif verb in ("XREAD", "XREADGROUP"):
        streams_index = [word.upper() for word in arguments].index(b"STREAMS")
        keys = arguments[streams_index + 1 :]
    return f"{verb} {mask(keys[0])}" if keys else verb


def _script_name(verb: str, script: bytes) -> str:
    if verb.startswith("FCALL"):
        return mask(script)
    if verb.startswith("EVALSHA"):
        return f"{int(script[:6], 16):06x}"
    return hashlib.sha1(script, usedforsecurity=False).hexdigest()[:6]


def _read_value(stream: Stream) -> Reading[Value]:
    value = Value((yield from stream.peek()), [])
    missing = 1  # A count in place of recursion: nesting has no limit.
    while missing:
        missing -= 1
        line = yield from stream.read_line()
        kind = line[:1]
        text = line[1:-2]
        if kind in b"*~>":  # Array, set, push.
            missing += max(int(text), 0)
        elif kind == b"%":  # Map.
            missing += 2 * max(int(text), 0)
        elif kind in b"$=!":  # Strings with a length, which is -1 for null.
            if text != b"-1":
                value.words.append((yield from stream.read(int(text))))
                yield from stream.read(2)
        elif kind in b"+-:,#(":  # Strings and numbers of one line.
            value.words.append(text)
        elif kind != b"_":  # Null.
            raise Unreadable("unknown protocol")
        del value.words[MAX_WORDS:]
    return value
