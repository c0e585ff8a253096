"""The `queue` workload: clients enqueue unique messages, dequeue them, and drain the queue at the end.

A message that no client has dequeued may be lost, or may simply still be in the queue. So after the load, clients send
*final* dequeues until each node says that the queue is empty. Only then can the checks call a missing message lost.

A broken queue may never say that it is empty. So clients also stop if it returns more distinct messages than they have
sent, or the same message again and again.
"""

from collections import Counter
from itertools import count
from random import Random
from typing import Any

from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.operation_types import (
    WRITE,
    OperationType,
    OperationTypes,
)
from chaosctl.runner.workloads.parts.around_faults import AroundFaults
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import Body, Invocation, Outcome, Part, Share, Workload, WorkloadOptions

MAX_EXTRA_DEQUEUES = 30
"""While messages may be left, clients start up to this many final dequeues in addition to one per node.

A single dequeue could come too early, and find the queue empty just before a message becomes available.
"""

MAX_DELIVERIES = 20
"""Clients stop emptying a queue that returns one message this often."""


class QueueOptions(WorkloadOptions, frozen=True):
    """What clients do. All other operations enqueue a message."""

    has_value_size = True

    dequeues: Share = 0.55
    """Fraction of dequeues. With more than half, the queue stays short."""
    value_size: int | str = 0
    """The size of each message, such as "8KiB", for a service that stores text. 0 leaves it a small number."""

    def shares(self) -> dict[str, float]:
        return {"dequeue": self.dequeues, "enqueue": 1 - self.dequeues}


class QueueWorkload(Workload):
    """Clients `enqueue` each message once, and `dequeue` messages until the queue is empty.

    A dequeue that finds no message is ok, with the value null.
    """

    Options = QueueOptions
    options: QueueOptions
    operation_types = OperationTypes(
        enqueue=WRITE,
        # Without a response, nobody knows which message it took. It is held back so that a fault finds a full queue.
        dequeue=OperationType(is_ambiguous=True, is_held_back=True),
    )
    semantics = Semantics.with_usual_names("queue", is_keyed=False)

    def __post_init__(self) -> None:
        self._next_message = count(1)
        self.max_remaining = 0  # Messages sent, minus distinct messages received. The queue cannot hold more.
        self._delivery_counts: Counter[str] = Counter()

    def next(self, client: int, random: Random) -> Invocation | None:
        if random.random() < self.options.dequeues and not self.part(AroundFaults).is_holding:
            return Invocation("dequeue")
        return self.new_message()

    def new_message(self) -> Invocation:
        self.max_remaining += 1
        return Invocation("enqueue", next(self._next_message))

    def request(self, invocation: Invocation) -> Body:
        if invocation.f == "dequeue":
            return {"type": "dequeue"}
        return {"type": "enqueue", "value": invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        if invocation.f == "enqueue":
            return Outcome("ok", invocation.value)
        return Outcome("ok", reply["value"])

    def observe(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Count a message that came out. A final dequeue is repeated until it finds the queue empty."""
        if invocation.f != "dequeue" or outcome.value is None:
            return None
        message = str(outcome.value)  # A broken queue may return a value that cannot be hashed.
        self._delivery_counts[message] += 1
        deliveries = self._delivery_counts[message]
        if deliveries == 1:
            self.max_remaining -= 1

        invents_messages = self.max_remaining < 0
        repeats_for_ever = deliveries >= MAX_DELIVERIES
        if invents_messages or repeats_for_ever:
            return None
        return invocation if invocation.final else None

    def final(self) -> list[Invocation]:
        """Return the dequeues that empty the queue, at least one through every node."""
        extra_count = min(self.max_remaining, MAX_EXTRA_DEQUEUES)
        extra_nodes = [self.nodes[number % len(self.nodes)] for number in range(extra_count)]
        return [Invocation("dequeue", node=node, final=True) for node in (*extra_nodes, *self.nodes)]

    def parts(self) -> list[type[Part]]:
        return [QueueScripts, QueueProbing]


class QueueScripts(Scripts):
    """The final dequeues cover the messages of a script too."""

    workload: QueueWorkload

    def small_script(self) -> list[Invocation]:
        dequeue = Invocation("dequeue")
        return self.spread(Invocation("enqueue", 1), dequeue, Invocation("enqueue", 2), dequeue, dequeue)

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an enqueue of the value, or a dequeue, which takes none."""
        if f == "dequeue" and value is not None:
            raise ValueError("a dequeue takes no value")
        if f == "enqueue" and value is None:
            raise ValueError("an enqueue takes a message")
        if f == "enqueue":
            self.workload.max_remaining += 1
        return Invocation(f, value)


class QueueProbing(Probing):
    """Probes are operations as in the load, so they take no message while the queue is kept full."""

    workload: QueueWorkload

    def write_shares(self) -> dict[str, float]:
        return self.workload.options.shares()

    def probe_write(self, f: str, random: Random) -> Invocation | None:
        if f == "enqueue":
            return self.workload.new_message()
        return None if self.workload.part(AroundFaults).is_holding else Invocation("dequeue")
