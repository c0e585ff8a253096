"""The numbers on a screen are those that a reader gets from history.jsonl, without any of chaosctl's code.

tests/reports/test_damage.py does the same for the amounts of damage.
"""

import re

import pytest

from chaosctl.reports.screen.blocks import STRIP_CELLS
from chaosctl.reports.screen.of_run import screen_of
from tests.analysis.recount import History
from tests.reports.printed import cell_of, range_of, strip_rows

DURATION_S = 2
TIMEOUT_S = 0.5

FAULTS = {
    "crash": 'kind = "crash", target = "n1"',
    "failover": 'kind = "crash", target = "leader"',
    "pause": 'kind = "pause", target = ["n1", "n2"]',
    "partition": 'kind = "partition", groups = [["leader"], ["rest"]]',
    "delay": 'kind = "delay", amount = "30ms"',
}

CASES = [
    ("single", "crash"),
    ("raft", "failover"),
    ("raft", "partition"),
    ("quorum-register", "pause"),
    ("quorum-register", "crash"),
    ("primary-backup", "delay"),
    ("two-phase-commit", "crash"),
    ("multi-paxos", "failover"),
]

pytestmark = pytest.mark.thorough


@pytest.fixture(params=CASES, ids="-".join)
def run(request, simulated):
    pattern, fault = request.param
    return simulated(f"""
        seed = 1
        duration = "{DURATION_S}s"
        grace = "1s"
        system.pattern = "{pattern}"
        workload = {{ rate = 60, timeout = "{TIMEOUT_S}s", clients = 60 }}
        faults = [{{ {FAULTS[fault]}, at = "700ms", duration = "800ms" }}]
    """)


@pytest.fixture
def history(run):
    return History(run.folder, DURATION_S, TIMEOUT_S)


@pytest.mark.conformance
def test_the_table_has_the_availability_and_the_latencies_of_the_history(run, history):
    percent, _ = range_of(cell_of(run, "availability"))
    assert percent == pytest.approx(100 * history.availability(), abs=0.5)
    for percentile in (50, 95):
        cell, measured = cell_of(run, f"latency-p{percentile}"), run.metrics.find(f"latency-p{percentile}")
        shown_ms = measured.value if cell == "timed out" else range_of(cell)[0]
        assert shown_ms == pytest.approx(history.latency_ms(percentile), abs=1)


def test_the_downtime_lies_between_the_longest_streak_of_failures_and_the_longest_gap(run, history):
    streak_s, gap_s = history.downtime()
    low_s, high_s = range_of(cell_of(run, "downtime"))
    assert low_s <= gap_s
    assert streak_s <= high_s <= gap_s + 0.01


def test_the_downtime_is_no_shorter_than_its_failover_and_the_answer_has_the_same_number(run):
    downtime = cell_of(run, "downtime")
    if failover := cell_of(run, "failover-time"):
        assert range_of(failover)[0] <= range_of(downtime)[1]
    assert re.findall(r"[\d.–]+ s\b", screen_of(run).answer)[:1] in ([], [downtime])


def test_each_cell_of_the_strip_has_the_share_of_its_requests_that_succeeded(run, history):
    cell_s = screen_of(run).strip.end_ns / 1e9 / STRIP_CELLS
    cells, *_sides = strip_rows(run, "requests").values()
    recounted = [history.availability_between(number * cell_s, (number + 1) * cell_s) for number in range(STRIP_CELLS)]
    pairs = [(cell, bounds) for cell, bounds in zip(cells, recounted, strict=True) if bounds]
    assert len(pairs) > STRIP_CELLS / 2
    assert all(low <= cell <= high for cell, (low, high) in pairs), pairs
