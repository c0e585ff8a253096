"""The rows that a report has for the steps of a recording."""

from chaosctl.analysis.facts.steps import recorded_steps
from chaosctl.recording.recording import Recording
from chaosctl.reports.timeline.steps import StepRow, ineffective_faults, step_row


def step_rows(recording: Recording) -> list[StepRow]:
    """Return a row for each step that had an effect."""
    ineffective = ineffective_faults(recording)
    return [step_row(recording, step) for step in recorded_steps(recording) if step.end.fault not in ineffective]
