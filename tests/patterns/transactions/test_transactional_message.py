"""The broker of a transactional message syncs a commit before it announces it, and delivers the message once.

The producer commits with `end`. If that does not come, the broker checks back. It sends `deliver` until
the consumer answers `consumed`, and parks the message as a dead letter after too many refusals.
"""

from itertools import pairwise

import pytest

from chaosctl.support.units import NS_PER_MS
from tests.patterns.runs import crash_at, final_balances, sent_messages, transfer, with_faults, with_script

BARE = """
duration = "1s"
seed = 1
system = { pattern = "transactional-message" }
"""

RETRY_MS = 100  # The default time between the first two deliveries.
SLOW_SYNC_MS = 200
SLOW_DISK_FOR_THE_COMMIT = {
    "kind": "disk",
    "mode": "slow",
    "sync": f"{SLOW_SYNC_MS}ms",
    "target": "n1",
    "when": {"message": "end"},
    "duration": "300ms",
}


@pytest.fixture
def slow_commit(simulate):
    """A run in which the disk takes longer for the commit than the broker waits before it checks back."""
    overrides = ['system.options.check_back_after="50ms"', with_faults(SLOW_DISK_FOR_THE_COMMIT)]
    return simulate("transactional-message/explore", overrides=overrides)


def send_times(run, kind):
    """Return the times at which messages of a type were sent, in nanoseconds."""
    return [row.time for row in sent_messages(run) if row.type == kind]


def test_slow_commit_causes_no_second_delivery(slow_commit):
    assert slow_commit.verdict == "pass", slow_commit.why
    assert len(send_times(slow_commit, "deliver")) == len(slow_commit.events("message_stored")) == 2
    assert not slow_commit.events("absorbed")
    assert len(slow_commit.events("message_done")) == 2


def test_no_consumer_sees_a_message_before_its_commit_is_on_disk(slow_commit):
    wait_ns = send_times(slow_commit, "deliver")[0] - send_times(slow_commit, "end")[0]
    assert wait_ns > SLOW_SYNC_MS * NS_PER_MS


def test_dead_letter_takes_effect_only_if_an_operator_redelivers_it(simulate):
    assert simulate("transactional-message/dead-letter").verdict == "pass"
    without_operator = simulate("transactional-message/dead-letter", overrides=[with_faults()])
    assert (without_operator.verdict, without_operator.metric("dead-letters")) == ("fail", 1)


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize("pattern", ["transactional-message", "outbox"])
@pytest.mark.parametrize(("limit", "outcome"), [(149, "fail"), (150, "ok")])
def test_limit_holds_for_a_transfer_within_one_node(simulate, pattern, limit, outcome):
    step = {"at": "100ms", "node": "n2", "f": "transfer", "value": {"from": "a0", "to": "a6", "amount": 50}}
    run = simulate(
        BARE, overrides=[f"system.pattern={pattern}", f"system.options.max_balance={limit}", with_script(step)]
    )
    assert not run.violated, run.why
    assert run.outcomes("transfer") == [outcome]


@pytest.mark.thorough
@pytest.mark.parametrize("tries", [1, 4])
def test_dead_letter_was_delivered_as_often_as_tries_says(simulate, tries):
    step = {"at": "100ms", "node": "n2", "f": "transfer", "value": {"from": "a0", "to": "a1", "amount": 50}}
    run = simulate(
        BARE, overrides=["system.options.max_balance=100", f"system.options.max_attempts={tries}", with_script(step)]
    )
    assert len(send_times(run, "deliver")) == tries
    assert (run.metric("dead-letters"), run.metric("redeliveries")) == (1, tries - 1)


@pytest.mark.parametrize(
    "fault",
    [
        {"kind": "duplicate", "match": {"message": "end", "nth": 1}},
        # The response to the check-back commits the message, which is done before the original commit arrives.
        {"kind": "delay", "match": {"message": "end", "nth": 1}, "amount": "400ms"},
    ],
    ids=["at once", "when the message is done"],
)
def test_broker_reports_that_it_ignores_a_second_commit(simulate, fault):
    run = simulate("transactional-message/explore", overrides=["system.broken=not-idempotent", with_faults(fault)])
    assert not run.violated
    assert len(run.events("commit_ignored")) == run.metric("deduplicated-messages") == 1


def test_commit_of_a_discarded_message_is_no_second_commit(simulate):
    late = {"kind": "delay", "message": "end", "amount": "500ms"}
    run = simulate("transactional-message/explore", overrides=["system.options.max_checks=1", with_faults(late)])
    assert run.events("gave_up")
    assert not run.events("commit_ignored")


