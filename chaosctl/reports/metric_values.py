"""Look up the metrics of a stored run. A run that did not finish has none, and a report must still be possible."""

from chaosctl.analysis.history.files.measurements import MeasuredValue
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.support.text import printable


def overall_value(run: StoredRun, metric: str, phase: str = "all", side: str = "") -> MeasuredValue | None:
    """Return a metric's value over all nodes and operations, or None if it has no sample.

    By default it covers the whole run and all clients. `side` selects those on one side of a partition.
    """
    if not run.metrics:
        return None
    outcome = "ok" if metric == "operations" else ""  # Operations are counted by outcome, without a total.
    measured = run.metrics.find(metric, phase=phase, side=side, type=outcome)
    return None if measured is None or measured.value is None else measured


def outage_name(value: MeasuredValue | None) -> str:
    """Return whose outage a value of `longest-unavailability` is: "deposit, majority side". Otherwise return ""."""
    if value is None or not {"f", "side"} <= value.extra.keys():
        return ""
    operation, side = value.extra["f"], value.extra["side"]
    return printable(f"{operation}, {side} side" if side else str(operation))


def unit_of(run: StoredRun, metric: str) -> str:
    """Return the unit of a metric, or "" if the run did not measure it."""
    measured = run.metrics.get(metric) if run.metrics else None
    return measured.unit if measured is not None else ""
