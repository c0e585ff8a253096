"""Decides the history of a register in O(n log n), if no value is written twice.

The algorithm is from P. Gibbons and E. Korach, "Testing Shared Memories" (1997).

A write, its reads and the compare-and-sets (cas) that build on it form a *block*. No other operation can take effect
within a block: another write would replace the value for good.

The block has begun by the time that its first operation returns, and cannot end before its last one is invoked. Its
*zone* lies between these two rows of the history.

- If the return comes first, the zone is *forward*: the block covers all of it.
- Otherwise the zone is *backward*: the block fits at any instant in it.

The history is linearizable exactly if each block is linearizable by itself, no two forward zones overlap, and no
backward zone lies inside a forward zone. This example breaks the last condition, because its read is stale:

    write 1  [--]
    write 2        [--]          backward zone: the register holds 2 at some instant of this write
    read 1               [--]
                |========|       forward zone: the register holds 1 all this time
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Sequence
from itertools import pairwise
from operator import attrgetter

import msgspec

from chaosctl.analysis.checks.linearizability.plan import ObjectOperation
from chaosctl.analysis.checks.linearizability.search import LinearizationResult
from chaosctl.recording.records import BEFORE_FIRST_ROW
from chaosctl.support.units import END_OF_TIME

Conflict = tuple[ObjectOperation, ...]
"""Operations that have no valid order. Empty if there are none."""


def decide_by_zones(operations: Sequence[ObjectOperation], initial: Hashable) -> LinearizationResult | None:
    """Return whether the operations are linearizable, or None if zones cannot tell because a value is written twice."""
    values = _group_by_value(operations, initial)
    if values is None:
        return None
    conflict = (
        _find_unwritten_read(values, initial)
        or _find_double_replacement(values)
        or _find_block_conflict(values, initial)
    )
    return LinearizationResult(is_linearizable=not conflict, configurations=0, conflict=conflict)


# Who wrote, read and replaced each value.


class _OperationsByValue(msgspec.Struct):
    """For each value its write, its reads, and the first cas that replaced it."""

    writer: dict[Hashable, ObjectOperation] = msgspec.field(default_factory=dict)
    readers: dict[Hashable, list[ObjectOperation]] = msgspec.field(default_factory=lambda: defaultdict(list))
    replacer: dict[Hashable, ObjectOperation] = msgspec.field(default_factory=dict)


def _group_by_value(operations: Sequence[ObjectOperation], initial: Hashable) -> _OperationsByValue | None:
    """Return the operations of each value, or None if a value is written twice."""
    values = _OperationsByValue()
    unanswered: dict[Hashable, ObjectOperation] = {}
    for operation in operations:
        if operation.f == "read":
            values.readers[operation.value].append(operation)
            continue
        written = operation.written
        if written in values.writer or written in unanswered or written == initial:
            return None
        if operation.return_row is None:
            unanswered[written] = operation
        else:
            values.writer[written] = operation

    _add_observed_writes(values, unanswered)
    # We go backwards, so that the first of several compare-and-sets of one value remains in the dict.
    values.replacer = {each.observed: each for each in reversed(values.writer.values()) if each.f == "cas"}
    return values


def _add_observed_writes(values: _OperationsByValue, unanswered: dict[Hashable, ObjectOperation]) -> None:
    """Move the unanswered updates whose value was observed to `values`. The others need not have happened.

    If such an update is a cas, it observed a value in turn. That value's update must then have happened too.
    """
    observed = list(values.readers)
    observed += [each.observed for each in values.writer.values() if each.f == "cas"]
    while observed:
        value = observed.pop()
        if (operation := unanswered.pop(value, None)) is not None:
            values.writer[value] = operation
            if operation.f == "cas":
                observed.append(operation.observed)


def _find_unwritten_read(values: _OperationsByValue, initial: Hashable) -> Conflict:
    """Return a read of a value that was never written."""
    for value, reads in values.readers.items():
        if value not in values.writer and value != initial:
            return (reads[0],)
    return ()


def _find_double_replacement(values: _OperationsByValue) -> Conflict:
    """Return two compare-and-sets that replaced the same value. A value never comes back, so only one can succeed."""
    for operation in values.writer.values():
        if operation.f == "cas" and values.replacer[operation.observed] is not operation:
            return (values.replacer[operation.observed], operation)
    return ()


# Blocks.


class _Block(msgspec.Struct):
    """The first return and the last invocation in a block: their rows, and the operations that they belong to.

    The defaults lie after and before all rows, so the first operation that is added replaces both.

    The initial value has no write, and counts as written at BEFORE_FIRST_ROW. The default of `last_invocation` lies
    even before that row, so the zone of an initial value that nobody observed is backward, and conflicts with no other.
    """

    first_return: int = END_OF_TIME
    last_invocation: int = BEFORE_FIRST_ROW - 1
    first_to_return: ObjectOperation | None = None
    last_invoked: ObjectOperation | None = None

    def extend(self, operation: ObjectOperation, before: ObjectOperation | None) -> Conflict:
        """Add `operation`, which must take effect after `before`.

        If it returned before `before` began, that order is impossible, and we return the two as a conflict.
        """
        return_row = operation.end_row
        if before is not None and return_row < before.invocation_row:
            return before, operation
        if return_row < self.first_return:
            self.first_return = return_row
            self.first_to_return = operation
        if operation.invocation_row > self.last_invocation:
            self.last_invocation = operation.invocation_row
            self.last_invoked = operation
        return ()


def _find_block_conflict(values: _OperationsByValue, initial: Hashable) -> Conflict:
    """Build a block for the initial value and for each write. Return a conflict within one, or between two."""
    blocks = []
    # A root is a value with which a block begins. A cas begins no block: it continues the block of the value it found.
    roots = [initial, *(value for value, each in values.writer.items() if each.f != "cas")]
    for root in roots:
        block = _Block(first_return=BEFORE_FIRST_ROW) if root == initial else _Block()
        if conflict := _add_chain(block, values, root):
            return conflict
        blocks.append(block)
    return _find_unreachable_cas(values, roots) or _find_overlap(blocks)


def _add_chain(block: _Block, values: _OperationsByValue, value: Hashable) -> Conflict:
    """Add the chain of operations that starts at `value` to the block.

    The order of a chain is fixed: the write of the value, its reads in any order, the cas that replaced the value, the
    reads of the new value, and so on. Return two operations for which real time contradicts this order, if any.
    """
    while True:
        writer = values.writer.get(value)
        if writer is not None and (conflict := block.extend(writer, block.last_invoked)):
            return conflict

        before = block.last_invoked  # Fixed for all readers, because they may come in any order.
        for reader in values.readers.get(value, ()):
            if conflict := block.extend(reader, before):
                return conflict

        replacer = values.replacer.get(value)
        if replacer is None:
            return ()
        value = replacer.written


def _find_unreachable_cas(values: _OperationsByValue, roots: list[Hashable]) -> Conflict:
    """Return the compare-and-sets that no chain from a write reaches.

    Such a cas found a value that nobody wrote, or is part of a circle such as `cas 1 2` and `cas 2 1`.
    """
    if not values.replacer:
        return ()
    reached = set(roots)
    for root in roots:
        value = root
        while (operation := values.replacer.get(value)) is not None:
            value = operation.written
            reached.add(value)
    return tuple(each for value, each in values.writer.items() if value not in reached)


# Zones.


class _Zone(msgspec.Struct, gc=False):
    start_row: int
    end_row: int
    block: _Block


def _find_overlap(blocks: list[_Block]) -> Conflict:
    """Return the operations at the ends of two zones that conflict, or ()."""
    forward, backward = [], []
    for block in blocks:
        if block.first_return < block.last_invocation:
            forward.append(_Zone(block.first_return, block.last_invocation, block))
        else:
            backward.append(_Zone(block.last_invocation, block.first_return, block))
    forward.sort(key=attrgetter("start_row"))

    for zone, following in pairwise(forward):
        if following.start_row < zone.end_row:
            return _zone_ends(zone, following)

    start_rows = [zone.start_row for zone in forward]
    for zone in backward:
        # Forward zones are disjoint by now, so only the last one that begins before this zone can contain it.
        position = bisect_left(start_rows, zone.start_row) - 1
        if position >= 0 and zone.end_row < forward[position].end_row:
            return _zone_ends(forward[position], zone)
    return ()


def _zone_ends(*zones: _Zone) -> Conflict:
    """Return the operations that begin and end these zones, each once."""
    by_number: dict[int, ObjectOperation] = {}
    for zone in zones:
        for operation in (zone.block.first_to_return, zone.block.last_invoked):
            if operation is not None:
                by_number[operation.number] = operation
    return tuple(by_number.values())
