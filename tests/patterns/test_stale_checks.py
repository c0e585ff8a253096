"""No role acts on a check that an `await` has made stale.

Most tests let other handlers run inside one call of a role, as a `stall` fault does.
"""

from unittest.mock import AsyncMock

import pytest

from chaosctl import ErrorCode, RpcError
from chaosctl.node.clock import ForwardClock
from chaosctl.patterns.composite.leader_workers import protocol
from chaosctl.patterns.composite.leader_workers.leader import LeaderTerm
from chaosctl.patterns.composite.leader_workers.supervisor import Supervisor
from chaosctl.patterns.composite.leader_workers.worker import Worker
from chaosctl.patterns.consensus import paxos, raft
from chaosctl.patterns.consensus.state_machine import LeaderUpdate
from chaosctl.patterns.elections import bully, lease, raft_election, ring
from chaosctl.patterns.elections.leadership import WhoLeads
from tests.mutants.mutant import installed
from tests.mutants.raft import RAFT
from tests.patterns.fake_calls import FakeCalls


async def start(role_class, options, *roles):
    """Return a role on n2, one of three nodes, and its calls."""
    calls = FakeCalls("n2", ["n1", "n2", "n3"], options, list(roles))
    calls.rpc = AsyncMock()
    role = role_class(calls)
    await role.start()
    calls.log.clear()
    return role, calls


def during_next(owner, call, meanwhile):
    """Run `meanwhile` inside the next such call, before that takes effect."""
    original = getattr(owner, call)

    async def stalled(*arguments):
        setattr(owner, call, original)
        await meanwhile()
        return await original(*arguments)

    setattr(owner, call, stalled)


async def run_spawned(calls):
    for task in calls.first_arguments("spawn"):
        await task()


# Consensus.


@pytest.mark.thorough
def test_raft_counts_no_acknowledgement_that_stalled_for_two_terms(simulate):
    (mutant,) = (mutant for mutant in RAFT if mutant.name == "stale-ack")
    assert simulate(mutant.text).verdict == "pass"
    with installed(mutant):
        assert mutant.check in simulate(mutant.text).violated


@pytest.mark.trio
async def test_raft_announces_a_leader_again_if_its_announcement_was_overtaken():
    role, calls = await start(raft.Replica, raft.RaftLogOptions(), "voter", "store")

    async def hear_n1(term):
        heartbeat = raft.AppendEntries(
            src="n1", term=term, round=1, prev_log_index=0, prev_log_term=0, entries=[], leader_commit=0
        )
        await role.on_append_entries(heartbeat)

    async def lose_the_leader():
        await hear_n1(term=1)
        await role.adopt_term(2)
        await run_spawned(calls)

    during_next(calls, "send", lose_the_leader)
    await hear_n1(term=1)
    await hear_n1(term=2)
    assert max(calls.sent_of_type(LeaderUpdate), key=lambda body: body.number).leader == "n1"


@pytest.mark.trio
async def test_old_raft_leader_sends_no_heartbeat_of_the_next_term():
    role, calls = await start(raft_election.Voter, raft_election.RaftOptions(), "voter")
    await role.become_candidate()
    await role.count_vote(1, "n1")
    for client in ("c1", "c2"):  # The second one waits for a round of its own.
        await role.on_who_leads(WhoLeads(src=client))
    during_next(calls, "reply", lambda: role.adopt_term(2))
    await role.on_heartbeat_ack(raft_election.HeartbeatAck(src="n1", term=1, round=1))
    assert {body.term for body in calls.sent_of_type(raft_election.Heartbeat)} == {1}


@pytest.mark.trio
async def test_proposer_answers_with_a_value_that_was_chosen_while_it_asked_another():
    role, calls = await start(paxos.Proposer, paxos.PaxosOptions(proposers="distinguished"), "proposer", "acceptor")
    calls.rpc.side_effect = RpcError(ErrorCode.TIMEOUT, "n1 is down")

    async def choose():
        await role.on_propose(paxos.Propose(src="c1", value=1))
        for node in ("n2", "n3"):
            await role.on_promise(paxos.Promise(src=node, ballot=role.ballot))
        for node in ("n2", "n3"):
            await role.on_accepted(paxos.Accepted(src=node, ballot=role.ballot))

    during_next(calls, "rpc", choose)
    await role.on_propose(paxos.Propose(src="c2", value=2))
    assert calls.replied == [paxos.ProposeOk(value=1)] * 2


# Elections.


