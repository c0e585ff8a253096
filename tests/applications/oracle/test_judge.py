"""The verdict on one trial. Each rule has recordings that must pass, and recordings that must fail."""

from copy import deepcopy
from dataclasses import replace

import pytest

from chaosctl.applications.oracle.judge import judge_trial, judge_trials
from chaosctl.applications.records.trials import Answer, InDoubt, Outage, ReferenceRun
from chaosctl.applications.records.warm_up import KnownEffect, KnownRequest
from chaosctl.applications.reference.cells import Flattener
from chaosctl.applications.reference.redaction import Redactor
from chaosctl.applications.reference.rows import new_effect
from chaosctl.recording.event_types import MalformedEventError
from tests.applications.oracle.recordings import (
    CANCEL,
    CONFLICT,
    CRASH,
    EARLIER_ID,
    ERROR,
    FAILOVER,
    HOLD,
    LATE_ID,
    NOW_S,
    OK,
    OWN_ID,
    PAY,
    RESET,
    UNAUTHORIZED,
    app,
    call,
    changed,
    effect,
    effects,
    gone,
    key,
    mail,
    message,
    new,
    operation,
    with_effects,
)

PAYMENT = new("payments", amount=5, state="paid", owner=OWN_ID)
PAID = changed("orders", state=("open", "paid"))
SHOP = app([PAYMENT, PAID])
IDEMPOTENT = {"is_idempotent": True}


def stock(old, value):
    return changed("stock", count=(old, value))


# Values.

COUNTER = app(lambda n: [stock(100 - 2 * n, 98 - 2 * n)])
CONSTANT = app([stock(10, 8)])
FILLED = app(lambda n: [stock(n, 50)])
LOG = app(lambda n: [changed("notes", text=("old " * (n + 1), "old " * (n + 1) + f"by user{n}"))])
RANDOM = app(lambda n: [new("tokens", id=n * n, value=f"t{n}", scope="read")])
SOMETIMES = app(lambda n: [changed("users", logins=(n, n + 1), hint=("a", "b" if n else "a"))])
UNSTEADY = app(lambda n: [PAYMENT, *[new("metrics", value=1)] * n])
CART = app([changed("carts", doc=({"items": ["a"], "total": 1}, {"items": ["a", "b"], "total": 3}))])
CENTS = app([changed("ledger", sum=(1.0, 1.1))])

VALUES = {
    "the same difference": (COUNTER.fault([stock(50, 48)]), "pass"),
    "twice the difference": (COUNTER.fault([stock(50, 46)]), "doubled: stock"),
    "half the difference": (COUNTER.fault([stock(50, 49)]), "lost: stock"),
    "the other direction": (COUNTER.fault([stock(50, 54)]), "lost: stock"),
    "a counter that looked constant drifts": (CONSTANT.fault([stock(30, 28)]), "pass"),
    "the usual value by another difference": (CONSTANT.fault([stock(12, 8)]), "doubled: stock"),
    "rounding of a large sum": (CENTS.fault([changed("ledger", sum=(9e10 + 0.2, 9e10 + 0.3))]), "pass"),
    "a cent in a large sum": (CENTS.fault([changed("ledger", sum=(9e10 + 0.2, 9e10 + 0.31))]), "doubled: ledger"),
    "the same value": (FILLED.fault([stock(7, 50)]), "pass"),
    "another value": (FILLED.fault([stock(7, 49)]), "lost: stock"),
    "another state": (SHOP.fault([PAYMENT, changed("orders", state=("open", "paying"))]), "lost: orders"),
    "the same growth": (LOG.fault([changed("notes", text=("x", "x by me"))]), "pass"),
    "more growth": (LOG.fault([changed("notes", text=("x", "x by me by me"))]), "lost: notes"),
    "any value where reference runs differ": (RANDOM.fault([new("tokens", id=77, value="z", scope="read")]), "pass"),
    "no value where reference runs differ": (
        RANDOM.fault([new("tokens", id=77, value=None, scope="read")]),
        "lost: tokens",
    ),
    "a column beside random ones": (RANDOM.fault([new("tokens", id=77, value="z", scope="all")]), "lost: tokens"),
    "a column that only some reference runs change": (
        SOMETIMES.fault([changed("users", logins=(5, 6), hint="a")]),
        "pass",
    ),
    "a column beside that one": (SOMETIMES.fault([changed("users", logins=(5, 7))]), "doubled: users"),
    "a column that no reference run changes": (
        SHOP.fault([PAYMENT, changed("orders", state=("open", "paid"), total=(5, 9))]),
        "doubled?: orders",
    ),
    "a table beside that one": (UNSTEADY.fault([PAYMENT, PAYMENT]), "doubled: payments"),
    "rows in another order": (SHOP.fault([PAID, PAYMENT]), "pass"),
    "the right values in the wrong rows": (
        app([new("lines", sku="a", n=1), new("lines", sku="b", n=2)]).fault(
            [new("lines", sku="a", n=2), new("lines", sku="b", n=1)]
        ),
        "lost: lines",
    ),
    "a row that is not deleted": (app([PAID, gone("carts", a=1)]).fault([PAID]), "lost: carts"),
    "JSON in another order": (
        CART.fault([changed("carts", doc=({"items": ["a"], "total": 1}, {"total": 3, "items": ["b", "a"]}))]),
        "pass",
    ),
    "JSON that lacks an item": (
        CART.fault([changed("carts", doc=({"items": ["a"], "total": 1}, {"items": ["b"], "total": 3}))]),
        "lost: carts",
    ),
}


def counts(column, start, *steps):
    return [changed("t", **{column: (start, start + step)}) for step in steps]


def lost_update(column, start, *steps):
    """Return a race of two requests that should each take these steps, and a race in which only one has."""
    both = counts(column, start, *(2 * step for step in steps))
    run = app(lambda n: counts(column, start + n, *steps)).twice(both)
    return {
        f"{column} is right": (run.race(both), "pass"),
        f"{column} loses an update": (run.race(counts(column, start, *steps)), "race: t"),
    }


