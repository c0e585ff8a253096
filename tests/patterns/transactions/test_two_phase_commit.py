"""Guarantees and costs of two-phase commit with presumed abort, one transfer at a time.

n1 is the transaction manager. The account a0 is on n2 and a1 on n3, and both open with 100. Unless a test says
otherwise, one transfer moves 10 from a0 to a1. A guarantor is a third account, a2 on n4, which is only read.

A point, such as `n1/role.decision:pre`, is the moment before (`pre`) or after (`post`) a step of a role. A
`Mutant` plants a bug by replacing lines of a role.
"""

import pytest

from tests.mutants.mutant import Edit, Mutant, failure_names, installed
from tests.patterns.runs import (
    Table,
    crash_at,
    final_balances,
    stall_at,
    syncing_nodes,
    transfer,
    types_between_nodes,
    with_faults,
    with_script,
)

ONE_TRANSFER = """
name = "one-transfer"
duration = "1s"
seed = 1
[system]
pattern = "two-phase-commit"
nodes = 3
[workload]
clients = 3
timeout = "700ms"
[[workload.script]]
at = "200ms"
node = "n1"
f = "transfer"
value = { from = "a0", to = "a1", amount = 10 }
"""
FOUR_NODES = "system.nodes=4"
GUARANTEED = [FOUR_NODES, with_script(transfer(10, guarantor="a2"))]

BEFORE_DECISION = "n1/transaction-manager.decision:pre"
AFTER_DECISION = "n1/transaction-manager.decision:post"

MESSAGE_FAULTS = {
    "duplicate": {"kind": "duplicate"},
    "late": {"kind": "delay", "amount": "300ms"},
    "lost": {"kind": "loss"},
}


@pytest.fixture
def simulate_transfer(simulate):
    """Return a function that simulates ONE_TRANSFER under the given faults."""
    return lambda *faults, overrides=(): simulate(ONE_TRANSFER, overrides=[with_faults(*faults), *overrides])


def heuristic_decision(command: str, at: str) -> Table:
    """Return a fault in which an operator makes n2 "commit" or "abort" on its own."""
    return {"kind": "operator", "command": command, "target": "n2", "at": at}


def outcomes_by_node(run) -> dict[str, set[str]]:
    """Return how each participant ended the transfer."""
    outcomes = {"n2": set(), "n3": set()}
    for outcome in ("committed", "aborted"):
        for event in run.events(outcome):
            if event["node"] in outcomes:
                outcomes[event["node"]].add(outcome)
    return outcomes


# Without faults, and with a read-only participant.


def test_transfer_between_two_nodes_takes_twelve_messages_and_five_syncs(simulate_transfer):
    run = simulate_transfer()
    assert sorted(types_between_nodes(run)) == sorted(
        ["update", "update_ok", "prepare", "vote", "commit", "committed"] * 2
    )
    assert len(syncing_nodes(run)) == 5
    assert final_balances(run) == {"a0": 90, "a1": 110}


def test_read_only_participant_writes_nothing_and_gets_no_decision(simulate_transfer):
    run = simulate_transfer(overrides=GUARANTEED)
    assert sorted(types_between_nodes(run)) == sorted(
        ["update", "update_ok", "prepare", "vote"] * 3 + ["commit", "committed"] * 2
    )
    nodes_of_syncs = syncing_nodes(run)
    assert len(nodes_of_syncs) == 5
    assert "n4" not in nodes_of_syncs
    assert [event["node"] for event in run.events("read_only")] == ["n4"]
    assert final_balances(run) == {"a0": 90, "a1": 110}


def test_guarantor_without_funds_aborts_the_transfer(simulate_transfer):
    drain_guarantor = transfer(95, source="a2", dest="a0", at="100ms")
    run = simulate_transfer(overrides=[FOUR_NODES, with_script(transfer(10, guarantor="a2"), drain_guarantor)])
    assert sorted(run.outcomes("transfer")) == ["fail", "ok"]
    assert final_balances(run) == {"a0": 195, "a1": 100}
    assert not run.violated, run.why


