"""The preflight tells the adapter what a correct service returns. Whole runs are in tests/services/test_runs.py."""

from random import Random
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from chaosctl.analysis.history.records import Operation
from chaosctl.runner.preflight import Preflight
from tests.conftest import plan_of

EXPERIMENT = """
name = "adds"
workload.kind = "{workload}"
[system.service]
start = ["store", "{{port:80}}"]
ready = "http://{{listen:80}}/"
operations.read = {{ get = "/" }}
operations.add = {{ post = "/", body = "{{{argument}}}" }}
"""


@pytest.mark.parametrize(
    ("workload", "argument", "shape"), [("g-counter", "delta", "a number"), ("g-set", "element", "a list")]
)
def test_a_read_must_return_what_its_workload_reads(workload, argument, shape):
    plan = plan_of(EXPERIMENT.format(workload=workload, argument=argument))
    expectations = {}

    def answer(invocation):
        expectations[invocation.f] = invocation.extra["preflight"]
        clients.on_outcome[0](invocation, "n1", 0, Operation(index=0, time=0, process=0, type="ok", f=invocation.f))

    clients = Mock(on_outcome=[], send_scripted=answer)
    trio.run(Preflight(plan.experiment.system, plan.workload, clients, clock=AsyncMock()).run, Random(1))

    assert expectations["read"]["shape"] == shape
