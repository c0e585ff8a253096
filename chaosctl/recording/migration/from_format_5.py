"""The step from format 5 to format 6."""

from chaosctl.recording.migration import OldFile, Step, Table
from chaosctl.recording.migration.options_of_format_5 import state_facts
from chaosctl.recording.migration.wording_of_format_5 import state_wording


def _run(run: Table, _source: OldFile) -> None:
    """Apply each change of run.json."""
    state_facts(run["declared"])


STEP: Step = {"run.json": _run, "verdict.json": state_wording}
