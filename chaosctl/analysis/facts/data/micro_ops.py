"""What each `txn` of a history read and wrote.

A transaction is a list of *micro-operations*: ["r", key, value], ["append", key, value] or ["w", key, value]. The
answer repeats the request, with the values of the reads filled in:

    request    [["r", "x", null], ["append", "x", 3]]
    answer     [["r", "x", [1, 2]], ["append", "x", 3]]

The code calls the first element `f`, as Jepsen does. Only a successful transaction has results for its reads. Of the
others we keep only the writes, which someone else may have read.
"""

from collections.abc import Hashable
from typing import Any, Literal

from chaosctl.analysis.facts.data.values import hashable
from chaosctl.recording.calls import Call, calls_of
from chaosctl.recording.recording import Recording, cached_per_recording

MicroOp = tuple[Literal["r", "w", "append"], Hashable, Any]
"""A micro-operation: its name, the key, and the value written or read. A plain tuple, because there may be millions."""

# Histories spell reads and writes in two ways.
READS = frozenset({"r", "read"})
WRITES = frozenset({"w", "write"})

MICRO_OP_LENGTH = 3
"""A micro-operation has a name, a key and a value."""


@cached_per_recording
def decoded_txns(recording: Recording) -> list[tuple[Call, list[MicroOp] | None]]:
    """Return each transaction with its micro-operations, or with None if it is malformed, in order of invocation."""
    return [(call, _micro_ops_of(call)) for call in calls_of(recording, "txn")]


def content_of(txn: Call) -> Any:
    """Return the answer of a transaction that succeeded, and otherwise its request."""
    return txn.result if txn.outcome == "ok" else txn.invoked.value


def decode_micro_op(part: object) -> MicroOp | None:
    """Return a part of a transaction with a `hashable` key and written value, or None if it is malformed."""
    if not isinstance(part, list) or len(part) != MICRO_OP_LENGTH or not isinstance(part[0], str):
        return None
    f, key, value = part
    if f in READS:
        return ("r", hashable(key), value)  # The value stays as it is, because a list is read element by element.
    if f in WRITES:
        return ("w", hashable(key), hashable(value))
    if f == "append":
        return ("append", hashable(key), hashable(value))
    return None


def _micro_ops_of(txn: Call) -> list[MicroOp] | None:
    parts = content_of(txn)
    if not isinstance(parts, list):
        return None
    has_results = txn.outcome == "ok"
    micro_ops = []
    for part in parts:
        micro_op = decode_micro_op(part)
        if micro_op is None:
            return None
        if has_results or micro_op[0] != "r":
            micro_ops.append(micro_op)
    return micro_ops
