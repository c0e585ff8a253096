"""The shapes that values have in the histories of other tools.

Several data types share the names of their operations, and only the values tell them apart:

    txn [["append", "x", 1]]    list-append
    txn [["w", "x", 1]]         rw-register

Sets, counters and locks come in shapes that their models do not know, so the functions `with_...` rewrite them.
"""

from collections.abc import Collection
from dataclasses import replace
from typing import Any, NamedTuple

import msgspec
from msgspec import structs

from chaosctl.analysis.checks.consistency.objects import fits_model
from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.checks.linearizability.models import MultiRegister
from chaosctl.analysis.facts.data.micro_ops import MICRO_OP_LENGTH, READS
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import Operation

# Field names in chaosctl's histories and in those of Jepsen's Hazelcast tests.
OWNER_FIELDS = ("owner", "client")
TOKEN_FIELDS = ("token", "fence")


class Signature(NamedTuple):
    """The types of an operation's argument and result, for `msgspec.convert`."""

    argument: type
    result: type = object


KAFKA_SIGNATURES = {
    "send": Signature(tuple[str, Any], int),
    "poll": Signature(dict[str, int], dict[str, list[tuple[int, Any]]]),
    "commit_offsets": Signature(dict[str, int]),
    "list_committed_offsets": Signature(list[str], dict[str, int]),
}
"""The operations on a Kafka-style log."""


def has_micro_operations(calls: list[Call], names: Collection[str]) -> bool:
    """Return whether all transactions consist of micro-operations with these names, such as ["r", key, value]."""

    def is_micro_operation(part: object) -> bool:
        return isinstance(part, list) and len(part) == MICRO_OP_LENGTH and part[0] in names

    transactions = [call.invoked.value for call in calls] + [call.result for call in calls if call.result]
    return all(isinstance(parts, list) and all(map(is_micro_operation, parts)) for parts in transactions)


def is_bank(calls: list[Call]) -> bool:
    """Return whether reads answer all balances, by account."""
    return all(isinstance(call.result, dict) for call in calls if call.verb == "read" and call.outcome == "ok")


def reads_return_lists(calls: list[Call]) -> bool:
    """Return whether all reads and drains return lists."""
    return all(isinstance(call.result, list | None) for call in calls if call.verb in ("read", "drain"))


def is_kafka(calls: list[Call]) -> bool:
    """Return whether the values are keys, offsets and messages."""
    try:
        for call in calls:
            signature = KAFKA_SIGNATURES[call.invoked.f]
            msgspec.convert(call.invoked.value, signature.argument)
            if call.outcome == "ok":
                msgspec.convert(call.result, signature.result)
    except msgspec.ValidationError:
        return False
    return True


def is_long_fork(calls: list[Call]) -> bool:
    """Return whether this looks like Jepsen's long-fork test, which looks for readers that see writes in two orders.

    There, each transaction writes one new key or only reads, and at least one reads several keys.
    """
    if not fits_model(MultiRegister(), calls):
        return False
    written_keys = []
    longest_read = 0
    for call in calls:
        parts = call.invoked.value  # Each is [operation, key, value].
        if parts and all(part[0] in READS for part in parts):
            longest_read = max(longest_read, len(parts))
        elif len(parts) == 1:
            [write] = parts
            key = write[1]
            written_keys.append(value_text(key))
        else:
            return False
    return longest_read > 1 and len(set(written_keys)) == len(written_keys)


def writes_add_to_set(calls: list[Call], *, has_keys: bool) -> bool:
    """Return whether writes add elements to a list that reads return, as in Jepsen's comments test.

    In `write 1`, `write 2`, `read [1, 2]`, the names suggest a register. But no client wrote a list, so this is a set.
    """
    if {call.verb for call in calls} != {"read", "write"}:
        return False
    arguments = []
    results = []
    for call in calls:
        if call.verb == "write":
            arguments.append(call.invoked.value)
        elif call.result is not None:
            results.append(call.result)
    if has_keys:
        arguments = [value for _key, value in arguments]
        results = [pair[-1] for pair in results if isinstance(pair, list) and pair]

    reads_lists = bool(results) and all(isinstance(value, list) for value in results)
    writes_lists = any(isinstance(value, list) for value in arguments)
    return reads_lists and not writes_lists


def with_writes_as_adds(recording: Recording) -> Recording:
    """Return the history with each `write` renamed to `add`."""
    rows = [structs.replace(row, f="add") if row.f == "write" else row for row in recording.operations]
    return replace(recording, operations=rows)


def with_amounts(recording: Recording) -> Recording:
    """Return the history of a counter with the amount 1 in each `increment` that has none."""
    assert recording.info.semantics is not None, "the declaration says whether values have keys"
    is_keyed = recording.info.semantics.is_keyed
    rows = []
    for row in recording.operations:
        match row.f, row.value:
            case "increment", [key, None] if is_keyed:
                rows.append(structs.replace(row, value=[key, 1]))
            case "increment", None if not is_keyed:
                rows.append(structs.replace(row, value=1))
            case _:
                rows.append(row)
    return replace(recording, operations=rows)


def has_named_owners(calls: list[Call]) -> bool:
    """Return whether answers or requests say who owns a lock."""
    return any(_first_field(call, OWNER_FIELDS) is not None for call in calls)


def with_owners(recording: Recording) -> Recording:
    """Return the history with each value as [owner, token], the form that `OwnerAwareMutex` expects.

    If a call names no owner, we use the last owner that any call of the same process names. If no call of the whole
    history names an owner, each process is its own owner. An owner or token that is still unknown becomes None. In this
    example, one process sends both operations:

        acquire    request null    answer {"client": "a", "fence": 7}    becomes ["a", 7]
        release    request null    answer null                           becomes ["a", null]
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
    if call.verb == "acquire" and type(token) is int and token != 0:
        return token
    return None


def _first_field(call: Call, names: tuple[str, ...]) -> Any:
    """Return the first of these fields from the call's result or argument. None if it is absent or empty."""
    for value in (call.result, call.invoked.value):
        if not isinstance(value, dict):
            continue
        contents = [value[name] for name in names if name in value]
        if contents and contents[0] not in (None, ""):
            return contents[0]
    return None
