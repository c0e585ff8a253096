"""The `tasks` workload: clients submit tasks to a system that hands them to workers.

If a worker seems to have failed, the system gives its task to another. So a task may have several *runs*, but the
system must accept the result of only one. Each answer names that run, and an audit at the end lists the accepted run of
every task. The checks compare the two.

    operation  value  result
    task       7      {"task": 7, "run": RUN}
    audit      null   {"7": RUN, "8": ...}
"""

from itertools import count
from random import Random
from typing import Any

from chaosctl.runner.workloads.workload import Body, Invocation, Outcome, Workload


class Tasks(Workload):
    """Clients submit tasks with unique numbers, and learn which run of a task counts.

    At the end, an audit of every node returns which run of each task counts.
    """

    operations = ("task", "audit")
    idempotent = frozenset({"audit"})

    def __post_init__(self) -> None:
        self._next_task = count(1)

    def next(self, client: int, random: Random) -> Invocation | None:
        return Invocation("task", next(self._next_task))

    def scripted(self, f: str, value: Any) -> Invocation:
        """Return a task by its number, or an audit, which takes no value."""
        if f == "task" and not isinstance(value, int):
            raise ValueError("a task takes its number")
        if f == "audit" and value is not None:
            raise ValueError("an audit takes no value")
        return Invocation(f, value)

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
