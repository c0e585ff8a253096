"""The `echo` check compares each answer with its own request.

`answers` maps each payload that a client sent to the one that came back.
"""

import pytest

from tests.analysis.checks.recording_builder import RecordingBuilder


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
    run = RecordingBuilder()
    for number, (sent, received) in enumerate(answers.items()):
        run.call("echo", number, number + 5, value=sent, result=received)
    assert run.check("echo").result == verdict


def test_an_unanswered_echo_is_no_violation():
    run = RecordingBuilder().call("echo", 0, 5, value="a", result="a").call("echo", 1, 6, "fail:net-timeout", value="b")
    assert run.check("echo").result == "pass"


def test_the_evidence_says_which_node_answered_what():
    run = RecordingBuilder().call("echo", 0, 5, value="a", result="b", node="n2")
    (evidence,) = run.check("echo").evidence
    assert evidence.operations == (1,)
    assert 'n2 received "a" and returned "b"' in evidence.text
