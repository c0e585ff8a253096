"""A transaction may end done or undone, and nothing in between. Each table lists the endings of one way to write it."""

import pytest
from msgspec.structs import replace

from chaosctl.applications.records.trials import Answer
from chaosctl.applications.records.warm_up import KnownRequest
from tests.applications.oracle.judging import explore
from tests.applications.oracle.recordings import CANCEL, CONFLICT, ERROR, OK, PAY, app, changed, mail, new
from tests.applications.oracle.trips import BOOKED, CHARGE, FAILED, REFUND, ROOM, SEAT, STARTED, at, saga, staged, trip

ACCEPTED = Answer(status="202")


def charge(status, *passed):
    return at(2, new("charges", status=status, amount=50), status=passed)


def entry(amount, stage=2, **columns):
    return at(stage, new("ledger", amount=amount, **columns))


def barrier(phase, stage=2):
    return at(stage, new("barrier", op=phase))


def step(name, stage=2):
    return at(stage, new("steps", name=name))


def cart(status, *passed, **columns):
    return at(1, changed("carts", status=("open", status), **columns), status=passed)


CAPTURED, ITEM = charge("captured", "held"), at(1, new("items", price=50))
DEBIT, CREDIT, BACK = entry(-50, kind="debit"), entry(50, 3, kind="credit"), entry(50, kind="refund")
TCC = [BOOKED, CAPTURED, ROOM]
XA = [ROOM, new("decisions", outcome="commit")]
XA_WITH_AMOUNT = [ROOM, at(1, new("transfers", outcome="commit", units=35), outcome=[None])]
DTM = [BOOKED, at(2, changed("wallets", free=(90, 40))), barrier("try"), barrier("confirm", 3)]
NUMBERED = [at(1, new("trips", state=1), state=[0.0]), ROOM]
FLAGGED = [at(1, new("trips", done=True, failed=False), done=["false"]), ROOM]

LEFT_BY_AN_ABORT = {
    "records": (TCC, [FAILED, charge("voided", "held")], "pass"),
    "a reason": (TCC, [trip("failed", error="timed out")], "pass"),
    "a word in place of done": (TCC, [FAILED, charge("refund_failed", "captured")], "undone?: charges"),
    "that word beside a refund": ([CAPTURED, DEBIT], [charge("refunded", "captured"), DEBIT, BACK], "pass"),
    "the charge": (TCC, [FAILED, CAPTURED], "not undone: charges"),
    "frozen money": (TCC, [FAILED, changed("wallets", frozen=(0, 50))], "not undone: wallets"),
    "a branch that is held": (TCC, [FAILED, charge("held")], "unfinished: charges"),
    "a decision": (XA, [new("decisions", outcome="abort")], "pass"),
    "a decision in a row that waits for it": (XA_WITH_AMOUNT, [new("transfers", outcome="abort", units=35)], "pass"),
    "nothing after a DELETE": ([BOOKED, SEAT], [FAILED], "pass"),
    "a forgotten DELETE": ([BOOKED, SEAT], [FAILED, SEAT], "not undone: seats"),
    "the items of its record": ([BOOKED, ITEM], [FAILED, ITEM], "undone?: items"),
    "entries that cancel out": ([BOOKED, DEBIT], [FAILED, DEBIT, BACK], "pass"),
    "those without any word": ([entry(-50), SEAT], [entry(-50), entry(50)], "pass"),
    "those of a transfer": ([DEBIT, CREDIT], [DEBIT, BACK], "pass"),
    "half a transfer": ([BOOKED, DEBIT, CREDIT], [FAILED, DEBIT], "not undone: ledger"),
    "a whole transfer": ([BOOKED, DEBIT, CREDIT], [FAILED, DEBIT, CREDIT], "undone?: ledger"),
    "no refund": ([BOOKED, DEBIT], [FAILED, DEBIT], "not undone: ledger"),
    "only the refund": ([DEBIT, SEAT], [BACK], "not undone: ledger"),
    "two refunds": ([BOOKED, DEBIT], [FAILED, DEBIT, BACK, BACK], "not undone: ledger"),
    "entries without signs": ([BOOKED, CREDIT], [FAILED, CREDIT, BACK], "undone?: ledger"),
    "a table of refunds": (TCC, [FAILED, CAPTURED, new("refunds", amount=50)], "undone?: charges, refunds"),
    "two calls": ([BOOKED, CHARGE], [FAILED, CHARGE, REFUND], "undone?: bank"),
    "two calls and no record": ([SEAT, CHARGE], [CHARGE, REFUND], "undone?: bank"),
    "one call and an apology": ([BOOKED, CHARGE], [FAILED, CHARGE, mail(text="sorry")], "not undone: bank"),
    "barriers": (DTM, [FAILED, barrier("try"), barrier("cancel")], "pass"),
    "barriers of a saga": (DTM[:3], [FAILED, barrier("try"), barrier("cancel")], "pass"),
    "its inbox": ([replace(BOOKED, last_stage=2), step("reply")], [FAILED, step("reply")], "undone?: steps"),
    "its answer": ([BOOKED, at(2, new("keys", code=201))], [FAILED, new("keys", code=409)], "not undone: keys"),
    "a log": ([BOOKED, step("pay"), step("book", 3)], [FAILED, step("pay"), step("undo")], "undone?: steps"),
    "a number": (NUMBERED, [new("trips", state=2)], "undone?: trips"),
    "a flag": (FLAGGED, [at(1, new("trips", done=False, failed=True), failed=["false"])], "undone?: trips"),
}


