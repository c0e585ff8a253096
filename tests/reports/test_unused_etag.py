"""A pass says that it has not looked for lost updates, if the service offers a version that the file leaves unused."""

from pathlib import Path

import pytest

from chaosctl.analysis.metrics import measure_all
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Verdict, VerdictDocument
from chaosctl.reports.details.limits import untested
from chaosctl.reports.screen.notes import notes_of
from tests.analysis.checks.record_histories import records_run


@pytest.mark.parametrize(
    ("write", "events", "versioned", "is_named"),
    [
        ("update 1 2", "n1 etag_seen", (), True),
        ("update 1 2", "n1 etag_seen", ("delete",), True),
        ("update 1 2", "n1 etag_seen", ("update",), False),
        ("update 1 2", "", (), False),
        ("delete 1", "n1 etag_seen", (), False),
    ],
)
def test_an_etag_that_no_update_sends_is_a_limit(write, events, versioned, is_named):
    run = records_run(f"create 1 id=1; {write}", options={"versioned": versioned}).events(events)
    assert any("ETag" in limit for limit in untested(run.recording())) == is_named


def test_the_first_screen_of_a_pass_names_the_etag_once_and_before_the_gaps_of_the_quick_plan():
    run = records_run("create 1 id=1; update 1 2; final 1 2")
    run.events('n1 etag_seen; !runner quick_plan left_to_default_plan=["pause-n1"]')
    verdict = VerdictDocument(verdict=Verdict.PASS)
    notes = notes_of(StoredRun(Path(), {}, run.recording(), verdict, measure_all(run.recording())))
    etag, gap = (note.text for note in notes[:2])
    assert "ETag" in etag
    assert "pause-n1" in gap
    assert sum("ETag" in note.text for note in notes) == 1