def lost_in_json(place, make):
    """Like `lost_update`, for a shared count in the document that `make` returns."""

    def sold(old, count):
        return [changed("t", doc=(make(old), make(old - count)))]

    run = app(lambda n: sold(90 - n, 1)).twice(lambda n: sold(80 - 2 * n, 2))
    return {
        f"a count {place} is right": (run.race(sold(50, 2)), "pass"),
        f"a count {place} loses an update": (run.race(sold(50, 1)), "race: t"),
    }


COUNTS = (
    lost_in_json("in an object", lambda count: {"left": count})
    | lost_in_json("in an array", lambda count: [{"left": 7}, {"left": count}])
    | lost_in_json("under a key that is data", lambda count: {"1001": 7, "1002": count})
    | lost_update("balance", 100, -10, +10)
    | lost_update("position", 3, 1)
    | lost_update("entries", 3, 1)
    | lost_update("bytes", 5 * 10**9, 1)
)

DAY_S = 86400


def until(old_s, new_s):
    return [changed("members", until=(old_s and NOW_S + old_s, NOW_S + new_s))]


def month(old, step):
    return [changed("members", until=tuple(f"2027-{each:02}-15" for each in (old, old + step)))]


def invoices(*numbers):
    return [new("invoices", number=number) for number in numbers]


def last_post(old, value, *tables):
    row = changed("boards", last=(old, value))
    row.newest_of = {"last": list(tables)}
    return [row]


def redacted(*rows):
    return REDACTOR.redact(rows)


REDACTOR = Redactor()
EXPIRY = app(lambda n: until(None, 30 * DAY_S + n))
AUCTION = app(lambda n: until(60 * n + 60, 60 * n + 120))
SLIDING = app(lambda n: [PAID, *until(DAY_S - 7 * n, DAY_S)][: 1 + (n > 1)])
MONTHLY = app(lambda n: month(n + 1, 1))
NUMBERED = app(invoices).twice(lambda n: invoices(10 + n, 20 + n))
BOARD = app(lambda n: last_post(n, n + 1, "posts"))
MEMO = app(lambda n: redacted(new("memos", text=f"order {n}: -5")))
WALLET = app(lambda n: redacted(changed("wallets", sum=(f"{n}.50", f"{n + 1}.50"))))

RELATIONS = {
    "an expiry a minute later": (EXPIRY.fault(until(None, 30 * DAY_S + 60)), "pass"),
    "an expiry a day later": (EXPIRY.fault(until(None, 31 * DAY_S)), "lost: members"),
    "a time takes its step": (AUCTION.fault(until(9000, 9060)), "pass"),
    "a time takes two steps": (AUCTION.fault(until(9000, 9120)), "doubled: members"),
    "a sliding expiry": (SLIDING.fault([PAID, *until(DAY_S - 99, DAY_S)]), "pass"),
    "a time that no reference run moves": (SLIDING.fault([PAID, *until(DAY_S, 2 * DAY_S)]), "doubled: members"),
    "a month of another length": (MONTHLY.fault(month(6, 1)), "pass"),
    "two months": (MONTHLY.fault(month(6, 2)), "doubled: members"),
    "two numbers": (NUMBERED.race(invoices(7, 8)), "pass"),
    "one number twice": (NUMBERED.race(invoices(7, 7)), "race: invoices"),
    "numbers that repeat without a race": (app(invoices).twice(invoices(1, 2)).race(invoices(7, 7)), "pass"),
    "a gap in a sequence": (BOARD.fault(last_post(5, 7, "posts")), "pass"),
    "a count beyond the newest row": (BOARD.fault(last_post(5, 7, "users")), "doubled: boards"),
    "a text with its sign": (MEMO.fault(redacted(new("memos", text="order 9: -5"))), "pass"),
    "a text without its sign": (MEMO.fault(redacted(new("memos", text="order 9: 5"))), "lost: memos"),
    "an amount in a text": (WALLET.fault(redacted(changed("wallets", sum=("-0.50", "0.50")))), "pass"),
    "another amount in a text": (WALLET.fault(redacted(changed("wallets", sum=("1.50", "3.50")))), "doubled: wallets"),
}

# What a fault may leave.

REPEATABLE = app([PAYMENT]).twice([PAYMENT] * 2)
ONCE_ONLY = app([PAYMENT], request=IDEMPOTENT).twice([PAYMENT] * 2)
DATA, ERRORS = Answer(status="200", shape="data"), Answer(status="200", shape="errors")
GRAPHQL = app([PAYMENT, PAID], DATA)
LOGIN = app([changed("users", failures=(0, 1))], UNAUTHORIZED).twice(
    [changed("users", failures=(0, 2))], UNAUTHORIZED, UNAUTHORIZED
)

FAULTS = {
    "success with all": (SHOP.fault([PAYMENT, PAID]), "pass"),
    "success with nothing": (SHOP.fault([]), "lost: orders, payments"),
    "success with a part": (SHOP.fault([PAID]), "lost: payments"),
    "success with more": (SHOP.fault([PAYMENT, PAYMENT, PAID]), "doubled: payments"),
    "error with all": (SHOP.fault([PAYMENT, PAID], ERROR), "pass"),
    "error with nothing": (SHOP.fault([], ERROR), "pass"),
    "error with a part": (SHOP.fault([PAID], ERROR), "half done: payments"),
    "a retry does it once": (REPEATABLE.fault([PAYMENT], ERROR, OK), "pass"),
    "a retry does it again": (REPEATABLE.fault([PAYMENT] * 2, ERROR, OK), "pass"),
    "a retry does it three times": (REPEATABLE.fault([PAYMENT] * 3, ERROR, OK), "doubled: payments"),
    "a retry succeeds with nothing": (REPEATABLE.fault([], ERROR, OK), "lost: payments"),
    "twice without a retry": (REPEATABLE.fault([PAYMENT] * 2), "doubled: payments"),
    "an idempotent retry does it once": (ONCE_ONLY.fault([PAYMENT], ERROR, OK), "pass"),
    "an idempotent retry does it again": (ONCE_ONLY.fault([PAYMENT] * 2, ERROR, OK), "doubled: payments"),
    "GraphQL's errors with nothing": (GRAPHQL.fault([], ERRORS), "pass"),
    "GraphQL's errors with a part": (GRAPHQL.fault([PAID], ERRORS), "half done: payments"),
    "GraphQL's data with nothing": (GRAPHQL.fault([], DATA), "lost: orders, payments"),
    "a shape that varies tells no error": (
        app([PAID], DATA).with_reference_runs([PAY], [PAID], OK).fault([], ERRORS),
        "lost: orders",
    ),
    "the usual 401 with nothing": (LOGIN.fault([], UNAUTHORIZED), "lost: users"),
    "an unusual 202 with nothing": (
        app([PAID], request={"status": "200"}).fault([], Answer(status="202")),
        "claims work?: answers",
    ),
    "done already, with nothing": (
        app([PAID]).twice([PAID], OK, CONFLICT).fault([], ERROR, CONFLICT),
        "claims work?: answers",
    ),
    "an unusual 401 with nothing": (SHOP.fault([], UNAUTHORIZED), "pass"),
    "work that may still come": (SHOP.fault([PAID], pending="1 in jobs"), "lost?: payments"),
    "doubled work does not heal": (SHOP.fault([PAYMENT, PAYMENT, PAID], pending="1 in jobs"), "doubled: payments"),
    "changes that could not be read": (SHOP.fault([], read_error="db is down"), "lost?: orders, payments"),
    "a fault that did not happen": (SHOP.fault([], not_injected_reason="no such message"), "pass"),
}

