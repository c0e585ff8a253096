"""The just-in-time search for an order of effects, one object at a time.

Gavin Lowe, "Testing for linearizability" (2017), section 4: nothing is decided before an operation returns; then it
must have taken effect, after any of those under way. A configuration is (returns passed, state, which of those under
way must still take effect, which may), so its size depends on the concurrency and not on the length of the history.

What is left out, and why it may be (tests/checkers/test_fuzz.py breaks each rule and is to notice):
- *reads at once*: a read that fits the state takes effect; it changes nothing, so all that can follow without can with.
- *twins*: of equal updates under way the one that returns first is taken: in any order the two can change places
  (where it need not take effect and the other must, it is blind, and overwrites the other).
- *overwritten*: when a blind update takes effect, all others under way may have done so just before it, and nobody saw
  them. They need not take effect any more, though they still may: they become as those that nobody heard the end of.
- *unseen*: an update that need not take effect, or a blind one, is tried before the due one only if somebody under way
  can take effect on what it leaves; else the next is blind and hides it, or it could as well wait.
- *dominated*: what was looked at is not looked at again with fewer that may take effect: what those can do, more can.
- *out of reach*: with no reset under way or to come before a read returns, its answer must be able to come of what is.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Sequence
from heapq import heappop, heappush
from itertools import pairwise
from typing import Any, NamedTuple

import msgspec

from chaosctl.checkers.linearizable_models import Model, Register
from chaosctl.checkers.objects import LAST, NEVER, NOWHERE, Moves, Plan, Point, Step

# Registers of which no value is written twice: decided in O(n log n), without a search.
#
# P. Gibbons, E. Korach, "Testing shared memories" (1997), section 5: where every answer tells whose write it saw, a
# write with its reads is a block that nothing comes between. Its zone goes from the first end to the last beginning in
# it. Where the end is first (a forward zone), the block covers the zone whatever its order; else it fits at one instant
# of it. So the history is linearizable if each block is in itself, no two forward zones overlap, and no backward zone
# lies within a forward one. A compare-and-set follows its block's write with nothing between: the two are one block.


BEFORE = -1
"""When the initial value was written."""


class Block(msgspec.Struct):
    """A write, the compare-and-sets that follow from it, and all of their reads; the steps at its zone's two ends."""

    first_end: int = NEVER
    last_begin: int = BEFORE - 1
    ends: Step | None = None
    begins: Step | None = None


class _Values(msgspec.Struct):
    """Who wrote each value, who read it, and who replaced it by a compare-and-set."""

    writer: dict[Any, Step] = msgspec.field(default_factory=dict)
    readers: dict[Any, list[Step]] = msgspec.field(default_factory=lambda: defaultdict(list))
    replacer: dict[Any, Step] = msgspec.field(default_factory=dict)


def contradiction(steps: Sequence[Step], initial: Any) -> tuple[Step, ...] | None:
    """Return operations of a register that have no order of effects, empty where all have one.

    None where this can't be told here: a value is written twice, or the initial one is.
    """
    values = _Values()
    unanswered: dict[Any, Step] = {}
    for step in steps:
        if step.f == "read":
            values.readers[step.value].append(step)
            continue
        written = step.value if step.f == "write" else step.value[1]
        if written in values.writer or written in unanswered or written == initial:
            return None
        (values.writer if step.returned is not None else unanswered)[written] = step
    return _judge(values, unanswered, initial)


def _judge(values: _Values, unanswered: dict[Any, Step], initial: Any) -> tuple[Step, ...]:
    """Return the steps of a contradiction; those that nobody heard the end of happened where somebody saw it."""
    wanted = [*values.readers, *(step.value[0] for step in values.writer.values() if step.f == "cas")]
    while wanted:
        if (step := unanswered.pop(value := wanted.pop(), None)) is not None:
            values.writer[value] = step
            if step.f == "cas":
                wanted.append(step.value[0])
    for value, read in values.readers.items():
        if value not in values.writer and value != initial:
            return (read[0],)
    for step in values.writer.values():
        if step.f == "cas":
            old = step.value[0]
            if (other := values.replacer.setdefault(old, step)) is not step:
                return (other, step)  # Both can't have found it.
    return _judge_blocks(values, initial)


def _judge_blocks(values: _Values, initial: Any) -> tuple[Step, ...]:
    forward: list[Block] = []
    backward: list[Block] = []
    roots = [initial, *(value for value, step in values.writer.items() if step.f != "cas")]
    for root in roots:
        block = Block(first_end=BEFORE) if root == initial else Block()
        if found := _fill(block, values, root):
            return found
        (forward if block.first_end < block.last_begin else backward).append(block)
    if left := _left_over(values, roots):
        return left
    return _overlap(forward, backward)


