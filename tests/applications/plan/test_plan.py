"""Each rule for choosing trials, on the messages that a request was seen to cause."""

import pytest

from chaosctl.applications.experiment.trials import (
    CrashTrial,
    FailoverTrial,
    MessageTrigger,
)
from chaosctl.applications.plan.trials import default_plan
from chaosctl.applications.records.warm_up import KnownService, UsualMessage
from tests.applications.plan.warm_ups import (
    ORDER,
    ROLES,
    SELL,
    ask,
    charge,
    places,
    plan_of,
    request,
    sql,
    transaction,
    warm_up_of,
)

JOB = [UsualMessage(source="queue", dest="worker", label="job", is_delivery=True)]
ACK = [UsualMessage(source="worker", dest="queue", label="ack", commits=True)]
PUBLISH = ask("publish", dest="queue", commits=True)


def background(*parts):
    return request(PUBLISH, JOB, *parts, is_async=True)


# Faults.


def test_transaction_is_reset_at_its_commit_at_that_answer_and_at_its_first_statement():
    assert places(plan_of(request(ORDER)), "reset") == ["answer to COMMIT", "COMMIT", "SELECT stock"]


def test_answer_to_the_main_work_is_lost_first():
    assert places(plan_of(request(sql("UPDATE seen"), ORDER)), "reset")[0] == "answer to COMMIT"


@pytest.mark.parametrize("is_idempotent", [True, False])
def test_client_loses_its_answer_only_if_it_may_send_again(is_idempotent):
    assert ("answer to pay" in places(plan_of(request(ORDER, is_idempotent=is_idempotent)), "reset")) == is_idempotent


def test_delivery_and_an_ack_without_an_answer_are_reset():
    assert {"job", "ack"} <= set(places(plan_of(background(sql("INSERT mails", "worker"), ACK)), "reset"))


GAPS = {
    "two transactions": (request(ORDER, transaction("INSERT log", name="COMMIT log")), "api", ["COMMIT log"]),
    "a commit, a call and a job": (request(ORDER, charge(), PUBLISH), "api", ["POST /charges", "publish"]),
    "the same statement twice": (request(sql("UPDATE sums"), sql("UPDATE sums", nth=2)), "api", ["UPDATE sums #2"]),
    "a loop": (request(*(sql("UPDATE sums", nth=nth) for nth in range(1, 50))), "api", ["UPDATE sums #2"]),
    "an ack before the work": (background(ACK, sql("INSERT mails", "worker")), "worker", ["ack", "INSERT mails"]),
    "an ack after the work": (background(sql("INSERT mails", "worker"), ACK), "worker", ["INSERT mails", "ack"]),
    "one step has no gap, but a crash follows it": (request(ORDER), "api", ["answer to COMMIT"]),
    "so does that of its server": (request(ORDER), "db", ["answer to COMMIT"]),
    "a stub is not crashed": (request(ORDER, charge()), "bank", []),
}


@pytest.mark.thorough
@pytest.mark.parametrize(("known", "service", "labels"), GAPS.values(), ids=GAPS)
def test_crash_falls_into_each_gap_between_lasting_steps(known, service, labels):
    assert places(plan_of(known), f"crash of {service}") == labels


def test_server_that_forgets_is_crashed_after_the_client_was_told_that_all_is_well():
    warm_up = warm_up_of(background(ACK))
    warm_up.services["queue"].why_it_forgets = "It keeps nothing on disk."
    assert places(default_plan(warm_up, warm_up.requests), "crash of queue") == ["job"]


def test_each_stub_gets_one_hang():
    calls = charge("GET /rates", commits=False), charge(), charge(nth=2), charge("turn", is_refusable=False)
    plan = plan_of(request(*calls), request(ORDER, charge("POST /refunds"), name="refund"))
    assert places(plan, "hang") == ["answer to GET /rates"]
    assert sum(trial.fault.held_until == "timeout" for trial in plan) == 1


def failovers(known, program, **fields):
    warm_up = warm_up_of(known)
    warm_up.services[program] = KnownService(role=ROLES[program], **{"replicas": 2} | fields)
    return [trial for trial in default_plan(warm_up, [known]) if isinstance(trial.fault, FailoverTrial)]


