"""Turns the history of one object into the input of the linearizability search: a list of return points.

A *row* is the position of an invocation or a return in the history.

The search looks for an order of the operations that explains every answer. It makes choices only when an operation
returns, and then only among the *pending* operations: those that were invoked and have not returned before. A
`ReturnPoint` lists these. Each pending operation has a bit, so that a set of them is an int:

    row      0  1  2  3  4  5    bit         return point   returns   pending
    write 1  [--------------]    0b01        row 2          write 2   write 1, write 2
    write 2     [--]             0b10        row 4          read 1    write 1, read 1
    read 1            [--]       0b10        row 5          write 1   write 1

The read reuses the bit of `write 2`, so the ints stay small however long the history is. States and operations are
numbered too (`Transitions`), so the search never hashes or compares the values themselves.

An indeterminate operation stays pending for ever, and may take effect or not. An update is *blind* if its effect does
not depend on the state: a write is blind, and a compare-and-set (cas) is not.
"""

from __future__ import annotations

import sys
from collections.abc import Hashable, Iterator, Sequence
from heapq import heappop, heappush
from typing import Any

import msgspec

from chaosctl.analysis.checks.linearizability.models import IMPOSSIBLE, Model
from chaosctl.support.units import END_OF_TIME

NO_STATE = -1
"""What `Transitions.move` returns for an operation that is impossible in the state, such as `cas 1 2` in state 3."""

NO_IMPLIED_STATE = -1
"""The `Pending.implied_state` of an update that is not blind, such as a cas or an append."""

NO_VALUE = object()
"""Marks an operation that observes or writes no whole value, such as an append."""

STATE_BYTES = 400
"""Approximate memory per state, in addition to its value."""


Bits = int
"""A set of pending operations: the sum of their bits."""


StateNumber = int
"""A state of the model, as numbered by `Transitions`."""

Opcode = int
"""The number of an operation's name and value, such as `write 1`. Equal operations share it."""


class SearchPlan:
    """The return points of a history. `operations` must be in order of invocation.

    `points` starts empty and grows on demand, because most violations appear early in a history.
    """

    def __init__(self, operations: Sequence[ObjectOperation], model: Model) -> None:
        self.operations = operations
        self.transitions = Transitions(model)
        self.return_count = sum(each.return_row is not None for each in operations)
        """The length of `points` once it is fully grown."""
        self.points: list[ReturnPoint] = []
        self.bits: list[Bits] = []
        """The bit of each operation that has been invoked so far."""
        self._timeline = timeline(operations)
        self._pending = _PendingOperations(self.transitions)
        self._candidates: dict[int, Candidates] = {}

    def grow(self) -> bool:
        """Append the next return point. Return False at the end of the history."""
        for index, is_return in self._timeline:  # It is an iterator, so we go on where the last call stopped.
            if is_return:
                self.points.append(self._pending.complete(index))
                return True
            self.bits.append(self._pending.invoke(index, self.operations[index]))
        return False

    def candidates(self, position: int) -> Candidates:
        """Return the updates that may take effect before `points[position]`."""
        cached = self._candidates.get(position)
        if cached is None:
            updates = sorted(self.points[position].updates, reverse=True)
            cached = self._candidates[position] = Candidates(updates, _earlier_equals(updates))
        return cached


class ReturnPoint(msgspec.Struct, gc=False):
    """The moment at which the operation `bit` returns, with all operations that are pending then."""

    bit: Bits
    return_row: int
    newly_needed: Bits
    """The successful operations that were invoked since the previous return. They must take effect."""
    newly_optional: Bits
    """The indeterminate operations that were invoked since the previous return. They may take effect."""
    blind: Bits
    """The pending updates whose effect does not depend on the state, such as writes."""
    updates: tuple[Pending, ...]
    """All pending operations that change the state."""
    reads: tuple[Pending, ...]
    reads_by_state: dict[StateNumber, Bits]
    """The pending reads that each state explains."""


