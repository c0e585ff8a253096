"""The answer gives each outage its own time and its own end."""

import re

import pytest

from chaosctl.reports.screen.clients import outage_clause
from tests.analysis.metrics.run_builder import RunBuilder

pytestmark = pytest.mark.thorough


def partition(node, at_s, duration_s):
    return f'{{ kind = "partition", groups = [["{node}"], ["rest"]], at = "{at_s}s", duration = "{duration_s}s" }}'


@pytest.mark.parametrize("background", ["", '{ kind = "delay", latency = "1ms", at = "0s", duration = "6s" }'])
def test_a_failover_gets_no_credit_for_an_outage_that_ended_with_its_partition(simulated, background):
    run = simulated(f"""
        seed = 7
        duration = "6s"
        system.pattern = "paxos"
        faults = [{partition("n3", 0, 2)}, {partition("n1", 2, 3)}, {background}]
    """)
    clause = outage_clause(run)
    assert "moved" not in clause
    assert re.findall(r"\bn\d", clause) == ["n3"]  # Each partition has another minority.


def test_a_fault_is_named_before_the_count_of_outages_of_which_it_caused_only_one(simulated):
    run = simulated(f"""
        seed = 7
        duration = "8s"
        system = {{ pattern = "raft-election", nodes = 5 }}
        faults = [{partition("leader", 1, 2)}, {{ kind = "crash", target = "leader", at = "5s", duration = "2s" }}]
    """)
    assert re.search(r"(crash|partition)[^,]* \(the longest of 2 outages\)", outage_clause(run))


@pytest.mark.parametrize(("starts_ms", "is_sum"), [([1000], False), ([1000, 5000], True)])
def test_the_time_that_several_faults_kept_the_only_node_down_is_given_for_the_whole_run(store, starts_ms, is_sum):
    builder = RunBuilder(1, subject_kind="service", leader_event=None, pattern="")
    for start_ms in starts_ms:
        builder.fault(start_ms, start_ms + 1000, targets=["n1"], keys={"adaptive": True})
        builder.event(start_ms + 2500, "runner", "step_ended", role="runner", fault="crash", has_recovered=True)
    for at_ms in range(0, 9000, 50):
        is_down = any(0 <= at_ms - start_ms < 2000 for start_ms in starts_ms)
        builder.call(at_ms, 5, "fail:connection-refused" if is_down else "ok")
    clause = outage_clause(store(builder))
    assert "kept it down" in clause
    assert ("whole run" in clause) == is_sum


@pytest.mark.parametrize(("hangs", "count"), [(True, 1), (False, 3)])
def test_only_a_response_between_two_streaks_of_failures_makes_them_two_outages(store, hangs, count):
    builder = RunBuilder(1, timeout=5.0).fault(
        1000, 4000, "delay", targets=["n1"], keys={"latency": {"distribution": "constant", "mean": "1s"}}
    )
    for at_ms in range(0, 6000, 20):
        if not 1000 <= at_ms < 4000:
            builder.call(at_ms, 5)
        elif at_ms in (2000, 2020, 2040, 3000, 3020, 3040):
            builder.call(at_ms, 4010 - at_ms if hangs else 5)
        else:
            builder.call(at_ms, 5, "fail:temporarily-unavailable")
    run = store(builder)
    assert run.metrics.find("downtime").extra["outages"] == count
    assert ("outages" in outage_clause(run)) == (count > 1)
