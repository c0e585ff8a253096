"""A fault that never started or affected nothing has tested nothing, and the reason says what to change."""

import pytest

from chaosctl.analysis.verdict.fault_effects import gaps_of_ineffective_faults
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.analysis.verdict.judging import assert_says

CUT = {"cuts": [("n1", "n2")]}
LOSS = {"kind": "loss", "keys": {"probability": 0.5}}
DELAY = {"kind": "delay", "keys": {"amount": "10ms"}}
SLOW_DISK = {"kind": "disk", "keys": {"mode": "slow", "sync": "10ms"}}
FULL_DISK = {"kind": "disk", "keys": {"mode": "full"}}
NO_EFFECT = "it affected no node and no message"


def reasons(run):
    return [gap.text for gap in gaps_of_ineffective_faults(run.recording())]


@pytest.mark.parametrize(
    ("subject_kind", "waits_for_recovery", "fault", "reason"),
    [
        ("pattern", False, CUT, NO_EFFECT),
        ("node", False, CUT, None),  # Its nodes may need no messages.
        ("node", False, {}, NO_EFFECT),
        ("service", False, LOSS, "Raise its probability."),
        ("service", False, LOSS | {"why": "Correct the label"}, "Correct the label."),
        ("service", True, DELAY, None),  # The report lists it as not tried.
        ("service", True, DELAY | {"label": "COMMIT"}, NO_EFFECT),
        ("service", True, {"kind": "crash"}, NO_EFFECT),
        ("pattern", False, SLOW_DISK, "saw no fsync"),
        ("pattern", False, FULL_DISK, NO_EFFECT),
        ("service", True, FULL_DISK, "saw no write"),
    ],
)
def test_each_fault_needs_an_effect_of_its_own(subject_kind, waits_for_recovery, fault, reason):
    run = RecordingBuilder(subject_kind=subject_kind, waits_for_recovery=waits_for_recovery).fault(
        10, 20, name="effective"
    )
    assert_says(reasons(run.fault(30, 40, touched=0, **fault)), reason)
    assert reasons(run.fault(50, 60, **fault)) == []


@pytest.mark.parametrize(("fault", "reason"), [(CUT, 'Add a fault with kind = "crash"'), (FULL_DISK, "saw no write")])
def test_a_service_must_feel_at_least_one_fault(fault, reason):
    run = RecordingBuilder(subject_kind="service")
    assert reasons(run) == []
    assert_says(reasons(run.fault(10, 20, touched=0, **fault).fault(30, 40, touched=0, **fault)), reason)


def test_faults_that_all_missed_a_service_share_one_reason():
    run = RecordingBuilder(subject_kind="service").fault(10, None, **LOSS)
    assert_says(reasons(run), "The faults had no effect")


@pytest.mark.parametrize(("killed_ms", "reason"), [(25, None), (35, NO_EFFECT)])
def test_a_repeated_crash_is_excused_if_it_once_found_a_node_down(killed_ms, reason):
    run = RecordingBuilder(f"@{killed_ms} !n1 killed", subject_kind="node")
    run.fault(10, 20, touched=0, kind="crash").fault(30, 40, touched=0, kind="crash")
    assert_says(reasons(run), reason)


def test_a_repeated_partition_is_excused_if_it_once_cut_a_link():
    assert reasons(RecordingBuilder(subject_kind="node").fault(10, 20, touched=0).fault(30, 40, touched=0, **CUT)) == []


@pytest.mark.parametrize(
    ("fault", "listed", "reason"),
    [(FULL_DISK, "split", None), (FULL_DISK, "other", "no write"), ({}, "split", NO_EFFECT)],
)
def test_only_a_disk_fault_is_excused_by_being_listed_as_not_tried(fault, listed, reason):
    run = RecordingBuilder(f"!runner not_tried fault={listed} why=unseen").fault(10, 20, touched=0, **fault)
    assert_says(reasons(run), reason)


@pytest.mark.parametrize(
    ("phase", "row", "is_complete", "ending"),
    [
        ("armed", {}, True, "its start time was never reached. Change its time or target."),
        ("never", {}, False, "its start time was never reached."),
        ("never", {"why": "no leader", "advice": "Wait"}, True, "no leader. Wait."),
    ],
)
def test_a_missed_start_gets_advice_only_in_a_complete_run(phase, row, is_complete, ending):
    run = RecordingBuilder(subject_kind="service").fault_row(phase, **row)
    run.complete = is_complete
    assert reasons(run) == [f'Fault "split" did not start: {ending}']


def test_a_fault_without_advice_counts_the_operations_from_its_first_start_to_its_last_end():
    run = RecordingBuilder().calls(10, from_ms=0).fault(2, 3, touched=0).fault(5, 6, touched=0)
    assert_says(reasons(run), "while clients sent 5 operations.")


@pytest.mark.parametrize(
    ("event", "file", "reason"),
    [
        ("file_damaged occurrence=0 how=truncate file=log offset=0", "*", None),
        ("file_damaged occurrence=9 how=truncate file=log offset=0", "*", "did not restart"),
        ("no_file_damaged occurrence=9 reason=no-file", "*", "did not restart"),
        ("no_file_damaged occurrence=0 reason=no-minority", "*", "with n2, more than a minority"),
        ("no_file_damaged occurrence=0 reason=no-file", "*", "n2 had stored nothing"),
        ("no_file_damaged occurrence=0 reason=no-file", "wal", 'no file of n2 that matches "wal"'),
    ],
)
def test_a_crash_that_should_damage_a_file_must_damage_one(event, file, reason):
    run = RecordingBuilder(f"!n2 {event}").fault(10, 20, kind="crash", keys={"disk": "truncate", "file": file})
    assert_says(reasons(run), reason)
