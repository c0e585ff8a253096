"""Two shortcuts that decide most register histories without a search.

`find_zone_conflict` is exact if no value is written twice, and takes O(n log n). P. Gibbons and E. Korach, "Testing
Shared Memories" (1997). A write, its reads and the compare-and-sets that build on it form a block, which no other
operation can interrupt. The block's zone lies between its first return and its last invocation. If the return comes
first, the zone is forward and the block covers all of it. Otherwise it is backward, and the block fits at any instant
in it. The history is linearizable exactly if each block is, no two forward zones overlap, and no backward zone lies
inside a forward one. Here one does, so the read is stale:

    write 1  [--]
    write 2        [--]          backward zone: the register holds 2 at some instant of this write
    read 1               [--]
                |========|       forward zone: the register holds 1 all this time

`find_impossible_read` allows repeated values. It finds most stale reads in one pass, but cannot prove a history valid.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Sequence
from itertools import pairwise

import msgspec

from chaosctl.checkers.linearizable_plan import NEVER, Step, timeline

INITIAL_WRITE = -1
"""The row index at which the initial value counts as written."""


Conflict = tuple[Step, ...]
"""Steps that have no valid order. Empty if there are none."""


def find_zone_conflict(steps: Sequence[Step], initial: Hashable) -> Conflict | None:
    """Return a conflict, () if the history is linearizable, or None if values are not unique."""
    values = _Values()
    unanswered: dict[Hashable, Step] = {}
    for step in steps:
        if step.f == "read":
            values.readers[step.value].append(step)
            continue
        written = written_value(step)
        if written in values.writer or written in unanswered or written == initial:
            return None
        if step.returned is None:
            unanswered[written] = step
        else:
            values.writer[written] = step
    _add_observed_writes(values, unanswered)
    return _unwritten_read(values, initial) or _index_replacers(values) or _check_blocks(values, initial)


def find_impossible_read(steps: Sequence[Step], initial: Hashable) -> Step | None:
    """Return the first read or cas that observed a value which the register cannot have held, or None."""
    values = _PossibleValues(initial)
    for index, is_return in timeline(steps):
        if not is_return:
            values.invoke(steps[index])
        elif not values.complete(steps[index]):
            return steps[index]
    return None


def written_value(step: Step) -> Hashable:
    """Return the value that a write or cas stores."""
    value: Hashable = step.value[1] if step.f == "cas" else step.value
    return value


def observed_value(step: Step) -> Hashable:
    """Return the value that a read or cas found."""
    value: Hashable = step.value[0] if step.f == "cas" else step.value
    return value


# Zones.


class _Block(msgspec.Struct):
    """The two ends of a block's zone: their rows, and the steps that they belong to."""

    first_return: int = NEVER
    last_invocation: int = INITIAL_WRITE - 1
    first_to_return: Step | None = None
    last_invoked: Step | None = None


class _Values(msgspec.Struct):
    """For each value its write, its reads, and the cas that replaced it."""

    writer: dict[Hashable, Step] = msgspec.field(default_factory=dict)
    readers: dict[Hashable, list[Step]] = msgspec.field(default_factory=lambda: defaultdict(list))
    replacer: dict[Hashable, Step] = msgspec.field(default_factory=dict)


def _add_observed_writes(values: _Values, unanswered: dict[Hashable, Step]) -> None:
    """Move the indeterminate updates whose value was observed to `values`. The others need not have happened."""
    observed = list(values.readers)
    observed += [observed_value(step) for step in values.writer.values() if step.f == "cas"]
    while observed:
        value = observed.pop()
        if (step := unanswered.pop(value, None)) is not None:
            values.writer[value] = step
            if step.f == "cas":
                observed.append(observed_value(step))


def _unwritten_read(values: _Values, initial: Hashable) -> Conflict:
    """Return a read of a value that was never written."""
    for value, reads in values.readers.items():
        if value not in values.writer and value != initial:
            return (reads[0],)
    return ()


def _index_replacers(values: _Values) -> Conflict:
    """Fill `values.replacer`. Values are unique, so two compare-and-sets that replaced the same one conflict."""
    for step in values.writer.values():
        if step.f == "cas":
            other = values.replacer.setdefault(observed_value(step), step)
            if other is not step:
                return (other, step)
    return ()


def _check_blocks(values: _Values, initial: Hashable) -> Conflict:
    """Build a block for the initial value and for each write. Return a conflict within one, or between two."""
    blocks = []
    roots = [initial, *(value for value, step in values.writer.items() if step.f != "cas")]
    for root in roots:
        block = _Block(first_return=INITIAL_WRITE) if root == initial else _Block()
        if conflict := _add_chain(block, values, root):
            return conflict
        blocks.append(block)
    return _unreachable_cas(values, roots) or _overlap(blocks)


