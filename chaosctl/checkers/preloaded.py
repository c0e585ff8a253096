"""Infers the initial values of an imported history whose database was filled before the test.

A value that was read but never written is normally a violation. It counts as initial only if it is the key's only such
value, and all of its reads began before the first write of the key was acknowledged.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from chaosctl.checkers.isolation.txns import NEVER, PARTS, READS
from chaosctl.checkers.values import hashable
from chaosctl.history.calls import Call

DEFAULT_KEY = "the register"
"""The key of the only register in a history without keys."""


def infer_initial_values(calls: list[Call], *, keyed: bool = False) -> dict[str, Any]:
    """Return the initial values that the reads reveal, by `str(key)`.

    The calls are transactions or register operations. With `keyed`, the latter have `[key, value]`.
    """
    keys: dict[str, _KeyHistory] = defaultdict(_KeyHistory)
    for call in calls:
        for part in _micro_operations(call, keyed=keyed):
            if not isinstance(part, list) or len(part) != PARTS:
                return {}
            f, key, value = part
            history = keys[str(key)]
            if f not in READS:
                history.written.add(hashable(value))
                history.acknowledged = min(history.acknowledged, call.last.index if call.outcome == "ok" else NEVER)
            elif call.outcome == "ok":
                history.read.append((call.invoked.index, value))
    initial = {name: _initial_value(history) for name, history in keys.items()}
    return {name: value for name, value in initial.items() if value is not None}


@dataclass
class _KeyHistory:
    """The reads and writes of one key."""

    written: set[Any] = field(default_factory=set)
    acknowledged: int = NEVER
    """Row index of the first acknowledgement of a write."""
    read: list[tuple[int, Any]] = field(default_factory=list)
    """Each read's invocation index and result."""


def _micro_operations(call: Call, *, keyed: bool) -> list[Any]:
    """Return a call's reads and writes as [f, key, value]."""
    f, payload = call.invoked.f, call.result if call.outcome == "ok" else call.invoked.value
    if f == "txn":
        return payload if isinstance(payload, list) else []
    if f not in ("read", "write", "cas"):
        return []
    payload = payload if f == "read" else call.invoked.value
    key, value = payload if keyed else (DEFAULT_KEY, payload)
    return [[f, key, value[1] if f == "cas" else value]]


def _initial_value(key: _KeyHistory) -> Any:
    """Return the key's initial value, or None if it cannot be inferred.

    Lists never qualify. An element stays in a list, so the time of a read does not show that it was there first.
    """
    unwritten = {hashable(value): value for _begun, value in key.read if hashable(value) not in key.written}
    readers = [begun for begun, value in key.read if hashable(value) in unwritten]
    if len(unwritten) != 1 or any(begun > key.acknowledged for begun in readers):
        return None
    value = next(iter(unwritten.values()))
    return None if isinstance(value, list) else value
