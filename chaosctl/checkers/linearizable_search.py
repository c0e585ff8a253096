"""Searches for a linearization of one object's history.

This is the just-in-time algorithm of G. Lowe, "Testing for Linearizability" (2017), section 4. It decides nothing until
an operation returns. That operation must then have taken effect, possibly after other pending ones. A pending operation
is `needed` if it must still take effect, and `optional` if it may.

Six rules prune the search. The tests compare each with brute force.

- Eager reads: a read that fits the state takes effect at once, since it changes nothing.
- Twins: among equal pending updates, only the one that returns first is tried.
- Overwriting: a blind update makes the other pending blind updates optional, since it may have hidden them.
- Observation: a blind or optional update is tried early only if a pending operation can use its result.
- Dominance: a configuration is skipped if it was visited with a superset of its optional operations.
- Lookahead: if the state only grows, the answer of the next read must still be reachable.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from chaosctl.checkers.linearizable_models import Model, Register
from chaosctl.checkers.linearizable_plan import NEVER, NO_STATE, Pending, Plan, ReturnPoint, Step, Transitions
from chaosctl.checkers.linearizable_registers import find_impossible_read, find_zone_conflict

NOT_CACHED = -2

MAX_MEMORY_BYTES = 350_000_000
"""A search gives up when its estimated memory exceeds this."""

CONFIGURATION_BYTES = 400
"""Approximate memory per configuration, without its two bit sets."""

Trail = tuple["Trail", int, int] | None
"""A linked list of the chosen updates, newest first: (rest, position of the return point, bit)."""


_Configuration = tuple[int, int, int, int, Trail]
"""(position of the next return point, state, needed bits, optional bits, trail). A plain tuple, for speed."""


Linearization = list[tuple[int, Any]]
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
    transitions, points = plan.transitions, plan.points
    lookahead = _Lookahead(plan) if transitions.model.accumulates else None
    end, visited, furthest = len(points), 0, 0
    seen: dict[tuple[int, int, int], list[int]] = {}
    initial = transitions.state(transitions.model.initial)
    stack: list[_Configuration] = [(0, initial, points[0].needed, points[0].optional, None)]
    while stack:
        position, state, needed, optional, trail = stack.pop()
        while True:  # Advance to the first return whose operation must still take effect.
            bit, fits = points[position].bit, points[position].fits
            needed &= ~fits.get(state, 0)
            if needed & bit:
                break
            if optional & bit:  # Its last chance: try both with and without it.
                optional ^= bit
                stack.append((position, state, needed | bit, optional, trail))
            position += 1
            if position == end:
                if not plan.grow():
                    return SearchResult(is_linearizable=True, configurations=visited, trail=trail)
                end += 1
            needed |= points[position].needed
            optional |= points[position].optional
        if _is_dominated(seen, (position, state, needed), optional):
            continue
        visited += 1
        bytes_each = CONFIGURATION_BYTES + (needed | optional).bit_length() // 4
        if visited > budget or transitions.size_bytes + bytes_each * (visited + len(stack)) > MAX_MEMORY_BYTES:
            return SearchResult(is_linearizable=None, configurations=visited, furthest=furthest)
        furthest = max(furthest, position)
        if lookahead is None or not _is_out_of_reach(plan, lookahead, position, (state, needed, optional)):
            _push_next(stack, plan, (position, state, needed, optional, trail))
    return SearchResult(is_linearizable=False, configurations=visited, furthest=furthest)


def order_of(plan: Plan, trail: Trail) -> Linearization:
    """Expand a trail into a linearization. Indeterminate steps that had no effect are left out."""
    return _Replay(plan).run(_forward(trail))


def _is_dominated(seen: dict[tuple[int, int, int], list[int]], key: tuple[int, int, int], optional: int) -> bool:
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


def _push_next(stack: list[_Configuration], plan: Plan, configuration: _Configuration) -> None:
    """Push a configuration for each update that can take effect next. The one that returns first ends on top."""
    position, state, needed, optional, trail = configuration
    transitions, point = plan.transitions, plan.points[position]
    row, due, available = transitions.rows[state], point.bit, needed | optional
    updates, twins = plan.candidates(position)
    for _returned, bit, kind, blind_state, _position in updates:
        if not available & bit or (twins is not None and available & twins[bit]):
            continue
        after, overwritten = blind_state, point.blind
        if blind_state == NO_STATE:
            after, overwritten = row.get(kind, NOT_CACHED), 0
            if after == NOT_CACHED:
                after = transitions.move(state, kind)
        is_needed = needed & bit
        if after == NO_STATE or (after == state and not is_needed):
            continue
        hidden = needed & overwritten & ~bit
        still_needed, still_optional = needed & ~bit & ~hidden, optional & ~bit | hidden
        must_be_observed = bit != due and (blind_state != NO_STATE or not is_needed)
        if not must_be_observed or _is_observed(transitions, point, after, still_needed, still_optional):
            stack.append((position, after, still_needed, still_optional, (trail, position, bit)))


def _is_observed(transitions: Transitions, point: ReturnPoint, state: int, needed: int, optional: int) -> bool:
    """Return whether a pending read, or an update that is not blind, can take effect in this state."""
    if point.fits.get(state, 0) & needed:
        return True
    available = needed | optional
    for _returned, bit, kind, blind_state, _position in point.updates:
        if available & bit and blind_state == NO_STATE and transitions.move(state, kind) != NO_STATE:
            return True
    return False


class _Upcoming(NamedTuple):
    """The reads and resets that lie ahead of a return point."""

    pending_resets: int
    """A bit set."""
    next_read: int
    """An index into `_Lookahead.returns`."""
    next_reset: int
    """The row of its invocation, or NEVER."""


class _Lookahead:
    """An index of the upcoming reads and resets, for models whose state accumulates."""

    def __init__(self, plan: Plan) -> None:
        self._plan, model = plan, plan.transitions.model
        self._resets = [step.invoked for step in plan.steps if step.f in model.resets]
        self._at: dict[int, _Upcoming] = {}
        self.returns = sorted(
            (step.returned, number)
            for number, step in enumerate(plan.steps)
            if step.f in model.reads and step.returned is not None
        )

    def at(self, position: int) -> _Upcoming:
        cached = self._at.get(position)
        if cached is None:
            steps, resets = self._plan.steps, self._plan.transitions.model.resets
            point = self._plan.points[position]
            returned = point.returned
            resetting = sum(update.bit for update in point.updates if steps[update.position].f in resets)
            following = bisect_right(self._resets, returned)
            limit = self._resets[following] if following < len(self._resets) else NEVER
            cached = self._at[position] = _Upcoming(resetting, bisect_left(self.returns, (returned, 0)), limit)
        return cached


def _is_out_of_reach(plan: Plan, lookahead: _Lookahead, position: int, configuration: tuple[int, int, int]) -> bool:
    """Return whether the next read's answer can no longer grow out of the current state."""
    state, needed, optional = configuration
    resetting, first, limit = lookahead.at(position)
    if (needed | optional) & resetting:
        return False
    returned = plan.points[position].returned
    for at in range(first, len(lookahead.returns)):
        ends, number = lookahead.returns[at]
        if ends > limit:
            return False
        # A pending read that is no longer needed has taken effect already.
        step = plan.steps[number]
        if step.invoked > returned or needed & plan.bits[number]:
            return not plan.transitions.model.may_become(plan.transitions.states[state], step.value)
    return False


