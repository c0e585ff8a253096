"""The `echo` workload sends unique texts and requires one in the reply."""

from random import Random

import pytest

from chaosctl.workloads.maelstrom import Echo
from chaosctl.workloads.workload import Invocation, Options, Outcome


def echo():
    return Echo(Options(), ("n1",), {})


def test_no_text_is_sent_twice():
    workload = echo()
    texts = [workload.next(client, Random(1)).value for client in (0, 1, 0, 2) for _ in range(5)]
    assert len(set(texts)) == len(texts)


def test_a_wrong_text_is_left_to_the_check():
    assert echo().request(Invocation("echo", "a")) == {"type": "echo", "echo": "a"}
    assert echo().outcome(Invocation("echo", "a"), {"type": "echo_ok", "echo": "b"}) == Outcome("ok", "b")


def test_an_answer_without_a_text_is_malformed():
    with pytest.raises(ValueError, match="without `echo`"):
        echo().outcome(Invocation("echo", "a"), {"type": "echo_ok"})