def test_read_only_participant_is_never_in_doubt(simulate_transfer):
    run = simulate_transfer(crash_at(BEFORE_DECISION, restart_after="400ms"), overrides=GUARANTEED)
    assert {event["node"] for event in run.events("inquired")} == {"n2", "n3"}
    assert run.metric("in-doubt-time") == pytest.approx(0.4, abs=0.1)
    assert not run.violated, run.why


@pytest.mark.parametrize("guarantor", ["a0", "a99"], ids=["the source", "unknown"])
def test_guarantor_is_a_third_account_that_exists(guarantor, simulate_transfer):
    run = simulate_transfer(overrides=[FOUR_NODES, with_script(transfer(10, guarantor=guarantor))])
    [refused] = [row for row in run.finished.recording.operations if row.f == "transfer" and row.type == "fail"]
    assert "a third account" in str(refused.error)


def test_transfer_without_funds_changes_nothing(simulate_transfer):
    run = simulate_transfer(overrides=[with_script(transfer(101, source="a1", dest="a0"))])
    assert run.outcomes("transfer") == ["fail"]
    assert final_balances(run) == {"a0": 100, "a1": 100}
    assert [event["node"] for event in run.events("work_undone")] == ["n2"]
    assert not run.events("prepared")


# Crashes, stalls and faults of messages.


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("point", "decision"),
    [
        ("n1/transaction-manager.reply.prepare:post", "aborted"),
        ("n1/transaction-manager.decision:pre", "aborted"),
        ("n1/transaction-manager.decision:post", "committed"),
        ("n1/transaction-manager.send.commit:post", "committed"),
    ],
)
@pytest.mark.parametrize("restart_after", ["5ms", "400ms"])
def test_restarted_manager_follows_its_log(point, decision, restart_after, simulate_transfer):
    run = simulate_transfer(crash_at(point, restart_after))
    assert not run.violated, run.why
    assert set().union(*outcomes_by_node(run).values()) == {decision}


def test_participants_are_in_doubt_while_the_manager_is_down(simulate_transfer):
    run = simulate_transfer(crash_at(BEFORE_DECISION, restart_after="400ms"))
    assert run.metric("in-doubt-time") == pytest.approx(0.4, abs=0.1)
    assert {event["node"] for event in run.events("inquired")} == {"n2", "n3"}


def test_inquiry_waits_while_the_decision_syncs(simulate_transfer):
    run = simulate_transfer(stall_at(BEFORE_DECISION, duration="300ms"))
    assert run.events("inquired")
    assert outcomes_by_node(run) == {"n2": {"committed"}, "n3": {"committed"}}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("restart_after", ["5ms", "400ms"])
def test_prepared_participant_asks_for_the_outcome_after_a_crash(restart_after, simulate_transfer):
    run = simulate_transfer(crash_at("n2/resource-manager.prepare:post", restart_after))
    assert not run.violated, run.why
    assert outcomes_by_node(run)["n2"] == {"aborted"}


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(
    "message", ["transfer", "update", "update_ok", "prepare", "vote", "commit", "committed", "transfer_ok"]
)
@pytest.mark.parametrize("how", MESSAGE_FAULTS)
def test_transfer_stays_atomic_under_a_message_fault(message, how, simulate_transfer):
    run = simulate_transfer(MESSAGE_FAULTS[how] | {"match": {"message": message, "nth": 1}})
    assert not run.violated - {"progress"}, run.why  # The lost message may be the only request.
    assert sum(final_balances(run).values()) == 200
    assert len({"committed" in outcomes for outcomes in outcomes_by_node(run).values()}) == 1