# Races.

GUARDED = SHOP.twice([PAYMENT, PAID], OK, CONFLICT)
USED = changed("codes", used=(False, True))
SESSIONS = Answer(status="200", digest="one"), Answer(status="200", digest="another")
LAST_ITEM = app([PAYMENT]).twice([PAYMENT], OK, CONFLICT, race="two-users")
TWO_USERS = app([stock(9, 8)]).twice([stock(9, 7)], race="two-users")
CANCELLED = changed("orders", state=("open", "cancelled"))
REFUND = new("refunds", amount=5)


def code(refusal, usual=OK):
    return app([USED], usual).twice([USED], usual, refusal)


def pay_and_cancel(after_both, second_answer):
    """Return a shop that refuses to pay a cancelled order."""
    return (
        app([PAYMENT, PAID], others=[KnownRequest(name=CANCEL)])
        .with_reference_runs([CANCEL], [CANCELLED])
        .with_reference_runs([PAY, CANCEL], after_both, OK, second_answer, race="together", first=[PAYMENT, PAID])
        .with_reference_runs([CANCEL, PAY], [CANCELLED], OK, CONFLICT, race="together", first=[CANCELLED])
    )


def together(run, changes, *answers):
    return run.race(changes, *answers, race="together")


EITHER = pay_and_cancel([PAYMENT, PAID], CONFLICT)
REFUNDING = pay_and_cancel([PAYMENT, CANCELLED, REFUND], OK)

RACES = {
    "twice, like in a row": (REPEATABLE.race([PAYMENT] * 2), "pass"),
    "twice, one is lost": (REPEATABLE.race([PAYMENT]), "race: payments"),
    "twice, one is refused": (REPEATABLE.race([PAYMENT], CONFLICT, OK), "pass"),
    "twice, both are refused": (REPEATABLE.race([], CONFLICT, CONFLICT), "pass"),
    "twice, one is refused and the other lost": (REPEATABLE.race([], CONFLICT, OK), "race: payments"),
    "twice, with a guard": (GUARDED.race([PAYMENT, PAID], CONFLICT, OK), "pass"),
    "twice, past the guard": (GUARDED.race([PAYMENT, PAYMENT, PAID]), "race: payments"),
    "twice, idempotent": (ONCE_ONLY.race([PAYMENT]), "pass"),
    "twice, not as idempotent as promised": (ONCE_ONLY.race([PAYMENT] * 2), "race: payments"),
    "twice, the second has another success": (
        app([PAYMENT]).twice([PAYMENT] * 2, OK, DATA).race([PAYMENT], DATA, OK),
        "race: payments",
    ),
    "two users, both count": (TWO_USERS.race([stock(5, 3)], race="two-users"), "pass"),
    "two users, one counts": (TWO_USERS.race([stock(5, 4)], race="two-users"), "race: stock"),
    "the last item is sold once": (LAST_ITEM.race([PAYMENT], CONFLICT, OK, race="two-users"), "pass"),
    "the last item is sold twice": (LAST_ITEM.race([PAYMENT] * 2, race="two-users"), "race: payments"),
    "the last item is promised twice": (LAST_ITEM.race([PAYMENT], race="two-users"), "race: answers"),
    "together, the first wins": (together(EITHER, [PAYMENT, PAID], OK, CONFLICT), "pass"),
    "together, the second wins": (together(EITHER, [CANCELLED], CONFLICT, OK), "pass"),
    "together, a mixture": (together(EITHER, [PAYMENT, CANCELLED]), "race: payments"),
    "together, both are told that they won": (together(EITHER, [CANCELLED]), "race: answers"),
    "together, the wrong one is told": (together(EITHER, [CANCELLED], OK, CONFLICT), "race: orders, payments"),
    "together, both succeed as in one order": (together(REFUNDING, [PAYMENT, CANCELLED, REFUND]), "pass"),
    "together, the refund is missing": (together(REFUNDING, [PAYMENT, CANCELLED]), "race: refunds"),
    "together, the answers of one order and the data of the other": (
        together(REFUNDING, [CANCELLED]),
        "race: payments, refunds",
    ),
    "together, one fails and does nothing": (together(REFUNDING, [PAYMENT, PAID], OK, ERROR), "remark"),
    "together, the other has failed": (together(REFUNDING, [PAYMENT, PAID], ERROR, OK), "race: orders, payments"),
    "a double click is answered alike": (code(CONFLICT).race([USED]), "succeeds twice?: answers"),
    "a code gives two sessions": (code(CONFLICT).race([USED], *SESSIONS), "race: answers"),
    "a code passes a 401 twice": (code(UNAUTHORIZED).race([USED]), "succeeds twice?: answers"),
    "a code works once": (code(UNAUTHORIZED).race([USED], UNAUTHORIZED, OK), "pass"),
    "a code may work twice": (code(OK).race([USED], *SESSIONS), "pass"),
    "GraphQL refuses one": (code(ERRORS, DATA).race([USED], ERRORS, DATA), "pass"),
    "GraphQL refuses none": (
        code(ERRORS, DATA).race([USED], DATA, Answer(status="200", shape="data", digest="another")),
        "race: answers",
    ),
    "both failed logins count": (LOGIN.race([changed("users", failures=(0, 2))], *[UNAUTHORIZED] * 2), "pass"),
    "one failed login counts": (LOGIN.race([changed("users", failures=(0, 1))], *[UNAUTHORIZED] * 2), "race: users"),
    "a valid request is refused": (REPEATABLE.race([PAYMENT], UNAUTHORIZED, OK), "refused: answers"),
    "both are refused for good": (GUARDED.race([], UNAUTHORIZED, UNAUTHORIZED), "refused: answers"),
    "the loser gets another refusal": (GUARDED.race([PAYMENT, PAID], UNAUTHORIZED, OK), "pass"),
    "a server error": (REPEATABLE.race([PAYMENT], OK, ERROR), "remark"),
    "a server error with a part": (GUARDED.race([PAYMENT, PAYMENT, PAID], OK, ERROR), "race: payments"),
    "a deadlock reaches the client": (REPEATABLE.race([PAYMENT], OK, ERROR, has_deadlock=True), "deadlock"),
    "a deadlock reaches a client of GraphQL": (
        app([PAYMENT], DATA).twice([PAYMENT] * 2, DATA, DATA).race([PAYMENT], DATA, ERRORS, has_deadlock=True),
        "deadlock",
    ),
    "a deadlock is retried": (REPEATABLE.race([PAYMENT] * 2, has_deadlock=True), "pass"),
    "a deadlock becomes a refusal": (REPEATABLE.race([PAYMENT], OK, CONFLICT, has_deadlock=True), "pass"),
}

