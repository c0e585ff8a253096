"""The workload `key-value`: reads, writes and compare-and-sets of a few keys, with Maelstrom's lin-kv messages."""

from collections import defaultdict
from itertools import count, cycle, islice
from random import Random
from typing import Any, ClassVar, Literal

from chaosctl.workloads import workload
from chaosctl.workloads.workload import Invocation, Outcome

PAIR = 2


class KeyValueOptions(workload.Options, frozen=True):
    """What clients do. All other operations are writes."""

    keys: workload.Count = 5
    """Number of keys."""
    reads: workload.Share = 0.5
    """Share of reads."""
    cas: workload.Share = 0.0
    """Share of compare-and-set operations."""
    in_a_row: workload.Count = 1
    """Operations on one key before the next key follows. With a `burst` of as many operations, they conflict."""
    retry: Literal["no", "elsewhere"] = "no"

    def shares(self) -> dict[str, float]:
        """Return the highest share of each operation: a cas of an unknown key becomes a write."""
        return {"read": self.reads, "cas": self.cas, "write": 1 - self.reads}


class KeyValue(workload.Workload):
    """Clients read and write a few keys. Each written value is new, so a read shows which write it saw.

    Values are `[key, value]`. A cas has `[key, [from, to]]`. At the end, clients read every key through every node.
    """

    Options = KeyValueOptions
    operations: ClassVar[tuple[str, ...]] = ("read", "write", "cas")
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"cas": workload.CONDITION_FAILED}
    idempotent: ClassVar[frozenset[str]] = frozenset({"read"})

    def __init__(self, options: KeyValueOptions, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        self._next_value = count(1)
        self._last_seen: dict[int, int | None] = dict.fromkeys(range(options.keys))
        self._key, self._left = -1, 0
        self._keys = list(range(options.keys))  # Those in use.
        self._preserved: list[int] = []
        self._read_back = 0  # So many of the preserved keys were read back.

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 - all clients do the same.
        """Return a read, a write of a new value, or a cas from the value that was last seen."""
        if not self._left:
            self._key, self._left = self._next_key(random), self.options.in_a_row
        self._left -= 1
        key, drawn = self._key, random.random()
        if drawn < self.options.reads:
            return Invocation("read", [key, None])
        value = next(self._next_value)
        if drawn < self.options.reads + self.options.cas and self._last_seen[key] is not None:
            return Invocation("cas", [key, [self._last_seen[key], value]])
        return Invocation("write", [key, value])

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return operations on one key: reads and writes, or several cas of which only one may succeed."""
        key = random.choice(self._keys)
        if self.options.cas and self._last_seen[key] is not None and random.random() < 1 / 2:
            return [Invocation("cas", [key, [self._last_seen[key], next(self._next_value)]]) for _ in range(count)]
        self._key, self._left = key, count
        return super().race(count, random)

    def last_writes(self, count: int, random: Random) -> list[Invocation]:  # noqa: ARG002 - nothing is random.
        """Return writes, first of the keys that `preserve` will replace."""
        return [Invocation("write", [key, next(self._next_value)]) for key in islice(cycle(self._keys[::-1]), count)]

    def preserve(self) -> None:
        """Replace half of the keys with new ones. The others show what becomes of writes on top of recovered data."""
        for place in range(len(self._keys) // 2, len(self._keys)):
            self._preserved.append(self._keys[place])
            self._keys[place] = len(self._keys) + len(self._preserved) - 1
            self._last_seen[self._keys[place]] = None
        self._left = 0

    def read_back(self) -> list[Invocation]:
        """Return a read of each newly preserved key through every node."""
        keys, self._read_back = self._preserved[self._read_back :], len(self._preserved)
        return [Invocation("read", [key, None], node=node) for key in keys for node in self.nodes]

    def _next_key(self, random: Random) -> int:
        others = [key for key in self._keys if key != self._key or self.options.in_a_row == 1]
        return random.choice(others or [self._key])

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a read of `value = KEY`, a write of `[KEY, VALUE]`, a cas of `[KEY, [FROM, TO]]`."""
        if f == "read" and isinstance(value, int | str):
            return Invocation(f, [value, None])
        if f == "write" and isinstance(value, list) and len(value) == PAIR:
            return Invocation(f, value)
        if f == "cas" and isinstance(value, list) and len(value) == PAIR:
            change = value[1]
            if isinstance(change, list) and len(change) == PAIR:
                return Invocation(f, value)
        forms = {"read": "a key", "write": "[key, value]", "cas": "[key, [from, to]]"}
        raise ValueError(f"a {f} takes {forms[f]}")

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as lin-kv's message."""
        key, value = invocation.value
        match invocation.f:
            case "read":
                return {"type": "read", "key": key}
            case "write":
                return {"type": "write", "key": key, "value": value}
            case _:
                return {"type": "cas", "key": key, "from": value[0], "to": value[1]}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return what was read, or that it was written; remembers the value for a later cas."""
        key, value = invocation.value
        if invocation.f == "read":
            self._last_seen[key] = reply["value"]
            return Outcome("ok", [key, reply["value"]])
        self._last_seen[key] = value if invocation.f == "write" else value[1]
        return Outcome("ok", [key, value])

    def absent(self, invocation: Invocation) -> Outcome:
        """Return that the key was read as nothing; Maelstrom counts it as failed, so that a store may forget keys."""
        key, _value = invocation.value
        self._last_seen[key] = None
        return Outcome("ok", [key, None])

    def final(self) -> list[Invocation]:
        """Return a read of every key through every node."""
        keys = sorted([*self._keys, *self._preserved])
        return [Invocation("read", [key, None], node=node, final=True) for node in self.nodes for key in keys]


# The workloads `set` and `counter`: objects whose concurrent updates merge: no acknowledged one need be lost.


class MergeableOptions(workload.Options, frozen=True):
    """What clients do. All other operations are changes."""

    keys: workload.Count = 3
    """Number of keys."""
    reads: workload.Share = 0.4
    """Share of reads."""

    def shares(self) -> dict[str, float]:
        """Return the share of each operation in the load."""
        return {"read": self.reads, "increment": 1 - self.reads}


class SetOptions(MergeableOptions, frozen=True):
    """What clients do. All other operations add an element."""

    removes: workload.Share = 0.2
    """Share of removals. Clients remove elements that they have read."""

    def shares(self) -> dict[str, float]:
        """Return the highest share of each operation: with nothing to remove, clients add."""
        return {"read": self.reads, "remove": self.removes, "add": 1 - self.reads}


class Mergeable(workload.Workload):
    """What both have in common: keys, reads of them, and in the end a read of every key through every node."""

    Options: ClassVar[type[workload.Options]] = MergeableOptions
    operations: ClassVar[tuple[str, ...]]
    idempotent: ClassVar[frozenset[str]] = frozenset({"read"})

    def __init__(self, options: Any, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        self._next_element = count(1)
        self._shown: dict[Any, list[Any]] = {}

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a read of `value = KEY`, or an update of `[KEY, ELEMENT or AMOUNT]`."""
        if f == "read" and isinstance(value, int | str):
            return Invocation(f, [value, None])
        if f != "read" and isinstance(value, list) and len(value) == PAIR:
            return Invocation(f, value)
        raise ValueError(f"a {f} takes {'a key' if f == 'read' else '[key, element or amount]'}")

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as a message."""
        key, value = invocation.value
        if invocation.f == "read":
            return {"type": "read", "key": key}
        return {"type": invocation.f, "key": key, "amount" if invocation.f == "increment" else "element": value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return what was read, or that it was done."""
        key, value = invocation.value
        if invocation.f != "read":
            return Outcome("ok", [key, value])
        if isinstance(reply["value"], list):
            self._shown[key] = list(reply["value"])  # A copy: `next` pops from it, and the history keeps the answer.
        return Outcome("ok", [key, reply["value"]])

    def final(self) -> list[Invocation]:
        """Return a read of every key through every node."""
        keys = range(self.options.keys)
        return [Invocation("read", [key, None], node=node, final=True) for node in self.nodes for key in keys]


class Set(Mergeable):
    """Clients `add` each element once, `remove` elements that they have read, and `read` whole sets.

    Values are `[key, element]`. A read returns `[key, [element, ...]]`.
    """

    Options = SetOptions
    operations: ClassVar[tuple[str, ...]] = ("read", "add", "remove")
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"remove": workload.CONDITION_FAILED}

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 - all clients do the same.
        """Return a read, a removal of what was shown, or an addition of what never was there."""
        key, drawn = random.randrange(self.options.keys), random.random()
        if drawn < self.options.reads:
            return Invocation("read", [key, None])
        shown = self._shown.get(key)
        if drawn < self.options.reads + self.options.removes and shown:
            return Invocation("remove", [key, shown.pop(random.randrange(len(shown)))])
        return Invocation("add", [key, next(self._next_element)])


