"""The `key-value` workload: reads, writes, compare-and-sets and deletes, with Maelstrom's lin-kv messages.

    operation  value           result
    read       [3, null]       [3, 7], or [3, null] if key 3 does not exist
    write      [3, 8]          the same
    cas        [3, [8, 9]]     the same, or a failure unless key 3 holds 8
    delete     [9, null]       the same, or a failure if the store finds no key 9

A lost write shows only if a client reads its key before the next write. So the writes around a fault go to further
keys, which nobody overwrites (`canaries.py`). Deletes have keys of their own too (`deletions.py`).
"""

from itertools import count, cycle, islice
from random import Random
from typing import Any, ClassVar

from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.canaries import DEFAULT_LIMIT, Canaries, CanaryLimit
from chaosctl.runner.workloads.deletions import Deletions
from chaosctl.runner.workloads.operation_types import (
    CONDITION_FAILED,
    READ,
    WRITE,
    OperationType,
    OperationTypes,
)
from chaosctl.runner.workloads.parts.around_faults import AroundFaults
from chaosctl.runner.workloads.parts.messaging import Messaging
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import (
    Body,
    Count,
    Invocation,
    Key,
    Outcome,
    Part,
    Share,
    Workload,
    WorkloadOptions,
    script_key,
)

CAS_RACE_SHARE = 0.5
"""The share of races that consist of compare-and-sets. A race is a group of operations sent at the same moment."""


class KeyValueOptions(WorkloadOptions, frozen=True):
    """What clients do. All other operations are writes."""

    exclusive_shares = ("reads", "cas", "deletes")
    needed_handlers: ClassVar = {"deletes": "on_delete"}
    has_value_size = True
    contended: ClassVar = {"keys": [1]}
    swarm: ClassVar = {
        "workload.options.keys": [1, 2, 5],
        "workload.options.canaries": [0, DEFAULT_LIMIT],  # With many faults, they leave few writes to conflict.
        "workload.options.reads": [0.3, 0.7, 0.97],
        "workload.options.writes_first": [True],  # A seed may have only ten operations, and a storm fails most of them.
    }

    keys: Count = 5
    """Number of keys that clients compete for."""
    canaries: CanaryLimit = DEFAULT_LIMIT
    """The most *canary keys* that clients read back. The writes just before and after a fault go to such extra keys,
    which nobody overwrites, so that a loss stays visible. With 0, all writes go to `keys`."""
    reads: Share = 0.5
    """Fraction of reads."""
    cas: Share = 0.0
    """Fraction of compare-and-set operations."""
    deletes: Share = 0.0
    """Fraction of deletes, at most. Each needs an extra key, which clients write once before, and never again. The run
    then has the check `no-resurrection`."""
    in_a_row: Count = 1
    """Operations on one key before the next key follows. With a `burst` of as many operations, they conflict."""
    writes_first: bool = False
    """Clients only write until one write has succeeded, because reads of an empty store verify nothing."""
    value_size: int | str = 0
    """The size of each value, such as "8KiB", for a service that stores text. 0 leaves it a small number."""

    def shares(self) -> dict[str, float]:
        """Return the highest share of each operation: a cas of an unknown key becomes a write."""
        return {"read": self.reads, "cas": self.cas, "delete": self.deletes, "write": 1 - self.reads}


