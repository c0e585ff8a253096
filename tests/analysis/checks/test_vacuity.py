"""Reasons to report a run as unknown although its checks passed.

A pass is vacuous if the run tested nothing: no load, a fault without effect, or a system that was not steady, that
is, did not work even before the first fault. `touched` counts the messages or nodes that a fault affected. A need
is something that a check requires of a recording.

Each event is written as `node event field=value`. `@100` sets its time in ms, and `!` marks an event that the runner
recorded.
"""

import pytest

from chaosctl.analysis.checks.needs import CompleteRun, KnownQuorum, MessageLog, Reported, Sent, Succeeded
from chaosctl.analysis.verdict.inconclusive import coverage_gaps
from chaosctl.recording.records import EventRow, MessageRow
from tests.analysis.checks.recording_builder import MS, RecordingBuilder

FAULT_START_MS = 1000
FAULT_END_MS = 2000
LEADER_EVENTS = {"leader_event": "became_leader", "stepped_down_event": "stepped_down"}


def reasons_for_unknown(recording):
    return [gap.text for gap in coverage_gaps(recording)]


def _steady_run(
    *, from_ms: int = 0, until_ms: int = 3000, failing_from_ms: int = 10_000, **info_fields
) -> RecordingBuilder:
    """Return a run with one operation every 50 ms. They succeed until `failing_from_ms`."""
    run = RecordingBuilder(**info_fields)
    for begin_ms in range(from_ms, until_ms, 50):
        run.call(
            "propose", begin_ms, begin_ms + 10, "ok" if begin_ms < failing_from_ms else "fail:net-timeout", result=1
        )
    return run


def test_a_steady_run_is_conclusive():
    assert reasons_for_unknown(_steady_run().fault(FAULT_START_MS, FAULT_END_MS).recording()) == []
    assert reasons_for_unknown(_steady_run().recording()) == []


def test_an_interruption_outranks_a_busy_machine():
    busy = "!runner machine_busy process=n2 delay_ns=230000000 timeout_ns=20000000 slowdown_needed=0"
    run = RecordingBuilder().events(busy)
    assert "busy" in reasons_for_unknown(run.recording())[0]
    run.complete = False
    assert reasons_for_unknown(run.recording())[0].startswith("The recording is incomplete.")


def test_a_crash_may_find_your_own_node_still_down():
    run = _steady_run().events("@1000 !n2 killed; @1010 !n2 started")
    run.fault(FAULT_START_MS, FAULT_END_MS, kind="crash", name="first")
    run.fault(1100, 1200, kind="crash", name="again", touched=0)
    assert reasons_for_unknown(run.recording()) == []


@pytest.mark.parametrize(("pattern", "is_conclusive"), [("", True), ("raft", False)])
def test_only_patterns_must_send_across_a_partition(pattern, is_conclusive):
    run = _steady_run(pattern=pattern).fault(FAULT_START_MS, FAULT_END_MS, cuts=[["n1", "n2"]], touched=0)
    assert (reasons_for_unknown(run.recording()) == []) == is_conclusive