def test_active_replica_is_paused_before_each_step_and_never_with_the_locks_of_a_transaction():
    writes = sql("UPDATE jobs", "worker", exchange=-1) + sql("INSERT mails", "worker", exchange=-1)
    plan = failovers(background(sql("SELECT jobs", "worker"), writes, ACK), "worker")
    assert places(plan, "pause of the active worker") == ["UPDATE jobs", "ack"]


@pytest.mark.parametrize(
    ("fields", "failures"),
    [
        ({"replicas": 1}, []),
        ({}, ["pause"]),
        ({"has_standby": True}, ["isolation", "pause"]),
        ({"leases": ["a"]}, ["isolation", "pause"]),
    ],
)
def test_an_active_replica_is_paused_and_a_standby_is_isolated(fields, failures):
    assert sorted(trial.fault.by for trial in failovers(background(ACK), "worker", **fields)) == failures


def test_replicas_of_an_api_fail_over_only_in_their_work_after_the_answer():
    known = background(ACK)
    assert failovers(known, "api") == []
    known.messages += sql("UPDATE jobs")
    assert places(failovers(known, "api"), "pause of the active api") == ["UPDATE jobs"]


def test_recovery_of_a_link_is_tested_once_and_not_per_request():
    plan = plan_of(background(ACK), request(ORDER, PUBLISH, JOB, ACK, name="other", is_async=True))
    assert places(plan, "half-open") == ["job"]
    assert [trial.name for trial in plan if trial.is_long] == [plan[-1].name] == ["outage of queue [pay]"]


def test_service_that_no_request_uses_still_crashes_and_a_polled_database_has_no_outage():
    plan = plan_of(request(sql("INSERT orders")), links=[("worker", "db")], polls=[("worker", "db")])
    assert "crash of worker [pay]" in {trial.name for trial in plan}
    assert not any(trial.is_long for trial in plan)


@pytest.mark.parametrize(
    ("messages", "has_trials"),
    [(sql("SELECT links"), False), (sql("DELETE links"), True), (charge("GET /rates", commits=False), True)],
    ids=["it reads", "it writes", "it calls a stub"],
)
def test_what_a_get_does_decides(messages, has_trials):
    assert bool(plan_of(request(messages, is_safe=True))) == has_trials


def test_script_that_polls_and_acknowledges_is_aimed_at_by_the_id():
    plan = plan_of(background(ask("EVALSHA", "worker", "queue", commits=True, with_id=True)))
    triggers = [trial.fault.when for trial in plan if isinstance(trial.fault, CrashTrial)]
    assert MessageTrigger(source="worker", dest="queue", message="EVALSHA", with_id=True) in triggers


# Races.

HOLDS = {
    "a write after a read": (SELL, ["UPDATE stock"]),
    "an insert after a check": (sql("SELECT users") + sql("INSERT users"), ["INSERT users"]),
    "a call after a check": (
        sql("SELECT orders") + charge() + sql("UPDATE orders"),
        ["POST /charges", "UPDATE orders"],
    ),
    "a lock after a lock": (
        transaction("SELECT a FOR-UPDATE", "SELECT b FOR-UPDATE"),
        ["SELECT b FOR-UPDATE", "COMMIT"],
    ),
    "a write after a write": (transaction("UPDATE a", "UPDATE b"), ["UPDATE b"]),
    "not each insert of a transaction": (transaction("SELECT a", "INSERT b", "INSERT c", "INSERT d"), ["INSERT b"]),
    "an overwrite before other writes": (
        sql("SELECT stock") + sql("INSERT a") + sql("INSERT b") + sql("UPDATE stock"),
        ["INSERT a", "UPDATE stock", "INSERT b"],
    ),
    "a single write": (sql("UPDATE stock"), ["UPDATE stock"]),
    "no write": (sql("SELECT stock"), []),
}


@pytest.mark.parametrize(("messages", "labels"), HOLDS.values(), ids=HOLDS)
def test_race_holds_what_may_rely_on_an_earlier_read_or_lock(messages, labels):
    plan = plan_of(request(messages))
    assert places(plan, "race (twice), held") == labels
    assert places(plan, "race (two-users), held") == labels[:2]


def test_race_on_a_shared_connection_falls_back_to_the_answer_of_the_read():
    race = next(trial for trial in plan_of(request(SELL)) if trial.fault.race)
    assert places([race.fallback], "race (twice), held") == ["answer to SELECT stock"]
    assert race.fallback.covers == race.covers != ""


