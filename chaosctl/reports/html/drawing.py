"""Choose the SVG drawing that explains a failed check in the HTML report.

Two kinds of failure have one. If no order of the operations explains their answers, the history is not linearizable,
and `lanes` draws those operations. If transactions depend on each other in a circle, `cycle` draws the circle.
"""

from chaosctl.analysis.history.files.findings import CheckResult
from chaosctl.analysis.history.recording import Recording
from chaosctl.reports.html import cycle, lanes


def drawing_of(recording: Recording, check: CheckResult) -> str | None:
    """Return the check's drawing as SVG, or None if it has none."""
    if check.contradiction is not None:
        return lanes.draw(lanes.picture_of(recording, check.contradiction))
    return None if check.cycle is None else cycle.draw(recording, check.cycle)
