"""Queues: histories in which messages are lost, come twice, in another order, or out of nowhere.

`total-queue` allows duplicates and any order, and `fifo-queue` allows neither.
"""

import pytest

from chaosctl.analysis.verdict.checking import judge_check
from tests.analysis.checks.recording_builder import RecordingBuilder


def parse_queue_history(text: str, **info) -> RecordingBuilder:
    """Parse consecutive operations: `+1` enqueues, `-1` dequeues, `-` finds nothing, and `?` means no answer.

    `+1!` is refused.
    """
    run = RecordingBuilder(**info)
    for word in text.split():
        digits = word.strip("+-?!")
        number = int(digits) if digits else None
        is_answered = not word.endswith("?")
        if word.startswith("+"):
            outcome = "fail:abort" if word.endswith("!") else "ok"
            run.then("enqueue", outcome, is_answered=is_answered, value=number, result=number)
        else:
            run.then("dequeue", "ok" if digits else "fail:empty", is_answered=is_answered, result=number)
    return run


@pytest.mark.parametrize(
    ("text", "total", "fifo"),
    [
        ("+1 +2 -1 -2", "pass", "pass"),
        ("+1 +2 -1 -", "fail", "fail"),  # Lost.
        ("+1 +2 -2 -1", "pass", "fail"),  # Out of order.
        ("+1 -1 -1", "pass", "fail"),  # Delivered twice.
        ("+1 +1 -1 -1", "pass", "pass"),  # Sent twice.
        ("+1! +1 -1 -1", "pass", "fail"),  # The refused enqueue explains no second delivery.
        ("+1 -1 -1 +1 -", "fail", "fail"),  # Nor does a later one, whose message is lost.
        ("+1 +1 +2 -1 -2 -1", "pass", "fail"),
        ("+1 +2 +1? -2 -1", "pass", "unknown"),  # Either 1 may have come out.
        ("+1 -1 -7", "fail", "fail"),  # No client sent 7.
        ("+1? -1 -", "pass", "pass"),
        ("+1? +2 -2 -", "pass", "pass"),  # It was not acknowledged.
        ("+1? +2 -2 -1", "pass", "pass"),  # The unanswered enqueue may have taken effect late.
        ("+1 +2? -2 -1", "pass", "fail"),  # It cannot take effect before it was sent.
        ("+1 +2 -1", "unknown", "unknown"),  # 2 may still be queued.
        ("+1 +2 -1 -? -", "unknown", "unknown"),  # The unanswered dequeue may have taken it.
        ("+1 +2 +3 -1 -? -", "fail", "fail"),  # One unanswered dequeue cannot explain two missing messages.
        ("+1 +2", "unknown", "unknown"),
        ("+1? -", "unknown", "unknown"),
    ],
)
def test_exactly_the_acknowledged_messages_must_arrive(text, total, fifo):
    recording = parse_queue_history(text).recording()
    assert (judge_check("total-queue", recording).result, judge_check("fifo-queue", recording).result) == (total, fifo)


def test_a_drain_receives_all_that_is_left():
    run = parse_queue_history("+1 +2 +3 -1")
    assert run.then("drain", result=[2, 3]).check("total-queue").result == "pass"
    assert run.then("drain", result=[]).check("total-queue").result == "pass"
    assert parse_queue_history("+1 +2").then("drain", result=[2]).check("total-queue").result == "fail"


def test_a_finding_names_the_message_and_not_its_whole_drain():
    invented = parse_queue_history("+1 +2").then("drain", result=[1, 2, 7]).check("total-queue")
    assert "received 7, which no client had sent" in invented.why
    repeated = parse_queue_history("+1 +2 +3 -1").then("drain", result=[2, 3, 2]).check("at-most-once")
    assert repeated.why == "2 was dequeued 2 times."


@pytest.mark.parametrize(("text", "verdict"), [("+1 -1 -1 -", "pass"), ("+1 -1 -1 -1 -", "fail")])
def test_an_initial_message_that_is_sent_again_may_come_out_twice(text, verdict):
    recording = parse_queue_history(text, initial=[1]).recording()
    assert judge_check("at-most-once", recording).result == verdict


@pytest.mark.parametrize(
    ("initial", "text", "verdict"),
    [
        ([1], "+1 -1 -", "fail"),
        ([1, 1], "+2 -1 -2 -", "fail"),
        ([1], "+1 -1", "unknown"),
        ([1], "+1 -1 -? -", "unknown"),
        ([1], "+1 -1 -1 -", "pass"),
        ([1], "+2 +1 -1 -2 -1 -", "pass"),  # The first 1 is the initial one, so it has not overtaken 2.
        ([1], "+1 +2 -2 -1 -1 -", "fail"),
    ],
)
def test_an_initial_message_is_not_mistaken_for_an_equal_one(initial, text, verdict):
    assert parse_queue_history(text, initial=initial).check("fifo-queue").result == verdict


def test_an_unanswered_drain_may_have_taken_all_that_was_left():
    run = parse_queue_history("+1 +2 +3 -1").then("drain", "info").then("drain", result=[])
    assert run.check("total-queue").result == "unknown"


def test_a_queue_that_fails_says_how_many_messages_it_lost():
    result = parse_queue_history("+1 +2 +3 -1 -").check("total-queue")
    assert result.why == "2 of 3 acknowledged messages were never dequeued."
    assert result.counts["lost"] == 2


@pytest.mark.parametrize(
    ("f", "outcome", "value", "verdict"),
    [
        ("dequeue", "fail", None, "fail"),
        ("dequeue", "fail", "exhausted", "fail"),
        ("dequeue", "fail", "timeout", "unknown"),
        ("dequeue", "fail:connection pool exhausted", None, "unknown"),
        ("drain", "fail", None, "unknown"),
    ],
)
def test_only_a_known_failure_shows_that_the_queue_is_empty(f, outcome, value, verdict):
    assert parse_queue_history("+1 +2 -1").then(f, outcome, value=value).check("total-queue").result == verdict


@pytest.mark.parametrize(
    ("text", "verdict"),
    [("+1 +2 -1 -2", "pass"), ("+1 +2 -1 -? -2", "pass"), ("+1 +2 -1 -?", "unknown"), ("+1 +2 +3 -1 -?", "fail")],
)
def test_durability_agrees_with_total_queue_and_no_setting_brings_a_message_back(text, verdict):
    run = parse_queue_history(text, workload="queue").then("dequeue", result=None, final=True)
    results = [run.check("total-queue"), run.check("durability")]
    assert [(result.result, result.settings) for result in results] == [(verdict, ())] * 2
