"""The worker of the pattern `leader-workers`: it runs tasks, and reports their results to the leader.

Workers are also the leader's last backup. A cold standby has only an old checkpoint, so when it takes over, it asks
every worker for the tasks and results that it holds (`Reconcile`). That is why a worker keeps each result on disk until
the leader releases it.

An *epoch* is the term of one leader, and a worker obeys only the highest one that it has seen. A *fence* numbers the
assignments of one task, so that a worker can ignore an assignment that is repeated or out of date.
"""

from dataclasses import dataclass
from typing import Any

from chaosctl.node.backoff import Backoff
from chaosctl.node.role import Role
from chaosctl.node.shapes import Value
from chaosctl.node.variables import only_in_play
from chaosctl.patterns.composite.leader_workers.protocol import (
    NO_FENCE,
    Assign,
    Done,
    EpochAccepted,
    Fence,
    HeldTask,
    LeaderWorkersOptions,
    Reconcile,
    ReconcileOk,
    Release,
    Started,
)


class Worker(Role[LeaderWorkersOptions]):
    """Does the tasks that the newest leader assigns, and keeps each result until that leader releases it.

    It syncs a result, so that it can repeat it after a crash. A task may run twice, after a crash or a timeout. The
    leader decides which run counts.
    """

    async def start(self) -> None:
        """Restart with the epoch and the results that were synced. A task that was running is lost."""
        obeyed: tuple[int, str] = self.store.get("obeyed", tuple[int, str], (0, ""))
        self.epoch, self.leader = obeyed
        self.results: dict[int, HeldTask] = {held.task: held for held in self.store.scan("held/", HeldTask).values()}
        self.jobs: dict[int, Job] = {}  # By task, in the order in which they will run.
        self.is_working = False
        self.report_all()

    @only_in_play
    def variables(self) -> dict[str, Any]:
        return {
            "obeys": Value("obeyed", tuple[int, str], lambda obeyed: f"{obeyed[1]}, epoch {obeyed[0]}"),
            "running tasks": list(self.jobs) or None,
            "results kept": Value("held/", HeldTask, len),
        }

    def is_over(self, epoch: int) -> bool:
        """Return whether `epoch` is over, because this worker has seen a higher epoch."""
        return epoch < self.epoch

    async def obey(self, epoch: int, leader: str) -> None:
        """Enter `epoch` if it is higher than this worker's epoch, and wait until the worker's epoch is on disk.

        If a crash made the worker forget its epoch, an older leader could assign tasks to it again.
        """
        if epoch > self.epoch:
            self.epoch, self.leader = epoch, leader
            for job in self.jobs.values():
                # The new leader has this task in its table, or learns of it from our answer to `Reconcile`. So the task
                # goes on, and its `Started` event names the new epoch.
                job.epoch = epoch
            self.store.put("obeyed", (epoch, leader))
            self.emit(EpochAccepted(epoch=epoch, leader=leader), durable=True)
            self.report_all()  # A backoff from the old leader's silence must not delay the new one.
        await self.store.sync("obeyed")

    async def on_assign(self, assign: Assign) -> None:
        """Accept tasks, unless the epoch is over."""
        assert self.is_working or not self.jobs, "tasks wait only while another one runs"
        if self.is_over(assign.epoch):
            return
        await self.obey(assign.epoch, assign.src)
        if self.is_over(assign.epoch):  # A newer leader came during the sync.
            return
        for order in assign.tasks:
            if order.fence > self.latest_fence(order.task):
                self.jobs[order.task] = Job(order.fence, assign.epoch)
        if not self.is_working:
            self.is_working = True
            self.spawn(self.work)

    def latest_fence(self, task: int) -> Fence:
        """Return the fence of the latest assignment of this task that the worker knows, or NO_FENCE."""
        job = self.jobs.get(task)
        held = self.results.get(task)
        return max(job.fence if job else NO_FENCE, held.fence if held else NO_FENCE)

    async def work(self) -> None:
        """Run one task after the other, and save each result. A task that is assigned again meanwhile runs again."""
        while self.jobs:
            task, job = next(iter(self.jobs.items()))
            self.emit(Started(epoch=job.epoch, task=task))
            await self.sleep(self.options.task_time)
            if self.jobs[task] is not job:
                continue  # It was assigned again while it ran: start over with the new fence.

            held = HeldTask(task, job.fence, run=f"{self.node_id}/{job.fence.epoch}.{job.fence.number}")
            self.store.put(f"held/{task}", held)
            await self.store.sync("result")
            # Only now may a leader hear of the result. Until here, `Reconcile` reports the task as unfinished.
            self.results[task] = held
            if self.jobs[task] is job:  # Else it was assigned again during the sync.
                del self.jobs[task]
            self.spawn(self.report, held, self.epoch)
        self.is_working = False

    def report_all(self) -> None:
        """Begin to report every result to the present leader."""
        for held in self.results.values():
            self.spawn(self.report, held, self.epoch)

    async def report(self, held: HeldTask, epoch: int) -> None:
        """Send a result to the leader of this epoch, and repeat it until that leader releases it."""
        backoff = Backoff(self)
        while self.results.get(held.task) is held and not self.is_over(epoch):
            await self.send(self.leader, Done(result=held))
            await backoff.sleep()

    async def on_release(self, release: Release) -> None:
        """Delete a result."""
        if self.results.pop(release.task, None):
            self.store.delete(f"held/{release.task}")

    async def on_reconcile(self, request: Reconcile) -> None:
        """Tell a new leader which results and tasks are here."""
        await self.obey(request.epoch, request.src)
        if self.is_over(request.epoch):  # Check after the sync: a newer leader may come during it.
            return
        unfinished = [HeldTask(task, job.fence) for task, job in self.jobs.items()]
        await self.reply(request, ReconcileOk(epoch=request.epoch, tasks=[*self.results.values(), *unfinished]))


@dataclass
class Job:
    """A task that waits here or is running. `epoch` is the epoch of the leader that is now in charge of the task."""

    fence: Fence
    epoch: int