# Work of others.

OTHERS_PAYMENT = new("payments", amount=5, state="paid", owner=LATE_ID)
JOBS = {"polled": ["jobs"], "request": {"is_async": True, "messages": [message(label="INSERT jobs", writes=["jobs"])]}}
JOB_DONE = changed("jobs", state=("waiting", "done"))
HEARTBEAT = changed("workers", beats=(1, 2))
BOOT = new("payments", amount=0, state="boot")


def shared(step):
    """Return a change of a row that all requests use, and that names the request which has made it."""
    return changed("products", creator=EARLIER_ID, left=(9, 9 - step))


SHARING = (
    app([shared(1)], others=[KnownRequest(name=CANCEL)])
    .with_reference_runs([CANCEL], [CANCELLED])
    .with_reference_runs([PAY, CANCEL], [shared(1), CANCELLED], race="together")
    .with_reference_runs([CANCEL, PAY], [shared(1), CANCELLED], race="together")
)

OTHERS = {
    "a late row of an earlier request": (SHOP.fault([PAYMENT, OTHERS_PAYMENT, PAID]), "pass"),
    "that row does not replace ours": (SHOP.fault([OTHERS_PAYMENT, PAID]), "lost: payments"),
    "such a row in one reference run": (
        app(lambda n: [PAYMENT, *[OTHERS_PAYMENT] * (n == 0)]).fault([PAYMENT]),
        "pass",
    ),
    "it does not blind the oracle": (
        app(lambda n: [PAYMENT, *[OTHERS_PAYMENT] * (n == 0)]).fault([PAYMENT] * 2),
        "doubled: payments",
    ),
    "a shared row is right": (SHARING.fault([shared(1)]), "pass"),
    "a shared row is wrong": (SHARING.fault([shared(2)]), "doubled: products"),
    "a shared row is right in a race": (together(SHARING, [shared(1), CANCELLED]), "pass"),
    "a shared row is wrong in a race": (together(SHARING, [shared(2), CANCELLED]), "race: products"),
    "an earlier job ends": (app([PAID], **JOBS).fault([PAID, JOB_DONE, gone("jobs", a=1)]), "pass"),
    "a gauge makes no queue": (app([PAID], polled=["jobs"]).fault([PAID, JOB_DONE]), "doubled?: jobs"),
    "a finished request gets a second row": (
        SHOP.fault([PAYMENT, PAID, new("payments", owner=EARLIER_ID)]),
        "harms others: payments",
    ),
    "its row changes": (SHOP.fault([PAYMENT, PAID, shared(1)]), "harms others: products"),
    "that may be a repair at a start": (app([PAID]).fault([PAID, shared(1)], fault=CRASH), "touches others?: products"),
    "that may be a timer": (app([PAID], polled=["products"]).fault([PAID, shared(1)]), "touches others?: products"),
    "a heartbeat excuses no other column": (
        app([PAID], idle_changes=[HEARTBEAT]).fault([PAID, changed("workers", credit=(1, 2))]),
        "doubled?: workers",
    ),
    "a timer's rows hide none of ours": (app([PAYMENT], idle_changes=[BOOT]).fault([BOOT]), "lost: payments"),
    "a table that nobody polls": (app([PAID]).fault([PAID, JOB_DONE]), "doubled?: jobs"),
    "our own job does not end": (app([PAID, JOB_DONE], polled=["jobs"]).fault([PAID]), "lost: jobs"),
    "a heartbeat": (app([PAID], idle_changes=[HEARTBEAT]).fault([PAID, HEARTBEAT]), "pass"),
    "the heartbeat of a new process": (
        app([PAID], idle_changes=[HEARTBEAT]).fault([PAID, new("workers", a=1)]),
        "pass",
    ),
    "the first of heartbeats that only set a time": (
        app([PAID], idle_stamped=["workers"]).fault([PAID, new("workers", a=1)]),
        "pass",
    ),
    "a heartbeat hides no row of the request": (
        app([PAID, new("workers", a=1)], idle_changes=[HEARTBEAT]).fault([PAID]),
        "lost: workers",
    ),
    "a heartbeat excuses no deletion": (
        app([PAID], idle_changes=[HEARTBEAT]).fault([PAID, gone("workers", a=1)]),
        "doubled: workers",
    ),
    "what a restart writes": (SHOP.restarted("api", [BOOT]).fault([PAYMENT, PAID, BOOT], fault=CRASH), "pass"),
    "more than a restart writes": (
        SHOP.restarted("api", [BOOT]).fault([PAYMENT, PAYMENT, PAID, BOOT], fault=CRASH),
        "doubled: payments",
    ),
    "the restart of another service": (
        SHOP.restarted("worker", [BOOT]).fault([PAYMENT, PAID, BOOT], fault=CRASH),
        "doubled: payments",
    ),
    "a crash wipes earlier rows": (
        SHOP.fault([PAYMENT, PAID, gone("payments", owner=EARLIER_ID)], fault=CRASH),
        "harms others: payments",
    ),
    "earlier rows go without a crash": (
        SHOP.fault([PAYMENT, PAID, gone("payments", owner=EARLIER_ID)]),
        "harms others: payments",
    ),
    "earlier rows go all the time": (
        app([PAYMENT], idle_changes=[gone("payments", owner=EARLIER_ID)]).fault(
            [PAYMENT, gone("payments", owner=EARLIER_ID)], fault=CRASH
        ),
        "pass",
    ),
}

