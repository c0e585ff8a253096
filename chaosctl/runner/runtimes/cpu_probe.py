"""Probes the CPU before a run, and chooses how much slower than real time the run must be.

On a busy machine a process *stalls*: it could run, but has no CPU. A node that stalls for longer than a timeout looks
as if it had failed. With a *slowdown* of 4, every timer of the run takes four times as long, so a stall of 20 ms costs
the system under test only 5 ms.
"""

import math
import time
import zlib
from typing import Annotated, NamedTuple

import msgspec

from chaosctl.support.machine import core_count

SAFETY_FACTOR = 1.5
"""Safety factor on measured delays. Unlike the probe, a run has several processes that wait for each other."""

MAX_AUTO_SLOWDOWN = 20
"""Largest slowdown that chaosctl chooses for up to `MANY_NODES` nodes. Beyond it, a 5 s run takes minutes."""

MANY_NODES = 20
"""Above this number, the nodes themselves overload the machine, and the run is slowed down for them."""

ROUND_TRIP_CPU_S = 200e-6
"""CPU time of the runner and two nodes for a request and its reply (measured: 70 to 140 us per message)."""

TIMERS_PER_ELECTION = 5
"""In a contested election, every node may contact every other within this many of the shortest timer."""

MAX_ELECTION_SLOWDOWN = 100
"""Largest slowdown that chaosctl chooses at all. A hundred nodes on a busy machine need it to elect a leader."""

SLOWDOWN_PER_LOAD = 0.7
"""Measured with Raft on two cores: nine nodes had a load of about 4, and a slowdown of 3 left 40 % of the CPU idle."""

MAX_SLOWDOWN = 1000
"""The largest factor that a user can set."""


class StallSummary(NamedTuple):
    """What `measure_stalls` saw."""

    longest_s: float
    """Longest time without a CPU."""
    mean_s: float
    """Expected wait of work that arrives at a random moment."""
    cpu_share: float = 1.0
    """Share of one CPU that the probe got."""


def choose_slowdown(timeout_s: float, shortest_timer_s: float, latency_s: float, node_count: int) -> float:
    """Return the slowdown at which this machine does not disturb a run whose timeouts allow stalls of `timeout_s`.

    The result is the larger of two needs: stalls must look short, and a large cluster needs time for an election.

    The longest stall must fit into `timeout_s`, and the mean one into the latency.
    A stall of 100 ms and a timeout of 50 ms need a slowdown of 3, with the safety factor. The latency is the weaker
    demand: if not even `MAX_AUTO_SLOWDOWN` would meet it, we ignore it instead of running that slowly in vain.
    """
    stalls = measure_stalls()
    for_timeouts = slowdown_for(stalls.longest_s, timeout_s)
    for_latency = slowdown_for(stalls.mean_s, latency_s)
    needed = for_timeouts if for_latency > MAX_AUTO_SLOWDOWN else max(for_timeouts, for_latency)
    for_election = _slowdown_for_election(stalls.cpu_share, shortest_timer_s, node_count)
    return max(min(MAX_AUTO_SLOWDOWN, needed), for_election if node_count > MANY_NODES else 1)


def _slowdown_for_election(cpu_share: float, shortest_timer_s: float, node_count: int) -> float:
    """Return the slowdown at which the CPUs can carry an election in which every node contacts every other."""
    available_cpus = core_count() * cpu_share
    election_s = node_count**2 * ROUND_TRIP_CPU_S / available_cpus
    needed = slowdown_for(election_s, TIMERS_PER_ELECTION * shortest_timer_s)
    return min(MAX_ELECTION_SLOWDOWN, needed)


def slowdown_for(delay_s: float, limit_s: float) -> float:
    """Return the smallest whole slowdown at which a delay in real time fits into a limit of the experiment."""
    return float(min(MAX_SLOWDOWN, max(1, math.ceil(SAFETY_FACTOR * delay_s / limit_s))))


def slowdown_for_load(load: float, slowdown: float) -> float:
    """Return the slowdown for a run that was saturated at `slowdown`, while `load` threads wanted each core."""
    # The load cannot exceed the number of threads, so it is only a first guess. If that was too low, we double it.
    return float(min(MAX_SLOWDOWN, max(2 * slowdown, math.ceil(SLOWDOWN_PER_LOAD * load))))


# Measuring the machine.

MIN_PROBE_S = 0.12
MAX_PROBE_S = 1.0

PROBE_STALL_FACTOR = 3
"""Stalls come in bursts, so the probe runs for this many times the length of its longest stall."""

MIN_CPU_SHARE = 0.01
"""CPU time is counted in ticks, so a short probe on a busy machine may measure zero."""


def measure_stalls() -> StallSummary:
    """Read the clock in a busy loop. Stalls between readings are times in which this process had no CPU."""
    start_s = time.monotonic()
    last_reading_s = start_s
    cpu_before_s = time.process_time()
    longest_s = 0.0
    sum_of_squares = 0.0
    while last_reading_s - start_s < _probe_duration_s(longest_s):
        now_s = time.monotonic()
        stall_s = now_s - last_reading_s
        longest_s = max(longest_s, stall_s)
        sum_of_squares += stall_s**2
        last_reading_s = now_s

    elapsed_s = last_reading_s - start_s
    # Work arrives during a stall of length t with probability t / elapsed, and then waits t / 2 on average.
    # The longest stall is left out: even an idle machine may have one, and it would dominate so short a probe.
    mean_s = (sum_of_squares - longest_s**2) / 2 / elapsed_s
    cpu_share = (time.process_time() - cpu_before_s) / elapsed_s
    return StallSummary(longest_s, mean_s, max(cpu_share, MIN_CPU_SHARE))


def _probe_duration_s(longest_stall_s: float) -> float:
    """Return how long to measure: briefly on an idle machine, and longer once a long stall was seen."""
    return min(MAX_PROBE_S, max(MIN_PROBE_S, PROBE_STALL_FACTOR * longest_stall_s))


# Comparing two machines.

SPEED_PROBE_S = 0.4

MAX_PROBED_CORES = 8
"""A few nodes gain nothing from more cores."""


class CpuSpeed(msgspec.Struct, frozen=True):
    """How much work a machine does for us, beside whatever else it runs."""

    per_core: Annotated[float, msgspec.Meta(gt=0)]
    """Units of work per second. Only the ratio of two such values has a meaning."""
    cores: Annotated[int, msgspec.Meta(gt=0)]
    share: float
    """The ratio of these cores' time that the probe got."""


def measure_speed() -> CpuSpeed:
    """Compress a fixed text on all cores at once, which threads can do because zlib releases the GIL."""
    from concurrent.futures import ThreadPoolExecutor  # noqa: PLC0415 - simulations load this module, without threads.

    text = str([number**3 for number in range(3000)]).encode()
    cores = min(core_count(), MAX_PROBED_CORES)
    start_s = time.monotonic()
    cpu_before_s = time.process_time()

    def work(_core: int) -> int:
        count = 0
        while count == 0 or time.monotonic() - start_s < SPEED_PROBE_S:
            zlib.compress(text)
            count += 1
        return count

    with ThreadPoolExecutor(cores) as threads:
        total = sum(threads.map(work, range(cores)))
    offered_s = cores * (time.monotonic() - start_s)
    return CpuSpeed(round(total / offered_s, 2), cores, round((time.process_time() - cpu_before_s) / offered_s, 2))
