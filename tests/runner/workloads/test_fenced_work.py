"""Requests and results of the workload fenced-work.

Clients ask the holder of a lease to write to a shared resource. The answer has the holder's fencing token, and the
position of the write among those that the resource accepted.
"""

import pytest

from chaosctl.runner.workloads.consensus import FencedWork
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.workload import Invocation, Outcome, WorkloadOptions

NODES = ("n1", "n2")


def test_fenced_work_takes_holder_token_and_position_from_the_answer():
    workload = FencedWork(WorkloadOptions(), NODES, {})
    reply = {"type": "work_ok", "holder": "n2", "token": 7, "position": 3}
    assert workload.request(Invocation("work")) == {"type": "work"}
    assert workload.outcome(Invocation("work"), reply) == Outcome("ok", {"holder": "n2", "token": 7, "position": 3})


def test_scripted_work_takes_no_value():
    with pytest.raises(ValueError, match="takes no value"):
        FencedWork(WorkloadOptions(), NODES, {}).part(Scripts).scripted("work", 1)
