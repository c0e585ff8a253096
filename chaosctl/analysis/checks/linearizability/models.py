"""Sequential specifications of the data types that `linearizable` can check.

A model is a deterministic state machine: `apply` returns the next state, or IMPOSSIBLE if the operation cannot have had
its result in this state. `verb` is what the workload declares for the operation, whatever its name is.

    Register().apply(1, "cas", (1, 2))  # 2
    Register().apply(2, "read", 1)      # IMPOSSIBLE

An indeterminate operation may have taken effect, with any result.

Only `operations` and `apply` are required. The other members of `Model` have three purposes:

- `keyed`, `accepts`, `result_operations`, `without_answer` and `starting_with` turn a history into input for `apply`.
- `reads`, `state_of`, `blind_updates`, `only_grows`, `resets` and `may_become` let the search skip orders.
- `is_update` and `observation` tell whether any answer could have been wrong. If not, a valid history proves nothing.

The design follows the models of Knossos and Porcupine. Do not rename the classes: verdict.json stores their names.
"""

from collections.abc import Hashable
from copy import copy
from enum import Enum, auto
from typing import Any, ClassVar

from chaosctl.analysis.facts.data.micro_ops import READS, WRITES
from chaosctl.analysis.facts.data.values import StrictValue, hashable, is_integer

IMPOSSIBLE: Hashable = object()
"""Returned by `Model.apply` if the state contradicts the operation's result."""

ANY_ANSWER: Hashable = object()
"""The result of an indeterminate operation, which matches every state."""

NO_MESSAGE = StrictValue(None)
"""The result of a dequeue that has reported an empty queue as a failure. Unlike null, it cannot be a message."""

EMPTY_ANSWERS = (None, (), "", NO_MESSAGE)
"""Answers that even a system without storage would give."""


class Reveals(Enum):
    """What the result of a successful operation shows about earlier updates."""

    UPDATE = auto()
    """The result shows the effect of an update, as a read of 5 does."""
    NO_UPDATE = auto()
    """The result could have shown an update but does not, as with a read of null."""
    NOT_A_READ = auto()
    """The result says nothing about the state, as with a write."""


class Model:
    """Base class of the specifications. States and values must be hashable."""

    operations: ClassVar[frozenset[str]]
    """The verbs of all operations. The sets below are subsets of it."""
    reads: ClassVar[frozenset[str]] = frozenset()
    """Operations that return the whole state and do not change it."""
    result_operations: ClassVar[frozenset[str]] = frozenset()
    """Operations for which `apply` gets the result as its `value`, such as a read or a dequeue.

    For all other operations, `value` is the argument.
    """
    blind_updates: ClassVar[frozenset[str]] = frozenset()
    """Updates whose effect does not depend on the previous state."""
    resets: ClassVar[frozenset[str]] = frozenset()
    """Updates that can remove data from a state that `only_grows`."""
    only_grows: ClassVar[bool] = False
    """Whether the state only grows between `resets`. The search then prunes with `may_become`."""

    keyed: bool = False
    """Whether the history has several objects of this type.

    With several objects, each value is `[key, value]`. For a mutex, the value is then the name of the lock.
    """

    initial: Hashable = None
    """The state before the first operation."""

    def apply(self, state: Any, verb: str, value: Any) -> Hashable:
        """Return the state after an operation with this value, or IMPOSSIBLE."""
        raise NotImplementedError

    def state_of(self, answer: Any) -> Any:
        """Return the only state in which a read gives this answer."""
        return answer

    def starting_with(self, value: Any) -> "Model":
        """Return a copy of the model with this initial value."""
        model = copy(self)
        model.initial = self.state_of(hashable(value))
        return model

    def accepts(self, verb: str, value: object) -> bool:
        """Return whether the value has the right form for `verb`. An initial value is checked as a "read"."""
        return True

    def may_become(self, state: Any, answer: Any) -> bool:
        """Return whether a read can give this answer later, if no operation of `resets` comes in between."""
        return True

    def without_answer(self, argument: Any) -> Any:
        """Return the value to use for an indeterminate operation in `result_operations`."""
        return ANY_ANSWER

    def is_update(self, verb: str, value: Any) -> bool:
        """Return whether the operation stores something that later answers can show."""
        return verb not in self.result_operations

    def observation(self, verb: str, value: Any) -> Reveals:
        """Return what a successful operation with this value shows about earlier updates."""
        if verb == "cas":  # It has no result, but its success shows that the register held the expected value.
            return Reveals.UPDATE
        if verb not in self.result_operations:
            return Reveals.NOT_A_READ
        return Reveals.NO_UPDATE if value in EMPTY_ANSWERS else Reveals.UPDATE


# Registers, key-value stores and counters.


class Register(Model):
    """One value with read, write and compare-and-set. The value of a cas is [old, new]."""

    operations = frozenset({"read", "write", "cas"})
    reads = frozenset({"read"})
    result_operations = reads
    blind_updates = frozenset({"write"})

    def accepts(self, verb: str, value: object) -> bool:
        return verb != "cas" or (isinstance(value, list) and len(value) == 2)

    def apply(self, state: Hashable, verb: str, value: Any) -> Any:
        if verb == "write":
            return value
        if verb == "cas":
            old, new = value
            return new if state == old else IMPOSSIBLE
        return state if state == value else IMPOSSIBLE


