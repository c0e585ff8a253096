"""Every pattern recovers from a spike of load, because its resends back off.

The load is half of the capacity, and twice the capacity for 2 s. That leaves a backlog of 2 s of work, which the spare
half of the capacity clears in 4 s. A pattern may need three times as long, since it also repeats some messages.
"""

import pytest

from chaosctl.analysis.facts.requests.overloads import saturated_spans
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.support.units import NS_PER_S

EXPERIMENT = """
duration = "{seconds}s"
seed = 1
system.pattern = "{pattern}"
cpu.message = "1ms"
workload.rate = {rate}
"""

SPIKE_END_S = 4
RECOVERY_S = 3 * 4

ONLY_THE_PROCESSOR_LIMITS = {
    "bank": ["system.options.accounts=200", "system.options.balance=10000", "workload.options.audits=0"],
    "shop": ["system.options.units=1000000"],
    "tasks": ["system.options.task_time=0s"],
}
"""By workload: the overrides that keep locks, money, stock and workers from being the bottleneck."""


def capacity_of(simulate, pattern: str, overrides: list[str]) -> float:
    """Return the rate at which the busiest node is fully busy. Heartbeats cost the same at each rate."""
    capacity = 25.0
    for _ in range(3):  # Which node is the busiest may change with the rate.
        low, high = round(0.4 * capacity), round(0.8 * capacity)
        runs = [
            simulate(EXPERIMENT.format(seconds=3, pattern=pattern, rate=rate), 1, overrides) for rate in (low, high)
        ]
        at_low, at_high = (run.finished.metrics.find("utilization").value for run in runs)
        capacity = low + (high - low) * (1 - at_low) / (at_high - at_low)
    return capacity


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", PATTERNS)
def test_a_pattern_recovers_from_twice_its_capacity(simulate, pattern):
    overrides = ONLY_THE_PROCESSOR_LIMITS.get(load_pattern(pattern).workloads[0], [])
    half = round(capacity_of(simulate, pattern, overrides) / 2)
    stages = [("2s", half), ("0s", 4 * half), ("2s", 4 * half), ("0s", half)]
    spike = "workload.stages=[" + ", ".join(f'{{duration="{time}", rate={rate}}}' for time, rate in stages) + "]"

    experiment = EXPERIMENT.format(seconds=SPIKE_END_S + RECOVERY_S + 1, pattern=pattern, rate=half)
    run = simulate(experiment, overrides=[*overrides, spike])

    # A node can be fully busy for a moment by chance, but not for half a second. The final reads may saturate it.
    recording = run.finished.recording
    under_load = [(start, end) for start, end in saturated_spans(recording) if start < recording.info.end_ns]
    ends_s = [end / NS_PER_S for start, end in under_load if end - start > NS_PER_S / 2]
    assert ends_s, "the spike was too small to overload any node"
    assert max(ends_s) <= SPIKE_END_S + RECOVERY_S
    assert run.verdict == "pass", run.why
