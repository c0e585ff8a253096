"""The `echo` workload sends unique texts and requires one in the reply."""

from random import Random

import pytest

from chaosctl.runner.workloads.maelstrom import EchoWorkload
from chaosctl.runner.workloads.workload import Invocation, Outcome, WorkloadOptions


def make_echo():
    return EchoWorkload(WorkloadOptions(), nodes=("n1",), placement={})


def test_no_text_is_sent_twice():
    workload = make_echo()
    texts = [workload.next(client, Random(1)).value for client in (0, 1, 0, 2) for _ in range(5)]
    assert len(set(texts)) == len(texts)


def test_request_carries_the_text():
    assert make_echo().request(Invocation("echo", "a")) == {"type": "echo", "echo": "a"}


def test_a_wrong_text_is_left_to_the_check():
    assert make_echo().outcome(Invocation("echo", "a"), {"type": "echo_ok", "echo": "b"}) == Outcome("ok", "b")


def test_an_answer_without_a_text_is_malformed():
    with pytest.raises(ValueError, match="without `echo`"):
        make_echo().outcome(Invocation("echo", "a"), {"type": "echo_ok"})
