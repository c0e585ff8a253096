"""Decides whether one object is linearizable, if possible without the expensive `search`.

For a register, it tries two shortcuts first: zones, and then a pass over the possible values.

Zones decide a history in O(n log n) if no value is written twice (P. Gibbons and E. Korach, "Testing Shared Memories",
1997).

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

The second shortcut finds most stale reads in one pass. It keeps a superset of the values that the register can hold. A
read of any other value is impossible:

    write 1  [--]                possible afterwards: 1
    write 2        [--]          possible afterwards: 2
    read 1               [--]    impossible

Unlike zones, it also works for a history in which the same value is written more than once. But it can only find a
violation: if it finds none, the search must still decide.

A *step* is one operation of the history. An *update* is a write or a cas. A cas also observes a value, as a read does.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Hashable, Sequence
from itertools import pairwise

import msgspec

from chaosctl.analysis.checks.linearizability.models import Model, Register
from chaosctl.analysis.checks.linearizability.plan import ObjectOperation, timeline
from chaosctl.analysis.checks.linearizability.search import LinearizationResult, search
from chaosctl.analysis.history.records import BEFORE_FIRST_ROW
from chaosctl.support.units import END_OF_TIME

Conflict = tuple[ObjectOperation, ...]
"""Steps that have no valid order. Empty if there are none."""

ValueBits = int
"""A set of values. Each distinct value has one bit, so that unions and intersections are fast."""


def decide_linearizability(steps: Sequence[ObjectOperation], model: Model, budget: int) -> LinearizationResult:
    """Decide whether the steps are linearizable. For a register, two shortcuts often make the search unnecessary."""
    if isinstance(model, Register):
        conflict = find_zone_conflict(steps, model.initial)
        if conflict is not None:  # The zones decided the history. An empty conflict means that it is valid.
            return LinearizationResult(is_linearizable=not conflict, configurations=0, conflict=conflict)

        read = find_impossible_read(steps, model.initial)
        if read is not None:
            return LinearizationResult(is_linearizable=False, configurations=0, impossible_read_row=read.return_row)
    return search(steps, model, budget)


def find_zone_conflict(steps: Sequence[ObjectOperation], initial: Hashable) -> Conflict | None:
    """Decide whether the steps are linearizable.

    There are three possible results:

    - Some steps: these conflict, so the history is not linearizable.
    - No steps, `()`: the history is linearizable.
    - None: a value is written twice, so zones cannot decide the history and the caller must search.
    """
    values = _StepsByValue()
    unanswered: dict[Hashable, ObjectOperation] = {}
    for step in steps:
        if step.f == "read":
            values.readers[step.value].append(step)
            continue
        written = step.written
        if written in values.writer or written in unanswered or written == initial:
            return None
        if step.return_row is None:
            unanswered[written] = step
        else:
            values.writer[written] = step

    _add_observed_writes(values, unanswered)
    # We go backwards, so that the first of several compare-and-sets of one value remains in the dict.
    values.replacer = {step.observed: step for step in reversed(values.writer.values()) if step.f == "cas"}

    if conflict := _find_unwritten_read(values, initial):
        return conflict
    if conflict := _find_double_replacement(values):
        return conflict
    return _find_block_conflict(values, initial)


def find_impossible_read(steps: Sequence[ObjectOperation], initial: Hashable) -> ObjectOperation | None:
    """Return the first read or cas that observed a value which the register cannot have held, or None."""
    values = _PossibleValues(initial)
    for index, is_return in timeline(steps):
        if not is_return:
            values.invoke(steps[index])
        elif not values.complete(steps[index]):
            return steps[index]
    return None


# Zones.


class _Block(msgspec.Struct):
    """The two ends of a block's zone: their rows, and the steps that they belong to.

    The defaults lie after and before all rows, so the first step that is added replaces both.

    The initial value has no write, and counts as written at BEFORE_FIRST_ROW. The default of `last_invocation` lies
    even before that row, so the zone of an initial value that nobody observed is backward, and conflicts with no other.
    """

    first_return: int = END_OF_TIME
    last_invocation: int = BEFORE_FIRST_ROW - 1
    first_to_return: ObjectOperation | None = None
    last_invoked: ObjectOperation | None = None

    def extend(self, step: ObjectOperation, before: ObjectOperation | None) -> Conflict:
        """Extend the zone by `step`, which must take effect after the step `before`.

        If `step` returned before `before` began, that order is impossible, and we return the two steps as a conflict.
        Otherwise we return the empty conflict.
        """
        return_row = step.end_row
        if before is not None and return_row < before.invocation_row:
            return before, step
        if return_row < self.first_return:
            self.first_return = return_row
            self.first_to_return = step
        if step.invocation_row > self.last_invocation:
            self.last_invocation = step.invocation_row
            self.last_invoked = step
        return ()


class _StepsByValue(msgspec.Struct):
    """For each value its write, its reads, and the first cas that replaced it."""

    writer: dict[Hashable, ObjectOperation] = msgspec.field(default_factory=dict)
    readers: dict[Hashable, list[ObjectOperation]] = msgspec.field(default_factory=lambda: defaultdict(list))
    replacer: dict[Hashable, ObjectOperation] = msgspec.field(default_factory=dict)


def _add_observed_writes(values: _StepsByValue, unanswered: dict[Hashable, ObjectOperation]) -> None:
    """Move the unanswered updates whose value was observed to `values`. The others need not have happened.

    If such an update is a cas, it observed a value in turn. That value's update must then have happened too.
    """
    observed = list(values.readers)
    observed += [step.observed for step in values.writer.values() if step.f == "cas"]
    while observed:
        value = observed.pop()
        if (step := unanswered.pop(value, None)) is not None:
            values.writer[value] = step
            if step.f == "cas":
                observed.append(step.observed)


def _find_unwritten_read(values: _StepsByValue, initial: Hashable) -> Conflict:
    """Return a read of a value that was never written."""
    for value, reads in values.readers.items():
        if value not in values.writer and value != initial:
            return (reads[0],)
    return ()


def _find_double_replacement(values: _StepsByValue) -> Conflict:
    """Return two compare-and-sets that replaced the same value. A value never comes back, so only one can succeed."""
    for step in values.writer.values():
        if step.f == "cas" and values.replacer[step.observed] is not step:
            return (values.replacer[step.observed], step)
    return ()


def _find_block_conflict(values: _StepsByValue, initial: Hashable) -> Conflict:
    """Build a block for the initial value and for each write. Return a conflict within one, or between two."""
    blocks = []
    # A root is a value with which a block begins. A cas begins no block: it continues the block of the value it found.
    roots = [initial, *(value for value, step in values.writer.items() if step.f != "cas")]
    for root in roots:
        block = _Block(first_return=BEFORE_FIRST_ROW) if root == initial else _Block()
        if conflict := _add_chain(block, values, root):
            return conflict
        blocks.append(block)
    return _find_unreachable_cas(values, roots) or _find_overlap(blocks)


def _add_chain(block: _Block, values: _StepsByValue, value: Hashable) -> Conflict:
    """Add the chain of operations that starts at `value` to the block.

    The order of a chain is fixed: the write of the value, its reads in any order, the cas that replaced the value, the
    reads of the new value, and so on. Return two steps for which real time contradicts this order, or () if there are
    none.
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


