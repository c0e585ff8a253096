"""The tasks in which a node's handlers run. Each message gets a task, so a handler that waits blocks no other.

Idle tasks are reused, because a new task per message would nearly double the time of a simulation. An idle task sleeps
in trio's low-level `wait_task_rescheduled`, and `submit` wakes it with the next message.

The node keeps some state per handler in context variables, such as the handler's last write to the store. So each
message starts with a fresh copy of the context, and inherits nothing from the task's previous message.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import copy_context
from typing import Any

from trio.lowlevel import Abort, Task, current_task, reschedule, wait_task_rescheduled

from chaosctl.node import causes
from chaosctl.node.messages import Message

Handler = Callable[[Any], Awaitable[None]]
"""Handles one message. Each handler takes its own class of message."""

_Job = tuple[Handler, Message, int]


MAX_IDLE_WORKERS = 256
"""Tasks kept for reuse. A burst may start more, and those exit afterwards."""

MAX_EARLY_MESSAGES = 10_000
"""Messages that may wait for init, or for the roles to start; further ones are dropped and reported."""


class WorkerPool:
    """A pool of tasks that run handlers concurrently. It queues messages until `open` is called.

    `spawn(function, *arguments)` starts a task of the node, and `drop(reason)` counts a message that was dropped.
    """

    def __init__(self, spawn: Callable[..., None], drop: Callable[[str], None]) -> None:
        self._spawn = spawn
        self._drop = drop
        self._idle: list[_Worker] = []
        self._context = copy_context()
        self._backlog: list[_Job] = []
        self._is_open = False

    def open(self) -> None:
        """Start handling messages, beginning with the queued ones."""
        self._is_open = True
        for job in self._backlog:
            self.submit(*job)
        self._backlog.clear()

    def submit(self, handler: Handler, message: Message, message_id: int = 0) -> None:
        """Run `handler(message)` in a task with fresh context variables. `message_id` is that of its envelope."""
        if self._idle:  # No worker exists before `open`, so the pool is open here.
            worker = self._idle.pop()
            worker.job = (handler, message, message_id)
            worker.task.context = self._context.copy()
            reschedule(worker.task)
        elif self._is_open:
            # A new task copies the context in which it is started. That must be the pool's, and not our caller's.
            self._context.run(self._spawn, self._work, handler, message, message_id)
        elif len(self._backlog) < MAX_EARLY_MESSAGES:
            self._backlog.append((handler, message, message_id))
        else:
            self._drop("a message came while too many waited for the roles to start")

    async def _work(self, handler: Handler, message: Message, message_id: int) -> None:
        """Run one handler, then sleep until `submit` wakes this task with the next."""
        worker = _Worker(current_task())

        def abort(_: object) -> Abort:
            """Leave the pool, so that no message wakes this task. Trio calls this if it cancels the idle task."""
            self._idle.remove(worker)
            return Abort.SUCCEEDED

        while True:
            causes.serve(message_id)
            await handler(message)
            if len(self._idle) >= MAX_IDLE_WORKERS:
                return
            self._idle.append(worker)
            await wait_task_rescheduled(abort)
            handler, message, message_id = worker.job


class _Worker:
    """A task of the pool, and its next job."""

    __slots__ = ("job", "task")

    job: _Job

    def __init__(self, task: Task) -> None:
        self.task = task
