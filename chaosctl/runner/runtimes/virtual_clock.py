"""The clock and event queue of a discrete-event simulation on trio.

When all tasks are blocked, trio asks its clock how long to sleep. This clock then jumps to the earliest event and runs
it. Tasks that the event wakes run before the next event. If an event and a trio deadline fall on the same nanosecond,
the seed decides which comes first.

The clock also ends a run that would never finish:

- A deadlock: every task waits, and no event is left.
- A busy loop: the simulation takes step after step, but time stands still. A *step* is an event or a pass of trio's
  scheduler.
- A backlog: too many events are pending at once.
- A flood: time passes, but with too many events per second.

These limits are counts and not durations, so a run ends at the same event on every machine. An exception inside a clock
method would become a TrioInternalError, so the clock stores the failure and cancels the main task instead.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from heapq import heappop, heappush
from random import Random
from typing import Any

import trio
from trio.lowlevel import Abort, current_task, reschedule, wait_task_rescheduled

from chaosctl.runner.runtimes.fixed_order import run_queue
from chaosctl.support.errors import RunError
from chaosctl.support.units import NS_PER_S

NEVER_NS = 1 << 62
"""A time that no run reaches."""

MAX_STEPS_PER_INSTANT = 1_000_000
"""Events and scheduler passes allowed while time stands still. More indicate a busy loop."""

MAX_CLEANUP_STEPS = 10_000
"""Steps that cancelled tasks get to finish at the end of a run."""

RANK_STRIDE = 1 << 42
"""Simultaneous events sort by `rank * RANK_STRIDE + number`, where `number` counts the events scheduled so far.

