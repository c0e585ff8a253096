"""Checks of replicated logs.

The properties and "Figure 8" are those of the Raft paper. Each event is written as `node event field=value`. `n1/1` is
n1 after a restart. These fields need explaining:

    before   the term of the previous entry
    by       the term of the leader that committed the entry
    last     the index of a new leader's last entry
    terms    that leader's log, as [first index, term] for each run of entries with one term
"""

import pytest

from tests.analysis.checks.recording_builder import RecordingBuilder

# Two different commands.
A = '{"client":"c1","number":1}'
B = '{"client":"c2","number":1}'


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (f"n1 applied index=1 command={A}; n2 applied index=1 command={A}", "pass"),
        (f"n1 applied index=1 command={A}; n1 applied index=2 command={B}; n2 applied index=1 command={A}", "pass"),
        (f"n1 applied index=1 command={A}; n2 applied index=1 command={B}", "fail"),  # The nodes diverge.
        (f"n1 applied index=1 command={A}; n1 applied index=3 command={B}", "fail"),  # A gap.
        (f"n1 applied index=2 command={A}; n1 applied index=1 command={B}", "fail"),  # Backwards.
        (f"n1 applied index=1 command={A}; n1/1 applied index=1 command={A}", "pass"),  # Again after a restart.
        (f"n1 applied index=1 command={A}; n1/1 applied index=1 command={B}", "fail"),  # Replayed differently.
        ("n1 became_leader term=1", "unknown"),
    ],
)
def test_nodes_apply_the_same_commands(events, verdict):
    assert RecordingBuilder(events).check("state-machine-safety").result == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (
            f"n1 appended index=1 term=1 prev_term=0 command={A}; n2 appended index=1 term=1 prev_term=0 command={A}",
            "pass",
        ),
        (
            f"n1 appended index=1 term=1 prev_term=0 command={A}; n2 appended index=1 term=2 prev_term=0 command={B}",
            "pass",
        ),
        (
            f"n1 appended index=1 term=1 prev_term=0 command={A}; n2 appended index=1 term=1 prev_term=0 command={B}",
            "fail",
        ),
        (
            f"n1 appended index=2 term=3 prev_term=1 command={A}; n2 appended index=2 term=3 prev_term=2 command={A}",
            "fail",
        ),
        ("n1 became_leader term=1", "unknown"),
    ],
)
def test_common_entry_implies_equal_prefix(events, verdict):
    assert RecordingBuilder(events).check("log-matching").result == verdict


@pytest.mark.parametrize(
    ("appended", "verdict"),
    [
        ("n1 appended index=3 term=2", "pass"),
        ("n1 appended index=2 term=2", "fail"),
        ("n1 appended index=2 term=3", "pass"),  # It follows a later leader by now.
    ],
)
def test_leader_only_appends(appended, verdict):
    run = RecordingBuilder(f"n1 leader_log term=2 last=2 terms=[[1,1]]; {appended} prev_term=1 command={A}")
    assert run.check("log-matching").result == verdict


@pytest.mark.parametrize(
    ("node", "index", "verdict"),
    [("n1", 3, "pass"), ("n1", 2, "pass"), ("n1", 1, "fail"), ("n1/1", 1, "pass"), ("n2", 1, "pass")],
)
def test_commit_index_decreases_only_with_a_restart(node, index, verdict):
    run = RecordingBuilder("n1 became_leader term=1; n1 committed index=2 term=1 current_term=1")
    run.events(f"{node} committed index={index} term=1 current_term=1")
    assert run.check("leader-completeness").result == verdict


