"""Histories as the objects they are of: which model fits, which operations belong together, what the search needs.

Linearizability is local (M. Herlihy, J. Wing, 1990, theorem 1), so each key is judged by itself. Values are bare, or
`[key, value]` in all operations of a history. A transaction names its registers. A value in a mutex's operations names
the mutex, or who asks for it.
"""

import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from heapq import heappop, heappush
from typing import Any, NamedTuple

from msgspec.structs import replace

from chaosctl.checkers.check import value_text
from chaosctl.checkers.linearizable_models import IMPOSSIBLE, MODELS, Model, MultiRegister, Mutex, OwnerAwareMutex
from chaosctl.checkers.values import hashable
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.recording import Recording, RunInfo

# A history of one object prepared for the search: its returns in order, and what is under way at each.
#
# An operation has a bit for as long as it is under way, so that a set of them is a whole number. Operations of one name
# and value are of one kind, states are numbered, and what a kind makes of a state is worked out once (`Moves`). The
# plan grows as the search gets on: most histories that have no order show it early.


NEVER = 1 << 62
"""When an operation returns of which nobody knows how it ended."""

NOWHERE = -1
"""What a kind makes of a state in which it is impossible."""

STATE_BYTES = 400
"""What a state takes, about, besides itself: its number, and what kinds make of it."""


class Step(NamedTuple):
    """An operation: `returned` is None where nobody knows whether it took effect; positions are of the history.

    `value` is its argument, or its answer where the model says so; `number` is whatever the caller knows it by.
    """

    number: int
    f: str
    value: Any
    invoked: int
    returned: int | None


Open = tuple[int, int, int, int, int]
"""An operation while it is under way: when it returns, its bit, its kind, a state, its place among the steps.

The state is the only one that a read fits, and the one that a blind update makes; of others it is NOWHERE."""

Point = tuple[int, int, int, int, int, tuple[Open, ...], tuple[Open, ...], dict[int, int]]
"""A return: its bit, where it is, the bits that began since the one before of what must take effect, and of what may;
the bits of the blind updates under way, the updates and the reads under way; and, by state, the bits of the reads that
fit it."""

Candidates = tuple[list[Open], dict[int, int] | None]
"""The updates that may be next, those that return last in front; and where there are twins, for each bit the bits of
those of its twins that return before it."""


