"""Queues: histories in which messages are lost, come twice, in another order, or out of nowhere."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story

PASS, FAIL, UNKNOWN = "pass", "fail", "unknown"


def queue(text: str) -> Story:
    """Parse `+1 +2! -1 -? -`: sent, sent without an answer, received, no answer, found empty; one after the other."""
    story = Story()
    for place, word in enumerate(text.split()):
        f, value = "enqueue" if word[0] == "+" else "dequeue", word[1:].rstrip("!?")
        end = None if word.endswith(("!", "?")) else 10 * place + 5
        number = int(value) if value else None
        refused = "fail:empty" if f == "dequeue" and number is None else "ok"
        asked = number if f == "enqueue" else None
        story.call(f, 10 * place, end, refused, value=asked, result=number)
    return story


@pytest.mark.parametrize(
    ("text", "total", "fifo"),
    [
        ("+1 +2 -1 -2", PASS, PASS),
        ("+1 +2 -1 -", FAIL, FAIL),  # Lost.
        ("+1 +2 -2 -1", PASS, FAIL),  # Out of order.
        ("+1 -1 -1", PASS, FAIL),  # Delivered twice.
        ("+1 +1 -1 -1", PASS, PASS),  # Sent twice.
        ("+1 -1 -7", FAIL, FAIL),  # Nobody sent it.
        ("+1! -1 -", PASS, PASS),
        ("+1! +2 -2 -", PASS, PASS),  # It was not acknowledged.
        ("+1 +2 -1", UNKNOWN, UNKNOWN),  # It may be in the queue yet.
        ("+1 +2 -1 -? -", UNKNOWN, UNKNOWN),  # The unanswered dequeue may have taken it.
        ("+1 +2 +3 -1 -? -", FAIL, FAIL),  # But not both.
        ("+1 +2", UNKNOWN, UNKNOWN),
        ("+1! -", UNKNOWN, UNKNOWN),
    ],
)
def test_exactly_the_acknowledged_messages_must_arrive(text, total, fifo):
    recording = queue(text).recording()
    assert (judge_check("total-queue", recording).valid, judge_check("fifo-queue", recording).valid) == (total, fifo)


def test_a_drain_receives_all_that_is_left():
    story = queue("+1 +2 +3 -1")
    assert judge_check("total-queue", story.call("drain", 90, 95, result=[2, 3]).recording()).valid == PASS
    assert judge_check("total-queue", story.call("drain", 96, 99, result=[]).recording()).valid == PASS
    assert judge_check("total-queue", queue("+1 +2").call("drain", 90, 95, result=[2]).recording()).valid == FAIL


def test_a_queue_that_fails_says_how_many_messages_it_lost():
    checked = judge_check("total-queue", queue("+1 +2 +3 -1 -").recording())
    assert checked.why == "2 of 3 acknowledged messages never came out of the queue."
    assert checked.counts["lost"] == 2
