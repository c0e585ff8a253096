"""The steps of evidence that take the place of the table after a failed check."""

from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.details.anomalies import failed_checks
from chaosctl.reports.screen.blocks import Step
from chaosctl.reports.wording.formatting import time_text
from chaosctl.support.text import printable

MAX_STEPS = 5


def steps_of(run: StoredRun) -> list[Step]:
    """Return at most MAX_STEPS steps that lead to the gravest violation, in order."""
    for check in failed_checks(run).values():
        timed = sorted((each.time_ns, each.untimed_text or each.text) for each in check.evidence if each.time_ns)
        return [Step(time_text(time_ns), printable(text)) for time_ns, text in timed[-MAX_STEPS:]]
    return []
