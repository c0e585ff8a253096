"""Metrics: how available, consistent, fast and costly a run was. They read only its recording.

`METRICS` is the registry, in the order of reports. To add a metric, write a class (see metric.py) and a line here.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, cast

from chaosctl import progress, registry
from chaosctl.history.measurements import Measured, RunMetrics

if TYPE_CHECKING:
    from chaosctl.history.recording import Recording
    from chaosctl.metrics.metric import Metric

METRICS: dict[str, str] = {
    "operations": "chaosctl.metrics.clients:Operations",
    "throughput": "chaosctl.metrics.clients:Throughput",
    "availability": "chaosctl.metrics.clients:Availability",
    "longest-unavailability": "chaosctl.metrics.outages:LongestUnavailability",
    "detect-time": "chaosctl.metrics.failover:DetectTime",
    "takeover-time": "chaosctl.metrics.failover:TakeoverTime",
    "recovery-time": "chaosctl.metrics.outages:RecoveryTime",
    "latency-p50": "chaosctl.metrics.clients:LatencyP50",
    "latency-p95": "chaosctl.metrics.clients:LatencyP95",
    "latency-p99": "chaosctl.metrics.clients:LatencyP99",
    "latency-max": "chaosctl.metrics.clients:LatencyMax",
    "messages-per-operation": "chaosctl.metrics.costs:MessagesPerOperation",
    "syncs-per-operation": "chaosctl.metrics.costs:SyncsPerOperation",
    "elections": "chaosctl.metrics.elections:Elections",
    "messages-per-election": "chaosctl.metrics.costs:MessagesPerElection",
    "dual-leader-time": "chaosctl.metrics.elections:DualLeaderTime",
    "leader-convergence-time": "chaosctl.metrics.elections:LeaderConvergenceTime",
    "fenced-writes": "chaosctl.metrics.fencing:FencedWrites",
    "damaging-writes": "chaosctl.metrics.fencing:DamagingWrites",
    "premature-beliefs": "chaosctl.metrics.consensus:PrematureBeliefs",
    "ballots-wasted": "chaosctl.metrics.consensus:BallotsWasted",
    "mistake-rate": "chaosctl.metrics.failover:MistakeRate",
    "query-accuracy": "chaosctl.metrics.failover:QueryAccuracy",
    "tasks-repeated": "chaosctl.metrics.business:TasksRepeated",
    "tasks-recovered": "chaosctl.metrics.business:TasksRecovered",
    "in-doubt-time": "chaosctl.metrics.transactions:InDoubtTime",
    "stale-reads": "chaosctl.metrics.consistency:StaleReads",
    "siblings": "chaosctl.metrics.consistency:Siblings",
    "convergence-time": "chaosctl.metrics.consistency:ConvergenceTime",
    "abort-rate": "chaosctl.metrics.transactions:AbortRate",
    "fractured-reads": "chaosctl.metrics.transactions:FracturedReads",
    "dirty-reads": "chaosctl.metrics.transactions:DirtyReads",
    "redeliveries": "chaosctl.metrics.messaging:Redeliveries",
    "duplicates-absorbed": "chaosctl.metrics.messaging:DuplicatesAbsorbed",
    "dead-letters": "chaosctl.metrics.messaging:DeadLetters",
    "conflicting-writes": "chaosctl.metrics.business:ConflictingWrites",
    "lost-writes": "chaosctl.metrics.consistency:LostWrites",
    "overdrawn": "chaosctl.metrics.business:Overdrawn",
}


def load(name: str) -> "Metric":
    """Return the metric of this name."""
    if registry.is_own_file(name):
        return cast("Metric", registry.load_own_class(name, "measure", ["unit", "better", "dimensions"])())
    return cast("Metric", registry.load(METRICS[name])())


def position(name: str) -> int:
    """Return a metric's place in reports. The user's own come last."""
    return [*METRICS, name].index(name)


def depends_on_time(name: str) -> bool:
    """Return whether a slow machine can make this metric worse in a correct system."""
    return name not in METRICS or getattr(load(name), "depends_on_time", True)


def dimensions() -> dict[str, tuple[str, ...]]:
    """Return each metric's dimensions, for the catalogue: by which of phase, side, f and node it can be asked."""
    return {name: load(name).dimensions for name in METRICS}


def measure_all(recording: "Recording", own: Sequence[str] = ()) -> RunMetrics:
    """Return every metric that the run has values of: the built-in ones, and those in the files `own`."""
    from chaosctl.history.event_types import MalformedEventError  # noqa: PLC0415
    from chaosctl.metrics.metric import Observed  # noqa: PLC0415  # `validate` reads this module, and no rows.

    observed = Observed(recording)
    measured = {}
    for name in (*METRICS, *own):
        metric = load(name)
        try:
            with progress.step(f"Measuring {name}"):
                values = metric.measure(observed)
        except MalformedEventError:
            continue  # A value from the remaining events could look better than the truth.
        if values:
            measured[name] = Measured(unit=metric.unit, better=metric.better, values=values)
    return RunMetrics(measured)
