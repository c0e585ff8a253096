"""The `key-value` workload: reads, writes and compare-and-sets of a few keys, with Maelstrom's lin-kv messages."""

from itertools import count, cycle, islice
from random import Random
from typing import Any, ClassVar, Literal

from chaosctl.workloads.workload import CONDITION_FAILED, Count, Invocation, Options, Outcome, Share, Workload


class KeyValueOptions(Options, frozen=True):
    """What clients do. All other operations are writes."""

    keys: Count = 5
    """Number of keys."""
    reads: Share = 0.5
    """Share of reads."""
    cas: Share = 0.0
    """Share of compare-and-set operations."""
    in_a_row: Count = 1
    """Operations on one key before the next key follows. With a `burst` of as many operations, they conflict."""
    retry: Literal["no", "elsewhere"] = "no"

    def shares(self) -> dict[str, float]:
        """Return the highest share of each operation: a cas of an unknown key becomes a write."""
        return {"read": self.reads, "cas": self.cas, "write": 1 - self.reads}


class KeyValue(Workload):
    """Clients read and write a few keys. Each written value is new, so a read shows which write it saw.

    Values are `[key, value]`. A cas has `[key, [from, to]]`. At the end, clients read every key through every node.
    """

    Options = KeyValueOptions
    options: KeyValueOptions
    operations = ("read", "write", "cas")
    refusals: ClassVar[dict[str, tuple[str, ...]]] = {"cas": CONDITION_FAILED}
    idempotent = frozenset({"read"})

    def __post_init__(self) -> None:
        self._next_value = count(1)
        self._last_seen: dict[int, int | None] = dict.fromkeys(range(self.options.keys))
        self._key = -1  # The key of the last operation.
        self._left_on_key = 0  # How many more operations use that key.
        self._keys = list(range(self.options.keys))  # Those in use.
        self._preserved: list[int] = []  # Keys taken out of use, so that no later write hides a loss.
        self._read_back_count = 0  # Preserved keys that were read back.

    def next(self, client: int, random: Random) -> Invocation | None:
        """Return a read, a write of a new value, or a cas from the value that was last seen."""
        if not self._left_on_key:
            self._key = self._next_key(random)
            self._left_on_key = self.options.in_a_row
        self._left_on_key -= 1

        key = self._key
        roll = random.random()
        if roll < self.options.reads:
            return Invocation("read", [key, None])
        value = next(self._next_value)
        if roll < self.options.reads + self.options.cas and self._last_seen[key] is not None:
            return Invocation("cas", [key, [self._last_seen[key], value]])
        return Invocation("write", [key, value])

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return operations on one key: reads and writes, or several cas of which only one may succeed."""
        key = random.choice(self._keys)
        if self.options.cas and self._last_seen[key] is not None and random.random() < 1 / 2:
            return [Invocation("cas", [key, [self._last_seen[key], next(self._next_value)]]) for _ in range(count)]
        self._key = key
        self._left_on_key = count
        return super().race(count, random)

    def last_writes(self, count: int, random: Random) -> list[Invocation]:
        """Return writes, first of the keys that `preserve` will replace."""
        keys = islice(cycle(reversed(self._keys)), count)
        return [Invocation("write", [key, next(self._next_value)]) for key in keys]

    def preserve(self) -> None:
        """Replace half of the keys with new ones. The others show what becomes of writes on top of recovered data."""
        for slot in range(len(self._keys) // 2, len(self._keys)):
            new_key = len(self._keys) + len(self._preserved)
            self._preserved.append(self._keys[slot])
            self._keys[slot] = new_key
            self._last_seen[new_key] = None
        self._left_on_key = 0

    def read_back(self) -> list[Invocation]:
        """Return a read of each newly preserved key through every node."""
        keys = self._preserved[self._read_back_count :]
        self._read_back_count = len(self._preserved)
        return [Invocation("read", [key, None], node=node) for key in keys for node in self.nodes]

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a read of `value = KEY`, a write of `[KEY, VALUE]`, a cas of `[KEY, [FROM, TO]]`."""
        match f, value:
            case "read", int() | str():
                return Invocation(f, [value, None])
            case ("write", [_, _]) | ("cas", [_, [_, _]]):
                return Invocation(f, value)
        forms = {"read": "a key", "write": "[key, value]", "cas": "[key, [from, to]]"}
        raise ValueError(f"a {f} takes {forms[f]}")

    def request(self, invocation: Invocation) -> dict[str, Any]:
        key, value = invocation.value
        match invocation.f:
            case "read":
                return {"type": "read", "key": key}
            case "write":
                return {"type": "write", "key": key, "value": value}
            case _:
                old, new = value
                return {"type": "cas", "key": key, "from": old, "to": new}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return `[key, value]`, and remember the value for a later cas."""
        key, value = invocation.value
        if invocation.f == "read":
            self._last_seen[key] = reply["value"]
            return Outcome("ok", [key, reply["value"]])
        self._last_seen[key] = value if invocation.f == "write" else value[1]
        return Outcome("ok", [key, value])

    def absent(self, invocation: Invocation) -> Outcome:
        """Record a read of null. Maelstrom records a failure instead, and so misses a store that forgets keys."""
        key, _value = invocation.value
        self._last_seen[key] = None
        return Outcome("ok", [key, None])

    def final(self) -> list[Invocation]:
        keys = sorted([*self._keys, *self._preserved])
        return [Invocation("read", [key, None], node=node, final=True) for node in self.nodes for key in keys]

    def _next_key(self, random: Random) -> int:
        """Choose a random key. After several operations in a row, choose a different one if possible."""
        if self.options.in_a_row == 1:
            return random.choice(self._keys)
        others = [key for key in self._keys if key != self._key]
        return random.choice(others or [self._key])
