"""What Raft's log replication promises (Ongaro and Ousterhout 2014, sections 5.3 and 5.4).

A, B and C are log entries of the terms 1, 2 and 3. Indexes start at 1. For a read, `ReadIndex` asks the leader
which index must be applied first.

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

import pytest

from chaosctl.patterns.consensus.raft import Appended, AppendEntries, Entry, RaftLogOptions, Replica
from chaosctl.patterns.consensus.state_machine import Command, ReadIndex, ReadIndexOk, Submit
from tests.patterns.fake_calls import FakeCalls

A, B, C = (Entry(term, Command("c1", term, "write", 0, term)) for term in (1, 2, 3))


async def start_replica(*log: Entry, term: int = 0) -> tuple[Replica, FakeCalls]:
    """Return n1 as a follower that started with this log and term on its disk."""
    calls = FakeCalls("n1", ["n1", "n2", "n3"], RaftLogOptions(), ["voter", "store"])
    calls.store.put("vote", (term, ""))
    for index, entry in enumerate(log, 1):
        calls.store.put(f"log/{index:012}", entry)
    role = Replica(calls)
    await role.start()
    calls.log.clear()
    return role, calls


async def start_leader(*log: Entry, term: int) -> tuple[Replica, FakeCalls]:
    """Return n1 as the leader of `term`. It has appended a no-op to `log`."""
    role, calls = await start_replica(*log, term=term - 1)
    await role.become_candidate()
    await role.count_vote(term, "n2")
    await role.replicate()
    calls.log.clear()
    return role, calls


def append_request(entries: list[Entry], previous: tuple[int, int], term: int = 3, committed: int = 0) -> AppendEntries:
    """Return a request from n2. `previous` is the (term, index) of the entry before `entries`."""
    return AppendEntries(
        src="n2",
        term=term,
        round=1,
        prev_log_index=previous[1],
        prev_log_term=previous[0],
        entries=entries,
        leader_commit=committed,
    )


# One replica.


@pytest.mark.trio
async def test_follower_syncs_before_it_acknowledges():
    role, calls = await start_replica(A)
    await role.on_append_entries(append_request([C], previous=(1, 1)))
    assert calls.position("put", "log/000000000002") < calls.position("sync", "append") < calls.position("reply", "n2")


@pytest.mark.trio
@pytest.mark.parametrize("previous", [(2, 1), (3, 2)], ids=["of another term", "not there"])
async def test_follower_refuses_entries_if_prev_log_differs(previous):
    role, calls = await start_replica(A)
    await role.on_append_entries(append_request([C], previous, committed=2))
    assert calls.replied == [Appended(term=3, round=1, success=False, index=previous[1] - 1)]
    assert (role.log, role.commit_index) == ([A], 0)


@pytest.mark.trio
async def test_leader_does_not_retry_immediately_below_match_index():
    role, calls = await start_leader(A, B, term=3)
    await role.on_appended(Appended(src="n2", term=3, round=1, success=True, index=2))
    calls.log.clear()
    await role.on_appended(Appended(src="n2", term=3, round=1, success=False, index=0))
    assert not calls.sent


@pytest.mark.trio
async def test_conflict_truncates_the_log():
    role, _ = await start_replica(A, B, B, term=2)
    await role.on_append_entries(append_request([C], previous=(1, 1)))
    assert role.log == [A, C]


@pytest.mark.trio
async def test_stale_append_does_not_truncate():
    role, _ = await start_replica(A, B, C, term=3)
    await role.on_append_entries(append_request([B], previous=(1, 1)))
    assert role.log == [A, B, C]


@pytest.mark.trio
async def test_follower_commits_only_verified_entries():
    role, _ = await start_replica(A, B, term=2)
    await role.on_append_entries(append_request([], previous=(1, 1), committed=2))
    assert role.commit_index == 1


@pytest.mark.trio
async def test_leader_commits_no_entry_of_an_earlier_term_by_counting():
    role, _ = await start_leader(A, B, term=4)
    await role.on_appended(Appended(src="n2", term=4, round=1, success=True, index=2))
    assert role.commit_index == 0
    await role.on_appended(Appended(src="n2", term=4, round=1, success=True, index=3))
    assert role.commit_index == 3


@pytest.mark.trio
async def test_leader_goes_back_to_where_a_follower_agrees():
    role, calls = await start_leader(A, B, term=4)
    await role.on_appended(Appended(src="n2", term=4, round=1, success=False, index=0))
    sent = calls.sent_of_type(AppendEntries)
    assert [(body.prev_log_term, body.prev_log_index) for body in sent] == [(0, 0)]
    assert [entry.term for entry in sent[0].entries] == [1, 2, 4]


@pytest.mark.trio
async def test_command_that_is_under_way_is_not_appended_twice():
    role, _ = await start_leader(term=1)
    for _ in range(2):
        await role.on_submit(Submit(src="n2", command=A.command))
    assert [entry.command.f for entry in role.log] == ["noop", "write"]


@pytest.mark.trio
async def test_heartbeat_round_confirms_only_earlier_reads():
    role, calls = await start_leader(A, B, term=4)
    await role.leadership.begin_round()
    await role.on_read_index(ReadIndex(src="n3", client="c1", number=1))
    await role.on_appended(Appended(src="n2", term=4, round=1, success=True, index=3))
    assert not calls.replied
    await role.on_read_index(ReadIndex(src="n3", client="c1", number=2))
    await role.on_appended(Appended(src="n2", term=4, round=2, success=True, index=3))
    assert calls.replied == [ReadIndexOk(client="c1", number=1, slot=3)]


@pytest.mark.trio
async def test_reads_that_arrive_during_a_round_share_the_next_one():
    role, calls = await start_leader(term=1)
    for number in range(10):
        await role.on_read_index(ReadIndex(src="n1", client="c1", number=number))
    assert [append.round for append in calls.sent_of_type(AppendEntries)] == [1, 1]  # One for each follower.
    for round_ in (1, 2):
        await role.on_appended(Appended(src="n2", term=1, round=round_, success=True, index=0))
    assert [append.round for append in calls.sent_of_type(AppendEntries)] == [1, 1, 2, 2]
    assert [answer.number for answer in calls.replied] == list(range(10))


@pytest.mark.trio
async def test_periodic_round_replaces_the_lost_round_of_a_read():
    role, calls = await start_leader(term=1)
    await role.on_read_index(ReadIndex(src="n1", client="c1", number=1))
    await role.leadership.begin_round()
    await role.on_appended(Appended(src="n2", term=1, round=2, success=True, index=1))
    assert calls.replied == [ReadIndexOk(client="c1", number=1, slot=1)]


@pytest.mark.trio
@pytest.mark.parametrize(("submitter", "told"), [("n1", 0), ("n3", 1)])
async def test_commit_is_announced_only_to_a_follower_whose_client_waits(submitter, told):
    role, calls = await start_leader(term=1)
    await role.on_appended(Appended(src="n2", term=1, round=0, success=True, index=1))
    await role.on_submit(Submit(src=submitter, command=A.command))
    calls.log.clear()
    await role.on_appended(Appended(src="n2", term=1, round=0, success=True, index=2))
    assert [append.leader_commit for append in calls.sent_of_type(AppendEntries)] == [2] * told


@pytest.mark.trio
async def test_read_waits_for_the_no_op_of_a_new_leader():
    role, calls = await start_leader(A, B, term=4)
    await role.on_read_index(ReadIndex(src="n3", client="c1", number=1))
    await role.on_appended(Appended(src="n2", term=4, round=1, success=False, index=1))
    assert (role.commit_index, calls.replied) == (0, [ReadIndexOk(client="c1", number=1, slot=3)])


# Whole runs.


@pytest.mark.conformance
def test_log_survives_a_leader_crash(simulate):
    run = simulate("raft/crash")
    assert run.verdict == "pass"
    # At 150 operations per second, one is due within 10 ms of the crash, and waits for the new leader.
    assert run.metric("latency-max") > 1000 * run.metric("failover-time") - 10
    assert run.metric("lost-writes") == run.metric("stale-reads") == 0
