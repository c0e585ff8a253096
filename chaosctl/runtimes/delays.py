"""Measures scheduling delays on the machine, so that they are not blamed on the system under test.

Before a run, `choose_slowdown` probes the CPU and decides how much slower than real time the run must be. During the
run, `DelayMonitor` records how late the runner's timers fire and how long nodes wait for a CPU. The waits come from
Linux's `schedstat` and need no help from the node. On other systems only the timers are measured.

A *stall* is a time in which a process could run but has no CPU. With a *slowdown* of 4, one second of *run time* takes
four real seconds, so a stall of 20 ms costs the system under test only 5 ms.
"""

import math
import os
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

import trio

from chaosctl.units import NS_PER_MS, NS_PER_S

# Choosing a slowdown.

MIN_PROBE_S = 0.12
MAX_PROBE_S = 1.0

PROBE_STALL_FACTOR = 3
"""Stalls come in bursts, so the probe runs for this many times the length of its longest stall."""

MIN_CPU_SHARE = 0.01
"""CPU time is counted in ticks, so a short probe on a busy machine may measure zero."""

SAFETY_FACTOR = 1.5
"""Safety factor on measured delays. Unlike the probe, a run has several processes that wait for each other."""

MAX_AUTO_SLOWDOWN = 20
"""Largest slowdown that chaosctl chooses for up to `MANY_NODES` nodes. Beyond it, a 5 s run takes minutes."""

MANY_NODES = 20
"""Above this number, the nodes themselves overload the machine, and the run is slowed down for them."""

ROUND_TRIP_CPU_S = 200e-6
"""CPU time of the runner and two nodes for a request and its reply (measured: 70 to 140 us per message)."""

TIMEOUTS_PER_ELECTION = 5
"""In a contested election, every node may contact every other within this many of the shortest timeouts."""

MAX_MANY_NODES_SLOWDOWN = 100
"""Largest slowdown that chaosctl chooses at all. A hundred nodes on a busy machine need it to elect a leader."""

MAX_SLOWDOWN = 1000
"""The largest factor that a user can set."""


# Watching a run.

ROUNDING_NS = NS_PER_MS
"""epoll waits for whole milliseconds: timers are late by up to one on any machine."""

MAX_LATENESS_RATIO = 1.5
"""Delay that the machine may add to a message, as a multiple of the link latency, before metrics change.

Measured on 2 cores with 1 ms latency: an idle machine added 0.5 to 1.4 ms. At a load average of 12 it added 1.4 to 2.7
ms, and two-phase commit lost 10 to 40 % of its availability. A slowdown of 4 restored both.
"""

WINDOW_S = 0.05
"""Run time over which waits are added up. Several short waits delay an answer as much as a long one."""

THREADS_PATH = "/proc/{}/task"

MAX_WATCHED_THREADS = 4
"""Per process. To read the counters of hundreds of threads would itself delay the run."""


class Stall(NamedTuple):
    """A time in which a process could run but had no CPU."""

    start_ns: int
    length_ns: int


class MachineDelay(NamedTuple):
    """Summary of the machine's delays during a part of a run, in nanoseconds of run time."""

    process: str = ""
    """The node, or "runner", that had the longest delay."""
    longest_ns: int = 0
    mean_ns: int = 0
    """Mean lateness of the runner's timers."""
    stalls: tuple[Stall, ...] = ()
    """The longest stall in each window of `WINDOW_S`."""


class StallSummary(NamedTuple):
    """What `measure_stalls` saw."""

    longest_s: float
    """Longest time without a CPU."""
    mean_s: float
    """Expected wait of work that arrives at a random moment."""
    cpu_share: float = 1.0
    """Share of one CPU that the probe got."""


def choose_slowdown(shortest_timeout: float, latency: float, nodes: int) -> float:
    """Probe the machine and return the slowdown at which its delays do not change a run. Times are in seconds.

    The result is the larger of two needs: stalls must look short, and a large cluster needs time for an election.
    """
    stalls = measure_stalls()
    for_stalls = _slowdown_for_stalls(stalls, shortest_timeout, latency)
    if nodes <= MANY_NODES:
        return for_stalls
    return max(for_stalls, _slowdown_for_election(stalls.cpu_share, shortest_timeout, nodes))


def _slowdown_for_stalls(stalls: StallSummary, shortest_timeout: float, latency: float) -> float:
    """Return the slowdown at which the longest stall fits into the shortest timeout, and the mean into the latency.

    A stall of 100 ms and a timeout of 50 ms need a slowdown of 3, with the safety factor. The latency is the weaker
    demand: if not even `MAX_AUTO_SLOWDOWN` would meet it, we ignore it instead of running that slowly in vain.
    """
    for_timeouts = slowdown_for(stalls.longest_s, shortest_timeout)
    for_latency = slowdown_for(stalls.mean_s, latency)
    needed = for_timeouts if for_latency > MAX_AUTO_SLOWDOWN else max(for_timeouts, for_latency)
    return min(MAX_AUTO_SLOWDOWN, needed)


def _slowdown_for_election(cpu_share: float, shortest_timeout: float, nodes: int) -> float:
    """Return the slowdown at which the CPUs can carry an election in which every node contacts every other."""
    available_cpus = (os.cpu_count() or 1) * cpu_share
    election_s = nodes**2 * ROUND_TRIP_CPU_S / available_cpus
    needed = slowdown_for(election_s, TIMEOUTS_PER_ELECTION * shortest_timeout)
    return min(MAX_MANY_NODES_SLOWDOWN, needed)


