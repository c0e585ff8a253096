"""Which messages the default plan holds until something happens."""

from chaosctl.applications.records.warm_up import KnownLock
from tests.applications.plan.warm_ups import ORDER, SELL, ask, charge, places, plan_of, request, transaction


def call(label):
    return ask(label, dest="wallet", commits=True)


TCC = ORDER + call("POST /try") + call("POST /confirm")


def test_each_kind_of_call_is_held_once_and_early():
    plan = plan_of(request(TCC, is_async=True), request(TCC, name="other"))
    assert places(plan, "hold until compensation") == places(plan[:6], "hold until compensation") == ["POST /try"]
    assert places(plan, "hold until timeout") == ["POST /confirm"]


def test_transaction_between_two_calls_to_a_broker_is_held_before_its_first_write_and_at_its_commit():
    half, held = call("POST /half"), ["UPDATE stock", "COMMIT"]
    assert places(plan_of(request(half, ORDER, call("POST /end"))), "hold until timer") == held
    assert places(plan_of(request(half, ORDER), links=[("wallet", "api")]), "hold until timer") == held
    assert places(plan_of(request(half, ORDER)), "hold until timer") == []
    assert places(plan_of(request(charge(), ORDER, charge("POST /capture"))), "hold until timer") == []


def test_a_gateway_gets_one_hold_for_all_that_it_passes_on_and_a_stub_none():
    plan = plan_of(*(request(call(f"POST /{name}"), name=name) for name in "abc"), request(ORDER, charge()))
    assert places(plan, "hold until timeout") == ["POST /a"]


def test_write_under_a_lock_is_held_until_it_expires_and_still_gets_its_plain_race():
    plan = plan_of(request(SELL, lock=KnownLock(name="lock:*", guarded=[SELL[2]])))
    assert places(plan, "race (twice), held until lock-expiry") == ["UPDATE stock"]
    assert places(plan, "race (twice), held") == ["UPDATE stock"]


def test_commit_is_held_until_a_poll_only_if_it_inserts_into_a_polled_table():
    parts = (transaction(each, name=f"COMMIT ({each})") for each in ("INSERT log", "INSERT events", "UPDATE events"))
    plan = plan_of(request(*parts, is_async=True), polled=["events"])
    assert places(plan, "race (two-users), held until poll") == ["COMMIT (INSERT events)"]
