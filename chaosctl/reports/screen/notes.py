"""The notes of a run: what chaosctl has adapted, what a pass has not tested, and trouble without a fault."""

from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.screen.blocks import Note
from chaosctl.reports.summary.adapted import adapted_rows, question_rows
from chaosctl.reports.summary.summary import summary_of


def notes_of(run: StoredRun) -> list[Note]:
    """Return all notes, the most important first."""
    summary = summary_of(run)
    notes = [Note("Trouble", text) for text in summary.doubts]
    notes += [Note("Adapted", row.value) for row in adapted_rows(run.recording)]
    notes += [Note("Tested", row.value) for row in question_rows(run.recording)]
    return notes + [Note("Untested", text) for text in summary.brief_limits]
