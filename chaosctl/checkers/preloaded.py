"""Infers the initial values of an imported history whose database was filled before the test.

A value that was read but never written is normally a violation. It counts as initial only if it is the key's only such
value, and all of its reads began before the first write of the key was acknowledged.

    read 7, write 1, read 1    the initial value is 7
    write 1, read 7            no initial value: the read of 7 remains a violation
"""

from collections import defaultdict
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from chaosctl.checkers.isolation.txns import NEVER, PART_LENGTH, READS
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
            if not isinstance(part, list) or len(part) != PART_LENGTH:
                return {}
            f, key, value = part
            history = keys[str(key)]
            if f not in READS:
                history.written.add(hashable(value))
                if call.outcome == "ok":
                    history.first_acknowledgement = min(history.first_acknowledgement, call.last.index)
            elif call.outcome == "ok":
                history.reads.append(_Read(call.invoked.index, value))
    initial = {name: _initial_value(history) for name, history in keys.items()}
    return {name: value for name, value in initial.items() if value is not None}


class _Read(NamedTuple):
    invoked: int
    """Row index of the invocation."""
    value: object


@dataclass
class _KeyHistory:
    """The reads and writes of one key."""

    written: set[Hashable] = field(default_factory=set)
    first_acknowledgement: int = NEVER
    """Row index of the first acknowledgement of a write."""
    reads: list[_Read] = field(default_factory=list)


def _micro_operations(call: Call, *, keyed: bool) -> list[Any]:
    """Return a call's reads and writes as [f, key, value]."""
    f = call.invoked.f
    has_result = call.outcome == "ok" and f in ("txn", "read")
    payload = call.result if has_result else call.invoked.value
    if f == "txn":
        return payload if isinstance(payload, list) else []
    if f not in ("read", "write", "cas"):
        return []
    key, value = payload if keyed else (DEFAULT_KEY, payload)
    return [[f, key, value[1] if f == "cas" else value]]


def _initial_value(history: _KeyHistory) -> object:
    """Return the key's initial value, or None if it cannot be inferred.

    Lists never qualify. An element stays in a list, so the time of a read does not show that it was there first.
    """
    unexplained = [read for read in history.reads if hashable(read.value) not in history.written]
    if len({hashable(read.value) for read in unexplained}) != 1:
        return None
    if any(read.invoked > history.first_acknowledgement for read in unexplained):
        return None
    value = unexplained[-1].value
    return None if isinstance(value, list) else value
