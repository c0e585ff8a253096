"""Checks of atomic commit and of bank balances.

Most cases vary one transaction, g: the coordinator n1 moves 5 from account a0 on n2 to account a1 on n3. A second
transaction is called h. An audit reads the balances of a node. Each event is written as `node event field=value`.
`@100` sets its time in ms, `@end-10` is 10 ms before the run ends, `@grace` is 2 s before it ends, `n1/1` is n1 after
a restart, and `!` marks an event that the runner recorded.
"""

import pytest

from chaosctl import Facts
from tests.analysis.checks.recording_builder import END_MS, RecordingBuilder

FACTS = Facts(opening_balances={"a0": 100, "a1": 100})
TRANSFER = {"from": "a0", "to": "a1", "amount": 5}

# The balances of each node after g.
BOTH_APPLIED = {"n2": {"a0": 95}, "n3": {"a1": 105}}
ONLY_DEBITED = {"n2": {"a0": 95}, "n3": {"a1": 100}}

# The steps of g.
BEGAN = "n1 began gid=g participants=n2+n3"
PREPARED = 'n2 prepared gid=g effects={"a0":-5}; n3 prepared gid=g effects={"a1":5}'
DECIDED = "n1 decided gid=g decision=commit participants=n2+n3"
BOTH_COMMIT = "n2 committed gid=g; n3 committed gid=g"


def committed_transfer(gid: str = "g", debit: int = 5, credit: int = 5) -> str:
    """Return the events of a transaction that takes `debit` from a0 and adds `credit` to a1."""
    steps = [
        f"n1 began gid={gid} participants=n2+n3",
        f'n2 prepared gid={gid} effects={{"a0":-{debit}}}',
        f'n3 prepared gid={gid} effects={{"a1":{credit}}}',
        f"n1 decided gid={gid} decision=commit participants=n2+n3",
        f"n2 committed gid={gid}",
        f"n3 committed gid={gid}",
    ]
    return "; ".join(steps)


# Whole transactions.
COMMITTED = committed_transfer()
ABORTED = f"{BEGAN}; {PREPARED}; n2 aborted gid=g; n3 aborted gid=g"
ONLY_N2_COMMITTED = f"{BEGAN}; {PREPARED}; {DECIDED}; n2 committed gid=g"
H_WITH_SAME_AMOUNT = committed_transfer("h")
H_WITH_OTHER_AMOUNT = committed_transfer("h", debit=6, credit=6)
H_ABORTED = "n1 began gid=h participants=n2+n3; n2 prepared gid=h effects={}; n2 aborted gid=h"


