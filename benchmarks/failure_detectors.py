"""How often does a failure detector suspect a healthy node?

Wei Chen, Sam Toueg and Marcos Aguilera, "On the Quality of Service of Failure Detectors" (2002), theorem 5. One node
sends heartbeats to a monitor and never crashes, but heartbeats are late or lost. The paper's detector NFD-S waits for
each heartbeat until a fixed time after it was sent, the shift. A longer shift makes fewer mistakes, and detects a crash
later.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from statistics import fmean

from benchmarks.rows import Row, Size, near
from benchmarks.simulating import simulate

PERIOD_S = 0.1
MEAN_DELAY_S = 0.01
LOSS = 0.05

EXPERIMENT = f"""
name = "failure-detectors"
grace = "1ms"
workload = {{ clients = 1, script = [{{ at = "0ms", node = "n1", f = "suspects" }}] }}

[system]
pattern = "failure-detector"
nodes = 2
roles = {{ monitor = ["n1"], watched = ["n2"] }}
options = {{ detector = "nfd-s", heartbeat_interval = "{PERIOD_S}s" }}

[network]
latency = {{ distribution = "exponential", mean = "{MEAN_DELAY_S}s" }}
links = [{{ message = "heartbeat", loss = {LOSS} }}]
"""

HEARTBEATS = {Size.TINY: 100, Size.NORMAL: 8000, Size.LONG: 30_000}
INTEGRATION_STEPS = 10_000


@dataclass(frozen=True)
class Quality:
    """The mean time from one mistake to the next, and the mean time until a mistake is corrected."""

    recurrence_s: float
    duration_s: float


def measure(size: Size) -> Iterator[Row]:
    near_theorem = partial(near, unit="s", tolerance=0.15, source="theorem 5")
    for shift_s in (0.025, 0.075):
        ours, theorem = simulated(shift_s, HEARTBEATS[size]), closed_form(shift_s)
        detector = f"shift of {shift_s * 1000:g} ms"
        yield near_theorem(f"{detector}: time between mistakes", ours.recurrence_s, expected=theorem.recurrence_s)
        yield near_theorem(f"{detector}: duration of a mistake", ours.duration_s, expected=theorem.duration_s)


def simulated(shift_s: float, heartbeats: int) -> Quality:
    """Return what chaosctl's metrics say of NFD-S. The run must be long enough for a mistake."""
    run = simulate(EXPERIMENT, f"duration={heartbeats * PERIOD_S:g}s", f"system.options.shift={shift_s}s")
    recurrence_s = 1 / run.metrics.value("mistake-rate")
    return Quality(recurrence_s, (1 - run.metrics.value("query-accuracy")) * recurrence_s)


def closed_form(shift_s: float) -> Quality:
    """Return what theorem 5 says of NFD-S."""

    def missing(after_s: float) -> float:
        """Return the probability that a heartbeat has not arrived this long after it was sent."""
        return LOSS + (1 - LOSS) * math.exp(-max(after_s, 0) / MEAN_DELAY_S)

    def suspects(after_s: float) -> float:
        """Return u(x): the probability that all fresh heartbeats are missing this long after one was due."""
        fresh = range(math.ceil(shift_s / PERIOD_S) + 1)
        return math.prod(missing(shift_s + after_s - number * PERIOD_S) for number in fresh)

    mistakes_per_period = (1 - missing(shift_s + PERIOD_S)) * suspects(0)
    recurrence_s = PERIOD_S / mistakes_per_period
    midpoints_s = [(step + 0.5) / INTEGRATION_STEPS * PERIOD_S for step in range(INTEGRATION_STEPS)]
    return Quality(recurrence_s, fmean(map(suspects, midpoints_s)) * recurrence_s)
