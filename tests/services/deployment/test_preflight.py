"""The preflight tells the adapter what a correct service returns. Whole runs are in test_runs.py."""

from random import Random
from unittest.mock import Mock

import pytest
import trio

from chaosctl.analysis.history.records import Operation
from chaosctl.services.deployment.preflight import WorkloadPreflight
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

    async def answer(invocation):
        expectations[invocation.f] = invocation.extra["preflight"]
        return Operation(index=0, time=0, process=0, type="ok", f=invocation.f)

    async def run_preflight():
        await WorkloadPreflight(plan.experiment.system, plan.workload, Mock(complete=answer), Random(1)).run()

    trio.run(run_preflight)

    assert expectations["read"]["shape"] == shape
