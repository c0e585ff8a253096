"""The broker of a message transaction syncs a commit before it announces it, and delivers the message once."""

from itertools import pairwise

import pytest

SLOW_SYNC_NS = 200_000_000  # The sync time in SLOW_COMMIT.
SLOW_COMMIT = [
    'system.options.check_after="50ms"',
    'faults=[{ kind = "disk", mode = "slow", sync = "200ms", target = "n1" }]',
    'faults[0].when={ message = "end" }',
    'faults[0].duration="300ms"',
]
"""The disk takes longer for the commit than the broker waits before it checks back."""


@pytest.fixture
def slow_commit(simulate):
    return simulate("message-transaction/explore", overrides=SLOW_COMMIT)


def sent(run, kind):
    """Return when messages of a type were sent, in nanoseconds."""
    return [row.time for row in run.finished.recording.messages() if row.status == "sent" and row.type == kind]


def test_message_is_delivered_once_however_long_the_disk_takes_for_its_commit(slow_commit):
    assert slow_commit.verdict == "pass", slow_commit.why
    assert len(sent(slow_commit, "deliver_parcel")) == len(slow_commit.events("message_stored")) == 2
    assert not slow_commit.events("absorbed")
    assert len(slow_commit.events("message_done")) == 2


def test_no_consumer_sees_a_message_before_its_commit_is_on_disk(slow_commit):
    assert sent(slow_commit, "deliver_parcel")[0] - sent(slow_commit, "end")[0] > SLOW_SYNC_NS


def test_ack_during_a_repeated_commit_counts(
    simulate,
):
    late = '{ kind = "delay", message = "consumed", amount = "215ms", at = "0s", duration = "399ms" }'
    forgets = (
        '{ kind = "crash", target = "n1", when = { message = "consumed" }, disk = "lose-tail", restart_after = "50ms" }'
    )
    # The delay aims at these timeouts. Their defaults would grow with the slow disk.
    timeouts = ['system.options.check_after="150ms"', 'system.options.retry="100ms"']
    run = simulate(
        "message-transaction/explore", overrides=['disk.sync="30ms"', *timeouts, f"faults=[{late}, {forgets}]"]
    )
    assert run.verdict == "pass", run.why
    assert len(sent(run, "end")) == 3  # The first was asked for once more.
    assert len(sent(run, "deliver_parcel")) == len(run.events("message_done")) == 2


def test_redelivery_during_parking_gets_all_attempts(simulate):
    slow = '{ kind = "disk", mode = "slow", sync = "100ms", target = "n1", at = "700ms", duration = "200ms" }'
    order = '{ kind = "operator", command = "redeliver", target = "n1", at = "800ms" }'
    run = simulate("message-transaction/poison", overrides=[f"faults=[{slow}, {order}]", "expect.thresholds=[]"])
    recording = run.finished.recording
    ordered_ns = next(row.time for row in recording.faults if row.kind == "operator" and row.phase == "applied")
    again = [row.time for row in recording.events if row.event == "redelivered" and row.time >= ordered_ns]
    assert len(run.events("dead_lettered")) == 2
    assert [round((later - earlier) / 1e6) for earlier, later in pairwise(again)] == [100, 100, 100]
