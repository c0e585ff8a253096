"""A stepwise run blames the fault after which a read first showed the damage."""

import pytest

from chaosctl.analysis.verdict.decide import judge_check
from tests.analysis.metrics.run_builder import RunBuilder

FAULTS = {"partition": 1000, "crash": 3000, "pause": 5000}


@pytest.mark.parametrize("culprit", FAULTS)
def test_the_fault_before_the_first_wrong_read_is_blamed(culprit):
    run = RunBuilder(is_stepwise=True, workload="key-value")
    run.call(100, 5, f="write", value=[0, 7])
    for kind, start_ms in FAULTS.items():
        run.fault(start_ms, start_ms + 500, kind, name=kind)
        run.call(start_ms + 700, 5, f="read", value=[0, 7 if start_ms < FAULTS[culprit] else None])
        run.event(start_ms + 900, "", "step_ended", "runner", fault=kind, has_recovered=True)

    assert judge_check("linearizable", run.recording).why.endswith(f"The damage appeared after {culprit}.")