class KeyValueWorkload(Workload):
    """Clients read and write a few keys. Each written value is new, so a read shows which write it saw.

    Values are `[key, value]`. A cas has `[key, [from, to]]`, and a delete has `[key, null]`.

    At the end, clients read every key through every node.
    """

    Options = KeyValueOptions
    options: KeyValueOptions
    operation_types = OperationTypes(
        read=READ,
        write=WRITE,
        cas=OperationType(refusals=CONDITION_FAILED),
        delete=OperationType(refusals=("key-does-not-exist",)),
    )
    semantics = Semantics.with_usual_names("register")

    def __post_init__(self) -> None:
        self.next_value = count(1)
        # The latest value of each key that any answer has shown. A cas expects this value, so that it can succeed.
        self.last_seen: dict[Key, int | None] = dict.fromkeys(range(self.options.keys))
        self._awaits_first_write = self.options.writes_first and self.options.reads < 1
        self.current_key = -1  # The key of the last operation. At first it is none of the keys.
        self.operations_left_on_key = 0
        self.keys = list(range(self.options.keys))
        self.scripted_keys: list[Key] = []
        unused_keys = count(self.options.keys)
        self.canaries = Canaries(self.options.canaries, new_key=unused_keys.__next__)
        # Probes take turns on many keys, so that they do not conflict. With `canaries = 0`, no further key may exist.
        self.probe_keys = cycle(islice(unused_keys, self.options.canaries) if self.options.canaries else self.keys)
        self.probed_key: Key | None = None  # The key of the last probe that succeeded, which a cas can go on from.
        deletes, reads, cas = self.options.deletes, self.options.reads, self.options.cas
        self.deletions = Deletions(
            share_of_writes=deletes / max(deletes, 1 - reads - cas) if deletes else 0,
            new_key=self.canaries.reserve_key,
            write_of=lambda key: Invocation("write", [key, next(self.next_value)]),
            delete_of=lambda key: Invocation("delete", [key, None]),
        )

    def next(self, client: int, random: Random) -> Invocation | None:
        """Return a read, a write of a new value, a delete, or a cas from the value that was last seen."""
        operation = self.on_files_keys(random)
        key, value = operation.value
        match operation.f:
            case "read":
                if (deleted := self.deletions.key_for_read(random, self.options.deletes)) is not None:
                    return Invocation("read", [deleted, None])
                canary = self.canaries.key_for_read()
            case "write":
                if replacement := self.deletions.in_place_of_write(random):
                    return replacement
                canary = self.canaries.key_for_write(is_fault_due=self.part(AroundFaults).is_holding)
            case _:
                canary = None
        return Invocation(operation.f, [key if canary is None else canary, value])

    def on_files_keys(self, random: Random) -> Invocation:
        if not self.operations_left_on_key:
            self.current_key = self._next_key(random)
            self.operations_left_on_key = self.options.in_a_row
        self.operations_left_on_key -= 1

        key = self.current_key
        if self._awaits_first_write:
            return Invocation("write", [key, next(self.next_value)])
        roll = random.random()
        if roll < self.options.reads:
            return Invocation("read", [key, None])
        value = next(self.next_value)
        if roll < self.options.reads + self.options.cas and self.last_seen[key] is not None:
            return Invocation("cas", [key, [self.last_seen[key], value]])
        return Invocation("write", [key, value])

    def observe(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Note which keys a delete or the next cas probe can use. After a rejection, we no longer know the value."""
        key, _value = invocation.value
        if invocation.f == "read":
            if outcome.type == "ok" and outcome.value != [key, None]:
                self.deletions.saw_present([key])
        elif key in self.deletions:
            self.deletions.saw_outcome(key, outcome)
        elif invocation.steady:
            if outcome.type == "ok":
                self.probed_key = key
            elif outcome.error and outcome.error[0] in CONDITION_FAILED:
                self.probed_key = None
        return None

    def request(self, invocation: Invocation) -> Body:
        key, value = invocation.value
        match invocation.f:
            case "read" | "delete":
                return {"type": invocation.f, "key": key}
            case "write":
                return {"type": "write", "key": key, "value": value}
            case _:
                old, new = value
                return {"type": "cas", "key": key, "from": old, "to": new}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        """Return `[key, value]`, and remember the value for a later cas."""
        key, value = invocation.value
        if invocation.f == "read":
            self.last_seen[key] = reply["value"]
            return Outcome("ok", [key, reply["value"]])
        if invocation.f == "delete":
            self.last_seen[key] = None
        elif invocation.f == "write":
            self._awaits_first_write = False
            self.last_seen[key] = value
        else:
            _old, new = value
            self.last_seen[key] = new
        if not invocation.steady:
            self.canaries.saw_acknowledged(key)
        return Outcome("ok", [key, value])

    def final(self) -> list[Invocation]:
        extra_keys = [*self.canaries.for_final_reads(), *self.deletions.for_final_reads()]
        keys = dict.fromkeys([*self.keys, *self.scripted_keys, *extra_keys])
        return [Invocation("read", [key, None], node=node, final=True) for node in self.nodes for key in keys]

    def _next_key(self, random: Random) -> int:
        """Choose a random key. After several operations in a row, choose a different one if possible."""
        if self.options.in_a_row == 1:
            return random.choice(self.keys)
        other_keys = [key for key in self.keys if key != self.current_key]
        return random.choice(other_keys or [self.current_key])

    def parts(self) -> list[type[Part]]:
        return [KeyValueScripts, KeyValueProbing, KeyValueAroundFaults, KeyValueMessaging]


class KeyValueScripts(Scripts):
    """A script may use any key, and the final reads cover it."""

    workload: KeyValueWorkload

    def small_script(self) -> list[Invocation]:
        """Return operations on one key. A second read comes early, because it can show that an old value returns."""
        read = Invocation("read", [0, None])
        first, second, third = (Invocation("write", [0, value]) for value in (1, 2, 3))
        rivals = (Invocation("cas", [0, [1, value]]) for value in (4, 5))
        if self.workload.options.deletes:
            return self.spread(first, read, Invocation("delete", [0, None]), read, read, read)
        return self.spread(first, read, second, read, read, read, third, *rivals)

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a read or delete of `value = KEY`, a write of `[KEY, VALUE]`, a cas of `[KEY, [FROM, TO]]`."""
        value = [script_key(value[0]), *value[1:]] if isinstance(value, list) and value else script_key(value)
        match f, value:
            case "read", int() | str():
                return Invocation(f, [value, None])
            case "delete", int() | str():
                self.workload.scripted_keys.append(value)
                return Invocation(f, [value, None])
            case ("write", [int() | str(), _]) | ("cas", [int() | str(), [_, _]]):
                self.workload.scripted_keys.append(value[0])
                return Invocation(f, value)
        expected_value = {"read": "a key", "delete": "a key", "write": "[key, value]", "cas": "[key, [from, to]]"}
        raise ValueError(f"a {f} takes {expected_value[f]}")

    def script_value(self, f: str, value: Any) -> Any:
        return value[0] if f in ("read", "delete") else value


class KeyValueProbing(Probing):
    """Probes never write a canary key or a key that is to be deleted."""

    workload: KeyValueWorkload

    def keys_of(self, invocation: Invocation) -> list[Key]:
        return [invocation.value[0]]

    def probe_key(self, kind: str, key: Key) -> Invocation | None:
        workload = self.workload
        if kind == "read":
            return Invocation("read", [key, None])
        if kind == "delete" or key in workload.canaries or key in workload.deletions:
            return None
        if kind == "write":
            return Invocation("write", [key, next(workload.next_value)])
        old_value = workload.last_seen.get(key)
        return None if old_value is None else Invocation("cas", [key, [old_value, next(workload.next_value)]])

    def write_shares(self) -> dict[str, float]:
        others = {"cas": self.workload.options.cas, "delete": self.workload.options.deletes}
        return {"write": 1 - self.workload.options.reads - sum(others.values()), **others}

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        """Return a write to a key of its own, or a cas or delete of such a key. These wait for a write to succeed."""
        workload = self.workload
        if f == "delete":
            return workload.deletions.delete_or_supply(random)
        if f == "cas" and workload.probed_key is not None and (cas := self.probe_key("cas", workload.probed_key)):
            return cas
        return Invocation("write", [next(workload.probe_keys), next(workload.next_value)])

    def follow_up(self, invocation: Invocation, node: str) -> Invocation | None:
        """After the write of a key that is to be deleted, read that key through one node after another.

        In an eventually consistent store, a write may rightly win against a delete at a node that had not seen it.
        These reads prove that the node had, so the check can count the key if it comes back.

        After any other operation, read a key that a fault has taken out of stock.
        """
        workload = self.workload
        key, _value = invocation.value
        if not workload.deletions.is_in_stock(key):
            unconfirmed = workload.deletions.take_key_to_confirm()
            return None if unconfirmed is None else Invocation("read", [unconfirmed, None])
        unread = workload.nodes
        if invocation.f == "read":
            unread = workload.nodes[workload.nodes.index(node) + 1 :] if node in workload.nodes else ()
        return Invocation("read", [key, None], node=unread[0]) if unread else None


class KeyValueAroundFaults(AroundFaults):
    """Races are on one key, and the writes before a fault go to canary keys."""

    workload: KeyValueWorkload

    def __post_init__(self) -> None:
        self.canaries = self.workload.canaries

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return operations on one key: reads and writes, or several cas of which only one may succeed."""
        workload = self.workload
        key = random.choice(workload.keys)
        old_value = workload.last_seen[key]
        if workload.options.cas and old_value is not None and random.random() < CAS_RACE_SHARE:
            return [Invocation("cas", [key, [old_value, next(workload.next_value)]]) for _ in range(count)]
        workload.current_key = key
        workload.operations_left_on_key = count
        return [workload.on_files_keys(random) for _ in range(count)]

    def last_writes(self, count: int, random: Random) -> list[Invocation]:
        """Return writes to canary keys, or to the file's keys if there are no canaries. Any deletes come first."""
        keys = self.canaries.keys_for_last_writes(count) or random.choices(self.workload.keys, k=count)
        writes = [Invocation("write", [key, next(self.workload.next_value)]) for key in keys]
        return [*self.workload.deletions.before_crash(count, random), *writes]

    def writes_to_one_side(self, count: int, random: Random) -> list[Invocation]:
        keys = (self.workload.keys[-1 - number % len(self.workload.keys)] for number in range(count))
        return [Invocation("write", [key, next(self.workload.next_value)]) for key in keys]

    def read_back(self) -> list[Invocation]:
        """Return a read of each newly written canary key and of each newly deleted key, through every node."""
        workload = self.workload
        written = self.canaries.take_unread() if workload.options.canaries else workload.keys
        keys = [*written, *workload.deletions.take_unread()]
        return [Invocation("read", [key, None], node=node) for key in keys for node in workload.nodes]

    def saw_fault(self, *, is_start: bool) -> None:
        super().saw_fault(is_start=is_start)
        self.workload.deletions.saw_change()
        if self.workload.part(Messaging).is_over_http:
            self.workload.deletions.mark_stock_unconfirmed()


class KeyValueMessaging(Messaging):
    """A missing key reads as null."""

    workload: KeyValueWorkload

    def outcome_of_missing_key(self, invocation: Invocation) -> Outcome:
        """Record a read of null. Maelstrom records a failure instead, and so misses a store that forgets keys."""
        key, _value = invocation.value
        self.workload.last_seen[key] = None
        return Outcome("ok", [key, None])