def test_ack_during_a_repeated_commit_counts(simulate):
    """The broker loses a commit in a crash, and the consumer's ack arrives while it syncs that commit again."""
    restart_ms = 50
    check_after_ms = 150
    sync_ms = 30
    mid_sync_ms = restart_ms + check_after_ms + sync_ms // 2
    late_ack = {"kind": "delay", "match": {"message": "consumed", "nth": 1}, "amount": f"{mid_sync_ms}ms"}
    crash = {"kind": "crash", "target": "n1", "when": {"message": "consumed"}, "disk": "lose-tail"}
    faults = with_faults(late_ack, crash | {"restart_after": f"{restart_ms}ms"})
    timing = [
        f'disk.sync="{sync_ms}ms"',
        f'system.options.check_back_after="{check_after_ms}ms"',
        f'system.options.retry_interval="{RETRY_MS}ms"',  # The default would grow with the sync time.
    ]
    run = simulate("transactional-message/explore", overrides=[faults, *timing])
    assert run.verdict == "pass", run.why
    assert len(send_times(run, "end")) == 3  # One per transfer, and the answer to the check-back.
    assert len(send_times(run, "deliver")) == len(run.events("message_done")) == 2


def test_a_refused_message_comes_again_after_growing_waits_and_an_operator_renews_its_tries(simulate):
    redeliver = with_faults({"kind": "operator", "command": "redeliver", "target": "n1", "at": "2500ms"})
    run = simulate("transactional-message/poison", overrides=[redeliver, "duration=5s", "expect.thresholds=[]"])

    assert [letter["attempts"] for letter in run.events("dead_lettered")] == [5, 5]
    times = send_times(run, "deliver")
    for tries in (times[:5], times[5:]):
        waits_ms = [(later - earlier) / NS_PER_MS for earlier, later in pairwise(tries)]
        assert waits_ms == pytest.approx([RETRY_MS * factor for factor in (1, 2, 4, 8)], rel=0.25)


def test_a_message_waits_for_an_absent_consumer_without_using_up_its_tries(simulate):
    crash = with_faults({"kind": "crash", "target": "n3", "at": "100ms", "restart_after": "20s"})
    options = ["system.options.max_balance=0", "system.options.max_attempts=1", "duration=21s", "expect.thresholds=[]"]
    run = simulate("transactional-message/poison", overrides=[crash, *options])

    assert run.verdict == "pass", run.why
    assert len(run.events("message_done")) == 1


def test_many_tries_of_a_refused_message_are_not_blamed_as_a_stuck_broker(simulate):
    run = simulate("transactional-message/poison", overrides=["system.options.max_attempts=16", "expect.thresholds=[]"])

    assert not run.violated
    assert [letter["attempts"] for letter in run.events("dead_lettered")] == [16]


def test_the_broker_delivers_at_once_when_it_hears_from_a_consumer_that_was_away(simulate):
    crash = with_faults({"kind": "crash", "target": "n3", "at": "100ms", "restart_after": "3s"})
    script = with_script(transfer(1) | {"node": "n2"}, transfer(1, "a1", "a0", at="3110ms") | {"node": "n3"})
    run = simulate(
        "transactional-message/poison",
        overrides=[crash, script, "system.options.max_balance=0", "duration=4s", "expect.thresholds=[]"],
    )

    assert 3110 < max(send_times(run, "deliver")) / NS_PER_MS < 3120
    assert len(run.events("message_done")) == 2


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("max_checks", [1, 2, 15])
def test_a_broker_that_gives_up_loses_a_committed_message_after_its_last_check_back(simulate, max_checks):
    run = simulate("transactional-message/broker-gives-up", overrides=[f"system.options.max_checks={max_checks}"])

    assert "atomic-commit" in run.violated
    assert len(send_times(run, "check")) == max_checks
    assert final_balances(run) == {"a0": 90, "a1": 100}


@pytest.mark.thorough
@pytest.mark.parametrize(("max_checks", "outage"), [(0, "15s"), (15, "5s"), (1, "30ms")])
def test_no_message_is_lost_if_the_producer_is_back_for_the_last_check_back(simulate, max_checks, outage):
    crash = with_faults(crash_at("n2/participant.local-commit:post", restart_after=outage))
    run = simulate(
        "transactional-message/broker-gives-up", overrides=[crash, f"system.options.max_checks={max_checks}"]
    )

    assert run.verdict == "pass", run.why
    assert not run.events("gave_up")
    assert final_balances(run) == {"a0": 90, "a1": 110}