@pytest.mark.rows(quick=5)
@pytest.mark.parametrize("name", LEFT_BY_AN_ABORT)
def test_an_abort_is_judged_alike_with_and_without_a_retry_that_is_done(name):
    usual, left, verdict = LEFT_BY_AN_ABORT[name]
    run = saga(usual, filled_columns=["hotels.free", "wallets.frozen"]).twice(usual * 2)
    assert run.fault(left, ERROR).verdict() == verdict
    assert run.fault(left + usual, ERROR, OK).verdict() == verdict
    assert run.fault(left, OK).verdict() != "pass"

    with_room = run.fault([*left, ROOM], ERROR).judgement()
    assert not with_room.symptom.doubt
    assert with_room.fate == "neither"


@pytest.mark.parametrize(("usual", "left"), [(TCC, STARTED), (NUMBERED, new("trips", state=0))])
def test_an_unfinished_state_fails_and_is_waited_for_after_the_retry(usual, left):
    symptom = saga(usual).fault([left, *usual], ERROR, OK).judgement().symptom
    assert (symptom.kind, symptom.may_be_late, symptom.doubt) == ("unfinished", True, "")


def test_a_word_that_any_trial_replaces_is_unfinished():
    taught = saga(TCC).fault([trip("failed", "undoing"), *TCC], ERROR, OK)
    assert taught.fault([trip("undoing"), *TCC], ERROR, OK).verdict() == "unfinished: trips"


def test_nothing_is_an_abort_until_the_unfinished_words_are_known():
    assert app(TCC).fault([FAILED], ERROR).verdict() != "pass"


def test_a_second_row_with_an_odd_word_is_no_abort():
    usual = [new("payments", source="web")]
    assert saga(usual).fault([*usual, new("payments", source="retry")], ERROR, OK).verdict() != "pass"
    assert saga(usual).fault([new("payments", source="retry")], OK).verdict() == "lost: payments"


def test_the_state_may_be_in_an_old_row_that_a_retry_takes_up_again():
    run = saga([cart("paid", "paying"), ROOM])
    retried = run.fault([cart("paid", "failed", "paying", error=(None, "timed out")), ROOM], ERROR, OK)
    assert retried.declaring("carts.status", "hotels").judgement().symptom.choices == [["carts.error"]]
    assert retried.fault([cart("failed")], ERROR).verdict() == "pass"
    assert run.fault([cart("failed", credit=(50, 0))], ERROR).verdict() == "not undone?: carts"
    assert run.fault([cart("paying")], ERROR).judgement().fate == "neither"


def test_a_version_that_the_abort_has_raised_is_only_to_review():
    run = saga([BOOKED, at(2, changed("hotels", free=(9, 8), version=(1, 2)))]).declaring("trips", "hotels.free")
    retried = [FAILED, BOOKED, changed("hotels", free=(9, 8), version=(1, 4))]
    for trial in (run.fault([FAILED, changed("hotels", version=(1, 3))], ERROR), run.fault(retried, ERROR, OK)):
        assert [each.choices for each in trial.judgement().symptoms] == [[["hotels.version"]]]


def with_declined(usual, declined, answers, **fields):
    run = app(usual, answers[0], others=[KnownRequest(name=f"{PAY} #2")], **fields)
    return staged(run.with_reference_runs([f"{PAY} #2"], declined, answers[1]))


def test_giving_up_after_202_is_a_question_unless_the_scenario_does_so_too():
    usual, undone, fields = [BOOKED, CHARGE], [FAILED, CHARGE, REFUND], {"request": {"is_async": True}}
    assert saga(usual, ACCEPTED, **fields).fault([FAILED], ACCEPTED).verdict() == "undone?: trips"
    run = with_declined(usual, undone, [ACCEPTED, ACCEPTED], **fields)
    assert run.fault(undone, ACCEPTED).verdict() == run.fault([FAILED], ACCEPTED).verdict() == "pass"
    for request in (PAY, f"{PAY} #2"):
        assert run.fault([FAILED, CHARGE], ACCEPTED, request=request).verdict() == "not undone: bank"
        assert run.fault([FAILED, REFUND], ACCEPTED, request=request).verdict() != "pass"
        assert run.fault([STARTED], ACCEPTED, request=request).judgement().fate == "neither"


