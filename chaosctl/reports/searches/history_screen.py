"""The screen of `chaosctl check` for a history that another tool recorded, such as Jepsen.

    ✗ FAIL  h.edn  ·  register, 4 rows of Jepsen's EDN
      No valid order of the operations explains this response: process 1 read 2.

    ✗ linearizable     violated

                       longest valid order   leaves
      process 0                    write 1        1

      process 0 wrote 1 at 0.001 s
      process 1 read 2 at 0.003 s

A history has no folder for `chaosctl report`, so this screen has all its evidence and assumptions.
"""

from chaosctl.analysis.checks.evidence import client_name
from chaosctl.analysis.importing.checking import CheckedHistory
from chaosctl.recording.files.verdict_document import Counterexample, Verdict
from chaosctl.reports.screen.blocks import GateLine, Headline, NoteLine, Screen, StepLine, ValueTable
from chaosctl.reports.screen.gate import violation_line
from chaosctl.support.text import as_sentence, join_sentences, printable, printable_json

MAX_ARGUMENT_CHARS = 40

MAX_ORDER_OPERATIONS = 6
"""Only the end of a longer valid order is shown."""


def history_screen(history: CheckedHistory) -> Screen:
    """Return the screen, whose answer is that of the first check with the worst result."""
    verdict = Verdict.worst([check.result for check in history.checks.values()])
    main = next(check for check in history.checks.values() if check.result is verdict)
    gate, steps = [], []
    for name, check in history.checks.items():
        if check is main:
            gate.append(_main_line(verdict, name, history))
        else:
            gate.append(GateLine(check.result, name, printable(check.why)))
        if check.result is not Verdict.PASS:
            steps += [StepLine("", printable(each.text)) for each in check.evidence]
    notes = [join_sentences(main.detail, main.advice), *history.notes]
    if steps and not history.has_times:
        notes.append("The rows have no times, so chaosctl counts one millisecond per row.")
    subject = [history.data_type, f"{len(history.recording.operations):,} rows of {history.format}"]
    return Screen(
        headline=Headline(verdict, verdict.upper(), printable(history.path), subject),
        answer=printable(as_sentence(main.claim)),
        gate=gate,
        table=_valid_order(history, main.contradiction) if main.contradiction else None,
        steps=steps,
        notes=[NoteLine("Note", printable(text)) for text in notes if text],
    )


def _main_line(verdict: Verdict, name: str, history: CheckedHistory) -> GateLine:
    """Return a short line for the check whose claim is the answer."""
    if verdict is Verdict.FAIL:
        return violation_line(verdict, name, history.recording.info.data_type)
    if verdict is Verdict.PASS:
        return GateLine(verdict, name, "no violation")
    return GateLine(verdict, name, "this history could not decide it")


def _valid_order(history: CheckedHistory, contradiction: Counterexample) -> ValueTable | None:
    """Return the last operations of the longest valid order, each with the resulting state."""
    operations = {row.index: row for row in history.recording.operations}
    rows = []
    for step in contradiction.order[-MAX_ORDER_OPERATIONS:]:
        row = operations[step.operation]
        argument = "" if row.value is None else f" {printable_json(row.value, MAX_ARGUMENT_CHARS)}"
        rows.append([printable(cell) for cell in (client_name(row), row.f + argument, step.state)])
    return ValueTable(("end of the longest valid order", "leaves"), rows) if rows else None
