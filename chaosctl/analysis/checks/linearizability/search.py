"""Searches for a linearization: an order of one object's operations that respects real time and explains every answer.

This is the just-in-time algorithm of G. Lowe, "Testing for Linearizability" (2017), section 4. It decides nothing until
an operation returns. That operation must then have taken effect, possibly after other pending ones:

    row      0  1  2  3  4  5
    write 1  [--------------]
    write 2     [--]
    read 1            [--]

At row 2 the search applies `write 2`. At row 4 the read does not fit the state 2, so the search applies `write 1`
first. At row 5 nothing is left to do, and the history is linearizable. At a dead end, the search backtracks.

At each return, the search has a *configuration*: the state, and two sets of the operations that are pending. Those in
`needed` must still take effect. Those in `optional` may: they got no answer, or may have been overwritten unseen. On
reaching row 4, the state is 2 and the read is needed. `write 1` is optional, because it may have come just before
`write 2`. The sets are ints, with the bits that `plan.py` gives to the operations.

Six rules prune the search: eager reads, dominance, symmetry, overwriting, observation and lookahead. Each is explained
where it applies, and the tests compare each with brute force.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from chaosctl.analysis.checks.linearizability.models import Model
from chaosctl.analysis.checks.linearizability.plan import (
    NO_STATE,
    Bits,
    ObjectOperation,
    ReturnPoint,
    SearchPlan,
    StateNumber,
    Transitions,
)
from chaosctl.support.units import END_OF_TIME

MAX_MEMORY_BYTES = 350_000_000
"""A search gives up when its estimated memory exceeds this."""

CONFIGURATION_BYTES = 400
"""Approximate memory per configuration, without its two bit sets."""

Trail = tuple["Trail", int, Bits] | None
"""A linked list of the chosen updates, newest first: (rest, position of the return point, bit)."""


_Configuration = tuple[int, StateNumber, Bits, Bits, Trail]
"""(position in `SearchPlan.points`, state, needed bits, optional bits, trail). A plain tuple, for speed."""


_Visits = dict[tuple[int, StateNumber, Bits], list[Bits]]
"""The visited configurations. Each (position, state, needed bits) maps to the optional bits of every visit there."""


class LinearizationResult(NamedTuple):
    """The outcome of a search, and the number of configurations that it visited."""

    is_linearizable: bool | None
    """Whether a valid order exists, or None if the budget or the memory ran out before the search could tell."""
    configurations: int
    trail: Trail = None
    """For a valid history, the updates that the search chose. `trail.order_of` turns them into the whole order."""
    valid_returns: int = 0
    """If the search found no order, how far it got: the history has a valid order up to this many returns."""
    conflict: tuple[ObjectOperation, ...] = ()
    """The operations that contradict each other, if `zones.py` found the violation."""
    impossible_read_row: int | None = None
    """The row at which the wrong read returned, if `possible_values.py` found the violation."""


def search(operations: Sequence[ObjectOperation], model: Model, budget: int) -> LinearizationResult:
    """Search at most `budget` configurations. `operations` must be in order of invocation."""
    return search_plan(SearchPlan(operations, model), budget)


def search_plan(plan: SearchPlan, budget: int) -> LinearizationResult:
    """Search depth first. The caller keeps the plan in order to pass it to `trail.order_of`."""
    if not plan.return_count:  # There is no answer to explain.
        return LinearizationResult(is_linearizable=True, configurations=0)
    if not plan.points:
        plan.grow()
    first_point = plan.points[0]
    transitions = plan.transitions
    lookahead = _Lookahead(plan) if transitions.model.only_grows else None

    visited = 0
    furthest = 0
    seen: _Visits = {}
    initial = transitions.state_number(transitions.model.initial)
    stack: list[_Configuration] = [(0, initial, first_point.newly_needed, first_point.newly_optional, None)]
    while stack:
        configuration = _skip_returns(plan, stack.pop(), alternatives=stack)
        position, state, needed, optional, trail = configuration
        if position == plan.return_count:  # Every return is explained.
            return LinearizationResult(is_linearizable=True, configurations=visited, trail=trail)
        if not _record_visit(seen, (position, state, needed), optional):
            continue

        visited += 1
        bit_set_bytes = (needed | optional).bit_length() // 4  # Two sets, at 8 bits per byte.
        memory_bytes = transitions.size_bytes + (CONFIGURATION_BYTES + bit_set_bytes) * (visited + len(stack))
        if visited > budget or memory_bytes > MAX_MEMORY_BYTES:
            return LinearizationResult(is_linearizable=None, configurations=visited, valid_returns=furthest)

        furthest = max(furthest, position)
        if lookahead is None or not lookahead.is_dead_end(configuration):
            _push_successors(stack, plan, configuration)
    return LinearizationResult(is_linearizable=False, configurations=visited, valid_returns=furthest)


# From one configuration to the next.


def _skip_returns(
    plan: SearchPlan, configuration: _Configuration, alternatives: list[_Configuration]
) -> _Configuration:
    """Skip to the first return of an operation that is still needed, or past the last return if there is none.

    An optional operation that returns on the way cannot take effect any later. We go on without it. In case that leads
    to a dead end, we append the same configuration to `alternatives`, but with this operation needed.
    """
    position, state, needed, optional, trail = configuration
    point = plan.points[position]
    while True:
        # Eager reads: a read that fits the state takes effect at once, since it changes nothing.
        needed &= ~point.reads_by_state.get(state, 0)
        if needed & point.bit:  # `point.bit` is the operation that returns here.
            break
        if optional & point.bit:
            optional &= ~point.bit
            alternatives.append((position, state, needed | point.bit, optional, trail))

        position += 1
        if position == len(plan.points) and not plan.grow():
            break  # The history has no further return.
        point = plan.points[position]
        needed |= point.newly_needed
        optional |= point.newly_optional
    return position, state, needed, optional, trail


def _record_visit(seen: _Visits, key: tuple[int, StateNumber, Bits], optional: Bits) -> bool:
    """Return whether a configuration is worth visiting, and if so, record the visit.

    Dominance: an earlier visit at `key` with a superset of `optional` had all the choices that this one has.
    """
    earlier_visits = seen.get(key)
    if earlier_visits is None:
        seen[key] = [optional]
        return True
    for superset in earlier_visits:
        if optional & superset == optional:
            return False
    earlier_visits.append(optional)
    return True


def _push_successors(stack: list[_Configuration], plan: SearchPlan, configuration: _Configuration) -> None:
    """Push a configuration for each update that can take effect next. The one that returns first ends on top.

    Three rules apply here. Say that these updates are needed, in the order of their returns, and no read is pending:

        A: write 1    returns now, and is pushed. Overwriting: B and C become optional in the new configuration.
        B: write 1    is skipped. Symmetry: A does the same, and returns earlier.
        C: write 2    is skipped. Observation: nothing could see the 2. With a pending `read 2`, C would be pushed.
    """
    position, state, needed, optional, trail = configuration
    transitions = plan.transitions
    point = plan.points[position]
    cached_moves = transitions.table[state]  # Saves most calls of `move` in this hot loop.
    available = needed | optional  # The pending operations that can still take effect.
    candidates = plan.candidates(position)
    earlier_equals = candidates.earlier_equals

    for update in candidates.updates:
        bit = update.bit
        if not available & bit:
            continue
        if earlier_equals and available & earlier_equals[bit]:  # Symmetry: an equal update goes first.
            continue

        is_blind = update.is_blind  # Such an update, like a write, gives the same state whatever came before.
        is_needed = needed & bit
        if is_blind:
            next_state = update.implied_state
        elif update.opcode in cached_moves:
            next_state = cached_moves[update.opcode]
        else:
            next_state = transitions.move(state, update.opcode)
        if next_state == NO_STATE or (next_state == state and not is_needed):
            continue  # The update is impossible here, or it is optional and would change nothing.

        # Overwriting: the other blind updates may have taken effect just before this one, where no read could see them.
        overwritten = needed & point.blind if is_blind else 0
        still_needed = needed & ~(overwritten | bit)
        still_optional = (optional | overwritten) & ~bit
        # Observation: we apply an update before its return only if a pending operation can use the new state. Otherwise
        # a blind update can just as well wait or be overwritten, and an optional update can be left out. Two kinds of
        # update are always tried: the update that returns now, and a needed update that is not blind, because it may be
        # possible only in the current state.
        must_be_observed = bit != point.bit and (is_blind or not is_needed)
        if not must_be_observed or _is_observed(transitions, point, next_state, still_needed, still_optional):
            stack.append((position, next_state, still_needed, still_optional, (trail, position, bit)))


def _is_observed(transitions: Transitions, point: ReturnPoint, state: int, needed: Bits, optional: Bits) -> bool:
    """Return whether a pending read, or an update that is not blind, can take effect in this state."""
    if point.reads_by_state.get(state, 0) & needed:
        return True
    conditional = (needed | optional) & ~point.blind
    for update in point.updates:
        if conditional & update.bit and transitions.move(state, update.opcode) != NO_STATE:
            return True
    return False


# The lookahead rule, for logs, sets and other states that only grow.


class _Upcoming(msgspec.Struct, gc=False):
    """The reads and resets that lie ahead of a return point."""

    pending_resets: Bits
    """The resets that are pending at the return point."""
    next_read: int
    """The first read that returns at this return point or later, as an index into `_Lookahead._reads`."""
    next_reset_row: int
    """The row at which the next reset is invoked, or END_OF_TIME if none follows."""


class _Lookahead:
    """The lookahead rule: if a log is [2] and the next read returns [1, 2], no further append can explain that read.

    It holds only until the next reset, an update that can remove data (`Model.resets`).
    """

    def __init__(self, plan: SearchPlan) -> None:
        self._plan = plan
        self._model = plan.transitions.model
        self._reset_rows = [each.invocation_row for each in plan.operations if each.f in self._model.resets]
        self._reset_rows.append(END_OF_TIME)
        self._reads = sorted(
            (operation.return_row, index)
            for index, operation in enumerate(plan.operations)
            if operation.f in self._model.reads and operation.return_row is not None
        )
        """The return row and the index in `SearchPlan.operations` of each successful read."""
        self._upcoming: dict[int, _Upcoming] = {}
        """A cache, by the position of the return point."""

    def is_dead_end(self, configuration: _Configuration) -> bool:
        """Return whether the next read's answer can no longer grow out of the current state."""
        position, state, needed, optional, _trail = configuration
        plan = self._plan
        point = plan.points[position]
        upcoming = self._upcoming.get(position)
        if upcoming is None:
            upcoming = self._upcoming[position] = self._find_upcoming(point)
        if (needed | optional) & upcoming.pending_resets:
            return False  # A reset may still remove the data that contradicts the read.

        for read_number in range(upcoming.next_read, len(self._reads)):
            return_row, index = self._reads[read_number]
            if return_row > upcoming.next_reset_row:
                return False  # A later reset may take effect before this read.
            # The first read that has yet to take effect decides: one that is not invoked yet, or is still needed.
            read = plan.operations[index]
            if read.invocation_row > point.return_row or needed & plan.bits[index]:
                return not self._model.may_become(plan.transitions.states[state], read.value)
        return False

    def _find_upcoming(self, point: ReturnPoint) -> _Upcoming:
        operations = self._plan.operations
        return _Upcoming(
            pending_resets=sum(
                update.bit for update in point.updates if operations[update.operation_index].f in self._model.resets
            ),
            next_read=bisect_left(self._reads, (point.return_row, 0)),
            next_reset_row=self._reset_rows[bisect_right(self._reset_rows, point.return_row)],
        )