def neighbours(first, second, why_not="", **fields):
    return plan_of(request(first, neighbours={"cancel": why_not}), request(second, name="cancel", **fields))


def test_neighbours_are_raced_with_each_of_them_held():
    plan = neighbours(SELL, sql("SELECT stock") + sql("DELETE stock"))
    assert places(plan, "race with cancel, held") == ["UPDATE stock"]
    assert places(plan, "race with pay, held") == ["DELETE stock"]
    pairs = [each.fault.requests for each in plan if each.fault.race == "together"]
    assert pairs == [["pay", "cancel"], ["cancel", "pay"]]


def test_of_several_like_buyers_the_last_that_succeeds_is_raced_with_the_first_that_is_refused():
    plan = plan_of(
        request(SELL, name="buy", neighbours={"buy #2": "", "buy #3": ""}),
        request(SELL, name="buy #2", neighbours={"buy #3": ""}),
        request(sql("SELECT stock"), name="buy #3"),
    )
    assert ["buy #2", "buy #3"] in [trial.fault.requests for trial in plan]


def test_neighbours_that_cannot_overlap_are_not_raced():
    assert not any(trial.fault.race == "together" for trial in neighbours(SELL, SELL, "it needs the answer"))


def test_read_that_fills_a_cache_is_held_before_that():
    fill = sql("SELECT stock") + ask("SET cache", dest="queue", commits=True, writes=["cache"])
    assert places(neighbours(SELL, fill, is_safe=True), "race with pay, held") == ["SET cache"]


def test_request_that_is_usually_refused_is_held_at_what_it_writes_if_it_comes_first():
    plan = neighbours(SELL, sql("SELECT stock"), messages_if_first=sql("SELECT stock") + sql("DELETE stock"))
    assert places(plan, "race with pay, held") == ["DELETE stock"]


def test_creation_against_its_first_use_gets_one_trial_at_the_end():
    plan = neighbours(sql("INSERT stock"), SELL)
    assert [trial for trial in plan if trial.fault.race == "together"] == plan[-1:]


# The whole plan.


def test_same_request_in_a_later_step_gets_no_trials_unless_it_does_something_else():
    def tested(later):
        return {trial.fault.request for trial in plan_of(request(SELL), later)}

    again = request(SELL)
    again.name = "pay #2"
    assert tested(again) == {"pay"}
    again.messages += charge()
    assert tested(again) == {"pay", "pay #2"}


def test_refused_request_gets_faults_only_from_where_it_differs_from_a_success():
    start = sql("INSERT orders")
    done, refused = request(start, charge(), status="201"), request(start, sql("UPDATE orders"), status="409")
    refused.name, refused.messages[0] = "pay #2", done.messages[0]
    plan = [trial for trial in plan_of(done, refused) if trial.fault.request == "pay #2"]
    assert places(plan, "reset") == ["answer to UPDATE orders", "UPDATE orders"]


@pytest.mark.parametrize(("label", "is_shared"), [("UPDATE stock", False), ("SELECT stock", True)])
def test_table_on_another_server_is_shared_only_if_it_may_be_a_replica(label, is_shared):
    assert request(SELL).shares_data_with(request(sql(label, dest="other"))) == is_shared


def test_search_that_is_cut_short_has_tried_each_request_and_each_kind():
    first = plan_of(request(ORDER, charge()), request(SELL, name="other"))[:8]
    assert {trial.fault.request for trial in first} == {"pay", "other"}
    assert {trial.fault.kind for trial in first} == {"reset", "race", "hold", "crash"}


def test_long_transaction_needs_no_more_trials_than_a_short_one():
    def size(tables):
        return len(
            plan_of(request(transaction(*(f"{verb} t{n}" for n in range(tables) for verb in ("SELECT", "UPDATE")))))
        )

    assert size(100) == size(5) < 20


def test_pass_needs_a_trial_of_each_commit_and_of_each_race_with_itself():
    assert {trial.covers for trial in plan_of(request(ORDER))} == {
        "",
        "pay, api -> db: COMMIT",
        "pay, twice",
        "pay, two-users",
    }


def test_no_request_gives_no_plan():
    assert default_plan(warm_up_of(request(ORDER)), []) == []
