"""Guarantees and costs of two-phase commit with presumed abort, one transfer at a time.

n1 is the transaction manager. The account a0 is on n2 and a1 on n3, and both open with 100. `ONE_TRANSFER % 10`
moves 10 from a0 to a1. A guarantor is a third account, which is only read.

A point, such as `n1/role.decision:pre`, is the moment before (`pre`) or after (`post`) a step of a role. A
`Mutant` plants a bug by replacing lines of a role.

The `simulate` fixture (tests/conftest.py) runs an experiment, given as TOML or by its name in experiments/ or
tests/experiments/.
"""

import pytest

from tests.mutants.mutant import Edit, Mutant, failures, installed
from tests.patterns.runs import crash, final_balances, stall, syncing_nodes, types_between_nodes

ONE_TRANSFER = """
name = "one-transfer"
duration = "1s"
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
value = { from = "a0", to = "a1", amount = %d }
"""


def heuristic(command: str, at: str) -> str:
    """Return a fault in which an operator makes n2 "commit" or "abort" on its own: a heuristic decision."""
    return f'[[faults]]\nkind = "operator"\ncommand = "{command}"\ntarget = "n2"\nat = "{at}"\n'


def outcomes_by_node(run) -> dict[str, set[str]]:
    """Return how each participant ended the transfer."""
    outcomes = {"n2": set(), "n3": set()}
    for outcome in ("committed", "aborted"):
        for event in run.events(outcome):
            if event["node"] in outcomes:
                outcomes[event["node"]].add(outcome)
    return outcomes


def test_transfer_between_two_nodes_takes_eight_messages_and_five_syncs(simulate):
    run = simulate(ONE_TRANSFER % 10, seed=1)
    assert sorted(types_between_nodes(run)) == sorted(["prepare", "vote", "commit", "committed"] * 2)
    synced = syncing_nodes(run)
    assert len(synced) == 5
    assert final_balances(run) == {"a0": 90, "a1": 110}


GUARANTEED = ONE_TRANSFER.replace("nodes = 3", "nodes = 4").replace("amount = %d", 'amount = %d, guarantor = "a2"')


def test_read_only_participant_writes_nothing_and_gets_no_decision(simulate):
    run = simulate(GUARANTEED % 10, seed=1)
    assert sorted(types_between_nodes(run)) == sorted(["prepare", "vote"] * 3 + ["commit", "committed"] * 2)
    synced = syncing_nodes(run)
    assert len(synced) == 5
    assert "n4" not in synced
    assert [event["node"] for event in run.events("read_only")] == ["n4"]
    assert final_balances(run) == {"a0": 90, "a1": 110}


def test_guarantor_without_funds_aborts_the_transfer(simulate):
    drain_guarantor = """
[[workload.script]]
at = "100ms"
node = "n1"
f = "transfer"
value = { from = "a2", to = "a0", amount = 95 }
"""
    run = simulate(GUARANTEED % 10 + drain_guarantor, seed=1)
    assert sorted(run.outcomes("transfer")) == ["fail", "ok"]
    assert final_balances(run) == {"a0": 195, "a1": 100}
    assert not run.violated, run.why


def test_read_only_participant_is_never_in_doubt(simulate):
    run = simulate(GUARANTEED % 10 + crash("n1/transaction-manager.decision:pre", "400ms"), seed=1)
    assert {event["node"] for event in run.events("asked")} == {"n2", "n3"}
    assert run.metric("in-doubt-time") == pytest.approx(0.4, abs=0.1)
    assert not run.violated, run.why


@pytest.mark.parametrize("guarantor", ["a0", "a99"])
def test_guarantor_is_a_third_account_that_exists(guarantor, simulate):
    run = simulate(GUARANTEED.replace('"a2"', f'"{guarantor}"') % 10, seed=1)
    [refused] = [row for row in run.finished.recording.operations if row.f == "transfer" and row.type == "fail"]
    assert "a third account" in str(refused.error)