# Redis, stubs and mail.

BASKET = key("basket:{id}", None, "book")
CACHED = key("user:{id}", None, "Ann", expires=True)
SESSION = key("user:{id}", None, "Ann", expires=True, is_fleeting=False)
SHOW = KnownRequest(name="GET /me", is_safe=True, messages=[message(reads=["user:*", "users"], writes=["user:*"])])
LOCK = key("lock:{id}", None, 1)


def hits(count, name="hits:{id}", *, expires=False):
    return key(name, None, count, expires=expires)


def with_jobs(label):
    messages = [message(dest="cache", label=label, writes=["jobs", "total"])]
    return app([hits(1, "total")], request={"messages": messages}, polled=["jobs"])


def with_key(user, **warm_up):
    return app([hits(1, "total")], request={"messages": [message(user, writes=["total"])]}, **warm_up)


RATE_LIMIT = app([hits(1, expires=True)]).twice([hits(2, expires=True)])
CHARGE = app([call(amount=5, idempotency_key=1)])
WELCOME = mail(text="Welcome")
MAILER = app([PAID, WELCOME]).twice([PAID, WELCOME], OK, CONFLICT)

OUTSIDE = {
    "a key with our ID": (app([BASKET]).fault([BASKET]), "pass"),
    "a lost key": (app([BASKET]).fault([]), "lost: basket:{id}"),
    "a key that counts twice": (app([hits(1)]).fault([hits(2)]), "doubled: hits:{id}"),
    "it counts twice after two retries": (
        app([hits(1)], request=IDEMPOTENT).fault([hits(2)], ERROR, ERROR, OK),
        "doubled: hits:{id}",
    ),
    "Redis counts an attempt that the database rolls back": (
        app([PAID, hits(1)]).fault([hits(1)], ERROR),
        "half done: orders",
    ),
    "a shared key of the API": (with_key("api").fault([hits(2, "total")]), "doubled: total"),
    "a shared key of a worker": (with_key("worker").fault([hits(2, "total")]), "doubled: total"),
    "a key in the script of a queue": (with_jobs("script a1(3) jobs").fault([hits(2, "total")]), "pass"),
    "a key beside a queue": (with_jobs("EXEC (INCR total, LPUSH jobs)").fault([hits(2, "total")]), "doubled: total"),
    "a shared key that is polled": (with_key("api", polled=["total"]).fault([hits(2, "total")]), "pass"),
    "a key that expires is missing": (app([PAID, CACHED]).fault([PAID]), "pass"),
    "a key that expires is left": (app([PAID]).fault([PAID, CACHED]), "pass"),
    "a key that lasts for days is missing": (app([PAID, SESSION]).fault([PAID]), "lost: user:{id}"),
    "a read fills it again": (app([PAID, SESSION], others=[SHOW], tables=["users"]).fault([PAID]), "pass"),
    "a key lacks its expiry": (RATE_LIMIT.fault([hits(1)]), "lost: hits:{id}"),
    "a rate limit counts a retry": (RATE_LIMIT.fault([hits(2, expires=True)]), "pass"),
    "a rate limit wins a race": (RATE_LIMIT.race([hits(2, expires=True)]), "pass"),
    "a rate limit loses a race": (RATE_LIMIT.race([hits(1, expires=True)]), "race: hits:{id}"),
    "a lock refuses the retry": (SHOP.fault([LOCK], ERROR, CONFLICT), "half done: lock:{id}, orders, payments"),
    "a lock refuses all retries": (
        SHOP.fault([LOCK], ERROR, *[CONFLICT] * 4),
        "half done: lock:{id}, orders, payments",
    ),
    "a lock is left after the work": (SHOP.fault([PAYMENT, PAID, LOCK], ERROR, CONFLICT), "doubled: lock:{id}"),
    "a second call": (app([call(amount=5)]).fault([call(amount=5)] * 2), "doubled: bank"),
    "a call with another body": (app([call(amount=5)]).fault([call(amount=0)]), "lost: bank"),
    "a call that no reference run makes": (app([PAID]).fault([PAID, call(amount=5)]), "doubled: bank"),
    "the same idempotency key": (CHARGE.fault([call(amount=5, idempotency_key=7)] * 2), "remark"),
    "a new idempotency key": (CHARGE.fault([call(amount=5, idempotency_key=n) for n in (7, 8)]), "doubled: bank"),
    "the same key with another body": (
        CHARGE.fault([call(amount=amount, idempotency_key=7) for amount in (5, 6)]),
        "doubled: bank",
    ),
    "a second mail after a fault": (MAILER.fault([PAID, WELCOME, WELCOME]), "remark"),
    "a second mail after a hang": (
        MAILER.fault([PAID, WELCOME, WELCOME], fault=HOLD),
        "remark",
    ),
    "a second mail in a race": (MAILER.race([PAID, WELCOME, WELCOME], OK, CONFLICT), "race: smtp"),
    "another mail": (MAILER.fault([PAID, WELCOME, mail(text="Sorry")]), "doubled: smtp"),
    "a lost mail": (MAILER.fault([PAID]), "lost: smtp"),
    "a second mail excuses no second row": (MAILER.fault([PAID, PAID, WELCOME, WELCOME]), "doubled: orders"),
}

# Excuses.

RECEIPT = [effect("receipt"), new("receipts", owner=OWN_ID)]
FAILED = new("payments", amount=5, state="failed", owner=OWN_ID)
NOTE = new("errors", text="timeout")


