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

WINDOW_S = 0.05
"""Run time over which waits are added up. Several short waits delay an answer as much as a long one."""

THREADS_PATH = "/proc/{}/task"

MIN_PROBE_S = 0.12

MAX_PROBE_S = 1.0
PROBE_STALL_FACTOR = 3
"""Stalls come in bursts, so the probe runs for this many times the length of its longest stall."""

MIN_CPU_SHARE = 0.01
"""CPU time is counted in ticks, so a short probe on a busy machine may measure zero."""

MARGIN = 1.5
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


ROUNDING_NS = 1_000_000
"""epoll waits for whole milliseconds: timers are late by up to one on any machine."""

MAX_LATENESS_RATIO = 1.5
"""Delay that the machine may add to a message, as a multiple of the link latency, before metrics change.

Measured on 2 cores with 1 ms latency: an idle machine added 0.5 to 1.4 ms. At a load average of 12 it added 1.4 to 2.7
ms, and two-phase commit lost 10 to 40 % of its availability. A slowdown of 4 restored both.
"""

MAX_WATCHED_THREADS = 4
"""Per process. To read the counters of hundreds of threads would itself delay the run."""


class Delay(NamedTuple):
    """Summary of the machine's delays during a part of a run, in nanoseconds of run time."""

    process: str = ""
    """The node, or "runner", that had the longest delay."""
    longest_ns: int = 0
    mean_ns: int = 0
    """Mean lateness of the runner's timers."""
    per_window: tuple[tuple[int, int], ...] = ()
    """The start and length of the longest delay in each window of `WINDOW_S`."""


class Stalls(NamedTuple):
    """Result of `probe`."""

    longest: float
    """Longest time without a CPU, in seconds."""
    mean: float
    """Expected wait of work that arrives at a random moment, in seconds."""
    share: float = 1.0
    """Share of one CPU that the probe got."""


def choose_slowdown(shortest_timeout: float, latency: float, nodes: int) -> float:
    """Probe the machine and return the slowdown at which its delays do not change a run. Times are in seconds.

    The longest stall must fit into the shortest timeout. The mean stall should fit into the link latency, unless that
    takes more than `MAX_AUTO_SLOWDOWN`. A large cluster also needs enough CPU time for an election.
    """
    stalls = probe()
    for_timeouts = slowdown_for(stalls.longest, shortest_timeout)
    for_latency = slowdown_for(stalls.mean, latency)
    needed = for_timeouts if for_latency > MAX_AUTO_SLOWDOWN else max(for_timeouts, for_latency)
    slowdown = min(MAX_AUTO_SLOWDOWN, needed)
    if nodes <= MANY_NODES:
        return slowdown

    available_cpus = (os.cpu_count() or 1) * stalls.share
    election_s = nodes**2 * ROUND_TRIP_CPU_S / available_cpus
    for_election = slowdown_for(election_s, TIMEOUTS_PER_ELECTION * shortest_timeout)
    return max(slowdown, min(MAX_MANY_NODES_SLOWDOWN, for_election))


def slowdown_for(delay: float, limit: float) -> float:
    """Return the smallest whole slowdown at which `delay` (real time) fits into `limit` (run time), with `MARGIN`."""
    return float(min(MAX_SLOWDOWN, max(1, math.ceil(MARGIN * delay / limit))))


def probe() -> Stalls:
    """Read the clock in a busy loop. Gaps between readings are times in which this process had no CPU."""
    started = last_reading = time.monotonic()
    cpu_before_s = time.process_time()
    longest_s = 0.0
    sum_of_squares = 0.0
    while last_reading - started < min(MAX_PROBE_S, max(MIN_PROBE_S, PROBE_STALL_FACTOR * longest_s)):
        now = time.monotonic()
        gap_s = now - last_reading
        longest_s = max(longest_s, gap_s)
        sum_of_squares += gap_s**2
        last_reading = now

    elapsed_s = last_reading - started
    # Work arrives during a gap of length t with probability t / elapsed, and then waits t / 2 on average.
    mean_s = sum_of_squares / 2 / elapsed_s
    cpu_share = (time.process_time() - cpu_before_s) / elapsed_s
    return Stalls(longest_s, mean_s, max(cpu_share, MIN_CPU_SHARE))


class DelayMonitor:
    """Collects the delays of the runner and the nodes, in nanoseconds of run time."""

    def __init__(self, slowdown: float, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self._by_window: dict[int, tuple[int, int]] = {}
        self.longest_ns: dict[str, int] = {}
        self._slowdown = slowdown
        self._waited_ns: dict[str, int] = {}
        self._rounding_ns = ROUNDING_NS / slowdown
        self._late_ns = 0.0
        self._timers = 0

    def take(self) -> Delay:
        """Return the delays since the last call, and reset them."""
        process, longest_ns = max(self.longest_ns.items(), key=lambda item: item[1], default=("", 0))
        mean_ns = round(self._late_ns / max(1, self._timers))
        delay = Delay(process, longest_ns, mean_ns, per_window=self.peek())

        self._by_window.clear()
        self.longest_ns.clear()
        self._late_ns = 0.0
        self._timers = 0
        return delay

    def peek(self) -> tuple[tuple[int, int], ...]:
        """Return `Delay.per_window` so far, without a reset."""
        return tuple(self._by_window.values())

    def record_timer(self, late_ns: int) -> None:
        """Add a timer's lateness to the mean, without the part that epoll's rounding explains."""
        self._timers += 1
        if late_ns > self._rounding_ns:
            self._late_ns += late_ns - self._rounding_ns

    def record_delay(self, process: str, delay_ns: int) -> None:
        """Record a delay that has just ended."""
        if delay_ns > self.longest_ns.get(process, 0):
            self.longest_ns[process] = delay_ns
        if delay_ns > 2 * self._rounding_ns:
            now_ns = self._now_ns()
            window = int(now_ns / 1e9 / WINDOW_S)
            _start_ns, longest_ns = self._by_window.get(window, (0, 0))
            if delay_ns > longest_ns:
                self._by_window[window] = now_ns - delay_ns, delay_ns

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


def waited_ns(pid: int) -> int:
    """Return the longest total CPU wait among a process's threads, or 0 without `schedstat`."""
    return max((waited for _, waited in _thread_waits(pid)), default=0)


def _thread_waits(pid: int) -> list[tuple[str, int]]:
    """Return (thread ID, total CPU wait in ns) for each thread that can be read."""
    waits = []
    try:
        for thread in os.listdir(THREADS_PATH.format(pid))[:MAX_WATCHED_THREADS]:
            with open(f"{THREADS_PATH.format(pid)}/{thread}/schedstat", "rb") as file:
                waits.append((thread, int(file.read().split()[1])))
    except (OSError, IndexError, ValueError):
        pass
    return waits
