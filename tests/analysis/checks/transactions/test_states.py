"""Transactions and messages must follow the state table of their pattern.

A state table says which states may follow each state. Mostly, n1 coordinates the transaction g, and n2 takes part.
`g/back` compensates g, `g/damage` corrupts it on purpose, and `g/again1` repairs it. An `empty_rollback` cancels a
step that has not arrived.

Each event is written as `node event field=value`. `@100` sets its time in ms, `n1/1` is n1 after a restart, and `!`
marks an event that the runner recorded.
"""

import pytest

from chaosctl.patterns import load_pattern
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.mutants.single_faults import TRANSACTION_PATTERNS

COMMIT_DECIDED = "n1 decided gid=g decision=commit"
ABORT_DECIDED = "n1 decided gid=g decision=abort"


def judge_states(pattern, events):
    """Check events against the state table of a built-in pattern."""
    run = RecordingBuilder(events, states=dict(load_pattern(pattern).states))
    return str(run.check("valid-transitions").result)


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("pattern", "events", "verdict"),
    [
        (
            "two-phase-commit",
            f"n1 began gid=g; n2 prepared gid=g; {COMMIT_DECIDED}; n2 committed gid=g; n1 ended gid=g",
            "pass",
        ),
        ("two-phase-commit", "n2 prepared gid=g; n2 aborted gid=g; n2 prepared gid=g; n2 aborted gid=g", "pass"),
        ("two-phase-commit", "n2 prepared gid=g; n2 aborted gid=g; n2 prepared gid=g; n2 committed gid=g", "fail"),
        ("two-phase-commit", "n2 prepared gid=g; n2 committed gid=g; n2/1 aborted gid=g", "fail"),
        ("two-phase-commit", "n2 prepared gid=g; n2 committed gid=g; n2/1 prepared gid=g", "fail"),
        ("two-phase-commit", "n2 committed gid=g; n3 aborted gid=g", "pass"),  # `atomic-commit` finds this one.
        ("two-phase-commit", "n2 committed gid=g; n2 aborted gid=h", "pass"),  # Another transaction.
        ("two-phase-commit", f"{ABORT_DECIDED}; {COMMIT_DECIDED}", "fail"),
        # A crash lost the end record.
        ("two-phase-commit", f"{COMMIT_DECIDED}; n1/1 ended gid=g; n1/2 ended gid=g", "pass"),
        ("two-phase-commit", "n1 ended gid=g; n1 began gid=g", "fail"),  # A reused gid.
        ("two-phase-commit", "n2 voted_no gid=g; n2 prepared gid=g; n2 committed gid=g", "pass"),  # A row was locked.
        ("two-phase-commit", "n2 voted_no gid=g", "unknown"),  # No state at all.
        ("tcc", "n2 prepared gid=g; n2 committed gid=g", "pass"),
        ("tcc", "n2 prepared gid=g; n2 aborted gid=g", "pass"),
        ("tcc", "n2 prepared gid=g; n2 aborted gid=g; n2 prepared gid=g", "fail"),  # A Try after its Cancel.
        ("tcc", "n2 empty_rollback gid=g; n2 prepared gid=g", "fail"),
        ("tcc", "n2 prepared gid=g; n2 aborted gid=g; n2 committed gid=g", "fail"),  # A Confirm after a Cancel.
        ("tcc", "n2 prepared gid=g; n2 committed gid=g; n2 committed gid=g", "fail"),
        ("tcc", f"n1 began gid=g; {ABORT_DECIDED}; n1/1 ended gid=g; n1/2 decided gid=g decision=abort", "pass"),
        ("tcc", f"{COMMIT_DECIDED}; n1 ended gid=g; {ABORT_DECIDED}", "fail"),
        ("saga", "n2 committed gid=g; n2 committed gid=g/back", "pass"),
        ("saga", "n2 committed gid=g/back; n2 committed gid=g", "fail"),
        ("saga", "n2 empty_rollback gid=g; n2 committed gid=g", "fail"),  # A step after its compensation.
        ("saga", "n2 committed gid=g; n2 committed gid=g/back; n2 committed gid=g/back", "fail"),
        ("saga", f"{COMMIT_DECIDED}; {ABORT_DECIDED}", "fail"),
        ("outbox", "n1 committed gid=g; n2 refused gid=g; n1 committed gid=g/back", "pass"),
        ("outbox", "n2 refused gid=g; n2 committed gid=g", "fail"),
        ("outbox", "n2 committed gid=g; n2 committed gid=g/damage; n2 committed gid=g/again1", "pass"),  # Repaired.
        ("transactional-message", "n1 message_stored message=g; n1 message_done message=g", "pass"),
        ("transactional-message", "n1 message_done message=g; n1 message_done message=g", "fail"),  # Finished twice.
        ("transactional-message", "n1 message_done message=g; n1 dead_lettered message=g gid=g", "fail"),
        (
            "transactional-message",
            "n1 dead_lettered message=g gid=g; n1 message_stored message=g; n1 message_done message=g",
            "pass",  # An operator had it delivered again.
        ),
        ("transactional-message", "n2 decided gid=g decision=abort; n2 decided gid=g decision=commit", "fail"),
        ("single", "n1 decided gid=g decision=abort", "unknown"),  # This pattern has no state table.
    ],
)
def test_states_follow_the_table(pattern, events, verdict):
    assert judge_states(pattern, events) == verdict


def test_emission_order_counts():
    run = RecordingBuilder("n2 prepared gid=g; n2 committed gid=g", states=dict(load_pattern("tcc").states))
    assert run.resend_event(-2).check("valid-transitions").result == "pass"  # Resent after a restart.


def test_disk_loss_affects_only_its_node():
    commit_after_abort = "n2 aborted gid=g; n2/1 committed gid=g"
    assert judge_states("tcc", f"!n2 started lost_syncs=1; {commit_after_abort}") == "unknown"
    assert judge_states("tcc", f"!n3 started lost_syncs=1; {commit_after_abort}") == "fail"


def test_each_role_has_its_own_history():
    events = f"n1 began gid=g; n1 prepared gid=g; {COMMIT_DECIDED}; n1 committed gid=g; n1 ended gid=g"
    assert judge_states("two-phase-commit", events) == "pass"


def test_evidence_shows_both_states():
    run = RecordingBuilder("@100 n2 aborted gid=g; @200 n2/1 committed gid=g", states=dict(load_pattern("tcc").states))
    result = run.check("valid-transitions")
    assert result.why == "n2 reported g as aborted, and later as committed."
    assert [item.text for item in result.evidence] == [
        "n2 reported g as aborted at 0.100 s",
        "n2 (after restart 1) reported g as committed at 0.200 s",
    ]


@pytest.mark.parametrize("name", TRANSACTION_PATTERNS)
def test_every_successor_is_a_state_of_its_table(name):
    states = load_pattern(name).states
    assert {successor for successors in states.values() for successor in successors} <= states.keys()