def with_final_audits(run: RecordingBuilder, balances_by_node: dict[str, dict[str, int]]) -> RecordingBuilder:
    """Add an audit of each node that overlaps the end of the run."""
    for node, balances in balances_by_node.items():
        run.call("audit", END_MS - 5, END_MS + 5, node=node, result=balances, final=True)
    return run


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (COMMITTED, "pass"),
        (f"{COMMITTED}; {H_ABORTED}", "pass"),
        (ABORTED, "unknown"),  # Nothing was ever committed.
        (f"{PREPARED}; n2 committed gid=g; n3 aborted gid=g", "fail"),
        (f"{PREPARED}; n2 aborted gid=g; n3 committed gid=g", "fail"),  # Whatever the order.
        (f"{PREPARED}; n2 committed gid=g; n2/1 aborted gid=g; n3 committed gid=g", "fail"),  # Both on one node.
    ],
)
def test_all_participants_commit_or_none(events, verdict):
    assert RecordingBuilder(events).check("atomic-commit").result == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (f"{BEGAN}; n2 prepared gid=g effects={{}}; n3 voted_no gid=g; n2 committed gid=g", "fail"),
        # The first copy of the prepare found a locked row, the second did not, and that vote counted:
        (f"{BEGAN}; n3 voted_no gid=g; {PREPARED}; {BOTH_COMMIT}", "pass"),
        (f"{BEGAN}; n3 voted_no gid=g; {PREPARED}; @end-10 n2 committed gid=g", "unknown"),  # n3 may still commit.
        (f"{BEGAN}; {PREPARED}; n3 voted_no gid=g; @end-10 n2 committed gid=g", "unknown"),  # n3 stays prepared.
        (f"{BEGAN}; {PREPARED}; n3 voted_no gid=g; n2 committed gid=g", "fail"),  # So it must commit in time.
        (f"{BEGAN}; {PREPARED}; n4 voted_no gid=g; n4 read_only gid=g; {BOTH_COMMIT}", "pass"),
        # A read-only participant has voted yes, so its no to a duplicate prepare does not count:
        (f"{BEGAN}; {PREPARED}; n4 read_only gid=g; {BOTH_COMMIT}; n4 voted_no gid=g", "pass"),
        (f"{BEGAN}; {PREPARED}; n4 read_only gid=h; {BOTH_COMMIT}; n4 voted_no gid=g", "fail"),
        (f"{BEGAN}; {PREPARED}; n5 read_only gid=g; {BOTH_COMMIT}; n4 voted_no gid=g", "fail"),
    ],
)
def test_no_commit_against_a_vote(events, verdict):
    assert RecordingBuilder(events).check("atomic-commit").result == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (ONLY_N2_COMMITTED, "fail"),  # n3 never commits.
        (f"{BEGAN}; n2 prepared gid=g effects={{}}; n2 committed gid=g", "fail"),  # n3 never prepared.
        (f"{BEGAN}; {PREPARED}; @end-20 {DECIDED}; n2 committed gid=g", "unknown"),  # Decided as the run ended.
        # n3 is down:
        (f"@grace-1000 {PREPARED}; {DECIDED}; n2 committed gid=g; @end-1000 !n3 killed incarnation=0", "unknown"),
        (f"{BEGAN}; {PREPARED}; n2 committed gid=g; n1 dead_lettered message=g", "unknown"),  # Redelivery is possible.
        (f"{BEGAN}; {PREPARED}; n2 committed gid=g; n1 dead_lettered message=h", "fail"),  # Another message.
        ("n2 aborted gid=g", "unknown"),
    ],
)
def test_a_missing_commit_fails_unless_it_may_still_happen(events, verdict):
    assert RecordingBuilder(events).check("atomic-commit").result == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (f"{COMMITTED}; n1 decided gid=g decision=abort participants=n2+n3", "fail"),  # A decision is not reversed.
        (f"n1 decided gid=g decision=abort; {COMMITTED}", "fail"),  # Whatever the order.
        (f"{COMMITTED}; n1/1 decided gid=g decision=commit participants=n2+n3", "pass"),  # Resent after a restart.
        (f"{COMMITTED}; n4 decided gid=g decision=abort", "pass"),  # n4 is not the coordinator.
        # Its disk forgot the first.
        (f"{COMMITTED}; !n1 started lost_syncs=1; n1/1 decided gid=g decision=abort", "pass"),
    ],
)
def test_the_coordinator_never_reverses_its_decision(events, verdict):
    assert RecordingBuilder(events).check("atomic-commit").result == verdict


def test_crashed_node_hides_no_violation():
    g_unfinished = f"{BEGAN}; {PREPARED}; n2 committed gid=g; "
    h_violated = "n1 prepared gid=h effects={}; n2 prepared gid=h effects={}; n2 committed gid=h; n1 aborted gid=h"
    run = RecordingBuilder(f"{g_unfinished}; {h_violated}; @end-1000 !n3 killed incarnation=0")
    assert run.check("atomic-commit").why == "n2 committed transaction h, but n1 aborted it."


def test_evidence_of_a_partial_commit():
    run = RecordingBuilder(
        "@100 n2 prepared gid=g effects={}; n2 committed gid=g; @200 n3 prepared gid=g effects={}; n3/1 aborted gid=g"
    )
    result = run.check("atomic-commit")
    assert result.why == "n2 committed transaction g, but n3 aborted it."
    assert [item.text for item in result.evidence] == [
        "n2 committed transaction g at 0.101 s",
        "n3 (after restart 1) aborted transaction g at 0.201 s",
    ]


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (COMMITTED, "pass"),
        (f"{COMMITTED}; n3 committed gid=g", "fail"),
        (f"{COMMITTED}; n3/1 committed gid=g", "fail"),
        (f"{COMMITTED}; !n3 started lost_syncs=1; n3/1 committed gid=g", "unknown"),  # Its disk forgot the first.
        (PREPARED, "unknown"),
    ],
)
def test_one_effect_per_participant(events, verdict):
    assert RecordingBuilder(events).check("idempotency").result == verdict


