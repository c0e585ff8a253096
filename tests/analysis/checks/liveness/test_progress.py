"""Which exits and outages fail a run. Recovery is tested with whole runs, in tests/runner/test_recovery.py.

An exit is `expected` if a fault caused it. Each event is written as `node event field=value`. `@100` sets its time in
ms, and `!` marks an event that the runner recorded.
"""

import pytest

from tests.analysis.checks.recording_builder import MS, RecordingBuilder

EXITED = "@0 !n2 ready incarnation=0; @700 !n2 exited incarnation=0 status=2 error=panic"
RESTART_FAILED = "@800 !n2 exited incarnation=1 expected=false was_starting=true status=1 error=corrupt"
GAVE_UP = (
    f"@14000 !runner not_recovered since_ns={10_000 * MS} until_ns={14_000 * MS} timeout_ns={4000 * MS}"
    ' unserved=[{"node":"n1","kind":"read","error":"net-timeout","is_required":true}]'
)


def test_an_outage_names_every_kind_of_operation_that_stayed_down():
    both = GAVE_UP.replace("}]", '},{"node":"n1","kind":"write","error":"net-timeout","is_required":true}]')
    assert '"read" and "write"' in RecordingBuilder(both).call("read", 0, 5).check("progress").why


@pytest.mark.parametrize(
    ("events", "may_exit", "why"),
    [
        (f"{EXITED} expected=true", False, ""),
        (f"{EXITED} expected=false", True, ""),
        (f"{EXITED} expected=false", False, "n2 exited unexpectedly at 0.700 s with status 2: 'panic'."),
        (
            f"{EXITED} expected=true; {RESTART_FAILED}",
            True,
            "n2 could not restart: it exited at 0.800 s with status 1",
        ),
        (f"{RESTART_FAILED} has_timed_out=true", False, "n2 could not restart: it was still not ready at 0.800 s"),
        (f"{EXITED} expected=true; {RESTART_FAILED}; @900 !n2 ready incarnation=2", True, ""),
    ],
)
def test_an_exit_fails_unless_a_fault_caused_it_or_the_file_allows_it(events, may_exit, why):
    result = RecordingBuilder(events, tolerates_exits=may_exit).call("read", 0, 5).check("progress")
    assert result.result == ("fail" if why else "pass")
    assert result.why.startswith(why)


@pytest.mark.parametrize(
    ("last_write_ms", "has_timed_out", "is_busy", "verdict"),
    [
        (700, "true", True, "unknown"),
        (300, "true", True, "fail"),
        (700, "false", True, "fail"),
        (700, "true", False, "fail"),
    ],
)
def test_a_recovery_that_a_busy_machine_slows_down_is_no_hang(last_write_ms, has_timed_out, is_busy, verdict):
    events = (
        "@200 !n2 started incarnation=1; !n2 waited_for_cpu length_ns=1 waited_ns=0; "
        f'@{last_write_ms} !n2 file_step_seen step=["write","wal","","recovery."] count=1024; '
        f"{RESTART_FAILED} has_timed_out={has_timed_out}"
    )
    if is_busy:
        events += f"; @900 !runner rate_not_kept late=27 due=853 lag_ns={340 * MS}"
    assert RecordingBuilder(events).call("read", 0, 5).check("progress").result == verdict


@pytest.mark.parametrize(("server", "valid"), [("n2", "unknown"), ("n1", "fail")])
def test_an_application_is_not_blamed_for_a_server_that_cannot_start_again(server, valid):
    run = RecordingBuilder(f"{EXITED} expected=true; {RESTART_FAILED}", tolerates_exits=True, server_nodes=(server,))
    assert run.call("read", 0, 5).check("progress").result == valid


def test_a_fault_that_never_started_does_not_excuse_a_service_that_hangs():
    run = (
        RecordingBuilder(GAVE_UP, subject_kind="service")
        .call("read", 0, 5)
        .call("read", 1000, 2000, "info:net-timeout")
    )
    assert run.check("progress").result == "fail"
    assert run.fault_row("never", 8000).check("progress").result == "fail"


def test_an_outage_is_blamed_on_the_last_fault_that_started():
    run = RecordingBuilder(GAVE_UP, waits_for_recovery=True).call("read", 0, 5).fault(1000, 2000)
    assert "requests after split," in run.fault_row("never", 8000, name="crash").check("progress").why


def test_timeouts_are_not_blamed_on_a_fault_that_never_started():
    run = RecordingBuilder(workload="key-value").call("read", 7500, 8500, "info:net-timeout").fault_row("never", 8000)
    assert "set workload.timeout" in run.check("progress").why


@pytest.mark.parametrize(
    ("pattern", "cause", "verdict"),
    [("raft", "bug", "fail"), ("mine.py", "user_error", "fail"), ("mine.py", "bug", "unknown")],
)
def test_an_exception_fails_the_pattern_whose_code_has_raised_it(pattern, cause, verdict):
    run = RecordingBuilder(f"{EXITED} expected=false {cause}=KeyError", pattern=pattern).call("read", 0, 5)
    result = run.check("progress")
    assert (result.result, result.has_exception) == (verdict, verdict == "fail")
