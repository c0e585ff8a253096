"""Prepares the history of one object for the linearizability search, so that the search works on integers.

- Each pending operation has a bit, so a set of them is an int. Bits are reused after an operation returns.
- Operations with the same name and value share a number, their kind.
- States are numbered, and `Transitions` caches the effect of each kind on each state.

A `Plan` is built lazily, because most violations appear early in a history.
"""

import sys
from collections.abc import Iterator, Sequence
from heapq import heappop, heappush
from typing import Any, NamedTuple

import msgspec

from chaosctl.checkers.linearizable_models import IMPOSSIBLE, Model

NEVER = 1 << 62
"""The return position of an indeterminate operation: after every row."""

NO_STATE = -1
"""The result of an impossible transition."""

STATE_BYTES = 400
"""Approximate memory per state, in addition to its value."""


class Step(NamedTuple):
    """An operation on one object. `invoked` and `returned` are row indexes."""

    number: int
    """Identifies the operation for the caller."""
    f: str
    value: Any
    """The result for operations in `Model.answers`, otherwise the argument."""
    invoked: int
    returned: int | None
    """None if the operation is indeterminate."""


END_OF_HISTORY = Step(-1, "", None, NEVER, None)
"""A sentinel that is invoked after every return."""


class Pending(NamedTuple):
    """An operation that was invoked and has not returned yet."""

    returned: int
    bit: int
    kind: int
    state: int
    """The state that a read requires or a blind update produces, otherwise NO_STATE."""
    position: int
    """Its index in `Plan.steps`."""


class ReturnPoint(msgspec.Struct, gc=False):
    """The moment at which the operation `bit` returns, with all operations that are pending then."""

    bit: int
    returned: int
    needed: int
    """Bits of the successful operations that were invoked since the previous return."""
    optional: int
    """Bits of the indeterminate operations that were invoked since the previous return."""
    blind: int
    """Bits of the pending blind updates."""
    updates: tuple[Pending, ...]
    reads: tuple[Pending, ...]
    fits: dict[int, int]
    """By state, the bits of the pending reads that return it."""


Candidates = tuple[list[Pending], dict[int, int] | None]
"""Pending updates, latest return first. If some are equal, also for each bit the equal updates that return earlier."""


class Plan:
    """The return points of a history. `steps` must be in order of invocation."""

    def __init__(self, steps: Sequence[Step], model: Model) -> None:
        self.steps = steps
        self.transitions = Transitions(model)
        self.points: list[ReturnPoint] = []
        self.bits: list[int] = []
        """The bit of each step that has begun."""
        self._remaining = _return_points(steps, self.transitions, self.bits)
        self._candidates: dict[int, Candidates] = {}

    def grow(self) -> bool:
        """Append the next return point. Return False at the end of the history."""
        point = next(self._remaining, None)
        if point is None:
            return False
        self.points.append(point)
        return True

    def candidates(self, position: int) -> Candidates:
        """Return the updates that may take effect before the return point at `position`."""
        cached = self._candidates.get(position)
        if cached is None:
            updates = sorted(self.points[position].updates, reverse=True)
            cached = self._candidates[position] = updates, _earlier_twins(updates)
        return cached


class Transitions:
    """A model's transition table over numbered states and kinds, filled on demand."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.kinds: list[tuple[str, Any]] = []
        self.states: list[Any] = []
        self.rows: list[dict[int, int]] = []
        self.size_bytes = 0
        """Approximate memory of all states so far."""
        self._numbers: dict[Any, int] = {}

    def state(self, state: Any) -> int:
        """Return the number of a state."""
        number = self._numbers.get(state)
        if number is None:
            number = self._numbers[state] = len(self.states)
            self.states.append(state)
            self.rows.append({})
            self.size_bytes += STATE_BYTES + sys.getsizeof(state)
        return number

    def move(self, state: int, kind: int) -> int:
        """Return the state after an operation of this kind, or NO_STATE."""
        row = self.rows[state]
        cached = row.get(kind)
        if cached is None:
            f, value = self.kinds[kind]
            after = self.model.apply(self.states[state], f, value)
            cached = row[kind] = NO_STATE if after is IMPOSSIBLE else self.state(after)
        return cached


def _earlier_twins(updates: list[Pending]) -> dict[int, int] | None:
    """Map each update's bit to the bits of equal updates that return earlier. None if all updates differ."""
    if len({update.kind for update in updates}) == len(updates):
        return None
    twins: dict[int, int] = {}
    bits_by_kind: dict[int, int] = {}
    for update in reversed(updates):
        twins[update.bit] = bits_by_kind.get(update.kind, 0)
        bits_by_kind[update.kind] = twins[update.bit] | update.bit
    return twins


# This is not a method of `Plan`, because the reference cycle would delay freeing a large plan.
def _return_points(steps: Sequence[Step], transitions: Transitions, bits: list[int]) -> Iterator[ReturnPoint]:
    """Yield the return points in order, and append each step's bit to `bits`."""
    read_names, blind_names = transitions.model.reads, transitions.model.blind
    kinds: dict[tuple[str, Any], tuple[int, int]] = {}
    pending: list[tuple[int, int]] = []  # A heap of (row of the return, position in `steps`).
    free: list[int] = []  # Bits that can be reused.
    updates: dict[int, Pending] = {}
    reads: dict[int, Pending] = {}
    update_snapshot: tuple[Pending, ...] | None = ()  # Shared between points. None when outdated.
    read_snapshot: tuple[Pending, ...] | None = ()
    fits: dict[int, int] = {}
    needed = optional = blind = 0
    for position, (_number, f, value, invoked, returned) in enumerate((*steps, END_OF_HISTORY)):
        # First all returns that precede this invocation.
        while pending and pending[0][0] < invoked:
            ends, ending = heappop(pending)
            bit = bits[ending]
            if update_snapshot is None:
                update_snapshot = tuple(updates.values())
            if read_snapshot is None:
                read_snapshot, fits = tuple(reads.values()), {}
                for read in read_snapshot:
                    fits[read.state] = fits.get(read.state, 0) | read.bit
            yield ReturnPoint(bit, ends, needed, optional, blind, update_snapshot, read_snapshot, fits)
            needed = optional = 0
            free.append(bit)
            if ending in reads:
                del reads[ending]
                read_snapshot = None
            else:
                del updates[ending]
                blind &= ~bit
                update_snapshot = None
        if position == len(steps):
            return

        # Then the invocation itself, which makes the operation pending.
        kind, state = kinds.get((f, value)) or _new_kind(transitions, kinds, f, value)
        bit = free.pop() if free else 1 << (len(updates) + len(reads))
        bits.append(bit)
        if returned is None:
            optional |= bit
        else:
            needed |= bit
            heappush(pending, (returned, position))
        operation = Pending(NEVER if returned is None else returned, bit, kind, state, position)
        if f in read_names:
            reads[position], read_snapshot = operation, None
        else:
            updates[position], update_snapshot = operation, None
            blind |= bit if f in blind_names else 0


def _new_kind(
    transitions: Transitions, kinds: dict[tuple[str, Any], tuple[int, int]], f: str, value: Any
) -> tuple[int, int]:
    """Register a kind. Return its number and its `Pending.state`."""
    model = transitions.model
    state = NO_STATE
    if f in model.reads:
        state = transitions.state(model.state_of(value))
    elif f in model.blind:
        state = transitions.state(model.apply(model.initial, f, value))
    cached = kinds[f, value] = len(kinds), state
    transitions.kinds.append((f, value))
    return cached
