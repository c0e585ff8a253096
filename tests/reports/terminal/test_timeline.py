"""The text timeline of availability and faults.

A row has a label and `signs`, one character per slice of time. The recordings last 10 s, and their times are in
milliseconds.
"""

import re

import pytest

from chaosctl.reports.terminal.timeline import timeline
from chaosctl.reports.wording.symbols import ASCII, UNICODE, symbols_for
from tests.analysis.metrics.run_builder import RunBuilder


def steady_run(end_ms=10_000, **declared):
    """Return a recording with a successful operation every 20 ms."""
    builder = RunBuilder(end_ms=end_ms, **declared)
    for at_ms in range(0, end_ms, 20):
        builder.call(at_ms, 5)
    return builder


def signs_by_label(run, width=112, symbols=UNICODE):
    """Return the signs of each row by its label."""
    return {row.label.strip(): row.signs for row in timeline(run, width, symbols)}


def span_of(signs, sign):
    """Return the first and the last column of a sign."""
    return signs.index(sign), signs.rindex(sign)


@pytest.mark.thorough
def test_fault_bar_lines_up_with_the_outage(store):
    builder = RunBuilder()
    for at_ms in range(0, 10_000, 20):
        builder.call(at_ms, 5, "fail:temporarily-unavailable" if 4000 <= at_ms < 6000 else "ok")
    signs = signs_by_label(store(builder.fault(4000, 6000, "pause", name="stop", targets=["n1"])), width=114)
    assert span_of(signs["availability"], UNICODE.outage) == span_of(signs["stop (pause)"], UNICODE.fault)
    assert len(signs["availability"]) == len(signs["stop (pause)"])


@pytest.mark.thorough
def test_rows_fill_the_width(store):
    run = store(steady_run().fault(100, 200, "partition", name="a-very-long-name-of-a-fault-indeed" * 3))
    for width in (20, 60, 80, 200):
        widths = {len(row.label) + 2 + len(row.signs) for row in timeline(run, width, UNICODE) if row.kind != "axis"}
        assert widths == {width}


@pytest.mark.thorough
def test_full_level_means_no_failure(store):
    builder = steady_run().call(5000, 5, "fail:temporarily-unavailable")
    for number in range(2000):
        builder.call(5000 + number / 1000, 5)
    signs = signs_by_label(store(builder))["availability"]
    assert signs.count(UNICODE.levels[-1]) == len(signs) - 1


def with_early_operations(builder):
    for _ in range(10):
        builder.call(0, 1)
    return builder


def test_idle_window_has_its_own_symbol(store):
    signs = signs_by_label(store(with_early_operations(RunBuilder())))["availability"]
    assert set(signs[2:]) == {UNICODE.idle}


def test_instant_fault_is_visible(store):
    assert UNICODE.fault in signs_by_label(store(steady_run().fault(9999.9, 9999.9, "crash")))["crash"]


@pytest.mark.thorough
def test_faults_of_one_kind_share_a_row(store):
    builder = steady_run().fault(8000, 9000, "crash", name="last")
    for number in range(40):
        builder.fault(number * 100, number * 100 + 50, "pause", name=f"pause-{number // 2}")
    labels = [row.label.strip() for row in timeline(store(builder), 100, UNICODE) if row.kind == "fault"]
    assert labels == ["last (crash)", "pause"]


@pytest.mark.thorough
def test_refusals_count_as_in_availability(store):
    builder = RunBuilder(pattern="")
    for at_ms in range(0, 10_000, 20):
        refused = at_ms % 200 > 0
        builder.call(at_ms, 5, "fail:precondition-failed" if refused else "ok", f="cas", value=[1, 2], refused=refused)
    run = store(builder)
    assert {value.value for value in run.metrics["availability"].values} == {1.0}
    assert set(signs_by_label(run)["availability"]) <= {UNICODE.levels[-1], UNICODE.idle}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("end_ms", [5, 300, 10_000, 3_600_000])
def test_ticks_line_up_without_overlap(store, end_ms):
    builder = with_early_operations(RunBuilder(end_ms=end_ms))
    [axis] = [row for row in timeline(store(builder), 100, UNICODE) if row.kind == "axis"]
    ticks = re.findall(r"\S+ s", axis.signs)
    assert len(ticks) >= 3
    for tick in ticks:
        share_of_width = axis.signs.index(tick) / (98 - len(axis.label))  # Two spaces follow the label.
        share_of_run = float(tick.rstrip("s")) * 1000 / end_ms
        assert abs(share_of_width - share_of_run) < 0.02


def test_empty_run_has_no_timeline(store):
    assert not timeline(store(RunBuilder(end_ms=0)), 60, UNICODE)


@pytest.mark.parametrize(
    ("encoding", "signs"), [("utf-8", UNICODE), ("ascii", ASCII), ("latin-1", ASCII), ("?", ASCII)]
)
def test_symbols_follow_the_encoding(encoding, signs):
    assert symbols_for(encoding) is signs


def test_ascii_signs_are_ascii():
    assert "".join(str(part) for part in vars(ASCII).values()).isascii()
