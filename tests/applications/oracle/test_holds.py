"""The verdict on a trial whose message was held until a lock had expired, or in vain."""

import pytest

from chaosctl.analysis.findings.result import Verdict
from chaosctl.applications.oracle.run_check import Changes
from chaosctl.applications.oracle.verdict.causes import suspect_of
from chaosctl.applications.records.trials import Answer
from chaosctl.applications.records.warm_up import KnownLock
from tests.applications.oracle.recordings import ERROR, OK, app, changed, key, new

EXPIRED = {"expired_lock": "lock:*", "held_s": 3.1}


def deposits(count, token):
    return [changed("accounts", count=(0, count), token=(0, token)), key("fence", None, token)]


def bank(*tokens):
    lock = KnownLock(name="lock:*", lasts_s=2, tokens=list(tokens))
    return app(deposits(1, 1), request={"lock": lock}).twice(deposits(2, 2))


BANK = bank(("fence", "value"))
STALE = Answer(status="412")

RACES = {
    "a lost update": (BANK.race(deposits(1, 2), **EXPIRED), "race: accounts"),
    "the stale request is refused": (BANK.race(deposits(1, 2), STALE, OK, **EXPIRED), "remark"),
    "it gets an error": (BANK.race(deposits(1, 2), ERROR, OK, **EXPIRED), "remark"),
    "it takes the lock again": (BANK.race(deposits(2, 3), **EXPIRED), "remark"),
    "the new holder is refused": (BANK.race(deposits(1, 2), OK, STALE, **EXPIRED), "refused: answers"),
    "only the release fails": (BANK.race(deposits(1, 2), ERROR, OK, has_stale_write=True, **EXPIRED), "race: accounts"),
    "a counter that is no token": (bank().race(deposits(2, 3), **EXPIRED), "race: accounts, fence"),
    "a count that only looks like a token": (BANK.race(deposits(2, 1), **EXPIRED), "race: accounts, fence"),
    "a retry draws another token": (BANK.fault(deposits(1, 2), ERROR, OK), "remark"),
    "a doubled count beside the token": (BANK.fault(deposits(2, 1)), "doubled: accounts"),
}


@pytest.mark.parametrize(("run", "verdict"), RACES.values(), ids=RACES)
def test_a_stale_holder_may_fail_but_must_not_write(run, verdict):
    assert run.verdict() == verdict


def test_an_expired_lock_is_a_finding_of_its_own_with_the_stall():
    trial, (symptom,), *_ = BANK.race(deposits(1, 2), **EXPIRED).judgement()
    assert str(suspect_of(trial, symptom, BANK.warm_up).key) == "POST /pay, expired lock: accounts.count"
    assert "stall of 3 s" in symptom.title


@pytest.mark.parametrize("has_moved", [False, True])
def test_work_is_pending_only_while_a_cursor_is_behind(has_moved):
    cursor = changed("cursors", position=(3, 4))
    cursor.newest_of = {"position": ["events"]}
    event = new("events", kind="a")
    feed = app([event, cursor, new("mails", kind="a")], request={"is_async": True}, polled=["cursors", "events"])
    assert feed.fault([event] + [cursor] * has_moved).unfinished_jobs() == ([] if has_moved else ["events"])


def test_a_trial_that_has_not_outlasted_its_timer_proves_nothing():
    result = Changes().judge(BANK.race(deposits(2, 2), not_outlasted="lock:* lasts 60 s").recording())
    assert result.result is Verdict.UNKNOWN
    assert "lock:* lasts 60 s" in result.why
