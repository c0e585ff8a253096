"""The `queue` workload: clients enqueue unique messages, dequeue them, and drain the queue at the end."""

from collections import Counter
from itertools import count
from random import Random
from typing import Any

from chaosctl.workloads.workload import Invocation, Options, Outcome, Share, Workload

MAX_DRAINS = 30
"""Maximum number of extra final dequeues while messages may be left. A single one could come too early."""

MAX_DELIVERIES = 20
"""Clients stop emptying a queue that returns one message this often."""


class QueueOptions(Options, frozen=True):
    """What clients do. All other operations enqueue a message."""

    dequeues: Share = 0.55
    """Share of dequeues. With more than half, the queue stays short."""

    def shares(self) -> dict[str, float]:
        return {"dequeue": self.dequeues, "enqueue": 1 - self.dequeues}


class Queue(Workload):
    """Clients `enqueue` each message once, and `dequeue` messages until the queue is empty.

    A dequeue that finds no message is ok, with the value null.
    """

    Options = QueueOptions
    options: QueueOptions
    operations = ("enqueue", "dequeue")
    ambiguous = frozenset({"dequeue"})
    held_back = ambiguous

    def __post_init__(self) -> None:
        self._next_message = count(1)
        self._left = 0  # Upper bound on the distinct messages in the queue.
        self._deliveries: Counter[str] = Counter()

    def next(self, client: int, random: Random) -> Invocation | None:
        if random.random() < self.options.dequeues and not self.is_holding:
            return Invocation("dequeue")
        self._left += 1
        return Invocation("enqueue", next(self._next_message))

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return an enqueue of the value, or a dequeue, which takes none."""
        if f == "dequeue" and value is not None:
            raise ValueError("a dequeue takes no value")
        if f == "enqueue":
            if value is None:
                raise ValueError("an enqueue takes a message")
            self._left += 1
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        if invocation.f == "dequeue":
            return {"type": "dequeue"}
        return {"type": "enqueue", "value": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        if invocation.f == "enqueue":
            return Outcome("ok", invocation.value)
        return Outcome("ok", reply["value"])

    def ended(self, invocation: Invocation, outcome: Outcome) -> Invocation | None:
        """Count a message that came out. A final dequeue is repeated until it finds the queue empty."""
        if invocation.f != "dequeue" or outcome.value is None:
            return None
        self._deliveries[str(outcome.value)] += 1
        deliveries = self._deliveries[str(outcome.value)]
        if deliveries == 1:
            self._left -= 1

        # A broken queue may never be empty.
        invents_messages = self._left < 0
        repeats_for_ever = deliveries >= MAX_DELIVERIES
        if invents_messages or repeats_for_ever:
            return None
        return invocation if invocation.final else None

    def final(self) -> list[Invocation]:
        """Return the dequeues that empty the queue, at least one through every node."""
        extra_count = min(self._left, MAX_DRAINS)
        extra_nodes = [self.nodes[number % len(self.nodes)] for number in range(extra_count)]
        return [Invocation("dequeue", node=node, final=True) for node in (*extra_nodes, *self.nodes)]
