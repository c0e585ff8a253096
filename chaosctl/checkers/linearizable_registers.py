"""Two shortcuts that decide most register histories without a search.

`find_zone_conflict` is exact if no value is written twice, and takes O(n log n). P. Gibbons and E. Korach, "Testing
Shared Memories" (1997). A write, its reads and the compare-and-sets that build on it form a block, which no other
operation can interrupt. The block's zone lies between its first return and its last invocation. If the return comes
first, the zone is forward and the block covers all of it. Otherwise it is backward, and the block fits at any instant
in it. The history is linearizable exactly if each block is, no two forward zones overlap, and no backward zone lies
inside a forward one.

`find_impossible_read` allows repeated values. It finds most stale reads in one pass, but cannot prove a history valid.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Sequence
from heapq import heappop, heappush
from itertools import pairwise
from typing import Any, NamedTuple

import msgspec

from chaosctl.checkers.linearizable_plan import END_OF_HISTORY, NEVER, Step

INITIAL_WRITE = -1
"""The row index at which the initial value counts as written."""


def find_zone_conflict(steps: Sequence[Step], initial: Any) -> tuple[Step, ...] | None:
    """Return steps that have no valid order, () if the history is linearizable, or None if values are not unique."""
    values = _Values()
    unanswered: dict[Any, Step] = {}
    for step in steps:
        if step.f == "read":
            values.readers[step.value].append(step)
            continue
        written = step.value if step.f == "write" else step.value[1]
        if written in values.writer or written in unanswered or written == initial:
            return None
        (values.writer if step.returned is not None else unanswered)[written] = step
    return _check_values(values, unanswered, initial)


def find_impossible_read(steps: Sequence[Step], initial: Any) -> Step | None:
    """Return the first read or cas that observed a value which the register cannot have held, or None.

    It tracks a superset of the possible values. An update adds its value when it begins. When an operation returns,
    only its own value and those of concurrent updates remain.
    """
    bits: dict[Any, int] = {initial: 1}
    possible, indeterminate = 1, 0  # Sets of values, one bit per value.
    begun: list[int] = []  # The value of every update so far.
    updates: dict[int, int] = {}  # The values of pending updates, by step number.
    waiting: list[_Waiting] = []
    for step in (*steps, END_OF_HISTORY):
        number, f, value, invoked, returned = step
        while waiting and waiting[0].returned < invoked:
            _returned, ending, seen, concurrent, since = heappop(waiting)
            for bit in begun[since:]:
                concurrent |= bit
            observed = ending.value[0] if ending.f == "cas" else ending.value
            if ending.f != "write" and not (seen | concurrent) & bits.get(observed, 0):
                return ending
            possible &= concurrent | (bits[observed] if ending.f == "read" else updates.pop(ending.number))
        concurrent = indeterminate
        for bit in updates.values():
            concurrent |= bit
        if f in ("write", "cas"):
            new = value if f == "write" else value[1]
            bit = bits.setdefault(new, 1 << len(bits))
            begun.append(bit)
            possible |= bit
            if returned is None:
                indeterminate |= bit
            else:
                updates[number] = bit
        if returned is not None:
            heappush(waiting, _Waiting(returned, step, possible, concurrent, len(begun)))
    return None


class _Waiting(NamedTuple):
    """A pending operation, with the state of `find_impossible_read` at its invocation."""

    returned: int
    step: Step
    possible: int
    concurrent: int
    updates_begun: int


class _Block(msgspec.Struct):
    """A block's first return and last invocation (row indexes), and the steps that they belong to."""

    first_end: int = NEVER
    last_begin: int = INITIAL_WRITE - 1
    ends: Step | None = None
    begins: Step | None = None


class _Values(msgspec.Struct):
    """For each value its write, its reads, and the cas that replaced it."""

    writer: dict[Any, Step] = msgspec.field(default_factory=dict)
    readers: dict[Any, list[Step]] = msgspec.field(default_factory=lambda: defaultdict(list))
    replacer: dict[Any, Step] = msgspec.field(default_factory=dict)