@pytest.mark.parametrize(
    ("make_run", "reason"),
    [
        (RecordingBuilder, "Clients sent no operation"),
        (lambda: RecordingBuilder().call("read", 0, 9, final=True), "Clients sent no operation"),
        (lambda: RecordingBuilder().call("propose", 0, None).call("propose", 0, 9, "info"), "No operation finished"),
        (
            lambda: _steady_run(failing_from_ms=800).fault(FAULT_START_MS, FAULT_END_MS),
            "Only 6 of 10 operations succeeded in the 500 ms",
        ),
        (
            lambda: _steady_run(until_ms=400).call("propose", 400, None).fault(FAULT_START_MS, FAULT_END_MS),
            "No operation finished in the 500 ms",
        ),
        (lambda: _steady_run().fault(FAULT_START_MS, FAULT_END_MS, touched=0), '"split" had no effect'),
        (lambda: _steady_run().fault(1000, None), '"split" had no effect'),  # Its effect was never recorded.
        (
            lambda: (
                _steady_run()
                .fault(FAULT_START_MS, FAULT_END_MS)
                .fault_row("never", name="crash", why="its trigger never fired")
            ),
            '"crash" did not start: its trigger never fired',
        ),
        (lambda: _steady_run().fault_row("armed", name="crash"), '"crash" did not start'),
        (lambda: _steady_run().call("cas", 0, 9, "fail:not-supported"), "No cas succeeded, of 1 sent"),
        (
            lambda: _steady_run(subject_kind="service").fault(
                FAULT_START_MS, FAULT_END_MS, cuts=[["n1", "n2"]], touched=0
            ),
            'kind = "crash"',
        ),
        (lambda: _steady_run().events("@700 !n2 inbox-full"), "n2: its inbox overflowed"),
        (lambda: _steady_run().events("@700 !n2 no-init-ok"), "n2: it did not respond to init"),
    ],
)
def test_an_inconclusive_run_has_one_reason(make_run, reason):
    reasons = reasons_for_unknown(make_run().recording())
    assert len(reasons) == 1
    assert reason in reasons[0]


def test_the_request_of_a_trial_may_take_long_to_reach_its_fault():
    recording = _steady_run(until_ms=400).call("propose", 400, None).fault(FAULT_START_MS, FAULT_END_MS).recording()
    trial = {"name": "reset", "requests": ["propose"]}
    ended = EventRow(time=FAULT_END_MS * MS, node="runner", role="runner", event="trial_ended", fields={"trial": trial})
    recording.events.append(ended)
    assert reasons_for_unknown(recording) == []


def test_an_interrupted_startup_counts_the_ready_nodes():
    recording = RecordingBuilder().events("@0 !n1 started; @0 !n2 started; @5 !n1 ready").recording()
    recording.complete = False
    assert reasons_for_unknown(recording)[0] == ("The recording is incomplete. It ended when 1 of 2 nodes had started.")


def test_an_incomplete_recording_says_what_is_missing():
    recording = _steady_run().recording()
    recording.complete = False
    recording.notes = ["The last line of history.jsonl is incomplete."]
    assert reasons_for_unknown(recording) == [
        "The recording is incomplete. The last line of history.jsonl is incomplete."
    ]


def test_an_interrupted_run_gets_no_advice_to_add_load():
    interrupted = RecordingBuilder().recording()
    interrupted.complete = False
    assert "Clients sent no operation." in reasons_for_unknown(interrupted)  # More load would not help.


@pytest.mark.parametrize(("failures", "is_steady"), [(1, True), (2, False)])
def test_one_in_ten_may_fail_before_the_first_fault_but_not_two(failures, is_steady):
    run = RecordingBuilder().fault(FAULT_START_MS, FAULT_END_MS)
    outcomes = ["ok"] * (10 - failures) + ["fail:net-timeout"] * failures
    for begin_ms, outcome in enumerate(outcomes, start=600):
        run.call("propose", begin_ms, begin_ms + 10, outcome)

    assert (reasons_for_unknown(run.recording()) == []) is is_steady


def test_steadiness_ignores_failures_during_startup():
    run = _steady_run(from_ms=700)
    for number in range(5):
        run.call("propose", 510 + number, 520 + number, "fail:unavailable")
    assert reasons_for_unknown(run.fault(FAULT_START_MS, FAULT_END_MS).recording()) == []


def test_steadiness_ignores_business_refusals():
    run = RecordingBuilder().call("transfer", 600, 610)
    for _ in range(5):
        run.call("transfer", 600, 610, "fail:abort")
    assert reasons_for_unknown(run.fault(FAULT_START_MS, FAULT_END_MS).recording()) == []