def receipts(*, may_repeat):
    return app([PAYMENT, *RECEIPT], effects={"receipt": KnownEffect(may_repeat=may_repeat, tables=["receipts"])})


def job(**columns):
    return new("jobs", **{"state": "done", "tries": 1, "price": 5} | columns)


QUEUE = app([job(), PAYMENT], **JOBS)

EXCUSES = {
    "an allowed duplicate": (receipts(may_repeat=True).fault([PAYMENT, *RECEIPT * 3]), "pass"),
    "a forbidden duplicate": (receipts(may_repeat=False).fault([PAYMENT, *RECEIPT * 2]), "doubled: receipt, receipts"),
    "it excuses no other table": (receipts(may_repeat=True).fault([PAYMENT, *RECEIPT] * 2), "doubled: payments"),
    "it excuses no further row": (
        receipts(may_repeat=True).fault([PAYMENT, *RECEIPT * 2, RECEIPT[1]]),
        "doubled: receipts",
    ),
    "it excuses no loss": (receipts(may_repeat=True).fault([PAYMENT]), "lost: receipt, receipts"),
    "a job counts its retry": (QUEUE.fault([job(tries=2, error="reset"), PAYMENT]), "doubled: jobs"),
    "a job counts its first retry": (app([job(tries=0)], **JOBS).fault([job(tries=1)]), "doubled?: jobs"),
    "a job begins to count": (app([job(tries=None)], **JOBS).fault([job(tries=1)]), "doubled?: jobs"),
    "a job has a 0 where none is usual": (app([job(tries=None)], **JOBS).fault([job(tries=0)]), "lost?: jobs"),
    "a job counts less": (QUEUE.fault([job(tries=0), PAYMENT]), "lost: jobs"),
    "a job has failed": (QUEUE.fault([job(tries=2, state="dead"), PAYMENT]), "lost: jobs"),
    "a retry doubles an amount": (QUEUE.fault([job(tries=2, price=10), PAYMENT]), "doubled: jobs"),
    "a retry doubles a row": (QUEUE.fault([job(tries=2), PAYMENT, PAYMENT]), "doubled: jobs, payments"),
    "a note without a count": (QUEUE.fault([job(error="reset"), PAYMENT]), "lost?: jobs"),
    "a shared total in a queue's table": (
        app([changed("jobs", n=(1, 2))], **JOBS).fault([changed("jobs", n=(1, 3))]),
        "doubled: jobs",
    ),
    "two unfinished jobs are late": (
        QUEUE.fault([job(state="new"), job(state="new"), PAYMENT], pending="2 in jobs"),
        "lost?: jobs",
    ),
    "a refund beside the goods": (SHOP.fault([PAYMENT, PAID, REFUND], ERROR, OK), "doubled: refunds"),
    "a count in a table that nobody polls": (app([job()]).fault([job(tries=2)]), "doubled: jobs"),
    "an error is logged": (SHOP.fault([NOTE], ERROR), "half done: errors, orders, payments"),
    "the log excuses no loss": (SHOP.fault([NOTE, PAID]), "lost: errors, payments"),
    "a row locks the retry out": (SHOP.fault([NOTE], ERROR, CONFLICT), "half done: errors, orders, payments"),
    "an attempt is left as it was": (SHOP.fault([FAILED, PAYMENT, PAID], ERROR, OK), "doubled: payments"),
    "an attempt is marked as usual": (
        SHOP.fault([PAYMENT, PAYMENT, PAID], ERROR, OK),
        "doubled: payments",
    ),
    "a usual row is no record of a failure": (
        SHOP.fault([PAYMENT], ERROR, ERROR),
        "half done: orders",
    ),
}

WRONG = SHOP.fault([PAYMENT, PAYMENT, changed("orders", state=("open", "odd"))])
TAGS = app([changed("posts", n=(0, 1), doc=({}, {"a": [{"b": ["x"]}]}), tags=([], ["x"]))])
WRONG_TAGS = TAGS.fault([changed("posts", n=(0, 1), doc=({}, {"a": [{"b": ["x"]}]}), tags=([], ["y", "z"]))])
WRONG_PATH = TAGS.fault([changed("posts", n=(0, 1), doc=({}, {"a": [{"b": ["y"]}]}), tags=([], ["x"]))])

IGNORED = {
    "a table": (WRONG.ignoring("payments"), "lost: orders"),
    "a column": (WRONG.ignoring("orders.state"), "doubled: payments"),
    "patterns": (WRONG.ignoring("pay*", "*.state"), "pass"),
    "a column hides no row": (WRONG.ignoring("payments.*", "orders"), "doubled: payments"),
    "a prefix is no pattern": (WRONG.ignoring("pay", "orders.st"), "lost: orders, payments"),
    "a column with an array": (WRONG_TAGS.ignoring("posts.tags"), "pass"),
    "a path as a report shows it": (WRONG_PATH.ignoring("posts.doc.a[].b[]"), "pass"),
    "another column": (WRONG_PATH.ignoring("posts.tags"), "lost: posts"),
    "a wiped table": (SHOP.ignoring("payments").fault([PAID, gone("payments", a=EARLIER_ID)], fault=CRASH), "pass"),
}

# Declared effects, recovery and the scenario.

HANG = HOLD | {"when": {"from": "bank", "to": "api", "message": "answer to POST /charges"}}


def outage(*, is_proven):
    return Outage(what="It answers 500.", did_restart_help=True, is_proven=is_proven)


def in_doubt(*, is_proven):
    return InDoubt(servers=["db"], waited_s=30, is_proven=is_proven)