def test_transfer_without_funds_changes_nothing(simulate):
    run = simulate(ONE_TRANSFER % 101, seed=1)
    assert run.outcomes("transfer") == ["fail"]
    assert final_balances(run) == {"a0": 100, "a1": 100}
    assert outcomes_by_node(run)["n3"] == {"aborted"}


@pytest.mark.parametrize(
    ("point", "decision"),
    [
        ("n1/transaction-manager.send.prepare:post", "aborted"),
        ("n1/transaction-manager.decision:pre", "aborted"),
        ("n1/transaction-manager.decision:post", "committed"),
        ("n1/transaction-manager.send.commit:post", "committed"),
    ],
)
@pytest.mark.parametrize("restart_after", ["5ms", "400ms"])
def test_restarted_manager_follows_its_log(point, decision, restart_after, simulate):
    run = simulate(ONE_TRANSFER % 10 + crash(point, restart_after), seed=1)
    assert not run.violated, run.why
    assert set().union(*outcomes_by_node(run).values()) == {decision}


def test_participants_are_in_doubt_while_the_manager_is_down(simulate):
    run = simulate(ONE_TRANSFER % 10 + crash("n1/transaction-manager.decision:pre", "400ms"), seed=1)
    assert run.metric("in-doubt-time") == pytest.approx(0.4, abs=0.1)
    assert {event["node"] for event in run.events("asked")} == {"n2", "n3"}


def test_inquiry_waits_while_the_decision_syncs(simulate):
    run = simulate(ONE_TRANSFER % 10 + stall("n1/transaction-manager.decision:pre", "300ms"), seed=1)
    assert run.events("asked")
    assert outcomes_by_node(run) == {"n2": {"committed"}, "n3": {"committed"}}


@pytest.mark.parametrize("restart_after", ["5ms", "400ms"])
def test_prepared_participant_asks_for_the_outcome_after_a_crash(restart_after, simulate):
    run = simulate(ONE_TRANSFER % 10 + crash("n2/resource-manager.prepare:post", restart_after), seed=1)
    assert not run.violated, run.why
    assert outcomes_by_node(run)["n2"] == {"aborted"}


@pytest.mark.parametrize("message", ["transfer", "prepare", "vote", "commit", "committed", "transfer_ok"])
@pytest.mark.parametrize("how", ["duplicate", "late", "lost"])
def test_transfer_stays_atomic_under_a_message_fault(message, how, simulate):
    match = f'match = {{ message = "{message}", nth = 1 }}'
    fault = {
        "duplicate": f'[[faults]]\nkind = "duplicate"\n{match}\n',
        "late": f'[[faults]]\nkind = "delay"\namount = "300ms"\n{match}\n',
        "lost": f'[[faults]]\nkind = "loss"\n{match}\n',
    }[how]
    run = simulate(ONE_TRANSFER % 10 + fault, seed=1)
    assert not run.violated - {"progress"}, run.why  # The lost message may be the only request.
    assert sum(final_balances(run).values()) == 200
    assert len({"committed" in outcomes for outcomes in outcomes_by_node(run).values()}) == 1


def test_duplicate_commit_message_commits_once(simulate):
    run = simulate(ONE_TRANSFER % 10 + stall("n2/resource-manager.commit-prepared:pre", "300ms"), seed=1)
    assert not run.violated, run.why
    assert len([event for event in run.events("committed") if event["node"] == "n2"]) == 1


def test_prepare_after_the_abort_is_rolled_back(simulate):
    late = '[[faults]]\nkind = "delay"\namount = "300ms"\nmatch = { message = "prepare", to = "n3", nth = 1 }\n'
    run = simulate(ONE_TRANSFER % 10 + late, seed=1)
    assert run.outcomes("transfer") == ["fail"]
    assert "n3" in {event["node"] for event in run.events("asked")}
    assert outcomes_by_node(run)["n3"] == {"aborted"}
    assert final_balances(run) == {"a0": 100, "a1": 100}


@pytest.mark.parametrize(("command", "mixed"), [("abort", ["n2"]), ("commit", [])])
def test_wrong_heuristic_decision_is_reported(command, mixed, simulate):
    run = simulate(
        ONE_TRANSFER % 10 + crash("n1/transaction-manager.decision:post", "400ms") + heuristic(command, "400ms"), seed=1
    )
    assert [event["node"] for event in run.events("heuristic_mixed")][:1] == mixed
    assert ("atomic-commit" in run.violated) == bool(mixed)


