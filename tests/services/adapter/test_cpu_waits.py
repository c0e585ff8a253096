"""Only a wait that other programs can have caused counts as a delay by the machine."""

import pytest

from chaosctl.services.adapter.cpu_waits import wait_for_others_ns
from chaosctl.support.cpu_times import CpuTime


@pytest.mark.parametrize(
    ("threads", "waited"),
    [
        pytest.param([], 0, id="no program"),
        pytest.param([(0, 0)] * 8, 0, id="asleep"),
        pytest.param([(100, 0)], 0, id="spinning on a core of its own"),
        pytest.param([(25, 75)] * 8, 0, id="spinning on both cores"),
        pytest.param([(50, 50), (0, 0)], 50, id="sharing a core with another program"),
        pytest.param([(40, 60)] * 4, 40, id="four threads beside another program"),
    ],
)
def test_the_wait_for_other_programs_on_two_cores(threads, waited):
    assert wait_for_others_ns([CpuTime(*thread) for thread in threads], capacity_ns=200) == waited
