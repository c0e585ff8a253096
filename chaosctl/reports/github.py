"""GitHub Actions annotations that point at the lines of an experiment whose expectations were not met.

The format and its escapes are from "Workflow commands for GitHub Actions", section "Setting an error message".
"""

from collections.abc import Iterator

from chaosctl.errors import BadInput, ChaosctlError, Diagnostic
from chaosctl.experiment.toml_positions import locate
from chaosctl.history.findings import BaselineComparison, Findings
from chaosctl.history.folder import StoredRun
from chaosctl.reports import baseline_text, summary
from chaosctl.reports.story import story_of
from chaosctl.text import printable


def annotations(run: StoredRun, file: str, text: str) -> Iterator[str]:
    """Yield annotations for an unexpected verdict or a regression. `text` is the content of the experiment `file`.

    A threshold is annotated at its own line. Checks are annotated at `[expect]`, or at line 1 without that table.
    """
    if run.baseline is not None and run.is_worse:
        yield worse_than_baseline(run.baseline, file)
    if run.verdict is not None and not run.verdict.as_expected:
        yield from _unmet_expectations(run, run.verdict, file, text)


def worse_than_baseline(comparison: BaselineComparison, file: str) -> str:
    """Return the annotation of an experiment that is worse than its baseline."""
    return command("fail", file, 1, "Worse than the baseline", baseline_text.what_got_worse(comparison, briefly=True))


def errors(error: ChaosctlError) -> Iterator[str]:
    """Yield an annotation for each diagnostic of bad input, or a single one for any other error."""
    for diagnostic in error.diagnostics if isinstance(error, BadInput) else [Diagnostic("", 0, 0, "", str(error))]:
        message = f"{diagnostic.path}: {diagnostic.what}" if diagnostic.path else diagnostic.what
        if diagnostic.file and not diagnostic.file.startswith("-"):
            yield command("fail", diagnostic.file, max(diagnostic.line, 1), "chaosctl", message)
        else:
            yield f"::error title=chaosctl::{_escape_data(message)}"


def command(valid: str, file: str, line: int, title: str, message: str) -> str:
    """Format an annotation: an error if `valid` is "fail", otherwise a warning."""
    level = "error" if valid == "fail" else "warning"
    place = f"file={_escape_property(file)},line={line},title={_escape_property(title)}"
    return f"::{level} {place}::{_escape_data(message)}"


def _unmet_expectations(run: StoredRun, findings: Findings, file: str, text: str) -> list[str]:
    positions = locate(text).keys
    expect = positions.get(("expect",))
    expect_line = 1 if expect is None else expect.line

    commands = []
    for number, threshold in enumerate(summary.thresholds_of(run, findings.thresholds)):
        if threshold.valid != "pass":
            position = positions.get(("expect", "thresholds", number))
            line = expect_line if position is None else position.line
            commands.append(command(threshold.valid, file, line, threshold.name, threshold.text))
    for name, check in findings.checks.items():
        if check.valid != "pass":
            commands.append(command(check.valid, file, expect_line, printable(name), printable(check.why)))

    if not commands:  # For example, everything passed although a failure was expected.
        story = story_of(run)
        commands.append(command("fail", file, expect_line, story.name, story.expectation))
    return commands


def _escape_data(text: str) -> str:
    return text.replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A")


def _escape_property(text: str) -> str:
    return _escape_data(text).replace(":", "%3A").replace(",", "%2C")