def _fill(block: Block, values: _Values, value: Any) -> tuple[Step, ...]:
    """Put a value's operations into the block, then those of what replaced it; return what can't follow in this order.

    The order in a block is given: the writer, its readers in any order, the one that replaced it, its readers, and so
    on. It is possible where nothing ends before something that has to come earlier begins.
    """
    while True:
        writer = values.writer.get(value)
        if writer is not None and (wrong := _add(block, writer, block.begins)):
            return wrong
        before = block.begins
        for reader in values.readers.get(value, ()):
            if wrong := _add(block, reader, before):
                return wrong
        replacer = values.replacer.get(value)
        if replacer is None:
            return ()
        value = replacer.value[1]


def _add(block: Block, step: Step, before: Step | None) -> tuple[Step, ...]:
    """Put a step into the block; return what can't stand in this order, where it ended before what comes `before`."""
    _number, _f, _value, invoked, returned = step
    if returned is None:
        returned = NEVER
    if before is not None and returned < before.invoked:
        return before, step
    if returned < block.first_end:
        block.first_end, block.ends = returned, step
    if invoked > block.last_begin:
        block.last_begin, block.begins = invoked, step
    return ()


def _left_over(values: _Values, roots: list[Any]) -> tuple[Step, ...]:
    """Return compare-and-sets that follow from no write: what they found nobody wrote, or they go in a circle."""
    if not values.replacer:
        return ()
    reached = set(roots)
    for root in roots:
        value = root
        while (step := values.replacer.get(value)) is not None:
            value = step.value[1]
            reached.add(value)
    return tuple(step for value, step in values.writer.items() if value not in reached)


def _overlap(forward: list[Block], backward: list[Block]) -> tuple[Step, ...]:
    """Return the outermost operations of two blocks of which each would have to be within the other."""
    forward.sort(key=lambda block: block.first_end)
    for block, following in pairwise(forward):
        if following.first_end < block.last_begin:
            return _outermost(block, following)
    starts = [block.first_end for block in forward]
    for block in backward:
        place = bisect_left(starts, block.last_begin) - 1
        if place >= 0 and block.first_end < forward[place].last_begin:
            return _outermost(forward[place], block)
    return ()


def _outermost(*blocks: Block) -> tuple[Step, ...]:
    found = [step for block in blocks for step in (block.ends, block.begins) if step is not None]
    return tuple({step.number: step for step in found}.values())


# Registers whose values repeat: an answer that no value explains, found in one pass.
#
# What a register may hold is kept as a set, which is never too small. An update adds its value when it begins. When an
# operation returns, what it left or saw was there at some instant of it, so only updates that were under way in the
# meantime may have replaced it: all other values leave the set. An operation that saw a value which was not in the set
# in the meantime proves that there is no order. This finds most stale reads, for a fraction of what a search takes.


def unexplained(steps: Sequence[Step], initial: Any) -> Step | None:
    """Return the first operation that saw a value which the register cannot have held; None where none is known."""
    bits: dict[Any, int] = {initial: 1}
    held, endless = 1, 0  # Sets of values by their bits: what may be there, and what may come at any time.
    begun: list[int] = []
    updates: dict[int, int] = {}
    waiting: list[tuple[int, Step, int, int, int]] = []
    for step in (*steps, LAST):
        number, f, value, invoked, returned = step
        while waiting and waiting[0][0] < invoked:
            _returned, ending, seen, others, since = heappop(waiting)
            for bit in begun[since:]:
                others |= bit
            shown = None if ending.f == "write" else ending.value if ending.f == "read" else ending.value[0]
            if ending.f != "write" and not (seen | others) & bits.get(shown, 0):
                return ending
            held &= others | (bits[shown] if ending.f == "read" else updates.pop(ending.number))
        others = endless
        for bit in updates.values():
            others |= bit
        if f in ("write", "cas"):
            new = value if f == "write" else value[1]
            bit = bits.setdefault(new, 1 << len(bits))
            begun.append(bit)
            held |= bit
            if returned is None:
                endless |= bit
            else:
                updates[number] = bit
        if returned is not None:
            heappush(waiting, (returned, step, held, others, len(begun)))
    return None


UNKNOWN = -2
"""What a kind makes of a state where that was not asked before."""

MOST_BYTES = 350_000_000
"""What a search may take, about: states, and each configuration that was looked at or waits to be."""

EACH_BYTES = 400
"""What a configuration takes, about, besides its two sets of bits."""

Trail = tuple["Trail", int, int] | None
"""Which update took effect before which return, the last first: (those before, place of the return, bit)."""


_Configuration = tuple[int, int, int, int, Trail]
"""Place of the return that is due, number of the state, bits of what must and of what may take effect, the way here."""


