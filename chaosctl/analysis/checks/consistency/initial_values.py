"""Infers the initial values of a database that was filled before the test, from a history that another tool recorded.

A value that was read but never written is normally a violation. It counts as initial only if it is the key's only such
value, and all of its reads began before the first write of the key was acknowledged.

    read 7, write 1, read 1    the initial value is 7
    write 1, read 7            no initial value: the read of 7 remains a violation
"""

from collections import defaultdict
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from chaosctl.analysis.checks.isolation.txns import MICRO_OP_LENGTH, READS
from chaosctl.analysis.checks.values import hashable
from chaosctl.analysis.history.calls import Call
from chaosctl.analysis.history.records import END_OF_TIME

DEFAULT_KEY = "the register"
"""The key of the only register in a history without keys."""


def infer_initial_values(calls: list[Call], *, keyed: bool = False) -> dict[str, Any]:
    """Return the initial values that the reads reveal, by `str(key)`.

    The calls are transactions, or reads, writes and compare-and-sets of registers. With `keyed`, there are several
    registers, and the value of each such call is `[key, value]`.
    """
    histories: dict[str, _KeyHistory] = defaultdict(_KeyHistory)
    for call in calls:
        for micro_op in _micro_operations(call, keyed=keyed):
            if not isinstance(micro_op, list) or len(micro_op) != MICRO_OP_LENGTH:
                return {}  # Infer nothing. The check that reads this history later reports the malformed transaction.
            f, key, value = micro_op
            history = histories[str(key)]
            if f not in READS:
                # Even a write that was not acknowledged may be the source of a value, which is then not initial.
                history.written.add(hashable(value))
                if call.outcome == "ok":
                    history.first_acknowledged_row = min(history.first_acknowledged_row, call.last.index)
            elif call.outcome == "ok":
                history.reads.append(_Read(call.invoked.index, value))

    initial = {name: _initial_value(history) for name, history in histories.items()}
    return {name: value for name, value in initial.items() if value is not None}


class _Read(NamedTuple):
    invoked_row: int
    value: object


@dataclass
class _KeyHistory:
    """The reads and writes of one key."""

    written: set[Hashable] = field(default_factory=set)
    first_acknowledged_row: int = END_OF_TIME
    """The position in the history of the first acknowledgement of a write. END_OF_TIME is above every position."""
    reads: list[_Read] = field(default_factory=list)


def _micro_operations(call: Call, *, keyed: bool) -> list[Any]:
    """Return a call's reads and writes in the form that a transaction has, such as [["write", "x", 1]].

    The first element, `f`, names the operation. A compare-and-set counts as a write of its new value.
    """
    f = call.invoked.f
    has_result = call.outcome == "ok" and f in ("txn", "read")
    payload = call.result if has_result else call.invoked.value
    if f == "txn":
        return payload if isinstance(payload, list) else []
    if f not in ("read", "write", "cas"):
        return []

    key, value = payload if keyed else (DEFAULT_KEY, payload)
    if f == "cas":
        value = value[1]  # [old, new]
    return [[f, key, value]]


def _initial_value(history: _KeyHistory) -> object:
    """Return the key's initial value, or None if it cannot be inferred.

    A write replaces a register's value, so an initial value can be read only before the first write. An append leaves
    the older elements in a list, so that test does not work for lists, and a list never counts as initial.
    """
    unexplained = [read for read in history.reads if hashable(read.value) not in history.written]
    if len({hashable(read.value) for read in unexplained}) != 1:
        return None
    if any(read.invoked_row > history.first_acknowledged_row for read in unexplained):
        return None
    value = unexplained[-1].value
    return None if isinstance(value, list) else value
