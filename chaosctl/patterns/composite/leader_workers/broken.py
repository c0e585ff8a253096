"""Broken variants: common bugs with leaders and workers; each overrides one step of one role."""

from chaosctl.node.role import Role
from chaosctl.patterns.composite.leader_workers.protocol import Entry, HeldTask
from chaosctl.patterns.composite.leader_workers.supervisor import Supervisor
from chaosctl.patterns.composite.leader_workers.table import TaskTable
from chaosctl.patterns.composite.leader_workers.worker import Worker


class VolatileTable(TaskTable):
    """A table that writes no entry to the disk."""

    def save(self, entry: Entry) -> None:
        self.entries[entry.task] = entry


class TableInMemory(Supervisor):
    """Keeps the tasks only in memory. A leader that restarts has lost them."""

    violates = "no-task-lost"

    def read_table(self) -> TaskTable:
        return VolatileTable(self.store)


class UnfencedTable(TaskTable):
    """A table in which every run counts that was not counted just before."""

    def counts_as_result(self, held: HeldTask) -> bool:
        return held.task in self.entries and held.run != self.entries[held.task].run


class NotIdempotent(Supervisor):
    """Counts every reported run of a task. If a worker was only slow, its task counts twice."""

    violates = "idempotency"

    def read_table(self) -> TaskTable:
        return UnfencedTable(self.store)


class SwitchesByItself(Supervisor):
    """Fails over when the leader is unresponsive, although only an operator may order this."""

    violates = "no-automatic-failover"

    def may_switch(self) -> bool:
        return True


class NoFencing(Worker):
    """Workers accept tasks from any leader. They run late tasks of a stale leader."""

    violates = "worker-fencing"

    def is_over(self, epoch: int) -> bool:  # noqa: ARG002 (the bug)
        return False


BROKEN: dict[str, type[Role]] = {
    "volatile-tasks": TableInMemory,
    "not-idempotent": NotIdempotent,
    "ignores-manual-mode": SwitchesByItself,
    "no-fencing": NoFencing,
}