class Moves:
    """What each kind makes of each state, by number, worked out on first use."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.kinds: list[tuple[str, Any]] = []
        self.states: list[Any] = []
        self.rows: list[dict[int, int]] = []
        self.size = 0
        """Bytes that the states take, about: of a queue, a set or a log each is as large as what it holds."""
        self._numbers: dict[Any, int] = {}

    def state(self, state: Any) -> int:
        """Return the number of a state."""
        number = self._numbers.get(state)
        if number is None:
            number = self._numbers[state] = len(self.states)
            self.states.append(state)
            self.rows.append({})
            self.size += STATE_BYTES + sys.getsizeof(state)
        return number

    def move(self, state: int, kind: int) -> int:
        """Return the state that a kind makes of a state, or NOWHERE."""
        row = self.rows[state]
        found = row.get(kind)
        if found is None:
            f, value = self.kinds[kind]
            after = self.model.apply(self.states[state], f, value)
            found = row[kind] = NOWHERE if after is IMPOSSIBLE else self.state(after)
        return found


class Plan:
    """The returns of a history, in order, as far as they were asked for; `steps` are in the order of invocation."""

    def __init__(self, steps: Sequence[Step], model: Model) -> None:
        self.steps = steps
        self.moves = Moves(model)
        self.points: list[Point] = []
        self.bits: list[int] = []
        """The bit of each step that has begun."""
        self._coming = _returns(steps, self.moves, self.bits)
        self._candidates: dict[int, Candidates] = {}

    def grow(self) -> bool:
        """Add the next return and all that began before it; return whether there is one."""
        point = next(self._coming, None)
        if point is None:
            return False
        self.points.append(point)
        return True

    def candidates(self, place: int) -> Candidates:
        """Return the updates under way at a return."""
        found = self._candidates.get(place)
        if found is None:
            updates = sorted(self.points[place][5], reverse=True)
            twins = None
            if len({one[2] for one in updates}) < len(updates):
                twins, of = {}, dict[int, int]()
                for _returned, bit, kind, _state, _place in reversed(updates):
                    twins[bit] = of.get(kind, 0)
                    of[kind] = twins[bit] | bit
            found = self._candidates[place] = updates, twins
        return found


def _returns(steps: Sequence[Step], moves: Moves, bits: list[int]) -> Iterator[Point]:
    """Go through the history: what begins gets a bit, and stands among what is under way until it returns.

    No method: with the plan it would be in a cycle, and stay when the plan goes.
    """
    reads_of, blind_of = moves.model.reads, moves.model.blind
    kinds: dict[tuple[str, Any], tuple[int, int]] = {}
    pending: list[tuple[int, int]] = []
    free: list[int] = []
    updates: dict[int, Open] = {}
    reads: dict[int, Open] = {}
    shown_updates: tuple[Open, ...] | None = ()
    shown_reads: tuple[Open, ...] | None = ()
    fits: dict[int, int] = {}
    needed = optional = blind = 0
    for place, (_number, f, value, invoked, returned) in enumerate((*steps, LAST)):
        while pending and pending[0][0] < invoked:
            ends, ending = heappop(pending)
            bit = bits[ending]
            if shown_updates is None:
                shown_updates = tuple(updates.values())
            if shown_reads is None:
                shown_reads, fits = tuple(reads.values()), {}
                for _returned, read, _kind, shown, _place in shown_reads:
                    fits[shown] = fits.get(shown, 0) | read
            yield bit, ends, needed, optional, blind, shown_updates, shown_reads, fits
            needed = optional = 0
            free.append(bit)
            if ending in reads:
                del reads[ending]
                shown_reads = None
            else:
                del updates[ending]
                blind &= ~bit
                shown_updates = None
        if place == len(steps):
            return
        kind, state = kinds.get((f, value)) or _new_kind(moves, kinds, f, value)
        bit = free.pop() if free else 1 << len(updates) + len(reads)
        bits.append(bit)
        if returned is None:
            optional |= bit
        else:
            needed |= bit
            heappush(pending, (returned, place))
        one = (NEVER if returned is None else returned, bit, kind, state, place)
        if f in reads_of:
            reads[place], shown_reads = one, None
        else:
            updates[place], shown_updates = one, None
            blind |= bit if f in blind_of else 0


def _new_kind(moves: Moves, kinds: dict[tuple[str, Any], tuple[int, int]], f: str, value: Any) -> tuple[int, int]:
    """Add a new kind, and the state that belongs to it: what a read shows, what a blind update makes."""
    model = moves.model
    state = NOWHERE
    if f in model.reads:
        state = moves.state(model.shown(value))
    elif f in model.blind:
        state = moves.state(model.apply(model.initial, f, value))
    found = kinds[f, value] = len(kinds), state
    moves.kinds.append((f, value))
    return found


LAST = Step(-1, "", None, NEVER, None)
"""Stands for the end of a history: all that returns has returned before it."""


Objects = dict[Any, list[Call]]

PAIR = 2

ANSWERING = frozenset().union(*(model.answers for model in MODELS.values()))
"""Operations of which it is to be said what they answered, were it null."""


def model_of(calls: Sequence[Call]) -> Model | None:
    """Return the first model that has all of these operations, with their values and answers; None where none has."""
    names = {call.invoked.f for call in calls}
    return next((kind() for kind in MODELS.values() if names <= kind.operations and accepts(kind(), calls)), None)


def accepts(model: Model, calls: Sequence[Call]) -> bool:
    """Return whether an object of this model can have had all of these arguments and answers."""
    keyed = has_keys(calls, model)
    for call in calls:
        if isinstance(model, MultiRegister) and not model.accepts("txn", call.invoked.value):
            return False  # It says which registers belong together.
        if call.invoked.f in model.answers:
            if call.outcome != "ok":
                continue
            value = call.result
        else:
            value = call.invoked.value
        if keyed:
            if not _is_pair(value):
                return False
            value = value[1]
        if not model.accepts(call.invoked.f, value):
            return False
    return True


def objects_of(calls: list[Call], model: Model) -> Objects:
    """Return the calls of each object by its key; all under one name where their values name none."""
    if isinstance(model, MultiRegister):
        return _by_transaction(calls)
    if isinstance(model, Mutex):
        names = [hashable(call.invoked.value) if is_named(calls, model) else None for call in calls]
        return _grouped(calls, names)
    if has_keys(calls, model):
        return _grouped(calls, [hashable(call.invoked.value[0]) for call in calls])
    return {"the " + type(model).__name__.lower(): calls}


def models_of(objects: Objects, model: Model, declared: RunInfo) -> dict[Any, Model]:
    """Return the model of each object, with what it holds at first."""
    if not declared.initial_by_key and declared.initial is None:
        return dict.fromkeys(objects, model)
    if isinstance(model, MultiRegister):
        parts = (part for calls in objects.values() for call in calls for part in call.invoked.value or ())
        keys = {hashable(part[1]): declared.held_at_first(part[1]) for part in parts}
        return dict.fromkeys(objects, model.holding(keys))
    held = {key: declared.held_at_first(key) for key in objects}
    return {key: model if value is None else model.holding(value) for key, value in held.items()}


def is_keyed(calls: Iterable[Call]) -> bool:
    """Return whether the values are pairs of a key and the value proper."""
    return all(
        _is_pair(call.invoked.value) and (call.invoked.f != "cas" or _is_pair(call.invoked.value[1])) for call in calls
    )


def is_named(calls: Iterable[Call], model: Mutex) -> bool:
    """Return whether the values of a mutex's operations name it; what no two processes have in common names those."""
    if isinstance(model, OwnerAwareMutex):
        return False
    if model.keyed is not None:
        return model.keyed
    users: dict[Any, set[int]] = defaultdict(set)
    for call in calls:
        users[hashable(call.invoked.value)].add(call.invoked.process)
    return None not in users and any(len(processes) > 1 for processes in users.values())


