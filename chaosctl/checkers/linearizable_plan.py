"""Turns the history of one object into the input of the linearizability search: a list of return points.

The search makes choices only when an operation returns, and then only among the operations that are pending. A
`ReturnPoint` lists these. Each pending operation has a bit, so that a set of them is an int:

    row      0  1  2  3  4  5    bit         return point   returns   pending
    write 1  [--------------]    0b01        row 2          write 2   write 1, write 2
    write 2     [--]             0b10        row 4          read 1    write 1, read 1
    read 1            [--]       0b10        row 5          write 1   write 1

The read reuses the bit of `write 2`, so the ints stay small however long the history is. States and operations are
numbered too (`Transitions`), so the search never hashes or compares the values themselves.
"""

import sys
from collections.abc import Hashable, Iterator, Sequence
from heapq import heappop, heappush
from typing import Any, NamedTuple

import msgspec

from chaosctl.checkers.linearizable_models import IMPOSSIBLE, Model

NEVER = 1 << 62
"""The return row of an indeterminate operation: after every row."""

NO_STATE = -1
"""The result of an impossible transition."""

STATE_BYTES = 400
"""Approximate memory per state, in addition to its value."""


Bits = int
"""A set of pending operations: the sum of their bits."""


class Step(NamedTuple):
    """An operation on one object. `invoked` and `returned` are row indexes."""

    number: int
    """Identifies the operation for the caller."""
    f: str
    """The name of the operation, such as "read"."""
    value: Any
    """The result for operations in `Model.answers`, otherwise the argument."""
    invoked: int
    returned: int | None
    """None if the operation is indeterminate."""


class Pending(msgspec.Struct, frozen=True, order=True, gc=False):
    """An operation that was invoked and has not returned yet. Instances sort by their return."""

    returned: int
    """A row index, or NEVER."""
    bit: Bits
    kind: int
    """Its number in `Transitions`. Equal operations share it."""
    state: int
    """The state that a read requires or a blind update produces, otherwise NO_STATE."""
    index: int
    """Its index in `Plan.steps`."""


class ReturnPoint(msgspec.Struct, gc=False):
    """The moment at which the operation `bit` returns, with all operations that are pending then."""

    bit: Bits
    returned: int
    """A row index."""
    needed: Bits
    """The successful operations that were invoked since the previous return."""
    optional: Bits
    """The indeterminate operations that were invoked since the previous return."""
    blind: Bits
    """The pending updates whose effect does not depend on the state, such as writes."""
    updates: tuple[Pending, ...]
    reads: tuple[Pending, ...]
    reads_by_state: dict[int, Bits]
    """The pending reads that each state explains."""


class Candidates(msgspec.Struct, gc=False):
    """The updates that may take effect before a return point."""

    updates: list[Pending]
    """Latest return first."""
    earlier_equals: dict[Bits, Bits]
    """For each update, the equal ones that return earlier. Empty if all updates differ."""


class Plan:
    """The return points of a history. `steps` must be in order of invocation.

    `points` starts empty and grows on demand, because most violations appear early in a history.
    """

    def __init__(self, steps: Sequence[Step], model: Model) -> None:
        self.steps = steps
        self.transitions = Transitions(model)
        self.points: list[ReturnPoint] = []
        self.bits: list[Bits] = []
        """The bit of each step that has been invoked so far."""
        self._timeline = timeline(steps)
        self._pending = _PendingOperations(self.transitions)
        self._candidates: dict[int, Candidates] = {}

    def grow(self) -> bool:
        """Append the next return point. Return False at the end of the history."""
        for index, is_return in self._timeline:
            if is_return:
                self.points.append(self._pending.complete(index))
                return True
            self.bits.append(self._pending.invoke(index, self.steps[index]))
        return False

    def candidates(self, position: int) -> Candidates:
        """Return the updates that may take effect before `points[position]`."""
        cached = self._candidates.get(position)
        if cached is None:
            updates = sorted(self.points[position].updates, reverse=True)
            cached = self._candidates[position] = Candidates(updates, _earlier_equals(updates))
        return cached