def test_a_lost_disk_does_not_excuse_the_double_commit_of_another_node():
    run = RecordingBuilder(f"{COMMITTED}; !n2 started lost_syncs=1; n3/1 committed gid=g")
    check = run.check("idempotency")
    assert (check.result, check.why) == ("fail", "n3 committed transaction g twice.")


def test_two_transfers_with_one_id_are_not_called_one_that_was_applied_twice():
    check = RecordingBuilder(f"{COMMITTED}; {committed_transfer(debit=6, credit=6)}").check("idempotency")
    assert (check.result, [damage.unit for damage in check.damage]) == ("fail", ["transaction ID"])


def test_resent_commit_counts_once():
    run = RecordingBuilder(COMMITTED)
    assert run.resend_event(-1).check("idempotency").result == "pass"


@pytest.mark.parametrize(
    ("balances", "verdict"),
    [
        (BOTH_APPLIED, "pass"),
        ({"n2": {"a0": 90}, "n3": {"a1": 110}}, "fail"),  # Applied twice, although the sum is right.
        (ONLY_DEBITED, "fail"),  # Reported, but not applied.
    ],
)
def test_balances_follow_from_commits(balances, verdict):
    assert with_final_audits(RecordingBuilder(COMMITTED, facts=FACTS), balances).check("idempotency").result == verdict


@pytest.mark.parametrize(
    ("name", "backend", "verdict"),
    [
        ("idempotency", "embedded", "fail"),
        ("idempotency", "mariadb", "pass"),
        ("conservation", "embedded", "fail"),
        ("conservation", "mariadb", "unknown"),
    ],
)
def test_unreported_commit_is_no_violation(name, backend, verdict):
    run = RecordingBuilder(
        f'{COMMITTED}; n2 prepared gid=h effects={{"a0":-7}}', facts=FACTS, has_database_servers=backend != "embedded"
    )
    result = with_final_audits(run, {"n2": {"a0": 88}, "n3": {"a1": 105}}).check(name)
    assert result.result == verdict


@pytest.mark.parametrize("balance", [100, 95], ids=["without it", "with it"])
def test_audit_may_include_a_concurrent_commit(balance):
    run = RecordingBuilder(f"{BEGAN}; {PREPARED}; @end n2 committed gid=g", facts=FACTS)
    assert with_final_audits(run, {"n2": {"a0": balance}}).check("idempotency").result == "pass"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (COMMITTED, "pass"),
        (f"{PREPARED}; n2 committed gid=g; n3 aborted gid=g", "pass"),  # `atomic-commit` finds this one.
        (f"{PREPARED}; n2 committed gid=g", "fail"),
        (f"@grace-500 {PREPARED}; n2 committed gid=g", "fail"),
        (f"@grace+500 {PREPARED}; n2 committed gid=g", "unknown"),  # Prepared after the last heal, still under way.
        # A late copy of the prepare after the abort, in doubt once more:
        (f"{PREPARED}; n2 committed gid=g; n3 aborted gid=g; n3 prepared gid=g effects={{}}", "fail"),
        (f"{PREPARED}; n2 committed gid=g; @end-1000 !n1 killed", "unknown"),  # The coordinator is down.
        ("n2 voted_no gid=g", "unknown"),
        ("n2 prepared gid=g effects={}; n2 voted_no gid=g", "fail"),  # A no to a duplicate ends no doubt.
    ],
)
def test_nothing_stays_in_doubt(events, verdict):
    assert RecordingBuilder(events).check("no-in-doubt-transactions").result == verdict


