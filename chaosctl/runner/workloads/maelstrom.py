"""Maelstrom's simple workloads: `echo`, `unique-ids`, `broadcast`, `g-set`, `g-counter` and `pn-counter`.

The messages follow Maelstrom's doc/workloads.md, so a node that was written for Maelstrom runs unchanged.

The last four share the class `Commutative`. Clients update one replicated object through any node, and read it. The
order of the updates does not matter, so all nodes must end with the same result. To test that, clients read every node
after the load has ended and the nodes have had `settle` seconds to exchange their updates.
"""

from collections.abc import Hashable, Iterator
from functools import partial
from itertools import count, filterfalse
from math import ceil, sqrt
from random import Random
from typing import Any, ClassVar, Literal

import msgspec

from chaosctl.analysis.facts.data.values import hashable, hashable_set
from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads import workload
from chaosctl.runner.workloads.deletions import Deletions
from chaosctl.runner.workloads.operation_types import (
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
    MAX_QUOTED_CHARS,
    Body,
    Invocation,
    Outcome,
    Part,
    Share,
    Workload,
    WorkloadOptions,
)

Topology = Literal["line", "grid", "tree", "tree2", "tree3", "tree4", "total"]

TREE_FANOUT = {"tree": 2, "tree2": 2, "tree3": 3, "tree4": 4}
"""The number of children of each node in a tree."""

FINDS_SEEDS = "finds_seeds"
"""Marks the read of a set that precedes its first add."""


