"""The `application` workload: clients send the operations that `[system.services]` declares."""

from collections.abc import Mapping
from itertools import cycle
from random import Random
from typing import Any
from uuid import uuid4

from msgspec.structs import replace

from chaosctl.experiment.model import Action, Service
from chaosctl.workloads.workload import CONDITION_FAILED, Invocation, Outcome, Workload

HOLDING_SHARE = 0.2
"""The share of the rate that clients keep while the application works off the backlog of a fault."""


class ApplicationWorkload(Workload):
    """Clients send the operations of your application, each with a new `{id}`.

    In the history, an invocation has this ID as its value. A success has the ID under which its effects must appear.
    """

    operations = ()
    settle = 5.0

    def declare(self, services: Mapping[str, Service]) -> None:
        """Take the operations from the file. Must be called before any other method."""
        self._requests: dict[str, Action] = {}  # All three are by operation.
        self._replicas: dict[str, tuple[str, ...]] = {}
        for name, service in services.items():
            for operation, request in service.operations.items():
                self._requests[operation] = request
                self._replicas[operation] = self.placement[name]
        self._turns = {f: cycle(replicas) for f, replicas in self._replicas.items()}
        self.refusals = dict.fromkeys(self._requests, CONDITION_FAILED)  # type: ignore[misc]  # Known only now.

    def next(self, client: int, random: Random) -> Invocation | None:
        if self.is_holding and random.random() > HOLDING_SHARE:
            return None
        return self.scripted(random.choice(list(self._requests)), None)

    def scripted(self, f: str, value: Any) -> Invocation:
        if value is not None:
            raise ValueError(f"{f} takes no value")
        # Not from the seed: an application may still have the IDs of an earlier run.
        return Invocation(f, str(uuid4()), node=next(self._turns[f]))

    def request(self, invocation: Invocation) -> dict[str, Any]:
        return {"type": invocation.f, "id": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        return Outcome("ok", reply["id"])

    def retry(self, invocation: Invocation) -> Invocation | None:
        """Return the same request for the next replica, until its `retries` are used up."""
        replicas = self._replicas[invocation.f]
        if invocation.retries >= self._requests[invocation.f].retries or invocation.node not in replicas:
            return None
        position = replicas.index(invocation.node)
        return replace(invocation, node=replicas[(position + 1) % len(replicas)])

    def race(self, count: int, random: Random) -> list[Invocation]:
        """Return nothing: operations with different IDs do not conflict, and would only build up a backlog."""
        return []

    def last_writes(self, count: int, random: Random) -> list[Invocation]:
        return super().race(count, random)
