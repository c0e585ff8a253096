"""Searches for a linearization: an order of one object's operations that respects real time and explains every answer.

This is the just-in-time algorithm of G. Lowe, "Testing for Linearizability" (2017), section 4. It decides nothing until
an operation returns. That operation must then have taken effect, possibly after other pending ones:

    row      0  1  2  3  4  5
    write 1  [--------------]
    write 2     [--]
    read 1            [--]

At row 2 the search applies `write 2`. At row 4 the read does not fit the state 2, so the search applies `write 1`
first. At row 5 nothing is left to do, and the history is linearizable. At a dead end, the search backtracks.

A node of the search is a configuration: a return point, the state, and two sets of pending operations. Those in
`needed` must still take effect. Those in `optional` may: they got no answer, or may have been overwritten unseen.
An update is blind if its effect does not depend on the state: a write is blind, and a cas is not.

Six rules prune the search. The tests compare each with brute force.

- Eager reads: a read that fits the state takes effect at once, since it changes nothing.
- Symmetry: among equal pending updates, only the one that returns first is tried.
- Overwriting: a blind update makes the other pending blind updates optional, since it may have hidden them.
- Observation: a blind or optional update is tried early only if a pending operation can use its result.
- Dominance: a configuration is skipped if it was visited with a superset of its optional operations.
- Lookahead: if the state only grows, the answer of the next read must still be reachable.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from chaosctl.checkers.linearizable_models import Model, Register
from chaosctl.checkers.linearizable_plan import NEVER, NO_STATE, Bits, Pending, Plan, ReturnPoint, Step, Transitions
from chaosctl.checkers.linearizable_registers import find_impossible_read, find_zone_conflict

MAX_MEMORY_BYTES = 350_000_000
"""A search gives up when its estimated memory exceeds this."""

CONFIGURATION_BYTES = 400
"""Approximate memory per configuration, without its two bit sets."""

Trail = tuple["Trail", int, Bits] | None
"""A linked list of the chosen updates, newest first: (rest, position of the return point, bit)."""


_Configuration = tuple[int, int, Bits, Bits, Trail]
"""(position of the next return point, state, needed bits, optional bits, trail). A plain tuple, for speed."""


_Visits = dict[tuple[int, int, Bits], list[Bits]]
"""By (position, state, needed), the optional sets with which the search has been there."""

Linearization = list[tuple[int, Hashable]]
"""Each step's number and the state after it, in the order in which they took effect."""


class SearchResult(NamedTuple):
    """The outcome of a search, and the number of configurations that it visited."""

    is_linearizable: bool | None
    """None if the budget or the memory ran out."""
    configurations: int
    trail: Trail = None
    """For a valid history, the input of `order_of`."""
    furthest: int = 0
    """Otherwise, a number of returns that are known to have a valid order."""
    involved: tuple[Step, ...] = ()
    """The conflicting steps, if the zone shortcut found them."""
    until: int | None = None
    """The row at which an impossible read returned, if that shortcut found one."""


def decide(steps: Sequence[Step], model: Model, budget: int) -> SearchResult:
    """Like `search`, but try the shortcuts for registers first."""
    if isinstance(model, Register):
        if (involved := find_zone_conflict(steps, model.initial)) is not None:
            return SearchResult(not involved, 0, involved=involved)
        if (step := find_impossible_read(steps, model.initial)) is not None:
            return SearchResult(is_linearizable=False, configurations=0, until=step.returned)
    return search(steps, model, budget)


def search(steps: Sequence[Step], model: Model, budget: int) -> SearchResult:
    """Search at most `budget` configurations. `steps` must be in order of invocation."""
    return search_plan(Plan(steps, model), budget)


