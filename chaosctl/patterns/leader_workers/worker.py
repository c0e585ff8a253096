"""The worker of `leader-workers`: it runs tasks, and reports their results to the leader."""

from dataclasses import dataclass

from chaosctl.node.role import Role
from chaosctl.patterns.leader_workers.messages import (
    Assign,
    Done,
    Fence,
    Held,
    Obeyed,
    Order,
    Recall,
    Recalled,
    Release,
    Started,
)
from chaosctl.patterns.leader_workers.options import LeaderWorkersOptions


class Worker(Role[LeaderWorkersOptions]):
    """Does the tasks that the newest leader assigns, and keeps each result until that leader releases it.

    A result is on disk before it is reported. A task may run twice, after a crash or a timeout. The leader decides
    which run counts.
    """

    async def start(self) -> None:
        """Restart with the epoch and the results that were synced. A task that was running is lost."""
        obeyed: tuple[int, str] = self.store.get("obeyed", tuple[int, str], (0, ""))
        self.epoch, self.leader = obeyed
        self.held: dict[int, Held] = {held.task: held for held in self.store.scan("held/", Held).values()}
        self.jobs: dict[int, Job] = {}
        self.is_working = False
        self.spawn(self.resend_results)

    def is_over(self, epoch: int) -> bool:
        """Return whether this worker has seen a higher epoch, and so accepts nothing from this one."""
        return epoch < self.epoch

    async def obey(self, epoch: int, leader: str) -> None:
        """Enter a higher epoch. Return when it is on disk: no crash may let an older leader assign tasks again."""
        if epoch > self.epoch:
            self.epoch, self.leader = epoch, leader
            for job in self.jobs.values():
                job.epoch = epoch  # The new leader has it in its table, or is about to be told of it.
            self.store.put("obeyed", (epoch, leader))
            self.emit(Obeyed(epoch=epoch, leader=leader), durable=True)
        await self.store.sync("obeyed")

    async def on_assign(self, assign: Assign) -> None:
        """Accept tasks, unless the epoch is over."""
        assert self.is_working or not self.jobs, "tasks wait only while another one runs"
        if self.is_over(assign.epoch):
            return
        await self.obey(assign.epoch, assign.src)
        if self.is_over(assign.epoch):
            return
        for order in assign.orders:
            if order.fence > self.latest(order):
                self.jobs[order.task] = Job(order.fence, assign.epoch)
        if not self.is_working:
            self.is_working = True
            self.spawn(self.work)

    def latest(self, order: Order) -> Fence:
        """Return the latest assignment of a task that this worker knows."""
        job = self.jobs.get(order.task)
        held = self.held.get(order.task)
        return max(job.fence if job else (0, 0), held.fence if held else (0, 0))

    async def work(self) -> None:
        """Do one task after the other, and save each result. A later assignment of the same task replaces it."""
        while self.jobs:
            task, job = next(iter(self.jobs.items()))
            self.emit(Started(epoch=job.epoch, task=task))
            await self.sleep(self.options.work)
            if self.jobs[task] is not job:
                continue
            del self.jobs[task]
            held = Held(task, job.fence, f"{self.node_id}/{job.fence[0]}.{job.fence[1]}")
            self.held[task] = held
            self.store.put(f"held/{task}", held)
            await self.store.sync("result")
            await self.send(self.leader, Done(held=held))
        self.is_working = False

    async def resend_results(self) -> None:
        """Repeat every result until the leader releases it."""
        while True:
            await self.sleep(self.options.retry)
            for held in list(self.held.values()):
                await self.send(self.leader, Done(held=held))

    async def on_release(self, release: Release) -> None:
        """Delete a result."""
        if self.held.pop(release.task, None):
            self.store.delete(f"held/{release.task}")

    async def on_recall(self, recall: Recall) -> None:
        """Tell a new leader which results and tasks are here."""
        if self.is_over(recall.epoch):
            return
        await self.obey(recall.epoch, recall.src)
        held = [*self.held.values(), *(Held(task, job.fence) for task, job in self.jobs.items())]
        await self.reply(recall, Recalled(epoch=recall.epoch, held=held))


@dataclass
class Job:
    """A task that waits here or is running. `epoch`: that of the leader that has it in its table."""

    fence: Fence
    epoch: int
