"""Metrics of failure detectors, on recordings small enough to check by hand.

A mistake is a suspicion of a running node. Query accuracy is the share of that node's uptime in which it is
trusted.

`Written`, in `tests/metrics/written.py`, builds the recordings. Its times are in ms.
"""

import pytest

from chaosctl.metrics import measure_all
from tests.metrics.written import END_MS, MS, Written


def monitored_run(*events: tuple[int, str, str]) -> Written:
    """Return a run of 10 s in which n1 monitors n2. Events are (time in ms, node, name)."""
    run = Written(2, placement={"monitor": ("n1",), "watched": ("n2",)}, load_end_ns=END_MS * MS)
    for node in ("n1", "n2"):
        run.event(0, node, "ready", role="runner")
    for at_ms, node, event in events:
        if event in ("killed", "started", "ready"):
            run.event(at_ms, node, event, role="runner")
        else:
            run.event(at_ms, node, event, of="n2")
    return run


def measured(run, name, phase="all"):
    return next((row for row in measure_all(run.recording)[name].values if row.phase == phase), None)


def test_mistakes_count_in_the_phase_where_they_start():
    run = monitored_run(
        (1000, "n1", "suspected"), (1500, "n1", "trusted"), (4000, "n1", "suspected"), (4250, "n1", "trusted")
    )
    run.fault(4000, 6000)
    assert measured(run, "mistake-rate").value == pytest.approx(2 / 10)
    assert measured(run, "mistake-rate", "faults").value == pytest.approx(1 / 2)
    assert measured(run, "query-accuracy").value == pytest.approx(1 - (0.5 + 0.25) / 10)


def test_suspecting_a_crashed_node_is_no_mistake():
    run = monitored_run(
        (2000, "n2", "killed"),
        (2300, "n1", "suspected"),
        (6900, "n2", "started"),
        (7000, "n2", "ready"),
        (7100, "n1", "trusted"),
    )
    assert measured(run, "mistake-rate").value == 0
    assert measured(run, "query-accuracy").value == pytest.approx(1 - 0.1 / 5)
    assert measured(run, "detect-time").value == pytest.approx(0.3)


def test_crash_of_a_suspected_node_is_detected_immediately():
    run = monitored_run((1000, "n1", "suspected"), (1400, "n2", "killed"))
    assert measured(run, "query-accuracy").value == pytest.approx(1 - 0.4 / 1.4)
    assert measured(run, "detect-time").value == 0


@pytest.mark.parametrize(
    ("events", "value", "at_least"),
    [
        ([(2000, "n2", "killed")], 8.0, True),
        (
            [(2000, "n2", "killed"), (2500, "n1", "suspected"), (2600, "n1", "trusted"), (3000, "n1", "suspected")],
            1.0,
            False,
        ),
    ],
)
def test_detection_time_runs_to_the_last_suspicion(events, value, at_least):
    detection = measured(monitored_run(*events), "detect-time")
    assert (detection.value, detection.is_lower_bound) == (pytest.approx(value), at_least)


def test_unnoticed_crash_is_no_sample():
    run = monitored_run((2000, "n2", "killed"), (2050, "n2", "started"), (2060, "n2", "ready"))
    assert "detect-time" not in measure_all(run.recording)