def test_duplicate_commit_message_commits_once(simulate_transfer):
    run = simulate_transfer(stall_at("n2/resource-manager.commit-prepared:pre", duration="300ms"))
    assert not run.violated, run.why
    assert len([event for event in run.events("committed") if event["node"] == "n2"]) == 1


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("message", ["update", "prepare"])
def test_message_that_comes_after_the_abort_prepares_nothing(message, simulate_transfer):
    run = simulate_transfer(MESSAGE_FAULTS["late"] | {"match": {"message": message, "to": "n3", "nth": 1}})
    assert run.outcomes("transfer") == ["fail"]
    assert "n3" in {event["node"] for event in run.events("work_undone")}
    assert "n3" not in {event["node"] for event in run.events("prepared")}
    assert final_balances(run) == {"a0": 100, "a1": 100}


def test_branch_that_is_prepared_after_the_abort_is_rolled_back(simulate_transfer):
    run = simulate_transfer(stall_at("n3/resource-manager.prepare:pre", duration="300ms"))
    assert run.outcomes("transfer") == ["fail"]
    assert "n3" in {event["node"] for event in run.events("inquired")}
    assert outcomes_by_node(run)["n3"] == {"aborted"}
    assert final_balances(run) == {"a0": 100, "a1": 100}


def test_participants_that_have_not_voted_give_up_while_the_manager_is_down(simulate_transfer):
    run = simulate_transfer(crash_at("n1/transaction-manager.reply.prepare:pre", restart_after="600ms"))
    assert {event["node"] for event in run.events("work_undone")} == {"n2", "n3"}
    assert not run.events("prepared")


# Heuristic decisions and deadlocks.


@pytest.mark.thorough
@pytest.mark.parametrize(("command", "mixed"), [("abort", ["n2"]), ("commit", [])])
def test_wrong_heuristic_decision_is_reported(command, mixed, simulate_transfer):
    run = simulate_transfer(crash_at(AFTER_DECISION, restart_after="400ms"), heuristic_decision(command, at="400ms"))
    assert [event["node"] for event in run.events("heuristic_mixed")][:1] == mixed
    assert ("atomic-commit" in run.violated) == bool(mixed)


@pytest.mark.thorough
@pytest.mark.parametrize(("command", "mixed"), [("commit", ["n2"]), ("abort", [])])
@pytest.mark.parametrize("crashes", [False, True], ids=["n2 keeps running", "n2 crashes"])
def test_wrong_heuristic_decision_is_reported_under_presumed_abort(command, mixed, crashes, simulate_transfer):
    faults = [crash_at(BEFORE_DECISION, restart_after="400ms"), heuristic_decision(command, at="300ms")]
    if crashes:  # n2 crashes before it learns the outcome, and must find the heuristic decision on disk.
        faults.append({"kind": "crash", "target": "n2", "at": "400ms", "restart_after": "100ms"})
    run = simulate_transfer(*faults)
    assert [event["node"] for event in run.events("heuristic_mixed")] == mixed
    assert ("atomic-commit" in run.violated) == bool(mixed)


def test_heuristic_decision_survives_a_crash(simulate_transfer):
    run = simulate_transfer(
        crash_at(AFTER_DECISION, restart_after="400ms"),
        heuristic_decision("abort", at="300ms"),
        crash_at("n2/resource-manager.heuristic:post", restart_after="50ms"),
    )
    assert outcomes_by_node(run) == {"n2": {"aborted"}, "n3": {"committed"}}
    assert [event["node"] for event in run.events("heuristic_mixed")] == ["n2"]


def test_correct_heuristic_decision_is_not_reported_after_a_duplicate_commit(simulate_transfer):
    run = simulate_transfer(
        crash_at(AFTER_DECISION, restart_after="400ms"),
        heuristic_decision("commit", at="300ms"),
        {"kind": "duplicate", "match": {"message": "commit", "to": "n2", "nth": 1}},
    )
    assert not run.events("heuristic_mixed")
    assert not run.violated, run.why


