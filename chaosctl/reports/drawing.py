"""Choose the drawing for a failed check: a linearizability violation (`lanes`) or a dependency cycle (`cycle`)."""

from chaosctl.history.findings import CheckResult
from chaosctl.history.recording import Recording
from chaosctl.reports import cycle, lanes


def drawing_of(recording: Recording, check: CheckResult, max_operations: int = lanes.MAX_OPERATIONS) -> str | None:
    """Return the check's drawing as SVG, or None if it has none."""
    if check.contradiction is not None:
        return lanes.draw(lanes.picture_of(recording, check.contradiction, max_operations))
    return None if check.cycle is None else cycle.draw(recording, check.cycle)