class Pending(msgspec.Struct, frozen=True, order=True, gc=False):
    """An operation that was invoked and has not returned yet. Instances sort by their return."""

    return_row: int
    """The row at which the operation returns, or END_OF_TIME if it is indeterminate."""
    bit: Bits
    opcode: Opcode
    implied_state: StateNumber
    """The state that a read requires or a blind update produces, otherwise NO_IMPLIED_STATE."""
    operation_index: int
    """Its index in `SearchPlan.operations`."""
    is_blind: bool


class Candidates(msgspec.Struct, gc=False):
    """The updates that may take effect before a return point."""

    updates: list[Pending]
    """The pending updates, sorted so that the update which returns last comes first.

    The search pushes them onto a stack in this order, and so begins with the update that returns first.
    """
    earlier_equals: dict[Bits, Bits]
    """For each update's bit, the equal updates that return earlier. The search tries only the first of equal updates.

    Empty if all updates differ.
    """


def _earlier_equals(updates: list[Pending]) -> dict[Bits, Bits]:
    """Compute `Candidates.earlier_equals` for updates that are sorted latest return first."""
    if len({update.opcode for update in updates}) == len(updates):
        return {}
    earlier: dict[Bits, Bits] = {}
    bits_by_opcode: dict[Opcode, Bits] = {}
    for update in reversed(updates):
        earlier[update.bit] = bits_by_opcode.get(update.opcode, 0)
        bits_by_opcode[update.opcode] = earlier[update.bit] | update.bit
    return earlier


# The input: the operations of a history.


class ObjectOperation(msgspec.Struct, frozen=True, gc=False):
    """An operation on one object. Its two rows are indexes in the history, and give the order in real time."""

    number: int
    """Identifies the operation for the caller."""
    f: str
    """The verb of the operation, such as "read", whatever its name is."""
    value: Any
    """The result for operations in `Model.result_operations`, otherwise the argument."""
    invocation_row: int
    return_row: int | None
    """The row at which the operation returned, or None if it is indeterminate."""

    @property
    def end_row(self) -> int:
        """The row by which it had taken effect: its return, or END_OF_TIME if it is indeterminate."""
        return END_OF_TIME if self.return_row is None else self.return_row

    @property
    def observed(self) -> Any:
        """The value that a read or a cas found, or NO_VALUE."""
        if self.f == "cas":
            return self.value[0]
        return self.value if self.f in ("read", "get") else NO_VALUE

    @property
    def written(self) -> Any:
        """The value that a write or a cas stored, or NO_VALUE."""
        if self.f == "cas":
            return self.value[1]
        return self.value if self.f in ("write", "put") else NO_VALUE


def timeline(operations: Sequence[ObjectOperation]) -> Iterator[tuple[int, bool]]:
    """Yield each invocation and return in the order of the history, as (index, whether it is a return)."""
    returns: list[tuple[int, int]] = []  # A heap of (row, index).
    for index, operation in enumerate(operations):
        while returns:
            return_row, returning = returns[0]
            if return_row >= operation.invocation_row:
                break
            heappop(returns)
            yield returning, True
        yield index, False
        if operation.return_row is not None:
            heappush(returns, (operation.return_row, index))
    for _row, returning in sorted(returns):
        yield returning, True


# From operations to return points.


