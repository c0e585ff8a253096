"""Recordings of real programs get their right verdicts. Each lists the trials that must fail; all others must pass.

Each file in recorded/ has the reference runs and trials of one search. keep.py adds one.
"""

import pytest

from chaosctl.applications.oracle.verdict.causes import suspect_of
from chaosctl.applications.oracle.verdict.grouping import group_by_cause
from chaosctl.applications.oracle.verdict.reviews import group_reviews
from chaosctl.applications.reference.names import outermost
from tests.applications.oracle.judging import judged_instances
from tests.applications.oracle.keep import FOLDER

CAUSES = {
    # Gitea 1.25.5 lowers both counts of stars even if its DELETE finds no row, and misses one of two comments in its
    # count. It writes its activity feed in a second transaction, and the size of a new repository in a third.
    "gitea": {
        "DELETE /api/v1/user/starred/tester/*, race: repository, user": 3,
        "POST /api/v1/repos/tester/*/issues/*/comments, race: issue": 1,
        "POST /api/v1/user/repos, half done: action, repository": 4,
        "missing: action": 4,
        "POST /api/v1/repos/tester/*/issues, half done: action": 2,
        "POST /api/v1/repos/tester/*/issues/*/comments, half done: action": 2,
    },
    # Oscar 4.2.1 accepts a voucher for a basket that is being checked out at the full price. It also counts the uses
    # of a voucher by reading and writing back (django-oscar#4580).
    "oscar": {
        "POST /api/basket/add-voucher/ and POST /api/checkout/, race: offer_conditionaloffer, order_line, "
        "order_lineprice, order_order, order_orderdiscount, order_orderlinediscount, voucher_voucher, "
        "voucher_voucherapplication": 4,
        "POST /api/checkout/, race: offer_conditionaloffer, voucher_voucher": 2,
        # To review: a voucher that is already in the basket counts as added once more.
        "POST /api/basket/add-voucher/, repeats a part: voucher_voucher": 4,
    },
    # Celery on RabbitMQ acknowledges before the work. Only the crash between the two loses it.
    "celery-early-ack": {"missing: exports": 1},
    # Two replicas claim rows with SKIP LOCKED, and send a mail for each. That is correct.
    "job-table": {},
    # MLflow looks for a tag and then inserts it. The loser of a race gets the unique violation as a 400.
    "mlflow": {"POST /api/*.*/mlflow/runs/set-tag, refused: answers": 1},
    # Small programs with one planted bug. Their twins, whose names end with "-good", must have no symptom.
    "bankfeed-bug": {"missing: entries": 4},  # A job that runs again flips the signs back.
    "crm-bug": {"POST /deals, doubled: auditlog": 4, "POST /deals/*/win, doubled: auditlog": 3},  # A stale buffer.
    "invoicing-bug": {"missing: companies, invoices": 4, "POST /companies/*/invoices, race: companies, invoices": 2},
    "memberships-bug": {"POST /members/*/renewals, doubled: members": 1},  # A retry extends a date again.
    "sharing-bug": {"missing: grant:plan-{id}:*": 4},  # A key never gets its expiry.
    "waitlist-bug": {"POST /courses/pottery/waitlist, race: signups": 2},  # Two users get one position.
    "damage-becomes-normal-bug": {"missing: orders": 1, "POST /orders/*, stays wrong: orders": 1},
    "others-rows-deleted-bug": {"POST /orders/*, harms others: orders": 3},
    "same-number-twice-bug": {"POST /invoices/*, race: invoices": 2},
    "polled-counter-bug": {"POST /votes/*, doubled: totals": 1},
    "lost-month-bug": {"POST /renewals/*, race: members": 2},
    "race-refuses-valid-request-bug": {"POST /ensure/*, refused: answers": 1},
    "cron-twice-bug": {
        "POST /reminders, race: mail": 2,
        "POST /reminders, stale leader: mail": 2,
    },
    "last-admin-bug": {
        "POST /teams/*/members/ann/step-down and POST /teams/*/members/ben/step-down, race: org_member": 1
    },
    "saga-bug": {"POST /trips, not undone: bookings, hotels": 3, "POST /trips, not undone: ledger, payments": 4},
    "refund-and-goods-bug": {"POST /orders/*, doubled: refunds": 3},
    "half-message-bug": {"POST /topups, not undone: accounts, outcomes": 2},  # A check-back is faster than the commit.
} | {file.name.removesuffix(".jsonl.gz"): {} for file in sorted(FOLDER.glob("*-good.jsonl.gz"))}
"""What fails if all data matters."""