OTHER_SYMPTOMS = {
    "a branch in doubt hides half of the work": (SHOP.fault([PAID], in_doubt=in_doubt(is_proven=True)), "in doubt: db"),
    "a branch after a short wait": (SHOP.fault([], ERROR, in_doubt=in_doubt(is_proven=False)), "in doubt?: db"),
    "all effects": (with_effects(1, 1), "pass"),
    "an effect that may repeat": (with_effects(2, 1), "pass"),
    "an effect that may not": (with_effects(1, 2), "doubled: charge"),
    "a missing effect": (with_effects(1, 0), "lost: charge"),
    "no effect after a success": (with_effects(0, 0), "lost: charge, order"),
    "an effect that only a fault causes": (operation(effects(1, 0)).fault(effects(1, 1)), "doubled: charge"),
    "no effect after an error": (with_effects(0, 0, ERROR), "pass"),
    "one effect after an error": (with_effects(1, 0, ERROR), "half done: charge"),
    "the client has repeated it": (with_effects(2, 2, ERROR, OK), "pass"),
    "the client may repeat it": (with_effects(2, 2, ERROR, OK, request=IDEMPOTENT), "doubled: charge"),
    "an earlier request loses an effect": (
        operation(effects(1, 1)).fault([*effects(1, 1), gone("charge", "effect", id=EARLIER_ID)]),
        "harms others: charge",
    ),
    "so does one whose work may be late": (
        operation(effects(1, 1)).fault([*effects(1, 1), gone("charge", "effect", id=LATE_ID)]),
        "harms others: charge",
    ),
    "a doubled effect in a list": (
        app([effect("order"), key("orders", [], [OWN_ID])], effects={"order": KnownEffect(tables=["orders"])}).fault(
            [effect("order"), effect("order"), key("orders", [], [OWN_ID] * 2)]
        ),
        "doubled: order, orders",
    ),
    "a stub is given up": (SHOP.fault([], ERROR, fault=HANG), "pass"),
    "a stub is awaited for ever": (SHOP.fault([], ERROR, fault=HANG, hung_s=30), "hangs: bank"),
    "no recovery": (SHOP.fault([PAID], outage=outage(is_proven=True)), "stuck"),
    "perhaps no recovery": (SHOP.fault([PAYMENT, PAID], outage=outage(is_proven=False)), "stuck?"),
    "a doubt hides no proof": (SHOP.fault([PAID], outage=outage(is_proven=False)), "lost: payments"),
    "stuck before the fault": (
        SHOP.fault([], not_injected_reason="it got 500", outage=outage(is_proven=True)),
        "stuck?",
    ),
    "only the scenario fails": (SHOP.fault([PAYMENT, PAID], failure_output=[]), "scenario fails"),
    "rows tell more than the scenario": (SHOP.fault([PAID], failure_output=["failed"]), "lost: payments"),
}

CASES = VALUES | COUNTS | RELATIONS | FAULTS | RACES | OTHERS | OUTSIDE | EXCUSES | OTHER_SYMPTOMS


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(("run", "verdict"), (CASES | IGNORED).values(), ids=CASES | IGNORED)
def test_verdict(run, verdict):
    assert run.verdict() == verdict


@pytest.mark.thorough
def test_other_names_of_tables_and_columns_change_no_verdict():
    names = ["id{}", "created_at{}", "retry_count{}", "position{}", "audit_log{}", "x{}"]
    for case, (run, verdict) in CASES.items():
        assert renamed(run, names).verdict().partition(":")[0] == verdict.partition(":")[0], case


def renamed(run, names):
    """Return a run in which each table of a database, and each of its columns, has one of these names."""
    run = deepcopy(run)
    lists = [each.changes for each in (*run.reference_runs, *run.trials)] + [
        each.first_changes for each in run.reference_runs
    ]
    changes = [change for each in (*lists, *run.restarts.values(), run.warm_up.idle_changes) for change in each]
    rows = {id(change): change for change in changes if change.store == "table"}.values()
    old = sorted({name for row in rows for name in (row.table, *row.cells)}, reverse=True)
    new_names = {name: names[number % len(names)].format(number) for number, name in enumerate(old)}
    for row in rows:
        row.newest_of = {new_names[path]: tables for path, tables in row.newest_of.items()}
        row.table, row.cells = new_names[row.table], {new_names[path]: pair for path, pair in row.cells.items()}
    mentions = [run.warm_up.polled, run.warm_up.tables, *(each.tables for each in run.warm_up.effects.values())]
    mentions += [run.warm_up.idle_stamped]
    messages = [each for request in run.warm_up.requests for each in request.messages]
    mentions += [names for each in messages for names in (each.reads, each.writes)]
    for tables in mentions:
        tables[:] = [new_names.get(table, table) for table in tables]
    return run


# What a reader is told.

TITLES = {
    "twice the difference": "with status 200: stock.count fell by 4. Without a fault, it falls by 2.",
    "another state": 'orders.state is "paying". Without a fault, it is "paid".',
    "no value where reference runs differ": "tokens.value is NULL.",
    "success with more": "payments gained 2 rows. Without a fault, it gains 1 row.",
    "a row that is not deleted": "carts lost no row. Without a fault, it loses 1 row.",
    "a retry does it three times": "retried after an error: payments gained 3 rows. Sent twice without a fault",
    "twice, not as idempotent as promised": (
        "sent twice concurrently: payments gained 2 rows. Sent once, it gains 1 row."
    ),
    "together, the refund is missing": "sent together with POST /cancel: refunds gained no row. Run serially",
    "a code passes a 401 twice": "both succeeded. Run serially, one is rejected (401).",
    "a key lacks its expiry": "hits:{id}.expires is false. Without a fault, it is true.",
    "a second call": "bank got 2 calls. Without a fault, it gets 1 call.",
    "a forbidden duplicate": '"receipt" happened twice. Without a fault, it happens once.',
    "an effect that may not": '"charge" happened twice.',
    "a missing effect": '"charge" did not happen. Without a fault, it happens once.',
    "no effect after a success": "Acknowledged work is lost (charge, order).",
    "a stub is awaited for ever": "api still waited for bank after 30 s.",
    "an expiry a day later": "members.until is 31 days ahead. Without a fault, it is 30 days ahead.",
    "one number twice": "both got the same value. invoices.number is 7, 7. Run serially, it is 10, 20.",
    "a valid request is refused": "the responses were 401 and 200. Run serially, they are 200 and 200.",
    "no recovery": "the application was stuck until restarted.",
}


@pytest.mark.rows(quick=12)
@pytest.mark.parametrize("case", TITLES)
def test_title_says_what_differs(case):
    assert TITLES[case] in CASES[case][0].judgement().symptom.title


