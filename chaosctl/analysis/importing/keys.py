"""Whether the values of an imported history have keys, and the one form that they then get.

`write [1, 5]` may write 5 to the key 1, or the pair [1, 5] to the only register. Each of the two is a *reading*. Other
rows usually rule one of them out:

    write 5                       no keys: 5 is no pair
    read [1, null] = [1, 5]       keys: the request names one
    cas [1, [5, 6]]               keys: a register of pairs would be compared with a pair
    cas [1, 5, 6]                 keys: this is [key, old, new]
    read null = [1, 5]            no keys, unless one of the three rows above occurs too: the request names none

If no row decides, as in a file without invocations, both readings are checked, and a verdict must hold in both.
"""

from collections.abc import Hashable
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

from msgspec import structs

from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.facts.data.values import hashable
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import Operation
from chaosctl.support.errors import BadInput
from chaosctl.support.grouping import grouped

QUERIES = ("read", "get", "dequeue")
"""The operations whose request needs no value but the key."""

WITH_KEYS = (True,)
WITHOUT_KEYS = (False,)
BOTH = (True, False)


def pair_readings(calls: list[Call], *, has_key_field: bool) -> tuple[bool, ...]:
    """Return, for each reading that the rows allow, whether each value is [key, value] in it."""
    if not all(map(has_key, calls)):
        return WITHOUT_KEYS
    if has_key_field or not _may_store_pairs(calls):
        return WITH_KEYS
    queries = [call for call in calls if call.verb in QUERIES]
    # A request that equals its response proves nothing, because it may be a copy of the response.
    if any(call.invoked.value not in (None, call.last.value) for call in queries):
        return WITH_KEYS
    if any(call.invoked.value is None for call in queries):
        return WITHOUT_KEYS
    return BOTH


def lock_readings(calls: list[Call]) -> tuple[bool, ...]:
    """Return, for each reading that the rows allow, whether the value of `acquire "a"` names a lock in it.

    The value may also name the client. Several processes compete for a lock, so one whose name no two processes share
    would test nothing. But a client goes on as a new process after a timeout, so shared names alone prove no locks.
    """
    if any(call.invoked.value is None for call in calls):
        return WITHOUT_KEYS
    calls_by_process = grouped(calls, lambda call: call.invoked.process)
    lifetimes_by_name: dict[Hashable, list[tuple[int, int]]] = {}
    for own_calls in calls_by_process.values():
        lifetime = (own_calls[0].invoked.index, own_calls[-1].last.index)
        for name in {hashable(call.invoked.value) for call in own_calls}:
            lifetimes_by_name.setdefault(name, []).append(lifetime)

    name_uses = sum(map(len, lifetimes_by_name.values()))
    if name_uses == len(lifetimes_by_name):  # No name is shared.
        return WITHOUT_KEYS
    if name_uses > len(calls_by_process):  # A process uses several names, but a client has one.
        return WITH_KEYS
    if any(map(_overlap, lifetimes_by_name.values())):  # A client is one process at a time.
        return WITH_KEYS
    return BOTH


def has_key(call: Call) -> bool:
    """Return whether a call can be read as one with a key."""
    argument = call.invoked.value
    if call.verb == "cas":
        return _is_flat_cas(call.invoked) or (_is_pair(argument) and _is_pair(argument[1]))
    if call.verb in QUERIES and argument is None:
        # A read without a result shows nothing, so it needs no key. A dequeue may have had an effect.
        is_void = call.outcome != "ok" and call.verb != "dequeue"
        return is_void or _is_pair(call.last.value)
    return _is_pair(argument)


def with_keys_in_requests(path: Path, recording: Recording) -> Recording:
    """Return the history with each request as [key, value], which the checks expect.

        cas ["a", 1, 2]          becomes    cas ["a", [1, 2]]
        read null = ["a", 1]     becomes    read ["a", null] = ["a", 1]
        read null, timed out     is left out

    Raises BadInput if a call has no key, or if a response has another key than its request, because its value would
    then count for the wrong key.
    """
    rows: list[Operation] = []
    for call in calls_of(recording):
        if not has_key(call):
            example = f"{call.invoked.f} {value_text(call.invoked.value)}"
            raise BadInput(f"{path}: --keyed: not every value is [key, value], for example that of {example}.")
        if call.invoked.value is not None:
            _require_same_key(path, call)
            rows += map(_with_nested_cas, call.rows)
        elif _is_pair(call.last.value):
            rows += [structs.replace(call.invoked, value=[call.last.value[0], None]), call.last]
    if not rows:
        raise BadInput(f"{path}: --keyed: no operation has a key.")
    return replace(recording, operations=sorted(rows, key=lambda row: row.index))


def _require_same_key(path: Path, call: Call) -> None:
    if call.verb not in QUERIES or not _is_pair(call.result):
        return
    key = call.invoked.value[0]
    if hashable(key) != hashable(call.result[0]):
        problem = f"a {call.invoked.f} of the key {value_text(key)} returned {value_text(call.result)}"
        raise BadInput(f"{path}: {problem}, which has another key. If values have no keys, use --no-keyed.")


def _may_store_pairs(calls: list[Call]) -> bool:
    """Return whether there may be a single object that stores pairs. What is compared with them is then a pair too."""
    is_collection = any(call.verb in ("add", "append", "increment") for call in calls)
    for call in calls:
        if _is_flat_cas(call.invoked):
            return False
        compared = []
        if call.verb == "cas":
            compared = call.invoked.value
        elif is_collection and call.verb in QUERIES and _is_pair(call.result):
            compared = call.result
        if not all(value is None or _is_pair(value) for value in compared):
            return False
    return True


def _with_nested_cas(row: Operation) -> Operation:
    if not _is_flat_cas(row):
        return row
    key, old, new = row.value
    return structs.replace(row, value=[key, [old, new]])


def _is_flat_cas(row: Operation) -> bool:
    match row.f, row.value:
        case "cas", [_key, _old, _new]:
            return True
    return False


def _is_pair(value: Any) -> bool:
    return isinstance(value, list) and len(value) == 2


def _overlap(lifetimes: list[tuple[int, int]]) -> bool:
    """Return whether two of these (first row, last row) overlap."""
    return any(start < end for (_, end), (start, _) in pairwise(sorted(lifetimes)))
