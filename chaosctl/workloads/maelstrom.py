"""Maelstrom's simple workloads: `echo`, `unique-ids`, `broadcast`, `g-set`, `g-counter` and `pn-counter`.

The messages follow Maelstrom's doc/workloads.md, so a node that was written for Maelstrom runs unchanged.
"""

from itertools import count
from math import ceil, sqrt
from random import Random
from typing import Any, ClassVar, Literal

import msgspec

from chaosctl.workloads import workload
from chaosctl.workloads.workload import Invocation, Options, Outcome, Share, Workload

Topology = Literal["line", "grid", "tree", "tree2", "tree3", "tree4", "total"]

TREE_FANOUT = {"tree": 2, "tree2": 2, "tree3": 3, "tree4": 4}


class Echo(Workload):
    """Clients send `echo` with a text, and the node returns the same text.

    Use it to try a new node: the node only has to run and answer.
    """

    operations = ("echo",)
    idempotent = frozenset({"echo"})

    def __post_init__(self) -> None:
        self._sent = 0

    def next(self, client: int, random: Random) -> Invocation | None:
        """Use a new text each time, so that the reply to another request cannot pass as correct."""
        self._sent += 1
        return Invocation("echo", f"Please echo {self._sent}")

    def scripted(self, f: str, value: Any) -> Invocation:
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        return {"type": "echo", "echo": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        if "echo" not in reply:
            raise ValueError("an echo_ok without `echo`")
        return Outcome("ok", reply["echo"])


class UniqueIds(Workload):
    """Clients send `generate`, and the node returns an `id` that it never returned before."""

    operations = ("generate",)

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        return Outcome("ok", reply["id"])


class GrowingOptions(Options, frozen=True):
    """What clients do."""

    reads: Share = 0.5
    """Share of reads."""

    def shares(self) -> dict[str, float]:
        return {"read": self.reads, "add": 1 - self.reads, "broadcast": 1 - self.reads}


class BroadcastOptions(GrowingOptions, frozen=True):
    """What clients do, and which nodes are neighbours."""

    topology: Topology = "grid"
    """Neighbours of each node: line, grid, tree2, tree3, tree4 or total."""


class Growing(Workload):
    """Base class for one replicated object whose updates commute. `operations` is ("read", the update)."""

    Options: ClassVar[type[workload.Options]] = GrowingOptions
    options: GrowingOptions
    operations = ("read", "add")
    idempotent = frozenset({"read"})
    settle = 10.0
    """Maelstrom's default."""

    update_field: ClassVar[str] = "element"
    """The field of a request that carries the update."""
    read_field: ClassVar[str] = "value"
    """The field of `read_ok` that carries the result."""

    def __post_init__(self) -> None:
        self._next_element = count()

    def next(self, client: int, random: Random) -> Invocation | None:
        if random.random() < self.options.reads:
            return Invocation("read")
        return Invocation(self.operations[1], self.update(random))

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return only updates."""
        return [Invocation(self.operations[1], self.update(random)) for _ in range(count)]

    def update(self, random: Random) -> Any:
        """Return the argument of the next update."""
        return next(self._next_element)

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a read, which takes no value, or an update by the value."""
        if f == "read" and value is not None:
            raise ValueError("a read takes no value")
        if f != "read" and value is None:
            raise ValueError(f"{f} takes what is added")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        if invocation.f == "read":
            return {"type": "read"}
        return {"type": invocation.f, self.update_field: invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        if invocation.f != "read":
            return Outcome("ok", invocation.value)
        value = reply[self.read_field]
        if value is None and self.is_valid_read([]):  # Go encodes an empty slice as null. Maelstrom accepts it.
            value = []
        if not self.is_valid_read(value):
            raise ValueError(f"a read_ok whose `{self.read_field}` is {msgspec.json.encode(value).decode()[:60]}")
        return Outcome("ok", value)

    def is_valid_read(self, value: Any) -> bool:
        """Return whether a read's result has the right type."""
        return isinstance(value, list)

    def final(self) -> list[Invocation]:
        return [Invocation("read", node=node, final=True) for node in self.nodes]


class GSet(Growing):
    """Clients `add` each element once, and `read` the whole set."""


class Broadcast(Growing):
    """Clients `broadcast` each message once through any node, and `read` all messages that the node knows.

    chaosctl sends each node its neighbours (`topology`) after each start.
    """

    Options = BroadcastOptions
    options: BroadcastOptions
    operations = ("read", "broadcast")
    update_field = "message"
    read_field = "messages"

    def greeting(self, node: str) -> dict[str, Any]:
        return {"type": "topology", "topology": neighbours(self.options.topology, self.nodes)}


class GCounter(Growing):
    """Clients `add` 0 to 4 to one counter, and `read` it."""

    update_field = "delta"
    ambiguous = frozenset({"add"})
    min_delta: ClassVar[int] = 0

    def update(self, random: Random) -> int:
        return random.randint(self.min_delta, 4)

    def is_valid_read(self, value: Any) -> bool:
        return type(value) is int


class PnCounter(GCounter):
    """Clients `add` -5 to 4 to one counter, and `read` it."""

    min_delta = -5


def neighbours(topology: Topology, nodes: tuple[str, ...]) -> dict[str, list[str]]:
    """Return each node's neighbours. A grid is ceil(sqrt(N)) wide, and a tree is filled level by level."""
    if topology == "total":
        return {node: [other for other in nodes if other != node] for node in nodes}
    adjacent: dict[str, list[str]] = {node: [] for node in nodes}
    for first, other in _edges(topology, len(nodes)):
        adjacent[nodes[first]].append(nodes[other])
        adjacent[nodes[other]].append(nodes[first])
    return adjacent


def _edges(topology: Topology, count: int) -> list[tuple[int, int]]:
    """Return the pairs of neighbours among `count` nodes, by their positions."""
    if topology == "line":
        return [(i, i + 1) for i in range(count - 1)]
    if topology == "grid":
        width = ceil(sqrt(count))
        across = [(i, i + 1) for i in range(count - 1) if (i + 1) % width]
        down = [(i, i + width) for i in range(count - width)]
        return across + down
    fanout = TREE_FANOUT[topology]
    return [((child - 1) // fanout, child) for child in range(1, count)]
