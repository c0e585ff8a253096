"""Queues: histories in which messages are lost, come twice, in another order, or out of nowhere."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story


def queue(text: str) -> Story:
    """Parse `+1 +2! -1 -? -`: sent, sent without an answer, received, no answer, found empty; one after the other."""
    story = Story()
    for step, word in enumerate(text.split()):
        f, value = "enqueue" if word[0] == "+" else "dequeue", word[1:].rstrip("!?")
        end = None if word.endswith(("!", "?")) else 10 * step + 5
        number = int(value) if value else None
        outcome = "fail:empty" if f == "dequeue" and number is None else "ok"
        request = number if f == "enqueue" else None
        story.call(f, 10 * step, end, outcome, value=request, result=number)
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
        ("+1! -1 -", "pass", "pass"),
        ("+1! +2 -2 -", "pass", "pass"),  # It was not acknowledged.
        ("+1 +2 -1", "unknown", "unknown"),  # 2 may still be queued.
        ("+1 +2 -1 -? -", "unknown", "unknown"),  # The unanswered dequeue may have taken it.
        ("+1 +2 +3 -1 -? -", "fail", "fail"),  # One unanswered dequeue cannot explain two missing messages.
        ("+1 +2", "unknown", "unknown"),
        ("+1! -", "unknown", "unknown"),
    ],
)
def test_exactly_the_acknowledged_messages_must_arrive(text, total, fifo):
    recording = queue(text).recording()
    assert (judge_check("total-queue", recording).valid, judge_check("fifo-queue", recording).valid) == (total, fifo)


def test_a_drain_receives_all_that_is_left():
    story = queue("+1 +2 +3 -1")
    assert story.call("drain", 90, 95, result=[2, 3]).check("total-queue").valid == "pass"
    assert story.call("drain", 96, 99, result=[]).check("total-queue").valid == "pass"
    assert queue("+1 +2").call("drain", 90, 95, result=[2]).check("total-queue").valid == "fail"


def test_a_queue_that_fails_says_how_many_messages_it_lost():
    result = queue("+1 +2 +3 -1 -").check("total-queue")
    assert result.why == "2 of 3 acknowledged messages never came out of the queue."
    assert result.counts["lost"] == 2
