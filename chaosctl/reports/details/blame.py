"""Tells which faults have caused the failure of a run, and which only came before it."""

from typing import NamedTuple

from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.reports.details.harms import blamed_faults, distinct_causes


class Blame(NamedTuple):
    """The faults of a failure, each in the order of their start. No fault is in both fields."""

    causes: tuple[FaultPeriod, ...] = ()
    """The faults to which the evidence leads. A report may say "so" or "because" of these."""
    earlier: tuple[FaultPeriod, ...] = ()
    """The other faults that came before the damage. They may have had a part in it, so a report says only "then"."""


def blame_of(run: StoredRun) -> Blame:
    """Return the faults behind the failed checks of a run. Both fields are empty if no check has failed."""
    suspects = [fault for _harm, cause in distinct_causes(run) for fault in cause.faults]
    by_occurrence = {fault.row.occurrence: fault for fault in suspects}
    faults = sorted(by_occurrence.values(), key=lambda fault: fault.start_ns)
    causes = blamed_faults(run)
    return Blame(
        causes=tuple(fault for fault in faults if fault in causes),
        earlier=tuple(fault for fault in faults if fault not in causes),
    )
