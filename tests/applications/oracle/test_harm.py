"""A finding says first what it means for the client, and a retry does not hide what a failed attempt has left."""

import re

import pytest

from chaosctl.applications.records.trials import Answer, FirstAttempt, Outage
from chaosctl.applications.reference.rows import paired
from tests.applications.oracle.judging import explore
from tests.applications.oracle.recordings import (
    CONFLICT,
    CRASH,
    EARLIER_ID,
    ERROR,
    FLATTENER,
    OK,
    OWN_ID,
    RESET,
    app,
    changed,
    gone,
    key,
    message,
    new,
)
from tests.applications.oracle.trips import BOOKED, FAILED, STARTED, at, saga

LOST, DOUBLED = "Acknowledged work is lost", "Acknowledged work is duplicated"
WRONG, NOT_ATOMIC = "An acknowledged request left wrong data", "A failed request was not atomic"


def writing(*tables, **request):
    return {"messages": [message(label=f"INSERT {name}", writes=[name], commits=True) for name in tables], **request}


def stock(sold):
    return changed("stock", count=(50, 50 - sold))


ALL = ORDER, PAYMENT, AUDIT = [new("orders", item="pen"), new("payments", amount=5), new("audit", what="paid")]
SHOP = app(ALL, request=writing("orders", "payments", "audit")).twice(ALL * 2)
ONLY_ONCE = app(ALL).twice(ALL, OK, CONFLICT)
CREATING = app(ALL, Answer(status="201"), request={"status": "201"})
TILL = app([PAYMENT, stock(2)]).twice([PAYMENT, PAYMENT, stock(4)])
SAVED, PUBLISHED = new("history", action="saved"), new("history", action="published")
PAGES = app([SAVED, PUBLISHED]).twice([SAVED, PUBLISHED] * 2)
JOB = app([changed("jobs", tries=(0, 1), state=("new", "done"))])

HARMS = {
    "a success without its rows": (SHOP.fault([ORDER]), f"{LOST} (payments, audit). "),
    "a lost update": (TILL.race([PAYMENT, PAYMENT, stock(2)]), LOST),
    "a retry says that all is done": (CREATING.fault([ORDER], ERROR, OK), LOST),
    "a row too many": (SHOP.fault([*ALL, PAYMENT]), DOUBLED),
    "another value": (TILL.fault([new("payments", amount=0), stock(2)]), WRONG),
    "the other direction": (TILL.fault([PAYMENT, stock(-4)]), WRONG),
    "a job that gives up has doubled nothing": (JOB.fault([changed("jobs", tries=(0, 3), state=("new", "x"))]), WRONG),
    "the retry is refused": (SHOP.fault([ORDER], ERROR, CONFLICT), NOT_ATOMIC),
    "between once and twice": (PAGES.fault([SAVED, SAVED, PUBLISHED], ERROR, OK), NOT_ATOMIC),
    "between, by an amount": (TILL.fault([PAYMENT, stock(4)], ERROR, OK), NOT_ATOMIC),
    "between, in a race": (TILL.race([PAYMENT, stock(4)], ERROR, OK), NOT_ATOMIC),
    "as many rows, but the success lacks one": (PAGES.fault([SAVED] * 3, ERROR, OK), WRONG),
    "a first step is left": (
        ONLY_ONCE.fault([AUDIT, *ALL], ERROR, OK, first_attempt=FirstAttempt(changes=[AUDIT])),
        NOT_ATOMIC,
    ),
    "it has an amount": (
        ONLY_ONCE.fault([PAYMENT, *ALL], ERROR, OK, first_attempt=FirstAttempt(changes=[PAYMENT])),
        DOUBLED,
    ),
    "the loser of a race leaves it": (ONLY_ONCE.race([AUDIT, *ALL], CONFLICT, OK), NOT_ATOMIC),
    "beyond twice": (TILL.fault([PAYMENT, stock(6)], ERROR, OK), DOUBLED),
    "the retry itself is incomplete": (
        SHOP.fault([*ALL, ORDER, AUDIT], ERROR, OK, first_attempt=FirstAttempt(changes=ALL)),
        LOST,
    ),
}


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(("run", "harm"), HARMS.values(), ids=HARMS)
def test_title_begins_with_the_harm(run, harm):
    assert run.judgement().symptom.title.startswith(harm)


def wallet(step):
    return at(2, changed("wallets", balance=(100, 100 + step)))


def appended(old, count):
    return key("orders", old, (old or []) + [OWN_ID] * count)