class Found(NamedTuple):
    """What a search found (None: its budget or memory ran out), and how many configurations it looked at.

    `trail` is the order, if there is one; else `furthest` is how many returns some order explains, at the least, and
    `involved` operations that have no order, where no search was needed to find them. `until` is the return with which
    it is certain that there is none, where that was found before the end.
    """

    is_linearizable: bool | None
    configurations: int
    trail: Trail = None
    furthest: int = 0
    involved: tuple[Step, ...] = ()
    until: int | None = None


def decide(steps: Sequence[Step], model: Model, budget: int) -> Found:
    """Return whether one object's operations have an order of effects, by their values if that is enough."""
    if isinstance(model, Register):
        if (involved := contradiction(steps, model.initial)) is not None:
            return Found(not involved, 0, involved=involved)
        if (step := unexplained(steps, model.initial)) is not None:
            return Found(is_linearizable=False, configurations=0, until=step.returned)
    return search(steps, model, budget)


def search(steps: Sequence[Step], model: Model, budget: int) -> Found:
    """Return whether the operations of one object have an order of effects; None where the budget runs out first."""
    return search_plan(Plan(steps, model), budget)


def search_plan(plan: Plan, budget: int) -> Found:
    """Return what a search of the plan finds within so many configurations."""
    if not plan.points and not plan.grow():
        return Found(is_linearizable=True, configurations=0)
    moves, points = plan.moves, plan.points
    answers = _Answers(plan) if moves.model.shows_before else None
    end, looked_at, furthest = len(points), 0, 0
    seen: dict[tuple[int, int, int], list[int]] = {}
    stack: list[_Configuration] = [(0, moves.state(moves.model.initial), points[0][2], points[0][3], None)]
    while stack:
        place, state, needed, optional, trail = stack.pop()
        while True:  # Pass all returns of what has taken effect, or needs not.
            bit, _returned, _needed, _optional, _blind, _updates, _reads, fits = points[place]
            needed &= ~fits.get(state, 0)
            if needed & bit:
                break
            if optional & bit:  # Its last chance: with it as one that must, then without it.
                optional ^= bit
                stack.append((place, state, needed | bit, optional, trail))
            place += 1
            if place == end:
                if not plan.grow():
                    return Found(is_linearizable=True, configurations=looked_at, trail=trail)
                end += 1
            needed |= points[place][2]
            optional |= points[place][3]
        if _is_dominated(seen, (place, state, needed), optional):
            continue
        looked_at += 1
        each = EACH_BYTES + (needed | optional).bit_length() // 4
        if looked_at > budget or moves.size + each * (looked_at + len(stack)) > MOST_BYTES:
            return Found(is_linearizable=None, configurations=looked_at, furthest=furthest)
        furthest = max(furthest, place)
        if answers is None or not _is_out_of_reach(plan, answers, place, (state, needed, optional)):
            _push_next(stack, plan, (place, state, needed, optional, trail))
    return Found(is_linearizable=False, configurations=looked_at, furthest=furthest)


def _is_dominated(seen: dict[tuple[int, int, int], list[int]], key: tuple[int, int, int], optional: int) -> bool:
    """Return whether as many or more may take effect in one that was looked at; else this one is looked at."""
    known = seen.get(key)
    if known is None:
        seen[key] = [optional]
        return False
    for more in known:
        if optional & more == optional:
            return True
    known.append(optional)
    return False


def _push_next(stack: list[_Configuration], plan: Plan, configuration: _Configuration) -> None:
    """Put on the stack what may take effect next, before the return that is due; the most urgent is tried first."""
    place, state, needed, optional, trail = configuration
    moves, point = plan.moves, plan.points[place]
    row, due, may = moves.rows[state], point[0], needed | optional
    updates, twins = plan.candidates(place)
    for _returned, bit, kind, makes, _place in updates:
        if not may & bit or (twins is not None and may & twins[bit]):
            continue
        after, overwritten = makes, point[4]
        if makes == NOWHERE:
            after, overwritten = row.get(kind, UNKNOWN), 0
            if after == UNKNOWN:
                after = moves.move(state, kind)
        is_needed = needed & bit
        if after == NOWHERE or (after == state and not is_needed):
            continue
        hidden = needed & overwritten & ~bit
        still_needed, still_optional = needed & ~bit & ~hidden, optional & ~bit | hidden
        must_be_seen = bit != due and (makes != NOWHERE or not is_needed)
        if not must_be_seen or _is_seen(moves, point, after, still_needed, still_optional):
            stack.append((place, after, still_needed, still_optional, (trail, place, bit)))


def _is_seen(moves: Moves, point: Point, state: int, needed: int, optional: int) -> bool:
    """Return whether somebody under way who is not blind can take effect on this state."""
    _bit, _returned, _needed, _optional, _blind, updates, _reads, fits = point
    if fits.get(state, 0) & needed:
        return True
    may = needed | optional
    for _returns, bit, kind, makes, _place in updates:
        if may & bit and makes == NOWHERE and moves.move(state, kind) != NOWHERE:
            return True
    return False


