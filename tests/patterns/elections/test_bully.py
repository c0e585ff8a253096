"""The bully election (Garcia-Molina 1982, section IV): single members, then whole runs.

A member's rank is its number, so n5 outranks all others. `Heartbeat` is the coordinator's heartbeat.

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

from collections import Counter
from typing import NamedTuple

import pytest

from chaosctl.node.messages import ErrorCode
from chaosctl.patterns.elections.bully import (
    Answer,
    BullyOptions,
    Coordinator,
    Election,
    Heartbeat,
    HeartbeatAck,
    Member,
)
from chaosctl.patterns.elections.leadership import WhoLeads, WhoLeadsOk
from tests.patterns.fake_calls import FakeCalls
from tests.patterns.runs import sent_messages

HEARTBEAT_MS = 400
NODES = ["n1", "n2", "n3", "n4", "n5"]


def one_election(nodes: int, caller: int = 1, pause_ms: int = HEARTBEAT_MS + 20) -> str:
    """Return an experiment in which the highest node crashes and only `caller` notices.

    The other nodes are paused until just after their first heartbeat is due.
    """
    others = [f"n{number}" for number in range(1, nodes) if number != caller]
    return f"""
name = "ordered"
duration = "2s"
grace = "100ms"
[system]
pattern = "bully"
nodes = {nodes}
options = {{ heartbeat_interval = "{HEARTBEAT_MS}ms", failure_timeout = "{HEARTBEAT_MS}ms", response_timeout = "50ms" }}
[workload]
clients = 1
rate = 10
[[faults]]
kind = "crash"
target = "n{nodes}"
at = "1ms"
[[faults]]
kind = "pause"
target = {others}
at = "1ms"
duration = "{pause_ms}ms"
"""


class MessageCounts(NamedTuple):
    elections: int
    answers: int
    announcements: int


def election_message_counts(run, until_ns: int) -> MessageCounts:
    """Count the messages of elections that were sent until `until_ns`."""
    counts = Counter(row.type for row in sent_messages(run) if row.time <= until_ns)
    return MessageCounts(counts["election"], counts["answer"], counts["coordinator"])


async def start_member(name: str = "n5", nodes: list[str] = NODES, **options) -> tuple[Member, FakeCalls]:
    """Return a started member and its fake node, with an empty log."""
    calls = FakeCalls(name, nodes, BullyOptions(**options), ["member"])
    role = Member(calls)
    await role.start()
    calls.log.clear()
    return role, calls


async def start_coordinator(name: str = "n5", **options) -> tuple[Member, FakeCalls]:
    """Return a member that has won an election, because nobody answered it."""
    role, calls = await start_member(name, **options)
    await role.start_election()
    calls.log.clear()
    return role, calls


# One member.


@pytest.mark.trio
async def test_member_asks_only_higher_ranks():
    role, calls = await start_member("n3")
    await role.start_election()
    asked = [dest for dest, body in calls.sent if isinstance(body, Election)]
    assert asked == ["n4", "n5"]


@pytest.mark.trio
async def test_winner_syncs_its_term_before_announcing_to_lower_ranks():
    role, calls = await start_member("n3")
    await role.start_election()
    assert [dest for dest, body in calls.sent if isinstance(body, Coordinator)] == ["n1", "n2"]
    assert calls.position("put", "term") < calls.position("sync", "announce") < calls.position("send", "n1")


@pytest.mark.trio
async def test_member_that_was_answered_does_not_announce_itself():
    role, calls = await start_member("n3")
    calls.sleep = lambda _: role.on_answer(Answer(src="n4", attempt=role.attempt))
    await role.start_election()
    assert not calls.sent_of_type(Coordinator)


@pytest.mark.trio
async def test_answer_to_an_older_election_is_ignored():
    role, calls = await start_member("n3")
    calls.sleep = lambda _: role.on_answer(Answer(src="n4", attempt=role.attempt - 1))
    await role.start_election()
    assert calls.sent_of_type(Coordinator)


@pytest.mark.trio
async def test_terms_are_unique_and_increasing():
    terms = []
    for name in NODES:
        for seen in (0, 3, 12):
            role, _calls = await start_member(name)
            await role.adopt_term(seen)
            await role.become_coordinator()
            assert role.term > seen
            terms.append((role.term, name))
    assert len({term for term, _ in terms}) == len(set(terms))


@pytest.mark.trio
async def test_announcement_of_an_older_term_is_not_obeyed():
    role, _calls = await start_member("n1")
    await role.on_coordinator(Coordinator(src="n3", term=12))
    await role.on_coordinator(Coordinator(src="n5", term=9))
    assert role.coordinator == "n3"


@pytest.mark.trio
async def test_member_answers_a_heartbeat_only_when_its_term_is_on_disk():
    role, calls = await start_member("n1")
    await role.on_heartbeat(Heartbeat(src="n5", term=9, round=4))
    assert calls.replied == [HeartbeatAck(term=9, round=4)]
    assert calls.position("put", "term") < calls.position("sync", "term") < calls.position("reply", "n5")


@pytest.mark.trio
async def test_stale_heartbeat_confirms_no_round():
    role, calls = await start_member("n1")
    await role.on_heartbeat(Heartbeat(src="n5", term=14, round=1))
    await role.on_heartbeat(Heartbeat(src="n5", term=9, round=16))
    assert calls.replied[-1] == HeartbeatAck(term=14, round=0)


@pytest.mark.trio
async def test_member_remembers_its_term_after_a_restart():
    role, calls = await start_member("n1")
    await role.on_heartbeat(Heartbeat(src="n5", term=9, round=1))
    restarted = Member(calls)
    await restarted.start()
    await restarted.on_heartbeat(Heartbeat(src="n3", term=7, round=1))
    assert (restarted.coordinator, calls.replied[-1]) == (None, HeartbeatAck(term=9, round=0))


@pytest.mark.trio
async def test_reelected_coordinator_syncs_before_its_heartbeat():
    role, calls = await start_coordinator("n5")

    async def beat_meanwhile(_point: str) -> None:
        assert role.coordinator is None  # Else watch() would send a heartbeat of the new term.

    calls.store.sync = beat_meanwhile
    await role.become_coordinator()
    assert role.coordinator == "n5"


@pytest.mark.trio
async def test_newer_term_during_announcement_stops_heartbeats():
    role, calls = await start_member("n5")
    sent = []

    async def send(_dest: str, body: object) -> None:
        sent.append(type(body))
        await role.adopt_term(99)

    calls.send = send
    await role.become_coordinator()
    assert set(sent) == {Coordinator}


@pytest.mark.trio
async def test_coordinator_serves_once_a_majority_of_all_members_answers_it():
    role, _calls = await start_coordinator("n5")
    await role.on_heartbeat_ack(HeartbeatAck(src="n4", term=role.term, round=1))
    await role.on_heartbeat_ack(HeartbeatAck(src="n4", term=role.term, round=1))
    assert not role.is_serving
    await role.on_heartbeat_ack(HeartbeatAck(src="n1", term=role.term, round=1))
    assert role.is_serving


@pytest.mark.trio
async def test_question_is_answered_only_by_a_round_begun_after_it():
    role, calls = await start_coordinator("n5")
    for other in ("n1", "n2"):
        await role.on_heartbeat_ack(HeartbeatAck(src=other, term=role.term, round=1))
    await role.on_who_leads(WhoLeads(src="c1"))
    await role.on_heartbeat_ack(HeartbeatAck(src="n3", term=role.term, round=1))
    await role.on_heartbeat_ack(HeartbeatAck(src="n1", term=role.term, round=2))
    assert calls.replied == []
    await role.on_heartbeat_ack(HeartbeatAck(src="n3", term=role.term, round=2))
    assert calls.replied == [WhoLeadsOk(leader="n5", term=role.term)]


@pytest.mark.trio
async def test_coordinator_without_a_majority_refuses_waiting_clients():
    role, calls = await start_coordinator("n5")
    for other in ("n1", "n2"):
        await role.on_heartbeat_ack(HeartbeatAck(src=other, term=role.term, round=1))
    await role.on_who_leads(WhoLeads(src="c1"))
    role.handle_silence()
    await calls.first_arguments("spawn")[-1]()
    assert [reply.code for reply in calls.replied] == [ErrorCode.TEMPORARILY_UNAVAILABLE]
    assert not role.is_serving


@pytest.mark.trio
@pytest.mark.parametrize(
    ("members", "tie_breaker", "is_enough"),
    [
        ({"n1", "n2", "n3"}, "", True),
        ({"n1", "n2"}, "", False),
        ({"n1", "n2"}, "n2", True),
        ({"n1", "n3"}, "n2", False),
        ({"n2"}, "n2", False),
    ],
)
async def test_half_of_the_members_is_enough_only_with_the_tie_breaker(members, tie_breaker, is_enough):
    role, _calls = await start_member("n4", NODES[:4], tie_breaker=tie_breaker)
    assert role.is_quorum(members) is is_enough


@pytest.mark.trio
async def test_without_the_rule_a_coordinator_serves_alone():
    role, calls = await start_coordinator("n5", quorum="none")
    assert role.is_serving
    await role.on_who_leads(WhoLeads(src="c1"))
    assert calls.replied == [WhoLeadsOk(leader="n5", term=role.term)]


# Whole runs.


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("nodes", [3, 5, 8])
def test_worst_case_message_count_matches_the_paper(nodes, simulate):
    run = simulate(one_election(nodes), seed=1)
    elected_ns = min(row.time for row in run.finished.recording.events if row.event == "became_leader")
    elections = nodes * (nodes - 1) // 2  # Each node asks all higher ones, including the one that crashed.
    answers = (nodes - 1) * (nodes - 2) // 2
    assert election_message_counts(run, elected_ns) == MessageCounts(elections, answers, announcements=nodes - 2)


@pytest.mark.thorough
def test_simultaneous_elections_end_with_the_first_announcement(simulate):
    # All questions arrive before n5's announcement. A later one would start a new election.
    slow_links_from_n5 = 'network.links=[{from="n5", latency={distribution="constant", mean="2ms"}}]'
    run = simulate("bully/no-fault", seed=1, overrides=[slow_links_from_n5, "workload.rate=10"])
    n = 5
    asked = n * (n - 1) // 2  # Each node asks all higher nodes, and gets an answer from each.
    announced = 2 * (n - 1)  # The highest node announces itself to all, and again to each node that asks.
    assert election_message_counts(run, run.finished.recording.info.load_end_ns) == MessageCounts(
        asked, asked, announced
    )


def test_best_case_takes_n_minus_1_messages(simulate):
    run = simulate(one_election(5, caller=4, pause_ms=600), seed=1)
    during_pause_ns = 500_000_000
    assert election_message_counts(run, during_pause_ns) == MessageCounts(elections=1, answers=0, announcements=3)
