"""The check `rolls-out`."""

import pytest

from tests.analysis.checks.recording_builder import RecordingBuilder

UPGRADE = "!n1 stage_began stage=new; !n1 version_changed version=new; !n1 exited status=0; !n1/1 started"
FAILED_START = "!n1/1 exited status=1 expected=false was_starting=true error=ImportError"
ROLLBACK = "!n1 version_changed version=old; !n1/2 started"


@pytest.mark.parametrize(
    ("events", "verdict", "words"),
    [
        ("!n1 started", "unknown", []),
        (f"{UPGRADE}; !n1/1 ready", "pass", []),
        (f"{UPGRADE}; {FAILED_START}; !n1/2 started; !n1/2 ready", "pass", []),
        (f"{UPGRADE}; {FAILED_START}; {ROLLBACK}; !n1/2 ready", "fail", ["new version", "ImportError"]),
        (f"{UPGRADE}; !n1/1 ready; {ROLLBACK}; {FAILED_START}", "fail", ["old version", "ImportError"]),
        ("!n1 stage_began stage=migrated; !n1 migration_failed why=UndefinedTable", "fail", ["UndefinedTable"]),
    ],
)
def test_a_version_must_become_ready_and_a_migration_must_succeed(events, verdict, words):
    result = RecordingBuilder(events).check("rolls-out")
    assert result.result == verdict
    assert all(word in result.claim for word in words)