@pytest.mark.trio
async def test_bully_does_not_depose_a_higher_member_that_won_while_it_refused_a_client():
    role, calls = await start(bully.Member, bully.BullyOptions(), "member")
    role.rounds.add_waiter(WhoLeads(src="c1"))
    during_next(calls, "reply", lambda: role.on_coordinator(bully.Coordinator(src="n3", term=8)))
    await role.start_election()
    await run_spawned(calls)
    assert (role.coordinator, role.term) == ("n3", 8)


@pytest.mark.trio
async def test_ring_starts_no_election_against_a_leader_that_came_while_it_refused_a_client():
    role, calls = await start(ring.RingMember, ring.RingOptions(), "ring-member")
    calls.rpc.return_value = ring.Ack(term=0)
    role.circuits.add_waiter(WhoLeads(src="c1"))
    elected = ring.Elected(src="n1", term=8, leader="n3", circuit=1, visited=["n3", "n1"])
    during_next(calls, "reply", lambda: role.on_elected(elected))
    await role.handle_silence()
    await run_spawned(calls)
    assert [type(call.args[1]) for call in calls.rpc.call_args_list] == [ring.Token, ring.Elected]


@pytest.mark.trio
async def test_grants_count_for_a_request_that_overtook_an_earlier_one():
    role, calls = await start(lease.Holder, lease.LeaseOptions(), "holder", "grantor")
    during_next(calls.store, "sync", role.request_lease)
    await role.request_lease()
    token = max(ask.token for ask in calls.sent_of_type(lease.Ask))
    for node in ("n1", "n3"):
        await role.on_granted(lease.Granted(src=node, token=token))
    assert role.is_leading


# A leader with workers.


async def start_leader(**options):
    """Return the term of a leader with cold standbys, its calls, and a function that deposes it."""
    role, calls = await start(
        Supervisor, protocol.LeaderWorkersOptions(standby="cold", **options), "supervisor", "worker"
    )
    role.leader_term = LeaderTerm(role, role.table, ForwardClock(role), epoch=1, quorum=2)
    return role.leader_term, calls, lambda: role.on_stale_epoch(protocol.StaleEpoch(epoch=2))


@pytest.mark.trio
async def test_old_leader_adds_no_task_to_its_table():
    term, calls, depose = await start_leader(assign_time=0.01)
    during_next(calls, "sleep", depose)
    await term.hand_out(7)
    await run_spawned(calls)
    assert not term.table.entries


@pytest.mark.trio
async def test_old_leader_gives_a_joining_standby_no_table():
    term, calls, depose = await start_leader()
    during_next(calls.store, "sync", depose)
    entries = [protocol.Entry(task, protocol.Fence(1, 1), "n3", run="n3/1.1") for task in (1, 2)]
    with pytest.raises(RpcError):
        await term.admit(protocol.Join(src="n1", epoch=1, entries=entries))


@pytest.mark.trio
async def test_standby_replaces_its_table_only_with_one_that_has_its_open_tasks():
    term, calls, _ = await start_leader()
    await term.admit(protocol.Join(src="n1", epoch=1, entries=[protocol.Entry(7, protocol.Fence(1, 1), "n3")]))
    (joined,) = calls.replied
    assert [entry.task for entry in joined.entries] == [7]


@pytest.mark.trio
async def test_cold_standby_counts_a_result_whose_newer_assignment_never_arrived():
    term, _, _ = await start_leader()
    term.table.save(protocol.Entry(7, protocol.Fence(1, 2), "n3"))
    term.recalled["n3"] = [protocol.HeldTask(7, protocol.Fence(1, 1), run="n3/1.1")]
    await term.complete_table()
    assert term.table.entries[7].run == "n3/1.1"


@pytest.mark.trio
async def test_old_leader_begins_no_checkpoint():
    term, calls, depose = await start_leader()
    during_next(calls, "sleep", depose)
    await term.ship_checkpoints()
    calls.rpc.assert_not_called()


@pytest.mark.trio
async def test_checkpoint_does_not_belong_to_a_session_that_began_after_it():
    term, calls, depose = await start_leader()
    during_next(calls.store, "sync", lambda: term.admit(protocol.Join(src="n1", epoch=1, entries=[])))
    during_next(calls, "rpc", depose)  # This ends the loop.
    await term.ship_checkpoints()
    (joined,) = calls.replied
    checkpoint = calls.rpc.call_args_list[0].args[1]
    assert checkpoint.session < joined.session


@pytest.mark.trio
async def test_worker_does_not_report_to_a_leader_that_was_replaced_during_its_sync():
    role, calls = await start(Worker, protocol.LeaderWorkersOptions(), "worker")
    during_next(calls.store, "sync", lambda: role.on_reconcile(protocol.Reconcile(src="n3", epoch=2)))
    await role.on_reconcile(protocol.Reconcile(src="n1", epoch=1))
    assert [body.epoch for body in calls.replied] == [2]