def _forward(trail: Trail) -> list[tuple[int, int]]:
    """Return the (position, bit) of each choice, oldest first."""
    choices = []
    while trail is not None:
        trail, position, bit = trail
        choices.append((position, bit))
    return choices[::-1]


class _Replay:
    """Replays a trail, and inserts the reads and overwritten updates that the search left implicit."""

    def __init__(self, plan: Plan) -> None:
        self.plan, self.transitions = plan, plan.transitions
        self.state = plan.transitions.state(plan.transitions.model.initial)
        self.order: list[tuple[int, int]] = []
        """Each step's position in `Plan.steps`, and the state after it."""
        self.done: set[int] = set()
        self.hidden: dict[Pending, int] = {}
        """For each overwritten update: the position in `order` of the update that hid it."""

    def run(self, trail: list[tuple[int, int]]) -> Linearization:
        position, points = 0, self.plan.points
        for until, bit in trail:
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
            yield from ((update.position, update.state) for update in hidden_by[index])
            yield step, state

    def _apply_reads(self, point: ReturnPoint) -> None:
        for read in point.reads:
            if read.position not in self.done and read.state == self.state:
                self._record(read.position)

    def _apply_update(self, point: ReturnPoint, bit: int) -> None:
        """Apply an update. If it is blind, it hides the other pending blind updates."""
        update = next(update for update in point.updates if update.bit == bit)
        self.hidden.pop(update, None)
        self.state = self.transitions.move(self.state, update.kind)
        self._record(update.position)
        if update.state != NO_STATE:
            for other in point.updates:
                if other.state != NO_STATE and other.returned != NEVER and other.position not in self.done:
                    self.hidden[other] = len(self.order) - 1
        self._apply_reads(point)

    def _record(self, number: int) -> None:
        self.done.add(number)
        self.order.append((number, self.state))
