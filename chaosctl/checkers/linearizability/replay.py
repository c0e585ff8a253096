"""Turns the result of a successful search into a linearization: the order in which the operations took effect.

Reports draw this order. The search moves from one *return point* to the next, the moments at which an operation
returns. At each it may choose updates that take effect. To save time and memory it records only these choices, as its
*trail*. It leaves two things implicit, and the replay fills them in:

- A read takes effect as soon as it fits the state.
- A *blind* update, such as a write, sets the state whatever it was before. So it may *hide* other pending blind
  updates: they took effect just before it, and no read saw them.

For example, if `write 1` and `write 2` overlap and a read then returns 2, the trail may have only `write 2`. The
linearization is `write 1`, `write 2`, `read 2`.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterator
from typing import NamedTuple

from chaosctl.checkers.linearizability.plan import NO_STATE, Bits, Pending, ReturnPoint, SearchPlan
from chaosctl.checkers.linearizability.search import Trail
from chaosctl.history.records import END_OF_TIME

Linearization = list[tuple[int, Hashable]]
"""Each step's number and the state after it, in the order in which they took effect."""


def order_of(plan: SearchPlan, trail: Trail) -> Linearization:
    """Expand a trail into a linearization. Steps without an answer are left out if they had no effect."""
    return _Replay(plan).run(_choices_in(trail))


class _Choice(NamedTuple):
    """The search let the update `bit` take effect before the return point at `position`."""

    position: int
    bit: Bits


def _choices_in(trail: Trail) -> list[_Choice]:
    """Return the choices of a trail, oldest first. The trail is a linked list that starts with the newest."""
    choices = []
    while trail is not None:
        trail, position, bit = trail
        choices.append(_Choice(position, bit))
    return choices[::-1]


class _Replay:
    """Replays a trail, and inserts the reads and overwritten updates that the search left implicit."""

    def __init__(self, plan: SearchPlan) -> None:
        self.plan = plan
        self.transitions = plan.transitions
        self.state = plan.transitions.state_number(plan.transitions.model.initial)
        self.order: list[tuple[int, int]] = []
        """Each step's index in `SearchPlan.steps`, and the state after it."""
        self.applied: set[int] = set()
        """The steps in `order`."""
        self.hidden: dict[Pending, int] = {}
        """For each overwritten update: the position in `order` of the update that hid it."""

    def run(self, choices: list[_Choice]) -> Linearization:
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

        steps = self.plan.steps
        states = self.transitions.states
        return [(steps[index].number, states[state]) for index, state in self._order_with_hidden_updates()]

    def _order_with_hidden_updates(self) -> Iterator[tuple[int, int]]:
        """Yield `order`, with each overwritten update right before the one that hid it."""
        hidden_by: defaultdict[int, list[Pending]] = defaultdict(list)
        for update, index in self.hidden.items():
            hidden_by[index].append(update)
        for index, (step, state) in enumerate(self.order):
            yield from ((update.index, update.state) for update in hidden_by[index])
            yield step, state

    def _apply_reads(self, point: ReturnPoint) -> None:
        """Apply the pending reads that fit the current state."""
        for read in point.reads:
            if read.index not in self.applied and read.state == self.state:
                self._record(read.index)

    def _apply_update(self, point: ReturnPoint, bit: Bits) -> None:
        """Apply an update. If it is blind, it hides the other pending blind updates."""
        update = next(update for update in point.updates if update.bit == bit)
        self.hidden.pop(update, None)  # An earlier update may have hidden it, but the search chose to apply it here.
        self.state = self.transitions.move(self.state, update.kind)
        self._record(update.index)

        if _is_blind(update):
            for other in point.updates:
                is_answered = (
                    other.return_row != END_OF_TIME
                )  # An update without an answer need not take effect at all.
                if _is_blind(other) and is_answered and other.index not in self.applied:
                    self.hidden[other] = len(self.order) - 1
        self._apply_reads(point)

    def _record(self, index: int) -> None:
        self.applied.add(index)
        self.order.append((index, self.state))


def _is_blind(update: Pending) -> bool:
    """Return whether an update sets the state whatever it was before. Only then does the plan know its result."""
    return update.state != NO_STATE
