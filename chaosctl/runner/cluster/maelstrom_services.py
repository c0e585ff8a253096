"""Maelstrom's built-in services, which any node may call: three key-value stores and a source of timestamps.

Maelstrom is Jepsen's workbench for distributed systems, and chaosctl runs programs that were written for it. They
address the services as lin-kv, seq-kv, lww-kv and lin-tso. The stores offer read, write and cas (compare and set).

The services live in the runner, never crash and never lose data. Their messages cross the network, so message faults
apply. Unlike in Maelstrom, a partition can isolate a service, but only if it names the service.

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
"""Share of seq-kv reads that return the oldest state that the client may see.

A client never goes back in time. With uniform choices alone, one that reads often would soon see only fresh values.
"""

KEPT_STATES = 32
"""Number of recent states that a seq-kv read may observe, as in Maelstrom."""

REPLICAS = 2
"""Replicas of lww-kv, as in Maelstrom."""

Body = dict[str, Any]
"""The body of a message, as decoded JSON."""

_ABSENT = object()
"""Stands for no value: the key does not exist, or a request writes nothing. None would not do, since null is a value.
"""


class Service(Protocol):
    """Answers requests synchronously, one at a time."""

    def answer(self, src: str, body: Body) -> Body:
        """Return the answer, without in_reply_to."""


def create_services(random: Callable[[], Random]) -> dict[str, Service]:
    """Return new services by node id. `random` returns their seeded generator."""
    return {"lin-kv": LinKv(), "seq-kv": SeqKv(random), "lww-kv": LwwKv(random), "lin-tso": LinTso()}


class LinKv:
    """A linearizable key-value store."""

    def __init__(self) -> None:
        self.values: dict[bytes, Any] = {}

    def answer(self, src: str, body: Body) -> Body:  # noqa: ARG002 - the sender makes no difference.
        reply, new_value = _apply(body, self.values.get(_key_of(body), _ABSENT))
        if new_value is not _ABSENT:
            self.values[_key_of(body)] = new_value
        return reply


class SeqKv:
    """A sequentially consistent key-value store: reads may be stale, but never go back in time for one client.

    Each change creates a new state of the whole store. States are numbered from 0, the empty one.
    """

    def __init__(self, random: Callable[[], Random]) -> None:
        self._random = random
        self._newest_state = 0
        self._versions: dict[bytes, deque[_Version]] = {}  # By key, oldest first.
        self._last_seen_state: dict[str, int] = {}  # The last state that each client saw.

    def answer(self, src: str, body: Body) -> Body:
        """Read any state since the last one that `src` saw. Changes always apply to the newest state."""
        oldest_allowed = max(self._last_seen_state.get(src, 0), self._newest_state - KEPT_STATES + 1, 0)
        random = self._random()
        state = oldest_allowed if random.random() < OLDEST_SHARE else random.randint(oldest_allowed, self._newest_state)

        key = _key_of(body)
        reply, new_value = _apply(body, self._value_at(key, state))
        if new_value is not _ABSENT:
            # The request changes the value, which it may do only in the newest state. So apply it again there. A cas
            # that matched the stale value may now fail.
            reply, new_value = _apply(body, self._value_at(key, self._newest_state))
            if new_value is not _ABSENT:
                self._add_state(key, new_value)
            state = self._newest_state
        self._last_seen_state[src] = state
        return reply

    def _value_at(self, key: bytes, state: int) -> object:
        for version in reversed(self._versions.get(key, ())):
            if version.time <= state:
                return version.value
        return _ABSENT

    def _add_state(self, key: bytes, value: object) -> None:
        self._newest_state += 1
        versions = self._versions.setdefault(key, deque())
        versions.append(_Version(self._newest_state, value))
        # A version is needed until its successor is older than all states that can be read.
        while len(versions) > 1 and versions[1].time <= self._newest_state - KEPT_STATES:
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

        index = self._random().randrange(REPLICAS)
        replica = self._replicas[index]
        key = _key_of(body)
        current = replica[key].value if key in replica else _ABSENT
        reply, new_value = _apply(body, current, may_create=False)
        if new_value is not _ABSENT:
            self._clocks[index] += 1
            replica[key] = _Version(self._clocks[index], new_value)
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
        self._next_timestamp = 0

    def answer(self, src: str, body: Body) -> Body:  # noqa: ARG002 - the sender makes no difference.
        if body.get("type") != "ts":
            return _not_supported(body)
        timestamp = self._next_timestamp
        self._next_timestamp += 1
        return {"type": "ts_ok", "ts": timestamp}


class _Version(NamedTuple):
    """A value and when it was written: the number of a state in seq-kv, and a Lamport time in lww-kv."""

    time: int
    value: object


def _key_of(body: Body) -> bytes:
    """Return the request's key as canonical JSON. A key may be a list or an object, which Python cannot hash."""
    return msgspec.json.encode(body.get("key"), order="deterministic")


def _apply(body: Body, value: Any, *, may_create: bool = True) -> tuple[Body, Any]:
    """Apply a request to a key's value. Return the reply, and the new value or `_ABSENT` if it is unchanged.

    Without `may_create`, a cas ignores `create_if_not_exists`.
    """
    match body.get("type"):
        case "read" if value is _ABSENT:
            return _key_does_not_exist(), _ABSENT
        case "read":
            return {"type": "read_ok", "value": value}, _ABSENT
        case "write":
            return {"type": "write_ok"}, body.get("value")
        case "cas":
            return _cas(body, value, may_create=may_create)
        case _:
            return _not_supported(body), _ABSENT


def _cas(body: Body, value: Any, *, may_create: bool) -> tuple[Body, Any]:
    expected = body.get("from")
    new = body.get("to")
    if value is _ABSENT:
        if may_create and body.get("create_if_not_exists"):
            return {"type": "cas_ok"}, new
        return _key_does_not_exist(), _ABSENT
    if not _are_equal(value, expected):
        return _error(ErrorCode.PRECONDITION_FAILED, f"current value {value!r} is not {expected!r}"), _ABSENT
    return {"type": "cas_ok"}, new


def _are_equal(left: Any, right: Any) -> bool:
    """Compare as JSON, in which 1 and true differ."""
    return msgspec.json.encode(left, order="deterministic") == msgspec.json.encode(right, order="deterministic")


def _key_does_not_exist() -> Body:
    return _error(ErrorCode.KEY_DOES_NOT_EXIST, "key does not exist")


def _not_supported(body: Body) -> Body:
    return _error(ErrorCode.NOT_SUPPORTED, f"this service does not know {body.get('type')!r}")


def _error(code: ErrorCode, text: str) -> Body:
    return {"type": "error", "code": int(code), "text": text}
