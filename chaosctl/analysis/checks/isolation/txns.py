"""Parses the `txn` operations of a history, for the checks of isolation levels.

A transaction is a list of *micro-operations*: ["r", key, value], ["append", key, value] or ["w", key, value]. The
answer repeats the request, with the values of the reads filled in:

    request    [["r", "x", null], ["append", "x", 3]]
    answer     [["r", "x", [1, 2]], ["append", "x", 3]]

The code calls the first element `f`, as Jepsen does. Only a successful transaction has results for its reads. Of the
others we keep only the writes, which someone else may have read.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from typing import Any, Literal, TypeGuard

from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.facts.values import hashable
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording
from chaosctl.support.units import END_OF_TIME

Key = Hashable
"""The key of a list or a register, as `values.hashable` returns it."""

MicroOp = tuple[Literal["r", "w", "append"], Key, Any]
"""A micro-operation: its name, the key, and the value written or read. A plain tuple, because there may be millions."""

TxnNumber = int
"""A transaction's position in order of invocation. Graphs and anomalies refer to transactions by this number."""


# Histories spell reads and writes in two ways.
READS = frozenset({"r", "read"})
WRITES = frozenset({"w", "write"})

MICRO_OP_LENGTH = 3
"""A micro-operation has a name, a key and a value."""


class InvalidHistory(Exception):
    """The transactions cannot be checked. The message tells the user why."""


@dataclass(slots=True)
class Txn:
    """One transaction."""

    number: TxnNumber
    call: Call
    outcome: str
    """One of "ok", "fail" and "info" (indeterminate)."""
    micro_ops: list[MicroOp]
    begin_row: int
    """Row index of the invocation."""
    end_row: int
    """Row index of the successful answer. Otherwise END_OF_TIME, so that no transaction counts as coming after it."""
    process: int
    """The client process, which runs one transaction at a time."""

    def written_keys(self) -> set[Key]:
        return {key for f, key, _value in self.micro_ops if f != "r"}

    def updated_keys(self) -> set[Key]:
        """Return the keys that it first read and then wrote."""
        is_read_first: dict[Key, bool] = {}
        for f, key, _value in self.micro_ops:
            is_read_first.setdefault(key, f == "r")
        return {key for key in self.written_keys() if is_read_first[key]}


def txns_of(recording: Recording) -> list[Txn]:
    """Return the transactions in order of invocation. Raises InvalidHistory for a malformed one."""
    return [_parse_txn(number, call) for number, call in enumerate(calls_of(recording, "txn"))]


def data_type_of(txns: Iterable[Txn]) -> Literal["list-append", "rw-register"]:
    """Return whether the keys hold lists or registers. Raises InvalidHistory for writes of both kinds, or none."""
    writes = {f for txn in txns for f, _key, _value in txn.micro_ops} - {"r"}
    if len(writes) > 1:
        raise InvalidHistory(
            "the history contains both appends and writes. Check lists and registers in separate histories"
        )
    if not writes:
        raise InvalidHistory("no transaction wrote anything")
    return "list-append" if writes == {"append"} else "rw-register"


def micro_ops_text(micro_ops: Iterable[Any]) -> str:
    """Format micro-operations for a report: = is a read, += an append, and := a write."""
    operators = {"append": "+=", "w": ":=", "write": ":="}
    return ", ".join(f"{value_text(key)} {operators.get(f, '=')} {value_text(value)}" for f, key, value in micro_ops)


def _parse_txn(number: TxnNumber, call: Call) -> Txn:
    """Take the micro-operations from the answer if the transaction succeeded, and otherwise from the request."""
    request = call.invoked
    outcome = call.outcome
    raw = call.result if outcome == "ok" else request.value
    if not isinstance(raw, list):
        raise InvalidHistory(f"operation {request.index} is not a list of micro-operations: {value_text(raw)}")

    micro_ops = [_parse_micro_op(raw_op, request.index) for raw_op in raw]
    if outcome != "ok":
        micro_ops = [(f, key, value) for f, key, value in micro_ops if f != "r"]
    elif isinstance(request.value, list) and not _matches_request(request.value, micro_ops):
        raise InvalidHistory(f"operation {request.index} returned different micro-operations than it requested")

    end_row = call.last.index if outcome == "ok" else END_OF_TIME
    return Txn(number, call, outcome, micro_ops, begin_row=request.index, end_row=end_row, process=call.session)


def _parse_micro_op(raw_op: object, row_index: int) -> MicroOp:
    if _is_micro_operation(raw_op):
        f, key, value = raw_op
        key = hashable(key)
        if f in READS:
            return ("r", key, value)  # The value stays as it is: `list_append` needs it as a list.
        if f in WRITES:
            return ("w", key, hashable(value))
        if f == "append":
            return ("append", key, hashable(value))
    syntax = 'a micro-operation is ["r", key, null], ["append", key, value] or ["w", key, value]'
    raise InvalidHistory(f"{syntax}, and operation {row_index} has {value_text(raw_op)}")


def _matches_request(request: list[Any], micro_ops: list[MicroOp]) -> bool:
    """Return whether an answer has the request's micro-operations, apart from the values of reads."""
    return len(request) == len(micro_ops) and all(map(_matches_micro_op, request, micro_ops))


def _matches_micro_op(requested: object, micro_op: MicroOp) -> bool:
    if not _is_micro_operation(requested):
        return False
    f, key, value = micro_op
    requested_f, requested_key, requested_value = requested
    if hashable(requested_key) != key:
        return False
    if requested_f in READS:
        return f == "r"
    return f != "r" and bool(hashable(requested_value) == value)


def _is_micro_operation(value: object) -> TypeGuard[list[Any]]:
    """Return whether a JSON value has the shape [name, key, value]."""
    return isinstance(value, list) and len(value) == MICRO_OP_LENGTH and isinstance(value[0], str)
