"""Timers for runs on real processes: a heap of actions, and one task that sleeps until the earliest is due.

Run time passes `slowdown` times slower than real time, so that a busy machine can meet its deadlines. epoll rounds
timeouts up to whole milliseconds, so even on an idle machine an action runs up to 1 ms late.
"""

from __future__ import annotations

import heapq
import itertools
import math
import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import trio

from chaosctl.node.host import run_time_ns
from chaosctl.node.messages import RUNNER
from chaosctl.runner.runtimes.machine_lag import DelayMonitor
from chaosctl.support.units import NS_PER_MS, NS_PER_S

MIN_IDLE_WAKE_NS = 10 * NS_PER_MS
"""Actions that are already cancelled wake us at most once in this time."""


class Timers:
    """The clock of a run and its scheduled actions. Time 0 is `origin_ns` on CLOCK_MONOTONIC."""

    def __init__(self, slowdown: float = 1.0) -> None:
        self.origin_ns = time.monotonic_ns()
        self._slowdown = slowdown
        self.now_ns = partial(run_time_ns, self.origin_ns, slowdown)  # A method would add a call to every message.
        self.delays = DelayMonitor(slowdown, self.now_ns)
        self._heap: list[_HeapEntry] = []
        self._sequence_numbers = itertools.count()
        # Set while `run` sleeps. `call_at` moves its deadline to wake `run` earlier.
        self._sleep_scope: trio.CancelScope | None = None

    def call_at(self, time_ns: int, action: Callable[[], object]) -> ScheduledAction:
        """Schedule an action for `run` to call. Simultaneous actions run in the order of the calls."""
        scheduled = ScheduledAction(action)
        heapq.heappush(self._heap, _HeapEntry(time_ns, next(self._sequence_numbers), scheduled))
        is_earliest = self._heap[0].scheduled is scheduled
        if is_earliest and self._sleep_scope is not None:
            self._sleep_scope.deadline = self._next_deadline()
        return scheduled

    async def sleep_until(self, time_ns: int) -> None:
        """Sleep until `time_ns`, and let earlier actions go first. This is a checkpoint even if the time has passed."""
        while True:
            await trio.sleep(max(0, time_ns - self.now_ns()) / NS_PER_S * self._slowdown)
            if self.now_ns() >= time_ns:  # trio may wake us a bit early.
                break
        # After a stall, the task of `run` wakes together with us, and may have actions that were due before `time_ns`.
        # We yield to it, or the workload could end before its last fault starts. We yield at most twice, because `run`
        # never catches up if the workload's rate is too high.
        for _ in range(2):
            if self._heap and self._heap[0].due_ns < time_ns:
                await trio.lowlevel.checkpoint()

    async def run(self) -> None:
        """Call the actions as they become due, until cancelled."""
        while True:
            with trio.CancelScope(deadline=self._next_deadline()) as self._sleep_scope:
                await trio.sleep_forever()
            self._sleep_scope = None
            self._run_due()
            self._drop_cancelled()

    def _drop_cancelled(self) -> None:
        """Drop cancelled actions that are due soon, so that we do not wake for the timeout of each answered request.

        Cancelled actions that are due later stay on the heap, because waking now and then shows whether our process
        stalls.
        """
        until_ns = self.now_ns() + MIN_IDLE_WAKE_NS
        while self._heap and self._heap[0].scheduled.action is None and self._heap[0].due_ns < until_ns:
            heapq.heappop(self._heap)

    def _run_due(self) -> None:
        """Call the actions that are due now. Those that become due meanwhile wait, so that I/O is not starved."""
        now_ns = self.now_ns()
        if self._heap:
            # We meant to wake when the earliest action was due. Any time since then is a delay of our own process.
            self.delays.record_delay(RUNNER, now_ns - self._heap[0].due_ns)

        # An action may schedule another one that is already due. The bound keeps such a chain from running for ever.
        for _ in range(len(self._heap)):
            if not self._heap or self._heap[0].due_ns > now_ns:
                return
            entry = heapq.heappop(self._heap)
            if entry.scheduled.action is not None:
                self.delays.record_timer(now_ns - entry.due_ns)
                entry.scheduled.action()

    def _next_deadline(self) -> float:
        if not self._heap:
            return math.inf
        remaining_ns = self._heap[0].due_ns - self.now_ns()
        return trio.current_time() + remaining_ns / NS_PER_S * self._slowdown


class ScheduledAction:
    """Implements `runtime.TimerHandle`. A cancelled action stays on the heap until it is nearly due."""

    __slots__ = ("action",)

    def __init__(self, action: Callable[[], object]) -> None:
        self.action: Callable[[], object] | None = action

    def cancel(self) -> None:
        self.action = None


class _HeapEntry(NamedTuple):
    """Sorts by time, and then by the order of the calls."""

    due_ns: int
    number: int
    scheduled: ScheduledAction
