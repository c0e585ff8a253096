"""A logged error is given as the cause of failed requests only if it can be one."""

import pytest

from chaosctl.reports.screen.trouble import troubles_of
from tests.reports.service_logs import logged

ERROR = "ERROR the pool is closed"
FAILURES_MS = (1010, 1020, 1030)


def trouble(store, outcomes, logged_ms):
    """Return the sentence about requests that end like this, before the first fault."""
    calls = [(at_ms, 50, *outcome) for at_ms, outcome in zip(FAILURES_MS, outcomes, strict=True)]
    run = logged(store, [(at_ms, "n1", ERROR) for at_ms in logged_ms], calls=calls)
    [sentence] = [text for text in troubles_of(run, run.verdict) if text.startswith("3 requests failed")]
    return sentence


SERVER_ERROR = ("info:crash", 500)
TIMEOUT = ("info:timeout", 0)


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(
    ("outcomes", "logged_ms", "cause"),
    [
        ([SERVER_ERROR] * 3, [1040, 1050], ERROR),
        ([SERVER_ERROR] * 3, [1040, 3000], ERROR),
        ([SERVER_ERROR] * 3, [100, 1040, 1050], "status 500"),
        ([TIMEOUT] * 3, [1040, 1050], "timeout"),
        ([TIMEOUT, TIMEOUT, SERVER_ERROR], [1040, 1050], "timeout"),
    ],
    ids=["cause", "cause that returns in a fault", "routine", "timeouts", "mostly timeouts"],
)
def test_the_log_is_quoted_only_for_what_it_can_explain(store, outcomes, logged_ms, cause):
    assert trouble(store, outcomes, logged_ms).endswith(f": {cause}")