class Counter(Mergeable):
    """Clients `increment` counters up and down, and `read` them."""

    operations: ClassVar[tuple[str, ...]] = ("read", "increment")
    ambiguous: ClassVar[frozenset[str]] = frozenset({"increment"})

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 - all clients do the same.
        """Return a read or an increment."""
        key = random.randrange(self.options.keys)
        if random.random() < self.options.reads:
            return Invocation("read", [key, None])
        return Invocation("increment", [key, random.choice((-2, -1, 1, 2, 3))])


# The workloads `txn-list-append` and `txn-rw-register`: transactions of a few micro-operations, Maelstrom's messages.
#
# Every value is written to its key but once, so that a read tells whose write it saw; and a key is replaced by a new
# one after so many writes, so that what one key does can be told apart for ever (Elle, VLDB 2020, section 7).


PARTS = 3


class TxnOptions(workload.Options, frozen=True):
    """Keys and size of the transactions."""

    keys: workload.Count = 5
    """Number of keys in use at a time."""
    writes_per_key: workload.Count = 16
    """Writes after which a new key replaces this one."""
    longest: workload.Count = 4
    """Maximum number of reads and writes in a transaction."""
    reads: workload.Share = 0.5
    """Share of reads in a transaction."""
    retry: Literal["no", "elsewhere"] = "no"


