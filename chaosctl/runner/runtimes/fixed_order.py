"""Runs trio with a deterministic, seeded order of tasks.

When several tasks are runnable, trio picks their order at random. A simulation must repeat exactly, so its seed has to
decide. trio has no public API for this (python-trio/trio#2675), only a private switch that pytest-trio uses for
Hypothesis. With that switch on, trio sorts each batch of runnable tasks and then calls `shuffle`, which we supply.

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

from chaosctl.support.errors import RunError

T = TypeVar("T")

TRIO_RUN: Any = getattr(trio._core, "_run", None)
"""trio's private module with the scheduler. If a version lacks it, the self-test says so."""


SELF_TEST_SEED = 1
SELF_TEST_TASKS = 8
"""Eight tasks run in the expected order by accident once in 40,320 tries."""


class OrderNotFixed(RunError):
    """The installed version of trio does not support a seeded order of tasks."""


def run_in_fixed_order(main: Callable[[], Awaitable[T]], clock: trio.abc.Clock, seed: int) -> T:
    """Like `trio.run`, but `seed` decides the order of tasks that are runnable at the same time.

    Raises OrderNotFixed if the installed trio does not allow that.
    """
    _enable_fixed_order()

    async def prepare_and_run() -> T:
        if threading.current_thread() is threading.main_thread():
            signal.set_wakeup_fd(-1)  # Signals would wake a task of trio and change the order. trio restores this.
        _simplify_instruments()
        return await main()

    return _run_with_seed(prepare_and_run, clock, seed)


def run_queue() -> Sized:
    """Return a live view of the runnable tasks of the current `trio.run`."""
    queue: Sized = TRIO_RUN.GLOBAL_RUN_CONTEXT.runner.runq
    return queue


def _simplify_instruments() -> None:
    """Replace trio's table of instruments by a plain dict, which is faster. The loop checks it five times per pass."""
    runner = TRIO_RUN.GLOBAL_RUN_CONTEXT.runner
    runner.instruments = dict(runner.instruments)


def _run_with_seed(main: Callable[[], Awaitable[T]], clock: trio.abc.Clock | None, seed: int) -> T:
    previous_shuffle = _thread_random.shuffle
    shuffle = Random(seed).shuffle
    _thread_random.shuffle = lambda batch: len(batch) > 1 and shuffle(batch)  # Most batches have one task.
    try:
        return trio.run(main, clock=clock)
    finally:
        _thread_random.shuffle = previous_shuffle


@cache
def _enable_fixed_order() -> None:
    """Turn on deterministic scheduling, once per process, and verify that it works.

    The self-test starts eight tasks at once. They must run in the order that we get by shuffling eight numbers with the
    same seed. It also uses the other internals, so a version of trio that has changed one of them fails here.
    """
    expected_order = list(range(SELF_TEST_TASKS))
    Random(SELF_TEST_SEED).shuffle(expected_order)
    expected_order.reverse()  # trio runs a shuffled batch from its end.
    actual_order = []
    queue_length = 0

    async def record_turn(number: int) -> None:
        actual_order.append(number)

    async def main() -> None:
        nonlocal queue_length
        _simplify_instruments()
        async with trio.open_nursery() as nursery:
            for number in range(SELF_TEST_TASKS):
                nursery.start_soon(record_turn, number)
            queue_length = len(run_queue())
            # Seed only now, so that the batch of these tasks is the first that this generator shuffles.
            _thread_random.shuffle = Random(SELF_TEST_SEED).shuffle

    with suppress(AttributeError, BaseExceptionGroup):  # If an internal is missing, the comparison below fails.
        TRIO_RUN._r = _thread_random
        TRIO_RUN._ALLOW_DETERMINISTIC_SCHEDULING = True
        _run_with_seed(main, clock=None, seed=0)
    if queue_length != SELF_TEST_TASKS or actual_order != expected_order:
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
