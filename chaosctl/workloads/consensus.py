"""Workloads for protocols that agree on a value or a leader: `consensus`, `leadership`, `suspects`, `fenced-work`."""

from random import Random
from typing import Any

from chaosctl.workloads.workload import Invocation, Outcome, Workload, whole


class Consensus(Workload):
    """Clients `propose` different values and learn which one is chosen. At the end, they ask every learner.

    `learn` returns the value that the node has learned, or null.
    """

    operations = ("propose", "learn")
    idempotent = frozenset({"learn"})

    def __post_init__(self) -> None:
        self.learners = self.placement.get("learner", self.nodes)
        self._proposed = 0

    def next(self, client: int, random: Random) -> Invocation | None:
        self._proposed += 1
        return Invocation("propose", self._proposed)

    def scripted(self, f: str, value: Any) -> Invocation:
        needs_value = f == "propose"
        has_value = value is not None
        if has_value != needs_value:
            raise ValueError("a propose takes a value, a learn takes none")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> dict[str, Any]:
        if invocation.f == "learn":
            return {"type": "what_is_chosen"}
        return {"type": "propose", "value": invocation.value}

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        """Return the chosen value. A learner that does not know it yet may omit it."""
        return Outcome("ok", reply.get("value") if invocation.f == "learn" else reply["value"])

    def final(self) -> list[Invocation]:
        return [Invocation("learn", node=node, final=True) for node in self.learners]


class Leadership(Workload):
    """Clients ask `who-leads`. The answer names a leader that a majority has confirmed after the request."""

    operations = ("who-leads",)
    idempotent = frozenset({"who-leads"})

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        return Outcome("ok", {"leader": str(reply["leader"]), "term": whole(reply["term"])})


class Suspects(Workload):
    """Clients ask a monitor which nodes it suspects."""

    operations = ("suspects",)
    idempotent = frozenset({"suspects"})

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        return Outcome("ok", [str(node) for node in reply["suspected"]])


class FencedWork(Workload):
    """Clients request `work`. The answer names the node and its fencing token."""

    operations = ("work",)

    def outcome(self, invocation: Invocation, reply: dict[str, Any]) -> Outcome:
        done = {"holder": str(reply["holder"]), "token": whole(reply["token"]), "position": whole(reply["position"])}
        return Outcome("ok", done)