No run has this many events, so that integer sorts like the pair (rank, number), but compares faster.
"""

MAX_PENDING_EVENTS = 100_000
"""More pending events mean that messages multiply without bound. They would take hundreds of megabytes."""


MAX_BURST_EVENTS = 100_000
"""Events allowed on top of the average rate, for the burst at the start of a run."""


class LimitReached(RunError):
    """The simulation was ended because of a deadlock, a busy loop or a flood of events."""


class VirtualClock(trio.abc.Clock):
    """A trio clock that runs events ordered by time, then by rank, then by when they were scheduled.

    The main task must run inside `scope` and set `is_over` when it finishes. After the run, `failure` holds the
    exception to raise, if any. `events_per_s` limits the average number of events per simulated second.
    """

    def __init__(self, random: Callable[[], Random], events_per_s: int = NS_PER_S) -> None:
        assert 0 < events_per_s <= NS_PER_S, "there is at most one event per nanosecond"
        self.now_ns = 0
        self.steps = 0
        """Events and scheduler passes since time last advanced."""
        self.failure: BaseException | None = None
        self.scope = trio.CancelScope()
        self.is_over = False
        self._max_steps = MAX_STEPS_PER_INSTANT
        self._random = random
        self._heap: list[tuple[int, int, Scheduled]] = []  # Time, order and event. Plain tuples compare fastest.
        self._event_count = 0
        self._ns_per_event = NS_PER_S // events_per_s

    # What the simulation calls.

    def call_at(self, time_ns: int, action: Callable[[], object], rank: int = 0) -> Scheduled:
        """Schedule a function, and return an event that can be cancelled. At equal times, a lower rank runs first."""
        event = Action(action)
        self.schedule(time_ns, event, rank)
        return event

    def schedule(self, time_ns: int, event: Scheduled, rank: int = 0) -> None:
        """Schedule an event. A time in the past means now."""
        self._event_count += 1
        order = rank * RANK_STRIDE + self._event_count
        heappush(self._heap, (time_ns if time_ns > self.now_ns else self.now_ns, order, event))  # `max` is slower.
        if len(self._heap) > MAX_PENDING_EVENTS:
            self._end_for_backlog()

    async def sleep_until(self, time_ns: int) -> None:
        """Sleep until `time_ns`. If that has passed, still wait for the events that are already due."""
        wakeup = Wakeup()
        self.schedule(time_ns, wakeup)
        await wait_task_rescheduled(wakeup.abort)

    def clear(self) -> None:
        """Discard all pending events at the end of the run."""
        self._heap.clear()
        self.steps = 0
        self._max_steps = MAX_CLEANUP_STEPS

    def end(self, failure: BaseException) -> None:
        """Cancel the main task. Only the first failure is kept."""
        if self.failure is None:
            self.failure = failure
        self.scope.cancel()

    def end_by_limit(self, reason: str) -> None:
        """End the run with LimitReached."""
        self.end(LimitReached(f"chaosctl ended the simulation: {reason}"))

    # What trio calls.

    def start_clock(self) -> None:
        self._runnable = run_queue()

    def current_time(self) -> float:
        """Return the time in seconds. trio calls this once per scheduler pass, so it also counts steps."""
        self.steps += 1
        if self.steps > self._max_steps:
            assert self.steps <= self._max_steps + MAX_CLEANUP_STEPS, "a busy task ignores cancellation"
            self.end_by_limit(
                f"{self._max_steps:,} steps at {self._time_text()}, but time does not pass: a task never waits"
            )
        return self.now_ns / NS_PER_S

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Advance the simulation, and return 0 so that trio never sleeps in real time."""
        try:
            reached_ns = self._run_events(deadline)
        except BaseException as failure:  # Not swallowed: run_simulated raises it outside of trio.
            self.end(failure)
            return 0
        if reached_ns == NEVER_NS and not self.is_over:  # At shutdown, trio waits for its own wakeup socket.
            assert not self.scope.cancel_called, "a task shields itself from the end of the run, and waits forever"
            self.end_by_limit(f"deadlock at {self._time_text()}: every task waits, but no event is left")
        return 0

    def _run_events(self, deadline: float) -> int:
        """Run events until a task is runnable or trio's next deadline is reached.

        Returns the time reached, or NEVER_NS if there is neither an event nor a deadline.
        """
        heap = self._heap
        deadline_ns = _deadline_ns(deadline)
        while not self._runnable and self.steps <= self._max_steps:  # `current_time` reports too many steps.
            self.steps += 1
            if not heap:
                return self._advance_to(deadline_ns)
            time_ns, _order, event = heap[0]
            if time_ns > deadline_ns or (time_ns == deadline_ns and self._deadline_wins_tie()):
                return self._advance_to(deadline_ns)

            heappop(heap)
            if event.is_cancelled:
                continue
            if time_ns != self.now_ns:
                self.now_ns = time_ns
                self.steps = 0
                allowed_events = MAX_BURST_EVENTS + time_ns // self._ns_per_event
                if self._event_count > allowed_events and not self.is_over:
                    self._end_for_flood()
            event.run()
        return self.now_ns

    def _deadline_wins_tie(self) -> bool:
        return bool(self._random().getrandbits(1))

    def _advance_to(self, deadline_ns: int) -> int:
        """Jump to trio's next deadline, if it has one in the future. Return the deadline in any case."""
        if self.now_ns < deadline_ns < NEVER_NS:
            self.now_ns = deadline_ns
            self.steps = 0
        return deadline_ns

    def _end_for_backlog(self) -> None:
        self.end_by_limit(
            f"{MAX_PENDING_EVENTS:,} events wait at {self._time_text()}: each message causes more messages"
        )

    def _end_for_flood(self) -> None:
        rate = NS_PER_S // self._ns_per_event
        self.end_by_limit(
            f"{self._event_count:,} events by {self._time_text()}, "
            f"more than {rate:,} per second: nodes never stop sending"
        )

    def _time_text(self) -> str:
        return f"{self.now_ns / NS_PER_S:.6f} s"


class Scheduled:
    """An event in the clock's queue. Subclasses implement `run`."""

    __slots__ = ("is_cancelled",)

    def __init__(self) -> None:
        self.is_cancelled = False

    def run(self) -> object:
        raise NotImplementedError

    def cancel(self) -> None:
        self.is_cancelled = True

    def abort(self, _raise_cancel: Any) -> Abort:
        """Cancel the event together with its waiting task. Pass this to `wait_task_rescheduled`."""
        self.is_cancelled = True
        return Abort.SUCCEEDED


class Action(Scheduled):
    """An event that calls a function."""

    __slots__ = ("run",)

    def __init__(self, function: Callable[[], object]) -> None:
        self.is_cancelled = False
        self.run = function  # type: ignore[method-assign]  # One call less per event than a method that calls it.


class Wakeup(Scheduled):
    """An event that wakes the task that created it."""

    __slots__ = ("_task",)

    def __init__(self) -> None:
        self.is_cancelled = False
        self._task = current_task()

    def run(self) -> None:
        reschedule(self._task)


def _deadline_ns(deadline: float) -> int:
    """Return the first nanosecond at which trio considers a deadline expired."""
    if deadline == math.inf:
        return NEVER_NS
    time_ns = round(deadline * NS_PER_S)
    # trio compares floats. If rounding left us just before the deadline, it would not expire, and time would be stuck.
    return time_ns if time_ns / NS_PER_S >= deadline else time_ns + 1