@pytest.mark.parametrize(
    ("events", "is_steady"),
    [
        ("@100 n1 became_leader term=1", True),
        ("@999 n1 became_leader term=1", True),
        ("@1000 n1 became_leader term=1", False),
        ("@100 n1 became_leader term=1; @200 n1 stepped_down term=1", False),
        ("@100 n1 became_leader term=1; @800 n1 stepped_down term=1", True),  # Led within the window.
        ("", False),
    ],
)
def test_steadiness_needs_a_leader_before_the_fault(events, is_steady):
    run = _steady_run(**LEADER_EVENTS).events(events).fault(FAULT_START_MS, FAULT_END_MS)
    assert (reasons_for_unknown(run.recording()) == []) is is_steady


def test_a_fault_at_time_zero_needs_a_success_at_any_time():
    assert reasons_for_unknown(_steady_run().fault(0, 2000).recording()) == []
    assert reasons_for_unknown(_steady_run().fault(0.4, 2000).recording()) == []  # In real time it takes a moment.
    never_served = RecordingBuilder().call("propose", 600, 610, "fail:net-timeout").fault(0, 2000)
    assert reasons_for_unknown(never_served.recording()) == [
        'No operation succeeded in the whole run. Set grace = "10s".'
    ]
    leaderless = _steady_run(**LEADER_EVENTS).fault(0, 2000)
    assert reasons_for_unknown(leaderless.recording()) == [
        'No node became leader in the whole run. Add 2 s to "duration" and to "at" of each fault.'
    ]


def test_a_fault_at_an_early_point_needs_no_steady_start():
    run = _steady_run(from_ms=100).fault_row("armed", occurrence=0).fault(30, 2000, occurrence=0)
    assert reasons_for_unknown(run.recording()) == []


def test_a_repeated_fault_needs_an_effect_only_once():
    assert reasons_for_unknown(_steady_run().fault(1000, 1100, touched=0).fault(1200, 1300).recording()) == []


def test_a_low_rate_may_leave_the_time_before_a_fault_empty():
    assert reasons_for_unknown(_steady_run(until_ms=400).fault(FAULT_START_MS, FAULT_END_MS).recording()) == []


def test_followers_may_refuse_what_the_leader_serves():
    run = _steady_run()
    for begin_ms in range(0, 1000, 50):
        run.call("propose", begin_ms, begin_ms + 10, "fail:temporarily-unavailable", node="n2")
    assert reasons_for_unknown(run.fault(FAULT_START_MS, FAULT_END_MS).recording()) == []


@pytest.mark.parametrize(
    ("need", "missing"),
    [
        (Sent(), "Clients sent no operations."),
        (Sent("propose"), "Clients sent no propose."),
        (Succeeded("propose"), "No propose succeeded."),
        (Reported("learned"), 'No node reported the event "learned".'),
        (MessageLog(), "The run recorded no messages."),
        (KnownQuorum(), "The pattern declares no quorum."),
    ],
)
def test_a_missing_need_is_named(need, missing):
    result = need.unmet_in(RecordingBuilder(quorum=None).recording())
    assert result is not None
    assert result.why.startswith(missing)


@pytest.mark.parametrize("check", ["fsync-before-ack", "no-resurrected-versions", "no-spurious-aborts"])
@pytest.mark.parametrize(("pattern", "verdict"), [("saga", "pass"), ("", "unknown")])
def test_only_a_pattern_passes_because_it_reported_nothing(check, pattern, verdict):
    assert RecordingBuilder(pattern=pattern).call("transfer", 0, 9, "fail:abort").check(check).result == verdict


def test_a_full_recording_meets_all_needs():
    run = RecordingBuilder("n1 learned value=1").call("propose", 0, 1, result=1)
    recording = run.recording()
    recording.messages = lambda: iter([MessageRow(time=0, id=0, status="sent")])
    needs = (
        Sent(),
        Sent("propose"),
        Succeeded("propose"),
        Reported("learned"),
        MessageLog(),
        KnownQuorum(),
        CompleteRun(),
    )
    assert not any(need.unmet_in(recording) for need in needs)


def test_runner_events_do_not_count_as_node_events():
    assert Reported("learned").unmet_in(RecordingBuilder("!n1 learned value=1").recording()) is not None
