"""Reads a metric in a form that a table of expected values can hold: `0.5`, `AtLeast(0.5)` or `Between(0.4, 0.5)`."""

from typing import NamedTuple

from chaosctl.recording.files.measurements import MeasuredValue
from tests.analysis.metrics.run_builder import RunBuilder


class AtLeast(NamedTuple):
    value: float


class Between(NamedTuple):
    lowest: float
    highest: float


Claim = float | AtLeast | Between | None


def claim(run: RunBuilder, name: str, **selection: str) -> Claim:
    """Return what a metric says about the true value, or None if it was not measured."""
    return claim_of(run.metric(name, **selection))


def claims_by_phase(run: RunBuilder, name: str) -> list[Claim]:
    """Return the claims for the whole run, and for the phases before, during and after the faults."""
    metrics = run.metrics()
    return [claim_of(metrics.find(name, phase=phase)) for phase in ("all", "before", "faults", "after")]


def claim_of(measured: MeasuredValue | None) -> Claim:
    if measured is None:
        return None
    if measured.is_lower_bound:
        return AtLeast(measured.value)
    if measured.bounds:
        return Between(*measured.bounds)
    return measured.value
