"""Measures how long a busy machine keeps a run waiting, so that the system under test is not blamed for it.

`DelayMonitor` has two sources. The runner's timers tell it how late they fire. And Linux counts, in `schedstat`, how
long each thread has waited for a CPU, so the nodes need not help. On other systems only the timers are measured.

All times are on the clock of the experiment, which passes `slowdown` times slower than real time (see `cpu_probe.py`).
"""

import os
from collections.abc import Callable, Mapping
from typing import NamedTuple

import trio

from chaosctl.support.units import NS_PER_MS, NS_PER_S

EPOLL_ROUNDING_NS = NS_PER_MS
"""epoll waits for whole milliseconds: timers are late by up to one on any machine."""

WINDOW_S = 0.05
"""Time over which waits are added up. Several short waits delay an answer as much as a long one."""

MAX_WATCHED_THREADS = 4
"""Per process. To read the counters of hundreds of threads would itself delay the run."""

MAX_SCHEDSTAT_BYTES = 128


class Stall(NamedTuple):
    """A time in which a process could run but had no CPU."""

    start_ns: int
    length_ns: int


class MachineDelay(NamedTuple):
    """Summary of the machine's delays during a part of a run."""

    process: str = ""
    """The node, or "runner", that had the longest delay."""
    longest_ns: int = 0
    mean_ns: int = 0
    """Mean lateness of the runner's timers."""
    stalls: tuple[Stall, ...] = ()
    """The longest stall in each window of `WINDOW_S`."""


class DelayMonitor:
    """Collects the delays of the runner and the nodes."""

    def __init__(self, slowdown: float, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self._slowdown = slowdown
        self._rounding_ns = EPOLL_ROUNDING_NS / slowdown
        self._last_sample_by_thread: dict[str, int] = {}

        # Since the last `take`.
        self._longest_stall_by_window: dict[int, Stall] = {}
        self._longest_ns_by_process: dict[str, int] = {}
        self._total_lateness_ns = 0.0
        self._timer_count = 0

    def take(self) -> MachineDelay:
        """Return the delays since the last call, and reset them."""
        process, longest_ns = max(self._longest_ns_by_process.items(), key=lambda item: item[1], default=("", 0))
        mean_ns = round(self._total_lateness_ns / max(1, self._timer_count))
        delay = MachineDelay(process, longest_ns, mean_ns, stalls=self.peek_stalls())

        self._longest_stall_by_window.clear()
        self._longest_ns_by_process.clear()
        self._total_lateness_ns = 0.0
        self._timer_count = 0
        return delay

    def peek_stalls(self) -> tuple[Stall, ...]:
        """Return `MachineDelay.stalls` so far, without a reset."""
        return tuple(self._longest_stall_by_window.values())

    def record_timer(self, late_ns: int) -> None:
        """Add a timer's lateness to the mean, without the part that epoll's rounding explains."""
        self._timer_count += 1
        if late_ns > self._rounding_ns:
            self._total_lateness_ns += late_ns - self._rounding_ns

    def record_delay(self, process: str, delay_ns: int) -> None:
        """Record a delay that has just ended."""
        if delay_ns > self._longest_ns_by_process.get(process, 0):
            self._longest_ns_by_process[process] = delay_ns
        # Rounding alone makes timers late on an idle machine, so only a clearly longer delay counts as a stall.
        if delay_ns > 2 * self._rounding_ns:
            now_ns = self._now_ns()
            window = int(now_ns / NS_PER_S / WINDOW_S)
            longest = self._longest_stall_by_window.get(window)
            if longest is None or delay_ns > longest.length_ns:
                self._longest_stall_by_window[window] = Stall(now_ns - delay_ns, delay_ns)

    async def watch(self, pids_by_name: Callable[[], Mapping[str, int]]) -> None:
        """Sample the CPU waits of these processes once per window, until cancelled."""
        while True:
            await trio.sleep(WINDOW_S * self._slowdown)
            for name, pid in pids_by_name().items():
                self._sample(name, pid)

    def _sample(self, name: str, pid: int) -> None:
        """Record how long each thread of a process has waited for a CPU since the last sample."""
        for thread, waited_ns in _wait_ns_by_thread(pid).items():
            before_ns = self._last_sample_by_thread.get(thread, waited_ns)
            self._last_sample_by_thread[thread] = waited_ns
            self.record_delay(name, round((waited_ns - before_ns) / self._slowdown))


def cpu_wait_ns(pid: int) -> int:
    """Return the longest total CPU wait among a process's threads, or 0 without `schedstat`."""
    return max(_wait_ns_by_thread(pid).values(), default=0)


def _wait_ns_by_thread(pid: int) -> dict[str, int]:
    """Return how long each thread of a process has waited for a CPU since it started, in real time."""
    threads_folder = f"/proc/{pid}/task"
    waits = {}
    try:
        for thread in os.listdir(threads_folder)[:MAX_WATCHED_THREADS]:
            with open(f"{threads_folder}/{thread}/schedstat", "rb", buffering=0) as file:
                # The fields are: time on a CPU, time spent waiting for one, and the number of turns.
                waits[thread] = int(file.read(MAX_SCHEDSTAT_BYTES).split()[1])
    except (OSError, IndexError, ValueError):
        pass  # The process has exited, or this kernel has no `schedstat`.
    return waits
