"""Throughput, and availability in the windows of a chart. `duration` is 8 s of a run of 10 s. Times are in ms."""

import pytest

from chaosctl.analysis.metrics.clients import availability_windows
from tests.analysis.metrics.run_builder import MS, RunBuilder
from tests.analysis.metrics.values import claim, claims_by_phase

UNAVAILABLE = "fail:temporarily-unavailable"


def partitioned_run():
    run = RunBuilder().fault(4000, 6000, "partition", groups=[["n1"], ["n2", "n3"]]).call(0, 10).call(3995, 10)
    return run.call(5000, 10, UNAVAILABLE).call(5000, 10, node="n2").call(9000, 10)


def test_throughput_counts_successes_in_the_phase_in_which_they_complete():
    run = partitioned_run()
    assert claims_by_phase(run, "throughput") == [3 / 8, 1 / 4, 2 / 2, 1 / 4]
    assert claim(run, "throughput", node="n2") == 1 / 8
    assert claim(run, "throughput", side="majority") is None


@pytest.mark.parametrize("commands_ms", [[100], [100, 200], [100, 200, 300]])
def test_throughput_leaves_the_startup_out_once(commands_ms):
    run = RunBuilder().call(0, 10, UNAVAILABLE).call(1990, 10)
    for at_ms in commands_ms:
        run.fault(at_ms, at_ms, "operator", keys={"command": "campaign"})
    assert claims_by_phase(run, "throughput") == [1 / 6, None, None, 1 / 8]


def test_a_phase_that_was_all_startup_has_no_throughput():
    run = RunBuilder().fault(500, 500, "operator", keys={"command": "campaign"}).call(0, 10, UNAVAILABLE).call(490, 10)
    assert claim(run, "throughput", phase="before") is None


@pytest.mark.parametrize(
    ("selection", "ratios"),
    [
        ({}, [1, 1, 0.5, None, 1]),
        ({"node": "n1"}, [1, 1, 0, None, 1]),
        ({"side": "majority"}, [None, None, 1, None, None]),
    ],
)
def test_a_window_has_the_selected_operations_that_were_due_in_it(selection, ratios):
    assert [window.share for window in availability_windows(partitioned_run().recording, 5, **selection)] == ratios


def test_a_closed_loop_divides_a_wait_among_its_windows():
    run = (
        RunBuilder(is_closed_loop=True, timeout=5)
        .call(0, 3000)
        .call(3000, 3000, UNAVAILABLE)
        .call(6000, 2000)
        .call(8000, 2000)
    )
    windows = availability_windows(run.recording, 3, length_ns=4000 * MS)
    assert [(window.end_ns / MS, window.share) for window in windows] == [(4000, 0.75), (8000, 0.5), (10_000, 1)]
    assert availability_windows(run.recording, 1, length_ns=4000 * MS) == windows[:1]