@pytest.mark.parametrize(
    ("output", "headline"),
    [
        (["def test():", "E   assert 3 == 4", "E    + where 3", "AssertionError"], "assert 3 == 4"),
        (["Traceback", "  assert left == 4", "AssertionError: 3 are left", "bye"], "AssertionError: 3 are left"),
        (["one", "two"], "two"),
    ],
)
def test_headline_of_a_failed_scenario_is_its_assertion(output, headline):
    symptom = SHOP.fault([PAYMENT, PAID], failure_output=output).judgement().symptom
    assert symptom.title == f"The scenario fails: {headline}"


def test_differences_show_the_values_that_tell_something():
    def rows(n):
        return [new("payments", id=n, amount=5, note="#1a2b3c4d", at=NOW_S)]

    (difference,) = app(rows).fault(rows(7) + rows(8)).judgement().symptom.differences
    assert (difference.name, difference.actual, difference.expected) == (
        "payments, new rows",
        "2 (1 only here: amount 5, at now)",
        "1",
    )


# Waiting.

ASYNC_QUEUE = app([job(), PAYMENT], request={"is_async": True}, polled=["jobs"])


@pytest.mark.parametrize(
    ("run", "tables"),
    [
        pytest.param(app([PAID], polled=["jobs"]).fault([PAID, job()]), ["jobs"], id="a job is left in its queue"),
        pytest.param(app([PAID], polled=["jobs"]).fault([PAID, NOTE]), [], id="nobody polls the table"),
        pytest.param(ASYNC_QUEUE.fault([job(state="waiting")]), ["jobs"], id="a job has not ended"),
        pytest.param(ASYNC_QUEUE.fault([job()]), [], id="a job has ended without its work"),
        pytest.param(ASYNC_QUEUE.fault([PAYMENT]), [], id="there is no job"),
    ],
)
def test_runner_waits_for_a_job_that_a_program_may_still_pick_up(run, tables):
    assert run.unfinished_jobs() == tables


def test_later_reference_runs_can_show_that_a_value_varies():
    reference, [(trial, [symptom], *_)] = judge_trials(app([new("t", day=1)]).fault([new("t", day=2)]).recording(), ())
    reference.runs += app([new("t", day=2)]).reference_runs
    assert symptom
    assert not judge_trial(trial, reference).symptom


def test_damage_that_outlasts_a_restart_does_not_become_normal():
    shop, wrong = app([new("orders", points=10)]), [new("orders", points=0)]
    series = [ReferenceRun(requests=[PAY], answers=[OK], changes=wrong, begins_series=n == 0) for n in range(3)]
    shop = replace(shop, reference_runs=(*shop.reference_runs, *series))
    assert shop.fault(wrong, reference_run_count=3).verdict() == "lost: orders"
    assert shop.fault([], ERROR, reference_run_count=3, later_run=series[1]).verdict() == "stays wrong: orders"
    assert shop.fault(wrong, reference_run_count=6).verdict() == "pass", "a later trial is not to blame"


def test_missing_work_of_a_worker_names_the_deadline():
    assert "expect.deadline" in QUEUE.fault([job()]).judgement().symptom.advice[0]


# Damaged records.

DAMAGED = {
    "a reference run without an answer": replace(
        SHOP, reference_runs=(ReferenceRun(requests=[PAY], answers=[]),)
    ).fault([]),
    "a reference run of two with one answer": SHOP.twice([], OK).race([]),
    "a race with three answers": REPEATABLE.race([], OK, OK, OK),
}


@pytest.mark.parametrize("run", DAMAGED.values(), ids=DAMAGED)
def test_record_that_contradicts_itself_is_refused(run):
    with pytest.raises(MalformedEventError):
        run.verdict()


@pytest.mark.parametrize(
    ("fault", "problem"),
    [
        (RESET | {"when": 3}, "when: "),
        (RESET | {"against": "itself"}, "against: "),
        (RESET | {"kind": "race"}, "against: "),
        (RESET | {"kind": ["reset"]}, "`kind` is one of"),
        (None, "`kind` is one of"),
    ],
)
def test_record_of_a_trial_that_no_file_could_have_is_refused(fault, problem):
    trial = {"name": "a", "fault": fault and fault | {"request": PAY}}
    with pytest.raises(MalformedEventError, match=f"trial_ended.*{problem}"):
        replace(SHOP, other_events=[("trial_ended", {"trial": trial})]).verdict()


ODD = {
    "a hang without a trigger": SHOP.fault([], fault=CRASH, hung_s=1),
    "a race without its reference runs": SHOP.race([PAYMENT] * 9),
    "a request without reference runs": SHOP.fault([NOTE], request="POST /other"),
    "braces in names": app([new("{0}", **{"{a": "}"})]).fault([new("{0}", **{"{a": "{"})]),
}


@pytest.mark.parametrize("run", ODD.values(), ids=ODD)
def test_odd_record_neither_raises_nor_passes(run):
    assert run.judgement().symptom


def test_a_bug_that_shows_by_chance_in_a_reference_run_of_two_requests_blinds_no_other_trial():
    noisy = app([mail(to="a")]).twice(lambda number: [mail(to="a")] * (3 if number == 0 else 2))
    assert noisy.fault([mail(to="a")] * 2, fault=FAILOVER).verdict() == "doubled: smtp"
    assert noisy.fault([mail(to="a")] * 3, ERROR, OK, fault=FAILOVER).verdict() == "doubled: smtp"


def test_a_random_key_without_a_digit_is_compared_like_those_of_the_reference_runs():
    run = app(lambda number: [new("objects", acl={f"k{number}Zx9Q": {"read": True}})])
    assert run.fault([new("objects", acl={"kPZxwQ": {"read": True}})]).verdict() == "pass"
    assert run.fault([new("objects", acl={"kPZxwQ": {"read": False}})]).verdict() == "lost: objects"


@pytest.mark.parametrize(("charged", "verdict"), [((8, 9), "pass"), ((9, 9), "race: charge")])
def test_one_of_two_users_must_not_get_the_effects_of_both(charged, verdict):
    def charges(*users):
        ids = [f"u{user:a<15}" for user in users]
        return [new_effect(Flattener(ids, ids, NOW_S), "charge", each) for each in ids]

    run = operation(charges).twice(lambda number: charges(10 + number, 20 + number), race="two-users")
    assert run.race(charges(*charged), race="two-users").verdict() == verdict
