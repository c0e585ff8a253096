"""A list that is wrong before any fault is never blamed on one, and a list that only lags is no proof."""

import pytest

from chaosctl.analysis.checks.data_types.records import ListMatchesReads
from chaosctl.analysis.facts.records.list_gaps import has_too_short_lists
from chaosctl.analysis.findings.onset import onset_of
from tests.analysis.checks.record_histories import STEP_MS, records_run

CREATES = "create 1 id=1; create 2 id=2; create 3 id=3"
FINAL_READS = "final 1 1; final 2 2; final 3 3"
TIMEOUT_STEPS = 5


def lists(values: str, count: int) -> str:
    return "; ".join([f"midlist {values}"] * count)


def recording_of(*clauses: str):
    run = records_run("; ".join(clauses), recovery_timeout_ns=TIMEOUT_STEPS * STEP_MS * 1_000_000)
    return run.recording()


def test_a_list_that_is_overdue_before_any_fault_needs_none():
    recording = recording_of(CREATES, "read 2 2", lists("1 3", TIMEOUT_STEPS), "crash", FINAL_READS, "list 1 2 3")
    finding = ListMatchesReads().judge(recording)
    assert finding.result == "fail"
    assert onset_of(finding, recording).needs_no_fault


@pytest.mark.parametrize(
    "middle",
    [
        pytest.param(f"read 2 2; {lists('1 3', TIMEOUT_STEPS - 2)}; {lists('1 2 3', 5)}", id="catches up"),
        pytest.param(f"read 2 none; {lists('1 3', 9)}", id="no read finds it"),
        pytest.param(f"crash; read 2 2; {lists('1 3', 9)}", id="after a fault"),
        pytest.param(f"read 2 2; delete 2 info; {lists('1 3', 9)}", id="may be deleted"),
    ],
)
def test_any_other_gap_proves_nothing_yet(middle):
    assert ListMatchesReads().judge_prefix(recording_of(CREATES, middle)) is None


@pytest.mark.parametrize(
    ("before", "after", "is_before_fault"),
    [("1 3", "2 3", True), ("1 2 2 3", "1 1 2 3", True), ("1 2", "2 3", False), ("1 2 3", "2 3", False)],
)
def test_an_error_that_moves_to_other_records_dates_from_its_first_list(before, after, is_before_fault):
    recording = recording_of(CREATES, lists(before, 1), "crash", lists(after, 1), FINAL_READS, f"list {after}")
    onset = onset_of(ListMatchesReads().judge(recording), recording)
    assert (not onset.faults) == is_before_fault


@pytest.mark.parametrize(("control", "is_too_short"), [("list 1 2", True), ("list 1 2 3", False)])
def test_a_control_run_must_get_beyond_the_length_at_which_the_list_stopped(control, is_too_short):
    failed = recording_of(CREATES, "crash", "midlist 1 2", FINAL_READS, "list 1 2")
    assert has_too_short_lists(recording_of(CREATES, control), failed) == is_too_short
