"""The text report of `chaosctl check` for a history that another tool recorded, such as Jepsen.

    FAIL    linearizable: No valid order of the operations explains this response: process 1 read 2.
            h.edn (register, 4 rows of Jepsen's EDN)
            The rows have no times. chaosctl counts one millisecond per row.

    linearizable: No valid order of the operations explains this response: process 1 read 2.
      process 0 wrote 1 at 0.001 s
      process 1 read 2 at 0.003 s
      longest valid order:
        process 0    write 1                  leaves 1

A history lists the operations of clients with their answers. The report gives each check's verdict, and then the
evidence of those that did not pass. Only a history that is not linearizable gets the longest valid order.
"""

from collections.abc import Iterator

from chaosctl.analysis.importing.checking import CheckedHistory
from chaosctl.recording.files.verdict_document import Counterexample
from chaosctl.recording.recording import Recording
from chaosctl.recording.records import Operation
from chaosctl.support.text import printable, printable_json

MAX_ARGUMENT_CHARS = 40

MAX_ORDER_OPERATIONS = 12
"""Only the end of a longer valid order is shown."""


def text_of(history: CheckedHistory) -> Iterator[str]:
    """Yield the lines, the verdicts first."""
    description = f"{history.data_type}, {len(history.recording.operations)} rows of {history.format}"
    for name, check in history.checks.items():
        yield printable(f"{check.result.upper():8}{name}: {check.why}")
    yield printable(f"        {history.path} ({description})")
    yield from (printable(f"        {note}") for note in history.notes)
    if not history.has_times and any(check.evidence for check in history.checks.values()):
        yield "        The rows have no times. chaosctl counts one millisecond per row."

    for name, check in history.checks.items():
        if check.result == "pass" or not check.evidence:
            continue
        yield ""
        yield printable(f"{name}: {check.why}")
        yield from (printable(f"  {finding.text}") for finding in check.evidence)
        if check.contradiction is not None:
            yield from _valid_order_lines(history.recording, check.contradiction)


def _valid_order_lines(recording: Recording, contradiction: Counterexample) -> Iterator[str]:
    """Yield the last operations of the longest valid order, each with the resulting state."""
    if not contradiction.order:
        return
    rows: dict[int, Operation] = {row.index: row for row in recording.operations}
    last_steps = contradiction.order[-MAX_ORDER_OPERATIONS:]
    omitted = len(contradiction.order) - len(last_steps)
    yield "  longest valid order" + (f", without its first {omitted} operations:" if omitted else ":")
    for step in last_steps:
        row = rows[step.operation]
        argument = "" if row.value is None else f" {printable_json(row.value, MAX_ARGUMENT_CHARS)}"
        client = row.client or f"process {row.process}"
        yield printable(f"    {client:<12} {row.f + argument:<24} leaves {step.state}")
