"""Replaces repeated and random faults with what they did in a simulated run: one fault per occurrence.

All faults draw their times and targets from one random stream. Without one of them, or in a shorter run, the others
hit elsewhere and the failure is gone. Once they are written down, `Reduction` can remove each by itself.
"""

from collections.abc import Collection
from typing import Any

from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.analysis.history.records import FaultRow
from chaosctl.experiment.model import Experiment, FaultTable
from chaosctl.experiment.targets import target_entries
from chaosctl.experiment.values import Range
from chaosctl.faults.plan import fault_names
from chaosctl.support.units import NS_PER_S


def with_single_faults(experiment: Experiment, periods: list[FaultPeriod]) -> Experiment:
    """Return the experiment with a fault for each of the `periods` of its run, in their order."""
    by_name = dict(zip(fault_names(experiment.faults), experiment.faults, strict=True))
    # A node counts the passes of a point from its start, so no time can select one.
    at_points = {name: fault for name, fault in by_name.items() if fault.when and fault.when.point}
    regions = experiment.network.regions
    singles = [
        fault.model_copy(update={"name": None} | _times(fault, period) | _targets(fault, period.row, regions))
        for period in periods
        if (fault := by_name.get(period.row.name)) and period.row.name not in at_points
    ]
    return experiment.model_copy(update={"faults": [*at_points.values(), *singles]})


def _times(fault: FaultTable, period: FaultPeriod) -> dict[str, Any]:
    keys: dict[str, Any] = dict.fromkeys(("every", "count", "after", "when")) | {"at": _exactly(period.start_ns)}
    if fault.when and "fired_by" in period.row.details:
        # Only the trigger finds the right place among the steps of one instant. It is armed just before.
        keys["when"] = fault.when.model_copy(update={"nth": 1, "probability": 1.0})
        keys["at"] = _exactly(max(0, period.start_ns - 1))
    for key in ("duration", "restart_after"):
        if getattr(fault, key, None):
            keys[key] = _exactly(max(1, period.end_ns - period.start_ns))
    return keys


def _targets(fault: FaultTable, row: FaultRow, regions: Collection[str]) -> dict[str, Any]:
    """Name the nodes that it hit. "leader" and "all" stay, because they still fit when earlier faults are gone.

    A region stays too, because it means more than its nodes.
    """
    chosen = {
        "target": list(row.targets),
        "groups": [list(group) for group in row.groups],
        "source": row.details.get("from") or sorted({source for source, _ in row.cuts}),
        "dest": row.details.get("to") or sorted({dest for _, dest in row.cuts}),
    }
    keys = {}
    for key, nodes in chosen.items():
        written = getattr(fault, key, None)
        entries = [entry for group in written for entry in group] if written and key == "groups" else written
        names_a_region = any(entry in regions for entry in target_entries(entries))
        if nodes and written not in (None, "leader", "all") and not names_a_region:
            keys[key] = nodes
    return keys


def _exactly(time_ns: int) -> Range:
    return Range(time_ns / NS_PER_S, time_ns / NS_PER_S)