def _find_unreachable_cas(values: _StepsByValue, roots: list[Hashable]) -> Conflict:
    """Return the compare-and-sets that no chain from a write reaches.

    Such a cas found a value that nobody wrote, or is part of a circle such as `cas 1 2` and `cas 2 1`.
    """
    if not values.replacer:
        return ()
    reached = set(roots)
    for root in roots:
        value = root
        while (step := values.replacer.get(value)) is not None:
            value = step.written
            reached.add(value)
    return tuple(step for value, step in values.writer.items() if value not in reached)


def _find_overlap(blocks: list[_Block]) -> Conflict:
    """Return the steps at the ends of two zones that conflict, or ()."""
    forward = [block for block in blocks if block.first_return < block.last_invocation]
    backward = [block for block in blocks if block.first_return >= block.last_invocation]
    forward.sort(key=lambda block: block.first_return)

    for block, following in pairwise(forward):
        if following.first_return < block.last_invocation:
            return _zone_ends(block, following)

    starts = [block.first_return for block in forward]
    for block in backward:
        # Forward zones are disjoint by now, so only the last one that begins before this zone can contain it.
        position = bisect_left(starts, block.last_invocation) - 1
        if position >= 0 and block.first_return < forward[position].last_invocation:
            return _zone_ends(forward[position], block)
    return ()


