"""Parses the `txn` operations of a history.

A transaction is a list of micro-operations: ["r", key, value], ["append", key, value] or ["w", key, value]. If it
failed or is indeterminate, its reads are unknown and only its writes are kept.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from typing import Any, TypeGuard

from chaosctl.checkers.check import value_text
from chaosctl.checkers.values import hashable
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.recording import Recording

Key = Hashable
"""The key of a list or a register, as `values.hashable` returns it."""

Part = tuple[str, Key, Any]
"""A micro-operation: its name, the key, the value written or read."""

NEVER = 1 << 62
"""The end of a transaction that did not succeed: later than every row."""

READS = frozenset({"r", "read"})
WRITES = frozenset({"w", "write"})
PART_LENGTH = 3
"""Length of a micro-operation."""


class InvalidHistory(Exception):
    """The transactions cannot be checked. The message tells the user why."""


@dataclass(slots=True)
class Txn:
    """One transaction. `number` is its position in order of invocation."""

    number: int
    call: Call
    outcome: str
    """One of "ok", "fail" and "info" (indeterminate)."""
    parts: list[Part]
    begun: int
    """Row index of the invocation."""
    ended: int
    """Row index of the successful completion, or NEVER."""
    process: int

    def written_keys(self) -> set[Key]:
        return {key for f, key, _value in self.parts if f != "r"}


def txns_of(recording: Recording) -> list[Txn]:
    """Return the transactions in order of invocation. Raises InvalidHistory for a malformed one."""
    return [_parse_txn(number, call) for number, call in enumerate(calls_of(recording, "txn"))]


def kind_of(txns: Iterable[Txn]) -> str:
    """Return "list-append" or "rw-register". Raises InvalidHistory if there are writes of both kinds, or none."""
    writes = {f for txn in txns for f, _key, _value in txn.parts} - {"r"}
    if len(writes) > 1:
        raise InvalidHistory(
            "the history contains both appends and writes. Check lists and registers in separate histories"
        )
    if not writes:
        raise InvalidHistory("no transaction wrote anything")
    return "list-append" if writes == {"append"} else "rw-register"


def parts_text(parts: Iterable[Any]) -> str:
    """Format micro-operations for a report: = is a read, += an append, and := a write."""
    operators = {"append": "+=", "w": ":=", "write": ":="}
    return ", ".join(f"{value_text(key)} {operators.get(f, '=')} {value_text(value)}" for f, key, value in parts)


def _parse_txn(number: int, call: Call) -> Txn:
    invoked, outcome = call.invoked, call.outcome
    raw = call.result if outcome == "ok" else invoked.value
    if not isinstance(raw, list):
        raise InvalidHistory(f"operation {invoked.index} is not a list of micro-operations: {value_text(raw)}")
    parts = [_parse_part(part, invoked.index) for part in raw]
    if outcome != "ok":
        parts = [part for part in parts if part[0] != "r"]
    elif isinstance(invoked.value, list) and not _matches_request(invoked.value, parts):
        raise InvalidHistory(f"operation {invoked.index} got an answer with other micro-operations than it requested")
    ended = call.completed.index if call.completed is not None and outcome == "ok" else NEVER
    return Txn(number, call, outcome, parts, invoked.index, ended, invoked.process)


def _parse_part(part: object, index: int) -> Part:
    if _is_micro_operation(part):
        f, key, value = part
        key = hashable(key)
        if f in READS:
            return ("r", key, value)
        if f == "append" or f in WRITES:
            return ("append" if f == "append" else "w", key, hashable(value))
    what = 'a micro-operation is ["r", key, null], ["append", key, value] or ["w", key, value]'
    raise InvalidHistory(f"{what}, and operation {index} has {value_text(part)}")


def _matches_request(request: list[Any], parts: list[Part]) -> bool:
    """Return whether a result has the request's micro-operations, apart from the values of reads."""
    return len(request) == len(parts) and all(map(_matches_part, request, parts))


def _matches_part(requested: object, part: Part) -> bool:
    if not _is_micro_operation(requested):
        return False
    f, key, value = part
    requested_f, requested_key, requested_value = requested
    if hashable(requested_key) != key:
        return False
    if requested_f in READS:
        return f == "r"
    return f != "r" and bool(hashable(requested_value) == value)


def _is_micro_operation(part: object) -> TypeGuard[list[Any]]:
    return isinstance(part, list) and len(part) == PART_LENGTH and isinstance(part[0], str)