@pytest.mark.parametrize(("command", "mixed"), [("commit", ["n2"]), ("abort", [])])
@pytest.mark.parametrize("crashes", [False, True])
def test_wrong_heuristic_decision_is_reported_under_presumed_abort(command, mixed, crashes, simulate):
    faults = crash("n1/transaction-manager.decision:pre", "400ms") + heuristic(command, "300ms")
    if crashes:  # n2 crashes before it learns the outcome, and must find the heuristic decision on disk.
        faults += '[[faults]]\nkind = "crash"\ntarget = "n2"\nat = "400ms"\nrestart_after = "100ms"\n'
    run = simulate(ONE_TRANSFER % 10 + faults, seed=1)
    assert [event["node"] for event in run.events("heuristic_mixed")] == mixed
    assert ("atomic-commit" in run.violated) == bool(mixed)


def test_heuristic_decision_survives_a_crash(simulate):
    faults = crash("n1/transaction-manager.decision:post", "400ms") + heuristic("abort", "300ms")
    run = simulate(ONE_TRANSFER % 10 + faults + crash("n2/resource-manager.heuristic:post", "50ms"), seed=1)
    assert outcomes_by_node(run) == {"n2": {"aborted"}, "n3": {"committed"}}
    assert [event["node"] for event in run.events("heuristic_mixed")] == ["n2"]


def test_correct_heuristic_decision_is_not_reported_after_a_duplicate_commit(simulate):
    twice = '[[faults]]\nkind = "duplicate"\nmatch = { message = "commit", to = "n2", nth = 1 }\n'
    faults = crash("n1/transaction-manager.decision:post", "400ms") + heuristic("commit", "300ms") + twice
    run = simulate(ONE_TRANSFER % 10 + faults, seed=1)
    assert not run.events("heuristic_mixed")
    assert not run.violated, run.why


def test_deadlock_between_two_resource_managers_ends_by_the_lock_timeout(simulate):
    opposite_transfer = """
[[workload.script]]
at = "200ms"
node = "n1"
f = "transfer"
value = { from = "a1", to = "a0", amount = 10 }
"""

    def late_prepare(node, nth):
        return f"""
[[faults]]
kind = "delay"
amount = "10ms"
at = "100ms"
duration = "500ms"
match = {{ message = "prepare", to = "{node}", nth = {nth} }}
"""

    # Each transfer is late at a different node, so each locks one account and waits for the other.
    late = late_prepare("n3", nth=1) + late_prepare("n2", nth=2)
    run = simulate(ONE_TRANSFER % 10 + opposite_transfer + late, seed=1)
    assert {event["why"] for event in run.events("voted_no")} == {"a row is locked"}
    assert not run.violated, run.why
    assert final_balances(run) == {"a0": 100, "a1": 100}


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
    def failed():
        return failures(simulate(f"two-phase-commit/{experiment}").finished.verdict)

    assert "heuristics-told" not in failed()
    with installed(Mutant("two-phase-commit", "untold", (edit,))):
        assert "heuristics-told" in failed()


def test_transfer_succeeds_after_a_deadlock(simulate):
    run = simulate("two-phase-commit/deadlock")
    assert run.verdict == "pass", run.why
    assert [event["why"] for event in run.events("voted_no")] == ["a row is locked"] * 2
    assert [event["decision"] for event in run.events("decided")] == ["commit", "abort", "abort", "commit"]


def test_missing_commit_messages_fail_the_availability_threshold(simulate):
    skip_commit_message = Edit(
        "TransactionManager.tell_commit", "await self.send(participant, Commit(gid=transaction.gid))", "pass"
    )
    with installed(Mutant("two-phase-commit", "commits-when-asked", (skip_commit_message,))):
        run = simulate("two-phase-commit/rows-unlocked")
    assert failures(run.finished.verdict) == {"availability"}