def slowdown_for(delay: float, limit: float) -> float:
    """Return the smallest whole slowdown at which `delay` (real time) fits into `limit` (run time), with a margin."""
    return float(min(MAX_SLOWDOWN, max(1, math.ceil(SAFETY_FACTOR * delay / limit))))


def measure_stalls() -> StallSummary:
    """Read the clock in a busy loop. Gaps between readings are times in which this process had no CPU."""
    start_s = time.monotonic()
    last_reading_s = start_s
    cpu_before_s = time.process_time()
    longest_s = 0.0
    sum_of_squares = 0.0
    while last_reading_s - start_s < _probe_duration_s(longest_s):
        now = time.monotonic()
        gap_s = now - last_reading_s
        longest_s = max(longest_s, gap_s)
        sum_of_squares += gap_s**2
        last_reading_s = now

    elapsed_s = last_reading_s - start_s
    # Work arrives during a gap of length t with probability t / elapsed, and then waits t / 2 on average.
    mean_s = sum_of_squares / 2 / elapsed_s
    cpu_share = (time.process_time() - cpu_before_s) / elapsed_s
    return StallSummary(longest_s, mean_s, max(cpu_share, MIN_CPU_SHARE))


def _probe_duration_s(longest_stall_s: float) -> float:
    """Return how long to measure: briefly on an idle machine, and longer once a long stall was seen."""
    return min(MAX_PROBE_S, max(MIN_PROBE_S, PROBE_STALL_FACTOR * longest_stall_s))


class DelayMonitor:
    """Collects the delays of the runner and the nodes, in nanoseconds of run time."""

    def __init__(self, slowdown: float, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self._longest_by_window: dict[int, Stall] = {}
        self.longest_ns: dict[str, int] = {}  # By process: its longest delay since the last `take`.
        self._slowdown = slowdown
        self._waited_ns: dict[str, int] = {}  # By thread: its total wait at the last sample.
        self._rounding_ns = ROUNDING_NS / slowdown
        self._total_lateness_ns = 0.0
        self._timer_count = 0

    def take(self) -> MachineDelay:
        """Return the delays since the last call, and reset them."""
        process, longest_ns = max(self.longest_ns.items(), key=lambda item: item[1], default=("", 0))
        mean_ns = round(self._total_lateness_ns / max(1, self._timer_count))
        delay = MachineDelay(process, longest_ns, mean_ns, stalls=self.peek_stalls())

        self._longest_by_window.clear()
        self.longest_ns.clear()
        self._total_lateness_ns = 0.0
        self._timer_count = 0
        return delay

    def peek_stalls(self) -> tuple[Stall, ...]:
        """Return `MachineDelay.stalls` so far, without a reset."""
        return tuple(self._longest_by_window.values())

    def record_timer(self, late_ns: int) -> None:
        """Add a timer's lateness to the mean, without the part that epoll's rounding explains."""
        self._timer_count += 1
        if late_ns > self._rounding_ns:
            self._total_lateness_ns += late_ns - self._rounding_ns

    def record_delay(self, process: str, delay_ns: int) -> None:
        """Record a delay that has just ended."""
        if delay_ns > self.longest_ns.get(process, 0):
            self.longest_ns[process] = delay_ns
        # Rounding alone makes timers late on an idle machine, so only a clearly longer delay counts as a stall.
        if delay_ns > 2 * self._rounding_ns:
            now_ns = self._now_ns()
            window = int(now_ns / NS_PER_S / WINDOW_S)
            longest = self._longest_by_window.get(window)
            if longest is None or delay_ns > longest.length_ns:
                self._longest_by_window[window] = Stall(now_ns - delay_ns, delay_ns)

    async def watch(self, processes: Callable[[], Mapping[str, int]]) -> None:
        """Sample once per window until cancelled. `processes` returns the current process IDs by name."""
        while True:
            await trio.sleep(WINDOW_S * self._slowdown)
            for name, pid in processes().items():
                self._sample(name, pid)

    def _sample(self, name: str, pid: int) -> None:
        """Record how long each thread of a process has waited for a CPU since the last sample."""
        for thread, waited_ns in _thread_waits(pid):
            before_ns = self._waited_ns.get(thread, waited_ns)
            self._waited_ns[thread] = waited_ns
            self.record_delay(name, round((waited_ns - before_ns) / self._slowdown))


def cpu_wait_ns(pid: int) -> int:
    """Return the longest total CPU wait among a process's threads, or 0 without `schedstat`."""
    return max((waited for _, waited in _thread_waits(pid)), default=0)


def _thread_waits(pid: int) -> list[tuple[str, int]]:
    """Return (thread ID, total CPU wait in ns) for each thread that can be read."""
    waits = []
    try:
        for thread in os.listdir(THREADS_PATH.format(pid))[:MAX_WATCHED_THREADS]:
            with open(f"{THREADS_PATH.format(pid)}/{thread}/schedstat", "rb") as file:
                # The fields are: time on a CPU, time spent waiting for one, and the number of turns.
                waits.append((thread, int(file.read().split()[1])))
    except (OSError, IndexError, ValueError):
        pass  # The process has exited, or this kernel has no `schedstat`.
    return waits