@pytest.mark.parametrize(
    ("committed", "log", "verdict"),
    [
        ("index=2 term=1 current_term=1", "last=2 terms=[[1,1]]", "pass"),
        ("index=2 term=1 current_term=1", "last=3 terms=[[1,1],[3,2]]", "pass"),
        ("index=2 term=1 current_term=1", "last=1 terms=[[1,1]]", "fail"),  # It lacks the entry.
        ("index=2 term=1 current_term=1", "last=2 terms=[[1,1],[2,2]]", "fail"),  # It has a conflicting entry.
        ("index=2 term=1 current_term=3", "last=1 terms=[[1,1]]", "pass"),  # Committed after the election.
    ],
)
def test_leader_has_committed_entries(committed, log, verdict):
    run = RecordingBuilder(f"n1 committed {committed}; n2 became_leader term=3; n2 leader_log term=3 {log}")
    assert run.check("leader-completeness").result == verdict


@pytest.mark.parametrize(
    ("log", "missing_index"),
    [
        ("last=3 terms=[[1,1]]", None),
        ("last=3 terms=[[1,1],[2,1]]", None),  # One term, reported as two runs.
        ("last=3 terms=[[2,1]]", 1),
        ("last=3 terms=[[1,1],[2,2],[3,1]]", 2),
        ("last=2 terms=[[1,1]]", 3),
    ],
)
def test_leader_has_each_entry_of_a_term(log, missing_index):
    commits = "; ".join(f"n1 committed index={index} term=1 current_term=1" for index in (1, 2, 3))
    run = RecordingBuilder(f"{commits}; n2 became_leader term=3; n2 leader_log term=3 {log}")
    result = run.check("leader-completeness")
    assert result.result == ("fail" if missing_index else "pass")
    assert not missing_index or f"without entry {missing_index} " in result.why


@pytest.mark.parametrize(
    ("copies", "verdict"),
    [
        ("n2 appended index=1 term=1 prev_term=0 command=x; n2 appended index=2 term=3 prev_term=1 command=x", "pass"),
        (
            "n2 appended index=1 term=1 prev_term=0 command=x",
            "fail",
        ),  # Figure 8: a majority has it, but none of term 3.
        # One node twice:
        (
            "n2 appended index=1 term=1 prev_term=0 command=x; n1/1 appended index=2 term=3 prev_term=1 command=x",
            "fail",
        ),
        ("n2 appended index=1 term=1 prev_term=0 command=x; n2 appended index=2 term=2 prev_term=1 command=x", "fail"),
    ],
)
def test_premature_commit_fails(copies, verdict):
    run = RecordingBuilder(
        "n1 appended index=1 term=1 prev_term=0 command=x; n1 became_leader term=3; "
        "n1 appended index=2 term=3 prev_term=1 command=x"
    )
    run.events(f"{copies}; n1 committed index=1 term=1 current_term=3")
    run.events("n3 committed index=1 term=1 current_term=4")  # A follower knows from its leader, and need not count.
    assert run.check("leader-completeness").result == verdict


@pytest.mark.parametrize("check", ["leader-completeness", "elected-by-quorum"])
@pytest.mark.parametrize(
    ("change", "backers", "verdict"),
    [
        ('n1 members_changed members=["n1"]', "n1", "pass"),
        ('n2 members_changed members=["n1"]', "n1", "fail"),  # The leader does not know of it.
        ('n1 members_changed members=["n1","n2"]', "n1 n3", "fail"),  # A removed node does not count.
        ('n1 members_changed members=["n1","n2","n3","n4"]', "n1 n2", "fail"),
        ('n1 members_changed members=["n1"] old_members=["n1","n2","n3"]', "n1", "fail"),
        ('n1 members_changed members=["n1"] old_members=["n1","n2","n3"]', "n1 n2", "pass"),
    ],
)
def test_a_leader_needs_a_majority_of_the_members_that_it_knows(check, change, backers, verdict):
    run = RecordingBuilder(change)
    for node in backers.split():
        run.events(f"{node} voted term=1 candidate=n1; {node} appended index=1 term=1 prev_term=0 command=x")
    run.events('n1 became_leader term=1; n1 committed index=1 term=1 current_term=1; n1 members_changed members=["n3"]')
    assert run.check(check).result == verdict
