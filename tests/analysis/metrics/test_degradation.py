"""Degraded periods, in runs that are drawn with one character for each 100 ms: `.` succeeds, and `x` fails."""

import pytest

from chaosctl.analysis.metrics.degradation import degraded_periods
from tests.analysis.metrics.run_builder import MS, RunBuilder

HALF = "x..x.x"
"""Half of these fail, so it takes ten successes in a row to rule out chance: 0.5 ** 10 < 0.001."""


def draw(run, picture, **call):
    """Add the operations of a picture, followed by successes until the run ends."""
    for position, mark in enumerate(picture.ljust(run.recording.info.end_ns // (100 * MS), ".")):
        run.call(100 * position, 1, "ok" if mark == "." else "fail:temporarily-unavailable", **call)
    return run


def periods_of(run):
    """Return each period as (start in ms, end in ms, failed operations, all operations)."""
    periods = degraded_periods(run.recording)
    return [(each.start_ns // MS, each.end_ns // MS, len(each.unserved), each.due_count) for each in periods]


@pytest.mark.parametrize(
    ("picture", "periods"),
    [
        pytest.param("xx.xx", [], id="two streaks"),
        pytest.param("." * 9 + HALF + "." * 9, [(1000, 3400, 3, 24)], id="chance explains both ends"),
        pytest.param("." * 10 + HALF + "." * 9, [(2000, 3500, 3, 15)], id="a healthy start"),
        pytest.param("." * 9 + HALF + "." * 10, [(1000, 2500, 3, 15)], id="a healthy end"),
    ],
)
def test_three_streaks_degrade_a_fault_except_where_successes_are_beyond_chance(picture, periods):
    run = RunBuilder().fault(1000, 1000 + 100 * len(picture), "loss")
    assert periods_of(draw(run, "." * 10 + picture)) == periods


def test_a_period_may_reach_either_end_of_the_run():
    run = draw(RunBuilder().fault(4000, 5000, "loss"), "." + HALF + "." * 87 + HALF + "x")
    assert periods_of(run) == [(0, 700, 3, 7), (9400, 10_000, 3, 6)]


@pytest.mark.parametrize(("writes", "f", "due_count"), [(None, "", 6), ("", "read", 6), (HALF, "", 12)])
def test_a_kind_of_operation_is_named_if_it_alone_fails(writes, f, due_count):
    run = draw(RunBuilder().fault(1000, 1600, "loss"), "." * 10 + HALF)
    if writes is not None:
        draw(run, "." * 10 + writes, f="write")
    assert [(period.f, period.due_count) for period in degraded_periods(run.recording)] == [(f, due_count)]


@pytest.mark.parametrize("is_partition", [False, True])
def test_a_full_outage_separates_two_periods(is_partition):
    run = RunBuilder(end_ms=14_000)
    if is_partition:
        draw(run.fault(1000, 13_000, "partition", groups=[["n1"], ["n2", "n3"]]), "", node="n2")
    draw(run, "." * 10 + "x..." * 8 + "x" * 50 + "...x" * 8)
    before, after = degraded_periods(run.recording)
    assert (len(before.unserved), len(after.unserved)) == (8, 8)
    assert before.end_ns <= 4200 * MS
    assert after.start_ns >= 9200 * MS
    assert bool(before.side) == is_partition


def test_outages_in_other_faults_do_not_move_a_period():
    run = RunBuilder().fault(1000, 3000).fault(5000, 5600, "loss").fault(6000, 8000)
    draw(run, "." * 10 + "x" * 20 + "." * 20 + HALF + "." * 4 + "x" * 20)
    assert periods_of(run) == [(5000, 5600, 3, 6)]


def test_an_outage_of_writes_is_no_part_of_a_period_of_reads():
    run = draw(RunBuilder().fault(1000, 7000, "loss"), "." * 10 + ".x.." * 15)
    draw(run, "." * 10 + "x" * 60, f="write")
    assert periods_of(run) == [(1000, 7000, 15, 60)]
