"""Prepares an imported history of a lock for the `linearizable` check, by finding each operation's owner and token.

A *fencing token* is a number that the lock hands out with each acquire, and that must grow from one holder to the next.

The model `OwnerAwareMutex` expects every value as [owner, fencing token]. Histories name these in different ways: in
the request or only in the answer, and under different field names. Here one client process sends both operations:

    acquire    request null    answer {"client": "a", "fence": 7}    becomes ["a", 7]
    release    request null    answer null                           becomes ["a", null]
"""

from dataclasses import replace
from typing import Any

from msgspec import structs

from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import Operation

# Field names in chaosctl's histories and in those of Jepsen's Hazelcast tests.
OWNER_FIELDS = ("owner", "client")
TOKEN_FIELDS = ("token", "fence")


def has_named_owners(calls: list[Call]) -> bool:
    """Return whether answers or requests say who owns a lock."""
    return any(_first_field(call, OWNER_FIELDS) is not None for call in calls)


def with_owners(recording: Recording) -> Recording:
    """Return the history with each value as [owner, token], the form that `OwnerAwareMutex` expects.

    A call that names no owner gets the last one that its process names. If no call of the whole history names an
    owner, each process is its own owner. What remains unknown is None.
    """
    calls = calls_of(recording)
    named_calls = [call for call in calls if _first_field(call, OWNER_FIELDS) is not None]
    owners_by_process = {call.invoked.process: _first_field(call, OWNER_FIELDS) for call in named_calls}

    rows: list[Operation] = []
    for call in calls:
        process = call.invoked.process
        owner = _first_field(call, OWNER_FIELDS)
        if owner is None:
            owner = owners_by_process.get(process) if named_calls else process
        rows += [structs.replace(row, value=[owner, _fencing_token(call)]) for row in call.rows]
    return replace(recording, operations=sorted(rows, key=lambda row: row.index))


def _fencing_token(call: Call) -> int | None:
    """Return the token of an imported acquire, if it has one. Hazelcast's 0 stands for none."""
    token = _first_field(call, TOKEN_FIELDS)
    return token if call.invoked.f == "acquire" and type(token) is int and token != 0 else None


def _first_field(call: Call, names: tuple[str, ...]) -> Any:
    """Return the first of these fields from the call's result or argument. None if it is absent or empty."""
    for value in (call.result, call.invoked.value):
        if not isinstance(value, dict):
            continue
        contents = [value[name] for name in names if name in value]
        if contents and contents[0] not in (None, ""):
            return contents[0]
    return None