@pytest.mark.parametrize(
    ("events", "balances", "verdict"),
    [
        (COMMITTED, BOTH_APPLIED, "pass"),
        (COMMITTED, ONLY_DEBITED, "fail"),
        (COMMITTED, {"n2": {"a0": 95}, "n3": {"a1": 110}}, "fail"),
        ("", BOTH_APPLIED, "pass"),  # The nodes report no events.
        ("", ONLY_DEBITED, "fail"),
        (f"{BEGAN}; {PREPARED}; n2 committed gid=g", ONLY_DEBITED, "fail"),  # n3 is stuck.
        # Decided as the run ended: n2 has committed, n3 is about to.
        (f"{BEGAN}; {PREPARED}; @end-10 n2 committed gid=g", ONLY_DEBITED, "unknown"),
        # g will make that 95 and 104, which is still wrong.
        (f"{BEGAN}; {PREPARED}; @end-10 n2 committed gid=g", {"n2": {"a0": 95}, "n3": {"a1": 99}}, "fail"),
        # The audit of n2 does not fit its commits, and may or may not include g.
        (f"{BEGAN}; {PREPARED}; @end n2 committed gid=g", {"n2": {"a0": 94}, "n3": {"a1": 100}}, "unknown"),
        (f"{BEGAN}; @end-10 n2 committed gid=g", ONLY_DEBITED, "unknown"),  # The effects of g are unknown.
        # g has finished, so it does not excuse the unit that it has created.
        (f"@grace+500 {committed_transfer(credit=6)}", {"n2": {"a0": 95}, "n3": {"a1": 106}}, "unknown"),
        (COMMITTED, {"n2": {"a0": 95}}, "unknown"),  # n3 was not audited.
        (COMMITTED, {"n2": {"a0": 95, "a1": 105}, "n3": {"a1": 105}}, "unknown"),  # Two nodes hold a1.
        (COMMITTED, {}, "unknown"),
    ],
)
def test_money_is_conserved(events, balances, verdict):
    run = with_final_audits(RecordingBuilder(events, facts=FACTS), balances)
    assert run.check("conservation").result == verdict


N3_WIPED = f"{COMMITTED}; @1000 !n3 killed; @1100 !n3 started wiped=true; !n3 ready"
H_HAS_LEFT = 'n1 began gid=h participants=n2+n3; n2 prepared gid=h effects={"a0":-7}; @end-10 n2 committed gid=h'


@pytest.mark.parametrize(
    ("events", "a0", "a1", "lost"),
    [
        pytest.param(N3_WIPED, 95, 100, 5, id="erased"),
        pytest.param(f"{N3_WIPED}; @grace+500 {H_WITH_SAME_AMOUNT}", 90, 105, 5, id="erased, and h has finished"),
        pytest.param(f"{N3_WIPED}; {H_HAS_LEFT}", 88, 100, 5, id="erased, and h is in flight"),
        pytest.param(f"{N3_WIPED}; n3/1 committed gid=g; {H_HAS_LEFT}", 88, 105, 0, id="repeated, and h is in flight"),
    ],
)
def test_money_that_a_disk_has_lost_is_told_from_money_in_flight(events, a0, a1, lost):
    run = with_final_audits(RecordingBuilder(events, facts=FACTS), {"n2": {"a0": a0}, "n3": {"a1": a1}})
    result = run.check("conservation")
    assert result.result == ("fail" if lost else "unknown")
    assert sum(damage.amount for damage in result.damage) == lost


def test_system_gets_time_to_repeat_an_erased_commit():
    crash = "@end-100 !n3 killed; @end-50 !n3 started wiped=true; !n3 ready"
    run = with_final_audits(RecordingBuilder(f"{COMMITTED}; {crash}", facts=FACTS), ONLY_DEBITED)
    result = run.check("conservation")
    assert (result.result, "but it had only" in result.why) == ("unknown", True)


def test_unknown_without_opening_balances():
    run = with_final_audits(RecordingBuilder(COMMITTED), BOTH_APPLIED)
    assert run.check("conservation").result == "unknown"