def _add_chain(block: _Block, values: _Values, value: Hashable) -> Conflict:
    """Add the chain of operations that starts at `value`. Return two that contradict real time, if any.

    The order is fixed: the write, its reads in any order, the cas that replaced it, the reads of that, and so on.
    """
    while True:
        writer = values.writer.get(value)
        if writer is not None and (conflict := _extend_zone(block, writer, block.last_invoked)):
            return conflict
        before = block.last_invoked
        for reader in values.readers.get(value, ()):
            if conflict := _extend_zone(block, reader, before):
                return conflict
        replacer = values.replacer.get(value)
        if replacer is None:
            return ()
        value = written_value(replacer)


def _extend_zone(block: _Block, step: Step, before: Step | None) -> Conflict:
    """Extend the zone by `step`. Return both steps if it returned before its predecessor `before` began."""
    returned = NEVER if step.returned is None else step.returned
    if before is not None and returned < before.invoked:
        return before, step
    if returned < block.first_return:
        block.first_return = returned
        block.first_to_return = step
    if step.invoked > block.last_invocation:
        block.last_invocation = step.invoked
        block.last_invoked = step
    return ()


def _unreachable_cas(values: _Values, roots: list[Hashable]) -> Conflict:
    """Return the compare-and-sets that no chain from a write reaches."""
    if not values.replacer:
        return ()
    reached = set(roots)
    for root in roots:
        value = root
        while (step := values.replacer.get(value)) is not None:
            value = written_value(step)
            reached.add(value)
    return tuple(step for value, step in values.writer.items() if value not in reached)


def _overlap(blocks: list[_Block]) -> Conflict:
    """Return the steps at the ends of two zones that conflict, or ()."""
    forward = [block for block in blocks if block.first_return < block.last_invocation]
    backward = [block for block in blocks if block.first_return >= block.last_invocation]
    forward.sort(key=lambda block: block.first_return)
    for block, following in pairwise(forward):
        if following.first_return < block.last_invocation:
            return _zone_ends(block, following)
    starts = [block.first_return for block in forward]
    for block in backward:
        position = bisect_left(starts, block.last_invocation) - 1
        if position >= 0 and block.first_return < forward[position].last_invocation:
            return _zone_ends(forward[position], block)
    return ()


def _zone_ends(*blocks: _Block) -> Conflict:
    steps = [step for block in blocks for step in (block.first_to_return, block.last_invoked) if step is not None]
    return tuple({step.number: step for step in steps}.values())


# Possible values. Each value has a bit, so a set of values is an int.


class _Invocation(msgspec.Struct, gc=False):
    """What `_PossibleValues` knew when an operation was invoked."""

    possible: int
    concurrent: int
    """The values of the updates that were pending."""
    update_count: int


class _PossibleValues:
    """A superset of the values that a register can hold, along the timeline.

    An update adds its value when it begins. When an operation returns, only its own value and those of concurrent
    updates remain.
    """

    def __init__(self, initial: Hashable) -> None:
        self._bits = {initial: 1}
        self._possible = self._bits[initial]
        self._indeterminate = 0
        """The values of unanswered updates, which stay pending for ever."""
        self._updates: list[int] = []
        """The value of every update so far, in order of invocation."""
        self._pending_updates: dict[int, int] = {}
        """The value of each pending update that will return, by `Step.number`."""
        self._invocations: dict[int, _Invocation] = {}

    def invoke(self, step: Step) -> None:
        concurrent = self._indeterminate
        for bit in self._pending_updates.values():
            concurrent |= bit
        if step.f != "read":
            bit = self._bits.setdefault(written_value(step), 1 << len(self._bits))
            self._updates.append(bit)
            self._possible |= bit
            if step.returned is None:
                self._indeterminate |= bit
            else:
                self._pending_updates[step.number] = bit
        if step.returned is not None:
            self._invocations[step.number] = _Invocation(self._possible, concurrent, len(self._updates))

    def complete(self, step: Step) -> bool:
        """Narrow the values at the return of `step`. Return False if it observed an impossible one."""
        invocation = self._invocations.pop(step.number)
        concurrent = invocation.concurrent
        for bit in self._updates[invocation.update_count :]:
            concurrent |= bit
        observable = invocation.possible | concurrent
        if step.f != "write" and not observable & self._bits.get(observed_value(step), 0):
            return False
        own = self._bits[step.value] if step.f == "read" else self._pending_updates.pop(step.number)
        self._possible &= concurrent | own
        return True
