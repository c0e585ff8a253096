"""The fault table of a stepwise run, which applies one fault at a time and waits for recovery after each.

Times are in milliseconds. The value of a read is `[key, value]`.
"""

import pytest

from tests.analysis.metrics.run_builder import RunBuilder
from tests.reports.timeline.step_rows import step_rows


@pytest.mark.parametrize("later_read", ["ok", "info:crash"])
def test_service_has_not_recovered_if_an_old_key_is_never_read_again(later_read):
    run = (
        RunBuilder(subject_kind="service", waits_for_recovery=True)
        .fault(1000, 1500, "pause")
        .fault(3000, 3500, "crash")
    )
    run.event(2000, "", "step_ended", "runner", fault="pause", has_recovered=True)
    run.event(4000, "", "step_ended", "runner", fault="crash", has_recovered=True)

    # The old key is readable again after the pause.
    run.call(1100, 5, "info:crash", value=["old", None])
    run.call(1600, 5, "ok", value=["old", None])

    # After the crash, a new key is readable. For the old key, `later_read` decides.
    run.call(3600, 5, "info:crash", value=["old", None])
    run.call(5000, 5, later_read, value=["old", None])
    run.call(3700, 5, value=["new", None])

    # The final read gets no answer in either case.
    run.call(9000, 5, "info:crash", value=["old", None], final=True)
    unserved = [{"node": "n1", "kind": "read", "error": "crash", "is_final": True}]
    run.event(9900, "", "not_recovered", "runner", since_ns=0, until_ns=1, timeout_ns=1, unserved=unserved)

    after_pause, after_crash = (row.recovery for row in step_rows(run.recording))
    assert "0.50 s" in after_pause
    assert ("0.50 s" in after_crash) == (later_read == "ok")