OBSERVED = {"mlflow", "last-admin-bug", "race-refuses-valid-request-bug"}
"""These give a wrong answer in a race, which fails although nothing is declared."""


@pytest.mark.thorough
def test_a_counted_retry_beside_a_clean_abort_is_a_question_and_its_answer_passes():
    [(_reference, [judgement])] = judged_instances("counted-retry")
    [question] = judgement.symptoms
    assert (question.is_question, question.choices) == (True, [["checkoutdb/purchase.retries"]])
    assert not judged_instances("counted-retry", question.choices[0])[0].judgements[0].symptoms


@pytest.mark.thorough
def test_a_transfer_that_only_a_retry_completes_is_a_question():
    """The program takes stock from one depot and adds it to another, in two idempotent calls to Redis."""
    suspects = suspects_in("retry-completes", matters=["*"], ignore=["log:requests", "stats:*"])
    assert verdict_of(suspects) == "unknown"
    assert {(each.request, each.symptom.kind) for each in suspects} == {("POST /transfers", "needs a retry")}


def suspects_in(name, **answers):
    instances = judged_instances(name, **answers)
    assert sum(len(judgements) for _reference, judgements in instances) >= 5
    return [
        suspect_of(each.trial, symptom, reference.warm_up)
        for reference, judgements in instances
        for each in judgements
        for symptom in each.symptoms
    ]


def verdict_of(suspects):
    if any(not each.symptom.doubt for each in suspects):
        return "fail"
    return "unknown" if suspects else "pass"


@pytest.mark.thorough
@pytest.mark.parametrize("name", CAUSES)
def test_exactly_the_true_bugs_are_found_and_the_worst_comes_first(name):
    suspects = suspects_in(name, matters=["*"])
    found = {str(cause): len(group) for cause, group in group_by_cause(suspects).items()}
    assert found == CAUSES[name]
    assert list(found)[:1] == list(CAUSES[name])[:1]
    assert verdict_of(suspects) == ("fail" if CAUSES[name] else "pass")


@pytest.mark.rows(ci={"name": ["celery-early-ack", "job-table", "mlflow"]})  # One for each verdict.
@pytest.mark.thorough
@pytest.mark.parametrize("name", [*CAUSES, "designs"])
def test_undeclared_no_bug_passes_no_twin_fails_and_each_printed_line_of_matters_fails(name):
    suspects = suspects_in(name)
    is_correct = CAUSES.get(name) == {}
    assert verdict_of(suspects) == ("pass" if is_correct else "fail" if name in OBSERVED else "unknown")
    for group in group_reviews(suspects):
        repeated = [each for each in suspects_in(name, matters=group.matters) if each.name == group.suspects[0].name]
        assert verdict_of(repeated) == "fail", group.matters


@pytest.mark.thorough
def test_a_worker_that_logs_its_attempts_does_not_fail_and_passes_with_the_printed_names():
    suspects = suspects_in("attempt-rows", matters=["sellers", "payouts.amount"])
    names = outermost(name for group in group_reviews(suspects) for name in group.ignore)
    assert (verdict_of(suspects), names) == ("unknown", ["job_runs", "payouts.last_error", "payouts.tries"])
    assert not suspects_in("attempt-rows", ignore=names)


@pytest.mark.thorough
def test_of_all_designs_only_the_forgotten_refund_fails_for_business_data():
    suspects = suspects_in("designs", matters=["ledger", "trips", "hotels.free"])
    assert [str(each.cause) for each in suspects if not each.symptom.doubt] == ["POST /forgotten/*, not undone: ledger"]
