"""Queues: histories in which messages are lost, come twice, in another order, or out of nowhere.

`total-queue` allows duplicates and any order, and `fifo-queue` allows neither. `Story`, in `stories.py`, builds the
recordings.
"""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story


def queue(text: str) -> Story:
    """Parse consecutive operations: `+1` enqueues, `-1` dequeues, `-` finds nothing, and `?` means no answer."""
    story = Story()
    for word in text.split():
        digits = word.strip("+-?")
        number = int(digits) if digits else None
        is_answered = not word.endswith("?")
        if word.startswith("+"):
            story.then("enqueue", is_answered=is_answered, value=number, result=number)
        else:
            story.then("dequeue", "ok" if digits else "fail:empty", is_answered=is_answered, result=number)
    return story


@pytest.mark.parametrize(
    ("text", "total", "fifo"),
    [
        ("+1 +2 -1 -2", "pass", "pass"),
        ("+1 +2 -1 -", "fail", "fail"),  # Lost.
        ("+1 +2 -2 -1", "pass", "fail"),  # Out of order.
        ("+1 -1 -1", "pass", "fail"),  # Delivered twice.
        ("+1 +1 -1 -1", "pass", "pass"),  # Sent twice.
        ("+1 -1 -7", "fail", "fail"),  # No client sent 7.
        ("+1? -1 -", "pass", "pass"),
        ("+1? +2 -2 -", "pass", "pass"),  # It was not acknowledged.
        ("+1 +2 -1", "unknown", "unknown"),  # 2 may still be queued.
        ("+1 +2 -1 -? -", "unknown", "unknown"),  # The unanswered dequeue may have taken it.
        ("+1 +2 +3 -1 -? -", "fail", "fail"),  # One unanswered dequeue cannot explain two missing messages.
        ("+1 +2", "unknown", "unknown"),
        ("+1? -", "unknown", "unknown"),
    ],
)
def test_exactly_the_acknowledged_messages_must_arrive(text, total, fifo):
    recording = queue(text).recording()
    assert (judge_check("total-queue", recording).valid, judge_check("fifo-queue", recording).valid) == (total, fifo)


def test_a_drain_receives_all_that_is_left():
    story = queue("+1 +2 +3 -1")
    assert story.then("drain", result=[2, 3]).check("total-queue").valid == "pass"
    assert story.then("drain", result=[]).check("total-queue").valid == "pass"
    assert queue("+1 +2").then("drain", result=[2]).check("total-queue").valid == "fail"


def test_a_queue_that_fails_says_how_many_messages_it_lost():
    result = queue("+1 +2 +3 -1 -").check("total-queue")
    assert result.why == "2 of 3 acknowledged messages never came out of the queue."
    assert result.counts["lost"] == 2
