"""Reasons to report a run as unknown although its checks passed.

A pass is vacuous if the run tested nothing: no load, a fault without effect, or a system that was not steady, that
is, did not work even before the first fault. `touched` counts the messages or nodes that a fault affected. A need
is something that a check requires of a recording.

`stories.py` explains `Story` and the notation of events.
"""

import pytest

from chaosctl.history.records import Event, MessageRow
from chaosctl.verdict.coverage import coverage_gaps
from chaosctl.verdict.needs import missing_need
from tests.checkers.stories import Story

FAULT_START_MS, FAULT_END_MS = 1000, 2000
LEADER_EVENTS = {"leader_event": "became_leader", "stepped_down_event": "stepped_down"}


def reasons_for_unknown(recording):
    return [gap.text for gap in coverage_gaps(recording)]


def _steady_run(*, from_ms: int = 0, until_ms: int = 3000, failing_from_ms: int = 10_000, **declared) -> Story:
    """Return a run with one operation every 50 ms. They succeed until `failing_from_ms`."""
    story = Story(**declared)
    for begin in range(from_ms, until_ms, 50):
        story.call("propose", begin, begin + 10, "ok" if begin < failing_from_ms else "fail:net-timeout", result=1)
    return story


def test_a_steady_run_is_conclusive():
    assert reasons_for_unknown(_steady_run().fault(FAULT_START_MS, FAULT_END_MS).recording()) == []
    assert reasons_for_unknown(_steady_run().recording()) == []


def test_an_interruption_outranks_a_busy_machine():
    busy = "!runner machine_busy process=n2 delay_ns=230000000 timeout_ns=20000000 slowdown_needed=0"
    story = Story().events(busy)
    assert "busy" in reasons_for_unknown(story.recording())[0]
    story.complete = False
    assert reasons_for_unknown(story.recording())[0].startswith("The recording is incomplete.")


def test_a_crash_may_find_your_own_node_still_down():
    story = _steady_run().events("@1000 !n2 killed; @1010 !n2 started")
    story.fault(FAULT_START_MS, FAULT_END_MS, kind="crash", name="first")
    story.fault(1100, 1200, kind="crash", name="again", touched=0)
    assert reasons_for_unknown(story.recording()) == []


@pytest.mark.parametrize(("pattern", "is_conclusive"), [("", True), ("raft", False)])
def test_only_patterns_must_send_across_a_partition(pattern, is_conclusive):
    story = _steady_run(pattern=pattern).fault(FAULT_START_MS, FAULT_END_MS, cuts=[["n1", "n2"]], touched=0)
    assert (reasons_for_unknown(story.recording()) == []) == is_conclusive


@pytest.mark.parametrize(
    ("story", "reason"),
    [
        (Story, "Clients sent no operation"),
        (lambda: Story().call("read", 0, 9, final=True), "Clients sent no operation"),
        (lambda: Story().call("propose", 0, None).call("propose", 0, 9, "info"), "No operation finished"),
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
            lambda: _steady_run(is_service=True).fault(FAULT_START_MS, FAULT_END_MS, cuts=[["n1", "n2"]], touched=0),
            'kind = "crash"',
        ),
        (lambda: _steady_run().events("@700 !n2 inbox-full"), "n2: its inbox overflowed"),
        (lambda: _steady_run().events("@700 !n2 no-init-ok"), "n2: it did not answer init"),
    ],
)
def test_an_inconclusive_run_has_one_reason(story, reason):
    reasons = reasons_for_unknown(story().recording())
    assert len(reasons) == 1
    assert reason in reasons[0]


def test_the_request_of_a_trial_may_take_long_to_reach_its_fault():
    recording = _steady_run(until_ms=400).call("propose", 400, None).fault(FAULT_START_MS, FAULT_END_MS).recording()
    trial = {"key": "A", "ids": ["A"], "missed": "", "surplus": [], "unserved": []}
    ended = Event(time=FAULT_END_MS * 10**6, node="runner", role="runner", event="trial_ended", fields={"trial": trial})
    recording.events.append(ended)
    assert reasons_for_unknown(recording) == []


def test_an_interrupted_startup_counts_the_ready_nodes():
    recording = Story().events("@0 !n1 started; @0 !n2 started; @5 !n1 ready").recording()
    recording.complete = False
    assert reasons_for_unknown(recording)[0] == ("The recording is incomplete. It ended when 1 of 2 nodes had started.")


