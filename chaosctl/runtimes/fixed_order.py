"""Runs trio with a deterministic, seeded order of tasks.

trio has no public API for this (python-trio/trio#2675), only a private switch that pytest-trio uses for Hypothesis.
This module contains every use of trio's internals: the switch, the generator that shuffles tasks, the run queue and the
table of instruments. pyproject.toml limits trio to tested versions, and a self-test rejects an incompatible one.
"""

import signal
import threading
from collections.abc import Awaitable, Callable, Sized
from contextlib import suppress
from functools import cache
from random import Random
from typing import Any, TypeVar

import trio

from chaosctl.errors import RunError

T = TypeVar("T")

TRIO_RUN: Any = getattr(trio._core, "_run", None)


SELF_TEST_TASKS = 8
"""Eight tasks run in the expected order by accident once in 40,320 tries."""


class OrderNotFixed(RunError):
    """The installed version of trio does not support a seeded order of tasks."""


def run_in_fixed_order(main: Callable[[], Awaitable[T]], clock: trio.abc.Clock, seed: int) -> T:
    """Like `trio.run`, but `seed` decides the order of tasks that are runnable at the same time.

    Raises OrderNotFixed if the installed trio does not allow that.
    """
    _check_order()

    async def prepare_and_run() -> T:
        if threading.current_thread() is threading.main_thread():
            signal.set_wakeup_fd(-1)  # Signals would wake a task of trio and change the order. trio restores this.
        _simplify_instruments()
        return await main()

    return _run(prepare_and_run, clock, seed)


def run_queue() -> Sized:
    """Return a live view of the runnable tasks of the current `trio.run`."""
    queue: Sized = TRIO_RUN.GLOBAL_RUN_CONTEXT.runner.runq
    return queue


def _simplify_instruments() -> None:
    """Replace trio's table of instruments by a plain dict, which is faster. The loop checks it five times per pass."""
    runner = TRIO_RUN.GLOBAL_RUN_CONTEXT.runner
    runner.instruments = dict(runner.instruments)


def _run(main: Callable[[], Awaitable[T]], clock: trio.abc.Clock | None, seed: int) -> T:
    before, _thread_random.shuffle = _thread_random.shuffle, Random(seed).shuffle
    try:
        return trio.run(main, clock=clock)
    finally:
        _thread_random.shuffle = before


@cache
def _check_order() -> None:
    """Turn on deterministic scheduling, once per process, and verify that it works."""
    expected = list(range(SELF_TEST_TASKS))
    seen = []
    Random(1).shuffle(expected)

    async def record_turn(number: int) -> None:
        seen.append(number)

    async def main() -> None:
        _simplify_instruments()
        async with trio.open_nursery() as nursery:
            for number in range(SELF_TEST_TASKS):
                nursery.start_soon(record_turn, number)
            seen.append(len(run_queue()))  # No task has run yet, so this comes first.
            _thread_random.shuffle = Random(1).shuffle

    with suppress(AttributeError, BaseExceptionGroup):
        TRIO_RUN._r = _thread_random
        TRIO_RUN._ALLOW_DETERMINISTIC_SCHEDULING = True
        _run(main, None, 0)
    if seen != [SELF_TEST_TASKS, *reversed(expected)]:  # trio runs a shuffled batch from its end.
        raise OrderNotFixed(
            f"trio {trio.__version__} cannot order tasks by a seed, so a simulation would differ each time. "
            "Install trio 0.35, or use real processes."
        )


class _ThreadRandom(threading.local):
    """Replaces trio's global random generator, so that each thread can set its own `shuffle`.

    Otherwise a `trio.run` in another thread would consume a simulation's random numbers.
    """

    _default: Any = getattr(TRIO_RUN, "_r", None)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._default, name)


_thread_random = _ThreadRandom()