@pytest.mark.parametrize(
    ("balance", "events", "verdict"),
    [
        (0, "", "pass"),
        (-1, "", "fail"),
        (None, COMMITTED, "pass"),
        (None, committed_transfer(debit=100), "pass"),
        (None, committed_transfer(debit=101), "fail"),
        (None, committed_transfer(debit=60) + '; n2 prepared gid=h effects={"a0":-60}; n2 committed gid=h', "fail"),
        (None, committed_transfer(debit=101) + "; !n2 started wiped=true", "pass"),  # The balance is unknown.
        (None, "", "unknown"),
    ],
)
def test_no_account_is_overdrawn(balance, events, verdict):
    run = RecordingBuilder(events, facts=FACTS)
    if balance is not None:
        run.call("audit", 50, 60, result={"a0": balance, "a1": 7})
    assert run.check("no-overdraft").result == verdict


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("outcomes", "events", "verdict"),
    [
        (["ok"], COMMITTED, "pass"),
        (["ok", "fail:abort"], COMMITTED, "pass"),
        (["ok", "info:net-timeout"], COMMITTED, "pass"),
        (["ok"], ABORTED, "fail"),  # Acknowledged, and undone.
        (["ok", "ok"], COMMITTED, "fail"),
        (["ok"], ONLY_N2_COMMITTED, "fail"),  # Only n2 committed.
        (["ok"], f"{BEGAN}; {PREPARED}; @end-10 {DECIDED}", "unknown"),  # Decided just now.
        (["ok"], f"{BEGAN}; {PREPARED}; {DECIDED}; @end-1000 !n3 killed", "unknown"),  # n3 is down.
        (["fail:abort"], COMMITTED, "fail"),  # Refused, and done.
        (["fail:abort", "ok"], COMMITTED, "pass"),
        (["info:net-timeout"], COMMITTED, "unknown"),  # No definite answer to compare.
        (["ok"], f"{COMMITTED}; {H_WITH_OTHER_AMOUNT}", "fail"),  # No client requested h.
        (["ok"], f"{COMMITTED}; {H_WITH_SAME_AMOUNT}", "fail"),  # Asked for once, and done twice.
        (["ok", "info:net-timeout"], f"{COMMITTED}; {H_WITH_SAME_AMOUNT}", "pass"),
        (["ok"], COMMITTED + "; n2 committed gid=h", "unknown"),  # The effects of h are unknown.
        (["ok"], "", "unknown"),
    ],
)
def test_answers_match_commits(outcomes, events, verdict):
    run = RecordingBuilder(events)
    for outcome in outcomes:
        run.call("transfer", 0, 20, outcome, value=TRANSFER, result=TRANSFER)
    assert run.check("response-matches-outcome").result == verdict


@pytest.mark.parametrize(
    ("outcomes", "final_balances", "verdict"),
    [
        (["ok"], {"a0": 95, "a1": 105}, "pass"),
        (["ok"], {"a0": 100, "a1": 100}, "fail"),  # Lost, as by a bank that keeps its accounts in memory.
        (["ok"], {"a0": 90, "a1": 110}, "fail"),  # Done twice.
        (["ok", "info:net-timeout"], {"a0": 90, "a1": 110}, "pass"),
        (["ok", "fail:abort"], {"a0": 90, "a1": 110}, "fail"),  # Refused, and done.
        (["info:net-timeout"], {"a0": 100, "a1": 100}, "unknown"),
    ],
)
def test_answers_match_final_balances(outcomes, final_balances, verdict):
    run = RecordingBuilder(nodes=1).call("audit", 0, 5, node="n1", result={"a0": 100, "a1": 100})
    for outcome in outcomes:
        run.call("transfer", 10, 20, outcome, value=TRANSFER)
    assert with_final_audits(run, {"n1": final_balances}).check("response-matches-outcome").result == verdict


@pytest.mark.parametrize("events", [COMMITTED, ABORTED], ids=["committed", "aborted"])
def test_indeterminate_transfer_may_take_effect_or_not(events):
    run = RecordingBuilder(f"{events}; {H_WITH_OTHER_AMOUNT}").call("transfer", 0, None, value=TRANSFER)
    run.call("transfer", 0, 20, value=TRANSFER | {"amount": 6})
    assert run.check("response-matches-outcome").result == "pass"


def test_transfers_are_matched_by_legs():
    run = RecordingBuilder(COMMITTED).call("transfer", 0, 20, value={"from": "a1", "to": "a0", "amount": 5})
    result = run.check("response-matches-outcome")
    assert result.result == "fail"
    assert result.why == "A transfer of 5 from a1 to a0 was acknowledged, but did not take effect."


@pytest.mark.parametrize(
    ("final_balances", "verdict"),
    [
        ({"n1": {"a0": 95}, "n2": {"a1": 105}}, "pass"),
        ({"n1": {"a0": 95}, "n2": {"a1": 110}}, "fail"),
        ({"n1": {"a0": 95, "a1": 105}, "n2": {"a0": 95, "a1": 105}}, "pass"),  # Replicas.
        ({"n1": {"a0": 95, "a1": 105}, "n2": {"a0": 95, "a1": 100}}, "fail"),
    ],
)
def test_early_audits_give_the_opening_balances(final_balances, verdict):
    run = RecordingBuilder(nodes=2).call("audit", 0, 5, node="n1", result={"a0": 100})
    run.call("audit", 0, 5, node="n2", result={"a1": 100}).call("transfer", 10, 20, value=TRANSFER)
    assert with_final_audits(run, final_balances).check("conservation").result == verdict