Registers = frozenset[tuple[Hashable, Hashable]]
"""The (key, value) of each register that is not null."""

Transaction = tuple[tuple[str, Hashable, Hashable], ...]
"""A sequence of ("r" or "w", key, value)."""


class MultiRegister(Model):
    """Several registers that transactions read and write atomically. A key that was never written reads as null."""

    operations = frozenset({"txn"})
    result_operations = operations
    is_initial_assumed: bool = False
    """Whether `initial` was guessed from the reads of an imported history.

    Reads of these values then agree with `initial` by construction, so `observation` does not count them.
    """

    initial: Registers = frozenset()

    def apply(self, state: Registers, verb: str, value: Transaction) -> Hashable:
        """Return the state after a transaction, which sees what it has written itself."""
        values = dict(state)
        written = {}
        for kind, key, content in value:
            if kind in WRITES:
                values[key] = written[key] = content
            elif kind not in READS:
                raise ValueError(f"a transaction reads (r) and writes (w), and {kind!r} is neither")
            elif content is not ANY_ANSWER and values.get(key) != content:
                return IMPOSSIBLE

        if not written:
            return state
        unchanged = [pair for pair in state if pair[0] not in written]  # States share these pairs, to save memory.
        changed = [(key, content) for key, content in written.items() if content is not None]
        return frozenset(unchanged + changed)

    def accepts(self, verb: str, value: object) -> bool:
        if not isinstance(value, list):
            return False
        for part in value:
            match part:
                case list([kind, _key, _content]) if isinstance(kind, str) and (kind in READS or kind in WRITES):
                    continue
                case _:
                    return False
        return True

    def starting_with(self, value: Any) -> Model:
        """Take the initial values as a dict by key."""
        model = copy(self)
        model.initial = frozenset((key, hashable(content)) for key, content in value.items() if content is not None)
        return model

    def without_answer(self, argument: Transaction) -> Transaction:
        """Return the transaction with its writes, and reads that may have answered anything."""
        return tuple((kind, key, content if kind in WRITES else ANY_ANSWER) for kind, key, content in argument)

    def is_update(self, verb: str, value: Transaction) -> bool:
        return any(kind in WRITES for kind, _key, _content in value)

    def observation(self, verb: str, value: Transaction) -> Reveals:
        """Look for a value that another transaction wrote. Reading its own writes proves nothing."""
        written_keys: set[Hashable] = set()
        external_reads = []
        for kind, key, content in value:
            if kind in WRITES:
                written_keys.add(key)
            elif key not in written_keys:
                external_reads.append((key, content))

        if not external_reads:
            return Reveals.NOT_A_READ
        assumed = self.initial if self.is_initial_assumed else ()
        shows_update = any(content is not None and (key, content) not in assumed for key, content in external_reads)
        return Reveals.UPDATE if shows_update else Reveals.NO_UPDATE


class KeyValue(Model):
    """The text under one key, with get, put and append."""

    only_grows = True
    operations = frozenset({"get", "put", "append"})
    reads = frozenset({"get"})
    result_operations = reads
    blind_updates = frozenset({"put"})
    resets = frozenset({"put"})

    def apply(self, state: Hashable, verb: str, value: Hashable) -> Hashable:
        if verb == "put":
            return value
        if verb == "append":
            return _as_text(state) + _as_text(value)
        return state if state == value else IMPOSSIBLE

    def may_become(self, state: Any, answer: Any) -> bool:
        return _as_text(answer).startswith(_as_text(state))


class Counter(Model):
    """A number that is added to, and read; an increment without a number adds 1, and a read of null is 0."""

    operations = frozenset({"add", "increment", "read"})
    reads = frozenset({"read"})
    result_operations = reads
    initial: Hashable = 0

    def apply(self, state: int, verb: str, value: int | None) -> Hashable:
        if verb == "read":
            return state if state == self.state_of(value) else IMPOSSIBLE
        return state + (1 if value is None else value)

    def accepts(self, verb: str, value: object) -> bool:
        return is_integer(value) or (verb != "add" and value is None)

    def state_of(self, answer: Any) -> Any:
        return answer or 0

    def observation(self, verb: str, value: Any) -> Reveals:
        if verb != "read":
            return Reveals.NOT_A_READ
        return Reveals.NO_UPDATE if self.state_of(value) == 0 else Reveals.UPDATE


# Locks.


class Mutex(Model):
    """A lock without an owner: acquires and releases must alternate."""

    operations = frozenset({"acquire", "release"})
    initial: Hashable = "free"

    def accepts(self, verb: str, value: object) -> bool:
        """Reject initial values, which callers check as a "read". A lock always starts free."""
        return verb != "read"

    def apply(self, state: Any, verb: str, value: Any) -> Hashable:
        if verb == "acquire":
            return "held" if state == "free" else IMPOSSIBLE
        return "free" if state == "held" else IMPOSSIBLE


