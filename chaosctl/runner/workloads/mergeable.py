"""The `set` and `counter` workloads, for stores that merge concurrent updates instead of overwriting them.

Each key names one object: a set or a counter. When the load has ended, clients read every key through every node, so
that the checks can see whether the replicas agree and have kept every update.

    operation    value      result
    add, remove  [2, 7]     the same: the element 7 was added to the set 2, or removed from it
    increment    [2, -1]    the same: -1 was added to the counter 2
    read         [2, null]  [2, the whole set or the counter's value]
"""

from itertools import count
from random import Random
from typing import Any, ClassVar

from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.operation_types import (
    CONDITION_FAILED,
    READ,
    WRITE,
    OperationType,
    OperationTypes,
)
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import (
    Body,
    Count,
    Invocation,
    Outcome,
    Part,
    Share,
    Workload,
    WorkloadOptions,
    script_key,
)

REMOVE_SHARE = 0.2
"""The share of operations on a set that remove an element. With nothing to remove, a client adds one."""

INCREMENTS = (-2, -1, 1, 2, 3)
"""The amounts that clients add to a counter. They exclude 0, so a lost increment always changes the sum."""


class MergeableOptions(WorkloadOptions, frozen=True):
    """What clients do. All other operations are changes."""

    contended: ClassVar = {"keys": [1]}

    keys: Count = 3
    """Number of keys."""
    reads: Share = 0.4
    """Fraction of reads."""

    def shares(self) -> dict[str, float]:
        """Return the share of reads, and an upper bound on the share of each update that a subclass may send."""
        return {"read": self.reads} | dict.fromkeys(("increment", "add", "remove"), 1 - self.reads)


class Mergeable(Workload):
    """Base class for one mergeable object per key. At the end, clients read every key through every node."""

    Options = MergeableOptions
    options: MergeableOptions

    def request(self, invocation: Invocation) -> Body:
        key, value = invocation.value
        if invocation.f == "read":
            return {"type": "read", "key": key}
        field = "amount" if invocation.f == "increment" else "element"
        return {"type": invocation.f, "key": key, field: value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        key, value = invocation.value
        if invocation.f != "read":
            return Outcome("ok", [key, value])
        return Outcome("ok", [key, reply["value"]])

    def final(self) -> list[Invocation]:
        keys = range(self.options.keys)
        return [Invocation("read", [key, None], node=node, final=True) for node in self.nodes for key in keys]

    def parts(self) -> list[type[Part]]:
        return [MergeableScripts]


class MergeableScripts(Scripts):
    """A script names a key in each step."""

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a read of `value = KEY`, or an update of `[KEY, ELEMENT or AMOUNT]`."""
        if f == "read" and isinstance(value, int | str):
            return Invocation(f, [script_key(value), None])
        if f != "read" and isinstance(value, list) and len(value) == 2:
            if f == "increment" and isinstance(value[1], bool):
                raise ValueError("an amount is a number, and not true or false")
            return Invocation(f, [script_key(value[0]), value[1]])
        expected_value = "a key" if f == "read" else "[key, element or amount]"
        raise ValueError(f"a {f} takes {expected_value}")

    def script_value(self, f: str, value: Any) -> Any:
        return value[0] if f == "read" else value


class SetWorkload(Mergeable):
    """Clients `add` each element once, `remove` elements that they have read, and `read` whole sets.

    Values are `[key, element]`. A read returns `[key, [element, ...]]`.
    """

    operation_types = OperationTypes(read=READ, add=WRITE, remove=OperationType(refusals=CONDITION_FAILED))
    semantics = Semantics.with_usual_names("set")

    def __post_init__(self) -> None:
        self.next_element = count(1)
        self._removable: dict[int | str, list[Any]] = {}  # By key: the latest read, without what was removed since.

    def next(self, client: int, random: Random) -> Invocation | None:
        """Return a read, a removal of an element that was read, or an add of a new element."""
        key = random.randrange(self.options.keys)
        roll = random.random()
        if roll < self.options.reads:
            return Invocation("read", [key, None])
        removable = self._removable.get(key)
        if roll < self.options.reads + REMOVE_SHARE and removable:
            element = removable.pop(random.randrange(len(removable)))
            return Invocation("remove", [key, element])
        return Invocation("add", [key, next(self.next_element)])

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        """Also remember the elements of a read, which clients may remove from now on."""
        if invocation.f == "read" and isinstance(reply["value"], list):
            key, _value = invocation.value
            # A copy, because `next` pops from it, and the history keeps the answer.
            self._removable[key] = list(reply["value"])
        return super().outcome(invocation, reply)

    def parts(self) -> list[type[Part]]:
        return [SetScripts, SetProbing, *super().parts()]


class SetScripts(MergeableScripts):
    """The model checker adds two elements to one set, and removes the first."""

    def small_script(self) -> list[Invocation]:
        read = Invocation("read", [0, None])
        first, second = (Invocation("add", [0, element]) for element in (1, 2))
        return self.spread(first, read, second, Invocation("remove", [0, 1]), read)


class SetProbing(Probing):
    """Probes add to a set that the load never uses."""

    workload: SetWorkload

    def write_shares(self) -> dict[str, float]:
        """Return the share of adds, which are at least half of the updates, because each removal needs one."""
        updates = 1 - self.workload.options.reads
        return {"add": max(updates - REMOVE_SHARE, updates / 2)}

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        return Invocation("add", [self.workload.options.keys, next(self.workload.next_element)])


class CounterWorkload(Mergeable):
    """Clients `increment` counters up and down, and `read` them."""

    operation_types = OperationTypes(
        read=READ,
        increment=OperationType(is_ambiguous=True),  # A sum does not show which indeterminate ones it includes.
    )
    semantics = Semantics("counter", {"read": "read", "increment": "add"})

    def next(self, client: int, random: Random) -> Invocation | None:
        key = random.randrange(self.options.keys)
        if random.random() < self.options.reads:
            return Invocation("read", [key, None])
        return Invocation("increment", [key, random.choice(INCREMENTS)])

    def parts(self) -> list[type[Part]]:
        return [CounterScripts, CounterProbing, *super().parts()]


class CounterScripts(MergeableScripts):
    """The model checker adds two different amounts to one counter."""

    def small_script(self) -> list[Invocation]:
        read = Invocation("read", [0, None])
        return self.spread(Invocation("increment", [0, 1]), read, Invocation("increment", [0, 2]), read)


class CounterProbing(Probing):
    """Probes increment a counter that the load never uses."""

    workload: CounterWorkload

    def write_shares(self) -> dict[str, float]:
        return {"increment": 1 - self.workload.options.reads}

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        return Invocation("increment", [self.workload.options.keys, 1])
