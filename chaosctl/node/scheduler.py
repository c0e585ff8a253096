"""How the tasks of a node start and wait: the `Scheduler` interface, and the `Lock` and `Signal` that build on it.

A real process schedules its tasks with trio, and a simulation with `stepper.py`. Locks and signals are the same code on
both, so a pattern cannot tell the difference.
"""

from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractContextManager
from contextvars import Context
from typing import Any, Protocol

TaskFunction = Callable[..., Coroutine[Any, Any, None]]


class Scheduler(Protocol):
    """Runs the tasks of one incarnation of a node. Durations are in true run time."""

    after_step: Callable[[], None] | None
    """Is called in the context of a task each time that it has waited or ended. If it raises, the node ends."""

    def spawn(self, context: Context, function: TaskFunction, *arguments: Any) -> None:
        """Run `function(*arguments)` soon, in a task with a copy of `context`. If it raises, the node ends."""

    def sleep(self, seconds: float, *, follows_clock: bool = False) -> Awaitable[None]:
        """Let other tasks run for `seconds`. A negative duration counts as 0.

        With `follows_clock`, `Host.stretch_timers` applies to it. That is wrong for a wait that the node does not
        measure itself, such as an fsync or a stall.
        """

    def timeout(self, seconds: float) -> AbstractContextManager["TimeoutScope"]:
        """Return a context manager whose block is cancelled where it waits, once `seconds` have passed."""

    def wait_queue(self) -> "WaitQueue":
        """Return an empty queue."""


class TimeoutScope(Protocol):
    """What `with timeout(...) as scope` gives."""

    @property
    def cancelled_caught(self) -> bool:
        """Whether the timeout has ended the block."""


class WaitQueue(Protocol):
    """Tasks that wait until others wake them. This is the part of trio's `ParkingLot` that a node needs."""

    def park(self) -> Awaitable[None]:
        """Wait at the end of the queue. Once the task is woken, this returns even if a timeout expires meanwhile."""

    def unpark(self) -> object:
        """Wake the first task. The result is true if there was one."""

    def unpark_all(self) -> object:
        """Wake all tasks. They may run in any order."""


class Lock:
    """Lets one task at a time into its `async with` block, in the order of their arrival. It is not reentrant."""

    def __init__(self, waiters: WaitQueue) -> None:
        self._waiters = waiters
        self._is_held = False

    async def __aenter__(self) -> None:
        if self._is_held:
            await self._waiters.park()
        self._is_held = True

    async def __aexit__(self, *_error: object) -> None:
        # The lock passes straight to the first waiter, so that no newcomer can take it before that task runs.
        self._is_held = bool(self._waiters.unpark())


class Signal:
    """A flag that tasks can wait for, like `asyncio.Event`."""

    def __init__(self, waiters: WaitQueue) -> None:
        self._waiters = waiters
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        """Set the flag, and wake all tasks that wait for it."""
        self._is_set = True
        self._waiters.unpark_all()

    def clear(self) -> None:
        """Make later calls of `wait` wait again. Tasks that `set` has woken still go on."""
        self._is_set = False

    async def wait(self) -> None:
        """Wait until the flag is set. If it is, return without letting other tasks run."""
        if not self._is_set:
            await self._waiters.park()
