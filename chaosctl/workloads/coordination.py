"""The workload `lock`: clients acquire a lock and release it."""

from collections import Counter, defaultdict, deque
from itertools import chain, count
from random import Random
from typing import Any, ClassVar

from chaosctl.node.messages import ErrorCode, error_name
from chaosctl.node.pattern import Duration
from chaosctl.workloads import workload
from chaosctl.workloads.workload import Invocation, Outcome, whole

NOT_ITS_OWNER = {error_name(code) for code in (ErrorCode.PRECONDITION_FAILED, ErrorCode.KEY_DOES_NOT_EXIST)}

MAX_UNANSWERED_OWNERS = 300

MAX_DRAINS = 30
"""So many final dequeues must find nothing while messages may be left. One could be too early."""

MAX_DELIVERIES = 20
"""Clients stop emptying a queue that returns one message this often."""


class LockOptions(workload.Options, frozen=True):
    """What the lock promises."""

    lease: Duration = 0.0
    """After this time, the service may give the lock to another owner. 0: only after a release."""


class Lock(workload.Workload):
    """Clients `acquire` a lock and `release` it with their next operation. Each acquire has a new owner.

    The answer may contain a fencing token.
    """

    Options = LockOptions
    operations: ClassVar[tuple[str, ...]] = ("acquire", "release")
    refusals: ClassVar[dict[str, tuple[str, ...]]] = dict.fromkeys(operations, workload.CONDITION_FAILED)
    exclusive: ClassVar[frozenset[str]] = frozenset(operations)
    held_back: ClassVar[frozenset[str]] = frozenset({"release"})

    def __init__(self, options: LockOptions, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        self._acquired: Counter[int] = Counter()
        self._owners: defaultdict[str, list[str]] = defaultdict(list)  # By client: who may hold the lock.
        self._unanswered: deque[str] = deque(maxlen=MAX_UNANSWERED_OWNERS)

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 - nothing is left to chance.
        """Return a release of what the client holds or may hold, or else an acquire."""
        name = f"c{client + 1}"
        if self._owners[name] and not self.is_holding:
            return self.scripted("release", self._owners[name].pop(0))
        self._acquired[client] += 1
        return self.scripted("acquire", f"{name}-{self._acquired[client]}")

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return acquires if the lock is free. Otherwise free it for the next race."""
        return ([] if self.is_holding else self._release_all()) or super().race(count, random)

    def read_back(self) -> list[Invocation]:
        """Return releases. If no owner is known, an acquire without an answer may have arrived after its release."""
        return self._release_all() or [self.scripted("release", owner) for owner in reversed(self._unanswered)]

    def _release_all(self) -> list[Invocation]:
        owners = list(chain.from_iterable(self._owners.values()))
        self._owners.clear()  # No second release may overtake this one. `ended` puts back what is still held.
        return [self.scripted("release", owner) for owner in owners]

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an operation of the owner that the step names."""
        if not isinstance(value, str):
            raise ValueError(f'{f} takes an owner, such as "c1-1"')
        return Invocation(f, {"owner": value})

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as a message."""
        return {"type": invocation.f, **invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return who has or had the lock, and the token if there is one."""
        has_token = invocation.f == "acquire" and type(reply.get("token")) is int
        return Outcome("ok", invocation.value | ({"token": reply["token"]} if has_token else {}))

    def ended(self, invocation: Invocation, outcome: Outcome) -> None:
        """Note who may hold the lock. An acquire without an answer may have succeeded, and must be released too."""
        owner = invocation.value["owner"]
        client = owner.partition("-")[0]
        is_released = outcome.type == "ok" or (outcome.error or [""])[0] in NOT_ITS_OWNER
        may_hold = outcome.type != "fail" if invocation.f == "acquire" else not is_released
        self._owners[client] = [other for other in self._owners[client] if other != owner]
        if (invocation.f, outcome.type) == ("acquire", "info"):
            self._unanswered.append(owner)
        if may_hold:
            self._owners[client].append(owner)

    def final(self) -> list[Invocation]:
        """Return a release of everything that is still held, for a service that goes on."""
        owners = chain.from_iterable(self._owners.values())
        return [Invocation("release", {"owner": owner}, final=True) for owner in owners]


# The workload `queue`: messages go into a queue and come out of it. In the end, clients empty the queue.


class QueueOptions(workload.Options, frozen=True):
    """What clients do. All other operations enqueue a message."""

    dequeues: float = 0.55
    """Share of dequeues. With more than half, the queue stays short."""

    def shares(self) -> dict[str, float]:
        """Return the share of each operation in the load."""
        return {"dequeue": self.dequeues, "enqueue": 1 - self.dequeues}


class Queue(workload.Workload):
    """Clients `enqueue` each message once, and `dequeue` messages until the queue is empty.

    A dequeue that finds no message is ok, with the value null.
    """

    Options = QueueOptions
    operations: ClassVar[tuple[str, ...]] = ("enqueue", "dequeue")
    ambiguous: ClassVar[frozenset[str]] = frozenset({"dequeue"})
    held_back = ambiguous

    def __init__(self, options: QueueOptions, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]) -> None:
        super().__init__(options, nodes, placement)
        self._next_message = count(1)
        self._left = 0  # Messages that may be in the queue at most, without copies.
        self._deliveries: Counter[str] = Counter()

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 - all clients do the same.
        """Return a dequeue, or an enqueue of a new message."""
        if random.random() < self.options.dequeues and not self.is_holding:
            return Invocation("dequeue")
        self._left += 1
        return Invocation("enqueue", next(self._next_message))

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an enqueue of the value, or a dequeue, which takes none."""
        if (f == "dequeue") != (value is None):
            raise ValueError("a dequeue takes no value" if f == "dequeue" else "an enqueue takes a message")
        self._left += f == "enqueue"
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as a message."""
        if invocation.f == "dequeue":
            return {"type": "dequeue"}
        return {"type": "enqueue", "value": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the message that went in or came out; null where the queue was empty."""
        if invocation.f == "enqueue":
            return Outcome("ok", invocation.value)
        return Outcome("ok", reply["value"])

    def ended(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Count a message that came out. A final dequeue is repeated until it finds the queue empty."""
        if invocation.f != "dequeue" or outcome.value is None:
            return None
        self._deliveries[str(outcome.value)] += 1
        deliveries = self._deliveries[str(outcome.value)]
        self._left -= deliveries == 1
        return invocation if invocation.final and self._left >= 0 and deliveries < MAX_DELIVERIES else None

    def final(self) -> list[Invocation]:
        """Return the dequeues that empty the queue, at least one through every node."""
        others = [self.nodes[number % len(self.nodes)] for number in range(min(self._left, MAX_DRAINS))]
        return [Invocation("dequeue", node=node, final=True) for node in (*others, *self.nodes)]


# The workload `consensus`: clients propose values, and ask in the end what was chosen.


class Consensus(workload.Workload):
    """Clients `propose` different values and learn which one is chosen. At the end, they ask every learner.

    `learn` returns the value that the node has learned, or null.
    """

    operations: ClassVar[tuple[str, ...]] = ("propose", "learn")
    idempotent: ClassVar[frozenset[str]] = frozenset({"learn"})

    def __init__(
        self, options: workload.Options, nodes: tuple[str, ...], placement: dict[str, tuple[str, ...]]
    ) -> None:
        super().__init__(options, nodes, placement)
        self.learners = placement.get("learner", nodes)
        self._proposed = 0

    def next(self, client: int, random: Random) -> Invocation | None:  # noqa: ARG002 (values are counted, not drawn)
        """Return a proposal of a value that nobody has proposed before."""
        self._proposed += 1
        return Invocation("propose", self._proposed)

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a proposal of any value, or the question what is chosen, which takes none."""
        if (f == "propose") != (value is not None):
            raise ValueError("a propose takes a value, a learn takes none")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        """Return the operation as a message."""
        if invocation.f == "learn":
            return {"type": "what_is_chosen"}
        return {"type": "propose", "value": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the chosen value; a learner that does not know it may leave it out."""
        return Outcome("ok", reply.get("value") if invocation.f == "learn" else reply["value"])

    def final(self) -> list[Invocation]:
        """Return a question to every learner."""
        return [Invocation("learn", node=node, final=True) for node in self.learners]


# The workload `leadership`: clients ask who leads.


class Leadership(workload.Workload):
    """Clients ask `who-leads`. The answer names a leader that a majority has confirmed after the request."""

    operations: ClassVar[tuple[str, ...]] = ("who-leads",)
    idempotent: ClassVar[frozenset[str]] = frozenset({"who-leads"})

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:  # noqa: ARG002 (it has no value)
        """Return the leader and its term."""
        return Outcome("ok", {"leader": str(reply["leader"]), "term": whole(reply["term"])})


# The workload `suspects`: clients ask monitors whom they suspect.


class Suspects(workload.Workload):
    """Clients ask a monitor which nodes it suspects."""

    operations: ClassVar[tuple[str, ...]] = ("suspects",)
    idempotent: ClassVar[frozenset[str]] = frozenset({"suspects"})

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:  # noqa: ARG002 (it has no value)
        """Return whom the monitor suspects."""
        return Outcome("ok", [str(node) for node in reply["suspected"]])


# The workload `fenced-work`: clients ask for work that only a leader may do, under its term.


class FencedWork(workload.Workload):
    """Clients request `work`. The answer names the node and its fencing token."""

    operations: ClassVar[tuple[str, ...]] = ("work",)

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:  # noqa: ARG002 (it has no value)
        """Return who did it, under which token, and its place in the resource's order."""
        done = {"holder": str(reply["holder"]), "token": whole(reply["token"]), "position": whole(reply["position"])}
        return Outcome("ok", done)
