"""The workload `echo`: clients send something and want it back (Maelstrom's first workload)."""

from itertools import count
from math import ceil, sqrt
from random import Random
from typing import Any, ClassVar, Literal

import msgspec

from chaosctl.workloads import workload
from chaosctl.workloads.workload import Invocation, Outcome


class Echo(workload.Workload):
    """Clients send `echo` with a text, and the node returns the same text.

    Use it to try a new node: the node only has to run and answer.
    """

    operations: ClassVar[tuple[str, ...]] = ("echo",)
    idempotent: ClassVar[frozenset[str]] = frozenset({"echo"})

    def __init__(
        self, options: workload.Options, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]
    ) -> None:
        super().__init__(options, nodes, placement)
        self._sent = 0

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 (texts are counted, not drawn)
        """Return an echo of a text that no operation had before, so that answers can't be mistaken."""
        self._sent += 1
        return Invocation("echo", f"Please echo {self._sent}")

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an echo of any value."""
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the text as a message."""
        return {"type": "echo", "echo": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:  # noqa: ARG002 (the check compares)
        """Return what came back, right or wrong."""
        if "echo" not in reply:
            raise ValueError("an echo_ok without `echo`")
        return Outcome("ok", reply["echo"])


# The workload `unique-ids`: clients ask for ids, and no two may be equal (Maelstrom's second workload).


class UniqueIds(workload.Workload):
    """Clients send `generate`, and the node returns an `id` that it never returned before."""

    operations: ClassVar[tuple[str, ...]] = ("generate",)

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:  # noqa: ARG002 - there is one question.
        """Return the id."""
        return Outcome("ok", reply["id"])


# The neighbours that Maelstrom's broadcast offers each node: line, grid, trees, total (workload/broadcast.clj).


Topology = Literal["line", "grid", "tree", "tree2", "tree3", "tree4", "total"]

BRANCHES = {"tree": 2, "tree2": 2, "tree3": 3, "tree4": 4}


def neighbours(topology: Topology, nodes: tuple[str, ...]) -> dict[str, list[str]]:
    """Return each node's neighbours, itself left out: a grid is ceil(sqrt N) wide, a tree is in level order."""
    if topology == "total":
        return {node: [other for other in nodes if other != node] for node in nodes}
    found: dict[str, list[str]] = {node: [] for node in nodes}
    for one, other in _edges(topology, len(nodes)):
        found[nodes[one]].append(nodes[other])
        found[nodes[other]].append(nodes[one])
    return found


def _edges(topology: Topology, count: int) -> list[tuple[int, int]]:
    if topology == "line":
        return [(i, i + 1) for i in range(count - 1)]
    if topology == "grid":
        width = ceil(sqrt(count))
        across = [(i, i + 1) for i in range(count - 1) if (i + 1) % width]
        return across + [(i, i + width) for i in range(count - width)]
    return [((i - 1) // BRANCHES[topology], i) for i in range(1, count)]


# The workloads `broadcast`, `g-set`, `g-counter`, `pn-counter`: Maelstrom's, whose updates merge into one object.
#
# In the end, when nothing has been added for a while, the object is read through every node.


class GrowingOptions(workload.Options, frozen=True):
    """What clients do."""

    reads: workload.Share = 0.5
    """Share of reads."""

    def shares(self) -> dict[str, float]:
        """Return the share of each operation in the load."""
        return {"read": self.reads, "add": 1 - self.reads, "broadcast": 1 - self.reads}


class BroadcastOptions(GrowingOptions, frozen=True):
    """What clients do, and which nodes are neighbours."""

    topology: Topology = "grid"
    """Neighbours of each node: line, grid, tree2, tree3, tree4 or total."""


class Growing(workload.Workload):
    """What the four have in common: an update and a read, and in the end a read through every node."""

    Options: ClassVar[type[workload.Options]] = GrowingOptions
    operations: ClassVar[tuple[str, ...]] = ("read", "add")
    idempotent: ClassVar[frozenset[str]] = frozenset({"read"})
    settle: ClassVar[float] = 10.0
    """Seconds that updates have to spread once all has healed and the load is over: Maelstrom's."""

    field: ClassVar[str] = "element"
    shown: ClassVar[str] = "value"

    def __init__(self, options: Any, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        self._next_element = count()

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 - all clients do the same.
        """Return a read or an update."""
        if random.random() < self.options.reads:
            return Invocation("read")
        return Invocation(self.operations[1], self.update(random))

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return only updates."""
        return [Invocation(self.operations[1], self.update(random)) for _ in range(count)]

    def update(self, random: Random) -> Any:  # noqa: ARG002 - elements are counted, not drawn.
        """Return what is added: an element that never was there."""
        return next(self._next_element)

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a read, which takes no value, or an update by the value."""
        if (f == "read") != (value is None):
            raise ValueError("a read takes no value" if f == "read" else f"{f} takes what is added")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as Maelstrom's message."""
        return {"type": invocation.f} | ({} if invocation.f == "read" else {self.field: invocation.value})

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return what was read, or that it was added; raises ValueError where it is another answer."""
        if invocation.f != "read":
            return Outcome("ok", invocation.value)
        value = reply[self.shown]
        if value is None and self.is_whole([]):  # Go writes an empty slice as null. Maelstrom takes it for a list, too.
            value = []
        if not self.is_whole(value):
            raise ValueError(f"a read_ok whose `{self.shown}` is {msgspec.json.encode(value).decode()[:60]}")
        return Outcome("ok", value)

    def is_whole(self, value: Any) -> bool:
        """Return whether a read may show such a thing at all."""
        return isinstance(value, list)

    def final(self) -> list[Invocation]:
        """Return a read through every node."""
        return [Invocation("read", node=node, final=True) for node in self.nodes]


class GSet(Growing):
    """Clients `add` each element once, and `read` the whole set."""


class Broadcast(Growing):
    """Clients `broadcast` each message once through any node, and `read` all messages that the node knows.

    chaosctl sends each node its neighbours (`topology`) after each start.
    """

    Options = BroadcastOptions
    operations: ClassVar[tuple[str, ...]] = ("read", "broadcast")
    field, shown = "message", "messages"

    def greeting(self, node: str) -> dict[str, Any]:  # noqa: ARG002 - each is told the neighbours of all.
        """Return who neighbours whom."""
        return {"type": "topology", "topology": neighbours(self.options.topology, self.nodes)}


class GCounter(Growing):
    """Clients `add` 0 to 4 to one counter, and `read` it."""

    field = "delta"
    ambiguous: ClassVar[frozenset[str]] = frozenset({"add"})
    lowest: ClassVar[int] = 0

    def update(self, random: Random) -> int:
        """Return a small amount."""
        return random.randint(self.lowest, 4)

    def is_whole(self, value: Any) -> bool:
        """Return whether it is a whole number."""
        return type(value) is int


class PnCounter(GCounter):
    """Clients `add` -5 to 4 to one counter, and `read` it."""

    lowest = -5