def has_keys(calls: Iterable[Call], model: Model) -> bool:
    """Return whether the values of an object's operations are pairs of a key and the value proper."""
    if isinstance(model, MultiRegister | Mutex):
        return False
    return is_keyed(calls) if model.keyed is None else model.keyed


def recordings_of(recording: Recording, model: Model) -> dict[Any, Recording]:
    """Return the history of each object alone, with bare values: for checks that know of one object only."""
    found = {}
    for key, calls in objects_of(calls_of(recording), model).items():
        rows = [row for call in calls for row in (call.invoked, call.completed) if row is not None]
        bare = [replace(row, value=row.value[1] if _is_pair(row.value) else None) for row in rows]
        declared = recording.declared
        begun = replace(declared, initial=declared.held_at_first(key), initial_by_key={})
        found[key] = Recording(begun, sorted(bare, key=lambda row: row.index), faults=recording.faults)
    return found


def steps_of(calls: list[Call], model: Model) -> list[Step]:
    """Return what the search needs of one object's calls, numbered by their places.

    Left out are those that failed, and reads that nobody heard the answer of.
    """
    has_key = has_keys(calls, model)
    reads, answers = model.reads, model.answers
    steps = []
    for number, (invoked, completed, _) in enumerate(calls):
        f, outcome = invoked.f, "info" if completed is None else completed.type
        if outcome == "ok" and completed is not None:
            value, returned = (completed if f in answers else invoked).value, completed.index
        elif outcome == "fail" or f in reads:
            continue
        else:
            value, returned = invoked.value, None
        if has_key:
            value = value[1]
        if type(value) is not int:
            value = hashable(value)
        if returned is None and f in answers:
            value = model.unheard(value)
        steps.append(Step(number, f, value, invoked.index, returned))
    return steps


def count_compared(
    objects: Objects, steps: Mapping[Any, Sequence[Step]], models: Mapping[Any, Model], *, by_session: bool
) -> int:
    """Return how many answers could have been wrong: 0 where a system that keeps nothing could have given them all.

    An answer counts if it shows an update, or if it must: an update of that object had been acknowledged before
    (`by_session`: to the same process). It counts too if it shows nothing of a write that was refused before: that
    write must never take effect. Of a mutex those requests count that met a lock which another process held.
    """
    if any(isinstance(model, Mutex) for model in models.values()):
        return sum(map(_count_contended, objects.values()))
    count = 0
    for key, of in steps.items():
        calls, model = objects[key], models[key]
        acknowledged: dict[int, int] = {}
        failed = (call.completed for call in calls if call.outcome == "fail" and call.invoked.f in model.blind)
        refused = min((row.index for row in failed if row is not None), default=NEVER)
        for number, f, value, invoked, returned in of:
            if returned is None:
                continue
            session = calls[number].invoked.process if by_session else 0
            shows = model.shows(f, value)
            count += bool(shows or (shows is False and min(acknowledged.get(session, NEVER), refused) < invoked))
            if model.is_update(f, value):
                acknowledged[session] = min(returned, acknowledged.get(session, NEVER))
    return count