def search_plan(plan: Plan, budget: int) -> SearchResult:
    """Search depth first. The caller keeps the plan in order to pass it to `order_of`."""
    if not plan.points and not plan.grow():
        return SearchResult(is_linearizable=True, configurations=0)
    transitions = plan.transitions
    points = plan.points
    lookahead = _Lookahead(plan) if transitions.model.accumulates else None
    visited = furthest = 0
    seen: _Visits = {}
    initial = transitions.state(transitions.model.initial)
    stack: list[_Configuration] = [(0, initial, points[0].needed, points[0].optional, None)]
    while stack:
        configuration = _advance(stack, plan, stack.pop())
        position, state, needed, optional, trail = configuration
        if position == len(points):
            return SearchResult(is_linearizable=True, configurations=visited, trail=trail)
        if _is_dominated(seen, (position, state, needed), optional):
            continue

        visited += 1
        bytes_each = CONFIGURATION_BYTES + (needed | optional).bit_length() // 4  # Two sets, at 8 bits per byte.
        memory_bytes = transitions.size_bytes + bytes_each * (visited + len(stack))
        if visited > budget or memory_bytes > MAX_MEMORY_BYTES:
            return SearchResult(is_linearizable=None, configurations=visited, furthest=furthest)

        furthest = max(furthest, position)
        if lookahead is None or not lookahead.is_dead_end(configuration):
            _push_successors(stack, plan, configuration)
    return SearchResult(is_linearizable=False, configurations=visited, furthest=furthest)


def order_of(plan: Plan, trail: Trail) -> Linearization:
    """Expand a trail into a linearization. Indeterminate steps that had no effect are left out."""
    return _Replay(plan).run(_choices_of(trail))


def _advance(stack: list[_Configuration], plan: Plan, configuration: _Configuration) -> _Configuration:
    """Skip to the first return of an operation that is still needed, or past the last return if there is none.

    If an optional operation returns on the way, drop it, and push the alternative in which it takes effect.
    """
    position, state, needed, optional, trail = configuration
    points = plan.points
    point = points[position]
    while True:
        needed &= ~point.reads_by_state.get(state, 0)  # Eager reads.
        if needed & point.bit:
            break
        if optional & point.bit:
            optional &= ~point.bit
            stack.append((position, state, needed | point.bit, optional, trail))
        position += 1
        if position == len(points) and not plan.grow():
            break
        point = points[position]
        needed |= point.needed
        optional |= point.optional
    return position, state, needed, optional, trail


def _is_dominated(seen: _Visits, key: tuple[int, int, Bits], optional: Bits) -> bool:
    """Return whether `key` was visited with a superset of `optional`. If not, record this visit."""
    known = seen.get(key)
    if known is None:
        seen[key] = [optional]
        return False
    for superset in known:
        if optional & superset == optional:
            return True
    known.append(optional)
    return False


def _push_successors(stack: list[_Configuration], plan: Plan, configuration: _Configuration) -> None:
    """Push a configuration for each update that can take effect next. The one that returns first ends on top."""
    position, state, needed, optional, trail = configuration
    transitions = plan.transitions
    point = plan.points[position]
    cached_moves = transitions.table[state]  # Saves most calls of `move` in this hot loop.
    available = needed | optional
    candidates = plan.candidates(position)
    earlier_equals = candidates.earlier_equals
    for update in candidates.updates:
        bit = update.bit
        if not available & bit:
            continue
        if earlier_equals and available & earlier_equals[bit]:  # Symmetry.
            continue

        is_blind = update.state != NO_STATE
        is_needed = needed & bit
        after = update.state if is_blind else cached_moves.get(update.kind)
        if after is None:
            after = transitions.move(state, update.kind)
        if after == NO_STATE or (after == state and not is_needed):
            continue

        hidden = needed & point.blind if is_blind else 0  # Overwriting.
        still_needed = needed & ~(hidden | bit)
        still_optional = (optional | hidden) & ~bit
        must_be_observed = bit != point.bit and (is_blind or not is_needed)  # Observation.
        if not must_be_observed or _is_observed(transitions, point, after, still_needed, still_optional):
            stack.append((position, after, still_needed, still_optional, (trail, position, bit)))


def _is_observed(transitions: Transitions, point: ReturnPoint, state: int, needed: Bits, optional: Bits) -> bool:
    """Return whether a pending read, or an update that is not blind, can take effect in this state."""
    if point.reads_by_state.get(state, 0) & needed:
        return True
    conditional = (needed | optional) & ~point.blind
    for update in point.updates:
        if conditional & update.bit and transitions.move(state, update.kind) != NO_STATE:
            return True
    return False


class _Upcoming(msgspec.Struct, gc=False):
    """The reads and resets that lie ahead of a return point."""

    pending_resets: Bits
    next_read: int
    """An index into the reads of `_Lookahead`."""
    next_reset: int
    """The row of its invocation, or NEVER."""


