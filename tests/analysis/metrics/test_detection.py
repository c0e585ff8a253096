"""Metrics of failure detectors, on recordings small enough to check by hand.

A mistake is a suspicion of a running node. Query accuracy is the share of that node's uptime in which it is trusted.
Times are in ms.
"""

import pytest

from tests.analysis.metrics.run_builder import END_MS, MS, RunBuilder


def monitored_run(*events: tuple[int, str, str]) -> RunBuilder:
    """Return a run of 10 s in which n1 monitors n2. Events are (time in ms, node, name)."""
    run = RunBuilder(2, placement={"monitor": ("n1",), "watched": ("n2",)}, load_end_ns=END_MS * MS)
    return run.with_monitoring(*events)


def test_mistakes_count_in_the_phase_where_they_start():
    run = monitored_run(
        (1000, "n1", "suspected"), (1500, "n1", "trusted"), (4000, "n1", "suspected"), (4250, "n1", "trusted")
    )
    run.fault(4000, 6000)
    assert run.value("mistake-rate") == pytest.approx(2 / 10)
    assert run.value("mistake-rate", phase="faults") == pytest.approx(1 / 2)
    assert run.value("query-accuracy") == pytest.approx(1 - (0.5 + 0.25) / 10)


def test_suspecting_a_crashed_node_is_no_mistake():
    run = monitored_run(
        (2000, "n2", "killed"),
        (2300, "n1", "suspected"),
        (6900, "n2", "started"),
        (7000, "n2", "ready"),
        (7100, "n1", "trusted"),
    )
    assert run.value("mistake-rate") == 0
    assert run.value("query-accuracy") == pytest.approx(1 - 0.1 / 5)  # Wrong for 0.1 s of the 5 s in which n2 ran.
    assert run.value("detect-time") == pytest.approx(0.3)


def test_crash_of_a_suspected_node_is_detected_immediately():
    run = monitored_run((1000, "n1", "suspected"), (1400, "n2", "killed"))
    assert run.value("query-accuracy") == pytest.approx(1 - 0.4 / 1.4)
    assert run.value("detect-time") == 0


def test_a_node_that_stays_down_unsuspected_gives_a_lower_bound():
    detection = monitored_run((2000, "n2", "killed")).metric("detect-time")
    assert (detection.value, detection.is_lower_bound) == (8, True)


def test_unnoticed_crash_is_no_sample():
    run = monitored_run((2000, "n2", "killed"), (2050, "n2", "started"), (2060, "n2", "ready"))
    assert "detect-time" not in run.metrics()