class _Answers:
    """The reads of a history in the order of their returns, and where the updates that reset the state begin.

    For models of which a state shows what it was before; of others nothing can be said of reads to come.
    """

    def __init__(self, plan: Plan) -> None:
        self._plan, model = plan, plan.moves.model
        self._resets = [step.invoked for step in plan.steps if step.f in model.resets]
        self._at: dict[int, tuple[int, int, int]] = {}
        self.returns = sorted(
            (step.returned, number)
            for number, step in enumerate(plan.steps)
            if step.f in model.reads and step.returned is not None
        )

    def at(self, place: int) -> tuple[int, int, int]:
        """Return the bits of what resets at a return, the first of `returns` from there on, and when a reset begins."""
        found = self._at.get(place)
        if found is None:
            steps, resets = self._plan.steps, self._plan.moves.model.resets
            _bit, returned, _needed, _optional, _blind, updates, _reads, _fits = self._plan.points[place]
            resetting = 0
            for _returned, bit, _kind, _state, number in updates:
                if steps[number].f in resets:
                    resetting |= bit
            following = bisect_right(self._resets, returned)
            limit = self._resets[following] if following < len(self._resets) else NEVER
            found = self._at[place] = resetting, bisect_left(self.returns, (returned, 0)), limit
        return found


def _is_out_of_reach(plan: Plan, answers: _Answers, place: int, configuration: tuple[int, int, int]) -> bool:
    """Return whether a read that must still take effect can't give its answer any more."""
    state, needed, optional = configuration
    resetting, first, limit = answers.at(place)
    if (needed | optional) & resetting:
        return False
    returned = plan.points[place][1]
    for at in range(first, len(answers.returns)):
        ends, number = answers.returns[at]
        if ends > limit:
            return False
        # It has taken effect already where it is under way without being needed.
        step = plan.steps[number]
        if step.invoked > returned or needed & plan.bits[number]:
            return not plan.moves.model.may_become(plan.moves.states[state], step.value)
    return False


# The order of effects that a search found, read from its trail: reads and overwritten updates put in where they go.


Order = list[tuple[int, Any]]
"""(number of the step, the state that it left), in the order of their effects."""


def order_of(plan: Plan, trail: Trail) -> Order:
    """Return the order that a trail of this plan stands for; steps that are not in it need not have happened."""
    return _Replay(plan).run(_forward(trail))


def _forward(trail: Trail) -> list[tuple[int, int]]:
    moves = []
    while trail is not None:
        trail, place, bit = trail
        moves.append((place, bit))
    return moves[::-1]


class _Replay:
    """Goes the way of a trail once more, and notes everything that took effect."""

    def __init__(self, plan: Plan) -> None:
        self.plan, self.moves = plan, plan.moves
        self.state = plan.moves.state(plan.moves.model.initial)
        self.order: list[tuple[int, int]] = []
        self.done: set[int] = set()
        self.hidden: dict[int, tuple[int, int]] = {}
        """Updates that may have been overwritten at once: the place in the order of what overwrote them, the kind."""

    def run(self, trail: list[tuple[int, int]]) -> Order:
        """Return the order."""
        place, points = 0, self.plan.points
        for until, bit in trail:
            while place < until:
                self._read(points[place])
                place += 1
            self._read(points[place])
            self._take(points[place], bit)
        for point in points[place:]:
            self._read(point)
        before: dict[int, list[tuple[int, int]]] = {}
        for number, (at, kind) in self.hidden.items():
            before.setdefault(at, []).append((number, kind))
        whole: list[tuple[int, int]] = []
        for at, effect in enumerate(self.order):
            whole += [(number, self.moves.move(effect[1], kind)) for number, kind in before.get(at, ())]
            whole.append(effect)
        return [(self.plan.steps[number].number, self.moves.states[state]) for number, state in whole]

    def _read(self, point: Point) -> None:
        """Let the reads under way that fit take effect."""
        for _returned, _bit, _kind, shown, number in point[6]:
            if number not in self.done and shown == self.state:
                self._note(number)

    def _take(self, point: Point, bit: int) -> None:
        """Let an update take effect, and those that it may have overwritten just before it, where they must."""
        updates = point[5]
        _returned, _bit, taken, makes, number = next(one for one in updates if one[1] == bit)
        self.hidden.pop(number, None)
        if makes != NOWHERE:
            for returned, _other, kind, left, other in updates:
                if left != NOWHERE and other not in self.done and other != number and returned != NEVER:
                    self.hidden[other] = (len(self.order), kind)
        self.state = self.moves.move(self.state, taken)
        self._note(number)
        self._read(point)

    def _note(self, number: int) -> None:
        self.done.add(number)
        self.order.append((number, self.state))
