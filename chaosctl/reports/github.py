"""A run inside GitHub Actions: annotations at the lines of the experiment that were not met, and a step summary.

Workflow commands as GitHub documents them ("Workflow commands for GitHub Actions", Setting an error message).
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
    """Yield a line for each threshold and check that is not as the file expects; `text` is the experiment's.

    A threshold is shown at its own line, all else at `[expect]`, or at the first line where there is none.
    """
    if run.baseline is not None and run.is_worse:
        yield worse_than_baseline(run.baseline, file)
    if run.verdict is None or run.verdict.as_expected:
        return
    keys = locate(text).keys
    expect = keys[("expect",)].line if ("expect",) in keys else 1
    said = 0
    for number, limit in enumerate(run.verdict.thresholds):
        place = keys.get(("expect", "thresholds", number))
        if limit.valid != "pass":
            (statement,) = summary.thresholds_of(run, [limit])
            line = place.line if place is not None else expect
            yield command(limit.valid, file, line, statement.name, statement.text)
            said += 1
    for name, check in run.verdict.checks.items():
        if check.valid != "pass":
            yield command(check.valid, file, expect, printable(name), printable(check.why))
            said += 1
    if not said:
        yield command("fail", file, expect, story_of(run).name, story_of(run).expectation)


def worse_than_baseline(found: BaselineComparison, file: str) -> str:
    """Return the annotation of an experiment that is worse than its baseline."""
    return command("fail", file, 1, "Worse than the baseline", baseline_text.what_got_worse(found, briefly=True))


def errors(error: ChaosctlError) -> Iterator[str]:
    """Yield an annotation for each mistake in the user's input, or one for any other error."""
    for mistake in error.diagnostics if isinstance(error, BadInput) else [Diagnostic("", 0, 0, "", str(error))]:
        what = f"{mistake.path}: {mistake.what}" if mistake.path else mistake.what
        if mistake.file and not mistake.file.startswith("-"):
            yield command("fail", mistake.file, max(mistake.line, 1), "chaosctl", what)
        else:
            yield f"::error title=chaosctl::{_data(what)}"


def command(valid: str, file: str, line: int, title: str, message: str) -> str:
    """Return an annotation: an error where `valid` is fail, else a warning."""
    level = "error" if valid == "fail" else "warning"
    place = f"file={_property(file)},line={line},title={_property(title)}"
    return f"::{level} {place}::{_data(message)}"


def _data(text: str) -> str:
    return text.replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A")


def _property(text: str) -> str:
    return _data(text).replace(":", "%3A").replace(",", "%2C")
