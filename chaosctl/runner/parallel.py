"""Simulates several plans at once, one on each core, as `chaosctl run --simulate FOLDER` does.

The workers are forks of this process, so they start at once and inherit the plans. The pool of the searches would load
every file again, and it kills its workers at Ctrl-C, whereas these must still write what they have recorded.
"""

import multiprocessing
import os
import signal
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import BrokenExecutor, Future, ProcessPoolExecutor, wait
from contextlib import contextmanager, suppress
from functools import partial
from multiprocessing.synchronize import Event
from pathlib import Path

from msgspec.structs import replace

from chaosctl.runner.plan import Plan
from chaosctl.runner.result import SavedRun
from chaosctl.runner.run import run_in_simulation
from chaosctl.support import progress
from chaosctl.support.errors import ExitCode, RunError
from chaosctl.support.machine import core_count
from chaosctl.support.process_tree import die_with_parent

POLL_S = 0.1

# What a worker has inherited.
_plans: Sequence[Plan]
_stop: Event


@contextmanager
def parallel_simulations(plans: Sequence[Plan], results: Path) -> Iterator[list[Callable[[], SavedRun]]]:
    """Start the simulations in their order, and yield for each a function that waits for it, or raises its error.

    Ctrl-C or the end of the block interrupts the simulations that are under way, and starts no further one.
    """
    context = multiprocessing.get_context("fork")
    stop = context.Event()
    other_children = set(multiprocessing.active_children())
    futures: list[Future[SavedRun]] = []

    def interrupt_workers() -> None:
        stop.set()
        # A worker ignores the signal until its simulation has begun, so we repeat it.
        while wait(futures, POLL_S).not_done:
            for worker in set(multiprocessing.active_children()) - other_children:
                assert worker.pid is not None, "an active child has started"
                with suppress(ProcessLookupError):
                    os.kill(worker.pid, signal.SIGINT)

    def wait_for(future: Future[SavedRun]) -> SavedRun:
        try:
            return _result_of(future)
        except KeyboardInterrupt:
            interrupt_workers()
            if future.exception():
                raise
            return replace(future.result(), exit_code=ExitCode.INTERRUPTED, interrupted=True)

    worker_count = min(len(plans), core_count())
    with ProcessPoolExecutor(worker_count, context, initializer=_start_worker, initargs=(plans, stop)) as executor:
        try:
            futures.extend(executor.submit(_simulate, number, results) for number in range(len(plans)))
            yield [partial(wait_for, future) for future in futures]
        finally:
            interrupt_workers()


def _result_of(future: Future[SavedRun]) -> SavedRun:
    with progress.step("Simulating"):
        while wait([future], POLL_S).not_done:
            progress.advance(lambda: "several experiments at once")
    try:
        return future.result()
    except BrokenExecutor as error:
        raise RunError("a simulation worker was killed. Run fewer experiments at once, to save memory.") from error


def _start_worker(plans: Sequence[Plan], stop: Event) -> None:
    global _plans, _stop
    _plans, _stop = plans, stop
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # A simulation handles both signals while it runs.
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    die_with_parent()


def _simulate(number: int, results: Path) -> SavedRun:
    if _stop.is_set():
        raise KeyboardInterrupt
    return run_in_simulation(_plans[number], results).without_rows()