def _zone_ends(*blocks: _Block) -> Conflict:
    """Return the steps that begin and end these zones, each once."""
    by_number: dict[int, ObjectOperation] = {}
    for block in blocks:
        for step in (block.first_to_return, block.last_invoked):
            if step is not None:
                by_number[step.number] = step
    return tuple(by_number.values())


# The possible values.


class _Invocation(msgspec.Struct, gc=False):
    """What `_PossibleValues` knew when an operation was invoked."""

    possible: ValueBits
    """The values that the register could hold."""
    concurrent: ValueBits
    """The values of the updates that were pending."""
    update_count: int
    """How many updates had been invoked."""


class _PossibleValues:
    """A superset of the values that a register can hold, along the timeline.

    An update adds its value when it begins, because it may take effect at once. An operation that returns has taken
    effect, and the register then held the value that it wrote or read. Only a concurrent update can have changed that
    since. So at a return we keep only the operation's own value and those of concurrent updates.
    """

    def __init__(self, initial: Hashable) -> None:
        self._bits = {initial: 1}
        """The bit of each value that the history has written so far, and of the initial value."""
        self._possible = self._bits[initial]
        self._indeterminate = 0
        """The values of indeterminate updates. These got no answer, so they may take effect at any later time."""
        self._updates: list[ValueBits] = []
        """The value of every update so far, in order of invocation."""
        self._pending_updates: dict[int, ValueBits] = {}
        """The value of each pending update that will return, by `ObjectOperation.number`."""
        self._invocations: dict[int, _Invocation] = {}
        """The operations that have yet to return, by `ObjectOperation.number`."""

    def invoke(self, step: ObjectOperation) -> None:
        """Add the value of an update, and remember what the operation may observe so far."""
        concurrent = self._indeterminate
        for bit in self._pending_updates.values():
            concurrent |= bit

        if step.f != "read":
            bit = self._assign_bit(step.written)
            self._updates.append(bit)
            self._possible |= bit
            if step.return_row is None:
                self._indeterminate |= bit
            else:
                self._pending_updates[step.number] = bit

        if step.return_row is not None:
            self._invocations[step.number] = _Invocation(self._possible, concurrent, len(self._updates))

    def complete(self, step: ObjectOperation) -> bool:
        """Narrow the values at the return of `step`. Return False if it observed an impossible one."""
        invocation = self._invocations.pop(step.number)
        # The concurrent updates are those that were pending at the invocation, and those that began since.
        concurrent = invocation.concurrent
        for bit in self._updates[invocation.update_count :]:
            concurrent |= bit

        observable = invocation.possible | concurrent
        # A read or a cas has observed a value. If no update of that value has begun, it has no bit and matches nothing.
        if step.f != "write" and not observable & self._bits.get(step.observed, 0):
            return False

        own = self._bits[step.value] if step.f == "read" else self._pending_updates.pop(step.number)
        self._possible &= concurrent | own
        return True

    def _assign_bit(self, value: Hashable) -> ValueBits:
        """Return the bit of a value. A new value gets the lowest unused bit."""
        if value not in self._bits:
            self._bits[value] = 1 << len(self._bits)
        return self._bits[value]
