"""The text report for an imported history: each check's verdict, its evidence, and the longest valid order."""

from collections.abc import Iterator

import msgspec

from chaosctl.history.findings import CheckResult, Contradiction
from chaosctl.history.recording import Recording
from chaosctl.history.records import Operation
from chaosctl.text import printable, printable_json

MAX_ORDER_OPERATIONS = 12
"""Only the end of a longer valid order is shown."""


class CheckedHistory(msgspec.Struct, frozen=True):
    """An imported history, the model that it was checked against, and the results."""

    path: str
    format: str
    model: str
    has_times: bool
    recording: Recording
    checks: dict[str, CheckResult]
    notes: list[str] = msgspec.field(default_factory=list)
    """Assumptions that the import had to make, as sentences."""


def text_of(history: CheckedHistory) -> Iterator[str]:
    """Yield the lines, the verdicts first."""
    about = f"{history.model}, {len(history.recording.operations)} rows of {history.format}"
    for name, check in history.checks.items():
        yield printable(f"{check.valid.upper():8}{name}: {check.why}")
    yield printable(f"        {history.path} ({about})")
    yield from (printable(f"        {note}") for note in history.notes)
    if not history.has_times and any(check.evidence for check in history.checks.values()):
        yield "        The rows have no times. chaosctl counts one millisecond per row."
    for name, check in history.checks.items():
        if check.valid == "pass" or not check.evidence:
            continue
        yield ""
        yield printable(f"{name}: {check.why}")
        yield from (printable(f"  {finding.text}") for finding in check.evidence)
        if check.contradiction is not None:
            yield from _order(history.recording, check.contradiction)


def _order(recording: Recording, contradiction: Contradiction) -> Iterator[str]:
    """Yield the last operations of the longest valid order, each with the resulting state."""
    if not contradiction.order:
        return
    rows: dict[int, Operation] = {row.index: row for row in recording.operations}
    shown = contradiction.order[-MAX_ORDER_OPERATIONS:]
    more = len(contradiction.order) - len(shown)
    yield "  longest valid order" + (f", without its first {more} operations:" if more else ":")
    for effect in shown:
        row = rows[effect.operation]
        argument = "" if row.value is None else f" {printable_json(row.value, 40)}"
        client = row.client or f"process {row.process}"
        yield printable(f"    {client:<12} {row.f + argument:<24} leaves {effect.state}")
