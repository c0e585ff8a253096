"""Transactions that got the same ID after a loss of data stay apart, unless the nodes themselves mix them up.

In the recordings that are built by hand, n1 coordinates, and n2, n3 and n4 hold accounts.
"""

from pathlib import Path

import pytest

import chaosctl
from chaosctl.recording.events import node_events
from tests.analysis.checks.recording_builder import RecordingBuilder

WIPE = "!n1 killed; !n1 started wiped=true; !n1 ready"
IN_DOUBT = 'n1 began gid=g participants=n2+n3; n2 prepared gid=g effects={"a0":-5}; n3 prepared gid=g effects={"a1":5}'
COMMITTED = f"{IN_DOUBT}; n1 decided gid=g decision=commit participants=n2+n3; n2 committed gid=g; n3 committed gid=g"
AGAIN = "n1/1 began gid=g participants=n2+n4"
PREPARED_AGAIN = f'{AGAIN}; n2 prepared gid=g effects={{"a0":-7}}; n4 prepared gid=g effects={{"a2":7}}'


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (f"{COMMITTED}; {WIPE}; {AGAIN}; n4 voted_no gid=g", "pass"),
        (f"{COMMITTED}; {WIPE}; {PREPARED_AGAIN}; n2 aborted gid=g; n4 aborted gid=g", "pass"),
        (f"{COMMITTED}; {WIPE}; {PREPARED_AGAIN}; n2 committed gid=g; n4 aborted gid=g", "fail"),
        (f"{COMMITTED}; !n1 killed; !n1 started lost_syncs=1; {AGAIN}; n4 voted_no gid=g", "pass"),
        (f"{COMMITTED}; !n1 killed; !n1 started; {AGAIN}; n4 voted_no gid=g", "fail"),
        (f"{IN_DOUBT}; n2 committed gid=g; {WIPE}; {AGAIN}; n3 aborted gid=g", "fail"),
        (f"{IN_DOUBT}; n3 committed gid=g; {WIPE}; {AGAIN}; n2 committed gid=g; n4 voted_no gid=g", "pass"),
        (
            f"{IN_DOUBT}; {WIPE}; n2 aborted gid=g; {PREPARED_AGAIN}; "
            "n2 committed gid=g; n4 committed gid=g; n3 committed gid=g",
            "fail",
        ),
    ],
    ids=[
        "second is rejected",
        "second aborts",
        "second is partial",
        "lost fsync",
        "coordinator kept its disk",
        "first ends partial",
        "first ends whole",
        "first gets the decision of the second",
    ],
)
def test_only_the_branches_of_one_transaction_make_a_partial_commit(events, verdict):
    assert RecordingBuilder(events, nodes=4).check("atomic-commit").result == verdict


@pytest.mark.parametrize(("more_commits", "verdict"), [("", "pass"), ("n2 committed gid=g", "fail")])
def test_a_node_may_commit_each_of_them_once(more_commits, verdict):
    events = f"{COMMITTED}; {WIPE}; {PREPARED_AGAIN}; n2 committed gid=g; n4 committed gid=g; {more_commits}"
    assert RecordingBuilder(events, nodes=4).check("idempotency").result == verdict


def ids_of(recording, name):
    return [row.fields["gid"] for row in node_events(recording, name)]


def test_a_copy_of_a_request_is_the_same_transaction():
    run = RecordingBuilder(f"n1 began gid=c0-7; n1 began gid=g; {WIPE}; n1/1 began gid=c0-7; n1/1 began gid=g")
    assert ids_of(run.then("transfer").recording(), "began") == ["c0-7", "g", "c0-7", "g#2"]


def test_a_vote_that_is_sent_after_a_restart_keeps_its_transaction():
    events = f'n1 began gid=g participants=n2+n3; !n2 killed; {WIPE}; {AGAIN}; n2 prepared gid=g effects={{"a0":-5}}'
    recording = RecordingBuilder(events, nodes=4).recording()
    recording.events[-1].incarnation = 1
    assert ids_of(recording, "prepared") == ["g"]


@pytest.mark.thorough
def test_a_wiped_coordinator_changes_no_check_and_no_metric_if_nothing_was_in_flight():
    def run(disk):
        Path("wipe.toml").write_text(f"""
            system.pattern = "two-phase-commit"
            faults = [{{ kind = "crash", target = "coordinator", at = "1s", restart_after = "500ms", disk = "{disk}" }}]
            workload.script = [
                {{ at = "200ms", node = "n1", f = "transfer", value = {{ from = "a1", to = "a3", amount = 10 }} }},
                {{ at = "2s", node = "n1", f = "transfer", value = {{ from = "a2", to = "a4", amount = 500 }} }},
                {{ at = "2500ms", node = "n1", f = "transfer", value = {{ from = "a2", to = "a4", amount = 5 }} }},
            ]
        """)
        return chaosctl.run("wipe.toml", simulate=True, seed=1)

    wiped, kept = run("wipe"), run("keep")
    assert {check.result for check in wiped.checks.values()} == {"pass"}
    assert wiped.metrics.find("abort-rate").value == pytest.approx(1 / 3)
    for metric in ("in-doubt-time", "convergence-time"):
        assert wiped.metrics.find(metric).value == kept.metrics.find(metric).value