def test_opposite_transfers_do_not_deadlock(simulate_transfer):
    opposite_transfers = with_script(transfer(10), transfer(10, source="a1", dest="a0"))
    delay = {"kind": "delay", "amount": "10ms", "at": "100ms", "duration": "500ms"}

    # If the work went to both nodes at once, each transfer would lock one account and wait for the other.
    run = simulate_transfer(
        delay | {"match": {"message": "update", "to": "n3", "nth": 1}},
        delay | {"match": {"message": "update", "to": "n2", "nth": 2}},
        overrides=[opposite_transfers],
    )

    assert run.outcomes("transfer") == ["ok", "ok"]
    assert not run.violated, run.why
    assert final_balances(run) == {"a0": 100, "a1": 100}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("experiment", "edit"),
    [
        ("heuristic-abort", Edit("ResourceManager.report_contradiction", "if heuristic != outcome:", "if False:")),
        (
            "heuristic-unheard",
            Edit(
                "ResourceManager.resolve",
                'while gid in self.database.prepared() or self.store.get(f"heuristic/{gid}", str) is not None:',
                "while gid in self.database.prepared():",
            ),
        ),
    ],
)
def test_unreported_heuristic_damage_fails(experiment, edit, simulate):
    def simulate_and_name_failures():
        return failure_names(simulate(f"two-phase-commit/{experiment}").finished.verdict)

    assert "heuristics-reported" not in simulate_and_name_failures()
    with installed(Mutant("two-phase-commit", "untold", (edit,))):
        assert "heuristics-reported" in simulate_and_name_failures()


def test_transfer_succeeds_after_a_lock_timeout(simulate):
    run = simulate("two-phase-commit/lock-wait")
    assert run.verdict == "pass", run.why
    assert [event["why"] for event in run.events("voted_no")] == ["a row is locked"]
    assert [event["decision"] for event in run.events("decided")] == ["commit", "abort", "commit", "commit"]


@pytest.mark.thorough
def test_missing_commit_messages_fail_the_availability_threshold(simulate):
    skip_commit_message = Edit(
        "TransactionManager.tell_commit", "await self.send(participant, Commit(gid=transaction.gid))", "pass"
    )
    with installed(Mutant("two-phase-commit", "commits-when-asked", (skip_commit_message,))):
        run = simulate("two-phase-commit/rows-unlocked")
    assert failure_names(run.finished.verdict) == {"availability"}


# An operator and the manager decide at the same time.


def test_operator_who_overtakes_a_stalled_commit_is_reported(simulate_transfer):
    stall = stall_at("n2/resource-manager.commit-prepared:pre", "30ms")
    run = simulate_transfer(stall, heuristic_decision("abort", at="220ms"))
    assert outcomes_by_node(run) == {"n2": {"aborted"}, "n3": {"committed"}}
    assert len(run.events("heuristic_mixed")) == 1


def test_operator_decides_nothing_that_the_manager_has_ended_meanwhile(simulate_transfer):
    late_commits = {"kind": "delay", "message": "commit", "amount": "30ms", "at": "100ms", "duration": "300ms"}
    run = simulate_transfer(
        late_commits,
        heuristic_decision("commit", at="220ms"),
        stall_at("n2/resource-manager.heuristic:post", "100ms"),
        overrides=[with_script(transfer(10), transfer(10, source="a2", dest="a3"))],
    )
    assert len(run.events("heuristic_decision")) == 1


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("point", "locked_s"),
    [
        (BEFORE_DECISION, 0.6),  # Until the manager is back.
        ("n1/transaction-manager.reply.prepare:pre", 0.2),  # Until a `vote_timeout` for each participant is over.
        ("n2/resource-manager.prepare:post", 0.6),  # The locks of a prepared participant survive its crash.
        ("n2/resource-manager.prepare:pre", 0.1),  # Other locks do not, and n3 keeps its own until the vote times out.
    ],
)
def test_a_crash_keeps_rows_locked_only_after_the_prepare(point, locked_s, simulate_transfer):
    run = simulate_transfer(crash_at(point, restart_after="600ms"))
    assert run.metric("lock-hold-time") == pytest.approx(locked_s, abs=0.07)