class _Lookahead:
    """The lookahead rule: if a log is [2] and the next read returns [1, 2], no further append can explain that read.

    It holds only until the next reset, an update that can remove data (`Model.resets`).
    """

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._model = plan.transitions.model
        self._reset_rows = [step.invoked for step in plan.steps if step.f in self._model.resets] + [NEVER]
        self._reads = sorted(
            (step.returned, index)
            for index, step in enumerate(plan.steps)
            if step.f in self._model.reads and step.returned is not None
        )
        self._upcoming: dict[int, _Upcoming] = {}

    def is_dead_end(self, configuration: _Configuration) -> bool:
        """Return whether the next read's answer can no longer grow out of the current state."""
        position, state, needed, optional, _trail = configuration
        plan = self._plan
        point = plan.points[position]
        upcoming = self._upcoming.get(position)
        if upcoming is None:
            upcoming = self._upcoming[position] = self._find_upcoming(point)
        if (needed | optional) & upcoming.pending_resets:
            return False
        for i in range(upcoming.next_read, len(self._reads)):
            returned, index = self._reads[i]
            if returned > upcoming.next_reset:
                return False
            # A pending read that is no longer needed has taken effect already.
            read = plan.steps[index]
            if read.invoked > point.returned or needed & plan.bits[index]:
                return not self._model.may_become(plan.transitions.states[state], read.value)
        return False

    def _find_upcoming(self, point: ReturnPoint) -> _Upcoming:
        steps = self._plan.steps
        return _Upcoming(
            pending_resets=sum(update.bit for update in point.updates if steps[update.index].f in self._model.resets),
            next_read=bisect_left(self._reads, (point.returned, 0)),
            next_reset=self._reset_rows[bisect_right(self._reset_rows, point.returned)],
        )


def _choices_of(trail: Trail) -> list[tuple[int, int]]:
    """Return the (position, bit) of each choice, oldest first."""
    choices = []
    while trail is not None:
        trail, position, bit = trail
        choices.append((position, bit))
    return choices[::-1]


class _Replay:
    """Replays a trail, and inserts the reads and overwritten updates that the search left implicit."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.transitions = plan.transitions
        self.state = plan.transitions.state(plan.transitions.model.initial)
        self.order: list[tuple[int, int]] = []
        """Each step's index in `Plan.steps`, and the state after it."""
        self.done: set[int] = set()
        self.hidden: dict[Pending, int] = {}
        """For each overwritten update: the position in `order` of the update that hid it."""

    def run(self, choices: list[tuple[int, Bits]]) -> Linearization:
        position, points = 0, self.plan.points
        for until, bit in choices:
            while position < until:
                self._apply_reads(points[position])
                position += 1
            self._apply_reads(points[position])
            self._apply_update(points[position], bit)
        for point in points[position:]:
            self._apply_reads(point)
        return [(self.plan.steps[step].number, self.transitions.states[state]) for step, state in self._with_hidden()]

    def _with_hidden(self) -> Iterator[tuple[int, int]]:
        """Yield `order`, with each overwritten update right before the one that hid it."""
        hidden_by: defaultdict[int, list[Pending]] = defaultdict(list)
        for update, index in self.hidden.items():
            hidden_by[index].append(update)
        for index, (step, state) in enumerate(self.order):
            yield from ((update.index, update.state) for update in hidden_by[index])
            yield step, state

    def _apply_reads(self, point: ReturnPoint) -> None:
        for read in point.reads:
            if read.index not in self.done and read.state == self.state:
                self._record(read.index)

    def _apply_update(self, point: ReturnPoint, bit: int) -> None:
        """Apply an update. If it is blind, it hides the other pending blind updates."""
        update = next(update for update in point.updates if update.bit == bit)
        self.hidden.pop(update, None)
        self.state = self.transitions.move(self.state, update.kind)
        self._record(update.index)
        if update.state != NO_STATE:
            for other in point.updates:
                if other.state != NO_STATE and other.returned != NEVER and other.index not in self.done:
                    self.hidden[other] = len(self.order) - 1
        self._apply_reads(point)

    def _record(self, index: int) -> None:
        self.done.add(index)
        self.order.append((index, self.state))
