"""The transactions of a history, as the checks of isolation levels need them (see `facts/data/micro_ops.py`)."""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from typing import Any, Literal

from chaosctl.analysis.checks.evidence import value_text
from chaosctl.analysis.facts.data.micro_ops import MicroOp, content_of, decode_micro_op, decoded_txns
from chaosctl.recording.calls import Call
from chaosctl.recording.recording import Recording
from chaosctl.support.units import END_OF_TIME

Key = Hashable
"""The key of a list or a register, as `values.hashable` returns it."""

TxnNumber = int
"""A transaction's position in order of invocation. Graphs and anomalies refer to transactions by this number."""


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
    return [_txn(number, call, micro_ops) for number, (call, micro_ops) in enumerate(decoded_txns(recording))]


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


def _txn(number: TxnNumber, call: Call, micro_ops: list[MicroOp] | None) -> Txn:
    request = call.invoked
    outcome = call.outcome
    if micro_ops is None:
        raise InvalidHistory(_why_malformed(call))
    if outcome == "ok" and isinstance(request.value, list) and not _matches_request(request.value, micro_ops):
        raise InvalidHistory(f"operation {request.index} returned different micro-operations than it requested")

    end_row = call.last.index if outcome == "ok" else END_OF_TIME
    return Txn(number, call, outcome, micro_ops, begin_row=request.index, end_row=end_row, process=call.session)


def _why_malformed(call: Call) -> str:
    content = content_of(call)
    if not isinstance(content, list):
        return f"operation {call.invoked.index} is not a list of micro-operations: {value_text(content)}"
    malformed = next(part for part in content if decode_micro_op(part) is None)
    syntax = 'a micro-operation is ["r", key, null], ["append", key, value] or ["w", key, value]'
    return f"{syntax}, and operation {call.invoked.index} has {value_text(malformed)}"


def _matches_request(request: list[Any], micro_ops: list[MicroOp]) -> bool:
    """Return whether an answer has the request's micro-operations, apart from the values of reads."""
    return len(request) == len(micro_ops) and all(map(_matches_micro_op, map(decode_micro_op, request), micro_ops))


def _matches_micro_op(requested: MicroOp | None, answered: MicroOp) -> bool:
    if requested is None:
        return False
    f, key, value = answered
    requested_f, requested_key, requested_value = requested
    if requested_key != key:
        return False
    if requested_f == "r":
        return f == "r"
    return f != "r" and bool(requested_value == value)
