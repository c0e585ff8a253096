"""GitHub Actions annotations that point at the lines of an experiment whose expectations were not met.

The format and its escapes are from "Workflow commands for GitHub Actions", section "Setting an error message".
"""

from collections.abc import Iterator

from chaosctl.errors import BadInput, ChaosctlError, Diagnostic
from chaosctl.experiment.toml_positions import locate
from chaosctl.history.findings import BaselineComparison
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
    if run.verdict is None or run.verdict.as_expected:
        return
    keys = locate(text).keys
    expect_line = keys[("expect",)].line if ("expect",) in keys else 1
    count = 0
    for number, threshold in enumerate(run.verdict.thresholds):
        place = keys.get(("expect", "thresholds", number))
        if threshold.valid != "pass":
            (statement,) = summary.thresholds_of(run, [threshold])
            line = place.line if place is not None else expect_line
            yield command(threshold.valid, file, line, statement.name, statement.text)
            count += 1
    for name, check in run.verdict.checks.items():
        if check.valid != "pass":
            yield command(check.valid, file, expect_line, printable(name), printable(check.why))
            count += 1
    if not count:
        yield command("fail", file, expect_line, story_of(run).name, story_of(run).expectation)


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


def _escape_data(text: str) -> str:
    return text.replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A")


def _escape_property(text: str) -> str:
    return _escape_data(text).replace(":", "%3A").replace(",", "%2C")
