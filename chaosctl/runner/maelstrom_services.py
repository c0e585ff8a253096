"""Maelstrom's built-in services lin-kv, seq-kv, lww-kv and lin-tso, which any node may call.

They live in the runner, never crash and never lose data. Their messages cross the network, so message faults apply.
Unlike in Maelstrom, a partition can isolate a service, but only if it names the service.

As in Maelstrom, a missing field means null, because many JSON libraries omit nulls. Error texts are Maelstrom's too,
because some programs match on them.
"""

from collections import deque
from collections.abc import Callable
from random import Random
from typing import Any, Protocol

import msgspec

from chaosctl.node.messages import ErrorCode

OLDEST_SHARE = 0.5
"""Share of seq-kv reads that return the oldest allowed state. Frequent readers would otherwise rarely be stale."""

KEPT_STATES = 32
"""Number of recent states that a seq-kv read may observe, as in Maelstrom."""

REPLICAS = 2
"""Replicas of lww-kv, as in Maelstrom."""

Body = dict[str, Any]


class Service(Protocol):
    """Answers requests synchronously, one at a time."""

    def answer(self, src: str, body: Body) -> Body:
        """Return the answer, without in_reply_to."""


def services(random: Callable[[], Random]) -> dict[str, Service]:
    """Return new services by node id. `random` returns their seeded generator."""
    return {"lin-kv": LinKv(), "seq-kv": SeqKv(random), "lww-kv": LwwKv(random), "lin-tso": LinTso()}


class LinKv:
    """A linearizable key-value store."""

    def __init__(self) -> None:
        self.values: dict[bytes, Any] = {}

    def answer(self, src: str, body: Body) -> Body:  # noqa: ARG002 - the sender makes no difference.
        reply, change = _apply(body, self.values.get(_key(body), _Absent))
        if change is not _Absent:
            self.values[_key(body)] = change
        return reply


class SeqKv:
    """A sequentially consistent key-value store: reads may be stale, but never go back in time for one client."""

    def __init__(self, random: Callable[[], Random]) -> None:
        self._random = random
        self._newest = 0
        self._values: dict[bytes, deque[tuple[int, Any]]] = {}
        self._seen: dict[str, int] = {}

    def answer(self, src: str, body: Body) -> Body:
        """Read any state since the last one that `src` saw. Changes always apply to the newest state."""
        lowest = max(self._seen.get(src, 0), self._newest - KEPT_STATES + 1, 0)
        random = self._random()
        state = lowest if random.random() < OLDEST_SHARE else random.randint(lowest, self._newest)
        reply, change = _apply(body, self._at(_key(body), state))
        if change is not _Absent:  # Try again on the newest state, where a cas may fail.
            reply, change = _apply(body, self._at(_key(body), self._newest))
            state = self._newest
        if change is not _Absent:
            self._newest = state = self._newest + 1
            self._put(_key(body), change)
        self._seen[src] = state
        return reply

    def _at(self, key: bytes, state: int) -> Any:
        values = [value for since, value in self._values.get(key, ()) if since <= state]
        return values[-1] if values else _Absent

    def _put(self, key: bytes, value: Any) -> None:
        history = self._values.setdefault(key, deque())
        history.append((self._newest, value))
        while len(history) > 1 and history[1][0] <= self._newest - KEPT_STATES:  # The first one is too old to be read.
            history.popleft()


class LwwKv:
    """A replicated last-write-wins store, ordered by Lamport clocks."""

    def __init__(self, random: Callable[[], Random]) -> None:
        self._random = random
        self._clocks = [0] * REPLICAS
        self._replicas: list[dict[bytes, tuple[int, Any]]] = [{} for _ in range(REPLICAS)]

    def answer(self, src: str, body: Body) -> Body:  # noqa: ARG002 - the sender makes no difference.
        """Merge one random replica into another, then apply the request to a random replica."""
        source, target = self._random().sample(range(REPLICAS), 2)
        for key, (time, value) in self._replicas[source].items():
            if key not in self._replicas[target] or self._replicas[target][key][0] <= time:
                self._replicas[target][key] = (time, value)
        self._clocks[target] = max(self._clocks[target], self._clocks[source])
        chosen = self._random().randrange(REPLICAS)
        replica, key = self._replicas[chosen], _key(body)
        reply, change = _apply(body, replica[key][1] if key in replica else _Absent, may_create=False)
        if change is not _Absent:
            self._clocks[chosen] += 1
            replica[key] = (self._clocks[chosen], change)
        return reply


class LinTso:
    """A linearizable timestamp oracle that counts from 0."""

    def __init__(self) -> None:
        self._next = 0

    def answer(self, src: str, body: Body) -> Body:  # noqa: ARG002 - the sender makes no difference.
        if body.get("type") != "ts":
            return _not_supported(body)
        self._next += 1
        return {"type": "ts_ok", "ts": self._next - 1}


class _Absent:
    """Sentinel for no value. None would not do, because null is a valid value."""


def _key(body: Body) -> bytes:
    return msgspec.json.encode(body.get("key"), order="deterministic")


def _apply(body: Body, value: Any, *, may_create: bool = True) -> tuple[Body, Any]:
    """Apply a request to a key's value. Return the reply, and the new value or `_Absent` if it is unchanged."""
    match body.get("type"):
        case "read":
            return (_missing() if value is _Absent else {"type": "read_ok", "value": value}), _Absent
        case "write":
            return {"type": "write_ok"}, body.get("value")
        case "cas":
            return _cas(body, value, may_create=may_create)
        case _:
            return _not_supported(body), _Absent


def _cas(body: Body, value: Any, *, may_create: bool) -> tuple[Body, Any]:
    expected, new = body.get("from"), body.get("to")
    if value is _Absent:
        if may_create and body.get("create_if_not_exists"):
            return {"type": "cas_ok"}, new
        return _missing(), _Absent
    if not _are_equal(value, expected):
        return _error(ErrorCode.PRECONDITION_FAILED, f"current value {value!r} is not {expected!r}"), _Absent
    return {"type": "cas_ok"}, new


def _are_equal(left: Any, right: Any) -> bool:
    """Compare as JSON, in which 1 and true differ."""
    return msgspec.json.encode(left, order="deterministic") == msgspec.json.encode(right, order="deterministic")


def _missing() -> Body:
    return _error(ErrorCode.KEY_DOES_NOT_EXIST, "key does not exist")


def _not_supported(body: Body) -> Body:
    return _error(ErrorCode.NOT_SUPPORTED, f"this service does not know {body.get('type')!r}")


def _error(code: ErrorCode, text: str) -> Body:
    return {"type": "error", "code": int(code), "text": text}
