"""The `echo` check compares each answer with its own request.

`answers` maps each payload that a client sent to the one that came back. `Story`, in `stories.py`, builds the
recordings.
"""

import pytest

from tests.checkers.stories import Story


@pytest.mark.parametrize(
    ("answers", "verdict"),
    [
        ({"a": "a", "b": "b"}, "pass"),
        ({"a": "a", "b": "B"}, "fail"),
        ({"a": "b", "b": "a"}, "fail"),  # The answers are swapped.
        ({"a": "a", "b": None}, "fail"),
        ({1: 1, 2: "2"}, "fail"),  # The type differs.
        ({}, "unknown"),
    ],
)
def test_every_answer_must_be_the_payload_of_its_own_request(answers, verdict):
    story = Story()
    for number, (sent, received) in enumerate(answers.items()):
        story.call("echo", number, number + 5, value=sent, result=received)
    assert story.check("echo").valid == verdict


def test_an_unanswered_echo_is_no_violation():
    story = Story().call("echo", 0, 5, value="a", result="a").call("echo", 1, 6, "fail:net-timeout", value="b")
    assert story.check("echo").valid == "pass"


def test_the_evidence_says_which_node_answered_what():
    story = Story().call("echo", 0, 5, value="a", result="b", node="n2")
    (evidence,) = story.check("echo").evidence
    assert evidence.operations == (1,)
    assert 'n2 received "a" and answered "b"' in evidence.text