def _check_values(values: _Values, unanswered: dict[Any, Step], initial: Any) -> tuple[Step, ...]:
    """Match each observed value with its write. An indeterminate write took effect if its value was observed."""
    wanted = [*values.readers, *(step.value[0] for step in values.writer.values() if step.f == "cas")]
    while wanted:
        value = wanted.pop()
        if (step := unanswered.pop(value, None)) is not None:
            values.writer[value] = step
            if step.f == "cas":
                wanted.append(step.value[0])
    for value, reads in values.readers.items():
        if value not in values.writer and value != initial:
            return (reads[0],)
    for step in values.writer.values():
        if step.f == "cas":
            old = step.value[0]
            if (other := values.replacer.setdefault(old, step)) is not step:
                return (other, step)  # Only one cas can replace a unique value.
    return _check_blocks(values, initial)


def _check_blocks(values: _Values, initial: Any) -> tuple[Step, ...]:
    forward: list[_Block] = []
    backward: list[_Block] = []
    roots = [initial, *(value for value, step in values.writer.items() if step.f != "cas")]
    for root in roots:
        block = _Block(first_end=INITIAL_WRITE) if root == initial else _Block()
        if conflict := _add_chain(block, values, root):
            return conflict
        (forward if block.first_end < block.last_begin else backward).append(block)
    if unreachable := _unreachable_cas(values, roots):
        return unreachable
    return _overlap(forward, backward)


def _add_chain(block: _Block, values: _Values, value: Any) -> tuple[Step, ...]:
    """Add the chain of operations that starts at `value`. Return two that contradict real time, if any.

    The order is fixed: the write, its reads in any order, the cas that replaced it, the reads of that, and so on.
    """
    while True:
        writer = values.writer.get(value)
        if writer is not None and (conflict := _extend_zone(block, writer, block.begins)):
            return conflict
        before = block.begins
        for reader in values.readers.get(value, ()):
            if conflict := _extend_zone(block, reader, before):
                return conflict
        replacer = values.replacer.get(value)
        if replacer is None:
            return ()
        value = replacer.value[1]


def _extend_zone(block: _Block, step: Step, before: Step | None) -> tuple[Step, ...]:
    """Extend the zone by `step`. Return both steps if it returned before its predecessor `before` began."""
    _number, _f, _value, invoked, returned = step
    if returned is None:
        returned = NEVER
    if before is not None and returned < before.invoked:
        return before, step
    if returned < block.first_end:
        block.first_end, block.ends = returned, step
    if invoked > block.last_begin:
        block.last_begin, block.begins = invoked, step
    return ()


def _unreachable_cas(values: _Values, roots: list[Any]) -> tuple[Step, ...]:
    """Return the compare-and-sets that no chain from a write reaches."""
    if not values.replacer:
        return ()
    reached = set(roots)
    for root in roots:
        value = root
        while (step := values.replacer.get(value)) is not None:
            value = step.value[1]
            reached.add(value)
    return tuple(step for value, step in values.writer.items() if value not in reached)


def _overlap(forward: list[_Block], backward: list[_Block]) -> tuple[Step, ...]:
    """Return the steps at the ends of two zones that conflict, or ()."""
    forward.sort(key=lambda block: block.first_end)
    for block, following in pairwise(forward):
        if following.first_end < block.last_begin:
            return _outermost(block, following)
    starts = [block.first_end for block in forward]
    for block in backward:
        position = bisect_left(starts, block.last_begin) - 1
        if position >= 0 and block.first_end < forward[position].last_begin:
            return _outermost(forward[position], block)
    return ()


def _outermost(*blocks: _Block) -> tuple[Step, ...]:
    steps = [step for block in blocks for step in (block.ends, block.begins) if step is not None]
    return tuple({step.number: step for step in steps}.values())