class _Txn(workload.Workload):
    """What both have in common; `write` is the micro-operation that is none of reading."""

    Options = TxnOptions
    operations: ClassVar[tuple[str, ...]] = ("txn",)
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"txn": workload.CONDITION_FAILED}
    write: ClassVar[str]

    def __init__(self, options: TxnOptions, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        self._keys = list(range(options.keys))
        self._new_key = options.keys
        self._written: dict[int, int] = defaultdict(int)

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 - all clients do the same.
        """Return a transaction of reads and writes of the keys in use."""
        return Invocation("txn", [self._part(random) for _ in range(random.randint(1, self.options.longest))])

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a transaction of `[["r", KEY], ["append" or "w", KEY, VALUE], ...]`."""
        parts = [self._scripted(part) for part in value] if isinstance(value, list) else []
        if not parts or None in parts:
            raise ValueError(f'a {f} takes [["r", key], ["{self.write}", key, value], ...]')
        return Invocation(f, parts)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the transaction as a message."""
        return {"type": "txn", "txn": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the transaction with what was read; raises ValueError where it is not the one that was asked."""
        answer = reply["txn"]
        if len(answer) != len(invocation.value):
            raise ValueError(
                f"the answer has {len(answer)} micro-operations, but the request had {len(invocation.value)}"
            )
        for (f, key, value), (f_told, key_told, value_told) in zip(invocation.value, answer, strict=True):
            if (f_told, key_told) != (f, key) or (f != "r" and value_told != value):
                raise ValueError(f"{[f, key, value]} was answered by {[f_told, key_told, value_told]}")
            if f == "r" and self.write == "append" and not isinstance(value_told, list | None):
                raise ValueError(f"key {key} was read as {value_told}, which is neither a list nor null")
        return Outcome("ok", answer)

    def final(self) -> list[Invocation]:
        """Return a transaction that reads the keys in use, through every node."""
        return [
            Invocation("txn", [["r", key, None] for key in self._keys], node=node, final=True) for node in self.nodes
        ]

    def kind_of(self, invocation: Invocation) -> str:
        """Tell read-only transactions apart: they do not show that writes work."""
        return "read-only txn" if all(part[0] == "r" for part in invocation.value) else "txn"

    def _part(self, random: Random) -> list[Any]:
        place = random.randrange(len(self._keys))
        key = self._keys[place]
        if random.random() < self.options.reads:
            return ["r", key, None]
        self._written[key] += 1
        if self._written[key] == self.options.writes_per_key:
            self._keys[place], self._new_key = self._new_key, self._new_key + 1
        return [self.write, key, self._written[key]]

    def _scripted(self, part: Any) -> list[Any] | None:
        if not isinstance(part, list) or not part:
            return None
        if part[0] == "r" and len(part) == PARTS - 1:
            return [*part, None]
        return part if part[0] == self.write and len(part) == PARTS else None


class TxnListAppend(_Txn):
    """Transactions read lists and append to them: `["r", key, null]` and `["append", key, element]`.

    An unused list reads as null or empty. At the end, clients read the current keys through every node.
    """

    write = "append"


class TxnRwRegister(_Txn):
    """Transactions read and write registers: `["r", key, null]` and `["w", key, value]`.

    An unused register reads as null. If you can choose, use `txn-list-append`: checks find more with lists.
    """

    write = "w"
