"""Does the simulated `raft` behave like real etcd?

Both get the same faults, clients and links, and the pattern gets the settings of etcd 3.4. Each value is the median of
five runs. etcd's side runs in real time, so it needs a quiet machine.
"""

import tempfile
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import NamedTuple

from benchmarks.rows import Row, Size, format_number
from benchmarks.simulating import simulate
from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.runner.real_time import run_on_processes
from chaosctl.runner.result import RunResult
from chaosctl.services.servers.system import load_system

EXPERIMENT = """
name = "etcd-and-raft"
duration = "12s"
network.latency = "10ms"
workload = {{ rate = 30, timeout = "1s" }}
faults = [{{ {fault}, at = "4s", duration = "5s" }}]
[system]
nodes = 3
{system}
"""

ETCD = 'service.kind = "etcd"'

RAFT = """
pattern = "raft"
[system.options]
heartbeat_interval = "100ms"
election_timeout_min = "1s"
election_timeout_max = "2s"
pre_vote = false
request_timeout = "7s"
retry_interval = "7s"  # A follower of etcd forwards a request only once, even if its leader has crashed.
"""

RUNS = 5


class Quantity(NamedTuple):
    """One value of a run, and how far the simulation may be from etcd."""

    label: str
    metric: str
    phase: str
    unit: str
    scale: float = 1
    """Converts the metric's unit to `unit`."""

    def value_in(self, run: RunResult) -> float | None:
        measured = run.metrics.find(self.metric, phase=self.phase)
        return None if measured is None or measured.value is None else self.scale * measured.value

    def margin(self, expected: float) -> float:
        """Return the allowed difference: 5 points for a share, and otherwise 25 %."""
        return 5 if self.unit == "%" else 0.25 * expected


FAILOVER = Quantity("failover", "failover-time", "all", "s")
AVAILABILITY = Quantity("availability during the fault", "availability", "faults", "%", scale=100)
LATENCY = Quantity("median latency during the fault", "latency-p50", "faults", "ms")
LATENCY_BEFORE = Quantity("median latency before the fault", "latency-p50", "before", "ms")

FAULTS = {
    "a follower crashes": ('kind = "crash", target = "follower"', (LATENCY_BEFORE, LATENCY, AVAILABILITY)),
    "the leader crashes": ('kind = "crash", target = "leader"', (FAILOVER, LATENCY, AVAILABILITY)),
    "the leader is isolated": (
        'kind = "partition", shape = "isolate", target = "leader"',
        (FAILOVER, LATENCY, AVAILABILITY),
    ),
    "the leader's messages take 50 ms more": (
        'kind = "delay", target = "leader", amount = "50ms"',
        (LATENCY, AVAILABILITY),
    ),
}


def measure(size: Size) -> Iterator[Row]:
    why_not = "a run of etcd takes 20 s" if size is Size.TINY else load_system("etcd").install_command()
    if why_not:
        yield Row("raft against etcd", None, note=why_not)
        return

    for name, (fault, quantities) in FAULTS.items():
        real = [_run_etcd(fault, seed) for seed in range(RUNS)]
        simulated = [simulate(EXPERIMENT.format(fault=fault, system=RAFT), seed=seed) for seed in range(RUNS)]
        for quantity in quantities:
            real_values, simulated_values = _values(quantity, real), _values(quantity, simulated)
            expected, value, unit = median(real_values), median(simulated_values), quantity.unit
            margin = quantity.margin(expected)
            note = f"etcd: {_spread(real_values, unit)}; raft: {_spread(simulated_values, unit)}"
            yield Row(f"{name}: {quantity.label}", value, unit, expected - margin, expected + margin, note)


def _run_etcd(fault: str, seed: int) -> RunResult:
    plan = make_plan(load(EXPERIMENT.format(fault=fault, system=ETCD), catalogue()), seed)
    with tempfile.TemporaryDirectory() as results:
        return run_on_processes(plan, Path(results))


def _values(quantity: Quantity, runs: list[RunResult]) -> list[float]:
    return [value for run in runs if (value := quantity.value_in(run)) is not None]


def _spread(values: list[float], unit: str) -> str:
    """Return the median with the lowest and the highest value, such as "1.3 s (1.1 to 1.8)"."""
    return f"{format_number(median(values))} {unit} ({format_number(min(values))} to {format_number(max(values))})"
