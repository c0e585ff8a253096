"""Rebuilds the order of operations that a search found, so that reports can draw it.

The search moves from one *return point* to the next, the moments at which an operation returns. At each it may choose
updates that take effect. To save time and memory it records only these choices, as its *trail*. It leaves two things
implicit, and a replay fills them in:

- A read takes effect as soon as it fits the state.
- A *blind* update, such as a write, sets the state whatever it was before. So it may *hide* other pending blind
  updates: they took effect just before it, and no read saw them.

For example, if `write 1` and `write 2` overlap and a read then returns 2, the trail may have only `write 2`. The
linearization is `write 1`, `write 2`, `read 2`.
"""

from collections.abc import Hashable, Iterator
from typing import NamedTuple

from chaosctl.analysis.checks.linearizability.plan import (
    Bits,
    Pending,
    ReturnPoint,
    SearchPlan,
    StateNumber,
)
from chaosctl.analysis.checks.linearizability.search import Trail
from chaosctl.support.grouping import grouped
from chaosctl.support.units import END_OF_TIME

Linearization = list[tuple[int, Hashable]]
"""Each operation's number and the state after it, in the order in which they took effect."""


def order_of(plan: SearchPlan, trail: Trail) -> Linearization:
    """Expand a trail into a linearization. Operations without an answer are left out if they had no effect."""
    return _Replay(plan).run(_choices_in(trail))


class _PlacedUpdate(NamedTuple):
    """The search let the update `bit` take effect before the return point at `position`."""

    position: int
    bit: Bits


def _choices_in(trail: Trail) -> list[_PlacedUpdate]:
    """Return the choices of a trail, oldest first. The trail is a linked list that starts with the newest."""
    choices = []
    while trail is not None:
        trail, position, bit = trail
        choices.append(_PlacedUpdate(position, bit))
    return choices[::-1]


class _Applied(NamedTuple):
    operation_index: int
    state_after: StateNumber


class _Replay:
    """Replays a trail, and inserts the reads and overwritten updates that the search left implicit."""

    def __init__(self, plan: SearchPlan) -> None:
        self.plan = plan
        self.transitions = plan.transitions
        self.state = plan.transitions.state_number(plan.transitions.model.initial)
        self.order: list[_Applied] = []
        self.applied_indexes: set[int] = set()
        self.hider_positions: dict[Pending, int] = {}
        """For each overwritten update: the position in `order` of the update that hid it."""

    def run(self, choices: list[_PlacedUpdate]) -> Linearization:
        """Walk along the return points, and apply each choice at its point."""
        points = self.plan.points
        position = 0
        for choice in choices:
            while position < choice.position:
                self._apply_reads(points[position])
                position += 1
            self._apply_reads(points[position])
            self._apply_update(points[position], choice.bit)
        for point in points[position:]:
            self._apply_reads(point)

        operations = self.plan.operations
        states = self.transitions.states
        return [(operations[index].number, states[state]) for index, state in self._order_with_hidden_updates()]

    def _order_with_hidden_updates(self) -> Iterator[_Applied]:
        """Yield `order`, with each overwritten update right before the one that hid it."""
        hidden_by = grouped(self.hider_positions, lambda update: self.hider_positions[update])
        for position, applied in enumerate(self.order):
            for update in hidden_by[position]:
                yield _Applied(update.operation_index, update.implied_state)
            yield applied

    def _apply_reads(self, point: ReturnPoint) -> None:
        """Apply the pending reads that fit the current state."""
        for read in point.reads:
            if read.operation_index not in self.applied_indexes and read.implied_state == self.state:
                self._record(read.operation_index)

    def _apply_update(self, point: ReturnPoint, bit: Bits) -> None:
        """Apply an update. If it is blind, it hides the other pending blind updates."""
        update = next(update for update in point.updates if update.bit == bit)
        # An earlier update may have hidden it, but the search chose to apply it here.
        self.hider_positions.pop(update, None)
        self.state = self.transitions.move(self.state, update.opcode)
        self._record(update.operation_index)

        if update.is_blind:
            for other in point.updates:
                # An update without an answer need not take effect at all.
                is_answered = other.return_row != END_OF_TIME
                if other.is_blind and is_answered and other.operation_index not in self.applied_indexes:
                    self.hider_positions[other] = len(self.order) - 1
        self._apply_reads(point)

    def _record(self, operation_index: int) -> None:
        self.applied_indexes.add(operation_index)
        self.order.append(_Applied(operation_index, self.state))
