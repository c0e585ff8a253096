"""The strip of a run shows each fault and each failed request where it happened. Times are in milliseconds."""

import re

import pytest

from chaosctl.reports.screen.blocks import STRIP_CELLS, Headline, Screen, Strip, StripRow
from chaosctl.reports.screen.layout import screen_text
from chaosctl.reports.screen.of_run import screen_of
from tests.analysis.metrics.run_builder import MS, RunBuilder
from tests.reports.printed import cell_of, strip_rows
from tests.reports.steady_load import PASS, REFUSED


def steady_run(outage_ms=range(0), step_ms=100):
    builder = RunBuilder()
    for at_ms in range(0, 10_000, step_ms):
        builder.call(at_ms, 5, REFUSED if at_ms in outage_ms else "ok")
    return builder


def positions(cells, value):
    return [number for number, cell in enumerate(cells) if cell == value]


def test_a_fault_lines_up_with_its_outage(store):
    run = store(steady_run(range(2000, 4000)).fault(2000, 4000, "pause", targets=["n1"]), PASS)
    [fault], [requests] = strip_rows(run, "fault").values(), strip_rows(run, "requests").values()
    assert positions(fault, 1) == positions(requests, 0) == list(range(STRIP_CELLS // 4, STRIP_CELLS // 2))


@pytest.mark.thorough
def test_one_failure_among_thousands_of_requests_is_drawn(store):
    builder = steady_run().call(5000, 5, REFUSED)
    for number in range(2000):
        builder.call(5000 + number / 1000, 5)
    assert screen_text(screen_of(store(builder, PASS))).count("█") == STRIP_CELLS - 1


def test_a_fault_without_a_length_is_drawn(store):
    [cells] = strip_rows(store(steady_run().fault(9999.9, 9999.9), PASS), "fault").values()
    assert positions(cells, 1) == [STRIP_CELLS - 1]


@pytest.mark.thorough
def test_many_faults_of_one_kind_share_a_row(store):
    builder = steady_run().fault(8000, 9000, targets=["n1"])
    for number in range(40):
        builder.fault(number * 100, number * 100 + 50, "pause", targets=[f"n{number % 3 + 1}"])
    assert set(strip_rows(store(builder, PASS), "fault")) == {"crash", "pause"}


def test_a_valid_rejection_is_a_success_as_in_availability(store):
    builder = RunBuilder(pattern="")
    for at_ms in range(0, 10_000, 100):
        refused = at_ms % 500 > 0
        builder.call(at_ms, 5, "fail:precondition-failed" if refused else "ok", f="cas", value=[1, 2], refused=refused)
    run = store(builder, PASS)
    [cells] = strip_rows(run, "requests").values()
    assert (cell_of(run, "availability"), set(cells)) == ("100 %", {1})


@pytest.mark.thorough
def test_each_side_has_its_row_and_hides_no_other_fault(store):
    """Of 50 operations in the partition, 25 succeed. So do all 20 in the pause."""
    builder = RunBuilder(leader_event=None, quorum=2).fault(200, 1200, "pause", targets=["n2"])
    builder.fault(2500, 5000, "partition", groups=[["n1", "n2"], ["n3"]])
    for at_ms in range(0, 10_000, 100):
        builder.call(at_ms, 2, node="n1").call(at_ms, 2, REFUSED if 2500 <= at_ms < 5000 else "ok", node="n3")
    run = store(builder, PASS)

    _everyone, majority, minority = strip_rows(run, "requests").values()

    assert positions(majority, 1) == positions(minority, 0) == positions(strip_rows(run, "fault")["partition"], 1)
    assert cell_of(run, "availability", "during faults") == "64 %"


def test_an_empty_run_has_no_strip(store):
    assert screen_of(store(RunBuilder(end_ms=0), PASS)).strip is None


@pytest.mark.parametrize("end_ms", [5, 300, 10_000, 3_600_000])
def test_each_tick_stands_above_its_time(end_ms):
    strip = Strip(end_ms * MS, [StripRow("fault", "crash", [1] * STRIP_CELLS)])
    *_, axis, bar = screen_text(Screen(headline=Headline(None, "", ""), answer="", strip=strip)).splitlines()

    ticks = list(re.finditer(r"(\S+) s", axis[len(bar) - STRIP_CELLS :]))

    assert len(ticks) >= 3
    for tick in ticks:
        cell = float(tick[1]) * 1000 / end_ms * STRIP_CELLS
        assert tick.start() - 1 < cell <= tick.end()
