"""GitHub Actions annotations that point at the lines of an experiment whose expectations were not met.

    ::error file=crash.toml,line=21,title=availability::94.2 %25, threshold: at least 95 %25

The format and its escapes are from "Workflow commands for GitHub Actions", section "Setting an error message".

GitHub shows each annotation beside that line of the experiment file. There are three occasions: an unexpected verdict,
results that are worse than the saved ones (the baseline), and an error that prevented the run.
"""

from collections.abc import Iterator

from chaosctl.experiment.toml.positions import locate
from chaosctl.recording.files.search_documents import BaselineComparison
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import VerdictDocument
from chaosctl.reports.details import tables
from chaosctl.reports.searches import baseline_text
from chaosctl.reports.summary.incidents import check_groups
from chaosctl.reports.summary.summary import summary_of
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.support.errors import BadInput, ChaosctlError, Diagnostic
from chaosctl.support.text import escape_controls, printable


def run_annotations(run: StoredRun, file: str, experiment_toml: str) -> Iterator[str]:
    """Yield annotations for an unexpected verdict or a regression. `experiment_toml` is the content of `file`.

    A threshold is annotated at its own line. Checks are annotated at `[expect]`, or at line 1 without that table.
    """
    if run.unmet_baseline:
        yield baseline_annotation(run.unmet_baseline, file)
    if run.verdict is not None and not run.verdict.as_expected:
        yield from _unmet_expectations(run, run.verdict, file, experiment_toml)


def baseline_annotation(comparison: BaselineComparison, file: str) -> str:
    """Return the annotation of an experiment that is worse than its baseline, or cannot be compared with it."""
    message = " ".join([baseline_text.reason(comparison, without_table=True), *baseline_text.caveats_of(comparison)])
    title = "Worse than the baseline" if comparison.worse else "Not compared with the baseline"
    return format_annotation(comparison.verdict, file, 1, title, message)


def error_annotations(error: ChaosctlError) -> Iterator[str]:
    """Yield an annotation for each diagnostic of bad input, or a single one for any other error."""
    diagnostics = error.diagnostics if isinstance(error, BadInput) else [Diagnostic("", 0, 0, "", str(error))]
    for diagnostic in diagnostics:
        message = f"{diagnostic.path}: {diagnostic.what}" if diagnostic.path else diagnostic.what
        is_option = diagnostic.file.startswith("-")  # Such as --set, which has no line to point at.
        if diagnostic.file and not is_option:
            yield format_annotation("fail", diagnostic.file, max(diagnostic.line, 1), "chaosctl", message)
        else:
            yield f"::error title=chaosctl::{_escape_data(message)}"


def format_annotation(verdict: str, file: str, line: int, title: str, message: str) -> str:
    """Format an annotation: an error if the verdict is "fail", otherwise a warning."""
    level = "error" if verdict == "fail" else "warning"
    properties = f"file={_escape_property(file)},line={line},title={_escape_property(title)}"
    return f"::{level} {properties}::{_escape_data(message)}"


def _unmet_expectations(run: StoredRun, verdict: VerdictDocument, file: str, experiment_toml: str) -> list[str]:
    """Return an annotation for each unmet threshold, incident and unknown check, and at least one."""
    # A position is keyed by its path in the TOML. ("expect", "thresholds", 0) is the first threshold.
    positions = locate(experiment_toml).keys
    expect = positions.get(("expect",))
    expect_line = 1 if expect is None else expect.line

    annotations = []
    if run.recording.is_interrupted and verdict.verdict == "unknown":  # No line of the file is to blame.
        return [f"::warning title=chaosctl::{_escape_data(f'{file}: {printable(verdict.why)}')}"]
    for number, threshold in enumerate(tables.threshold_lines(run)):
        if threshold.result != "pass":
            position = positions.get(("expect", "thresholds", number))
            line = expect_line if position is None else position.line
            annotations.append(format_annotation(threshold.result, file, line, threshold.name, threshold.text))
    for group in check_groups(run):
        message = join_nonempty(" ", printable(group.check.why), group.also_failed)
        annotations.append(format_annotation("fail", file, expect_line, printable(group.name), message))
    for name, check in verdict.checks.items():
        if check.result == "unknown":
            title, message = printable(name), printable(check.why)
            annotations.append(format_annotation(check.result, file, expect_line, title, message))

    if not annotations:  # For example, everything passed although a failure was expected.
        summary = summary_of(run)
        annotations.append(format_annotation("fail", file, expect_line, summary.name, summary.expectation))
    return annotations


def _escape_data(text: str) -> str:
    return escape_controls(text, keep="\r\n\t").replace("%", "%25").replace("\r", "%0D").replace("\n", "%0A")


def _escape_property(text: str) -> str:
    return _escape_data(text).replace(":", "%3A").replace(",", "%2C")