class EchoWorkload(Workload):
    """Clients send `echo` with a text, and the node returns the same text."""

    operation_types = OperationTypes(echo=READ)
    semantics = Semantics.with_usual_names("echo", is_keyed=False)

    def __post_init__(self) -> None:
        self._echo_count = 0

    def next(self, client: int, random: Random) -> Invocation | None:
        """Use a new text each time, so that the reply to another request cannot pass as correct."""
        self._echo_count += 1
        return Invocation("echo", f"Please echo {self._echo_count}")

    def request(self, invocation: Invocation) -> Body:
        return {"type": "echo", "echo": invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        if "echo" not in reply:
            raise ValueError("an echo_ok without `echo`")
        return Outcome("ok", reply["echo"])

    def parts(self) -> list[type[Part]]:
        return [EchoScripts]


class EchoScripts(Scripts):
    """A script may echo any value."""

    def scripted(self, f: str, value: Any) -> Invocation:
        return Invocation(f, value)


class UniqueIdsWorkload(Workload):
    """Clients send `generate`, and the node returns an `id` that it never returned before."""

    operations = ("generate",)
    semantics = Semantics.with_usual_names("unique-ids", is_keyed=False)

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        return Outcome("ok", reply["id"])


# Workloads on one replicated object: a set, a counter, or the messages of a broadcast.


class CommutativeOptions(WorkloadOptions, frozen=True):
    """What clients do."""

    reads: Share = 0.5
    """Fraction of reads."""

    def shares(self) -> dict[str, float]:
        """Return the share of reads, and that of updates under both names that a subclass may give them."""
        return {"read": self.reads, "add": 1 - self.reads, "broadcast": 1 - self.reads}


class GSetOptions(CommutativeOptions, frozen=True):
    """What clients do. All other operations are adds."""

    exclusive_shares = ("reads", "removes")
    needed_handlers: ClassVar = {"removes": "on_remove"}

    removes: Share = 0.0
    """Fraction of removes, at most. Clients remove an element once, after its add was acknowledged. The run then has
    the check `no-resurrection`."""

    def shares(self) -> dict[str, float]:
        return super().shares() | {"remove": self.removes}


class BroadcastOptions(CommutativeOptions, frozen=True):
    """What clients do, and which nodes are neighbours."""

    topology: Topology = "grid"
    """Neighbours of each node: line, grid, tree2, tree3, tree4 or total."""


class Commutative(Workload):
    """Base class for one replicated object whose updates commute. Clients update it and read it."""

    Options: ClassVar[type[workload.WorkloadOptions]] = CommutativeOptions
    options: CommutativeOptions
    operation_types = OperationTypes(read=READ, add=WRITE)
    settle = 10.0
    """Seconds without requests before the final reads. This is Maelstrom's default."""

    update_operation: ClassVar[str] = "add"
    """The name of the operation that is not "read"."""
    update_field: ClassVar[str] = "element"
    """The field of a request that carries the update."""
    read_field: ClassVar[str] = "value"
    """The field of `read_ok` that carries the result."""
    read_type: ClassVar[type] = list

    def __post_init__(self) -> None:
        self._next_element: Iterator[int] = count()

    def next(self, client: int, random: Random) -> Invocation | None:
        if random.random() < self.options.reads:
            return Invocation("read")
        return Invocation(self.update_operation, self.next_update(random))

    def next_update(self, random: Random) -> Any:
        """Return the argument of the next update."""
        return next(self._next_element)

    def request(self, invocation: Invocation) -> Body:
        if invocation.f == "read":
            return {"type": "read"}
        return {"type": invocation.f, self.update_field: invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        if invocation.f != "read":
            return Outcome("ok", invocation.value)
        value = reply[self.read_field]
        if value is None and self.read_type is list:  # Go encodes an empty list as null, and Maelstrom accepts that.
            value = []
        if type(value) is not self.read_type:
            quoted = msgspec.json.encode(value).decode()[:MAX_QUOTED_CHARS]
            raise ValueError(f"a read_ok whose `{self.read_field}` is {quoted}")
        return Outcome("ok", value)

    def final(self) -> list[Invocation]:
        return [Invocation("read", node=node, final=True) for node in self.nodes]

    def parts(self) -> list[type[Part]]:
        return [CommutativeScripts, CommutativeProbing, CommutativeAroundFaults, CommutativeMessaging]


class CommutativeScripts(Scripts):
    """A script lists reads, and updates with their values."""

    workload: Commutative

    def small_script(self) -> list[Invocation]:
        read = Invocation("read")
        return self.spread(
            Invocation(self.workload.update_operation, 1), read, Invocation(self.workload.update_operation, 2), read
        )

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a read, which takes no value, or an update by the value."""
        if f == "read" and value is not None:
            raise ValueError("a read takes no value")
        if f != "read" and value is None:
            raise ValueError(f"{f} takes the value to {'remove' if f == 'remove' else 'add'}")
        if self.workload.read_type is int and isinstance(value, bool):
            raise ValueError("an amount is a number, and not true or false")
        return Invocation(f, value)


class CommutativeProbing(Probing):
    """Probes are updates as in the load."""

    workload: Commutative

    def write_shares(self) -> dict[str, float]:
        return {self.workload.update_operation: 1 - self.workload.options.reads}

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        return Invocation(f, self.workload.next_update(random))


class CommutativeAroundFaults(AroundFaults):
    """A race has only updates."""

    workload: Commutative

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return updates to send at the same moment. Reads change nothing, so they cannot conflict."""
        return [Invocation(self.workload.update_operation, self.workload.next_update(random)) for _ in range(count)]


class CommutativeMessaging(Messaging):
    """A missing object reads as an empty one."""

    workload: Commutative

    def outcome_of_missing_key(self, invocation: Invocation) -> Outcome | None:
        """Record a read of 0 or of no elements, so that a service which has forgotten everything fails its checks."""
        return Outcome("ok", self.workload.read_type()) if invocation.f == "read" else None


class GSet(Commutative):
    """Clients `add` each element once, and `read` the whole set. With the option `removes`, they `remove` some."""

    Options = GSetOptions
    options: GSetOptions
    operation_types = OperationTypes(read=READ, add=WRITE, remove=OperationType(refusals=("key-does-not-exist",)))
    semantics = Semantics.with_usual_names("set", is_keyed=False)

    def __post_init__(self) -> None:
        super().__post_init__()
        self.seeds: set[Hashable] = set()
        """The elements that a service had before the first add. Clients skip them, and reads leave them out."""
        self._next_element = filterfalse(self.seeds.__contains__, count())
        removes = self.options.removes
        self.deletions = Deletions(
            share_of_writes=removes / max(removes, 1 - self.options.reads) if removes else 0,
            new_key=self._next_element.__next__,
            write_of=partial(Invocation, "add"),
            delete_of=partial(Invocation, "remove"),
        )

    def next(self, client: int, random: Random) -> Invocation | None:
        if random.random() < self.options.reads:
            return Invocation("read")
        return self.deletions.in_place_of_write(random) or Invocation("add", self.next_update(random))

    def read_of_seeds(self) -> Invocation:
        """Return a read whose elements become the `seeds`. It must precede the first add."""
        return Invocation("read", extra={FINDS_SEEDS: True})

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        outcome = super().outcome(invocation, reply)
        if FINDS_SEEDS in (invocation.extra or ()):
            self.seeds.update(hashable_set(outcome.value))
        if invocation.f != "read" or not self.seeds:
            return outcome
        return Outcome("ok", [element for element in outcome.value if hashable(element) not in self.seeds])

    def observe(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        if invocation.f == "read" and outcome.type == "ok":
            self.deletions.saw_present(outcome.value)
        elif invocation.value in self.deletions:
            self.deletions.saw_outcome(invocation.value, outcome)
        return None

    def parts(self) -> list[type[Part]]:
        return [GSetScripts, GSetProbing, GSetAroundFaults, *super().parts()]


class GSetScripts(CommutativeScripts):
    """With `removes`, the model checker removes the element that it adds."""

    workload: GSet

    def small_script(self) -> list[Invocation]:
        if not self.workload.options.removes:
            return super().small_script()
        read = Invocation("read")
        return self.spread(Invocation("add", 1), read, Invocation("remove", 1), read)


class GSetProbing(CommutativeProbing):
    """A probe removes only an element that was added for that purpose."""

    workload: GSet

    def write_shares(self) -> dict[str, float]:
        return {
            "add": 1 - self.workload.options.reads - self.workload.options.removes,
            "remove": self.workload.options.removes,
        }

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        return self.workload.deletions.delete_or_supply(random) if f == "remove" else super().probe_write(f, random)


class GSetAroundFaults(CommutativeAroundFaults):
    """Removes come just before a crash too, so that their loss can show."""

    workload: GSet

    def last_writes(self, count: int, random: Random) -> list[Invocation]:
        return [*self.workload.deletions.before_crash(count, random), *super().last_writes(count, random)]

    def saw_fault(self, *, is_start: bool) -> None:
        super().saw_fault(is_start=is_start)
        if self.workload.part(Messaging).is_over_http:
            self.workload.deletions.mark_stock_unconfirmed()


class Broadcast(Commutative):
    """Clients `broadcast` each message once through any node, and `read` all messages that the node knows.

    chaosctl sends each node its neighbours (`topology`) after each start.
    """

    Options = BroadcastOptions
    options: BroadcastOptions
    operation_types = OperationTypes(read=READ, broadcast=WRITE)
    semantics = Semantics("set", {"read": "read", "broadcast": "add"}, is_keyed=False)
    update_operation = "broadcast"
    update_field = "message"
    read_field = "messages"

    def parts(self) -> list[type[Part]]:
        return [BroadcastMessaging, *super().parts()]


class BroadcastMessaging(CommutativeMessaging):
    """Each node learns its neighbours after each start."""

    workload: Broadcast

    def greeting(self, node: str) -> Body:
        return {"type": "topology", "topology": neighbours(self.workload.options.topology, self.workload.nodes)}


class GCounter(Commutative):
    """Clients `add` 1 to 4 to one counter, and `read` it."""

    semantics = Semantics.with_usual_names("counter", is_keyed=False)
    update_field = "delta"
    read_type = int
    # A sum does not show which of the indeterminate adds it includes.
    operation_types = OperationTypes(read=READ, add=OperationType(is_ambiguous=True))
    min_delta: ClassVar[int] = 1  # Maelstrom also adds 0, which tests nothing, and which real services may reject.
    max_delta: ClassVar[int] = 4

    def next_update(self, random: Random) -> int:
        return random.randint(self.min_delta, self.max_delta)


class PnCounter(GCounter):
    """Clients `add` -5 to 4 to one counter, and `read` it."""

    min_delta = -5


# The topologies of `broadcast`.


def neighbours(topology: Topology, nodes: tuple[str, ...]) -> dict[str, list[str]]:
    """Return each node's neighbours. A grid is ceil(sqrt(N)) wide, and a tree is filled level by level."""
    if topology == "total":
        return {node: [other for other in nodes if other != node] for node in nodes}
    adjacent: dict[str, list[str]] = {node: [] for node in nodes}
    for one, other in _edges(topology, len(nodes)):
        adjacent[nodes[one]].append(nodes[other])
        adjacent[nodes[other]].append(nodes[one])
    return adjacent


def _edges(topology: Topology, count: int) -> list[tuple[int, int]]:
    """Return the pairs of neighbours among `count` nodes, by their positions."""
    if topology == "line":
        return [(i, i + 1) for i in range(count - 1)]
    if topology == "grid":
        width = ceil(sqrt(count))
        across = [(i, i + 1) for i in range(count - 1) if (i + 1) % width != 0]  # Not from the end of a row.
        down = [(i, i + width) for i in range(count - width)]
        return across + down
    fanout = TREE_FANOUT[topology]
    return [((child - 1) // fanout, child) for child in range(1, count)]
