"""The step from format 5 to format 6."""

from chaosctl.recording.migration import OldFile, Step, Table


def _run(run: Table, source: OldFile) -> None:
    """Apply each change of run.json."""


STEP: Step = {"run.json": _run}
