"""How long does a request wait at a node that is partly busy?

`single` with `[cpu]` and Poisson arrivals is an M/D/1 queue: each request takes the same time D, to receive it and to
send its answer. At a load of u, the mean wait is uD / 2(1 - u), by the formula of Pollaczek and Khinchine (L.
Kleinrock, "Queueing Systems", volume 1, 1975, section 5.6). The wait is the latency without D and the network.

Waits in a long queue depend on each other, so the mean at 80 % needs 100,000 operations to be within about 3 %.
"""

from collections.abc import Iterator
from statistics import fmean

from benchmarks.rows import Row, Size, near
from benchmarks.simulating import simulate
from chaosctl.recording.calls import workload_calls
from chaosctl.support.units import NS_PER_MS

SERVICE_MS = 10
ROUND_TRIP_MS = 2

EXPERIMENT = f"""
name = "queueing"
system = {{ pattern = "single", nodes = 1 }}
cpu = {{ message = "{SERVICE_MS / 2}ms" }}
workload = {{ arrivals = "poisson", timeout = "5s" }}
"""

DURATION = {Size.TINY: "1s", Size.NORMAL: "250s", Size.LONG: "1000s"}
SEEDS = range(1, 6)


def measure(size: Size) -> Iterator[Row]:
    for load in (0.5, 0.8):
        rate = load * 1000 / SERVICE_MS
        latencies_ms = []
        for seed in SEEDS:
            run = simulate(EXPERIMENT, f"duration={DURATION[size]}", f"workload.rate={rate}", seed=seed)
            latencies_ms += [call.latency_ns / NS_PER_MS for call in workload_calls(run.recording)]
        wait_ms = fmean(latencies_ms) - SERVICE_MS - ROUND_TRIP_MS
        expected_ms = load * SERVICE_MS / (2 * (1 - load))
        what = f"mean wait of `single` at {100 * load:.0f} % load"
        yield near(what, wait_ms, "ms", expected=expected_ms, tolerance=0.1, source="an M/D/1 queue")
