"""Transactions and messages must follow the state table of their pattern.

A state table says which states may follow each state. Mostly, n1 coordinates the transaction g, and n2 takes part.
`g/back` compensates g, `g/damage` corrupts it on purpose, and `g/again1` repairs it. An `empty_rollback` cancels a
step that has not arrived.

`stories.py` explains `Story` and the notation of events.
"""

import pytest

from chaosctl.catalogue import load_pattern
from tests.checkers.stories import Story
from tests.mutants.single_faults import PATTERNS

DECIDED = "n1 decided gid=g decision=commit"
REJECTED = "n1 decided gid=g decision=abort"


def verdict_on(pattern, events):
    """Check events against the state table of a built-in pattern."""
    story = Story(events, states=dict(load_pattern(pattern).states))
    return str(story.check("monotone-states").valid)


@pytest.mark.parametrize(
    ("pattern", "events", "verdict"),
    [
        (
            "two-phase-commit",
            f"n1 began gid=g; n2 prepared gid=g; {DECIDED}; n2 committed gid=g; n1 ended gid=g",
            "pass",
        ),
        ("two-phase-commit", "n2 prepared gid=g; n2 aborted gid=g; n2 prepared gid=g; n2 aborted gid=g", "pass"),
        ("two-phase-commit", "n2 prepared gid=g; n2 aborted gid=g; n2 prepared gid=g; n2 committed gid=g", "fail"),
        ("two-phase-commit", "n2 prepared gid=g; n2 committed gid=g; n2/1 aborted gid=g", "fail"),
        ("two-phase-commit", "n2 prepared gid=g; n2 committed gid=g; n2/1 prepared gid=g", "fail"),
        ("two-phase-commit", "n2 committed gid=g; n3 aborted gid=g", "pass"),  # `atomic-commit` finds this one.
        ("two-phase-commit", "n2 committed gid=g; n2 aborted gid=h", "pass"),  # Another transaction.
        ("two-phase-commit", f"{REJECTED}; {DECIDED}", "fail"),
        ("two-phase-commit", f"{DECIDED}; n1/1 ended gid=g; n1/2 ended gid=g", "pass"),  # A crash lost the end record.
        ("two-phase-commit", "n1 ended gid=g; n1 began gid=g", "fail"),  # A reused gid.
        ("two-phase-commit", "n2 voted_no gid=g; n2 prepared gid=g; n2 committed gid=g", "pass"),  # A row was locked.
        ("two-phase-commit", "n2 voted_no gid=g", "unknown"),  # No state at all.
        ("tcc", "n2 prepared gid=g; n2 committed gid=g", "pass"),
        ("tcc", "n2 prepared gid=g; n2 aborted gid=g", "pass"),
        ("tcc", "n2 prepared gid=g; n2 aborted gid=g; n2 prepared gid=g", "fail"),  # A Try after its Cancel.
        ("tcc", "n2 empty_rollback gid=g; n2 prepared gid=g", "fail"),
        ("tcc", "n2 prepared gid=g; n2 aborted gid=g; n2 committed gid=g", "fail"),  # A Confirm after a Cancel.
        ("tcc", "n2 prepared gid=g; n2 committed gid=g; n2 committed gid=g", "fail"),
        ("tcc", f"n1 began gid=g; {REJECTED}; n1/1 ended gid=g; {REJECTED.replace('n1', 'n1/2')}", "pass"),
        ("tcc", f"{DECIDED}; n1 ended gid=g; {REJECTED}", "fail"),
        ("saga", "n2 committed gid=g; n2 committed gid=g/back", "pass"),
        ("saga", "n2 committed gid=g/back; n2 committed gid=g", "fail"),
        ("saga", "n2 empty_rollback gid=g; n2 committed gid=g", "fail"),  # A step after its compensation.
        ("saga", "n2 committed gid=g; n2 committed gid=g/back; n2 committed gid=g/back", "fail"),
        ("saga", f"{DECIDED}; {REJECTED}", "fail"),
        ("outbox", "n1 committed gid=g; n2 refused gid=g; n1 committed gid=g/back", "pass"),
        ("outbox", "n2 refused gid=g; n2 committed gid=g", "fail"),
        ("outbox", "n2 committed gid=g; n2 committed gid=g/damage; n2 committed gid=g/again1", "pass"),  # Repaired.
        ("message-transaction", "n1 message_stored message=g; n1 message_done message=g", "pass"),
        ("message-transaction", "n1 message_done message=g; n1 message_done message=g", "fail"),  # Finished twice.
        ("message-transaction", "n1 message_done message=g; n1 dead_lettered message=g gid=g", "fail"),
        (
            "message-transaction",
            "n1 dead_lettered message=g gid=g; n1 message_stored message=g; n1 message_done message=g",
            "pass",  # An operator had it delivered again.
        ),
        ("message-transaction", "n2 decided gid=g decision=abort; n2 decided gid=g decision=commit", "fail"),
        ("single", "n1 decided gid=g decision=abort", "unknown"),  # This pattern has no state table.
    ],
)
def test_states_follow_the_table(pattern, events, verdict):
    assert verdict_on(pattern, events) == verdict


def test_emission_order_counts():
    story = Story("n2 prepared gid=g; n2 committed gid=g", states=dict(load_pattern("tcc").states))
    assert story.again(-2).check("monotone-states").valid == "pass"  # Resent after a restart.


def test_disk_loss_affects_only_its_node():
    back = "n2 aborted gid=g; n2/1 committed gid=g"
    assert verdict_on("tcc", f"!n2 started lost_syncs=1; {back}") == "unknown"
    assert verdict_on("tcc", f"!n3 started lost_syncs=1; {back}") == "fail"


def test_each_role_has_its_own_history():
    events = f"n1 began gid=g; n1 prepared gid=g; {DECIDED}; n1 committed gid=g; n1 ended gid=g"
    assert verdict_on("two-phase-commit", events) == "pass"


def test_evidence_shows_both_states():
    story = Story("@100 n2 aborted gid=g; @200 n2/1 committed gid=g", states=dict(load_pattern("tcc").states))
    result = story.check("monotone-states")
    assert result.why == "n2 reported g as aborted, and later as committed."
    assert [item.text for item in result.evidence] == [
        "n2 reported g as aborted at 0.100 s",
        "n2 (after restart 1) reported g as committed at 0.200 s",
    ]


@pytest.mark.parametrize("name", PATTERNS)
def test_tables_are_closed(name):
    states = load_pattern(name).states
    assert {later for after in states.values() for later in after} <= states.keys()