class Transitions:
    """A model's transition table, filled on demand.

    States are numbered. So are operations: the number of a name with a value, such as `write 1`, is called its kind.
    """

    def __init__(self, model: Model) -> None:
        self.model = model
        self.states: list[Hashable] = []
        self.table: list[dict[int, int]] = []
        """`table[state][kind]` caches `move(state, kind)`."""
        self.implied_states: list[int] = []
        """By kind, the state that a read requires or a blind update produces, otherwise NO_STATE."""
        self.size_bytes = 0
        """Approximate memory of all states so far."""
        self._state_numbers: dict[Hashable, int] = {}
        self._operations: list[tuple[str, Hashable]] = []
        self._kinds: dict[tuple[str, Hashable], int] = {}

    def state(self, state: Hashable) -> int:
        """Return the number of a state."""
        number = self._state_numbers.get(state)
        if number is None:
            number = self._state_numbers[state] = len(self.states)
            self.states.append(state)
            self.table.append({})
            self.size_bytes += STATE_BYTES + sys.getsizeof(state)
        return number

    def kind(self, f: str, value: Hashable) -> int:
        """Return the number of an operation."""
        kind = self._kinds.get((f, value))
        if kind is None:
            kind = self._kinds[f, value] = len(self._operations)
            self._operations.append((f, value))
            self.implied_states.append(self._implied_state(f, value))
        return kind

    def move(self, state: int, kind: int) -> int:
        """Return the state after an operation of this kind, or NO_STATE."""
        moves = self.table[state]
        cached = moves.get(kind)
        if cached is None:
            f, value = self._operations[kind]
            after = self.model.apply(self.states[state], f, value)
            cached = moves[kind] = NO_STATE if after is IMPOSSIBLE else self.state(after)
        return cached

    def _implied_state(self, f: str, value: Hashable) -> int:
        if f in self.model.reads:
            return self.state(self.model.state_of(value))
        if f in self.model.blind:
            return self.state(self.model.apply(self.model.initial, f, value))
        return NO_STATE


def timeline(steps: Sequence[Step]) -> Iterator[tuple[int, bool]]:
    """Yield each invocation and return in the order of the history, as (index in `steps`, whether it is a return)."""
    returns: list[tuple[int, int]] = []  # A heap of (row, index).
    for index, step in enumerate(steps):
        while returns and returns[0][0] < step.invoked:
            _row, returning = heappop(returns)
            yield returning, True
        yield index, False
        if step.returned is not None:
            heappush(returns, (step.returned, index))
    for _row, returning in sorted(returns):
        yield returning, True


class _PendingOperations:
    """Tracks the pending operations along the timeline, by their index in `Plan.steps`."""

    def __init__(self, transitions: Transitions) -> None:
        self._transitions = transitions
        self._reads: dict[int, Pending] = {}
        self._updates: dict[int, Pending] = {}
        self._free_bits: list[Bits] = []
        self._needed = self._optional = self._blind = 0
        # Return points share these snapshots while nothing changes, to save memory. None means outdated.
        self._update_snapshot: tuple[Pending, ...] | None = None
        self._read_snapshot: tuple[Pending, ...] | None = None
        self._reads_by_state: dict[int, Bits] = {}

    def invoke(self, index: int, step: Step) -> Bits:
        """Add an operation, and return its bit."""
        bit = self._free_bits.pop() if self._free_bits else 1 << (len(self._updates) + len(self._reads))
        if step.returned is None:
            returned = NEVER
            self._optional |= bit
        else:
            returned = step.returned
            self._needed |= bit

        transitions = self._transitions
        kind = transitions.kind(step.f, step.value)
        operation = Pending(returned, bit, kind, transitions.implied_states[kind], index)
        if step.f in transitions.model.reads:
            self._reads[index] = operation
            self._read_snapshot = None
        else:
            self._updates[index] = operation
            self._update_snapshot = None
            if step.f in transitions.model.blind:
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
        self._needed = self._optional = 0
        return point

    def _return_point(self, operation: Pending) -> ReturnPoint:
        if self._update_snapshot is None:
            self._update_snapshot = tuple(self._updates.values())
        if self._read_snapshot is None:
            self._read_snapshot = tuple(self._reads.values())
            self._reads_by_state = {}
            for read in self._read_snapshot:
                self._reads_by_state[read.state] = self._reads_by_state.get(read.state, 0) | read.bit
        return ReturnPoint(
            operation.bit,
            operation.returned,
            self._needed,
            self._optional,
            self._blind,
            self._update_snapshot,
            self._read_snapshot,
            self._reads_by_state,
        )


def _earlier_equals(updates: list[Pending]) -> dict[Bits, Bits]:
    """Compute `Candidates.earlier_equals` for updates that are sorted latest return first."""
    if len({update.kind for update in updates}) == len(updates):
        return {}
    earlier: dict[Bits, Bits] = {}
    by_kind: dict[int, Bits] = {}
    for update in reversed(updates):
        earlier[update.bit] = by_kind.get(update.kind, 0)
        by_kind[update.kind] = earlier[update.bit] | update.bit
    return earlier
