"""A broker must deliver the messages that it acknowledged."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story

PASS, FAIL, UNKNOWN = "pass", "fail", "unknown"
G, H = (f"n1 message_acknowledged message={gid} consumer=n2" for gid in "gh")
AGAIN, BACK = "n1 redelivered message=g nth=1", "!runner server_started server=message-broker kind=redis promise=none"
TOOK_G, TOOK_H = "n2 committed gid=g", "n2 committed gid=h"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (f"{G}; {TOOK_G}", PASS),
        (f"{TOOK_G}; {G}", PASS),  # consumed before the producer had heard
        (f"{G}; n2 refused gid=g", PASS),  # taken in, and sent back
        (f"{G}; {H}; {TOOK_H}", FAIL),  # the later one was delivered
        (f"{G}; {H}; {TOOK_H}; n1 committed gid=g", FAIL),  # at its producer, not at its consumer
        (f"{G}; {H}; {TOOK_H}; n2 committed gid=g/again1", FAIL),  # sent anew by reconciliation: lost all the same
        (f"{G}; {H}; {TOOK_H}; n2 committed gid=g/again1; n2 absorbed gid=g message=g", PASS),  # late, and not lost
        (
            f"{G}; {H}; {TOOK_H}; n2 committed gid=g/again1; n2 absorbed gid=g message=g/again1",
            FAIL,
        ),  # that one, doubled
        (f"{G}; {H}; {TOOK_H}; n1 dead_lettered message=g gid=g", UNKNOWN),  # delivered, and refused each time
        (f"{G}; {H}; {TOOK_H}; n1 dead_lettered message=h gid=h", FAIL),  # another's
        (
            f"{G}; {H}; {TOOK_H}; n1 dead_lettered message=g gid=g; n1 message_stored message=g",
            FAIL,
        ),  # and again, in vain
        (f"{G}; {H}; {TOOK_H}; {AGAIN}", UNKNOWN),  # not taken yet, and the broker's node has it
        (f"{G}; {H}; {TOOK_H}; {AGAIN}; !runner server_killed server=message-broker; {BACK}", FAIL),  # and then had not
        (f"{G}; {H}; {TOOK_H}; !runner server_killed server=message-broker; {BACK}; {AGAIN}", UNKNOWN),
        (f"{G}; {H}; @9900 {TOOK_G}", UNKNOWN),  # the queue still moves
        (f"{G}; {H}; {TOOK_G}", FAIL),  # it has not moved for 10 s
        (f"@9900 {G}; @9901 {H}; @9902 {TOOK_H}", PASS),  # acknowledged as the run ended
        (f"{G}; {H}; {TOOK_H}; !n2 killed incarnation=0", UNKNOWN),  # its consumer is down
        (f"{G}; {H}; {TOOK_H}; !runner server_killed server=message-broker", UNKNOWN),
        (f"{G}; {H}; {TOOK_H}; !runner server_killed server=n2-db", UNKNOWN),  # the consumer cannot commit
        (TOOK_G, UNKNOWN),  # nothing was acknowledged
    ],
)
def test_acknowledged_messages_are_delivered(events, verdict):
    assert judge_check("acknowledged-messages", Story(events).recording()).valid == verdict


def test_messages_kept_by_a_broker_are_not_lost():
    fell = "!runner server_killed server=message-broker"
    for events, verdict in (
        (f"{fell}; {BACK}; {G}; {H}; {TOOK_H}", UNKNOWN),
        (f"{G}; {fell}; {BACK}; {H}; {TOOK_H}", FAIL),
    ):
        recording = Story(events).recording()
        of_role = [event for event in recording.events if event.event == "message_acknowledged"]
        for event in of_role:
            event.role = "broker"
        assert judge_check("acknowledged-messages", recording).valid == verdict


def test_reason_names_the_broker_and_its_durability():
    started = "!runner server_started server=message-broker kind=redis promise=snapshots"
    finding = judge_check("acknowledged-messages", Story(f"{started}; {G}; {H}; {TOOK_H}").recording())
    assert finding.why == "1 of 2 messages that redis (snapshots) acknowledged were lost."
    assert finding.counts == {"acknowledged": 2, "lost": 1, "undelivered": 1}