def test_an_incomplete_recording_says_what_is_missing():
    recording = _steady_run().recording()
    recording.complete = False
    recording.notes = ["The last line of history.jsonl is incomplete."]
    assert reasons_for_unknown(recording) == [
        "The recording is incomplete. The last line of history.jsonl is incomplete."
    ]

    interrupted = Story().recording()
    interrupted.complete = False
    assert "Clients sent no operation." in reasons_for_unknown(interrupted)  # More load would not help.


def test_one_in_ten_may_fail_before_the_first_fault_but_not_two():
    for failures, steady in ((1, True), (2, False)):
        story = Story()
        for number in range(10):
            story.call("propose", 600 + number, 610 + number, "ok" if number < 10 - failures else "fail:net-timeout")
        assert (reasons_for_unknown(story.fault(FAULT_START_MS, FAULT_END_MS).recording()) == []) is steady


def test_steadiness_ignores_failures_during_startup():
    story = _steady_run(from_ms=700)
    for number in range(5):
        story.call("propose", 510 + number, 520 + number, "fail:unavailable")
    assert reasons_for_unknown(story.fault(FAULT_START_MS, FAULT_END_MS).recording()) == []


def test_steadiness_ignores_business_refusals():
    story = Story().call("transfer", 600, 610)
    for _ in range(5):
        story.call("transfer", 600, 610, "fail:abort")
    assert reasons_for_unknown(story.fault(FAULT_START_MS, FAULT_END_MS).recording()) == []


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
    story = _steady_run(**LEADER_EVENTS).events(events).fault(FAULT_START_MS, FAULT_END_MS)
    assert (reasons_for_unknown(story.recording()) == []) is is_steady


def test_a_fault_at_time_zero_needs_a_success_at_any_time():
    assert reasons_for_unknown(_steady_run().fault(0, 2000).recording()) == []
    assert reasons_for_unknown(_steady_run().fault(0.4, 2000).recording()) == []  # In real time it takes a moment.
    never = Story().call("propose", 600, 610, "fail:net-timeout").fault(0, 2000)
    assert reasons_for_unknown(never.recording()) == [
        'No operation succeeded in the whole run. Set workload.timeout = "4s".'
    ]
    leaderless = _steady_run(**LEADER_EVENTS).fault(0, 2000)
    assert reasons_for_unknown(leaderless.recording()) == [
        "No node became leader in the whole run. Start the faults later."
    ]


def test_a_fault_at_an_early_point_needs_no_steady_start():
    story = _steady_run(from_ms=100).fault_row("armed", occurrence=0).fault(30, 2000, occurrence=0)
    assert reasons_for_unknown(story.recording()) == []


def test_a_repeated_fault_needs_an_effect_only_once():
    assert reasons_for_unknown(_steady_run().fault(1000, 1100, touched=0).fault(1200, 1300).recording()) == []


def test_a_low_rate_may_leave_the_time_before_a_fault_empty():
    assert reasons_for_unknown(_steady_run(until_ms=400).fault(FAULT_START_MS, FAULT_END_MS).recording()) == []


def test_followers_may_refuse_what_the_leader_serves():
    story = _steady_run()
    for begin in range(0, 1000, 50):
        story.call("propose", begin, begin + 10, "fail:temporarily-unavailable", node="n2")
    assert reasons_for_unknown(story.fault(FAULT_START_MS, FAULT_END_MS).recording()) == []


@pytest.mark.parametrize(
    ("need", "missing"),
    [
        ("operations", "Clients sent no operations."),
        ("f:propose", "Clients sent no propose."),
        ("ok:propose", "No propose succeeded."),
        ("events:learned", 'No node reported the event "learned".'),
        ("messages", "The run kept no messages."),
        ("quorum", "The pattern declares no quorum."),
    ],
)
def test_a_missing_need_is_named(need, missing):
    result = missing_need(Story(quorum=None).recording(), (need,))
    assert result is not None
    assert result.why.startswith(missing)


def test_a_full_recording_meets_all_needs():
    story = Story("n1 learned value=1").call("propose", 0, 1, result=1)
    recording = story.recording()
    recording.messages = lambda: iter([MessageRow(time=0, id=0, status="sent")])
    needs = ("operations", "f:propose", "ok:propose", "events:learned", "messages", "quorum", "complete")
    assert missing_need(recording, needs) is None


def test_runner_events_do_not_count_as_node_events():
    assert missing_need(Story("!n1 learned value=1").recording(), ("events:learned",)) is not None