def why_nothing_compared(model: Model) -> str:
    """Return why answers prove nothing where none of them could have been wrong."""
    if isinstance(model, Mutex):
        return "Nothing was compared: no client requested the lock while another one held it. Use more clients."
    asked = " or ".join(sorted(model.answers | ({"cas"} & model.operations)))
    return f"Nothing was compared: no {asked} succeeded after an acknowledged or refused update. Send more operations."


def who(call: Call) -> str:
    """Return the client of an operation, for people."""
    return call.invoked.client or f"process {call.invoked.process}"


def call_text(call: Call, key: Any = None) -> str:
    """Return an operation as a sentence: "c5 wrote 42 to key 1 through n5". With a `key`, its values name that key."""
    f, node = call.invoked.f, call.last.node or call.invoked.node
    is_answer = call.outcome == "ok" and (f in ANSWERING or call.result not in (None, call.invoked.value))
    asked, answer = (_without(value, key) for value in (call.invoked.value, call.result))
    of = "" if asked is call.invoked.value else f" key {value_text(key)}"
    through = f" through {node}" if node else ""
    unanswered = "" if call.outcome == "ok" else ", no answer"
    if f in ("write", "put") and not is_answer:
        return f"{who(call)} wrote {value_text(asked)}{of and f' to{of}'}{through}{unanswered}"
    if f == "cas" and _is_pair(asked) and not is_answer:
        old, new = map(value_text, asked)
        return f"{who(call)} replaced {old} with {new}{of and f' in{of}'}{through}{unanswered}"
    if unanswered:
        sent = f" {value_text(asked)}" if asked is not None else ""
        return f"{who(call)} sent {f}{sent}{of and f' for{of}'}{f' to {node}' if node else ''} and got no answer"
    if f in ("read", "get"):
        return f"{who(call)} read {value_text(answer)}{of and f' from{of}'}{through}"
    argument = "" if asked is None else f" {value_text(asked)}"
    result = f": {value_text(answer)}" if is_answer else ""
    return f"{who(call)} completed {f}{argument}{of and f' on{of}'}{through}{result}"


def _without(value: Any, key: Any) -> Any:
    """Return the value proper of a pair of a key and a value; any other value as it is."""
    return value[1] if key is not None and _is_pair(value) and hashable(value[0]) == key else value


def _count_contended(calls: list[Call]) -> int:
    """Return how many requests for a lock were under way while another process held it."""
    rows = [(row.index, row, call) for call in calls for row in (call.invoked, call.completed) if row is not None]
    rows.sort(key=lambda each: each[0])
    holders: set[int] = set()
    waiting: set[int] = set()
    count = 0
    for _index, row, call in rows:
        if row.f != "acquire":
            holders -= {row.process} if row is call.invoked else set()
        elif row is call.invoked:
            if holders - {row.process}:
                count += 1
            else:
                waiting.add(row.process)
        else:
            waiting.discard(row.process)
            if row.type == "ok":
                holders.add(row.process)
                count += len(waiting)
                waiting.clear()
    return count


def _is_pair(value: Any) -> bool:
    return isinstance(value, list | tuple) and len(value) == PAIR


def _grouped(calls: list[Call], keys: list[Any]) -> Objects:
    found: Objects = defaultdict(list)
    for key, call in zip(keys, calls, strict=True):
        found["the mutex" if key is None else key].append(call)
    return dict(found)


def _by_transaction(calls: list[Call]) -> Objects:
    """Return the calls by what their transactions have to do with one another: registers used together are one."""
    leader: dict[Any, Any] = {}

    def find(key: Any) -> Any:
        while leader.setdefault(key, key) != key:
            leader[key] = key = leader[leader[key]]
        return key

    keys = [[hashable(part[1]) for part in call.invoked.value or ()] for call in calls]
    for used in keys:
        for key in used[1:]:
            leader[find(key)] = find(used[0])
    names: dict[Any, list[Any]] = defaultdict(list)
    for key in leader:
        names[find(key)].append(key)
    for used in keys:
        for key in used[:1]:
            names.setdefault(find(key), [key])
    whole = {root: ", ".join(sorted(map(str, of))) for root, of in names.items()}
    return _grouped(calls, [whole[find(used[0])] if used else "nothing" for used in keys])
