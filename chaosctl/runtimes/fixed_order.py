"""trio's own loop, with the tasks of one instant in an order that a seed gives.

trio has no public way to that (python-trio/trio#2675), only the switch that its pytest plugin throws for Hypothesis.
All private parts that a simulation needs are named here: the switch, the generator that it shuffles tasks with, the
queue of tasks that can run, the instruments that nobody uses, and what a task's step needs. A trio in which one of them
has moved is refused: the same seed would give other runs.
"""

import signal
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import cache
from random import Random
from typing import Any, TypeVar

import trio
from outcome import Error, Value, capture

from chaosctl.errors import RunError

T = TypeVar("T")

PRIVATE: Any = getattr(trio._core, "_run", None)
PARTS_OF_A_TASK = ("_next_send", "_next_send_fn", "_abort_func", "_attempt_delivery_of_any_pending_cancel")
"""What `run_lone_task` needs of a task. Without one of them, it would lose the task, and trio would wait for ever."""

TRIED = 8
"""So many tasks in the order of a seed are no accident."""


class OrderNotFixed(RunError):
    """The installed version of trio takes the order of tasks from no seed."""


class _Chance(threading.local):
    """What trio shuffles tasks with: its own generator, but in a thread that simulates the one of that run.

    So two simulations in two threads, or one beside a real run of trio, draw from nothing that they share.
    """

    _trios_own: Any = getattr(PRIVATE, "_r", None)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._trios_own, name)


_chance = _Chance()


def run_in_fixed_order(main: Callable[[], Awaitable[T]], clock: trio.abc.Clock, seed: int) -> T:
    """Return what `main` returns under trio and this clock, with tasks of one instant in the seed's order.

    Raises OrderNotFixed where this version of trio can't do that.
    """
    _check_order()

    async def undisturbed() -> T:
        if threading.current_thread() is threading.main_thread():
            signal.set_wakeup_fd(-1)  # Else each signal wakes a task of trio's own. trio puts this back at its end.
        _ask_no_instruments()
        return await main()

    return _run(undisturbed, clock, seed)


class Loop:
    """What a clock may know of the current run's loop, and do in its place."""

    def __init__(self) -> None:
        self._run = PRIVATE.GLOBAL_RUN_CONTEXT
        self._runner = self._run.runner
        self._waits, self._stays = PRIVATE.WaitTaskRescheduled, PRIVATE.CancelShieldedCheckpoint
        self.runnable = self._runner.runq
        """The tasks that can run: false where there are none."""
        self._calls = self._runner.entry_queue.queue
        self.next_deadline: Callable[[], float] = self._runner.deadlines.next_deadline
        """Returns when the next cancel scope runs out, in seconds."""

    def run_lone_task(self) -> bool:
        """Let the only runnable task go on to its next wait; return False, and do nothing, where there are several.

        It is what a pass of trio's loop does for one task. Most tasks of a simulation are woken alone, and the rest of
        a pass, which asks for files and signals, would cost as much as the task. But only such a pass makes the calls
        that a signal or a thread has left (`run_sync_soon`): where there are some, this returns False too.
        """
        if len(self.runnable) > 1 or self._calls or self._runner.ki_pending:
            return False
        task = self._run.task = self.runnable.popleft()
        send, value = task._next_send_fn, task._next_send
        task._next_send_fn = task._next_send = None
        outcome = capture(task.context.run, send, value)
        if isinstance(outcome, Error):
            error = outcome.error
            self._runner.task_exited(task, Value(error.value) if isinstance(error, StopIteration) else outcome)
        elif type(outcome.value) is self._waits:
            task._abort_func = outcome.value.abort_func
            task._attempt_delivery_of_any_pending_cancel()
        elif outcome.value is self._stays:
            self._runner.reschedule(task)
        else:  # Trio's own pass hears it once more, and says what is wrong with it.
            task._next_send_fn = lambda _: outcome.value
            self.runnable.append(task)
        del self._run.task
        return True


def _ask_no_instruments() -> None:
    """Let trio's loop see at once that nobody watches it: it asks five times per pass, a class written in Python."""
    runner = PRIVATE.GLOBAL_RUN_CONTEXT.runner
    runner.instruments = dict(runner.instruments)


def _run(main: Callable[[], Awaitable[T]], clock: trio.abc.Clock | None, seed: int) -> T:
    before, _chance.shuffle = _chance.shuffle, Random(seed).shuffle
    try:
        return trio.run(main, clock=clock)
    finally:
        _chance.shuffle = before


@cache
def _check_order() -> None:
    """Throw the switch, once per process, and see that trio obeys it, and lets a task run on its own."""
    expected, seen = list(range(TRIED)), []
    Random(1).shuffle(expected)

    async def note(number: int) -> None:
        seen.append(number)

    async def wait_and_note() -> None:
        await trio.lowlevel.cancel_shielded_checkpoint()
        seen.append(TRIED)

    async def main() -> None:
        _ask_no_instruments()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait_and_note)
            this, loop = trio.lowlevel.current_task(), Loop()
            for _ in range(2):  # To its wait, and to its end.
                loop.run_lone_task()
            PRIVATE.GLOBAL_RUN_CONTEXT.task = this
            for number in range(TRIED):
                nursery.start_soon(note, number)
            seen.append(len(loop.runnable))
            _chance.shuffle = Random(1).shuffle

    with suppress(AttributeError, BaseExceptionGroup):
        PRIVATE._r, PRIVATE._ALLOW_DETERMINISTIC_SCHEDULING = _chance, True
        if all(hasattr(PRIVATE.Task, part) for part in PARTS_OF_A_TASK):
            _run(main, None, 0)
    if seen != [TRIED, TRIED, *reversed(expected)]:
        raise OrderNotFixed(
            f"trio {trio.__version__} takes the order of tasks from no seed, so a simulation would differ each time. "
            "Install trio 0.35, or run without --simulate."
        )
