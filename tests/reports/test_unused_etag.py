"""A pass says that it has not looked for lost updates, if the service offers a version that the file leaves unused."""

import pytest

from chaosctl.reports.details.limits import untested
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