def test_what_the_abort_in_the_scenario_takes_back_is_no_part_of_the_record():
    refunded = charge("refunded", "captured")
    run = with_declined([BOOKED, CAPTURED, DEBIT], [FAILED, refunded, DEBIT, BACK], [OK, CONFLICT])
    assert run.fault([FAILED, refunded, DEBIT], ERROR).verdict() == "not undone: ledger"
    assert run.fault([FAILED, CAPTURED, DEBIT, BACK], ERROR).verdict() == "not undone: charges"


def test_a_success_that_the_scenario_sends_second_may_lose_nothing():
    run = with_declined([trip("failed", "started"), charge("declined", "held")], [BOOKED, CAPTURED], [ACCEPTED] * 2)
    assert run.fault([BOOKED], ACCEPTED, request=f"{PAY} #2").verdict() != "pass"


def test_a_request_that_is_refused_anyway_may_give_up_earlier_but_not_lose_its_mail():
    declined, second = [FAILED, DEBIT, BACK], {"request": f"{PAY} #2"}
    run = with_declined([BOOKED, DEBIT], declined, [OK, CONFLICT])
    assert run.fault([FAILED], CONFLICT, **second).verdict() == "pass"
    assert run.fault([FAILED, *declined], ERROR, CONFLICT, **second).verdict() == "pass"
    assert run.fault([FAILED, BACK], CONFLICT, **second).verdict() == "not undone: ledger"
    assert run.fault(declined, OK).judgement().fate == "neither"
    run = with_declined([BOOKED, DEBIT], [*declined, mail(text="sorry")], [OK, CONFLICT])
    assert run.fault(declined, CONFLICT, **second).verdict() != "pass"


@pytest.mark.thorough
def test_an_answer_allows_exactly_one_ending_and_a_bug_is_a_finding_of_its_own():
    usual, undone = [BOOKED, CHARGE], [FAILED, CHARGE, REFUND]
    run = saga(usual).fault(usual).fault(undone, ERROR).fault(undone + usual, ERROR, OK)
    (question,) = explore(run).findings
    assert explore(run).endings == {"done": 1, "undone": 0, "neither": 0, "unclear": 2}
    expect = {"accept": dict.fromkeys(question.keys, "It is refunded.")}
    assert explore(run, expect=expect).verdict == "pass"

    half = replace(REFUND, cells=REFUND.cells | {"body.amount": (None, 25.0)})
    for left in ([CHARGE], [REFUND], [CHARGE, REFUND, REFUND], [CHARGE, half]):
        assert len(explore(run.fault([FAILED, *left], ERROR), expect=expect).findings) == 1
    broken = run.fault([FAILED, CHARGE], ERROR)
    assert [len(each.faults) for each in explore(broken).findings] == [1, 2]
    assert explore(broken, expect=expect).endings == {"done": 1, "undone": 2, "neither": 1}


@pytest.mark.parametrize(("work", "undo"), [(CHARGE, REFUND), (DEBIT, BACK), (CAPTURED, new("refunds", amount=50))])
def test_a_cancel_that_overtakes_the_worker_leaves_neither_charge_nor_refund(work, undo):
    first, cancelled = [trip("booked", "started", receipt="r"), work, step("pay")], trip("cancelled")
    serial = [trip("cancelled", "booked", receipt="r"), work, step("pay"), undo]
    run = staged(
        app(first, request={"is_async": True}).with_reference_runs([PAY, CANCEL], serial, race="together", first=first)
    )
    assert run.race([cancelled], race="together").verdict() == "remark"
    for rows in ([cancelled, work], [cancelled, undo], [cancelled, *serial[1:]], [BOOKED], [STARTED]):
        assert run.race(rows, race="together").judgement().fate in ("neither", "unclear")
    assert not run.race([cancelled, work], race="together").judgement().symptom.doubt


def test_second_refund_fails_although_double_entries_cancel_out():
    paid, refund = ([entry(amount, kind=kind) for amount in (-50, 50)] for kind in ("charge", "refund"))
    run = with_declined([BOOKED, *paid], [FAILED, *paid, *refund], [OK, CONFLICT])
    assert run.fault([FAILED, *paid, *refund], ERROR).verdict() == "pass"
    assert run.fault([FAILED, *paid, *refund, *refund], ERROR).verdict() == "not undone: ledger"


def test_a_long_ending_is_told_by_how_it_differs_from_the_abort_in_the_scenario():
    history = [step(name) for name in ("giving up", "releasing the room", "releasing the seat", "given up")]
    declined = [FAILED, *history, CHARGE, REFUND]
    run = with_declined([BOOKED, step("book"), CHARGE], declined, [OK, CONFLICT])
    (question,) = explore(run.fault([*declined, REFUND], ERROR).fault(declined[:-2], ERROR)).findings
    assert {key.removeprefix(f"{PAY}, undone with the usual rows of {PAY} #2, ") for key in question.keys} == {
        "plus bank (POST /refunds, body.amount 50)",
        "but without bank (POST /charges), bank (POST /refunds)",
    }