@pytest.mark.parametrize(
    "name", ["atomic-commit", "no-in-doubt-transactions", "response-matches-outcome", "conservation"]
)
def test_incomplete_recording_does_not_fail(name):
    run = RecordingBuilder(ONLY_N2_COMMITTED, facts=FACTS)
    run.call("transfer", 0, 20, value=TRANSFER)
    run.complete = False
    assert with_final_audits(run, ONLY_DEBITED).check(name).result == "unknown"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n2 frozen accounts={}", "pass"),
        ('n2 frozen accounts={"a0":5}; n2 frozen accounts={}', "pass"),  # Reserved, then released.
        ('n2 frozen accounts={}; n2 frozen accounts={"a0":5}', "fail"),
        ('n2 frozen accounts={}; n2 frozen accounts={"a0":-5}', "fail"),  # Given back twice.
        ('n2 prepared gid=g effects={"a0":-5}; n2 frozen accounts={"a0":5}', "unknown"),  # In doubt.
        ('n1 frozen accounts={}; n2 frozen accounts={"a0":5}; n2 committed gid=g', "unknown"),  # n2 committed later.
        ('n2 frozen accounts={"a0":5}; !n2 started lost_syncs=1', "unknown"),
    ],
)
def test_no_reservation_leaks(events, verdict):
    assert RecordingBuilder(events).check("no-dangling-reservations").result == verdict


TRY = 'n2 prepared gid=g effects={"a0":-5}'
LATE_TRY = f"n2 empty_rollback gid=g; {TRY}"


@pytest.mark.parametrize(
    ("events", "listed", "verdict", "damage"),
    [
        (LATE_TRY, '{"a0":5}', "fail", ["5 units of money reserved after a Cancel"]),
        (f"{TRY}; n2 aborted gid=g; {TRY}", '{"a0":5}', "fail", ["5 units of money reserved after a Cancel"]),
        (LATE_TRY, '{"a0":8}', "fail", ["8 units of money reserved for no transaction"]),  # The Try explains only 5.
        (f"{LATE_TRY}; n2 aborted gid=g", "{}", "pass", []),  # A second Cancel released it.
        (f"n3 empty_rollback gid=g; {TRY}", '{"a0":5}', "unknown", []),  # The Cancel of n2 may still come.
        (f"{LATE_TRY}; !n2 started lost_syncs=1", '{"a0":5}', "unknown", []),
    ],
)
def test_a_try_after_its_cancel_has_no_right_to_its_reservation(events, listed, verdict, damage):
    result = RecordingBuilder(f"{events}; n2 frozen accounts={listed}").check("no-dangling-reservations")
    assert (result.result, [each.text for each in result.damage]) == (verdict, damage)


# In a heuristic decision, a participant stops waiting and guesses the coordinator's decision.
HEURISTIC_ABORT = f"{BEGAN}; {PREPARED}; n2 heuristic_decision gid=g decision=abort; n2 aborted gid=g"
WRONG_ABORT = f"{HEURISTIC_ABORT}; {DECIDED}; n3 committed gid=g"
REPORTED = "n2 heuristic_mixed gid=g anticipated=abort decision=commit"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (COMMITTED, "pass"),
        (f"{WRONG_ABORT}; {REPORTED}", "pass"),
        (WRONG_ABORT, "fail"),
        (f"{WRONG_ABORT}; n2 heuristic_mixed gid=h anticipated=abort decision=commit", "fail"),  # Not about g.
        (HEURISTIC_ABORT, "pass"),  # Without a decision, abort is right.
        (f"{HEURISTIC_ABORT}; {REPORTED}", "fail"),  # A false alarm.
        (HEURISTIC_ABORT.replace("=abort", "=commit"), "fail"),  # Without a decision, commit is wrong.
        (f"{WRONG_ABORT}; @end-1000 !n1 killed", "unknown"),  # The coordinator is down.
        (f"{WRONG_ABORT}; !n2 started lost_syncs=1", "unknown"),
        (f"@end-500 {WRONG_ABORT}", "unknown"),  # No time to find out.
    ],
)
def test_wrong_heuristic_decision_is_reported(events, verdict):
    assert RecordingBuilder(events).check("heuristics-reported").result == verdict
