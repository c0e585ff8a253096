"""The rows that a report has for the steps of a recording."""

from pathlib import Path

from chaosctl.analysis.facts.run.steps import recorded_steps
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.limits import ineffective_faults
from chaosctl.reports.timeline.steps import StepRow, step_row


def step_rows(recording: Recording) -> list[StepRow]:
    """Return a row for each step that had an effect."""
    ineffective = ineffective_faults(recording)
    run = StoredRun(Path(), {}, recording, verdict=None, metrics=None)
    return [step_row(run, step) for step in recorded_steps(recording) if step.end.fault not in ineffective]
