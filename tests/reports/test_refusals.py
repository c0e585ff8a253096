"""The hint to declare an HTTP status as `refused` names only requests that have a table in the file."""

from chaosctl.reports.details.rejections import undeclared_status_hints
from tests.analysis.checks.recording_builder import RecordingBuilder


def test_the_requests_of_a_scenario_get_no_hint_but_an_operation_beside_them_does():
    run = RecordingBuilder('!n1 scenario_learned request_count=1 other_operations=["pay"]', client_kind="failover")
    for start_ms in range(100, 1100, 100):
        run.call("browse", start_ms, start_ms + 10, "info:crash")
        run.call("pay", start_ms + 20, start_ms + 30, "info:crash")
    recording = run.recording()
    for row in recording.operations:
        if row.error:
            row.status = 503

    [hint] = undeclared_status_hints(recording)

    assert "10 of 10 pay" in hint
    assert "refused = [503]" in hint
    assert "browse" not in hint
