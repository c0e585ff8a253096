"""Replaces repeated and random faults with what they did in a simulated run: one fault per occurrence.

All faults draw their times and targets from one random stream. Without one of them, or in a shorter run, the others
hit elsewhere and the failure is gone. Once they are written down, `Reduction` can remove each by itself.
"""

from collections.abc import Collection
from typing import Any, cast

from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.experiment.fault_table import fault_names
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.values import Range
from chaosctl.faults.fault import Fault
from chaosctl.support.units import NS_PER_S


def with_single_faults(experiment: Experiment, periods: list[FaultPeriod]) -> Experiment:
    """Return the experiment with a fault for each of the `periods` of its run, in their order."""
    by_name = dict(zip(fault_names(experiment.faults), experiment.faults, strict=True))
    # A node passes many points in one instant, so no time can select one.
    at_points = {name: fault for name, fault in by_name.items() if fault.when and fault.when.point}
    singles = [
        _single_fault(cast("Fault", by_name[period.row.name]), period, experiment.network.regions)
        for period in periods
        if period.row.name in by_name and period.row.name not in at_points
    ]
    return experiment.model_copy(update={"faults": [*at_points.values(), *singles]})


def _single_fault(fault: Fault, period: FaultPeriod, regions: Collection[str]) -> Fault:
    keys: dict[str, Any] = dict.fromkeys(("name", "every", "count", "after", "when"))
    keys["at"] = _exactly(period.start_ns)
    if fault.when and period.row.trigger:
        # Only the trigger finds the right place among the steps of one instant. It is armed just before.
        keys["when"] = fault.when.model_copy(update={"nth": 1, "probability": 1.0})
        keys["at"] = _exactly(max(0, period.start_ns - 1))
    length = _exactly(max(1, period.end_ns - period.start_ns))
    return fault.fixed_to(period.row, length, regions).model_copy(update=keys)


def _exactly(time_ns: int) -> Range:
    return Range(time_ns / NS_PER_S, time_ns / NS_PER_S)
