"""Measures how long a busy machine keeps a run waiting, so that the system under test is not blamed for it.

`DelayMonitor` has two sources. The runner's timers tell it how late they fire. And Linux counts, in `schedstat`, how
long each thread has run and how long it has waited for a CPU, so the nodes need not help. On other systems only the
timers are measured.

We sample these counters at short intervals, called *windows*. A thread has a *backlog* if it runs or waits for a CPU
nearly all the time, because it then does not catch up with its work.

The run itself may be what keeps the machine busy. It is *saturated* if its own processes use most of the CPU, and
either a thread has a backlog or many threads queue for each core. Each wait may then be short, while the queues grow
without a limit.

Two clocks meet here. The kernel's counters, which are `CpuTime` and `cpu_wait_ns`, are in *real time*. What
`DelayMonitor` is told and what it reports is in *run time*, which passes `slowdown` times slower (see `cpu_probe.py`).
With a slowdown of 4, a window of 50 ms takes 200 ms of real time, and a real wait of 40 ms is a delay of 10 ms.
"""

import os
import sys
from collections import Counter, deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from chaosctl.node.messages import RUNNER
from chaosctl.support.cpu_times import CpuTime, cpu_times
from chaosctl.support.machine import core_count
from chaosctl.support.units import NS_PER_MS, NS_PER_S

EPOLL_ROUNDING_NS = NS_PER_MS
"""epoll waits for whole milliseconds: timers are late by up to one on any machine."""

WINDOW_S = 0.05
"""Time over which waits are added up. Several short waits delay an answer as much as a long one."""

BUSY_SHARE = 0.9
"""A thread that runs or waits for a CPU for this share of the time does not catch up with its work."""

MAX_LOAD = 2.3
"""How many threads may want each core, on average. With more, every message waits for several other threads.

For comparison, five nodes on two cores reach a load of 2.
"""

OWN_SHARE = 0.75
"""If the run itself uses this share of the CPU, other programs are not to blame for its waits."""

SATURATION_WINDOWS = 8
"""Saturation must last for this many windows. An election, or a node that catches up, may use all CPUs for a moment."""

MIN_STARVED_SHARE = 0.25
"""A busy thread that waits for less than this share of the time is slow by itself, and not for lack of a CPU."""


class CpuStall(NamedTuple):
    """A time in which a process could run but had no CPU."""

    start_ns: int
    length_ns: int


class Saturation(NamedTuple):
    """A time in which the run's own processes needed more CPU than there was."""

    stall: CpuStall
    load: float
    """How many threads wanted each core, on average. It estimates how much slower the run must be."""


class _CpuWindow(NamedTuple):
    """The CPU time of all processes between two samples. `start_ns` is in run time, and the rest in real time."""

    start_ns: int
    by_thread: dict[str, CpuTime]
    runner_ran_ns: int


class MachineDelay(NamedTuple):
    """Summary of the machine's delays during a part of a run."""

    process: str = ""
    """The node, or "runner", that had the longest delay."""
    longest_ns: int = 0
    mean_ns: int = 0
    """Mean lateness of the runner's timers."""
    stalls: tuple[CpuStall, ...] = ()
    """The longest stall in each window of `WINDOW_S`."""
    saturations: tuple[Saturation, ...] = ()
    is_own_load: bool = False
    """Whether the run's own processes had the CPU during the longest delay, and not other programs."""


