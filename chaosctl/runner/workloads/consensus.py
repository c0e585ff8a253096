"""Workloads for protocols that agree on a value or a leader: `consensus`, `leadership`, `suspects`, `fenced-work`.

They keep almost no state. The checks compare the answers with each other and with the nodes' events.

    operation  result
    propose    the value that was chosen, which may be another client's
    learn      the chosen value, or null if this node does not know it yet
    who-leads  the leader, and the term in which it leads
    suspects   the nodes that a failure detector believes to have crashed
    work       the node that did the work, its fencing token, and the position of that work

A *fencing token* is a number that grows with each new holder of a lease. A resource uses it to reject an earlier holder
that still believes it has the lease.

The last three operations take no argument, so the defaults of `Workload` choose and send them.
"""

from itertools import count
from random import Random
from typing import Any

from chaosctl.runner.workloads.workload import Body, Invocation, Outcome, Workload, require_int


class Consensus(Workload):
    """Clients `propose` different values and learn which one is chosen. At the end, they ask every learner.

    `learn` returns the value that the node has learned, or null.
    """

    operations = ("propose", "learn")
    idempotent = frozenset({"learn"})

    def __post_init__(self) -> None:
        self._learners = self.placement.get("learner", self.nodes)
        self._next_value = count(1)

    def next(self, client: int, random: Random) -> Invocation | None:
        return Invocation("propose", next(self._next_value))

    def scripted(self, f: str, value: Any) -> Invocation:
        needs_value = f == "propose"
        has_value = value is not None
        if has_value != needs_value:
            raise ValueError("a propose takes a value, a learn takes none")
        return Invocation(f, value)

    def request(self, invocation: Invocation) -> Body:
        if invocation.f == "learn":
            return {"type": "what_is_chosen"}
        return {"type": "propose", "value": invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        """Return the chosen value. A learner that does not know it yet may omit it."""
        if invocation.f == "learn":
            return Outcome("ok", reply.get("value"))
        return Outcome("ok", reply["value"])

    def final(self) -> list[Invocation]:
        return [Invocation("learn", node=node, final=True) for node in self._learners]


class Leadership(Workload):
    """Clients ask `who-leads`. The answer names a leader that a majority has confirmed after the request."""

    operations = ("who-leads",)
    idempotent = frozenset({"who-leads"})

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        return Outcome("ok", {"leader": str(reply["leader"]), "term": require_int(reply["term"])})


class Suspects(Workload):
    """Clients ask a monitor which nodes it suspects."""

    operations = ("suspects",)
    idempotent = frozenset({"suspects"})

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        return Outcome("ok", [str(node) for node in reply["suspected"]])


class FencedWork(Workload):
    """Clients request `work`. The answer names the node and its fencing token."""

    operations = ("work",)

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        result = {
            "holder": str(reply["holder"]),
            "token": require_int(reply["token"]),
            "position": require_int(reply["position"]),
        }
        return Outcome("ok", result)
