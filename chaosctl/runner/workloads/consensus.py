"""Workloads for protocols in which nodes agree: on a value, a leader, who has crashed, or whose work counts.

They keep almost no state. The checks compare the answers with each other and with the nodes' events.

    operation  result
    propose    the value that was chosen, which may be another client's
    learn      the chosen value, or null if this node does not know it yet
    who-leads  the leader, and the term in which it leads
    suspects   the nodes that a failure detector believes to have crashed
    work       the node that did the work, its fencing token, and the position of that work
    task       the run of the task that counts
    audit      for every task, the run that counts

A *fencing token* is a number that grows with each new holder of a lease. A resource uses it to reject an earlier holder
that still believes it has the lease.

If a worker seems to have failed, the system gives its task to another. So a task may have several *runs*, but the
system must accept the result of only one.

An operation without an argument, such as `work`, is chosen and sent by the defaults of `Workload`.
"""

from itertools import count
from random import Random
from typing import Any, ClassVar

from chaosctl.node.pattern import Duration
from chaosctl.recording.semantics import Semantics
from chaosctl.runner.workloads.operation_types import (
    READ,
    WRITE,
    OperationTypes,
)
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import Body, Invocation, Outcome, Part, Workload, WorkloadOptions, require_int


class FinalReadOptions(WorkloadOptions, frozen=True):
    """The options of a workload that reads only at the end of the run."""

    def shares(self) -> dict[str, float]:
        """Declare that the load has no reads. `Consensus` calls its read `learn`, and `Tasks` calls it `audit`."""
        return {"learn": 0, "audit": 0}


class ConsensusOptions(FinalReadOptions, frozen=True):
    """When the one decision is asked for."""

    starts_with_first_fault: ClassVar[bool] = True

    start: Duration = 0.0
    """When clients begin to propose. If all faults have fixed times, the default is the first one's, so that it comes
    before a value is chosen. If a fault erases state, as `disk = "wipe"` does, the default stays "0s". A later fault
    then shows whether the chosen value survives.
    """

    def start_s(self) -> float:
        return self.start


class Consensus(Workload):
    """Clients `propose` different values and learn which one is chosen. At the end, they query every learner.

    Only the first proposals decide anything, so read `decision-latency` rather than the median latency. `learn`
    returns the value that the node has learned, or null.

    If a fault has erased state and no ballot has run since, chaosctl restarts a proposer at the end and sends it one
    more proposal. Otherwise all nodes would respond from memory.
    """

    Options = ConsensusOptions
    options: ConsensusOptions
    operation_types = OperationTypes(propose=WRITE, learn=READ)
    semantics = Semantics.with_usual_names("consensus", is_keyed=False)

    def __post_init__(self) -> None:
        self.learners = self.placement.get("learner", self.nodes)
        self._next_value = count(1)

    def next(self, client: int, random: Random) -> Invocation | None:
        return Invocation("propose", next(self._next_value))

    def request(self, invocation: Invocation) -> Body:
        if invocation.f == "learn":
            return {"type": "get_chosen"}
        return {"type": "propose", "value": invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        """Return the chosen value. A learner that does not know it yet may omit it."""
        if invocation.f == "learn":
            return Outcome("ok", reply.get("value"))
        return Outcome("ok", reply["value"])

    def final(self) -> list[Invocation]:
        return [Invocation("learn", node=node, final=True) for node in self.learners]

    def last_proposal(self) -> Invocation:
        """Return a new value for the first proposer, which runs its own ballots even if it is the distinguished one."""
        proposer = self.placement.get("proposer", self.nodes)[0]
        return Invocation("propose", next(self._next_value), node=proposer, final=True)

    def parts(self) -> list[type[Part]]:
        return [ConsensusScripts]


class ConsensusScripts(Scripts):
    """A script lists proposals with their values, and `learn`."""

    workload: Consensus

    verified_operations = 2  # A proposal is a read too, because it returns the chosen value.

    def small_script(self) -> list[Invocation]:
        """Return five competing proposals, and a `learn` for each of two learners.

        With this many proposals, a node can receive a second proposal after a crash.
        """
        proposals = self.spread(*(Invocation("propose", value) for value in (1, 2, 3, 4, 5)))
        return proposals + [Invocation("learn", node=node) for node in self.workload.learners[:2]]

    def scripted(self, f: str, value: Any) -> Invocation:
        is_valid = type(value) in (int, str) if f == "propose" else value is None
        if not is_valid:
            raise ValueError("a propose takes a value, a learn takes none")
        return Invocation(f, value)


class Leadership(Workload):
    """Clients send `who-leads`. The response names a leader that a majority has confirmed after the request."""

    operation_types = OperationTypes({"who-leads": READ})
    semantics = Semantics.with_usual_names("leadership", is_keyed=False)

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        return Outcome("ok", {"leader": str(reply["leader"]), "term": require_int(reply["term"])})

    def parts(self) -> list[type[Part]]:
        return [LeadershipScripts]


class LeadershipScripts(Scripts):
    """The model checker needs no requests to find two leaders."""

    verified_operations = 0  # Nodes elect without being asked.


class NoOperations(Workload):
    """There are no clients. A service gets this if it has only a `leader` request."""

    operations = ()
    semantics = Semantics.with_usual_names("none", is_keyed=False)

    def next(self, client: int, random: Random) -> Invocation | None:
        return None


class Suspects(Workload):
    """Clients query a failure detector for the nodes that it suspects."""

    operation_types = OperationTypes(suspects=READ)
    semantics = Semantics.with_usual_names("suspects", is_keyed=False)

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        return Outcome("ok", [str(node) for node in reply["suspected"]])


class FencedWork(Workload):
    """Clients request `work`. The response names the node and its fencing token."""

    operations = ("work",)
    semantics = Semantics.with_usual_names("fenced-work", is_keyed=False)

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        result = {
            "holder": str(reply["holder"]),
            "token": require_int(reply["token"]),
            "position": require_int(reply["position"]),
        }
        return Outcome("ok", result)


class Tasks(Workload):
    """Clients submit tasks with unique numbers, and learn which execution of a task took effect.

    A task may run twice after a failover, but only one execution may take effect.

    At the end, each node says which one did.
    """

    Options = FinalReadOptions
    operation_types = OperationTypes(task=WRITE, audit=READ)
    semantics = Semantics.with_usual_names("tasks", is_keyed=False)

    def __post_init__(self) -> None:
        self._next_task = count(1)

    def next(self, client: int, random: Random) -> Invocation | None:
        return Invocation("task", next(self._next_task))

    def request(self, invocation: Invocation) -> Body:
        if invocation.f == "audit":
            return {"type": "audit"}
        return {"type": "submit", "task": invocation.value}

    def outcome(self, invocation: Invocation, reply: Body) -> Outcome:
        """Return the accepted run of one task or, for an audit, of every task."""
        if invocation.f == "task":
            return Outcome("ok", {"task": invocation.value, "run": str(reply["run"])})
        return Outcome("ok", {str(task): str(run) for task, run in reply["runs"].items()})

    def final(self) -> list[Invocation]:
        return [Invocation("audit", node=node, final=True) for node in self.nodes]

    def parts(self) -> list[type[Part]]:
        return [TasksScripts]


class TasksScripts(Scripts):
    """A script names tasks by their numbers."""

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a task by its number, or an audit, which takes no value."""
        if f == "task" and type(value) is not int:
            raise ValueError("a task takes its number")
        if f == "audit" and value is not None:
            raise ValueError("an audit takes no value")
        return Invocation(f, value)
