"""A supervisor's record of the tasks, in the pattern `leader-workers`.

The `TaskTable` says who has each task, and whether it is done. It is on disk, and that of a standby is a copy of the
leader's. The `Schedule` adds what only the leader needs, in memory: the queue, and the deadlines of the workers.
"""

import math
from collections import Counter
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from chaosctl.node.backoff import Backoff
from chaosctl.node.clock import ForwardClock
from chaosctl.node.role import Role, Store
from chaosctl.patterns.composite.leader_workers.protocol import Entry, Fence, HeldTask, LeaderWorkersOptions

LATE_PENALTY_S = 1.0
"""Seconds for which a worker that was late gets no task, unless it finishes one."""


class CopyVersion(NamedTuple):
    """Which table a standby has installed. A higher version is newer. For sessions, see roster.py."""

    epoch: int = 0
    session: int = 0
    checkpoint: int = 0

    def is_of_session(self, epoch: int, session: int) -> bool:
        """Return whether the table was installed in this session with the leader of this epoch."""
        return self.epoch == epoch and self.session == session


class TaskTable:
    """The entry of each task at one supervisor. Every change is on disk with the next sync."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.entries: dict[int, Entry] = {entry.task: entry for entry in store.scan("task/", Entry).values()}
        self.version: CopyVersion = store.get("joined", CopyVersion, CopyVersion())
        # False from when a cold standby takes over until it has added the workers' tasks to its old checkpoint.
        self.is_complete: bool = store.get("is-replayed", bool, True)

    def save(self, entry: Entry) -> None:
        """Add or replace the entry of a task."""
        self.entries[entry.task] = entry
        self.store.put(f"task/{entry.task}", entry)

    def replace(self, entries: list[Entry], version: CopyVersion) -> None:
        """Replace all entries with those of the leader."""
        for task in self.entries:
            self.store.delete(f"task/{task}")
        self.entries = {}
        for entry in entries:
            self.save(entry)
        self.version = version
        self.store.put("joined", version)

    def mark_complete(self, *, is_complete: bool) -> None:
        """Save whether the table has what the workers had when this node took over."""
        self.is_complete = is_complete
        self.store.put("is-replayed", is_complete)

    def next_fence(self, task: int, epoch: int) -> Fence:
        """Return a fence that is higher than all earlier ones of this task."""
        entry = self.entries.get(task)
        if entry is None or entry.fence.epoch != epoch:
            return Fence(epoch, 1)
        return Fence(epoch, entry.fence.number + 1)

    def counts_as_result(self, held: HeldTask) -> bool:
        """Return whether a run counts: the task is open, and this is its latest assignment."""
        entry = self.entries.get(held.task)
        return entry is not None and not entry.is_done and held.fence == entry.fence


@dataclass
class RunningTask:
    """An assigned task whose result is due."""

    worker: str
    assigned_at: float
    timeout: float
    """By how long it may exceed the time for its work."""
    deadline: float


class Schedule:
    """Which tasks wait for a worker, and which worker must finish each of the others by when."""

    def __init__(self, role: Role[LeaderWorkersOptions], clock: ForwardClock) -> None:
        self.role = role
        self.options = role.options
        self.workers = role.placement["worker"]
        self.random = role.random
        self.clock = clock
        self.queued: dict[int, None] = {}  # Tasks to assign, as an ordered set.
        self.running: dict[int, RunningTask] = {}  # By task.
        self.backoffs: dict[int, Backoff] = {}  # Of each task that was assigned and is not done.
        self.late_at: dict[str, float] = {}  # When each worker last missed a deadline.
        # By worker and task, until that worker reports it. A late task stays here, because its worker still runs it.
        self.assigned_at: dict[tuple[str, int], float] = {}
        self.reported_at: dict[str, float] = {}  # When each worker last finished a task.

    def choose_worker(self) -> str:
        """Return the worker with the fewest tasks. Prefer workers that were not late just now."""
        penalty_start = self.clock.now() - LATE_PENALTY_S
        timely = [worker for worker in self.workers if self.late_at.get(worker, -math.inf) <= penalty_start]
        load = Counter(running.worker for running in self.running.values())
        candidates = timely or self.workers
        return min(candidates, key=lambda worker: (load[worker], self.random.random()))  # Ties are random.

    def pop_batch(self, worker: str) -> list[int]:
        """Remove and return the next tasks of the queue, and start their timeouts at this worker."""
        tasks = list(islice(self.queued, self.options.batch))
        for task in tasks:
            del self.queued[task]
            self.start_timeout(task, worker)
        return tasks

    def start_timeout(self, task: int, worker: str) -> None:
        """Start the timeout of a task. It allows for the task's own work, and `discount_backlog` for that of others."""
        now = self.clock.now()
        timeout = self.backoffs.setdefault(task, Backoff(self.role, "task_timeout")).next_wait()
        self.running[task] = RunningTask(worker, now, timeout, deadline=now + self.options.task_time + timeout)
        self.assigned_at[worker, task] = now

    def discount_backlog(self, task: int, worker: str) -> None:
        """Move the deadlines of a worker's other tasks by the time that it has just spent on this one.

        A fixed timeout would fail under load. With 30 tasks of 10 ms at one worker, the last waits 300 ms, and would
        miss a timeout of 150 ms. The leader would assign it again, and the first result would no longer count. That
        adds work, so the backlog would never end. A queued task counts for the time since the previous result, and
        not just for `task_time`, because the fsyncs of a long backlog add up too.
        """
        assigned_at = self.assigned_at.pop((worker, task), None)
        if assigned_at is None:  # The worker has repeated its result.
            return
        now = self.clock.now()
        previous_at = self.reported_at.get(worker, -math.inf)
        self.reported_at[worker] = now
        was_queued = assigned_at < previous_at
        began_at = previous_at if was_queued else now - self.options.task_time
        for other in self.running.values():
            # An assignment may overtake another, but not by a whole timeout. Then the other one is lost, and must
            # become late even if the worker is always busy.
            may_be_ahead = assigned_at < other.assigned_at + other.timeout
            if other.worker == worker and may_be_ahead:
                other.deadline += now - max(began_at, other.assigned_at)

    def forget(self, task: int) -> None:
        """Stop the timeout of a task that is done."""
        self.running.pop(task, None)
        self.backoffs.pop(task, None)

    def pop_late(self) -> list[int]:
        """Remove and return the tasks that have missed their deadline."""
        now = self.clock.now()
        late = [task for task, running in self.running.items() if running.deadline < now]
        for task in late:
            self.late_at[self.running.pop(task).worker] = now
        return late
