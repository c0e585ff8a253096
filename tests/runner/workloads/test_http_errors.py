"""What clients make of a 429, a 503 and a rejected repeat. The system is limited_notes.py."""

import pytest

from chaosctl.analysis.findings.overload import rate_limit_advice
from chaosctl.recording.calls import calls_of, workload_calls
from chaosctl.reports.details.rejections import refused_503_hint, server_error_note
from chaosctl.support.units import NS_PER_S
from tests.runner.workloads.limited_experiment import NOTES

REPEATED = 'workload.options={ sends = ["create", "read"], reads = 0, retried = ["create"], create_retries = 2 }'


def final_reads(run):
    return [call for call in calls_of(run.finished.recording) if call.invoked.final]


@pytest.mark.thorough
@pytest.mark.parametrize(("response", "availability"), [("refused", 1), ("503", 0)])
def test_only_a_refused_read_moves_uncounted(simulate, response, availability):
    run = simulate(NOTES, overrides=["system.nodes=2", f'system.options.n2_reads="{response}"', "recovery_timeout=1s"])
    recording = run.finished.recording
    assert run.metric("availability", f="read", node="n2") == availability
    assert ("refused = [503]" in refused_503_hint(recording)) == (response == "503")
    assert ("status 503" in server_error_note(recording)) == (response == "503")


def test_a_load_above_the_limit_loses_what_the_limit_rejects(simulate):
    run = simulate(NOTES, overrides=["system.options.limit=15", REPEATED])
    assert run.metric("availability") <= 0.55  # The limit is half of the load, and repeats use some of it.
    assert len(workload_calls(run.finished.recording)) >= 55


@pytest.mark.thorough
def test_the_advised_rate_is_below_the_limit(simulate):
    recording = simulate(NOTES, overrides=["system.options.limit=10"]).finished.recording
    failures = [call for call in workload_calls(recording) if not call.has_result]
    [override] = rate_limit_advice(recording, failures).settings
    assert simulate(NOTES, overrides=["system.options.limit=10", override]).metric("availability") == 1


def test_final_reads_wait_for_the_limit_and_cover_every_record(simulate):
    run = simulate(NOTES, overrides=["system.options.limit=40", "system.options.retry_after=2", "duration=4s"])
    created = {call.invoked.value[0] for call in calls_of(run.finished.recording, "create") if call.outcome == "ok"}
    assert run.verdict == "pass", run.why
    assert run.metric("availability") == 1
    assert {call.invoked.value[0] for call in final_reads(run) if call.outcome == "ok"} == created
    assert max(call.elapsed_ns for call in final_reads(run)) >= 2 * NS_PER_S


def test_a_quota_that_is_used_up_gives_unknown_after_a_bounded_wait(simulate):
    run = simulate(NOTES, overrides=["system.options.quota_until=2", "system.options.retry_after=3600"])
    assert run.verdict == "unknown"
    assert "429" in run.why
    assert final_reads(run)[-1].ended_ns < 30 * NS_PER_S


def test_a_rejected_repeat_is_no_failure(simulate):
    run = simulate(NOTES, overrides=[REPEATED])
    rejected = [call for call in calls_of(run.finished.recording) if call.last.status == 400]
    assert rejected
    assert all(call.has_result for call in rejected)
    assert run.metric("availability") == 1


def test_a_400_for_every_attempt_counts(simulate):
    run = simulate(NOTES, overrides=[REPEATED, "system.options.creates_until=1", "recovery_timeout=1s"])
    calls = workload_calls(run.finished.recording)
    created = {call.invoked.value[0] for call in calls_of(run.finished.recording, "create") if call.outcome == "ok"}
    assert 0 < len(created) < len(calls)
    assert run.metric("availability") == pytest.approx(len(created) / len(calls))