class DelayMonitor:
    """Collects the delays of the runner and the nodes."""

    def __init__(self, slowdown: float, now_ns: Callable[[], int]) -> None:
        self.pids_by_name: Callable[[], Mapping[str, int]] = dict
        """Returns the processes to sample."""
        self.sees_backlogs = True
        """Whether to look for backlogs and saturation.

        It is False in a run of real programs. There we sample only their adapters, and an adapter that starts slowly
        would be mistaken for a backlog.
        """
        self._now_ns = now_ns
        self._slowdown = slowdown
        self._rounding_ns = EPOLL_ROUNDING_NS / slowdown
        self._core_count = core_count()
        self._last_sample_ns = now_ns()
        self._last_sample_by_thread: dict[str, CpuTime] = {}
        self._idle_ns_by_core: dict[str, int] = {}

        # Since the last `take`.
        self._backlog_ns_by_thread: dict[str, int] = {}
        self._windows: deque[_CpuWindow] = deque(maxlen=SATURATION_WINDOWS)
        self._saturations: list[Saturation] = []
        self._longest_stall_by_window: dict[int, CpuStall] = {}
        self._longest_ns_by_process: dict[str, int] = {}
        self._longest_sampled_ns = 0
        self._is_own_load = False
        self._total_lateness_ns = 0.0
        self._timer_count = 0

    def take(self) -> MachineDelay:
        """Return the delays since the last call, and reset them."""
        self.sample()  # Otherwise the next window would include waits from before this call.
        process, longest_ns = max(self._longest_ns_by_process.items(), key=lambda item: item[1], default=("", 0))
        mean_ns = round(self._total_lateness_ns / max(1, self._timer_count))
        delay = MachineDelay(
            process, longest_ns, mean_ns, self.peek_stalls(), tuple(self._saturations), self._is_own_load
        )

        self._backlog_ns_by_thread.clear()
        self._windows.clear()
        self._saturations.clear()
        self._longest_stall_by_window.clear()
        self._longest_ns_by_process.clear()
        self._longest_sampled_ns = 0
        self._is_own_load = False
        self._total_lateness_ns = 0.0
        self._timer_count = 0
        return delay

    def peek_stalls(self) -> tuple[CpuStall, ...]:
        """Return `MachineDelay.stalls` so far, without a reset."""
        return tuple(self._longest_stall_by_window.values())

    def is_saturated(self) -> bool:
        """Return whether the run has been saturated since the last `take`."""
        return bool(self._saturations)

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
                self._longest_stall_by_window[window] = CpuStall(now_ns - delay_ns, delay_ns)

    def sample(self) -> None:
        """Record how long each thread has run and waited since the last sample."""
        start_ns = self._last_sample_ns
        self._last_sample_ns = self._now_ns()
        real_ns = (self._last_sample_ns - start_ns) * self._slowdown
        by_thread = {}
        runner_ran_ns = 0
        for name, pid in self.pids_by_name().items():
            for thread, now in cpu_times(pid).items():
                before = self._last_sample_by_thread.get(thread, now)  # A new thread counts from this sample on.
                self._last_sample_by_thread[thread] = now
                used = CpuTime(now.ran_ns - before.ran_ns, now.waited_ns - before.waited_ns)
                self._record_wait(name, thread, used, real_ns)
                by_thread[thread] = used
                if name == RUNNER:
                    runner_ran_ns += used.ran_ns

        if self.sees_backlogs:
            self._attribute_longest_delay(sum(used.ran_ns for used in by_thread.values()), real_ns)
        self._windows.append(_CpuWindow(start_ns, by_thread, runner_ran_ns))
        if self.sees_backlogs and len(self._windows) == SATURATION_WINDOWS:
            self._record_saturation()

    def _record_wait(self, process: str, thread: str, used: CpuTime, real_ns: float) -> None:
        """Record a thread's wait in one window. `real_ns` is the length of that window in real time.

        The waits add up for as long as the thread has a backlog for lack of a CPU. If it waits for 20 ms in each of
        three such windows, we record delays of 20, 40 and 60 ms.
        """
        delay_ns = round(used.waited_ns / self._slowdown)
        backlog_ns = self._backlog_ns_by_thread.pop(thread, 0)
        never_rested = used.ran_ns + used.waited_ns > BUSY_SHARE * real_ns
        if self.sees_backlogs and never_rested and used.waited_ns > MIN_STARVED_SHARE * real_ns:
            delay_ns += backlog_ns
            self._backlog_ns_by_thread[thread] = delay_ns
        self.record_delay(process, delay_ns)

    def _attribute_longest_delay(self, ran_ns: int, real_ns: float) -> None:
        """If the longest delay so far has ended in this window, note whether the run's own work explains it.

        Nodes that wake together wait for each other, even if the cores are idle for the rest of the window. So we
        compare our CPU time with that of all programs. It must also cover the delay, unlike that of a blocked runner.
        """
        before, self._idle_ns_by_core = self._idle_ns_by_core, idle_ns_by_core()
        longest_ns = max(self._longest_ns_by_process.values(), default=0)
        if longest_ns <= self._longest_sampled_ns:
            return
        self._longest_sampled_ns = longest_ns

        busy_ns = real_ns * self._core_count  # A container's quota may be less than the cores that it can run on.
        if cores := before.keys() & self._idle_ns_by_core.keys():
            idle_ns = sum(self._idle_ns_by_core[core] - before[core] for core in cores)
            busy_ns = min(busy_ns, real_ns * len(cores) - idle_ns)
        waited_ns = min(real_ns, longest_ns * self._slowdown)
        self._is_own_load = ran_ns > OWN_SHARE * max(busy_ns, waited_ns)

    def _record_saturation(self) -> None:
        """Record a `Saturation` if the run was saturated during the last `SATURATION_WINDOWS` windows.

        The load is the run's own if its processes used most of all cores. It is also the run's own if the runner used
        most of one core, because its thread cannot use more.
        """
        start_ns = self._windows[0].start_ns
        length_ns = self._last_sample_ns - start_ns
        one_core_ns = length_ns * self._slowdown  # The real CPU time that one core had to offer.
        all_cores_ns = one_core_ns * self._core_count
        ran_ns = 0
        wanted_ns: Counter[str] = Counter()  # For how long each thread had work.
        for window in self._windows:
            for thread, used in window.by_thread.items():
                ran_ns += used.ran_ns
                wanted_ns[thread] += used.ran_ns + used.waited_ns
        runner_ran_ns = sum(window.runner_ran_ns for window in self._windows)

        has_backlog = max(wanted_ns.values(), default=0) > BUSY_SHARE * one_core_ns
        is_own_load = ran_ns > OWN_SHARE * all_cores_ns or runner_ran_ns > OWN_SHARE * one_core_ns
        load = wanted_ns.total() / all_cores_ns
        if is_own_load and (has_backlog or load > MAX_LOAD):
            self._saturations.append(Saturation(CpuStall(start_ns, length_ns), load))
            self._windows.clear()


def cpu_wait_ns(pid: int) -> int:
    """Return the longest time that other processes kept one of this process's threads from a CPU.

    A thread also waits for its siblings, which is no delay by the machine. Without `schedstat`, the result is 0.
    """
    times = cpu_times(pid).values()
    longest_runnable_ns = max((time.ran_ns + time.waited_ns for time in times), default=0)
    return max(0, longest_runnable_ns - sum(time.ran_ns for time in times))


def idle_ns_by_core() -> dict[str, int]:
    """Return for how long each core that we may use has been idle, in steps of about 10 ms. Only Linux tells that."""
    idle_ns: dict[str, int] = {}
    if sys.platform == "linux":
        cores = {f"cpu{number}" for number in os.sched_getaffinity(0)}
        tick_ns = NS_PER_S // os.sysconf("SC_CLK_TCK")
        with suppress(OSError, ValueError), open("/proc/stat", encoding="ascii") as file:
            for line in file:
                name, _, ticks = line.partition(" ")
                if name in cores:
                    _user, _nice, _system, idle, iowait, *_ = ticks.split()
                    idle_ns[name] = (int(idle) + int(iowait)) * tick_ns
    return idle_ns
