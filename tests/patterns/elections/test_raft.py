"""What Raft's election promises (thesis, chapter 3 and sections 6.4, 9.6), of one voter and of five.

`last_log` is the (term, index) at which a candidate's log ends. A leader numbers its heartbeats in rounds.
PLAIN is Raft without pre-vote and check-quorum.

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

import pytest

from chaosctl.node.messages import ErrorCode
from chaosctl.patterns.consensus.raft import Replica
from chaosctl.patterns.consensus.state_machine import LeaderUpdate
from chaosctl.patterns.elections.leadership import WhoLeads, WhoLeadsOk
from chaosctl.patterns.elections.raft_election import (
    LEADER,
    Heartbeat,
    HeartbeatAck,
    PreVote,
    RaftOptions,
    RequestPreVote,
    RequestVote,
    Vote,
    Voter,
)
from chaosctl.support.units import to_ns
from tests.patterns.fake_calls import FakeCalls
from tests.patterns.runs import sent_messages, stall_at, with_faults

NODES = ["n1", "n2", "n3", "n4", "n5"]

PLAIN = RaftOptions(pre_vote=False, check_quorum=False)

# No election timer fires in this run, so the only election is the one that CANDIDACY_OF_N1 starts.
FORCED_ELECTION = """
name = "ordered"
duration = "1s"
grace = "100ms"
settle = "100ms"
[system]
pattern = "raft-election"
nodes = 5
options = { pre_vote = false, check_quorum = false, election_timeout_min = "10s", election_timeout_max = "20s" }
[workload]
clients = 1
[[workload.script]]
at = "900ms"
node = "n1"
f = "who-leads"
"""
CRASH_OF_N5 = {"kind": "crash", "target": "n5", "at": "100ms"}
CANDIDACY_OF_N1 = {"kind": "operator", "command": "campaign", "target": "n1", "at": "200ms"}


async def start_voter(options: RaftOptions = PLAIN) -> tuple[Voter, FakeCalls]:
    """Return n1 as a new follower, and its fake node with an empty log."""
    calls = FakeCalls("n1", NODES, options, ["voter"])
    role = Voter(calls)
    await role.start()
    calls.log.clear()
    return role, calls


async def start_leader(options: RaftOptions = PLAIN) -> tuple[Voter, FakeCalls]:
    """Return n1 as the leader of term 1, and its fake node with an empty log."""
    role, calls = await start_voter(options)
    await role.become_candidate()
    for other in ("n2", "n3"):
        await role.on_vote(Vote(src=other, term=1, granted=True))
    assert role.state == LEADER
    calls.log.clear()
    return role, calls


# Votes and pre-votes.


@pytest.mark.trio
async def test_voter_syncs_before_it_grants_a_vote():
    role, calls = await start_voter()
    await role.on_request_vote(RequestVote(src="n2", term=1, last_log_index=1, last_log_term=0))
    assert calls.replied == [Vote(term=1, granted=True)]
    assert calls.position("put", "vote") < calls.position("sync", "vote") < calls.position("reply", "n2")


@pytest.mark.trio
async def test_voter_votes_once_a_term_and_for_the_same_candidate_again():
    role, calls = await start_voter()
    for candidate in ("n2", "n3", "n2"):
        await role.on_request_vote(RequestVote(src=candidate, term=1, last_log_index=1, last_log_term=0))
    assert [vote.granted for vote in calls.replied] == [True, False, True]


@pytest.mark.trio
async def test_voter_remembers_its_vote_after_a_restart():
    role, calls = await start_voter()
    await role.on_request_vote(RequestVote(src="n2", term=4, last_log_index=1, last_log_term=0))
    restarted = Voter(calls)
    await restarted.start()
    calls.log.clear()
    await restarted.on_request_vote(RequestVote(src="n3", term=4, last_log_index=1, last_log_term=0))
    assert calls.replied == [Vote(term=4, granted=False)]


@pytest.mark.trio
async def test_candidate_of_an_older_term_is_refused_and_told_the_newer():
    role, calls = await start_voter()
    await role.on_heartbeat(Heartbeat(src="n3", term=7, round=1))
    await role.on_request_vote(RequestVote(src="n2", term=6, last_log_index=1, last_log_term=0))
    assert calls.replied[-1] == Vote(term=7, granted=False)


@pytest.mark.trio
async def test_candidate_counts_its_own_vote_when_it_is_on_disk():
    role, calls = await start_voter()
    await role.become_candidate()
    assert role.votes == {"n1"}
    assert calls.position("send", "n2") < calls.position("sync", "vote")  # The requests may leave before it.


@pytest.mark.trio
async def test_candidate_needs_a_majority_of_distinct_voters_of_its_term():
    role, _calls = await start_voter()
    await role.become_candidate()
    for vote in (Vote(src="n2", term=1, granted=True), Vote(src="n2", term=1, granted=True)):
        await role.on_vote(vote)
    await role.on_vote(Vote(src="n3", term=0, granted=True))
    assert role.state != LEADER
    await role.on_vote(Vote(src="n3", term=1, granted=True))
    assert role.state == LEADER


@pytest.mark.trio
async def test_candidate_stores_its_vote_before_it_sends():
    role, calls = await start_voter()
    await role.become_candidate()
    assert calls.position("put", "vote") < calls.position("send", "n2")  # A stalled send must not write an old term.


@pytest.mark.trio
async def test_voter_refuses_a_stale_log_but_adopts_the_term():
    role, calls = await start_voter()
    await role.on_request_vote(RequestVote(src="n2", term=3, last_log_index=0, last_log_term=0))
    await role.on_request_pre_vote(RequestPreVote(src="n2", term=4, last_log_index=0, last_log_term=0))
    assert calls.replied == [Vote(term=3, granted=False), PreVote(term=3, granted=False)]


@pytest.mark.trio
async def test_vote_in_a_newer_term_takes_one_sync():
    role, calls = await start_voter()
    await role.on_request_vote(RequestVote(src="n2", term=3, last_log_index=1, last_log_term=0))
    assert calls.first_arguments("sync") == ["vote"]


@pytest.mark.trio
async def test_refused_vote_does_not_reset_the_election_timer():
    role, calls = await start_voter()
    await role.on_request_vote(RequestVote(src="n2", term=1, last_log_index=1, last_log_term=0))
    deadline_before = role.deadline
    calls.time = 0.05
    await role.on_request_vote(RequestVote(src="n3", term=1, last_log_index=1, last_log_term=0))
    assert role.deadline == deadline_before


@pytest.mark.trio
@pytest.mark.parametrize(
    ("silence_s", "granted"), [(0.05, False), (0.15, True)], ids=["leader heard recently", "leader silent"]
)
async def test_voter_that_hears_a_leader_grants_no_pre_vote(silence_s, granted):
    role, calls = await start_voter(RaftOptions())
    await role.on_heartbeat(Heartbeat(src="n2", term=3, round=1))
    calls.time = silence_s
    await role.on_request_pre_vote(RequestPreVote(src="n4", term=4, last_log_index=1, last_log_term=0))
    assert calls.replied[-1] == PreVote(term=4 if granted else 3, granted=granted)
    assert role.current_term == 3


@pytest.mark.trio
async def test_pre_candidate_needs_a_majority_to_start_a_term():
    role, _calls = await start_voter(RaftOptions())
    await role.start_election()
    await role.on_pre_vote(PreVote(src="n2", term=1, granted=True))
    assert role.current_term == 0
    await role.on_pre_vote(PreVote(src="n3", term=1, granted=True))
    assert role.current_term == 1


# A leader and its heartbeats.


@pytest.mark.trio
async def test_leader_answers_a_question_only_after_a_majority_answered_a_later_round():
    role, calls = await start_leader()
    await role.leadership.begin_round()
    for follower in ("n2", "n3"):
        await role.on_heartbeat_ack(HeartbeatAck(src=follower, term=1, round=1))
    await role.on_who_leads(WhoLeads(src="c1"))
    await role.on_heartbeat_ack(HeartbeatAck(src="n4", term=1, round=1))  # Begun before the question.
    await role.on_heartbeat_ack(HeartbeatAck(src="n2", term=1, round=2))
    assert calls.replied == []
    await role.on_heartbeat_ack(HeartbeatAck(src="n3", term=1, round=2))
    assert calls.replied == [WhoLeadsOk(leader="n1", term=1)]


@pytest.mark.trio
async def test_questions_that_come_during_a_round_share_the_next_one():
    role, calls = await start_leader()
    for client in ("c1", "c2", "c3"):
        await role.on_who_leads(WhoLeads(src=client))
    assert role.leadership.rounds.current == 1
    for number in (1, 2):
        for follower in ("n2", "n3"):
            await role.on_heartbeat_ack(HeartbeatAck(src=follower, term=1, round=number))
    assert calls.first_arguments("reply") == ["c1", "c2", "c3"]
    assert role.leadership.rounds.current == 2


@pytest.mark.trio
async def test_late_heartbeat_of_an_earlier_term_confirms_no_round_of_this_one():
    role, calls = await start_voter()
    await role.on_heartbeat(Heartbeat(src="n2", term=3, round=1))
    await role.on_heartbeat(Heartbeat(src="n2", term=2, round=57))
    assert [(ack.term, ack.round) for ack in calls.replied] == [(3, 1), (3, 0)]


@pytest.mark.trio
async def test_stepping_down_resets_the_election_timer():
    role, calls = await start_leader()
    calls.time = 0.15
    await role.on_heartbeat_ack(HeartbeatAck(src="n2", term=2, round=1))
    assert role.deadline - calls.time >= PLAIN.election_timeout_min


@pytest.mark.trio
async def test_old_leader_confirms_nothing():
    role, calls = await start_leader()
    await role.on_who_leads(WhoLeads(src="c1"))
    await role.on_heartbeat_ack(HeartbeatAck(src="n2", term=2, round=1))
    await role.on_heartbeat_ack(HeartbeatAck(src="n3", term=1, round=1))
    assert role.current_term == 2
    assert calls.replied == []
    await role.leadership.refuse_all()
    assert [reply.code for reply in calls.replied] == [ErrorCode.TEMPORARILY_UNAVAILABLE]


# Whole runs.


def test_candidate_waits_for_its_own_vote_to_sync(simulate):
    faults = with_faults(CRASH_OF_N5, CANDIDACY_OF_N1, stall_at("n1/voter.vote:pre", "300ms"))
    run = simulate(FORCED_ELECTION, seed=1, overrides=[faults])
    (elected,) = [row for row in run.finished.recording.events if row.event == "became_leader"]
    candidacy_ns = to_ns(0.2)
    stall_ns = to_ns(0.3)
    assert elected.time >= candidacy_ns + stall_ns
    assert elected.fields["votes"] == ["n1", "n2", "n3", "n4"]


@pytest.mark.thorough
def test_fixed_election_timeout_does_not_hang(simulate):
    timeouts = [f"system.options.election_timeout_{end}='150ms'" for end in ("min", "max")]
    run = simulate("raft-election/no-fault", seed=3, overrides=timeouts)  # Rounding can cause a busy loop.
    assert run.finished.recording.complete


def test_election_of_five_with_one_crashed_takes_four_requests_and_three_votes(simulate):
    run = simulate(FORCED_ELECTION, seed=1, overrides=[with_faults(CRASH_OF_N5, CANDIDACY_OF_N1)])
    types = [row.type for row in sent_messages(run)]
    assert (types.count("request_vote"), types.count("vote")) == (4, 3)
    assert run.outcomes("who-leads") == ["ok"]


@pytest.mark.thorough
@pytest.mark.parametrize(("options", "per_voter"), [("pre_vote = true", 4), ("pre_vote = false", 2)])
def test_uncontested_election_message_count(options, per_voter, simulate):
    run = simulate(
        "raft-election/no-fault", seed=1, overrides=[f"system.options.{options}", "duration=1s", "grace=100ms"]
    )
    assert run.metric("messages-per-election") == per_voter * 4  # Four other voters.


@pytest.mark.thorough
def test_leader_with_a_minority_confirms_nothing_and_steps_down(simulate):
    run = simulate("raft-election/leader-in-minority", seed=3)
    assert run.verdict == "pass"
    assert run.metric("availability", phase="faults", side="minority") == 0
    assert "no-quorum" in [event["why"] for event in run.events("stepped_down")]


@pytest.mark.thorough
def test_pre_vote_prevents_disruption_by_a_returning_follower(simulate):
    assert simulate("raft-election/rejoin", seed=2, overrides=["workload.rate=10"]).metric("leader-changes") == 1
    assert (
        simulate("raft-election/rejoin-no-pre-vote", seed=2, overrides=["workload.rate=10"]).metric("leader-changes")
        > 1
    )


@pytest.mark.conformance
def test_leader_that_receives_nothing_blocks_clients_until_check_quorum(simulate):
    unchecked = simulate("raft-election/deaf-leader-unchecked", seed=2)
    checked = simulate("raft-election/deaf-leader", seed=2)
    assert unchecked.metric("leader-changes") == 1
    assert checked.metric("leader-changes") == 2


@pytest.mark.thorough
def test_store_follows_the_newest_announcement_in_any_order(simulate, monkeypatch):
    """Two announcements that arrive together may be handled in either order. Here the oldest always comes last."""
    oldest_by_node = {}
    send = Replica.send

    async def send_and_repeat_oldest(self, dest, body):
        await send(self, dest, body)
        if isinstance(body, LeaderUpdate):
            await self.sleep(0.001)
            await send(self, dest, oldest_by_node.setdefault(dest, body))

    monkeypatch.setattr(Replica, "send", send_and_repeat_oldest)
    assert simulate("raft/stalled-announcement").verdict == "pass"
