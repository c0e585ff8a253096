"""A broker must deliver the messages that it acknowledged.

n1 sends the messages g and h to n2, which consumes one by committing a transaction with the same ID (`gid`).
`g/again1` is a copy that reconciliation resent, and `absorbed` says that n2 recognised a duplicate.

Each event is written as `node event field=value`. `@end-10` is 10 ms before the run ends, and `!` marks an event that
the runner recorded.
"""

import pytest

from chaosctl.analysis.verdict.checking import judge_check
from tests.analysis.checks.recording_builder import RecordingBuilder

ACKED_G = "n1 message_acknowledged message=g consumer=n2"
ACKED_H = "n1 message_acknowledged message=h consumer=n2"
REDELIVERED = "n1 redelivered message=g nth=1"
BROKER_STARTED = "!runner server_started server=message-broker kind=redis promise=none"
BROKER_KILLED = "!runner server_killed server=message-broker"
CONSUMED_G = "n2 committed gid=g"
CONSUMED_H = "n2 committed gid=h"
G_SKIPPED = f"{ACKED_G}; {ACKED_H}; {CONSUMED_H}"


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (f"{ACKED_G}; {CONSUMED_G}", "pass"),
        (f"{CONSUMED_G}; {ACKED_G}", "pass"),  # Consumed before the acknowledgement.
        (f"{ACKED_G}; n2 refused gid=g", "pass"),  # Delivered, and refused.
        (G_SKIPPED, "fail"),  # The later one was delivered.
        (f"{G_SKIPPED}; n1 committed gid=g", "fail"),  # At its producer, not at its consumer.
        (f"{G_SKIPPED}; n3 aborted gid=g", "pass"),  # Its producer withdrew it.
        (f"{G_SKIPPED}; n2 aborted gid=g", "fail"),  # Its consumer rolled back, and never got it again.
        (f"{G_SKIPPED}; n2 committed gid=g/again1", "fail"),  # Lost, although reconciliation resent it.
        (f"{G_SKIPPED}; n2 committed gid=g/again1; n2 absorbed gid=g message=g", "pass"),  # Late, and not lost.
        # Only the resent copy arrived:
        (f"{G_SKIPPED}; n2 committed gid=g/again1; n2 absorbed gid=g message=g/again1", "fail"),
        (f"{G_SKIPPED}; n1 dead_lettered message=g gid=g", "unknown"),  # Delivered, and refused each time.
        (f"{G_SKIPPED}; n1 dead_lettered message=h gid=h", "fail"),  # Another message.
        # Stored again, then lost:
        (f"{G_SKIPPED}; n1 dead_lettered message=g gid=g; n1 message_stored message=g", "fail"),
        (f"{G_SKIPPED}; {REDELIVERED}", "unknown"),  # The broker still has it.
        (f"{G_SKIPPED}; {REDELIVERED}; {BROKER_KILLED}; {BROKER_STARTED}", "fail"),  # Lost in the broker's crash.
        (f"{G_SKIPPED}; {BROKER_KILLED}; {BROKER_STARTED}; {REDELIVERED}", "unknown"),
        (f"{ACKED_G}; {ACKED_H}; @end-100 {CONSUMED_G}", "unknown"),  # The queue still moves.
        (f"{ACKED_G}; {ACKED_H}; {CONSUMED_G}", "fail"),  # It has not moved for 10 s.
        (f"@end-100 {ACKED_G}; @end-99 {ACKED_H}; @end-98 {CONSUMED_H}", "unknown"),  # Acknowledged as the run ended.
        (f"{G_SKIPPED}; !n2 killed incarnation=0", "unknown"),  # Its consumer is down.
        (f"{G_SKIPPED}; {BROKER_KILLED}", "unknown"),
        (f"{G_SKIPPED}; !runner server_killed server=n2-db", "unknown"),  # The consumer cannot commit.
        (CONSUMED_G, "unknown"),  # Nothing was acknowledged.
    ],
)
def test_acknowledged_messages_are_delivered(events, verdict):
    assert RecordingBuilder(events).check("no-lost-messages").result == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (f"{BROKER_KILLED}; {BROKER_STARTED}; {G_SKIPPED}", "unknown"),  # It took g after its crash.
        (f"{ACKED_G}; {BROKER_KILLED}; {BROKER_STARTED}; {ACKED_H}; {CONSUMED_H}", "fail"),  # It took g before.
    ],
)
def test_a_broker_is_known_to_hold_only_messages_since_its_last_crash(events, verdict):
    recording = RecordingBuilder(events).recording()
    for event in recording.events:
        if event.event == "message_acknowledged":
            event.role = "broker"  # The pattern's own broker, which keeps its messages in the server.

    assert judge_check("no-lost-messages", recording).result == verdict


def test_a_withdrawn_message_does_not_show_that_an_earlier_one_was_lost():
    result = RecordingBuilder(f"{ACKED_G}; {ACKED_H}; n3 aborted gid=h").check("no-lost-messages")
    assert result.counts == {"acknowledged": 2, "lost": 0, "undelivered": 1}


def test_reason_names_the_broker_and_its_durability():
    started = "!runner server_started server=message-broker kind=redis promise=snapshots"
    result = RecordingBuilder(f"{started}; {G_SKIPPED}").check("no-lost-messages")
    assert result.why == "1 of 2 messages that redis (snapshots) acknowledged were lost."
    assert result.counts == {"acknowledged": 2, "lost": 1, "undelivered": 1}