class _PendingOperations:
    """Tracks the pending operations along the timeline, by their index in `SearchPlan.operations`."""

    def __init__(self, transitions: Transitions) -> None:
        self._transitions = transitions
        self._reads: dict[int, Pending] = {}
        self._updates: dict[int, Pending] = {}
        self._free_bits: list[Bits] = []
        # These three become the fields of the next `ReturnPoint`.
        self._newly_needed: Bits = 0
        self._newly_optional: Bits = 0
        self._blind: Bits = 0
        # Return points share these snapshots while nothing changes, to save memory. None means outdated.
        self._update_snapshot: tuple[Pending, ...] | None = None
        self._read_snapshot: tuple[Pending, ...] | None = None
        self._reads_by_state: dict[int, Bits] = {}

    def invoke(self, index: int, operation: ObjectOperation) -> Bits:
        """Add an operation, and return its bit."""
        # If no bit is free, the n pending operations hold exactly the lowest n bits. The next one is then unused.
        pending_count = len(self._updates) + len(self._reads)
        bit = self._free_bits.pop() if self._free_bits else 1 << pending_count
        if operation.return_row is None:
            return_row = END_OF_TIME
            self._newly_optional |= bit
        else:
            return_row = operation.return_row
            self._newly_needed |= bit

        transitions = self._transitions
        opcode = transitions.opcode_of(operation.f, operation.value)
        is_blind = operation.f in transitions.model.blind_updates
        pending = Pending(return_row, bit, opcode, transitions.implied_states[opcode], index, is_blind)
        if operation.f in transitions.model.reads:
            self._reads[index] = pending
            self._read_snapshot = None
        else:
            self._updates[index] = pending
            self._update_snapshot = None
            if is_blind:
                self._blind |= bit
        return bit

    def complete(self, index: int) -> ReturnPoint:
        """Remove an operation. Return its return point, at which it still counts as pending."""
        if index in self._reads:
            point = self._return_point(self._reads[index])
            del self._reads[index]
            self._read_snapshot = None
        else:
            point = self._return_point(self._updates[index])
            del self._updates[index]
            self._update_snapshot = None
            self._blind &= ~point.bit
        self._free_bits.append(point.bit)
        self._newly_needed = 0
        self._newly_optional = 0
        return point

    def _return_point(self, operation: Pending) -> ReturnPoint:
        if self._update_snapshot is None:
            self._update_snapshot = tuple(self._updates.values())
        if self._read_snapshot is None:
            self._read_snapshot = tuple(self._reads.values())
            self._reads_by_state = {}
            for read in self._read_snapshot:
                state = read.implied_state
                self._reads_by_state[state] = self._reads_by_state.get(state, 0) | read.bit
        return ReturnPoint(  # Without keywords, for speed: this runs once per operation.
            operation.bit,
            operation.return_row,
            self._newly_needed,
            self._newly_optional,
            self._blind,
            self._update_snapshot,
            self._read_snapshot,
            self._reads_by_state,
        )


# Numbers for states and operations.


class Transitions:
    """A model's transition table, filled on demand. It gives each state and each distinct operation a number."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.states: list[Hashable] = []
        self.table: list[dict[Opcode, StateNumber]] = []
        """`table[state][opcode]` caches `move(state, opcode)`."""
        self.implied_states: list[StateNumber] = []
        """By opcode, the state that a read requires or a blind update produces, otherwise NO_IMPLIED_STATE."""
        self.size_bytes = 0
        """Approximate memory of all states so far."""
        self._state_numbers: dict[Hashable, int] = {}
        self._operations: list[tuple[str, Hashable]] = []
        self._opcodes: dict[tuple[str, Hashable], Opcode] = {}

    def state_number(self, state: Hashable) -> StateNumber:
        """Return the number of a state."""
        number = self._state_numbers.get(state)
        if number is None:
            number = self._state_numbers[state] = len(self.states)
            self.states.append(state)
            self.table.append({})
            self.size_bytes += STATE_BYTES + sys.getsizeof(state)
        return number

    def opcode_of(self, f: str, value: Hashable) -> Opcode:
        """Return the number of an operation."""
        opcode = self._opcodes.get((f, value))
        if opcode is None:
            opcode = self._opcodes[f, value] = len(self._operations)
            self._operations.append((f, value))
            self.implied_states.append(self._implied_state(f, value))
        return opcode

    def move(self, state: StateNumber, opcode: Opcode) -> StateNumber:
        """Return the state after an operation, or NO_STATE."""
        moves = self.table[state]
        next_state = moves.get(opcode)
        if next_state is None:
            f, value = self._operations[opcode]
            result = self.model.apply(self.states[state], f, value)
            next_state = NO_STATE if result is IMPOSSIBLE else self.state_number(result)
            moves[opcode] = next_state
        return next_state

    def _implied_state(self, f: str, value: Hashable) -> StateNumber:
        """Return the state that a read requires or a blind update produces, otherwise NO_IMPLIED_STATE."""
        if f in self.model.reads:
            return self.state_number(self.model.state_of(value))
        if f in self.model.blind_updates:  # Any state gives the same result, so we use the initial one.
            return self.state_number(self.model.apply(self.model.initial, f, value))
        return NO_IMPLIED_STATE