PURCHASE = saga([BOOKED, wallet(-30)])
ORPHAN = Outage(what="", did_restart_help=True, is_proven=True, changes=[STARTED])
HEADLINES = {
    "a list grew twice": (app([appended(["a"], 1)]).fault([appended(["a"], 2)]), f"{DOUBLED}.*rose by 2"),
    "a new list": (app([appended(None, 1)]).fault([appended(None, 2)]), f"{DOUBLED}.*length is 2"),
    "two refunds": (PURCHASE.fault([FAILED, wallet(30)], ERROR), "More was rolled back.*balance ends 30 above"),
    "no refund": (PURCHASE.fault([FAILED, wallet(-30)], ERROR), f"{NOT_ATOMIC}.*balance ends 30 below"),
    "paid for nothing": (
        saga([BOOKED, wallet(-30), at(3, ORDER)]).fault([FAILED, wallet(-30)]),
        "ends 30 below.*orders gained no row",
    ),
    "an orphaned task": (PURCHASE.fault([BOOKED, wallet(-30)], outage=ORPHAN), 'trips.status stays "started"'),
    "a fallback value": (TILL.fault([PAYMENT, stock(-4)]), WRONG),
}


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(("run", "title"), HEADLINES.values(), ids=HEADLINES)
def test_the_headline_says_what_the_rows_show(run, title):
    (finding,) = explore(run, again=run).findings
    assert finding.verdict == "fail"
    assert re.search(title, finding.title)


def test_work_that_may_be_late_is_not_called_lost():
    assert LOST not in SHOP.fault([ORDER], pending="1 in jobs").judgement().symptom.title


def test_an_ending_between_once_and_twice_is_shown_beside_both():
    run = TILL.fault([PAYMENT, stock(4)], ERROR, OK)
    symptom = run.judgement().symptom
    assert run.verdict() == "half done: payments"
    assert symptom.title.endswith("attempt left changes in stock.count, but did not finish its work in payments.")
    assert symptom.details == [
        "stock.count fell by 4. Sent once, it falls by 2.",
        "payments gained 1 row. Sent twice without a fault, it gains 2 rows.",
    ]


def test_an_acknowledged_loss_comes_before_requests_that_failed():
    run = SHOP.fault([ORDER], ERROR).race([*ALL, ORDER], ERROR, OK).fault([ORDER, AUDIT])
    result = explore(run, again=run)
    assert result.why.startswith(LOST)
    assert [finding.title.startswith(NOT_ATOMIC) for finding in result.findings] == [False, True, True]


def test_a_missing_update_is_told_by_its_column_and_in_the_order_of_the_writes():
    title = app([AUDIT, stock(2)], request=writing("stock", "audit")).fault([]).judgement().symptom.title
    assert title.endswith("200: stock.count did not change. Without a fault, it falls by 2.")


def test_a_request_that_races_itself_is_told_by_what_it_doubled():
    link, session = gone("links", user="a"), new("sessions", user="a")
    login = app([link, session], request=writing("links", "sessions")).twice([link, session])
    assert "sessions gained 2 rows" in login.race([session, session]).judgement().symptom.title


def test_the_table_shows_only_what_is_true_of_all_rows_that_it_counts():
    (line,) = PAGES.fault([]).judgement().symptom.differences
    assert (line.actual, line.expected) == ("0", "2")


IN_WORKER = RESET | {"when": {"from": "worker", "to": "db", "message": "COMMIT"}}
OLD, NEW = gone("sessions", user="a"), new("sessions", user="a")
TWO_BUGS = {
    "an INSERT and a DELETE": app([OLD, NEW]).fault([OLD]).fault([NEW], fault=CRASH),
    "in the API and in the worker": SHOP.fault([ORDER]).fault([ORDER], fault=IN_WORKER),
    "too little and too much in a race": TILL.race([PAYMENT, PAYMENT, stock(2)]).race([PAYMENT, PAYMENT, stock(6)]),
}


@pytest.mark.parametrize("run", TWO_BUGS.values(), ids=TWO_BUGS)
def test_two_bugs_in_one_table_are_two_findings(run):
    first, second = explore(run, again=run).findings
    assert first.cause != second.cause


def test_rows_without_a_primary_key_are_paired_unless_they_are_of_different_requests():
    ann, ben, others = ({"name": name, "balance": 10} for name in ("ann", "ben", EARLIER_ID))
    poorer, richer, ours = ann | {"balance": 5}, ben | {"balance": 15}, others | {"name": OWN_ID}
    pairs = paired(FLATTENER, [others, ann, ben], [ours, richer, poorer])
    assert pairs == [(ann, poorer), (ben, richer), (others, None), (None, ours)]
