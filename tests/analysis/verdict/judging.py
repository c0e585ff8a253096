"""Judges recordings that are built by hand."""

from chaosctl.analysis import checks
from chaosctl.analysis.findings.result import Verdict
from chaosctl.analysis.verdict.decide import judge
from chaosctl.experiment.model import ExpectTable
from chaosctl.recording.files.measurements import RunMetrics
from tests.analysis.checks.recording_builder import RecordingBuilder

SAFETY = "election-safety"


def verdict_of(run: RecordingBuilder, expect: ExpectTable | None = None, *, checks=(SAFETY,), metrics=None):
    """Judge a run. By default it is expected to pass, has one check, and has no metrics."""
    return judge(run.recording(), expect or ExpectTable(), list(checks), RunMetrics(metrics or {}))


def assert_documented_and_unknown_without_data(name):
    result = verdict_of(RecordingBuilder(), checks=[name])
    assert result.checks[name].result == Verdict.UNKNOWN
    assert "does not fit" not in result.checks[name].why
    assert checks.describe_check(name)


def assert_says(reasons: list[str], phrase: str | None) -> None:
    """Assert that there is exactly one reason, which contains the phrase. For None, there must be no reason."""
    assert len(reasons) == (0 if phrase is None else 1), reasons
    assert all(phrase in reason for reason in reasons), reasons
