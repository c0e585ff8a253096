"""Metrics of failure detectors, on recordings small enough to check by hand.

A mistake is a suspicion of a running node. Query accuracy is the share of that node's uptime in which it is trusted.
Times are in ms.
"""

from operator import itemgetter

import pytest

from tests.analysis.metrics.run_builder import END_MS, MS, RunBuilder
from tests.analysis.metrics.values import AtLeast, claim, claim_of, claims_by_phase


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
    assert run.value("detection-time") == pytest.approx(0.3)


def test_crash_of_a_suspected_node_is_detected_immediately():
    run = monitored_run((1000, "n1", "suspected"), (1400, "n2", "killed"))
    assert run.value("query-accuracy") == pytest.approx(1 - 0.4 / 1.4)
    assert run.value("detection-time") == 0


def test_a_node_that_stays_down_unsuspected_gives_a_lower_bound():
    detection = monitored_run((2000, "n2", "killed")).metric("detection-time")
    assert (detection.value, detection.is_lower_bound) == (8, True)


def test_unnoticed_crash_is_no_sample():
    run = monitored_run((2000, "n2", "killed"), (2050, "n2", "started"), (2060, "n2", "ready"))
    assert "detection-time" not in run.metrics()


def crash(from_ms, to_ms, node="n2"):
    return [(from_ms, node, "killed"), (to_ms, node, "started"), (to_ms, node, "ready")]


def suspicion(from_ms, to_ms):
    return [(from_ms, "n1", "suspected"), (to_ms, "n1", "trusted")]


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        pytest.param(suspicion(1200, 2000), 0.2, id="until the restart"),
        pytest.param(suspicion(1200, 1999), None, id="withdrawn"),
        pytest.param(suspicion(2000, 2100), None, id="too late"),
        pytest.param(suspicion(1200, 1300) + suspicion(1500, 2100), 0.5, id="renewed"),
        pytest.param(crash(1100, 1200, "n1") + suspicion(1500, 2100), None, id="the monitor was down"),
    ],
)
def test_a_crash_is_detected_by_the_suspicion_that_lasts_until_the_restart(events, expected):
    run = monitored_run(*sorted(crash(1000, 2000) + events, key=itemgetter(0)))
    assert claim(run, "detection-time") == expected


@pytest.mark.parametrize(("down_ms", "expected"), [(400, 0.4), (600, AtLeast(0.6))])
def test_an_unnoticed_crash_counts_if_it_outlasted_every_detection(down_ms, expected):
    events = crash(1000, 2000) + suspicion(1200, 2000) + crash(3000, 4000) + suspicion(3400, 4000)
    run = monitored_run(*sorted(events, key=itemgetter(0)), *crash(5000, 5000 + down_ms))
    measured = run.metric("detection-time")
    assert claim_of(measured) == expected


def test_a_mistake_that_spans_two_phases_counts_once_and_lowers_the_accuracy_of_both():
    run = monitored_run(*suspicion(1000 - 1 / MS, 1500)).fault(1000, 2000)
    assert claims_by_phase(run, "mistake-rate") == [0.1, 1, 0, 0]
    assert claims_by_phase(run, "query-accuracy")[1:] == [1 - 1e-9, 0.5, 1]
    assert run.metric("mistake-rate").samples == run.metric("query-accuracy").samples == 1
