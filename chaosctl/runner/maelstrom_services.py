"""Maelstrom's built-in services lin-kv, seq-kv, lww-kv and lin-tso, which any node may call.

They live in the runner, never crash and never lose data. Their messages cross the network, so message faults apply.
Unlike in Maelstrom, a partition can isolate a service, but only if it names the service.

As in Maelstrom, a missing field means null, because many JSON libraries omit nulls. Error texts are Maelstrom's too,
because some programs match on them.
"""

from collections import deque
from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple, Protocol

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
    """A sequentially consistent key-value store: reads may be stale, but never go back in time for one client.

    Each change creates a new state of the whole store. States are numbered from 0, the empty one.
    """

    def __init__(self, random: Callable[[], Random]) -> None:
        self._random = random
        self._newest = 0
        self._versions: dict[bytes, deque[_Version]] = {}  # By key, oldest first.
        self._seen: dict[str, int] = {}  # The last state that each client saw.

    def answer(self, src: str, body: Body) -> Body:
        """Read any state since the last one that `src` saw. Changes always apply to the newest state."""
        lowest = max(self._seen.get(src, 0), self._newest - KEPT_STATES + 1, 0)
        random = self._random()
        state = lowest if random.random() < OLDEST_SHARE else random.randint(lowest, self._newest)

        key = _key(body)
        reply, change = _apply(body, self._value_at(key, state))
        if change is not _Absent:  # Try again on the newest state, where a cas may fail.
            reply, change = _apply(body, self._value_at(key, self._newest))
            if change is not _Absent:
                self._add_state(key, change)
            state = self._newest
        self._seen[src] = state
        return reply

    def _value_at(self, key: bytes, state: int) -> object:
        for version in reversed(self._versions.get(key, ())):
            if version.time <= state:
                return version.value
        return _Absent

    def _add_state(self, key: bytes, value: object) -> None:
        self._newest += 1
        versions = self._versions.setdefault(key, deque())
        versions.append(_Version(self._newest, value))
        # A version is needed until its successor is older than all states that can be read.
        while len(versions) > 1 and versions[1].time <= self._newest - KEPT_STATES:
            versions.popleft()


class LwwKv:
    """A replicated last-write-wins store, ordered by Lamport clocks."""

    def __init__(self, random: Callable[[], Random]) -> None:
        self._random = random
        self._clocks = [0] * REPLICAS
        self._replicas: list[dict[bytes, _Version]] = [{} for _ in range(REPLICAS)]

    def answer(self, src: str, body: Body) -> Body:  # noqa: ARG002 - the sender makes no difference.
        """Merge one random replica into another, then apply the request to a random replica."""
        source, target = self._random().sample(range(REPLICAS), 2)
        self._merge(source, target)

        chosen = self._random().randrange(REPLICAS)
        replica = self._replicas[chosen]
        key = _key(body)
        current = replica[key].value if key in replica else _Absent
        reply, change = _apply(body, current, may_create=False)
        if change is not _Absent:
            self._clocks[chosen] += 1
            replica[key] = _Version(self._clocks[chosen], change)
        return reply

    def _merge(self, source: int, target: int) -> None:
        """Copy each version of the source, unless the target has a newer one."""
        replica = self._replicas[target]
        for key, version in self._replicas[source].items():
            if key not in replica or replica[key].time <= version.time:
                replica[key] = version
        self._clocks[target] = max(self._clocks[target], self._clocks[source])


class LinTso:
    """A linearizable timestamp oracle that counts from 0."""

    def __init__(self) -> None:
        self._next = 0

    def answer(self, src: str, body: Body) -> Body:  # noqa: ARG002 - the sender makes no difference.
        if body.get("type") != "ts":
            return _not_supported(body)
        self._next += 1
        return {"type": "ts_ok", "ts": self._next - 1}


class _Version(NamedTuple):
    """A value and when it was written: the number of a state in seq-kv, and a Lamport time in lww-kv."""

    time: int
    value: object


class _Absent:
    """Sentinel for no value. None would not do, because null is a valid value."""


def _key(body: Body) -> bytes:
    return msgspec.json.encode(body.get("key"), order="deterministic")


def _apply(body: Body, value: Any, *, may_create: bool = True) -> tuple[Body, Any]:
    """Apply a request to a key's value. Return the reply, and the new value or `_Absent` if it is unchanged."""
    match body.get("type"):
        case "read" if value is _Absent:
            return _missing(), _Absent
        case "read":
            return {"type": "read_ok", "value": value}, _Absent
        case "write":
            return {"type": "write_ok"}, body.get("value")
        case "cas":
            return _cas(body, value, may_create=may_create)
        case _:
            return _not_supported(body), _Absent


def _cas(body: Body, value: Any, *, may_create: bool) -> tuple[Body, Any]:
    expected = body.get("from")
    new = body.get("to")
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
