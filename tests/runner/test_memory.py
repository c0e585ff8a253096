"""The analysis of a long simulation needs the memory of its nodes, so nothing may hold on to them."""

import gc
import weakref

import pytest

from chaosctl.runner.run import run_in_simulation
from tests.conftest import plan_of


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("pattern", ["raft", "two-phase-commit", "eventual"])
def test_the_result_of_a_simulation_keeps_none_of_its_nodes_alive(pattern):
    plan = plan_of(f'duration = "500ms"\nsystem = {{ pattern = "{pattern}" }}', 1)
    hosts = []
    plan.subject.observe = lambda _name, _node, host: hosts.append(weakref.ref(host))
    result = run_in_simulation(plan, None)
    gc.collect()
    assert result.recording.complete
    assert hosts
    assert not any(host() for host in hosts)
