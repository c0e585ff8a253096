"""How long the machine keeps the runner and the nodes waiting: no system under test is to blame for that.

The runner sees how late its own timers are. A node, be it anybody's program, need not take part: Linux counts how long
each thread was ready to run and got no processor (`schedstat`; elsewhere the runner's own delays must do).
"""

import math
import os
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

import trio

WINDOW_S = 0.05
"""Delays are summed over so much run time: a chain of short ones holds an answer up as a long one does."""

LINUX = "/proc/{}/task"

PROBE_S = 0.12
"""A quiet machine is known as such after so long."""

LONGEST_PROBE_S = 1.0
STALLS_SEEN = 3
"""Delays come in bursts: a probe that met one goes on for this many times its length, to meet the next."""

LEAST_SHARE = 0.01
"""Processor time is counted in steps: a short probe on a busy machine may see none."""

MARGIN = 1.5
"""A run has more processes than the probe, which wait for each other."""

MAX_AUTO_SLOWDOWN = 20
"""For few nodes, chaosctl chooses no larger factor by itself: a run of 5 s would take minutes."""

MANY_NODES = 20
"""More nodes than this need a slower run for their number alone. All of them start before the first one begins."""

EXCHANGE_S = 200e-6
"""Processor time for a question and its answer, of the runner and both nodes (measured: 70 to 140 us a message)."""

ELECTION = 5
"""In so many of the shortest timeouts (heartbeats), each node may have to ask all others: many elections at once."""

MOST_FOR_CROWD = 100
"""A hundred nodes on a busy machine elect nobody in less, however long they try."""

LARGEST = 1000
"""The largest factor that a user can set."""


ROUNDING_NS = 1_000_000
"""epoll waits for whole milliseconds: timers are late by up to one on any machine."""

MAX_LATENESS_RATIO = 1.5
"""Where the machine adds more than so many times the link latency to a message, availability and the like change.

Measured on 2 cores at a latency of 1 ms, all disks together: 0.5 to 1.4 ms where nothing else ran. At a load of 12 it
was 1.4 to 2.7 ms, and two-phase commit served 60 to 90 % of what it serves else. Four times slower, at that load, it
was 0.4 to 1.1 ms again, and all was served.
"""

MAX_WATCHED_THREADS = 4
"""Per process. To read the counters of hundreds of threads would itself delay the run."""


class Delay(NamedTuple):
    """What the machine did to a run, in nanoseconds of run time.

    `process` waited longest, for `longest_ns`; the runner's timers were `mean_ns` late on average.
    """

    process: str = ""
    longest_ns: int = 0
    mean_ns: int = 0
    per_window: tuple[tuple[int, int], ...] = ()
    """The start and length of the longest delay in each window of `WINDOW_S`."""


class Stalls(NamedTuple):
    """How the probe was kept from running (s): at worst, and for how long on average at any moment.

    `share` is the part of one processor that it got.
    """

    longest: float
    mean: float
    share: float = 1.0


def choose_slowdown(shortest_timeout: float, latency: float, nodes: int) -> float:
    """Return the factor by which a run must be slower, so that this machine's delays do not change it.

    They must be shorter than its timeouts, and where that can be reached, on average than the latency of its links.
    (Processes that mostly sleep wait less than the probe, which always wants to run.) Many nodes must also have the
    time to elect a leader.
    """
    stalls = probe()
    for_timeouts, for_latency = slowdown_for(stalls.longest, shortest_timeout), slowdown_for(stalls.mean, latency)
    slowdown = min(
        MAX_AUTO_SLOWDOWN, for_timeouts if for_latency > MAX_AUTO_SLOWDOWN else max(for_timeouts, for_latency)
    )
    if nodes <= MANY_NODES:
        return slowdown
    election_s = nodes**2 * EXCHANGE_S / ((os.cpu_count() or 1) * stalls.share)
    return max(slowdown, min(MOST_FOR_CROWD, slowdown_for(election_s, ELECTION * shortest_timeout)))


def slowdown_for(delay: float, limit: float) -> float:
    """Return the whole factor at which a delay (real seconds) is shorter than a limit, with a margin."""
    return float(min(LARGEST, max(1, math.ceil(MARGIN * delay / limit))))


def probe() -> Stalls:
    """Return how this process, which always wants to run, was kept from it."""
    begun = last = time.monotonic()
    longest = squares = 0.0
    used = time.process_time()
    while last - begun < min(LONGEST_PROBE_S, max(PROBE_S, STALLS_SEEN * longest)):
        now = time.monotonic()
        longest = max(longest, now - last)
        squares += (now - last) ** 2  # Who comes in a stall waits for half of it, and long ones are met more often.
        last = now
    share = (time.process_time() - used) / (last - begun)
    return Stalls(longest, squares / 2 / (last - begun), max(share, LEAST_SHARE))


class Delays:
    """The longest delay of each process so far, in nanoseconds of run time; "runner" is our own."""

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
        """Return what there was since the last call."""
        process, longest_ns = max(self.longest_ns.items(), key=lambda one: one[1], default=("", 0))
        found = Delay(process, longest_ns, round(self._late_ns / max(1, self._timers)), tuple(self._by_window.values()))
        self._by_window.clear()
        self.longest_ns.clear()
        self._late_ns, self._timers = 0.0, 0
        return found

    def ran_late(self, late_ns: int) -> None:
        """Take note of how late a timer of the runner was."""
        self._timers += 1
        if late_ns > self._rounding_ns:
            self._late_ns += late_ns - self._rounding_ns

    def saw(self, process: str, delay_ns: int) -> None:
        """Take note of a delay."""
        if delay_ns > self.longest_ns.get(process, 0):
            self.longest_ns[process] = delay_ns
        if delay_ns > 2 * self._rounding_ns:
            now_ns = self._now_ns()
            window = int(now_ns / 1e9 / WINDOW_S)
            if delay_ns > self._by_window.get(window, (0, 0))[1]:
                self._by_window[window] = now_ns - delay_ns, delay_ns

    async def watch(self, processes: Callable[[], Mapping[str, int]]) -> None:
        """Look after the processes, named by their ids, until cancelled."""
        while True:
            await trio.sleep(WINDOW_S * self._slowdown)
            for name, pid in processes().items():
                self._look(name, pid)

    def _look(self, name: str, pid: int) -> None:
        """Add how long the threads of a process have waited for a processor since the last look."""
        for thread, waited_ns in _waits(pid):
            before_ns = self._waited_ns.get(thread, waited_ns)
            self._waited_ns[thread] = waited_ns
            self.saw(name, round((waited_ns - before_ns) / self._slowdown))


def waited_ns(pid: int) -> int:
    """Return how long a process has waited for a processor since it exists; 0 where nobody counts it."""
    return max((waited for _, waited in _waits(pid)), default=0)


def _waits(pid: int) -> list[tuple[str, int]]:
    """Return how long each thread of a process has ever waited for a processor (ns); nothing where nobody counts it."""
    waits = []
    try:
        for thread in os.listdir(LINUX.format(pid))[:MAX_WATCHED_THREADS]:
            with open(f"{LINUX.format(pid)}/{thread}/schedstat", "rb") as file:
                waits.append((thread, int(file.read().split()[1])))
    except (OSError, IndexError, ValueError):
        pass
    return waits
