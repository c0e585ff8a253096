"""Broken variants: common bugs with leaders and workers; each overrides one step of one role."""

from chaosctl.node.role import Role
from chaosctl.patterns.applications.leader_workers.messages import Entry, HeldTask
from chaosctl.patterns.applications.leader_workers.supervisor import Supervisor
from chaosctl.patterns.applications.leader_workers.worker import Worker


class TableInMemory(Supervisor):
    """Keeps the tasks only in memory. A leader that restarts has lost them."""

    violates = "no-task-lost"

    def save_entry(self, entry: Entry) -> None:
        """Save nothing."""
        self.entries[entry.task] = entry


class TakesTwice(Supervisor):
    """Counts every reported run of a task. If a worker was only slow, its task counts twice."""

    violates = "one-effect-a-task"

    def counts_as_result(self, entry: Entry, held: HeldTask) -> bool:
        """Return whether this run was not counted before."""
        return held.run != entry.run


class SwitchesByItself(Supervisor):
    """Takes over when the leader is silent, although only an operator may order this."""

    violates = "manual-means-manual"

    def may_switch(self) -> bool:
        return True


class IgnoresEpochs(Worker):
    """Workers accept tasks from any leader. They run late tasks of an old leader."""

    violates = "obedience"

    def is_over(self, epoch: int) -> bool:  # noqa: ARG002 (the bug)
        return False


BROKEN: dict[str, type[Role]] = {
    "volatile-tasks": TableInMemory,
    "takes-twice": TakesTwice,
    "manual-auto": SwitchesByItself,
    "no-epoch": IgnoresEpochs,
}
