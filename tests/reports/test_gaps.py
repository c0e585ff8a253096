"""The pass of a service names the kinds of fault that it lacks, and says if no failover was observed."""

import pytest

from chaosctl.reports.details.limits import largest_gaps
from tests.analysis.metrics.run_builder import RunBuilder


def service(node_count):
    return RunBuilder(node_count, pattern="", subject_kind="service", leader_event="became_leader")


def test_one_crash_leaves_all_other_kinds():
    gaps = largest_gaps(service(3).fault(1000, 2000, targets=["n1"]).recording)
    assert gaps == ["partition", "SIGTERM", "power cut", "pause", "delay", "failover"]


def test_a_single_node_lacks_neither_partitions_nor_a_failover():
    run = service(1).fault(1000, 2000, targets=["n1"], keys={"signal": "TERM"})
    assert largest_gaps(run.recording) == ["crash", "power cut", "pause"]


@pytest.mark.parametrize(
    ("node", "at_ms", "is_failover"), [("n2", 1500, True), ("n1", 2500, False), ("n2", 500, False)]
)
def test_only_another_leader_after_a_fault_is_a_failover(node, at_ms, is_failover):
    run = service(3).fault(1000, 2000, targets=["n1"])
    run.event(0, "n1", "became_leader", term=1).event(at_ms, node, "became_leader", term=2)
    assert ("failover" not in largest_gaps(run.recording)) == is_failover


def test_a_pattern_gets_no_such_line():
    assert largest_gaps(RunBuilder(3, subject_kind="pattern").recording) == []