LockState = tuple[Hashable, int, int | None]
"""The holder, its number of unreleased acquires, and the highest fencing token so far."""


class OwnerAwareMutex(Mutex):
    """A lock that only its holder may release, with increasing fencing tokens.

    A fencing token is a number that the lock hands out with each acquire. Values are [owner, token]. Either may be None
    if it is unknown. An unknown owner matches any holder, and an unknown token is not checked.
    """

    is_reentrant: ClassVar[bool] = False
    initial: Hashable = (None, 0, None)

    def apply(self, state: LockState, verb: str, value: tuple[Hashable, int | None]) -> Hashable:
        holder, depth, highest_token = state
        owner, token = value
        is_holder = depth > 0 and (holder == owner or None in (holder, owner))
        if verb == "release":
            if not is_holder:
                return IMPOSSIBLE
            next_holder = holder if depth > 1 else None
            return next_holder, depth - 1, highest_token

        is_reentry = self.is_reentrant and is_holder
        if depth > 0 and not is_reentry:
            return IMPOSSIBLE
        if token is None:
            return owner, depth + 1, highest_token
        # A holder that acquires the lock again may keep its token. Every other acquire needs a higher one.
        is_valid_token = highest_token is None or token > highest_token or (is_reentry and token == highest_token)
        return (owner, depth + 1, token) if is_valid_token else IMPOSSIBLE


class ReentrantMutex(OwnerAwareMutex):
    """A lock that its owner may acquire again, and then releases as often."""

    is_reentrant: ClassVar[bool] = True


# Collections.


Elements = tuple[Hashable, ...]
"""The content of a queue or log, oldest first."""


class Queue(Model):
    """A FIFO queue. A dequeue returns the oldest value, or null if the queue is empty."""

    operations = frozenset({"enqueue", "dequeue"})
    result_operations = frozenset({"dequeue"})
    initial: Hashable = ()

    def apply(self, state: Elements, verb: str, value: Hashable) -> Hashable:
        if verb == "enqueue":
            return (*state, value)
        if value is ANY_ANSWER:  # An indeterminate dequeue takes whatever is oldest.
            return state[1:]
        if value == NO_MESSAGE:
            return IMPOSSIBLE if state else state
        oldest = state[0] if state else None
        return state[1:] if oldest == value else IMPOSSIBLE

    def accepts(self, verb: str, value: object) -> bool:
        """Require a list as the initial value, which callers check as a "read". A queue has no other reads."""
        return verb != "read" or isinstance(value, list)

    def state_of(self, answer: Any) -> Any:
        return answer or ()


class Set(Model):
    """Elements are added and removed; a read answers all of them, in any order."""

    only_grows = True
    operations = frozenset({"add", "remove", "read"})
    reads = frozenset({"read"})
    result_operations = reads
    resets = frozenset({"remove"})
    initial: Hashable = frozenset()

    def apply(self, state: frozenset[Hashable], verb: str, value: Hashable) -> Hashable:
        if verb == "add":
            return state | {value}
        if verb == "remove":
            return state - {value}
        return state if state == self.state_of(value) else IMPOSSIBLE

    def accepts(self, verb: str, value: object) -> bool:
        return verb != "read" or value is None or isinstance(value, list)

    def state_of(self, answer: Any) -> Any:
        elements = frozenset(answer or ())
        return elements if len(elements) == len(answer or ()) else answer  # A read with duplicates matches no state.

    def may_become(self, state: frozenset[Hashable], answer: Elements | None) -> bool:
        return state <= frozenset(answer or ())


class Log(Model):
    """Values are appended; a read answers the whole log, in order."""

    only_grows = True
    operations = frozenset({"append", "read"})
    reads = frozenset({"read"})
    result_operations = reads
    initial: Hashable = ()

    def apply(self, state: Elements, verb: str, value: Hashable) -> Hashable:
        if verb == "append":
            return (*state, value)
        return state if state == self.state_of(value) else IMPOSSIBLE

    def accepts(self, verb: str, value: object) -> bool:
        return verb != "read" or value is None or isinstance(value, list)

    def state_of(self, answer: Any) -> Any:
        return answer or ()

    def may_become(self, state: Elements, answer: Elements | None) -> bool:
        return (answer or ())[: len(state)] == state


MODELS: dict[str, type[Model]] = {
    "register": Register,
    "cas-register": Register,
    "multi-register": MultiRegister,
    "kv": KeyValue,
    "mutex": Mutex,
    "queue": Queue,
    "set": Set,
    "counter": Counter,
    "log": Log,
}
"""Models by the name that `chaosctl check --model` takes."""


def _as_text(value: object) -> str:
    return "" if value is None else str(value)


OPERATIONS_WITH_RESULT = frozenset().union(*(model.result_operations for model in MODELS.values()))
"""The operations that have a result in any model. A report always shows their result, even if it is null."""
