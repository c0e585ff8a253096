"""Metrics: how available, consistent, fast and costly a run was. They read only its recording.

`METRICS` is the registry, in the order of reports. To add a metric, write a class (see metric.py) and a line here.
A user's own metric is a Python file, and its path serves as its name. The runner calls `measure_all` after each run.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, cast

from chaosctl import garbage_collector, progress, registry
from chaosctl.history.measurements import MeasuredMetric, RunMetrics
from chaosctl.user_code import is_user_file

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
    "mistake-rate": "chaosctl.metrics.failure_detectors:MistakeRate",
    "query-accuracy": "chaosctl.metrics.failure_detectors:QueryAccuracy",
    "tasks-repeated": "chaosctl.metrics.tasks:TasksRepeated",
    "tasks-recovered": "chaosctl.metrics.tasks:TasksRecovered",
    "in-doubt-time": "chaosctl.metrics.transactions:InDoubtTime",
    "stale-reads": "chaosctl.metrics.consistency:StaleReads",
    "siblings": "chaosctl.metrics.consistency:Siblings",
    "convergence-time": "chaosctl.metrics.convergence:ConvergenceTime",
    "abort-rate": "chaosctl.metrics.transactions:AbortRate",
    "fractured-reads": "chaosctl.metrics.transfers:FracturedReads",
    "dirty-reads": "chaosctl.metrics.transfers:DirtyReads",
    "redeliveries": "chaosctl.metrics.messaging:Redeliveries",
    "duplicates-absorbed": "chaosctl.metrics.messaging:DuplicatesAbsorbed",
    "dead-letters": "chaosctl.metrics.messaging:DeadLetters",
    "conflicting-writes": "chaosctl.metrics.account:ConflictingWrites",
    "lost-writes": "chaosctl.metrics.consistency:LostWrites",
    "overdrawn": "chaosctl.metrics.account:Overdrawn",
}


def load(name: str) -> "Metric":
    """Return a built-in metric by its name, or the user's own by the name of its file."""
    if is_user_file(name):
        return cast("Metric", registry.load_user_class(name, "measure", ["unit", "better", "dimensions"])())
    return cast("Metric", registry.load(METRICS[name])())


def position_in_reports(name: str) -> int:
    """Return a metric's place in reports. The user's own come last."""
    return list(METRICS).index(name) if name in METRICS else len(METRICS)


def depends_on_time(name: str) -> bool:
    """Return whether a slow machine can make this metric worse in a correct system. For a user's own, assume so."""
    return name not in METRICS or getattr(load(name), "depends_on_time", True)


def dimensions() -> dict[str, tuple[str, ...]]:
    """Return for each built-in metric the keys, such as "phase", by which a threshold can select its values."""
    return {name: load(name).dimensions for name in METRICS}


@garbage_collector.paused()
def measure_all(recording: "Recording", own: Sequence[str] = ()) -> RunMetrics:
    """Return every metric that the run has values of: the built-in ones, and those in the files `own`."""
    # Imported late: `chaosctl validate` needs only the names above, and should start fast.
    from chaosctl.history.event_types import MalformedEventError  # noqa: PLC0415
    from chaosctl.metrics.metric import Observed  # noqa: PLC0415

    observed = Observed(recording)
    measured = {}
    for name in (*METRICS, *own):
        metric = load(name)
        try:
            with progress.step(f"Measuring {name}"):
                values = metric.measure(observed)
        except MalformedEventError:
            # A node reported an event that we cannot read. Without that event, the value could look better than the
            # truth, so the run gets no value for this metric.
            continue
        if values:
            measured[name] = MeasuredMetric(unit=metric.unit, better=metric.better, values=values)
    return RunMetrics(measured)
