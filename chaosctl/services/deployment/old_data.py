"""Tells data from an earlier run from rows with which the service was seeded.

Every run numbers its values from the same start, so the checks would take an old value for a duplicate, or for a write
that nobody has sent. The preflight therefore reads the data before its first write.

A list may also have seeded rows, whose values no client sends. The checks ignore those. A key, a counter or a queue has
no place for them, so any number there is old. A bank needs no such read, because its opening balances may be anything.
"""

from collections.abc import Iterator

from chaosctl.recording.records import Operation
from chaosctl.runner.workloads.key_value import KeyValueWorkload
from chaosctl.runner.workloads.maelstrom import GCounter, GSet
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.queue import QueueWorkload
from chaosctl.runner.workloads.records import FIRST_VALUE, Records
from chaosctl.runner.workloads.txn import TxnListAppend, TxnRwRegister
from chaosctl.runner.workloads.workload import Invocation, Workload

FIRST_VALUES = 5000
"""An earlier run has left some of its first so many values in a list. We take any later number for a seeded row, which
is safe either way, because clients skip the values that the list had."""

MAX_KEYS = 20
"""How many of the keys that clients compete for are read."""


def first_reads(workload: Workload, *, has_own_keys: bool) -> list[Invocation]:
    """Return the reads that would find old data. `has_own_keys` says that keys and records have a prefix per run."""
    match workload:
        case Records() if "list" in workload.options.sends and not has_own_keys:
            return [workload.list_all()]
        case KeyValueWorkload() if not has_own_keys:
            keys = _keys(workload.options.keys, workload.options.canaries)
            return [workload.part(Scripts).scripted("read", key) for key in keys]
        case TxnListAppend() | TxnRwRegister():
            keys = _keys(workload.options.keys, workload.options.canaries)
            return [workload.part(Scripts).scripted("txn", [["r", key]]) for key in keys]
        case GSet():
            return [workload.read_of_seeds()]
        case GCounter() | QueueWorkload():
            return [workload.part(Scripts).scripted("dequeue" if isinstance(workload, QueueWorkload) else "read", None)]
    return []


def old_value_in(read: Operation, workload: Workload) -> object:
    """Return a value of a successful first read that a client may have written, or None if there is none."""
    match workload:
        case Records():
            return _lowest_from(FIRST_VALUE, read.value)
        case GSet():
            return _lowest_from(0, list(workload.seeds))
        case KeyValueWorkload():
            _key, value = read.value
        case TxnListAppend() | TxnRwRegister():
            [(_f, _key, value)] = read.value
        case _:
            value = read.value
    return value or None  # No client writes 0, with which a counter begins.


def _keys(count: int, canaries: int) -> Iterator[int]:
    yield from range(min(count, MAX_KEYS))
    if canaries:
        yield count  # The first canary key. With many keys, only this one is sure to have been written.


def _lowest_from(first: int, values: list[object]) -> int | None:
    numbers = [value for value in values if type(value) is int]
    return min((number for number in numbers if first <= number < first + FIRST_VALUES), default=None)
