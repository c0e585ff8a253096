"""Finds most stale reads of a register in one pass over its history.

The pass keeps a superset of the values that the register can hold. A read of any other value is impossible:

    write 1  [--]                possible afterwards: 1
    write 2        [--]          possible afterwards: 2
    read 1               [--]    impossible

A compare-and-set (cas) both observes a value, as a read does, and updates it, as a write does.
"""

from collections.abc import Hashable, Sequence

import msgspec

from chaosctl.analysis.checks.linearizability.plan import ObjectOperation, timeline

ValueBits = int
"""A set of values. Each distinct value has one bit, so that unions and intersections are fast."""


def find_impossible_read(operations: Sequence[ObjectOperation], initial: Hashable) -> ObjectOperation | None:
    """Return the first read or cas that observed a value which the register cannot have held, or None."""
    values = _PossibleValues(initial)
    for index, is_return in timeline(operations):
        if not is_return:
            values.invoke(operations[index])
        elif not values.complete(operations[index]):
            return operations[index]
    return None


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

    def invoke(self, operation: ObjectOperation) -> None:
        """Add the value of an update, and remember what the operation may observe so far."""
        concurrent = self._indeterminate
        for bit in self._pending_updates.values():
            concurrent |= bit

        if operation.f != "read":
            bit = self._assign_bit(operation.written)
            self._updates.append(bit)
            self._possible |= bit
            if operation.return_row is None:
                self._indeterminate |= bit
            else:
                self._pending_updates[operation.number] = bit

        if operation.return_row is not None:
            self._invocations[operation.number] = _Invocation(self._possible, concurrent, len(self._updates))

    def complete(self, operation: ObjectOperation) -> bool:
        """Narrow the values at the return of `operation`. Return False if it observed an impossible one."""
        invocation = self._invocations.pop(operation.number)
        # The concurrent updates are those that were pending at the invocation, and those that began since.
        concurrent = invocation.concurrent
        for bit in self._updates[invocation.update_count :]:
            concurrent |= bit

        observable = invocation.possible | concurrent
        # A read or a cas has observed a value. If no update of that value has begun, it has no bit and matches nothing.
        if operation.f != "write" and not observable & self._bits.get(operation.observed, 0):
            return False

        own = self._bits[operation.value] if operation.f == "read" else self._pending_updates.pop(operation.number)
        self._possible &= concurrent | own
        return True

    def _assign_bit(self, value: Hashable) -> ValueBits:
        """Return the bit of a value. A new value gets the lowest unused bit."""
        if value not in self._bits:
            self._bits[value] = 1 << len(self._bits)
        return self._bits[value]
