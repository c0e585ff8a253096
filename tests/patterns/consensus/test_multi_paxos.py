"""What Multi-Paxos promises ("Paxos Made Simple", section 3): one phase 1 for all, no holes, and no second effect.

A ballot is (round, proposer), and a slot is a position in the log. A command is
`Command(client, number, operation, key, value)`.

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

import pytest

from chaosctl.patterns.consensus.multi_paxos import Accept, LogAcceptor, MultiPaxosOptions, Prepare, Promise
from chaosctl.patterns.consensus.state_machine import EMPTY_SNAPSHOT, Command, Compact, Machine
from chaosctl.patterns.replication.key_value import ReadOk
from chaosctl.support.errors import BadInput
from tests.patterns.fake_calls import FakeCalls

WRITE = Command("c1", 1, "write", 0, 7)
READ = Command("c1", 2, "read", 0)


async def start_acceptor(calls: FakeCalls) -> LogAcceptor:
    role = LogAcceptor(calls)
    await role.start()
    return role


# The leader stalls in the middle of the run, long enough to be replaced. The partition heals just before it resumes.
STALLED_LEADER = """
name = "held-leader"
duration = "1900ms"
grace = "500ms"
seed = 1
[system]
pattern = "multi-paxos"
nodes = 3
[network]
latency = { distribution = "uniform", min = "4ms", max = "12ms" }
[workload]
clients = 9
rate = 150
timeout = "500ms"
options = { keys = 1, reads = 0.3 }
[[faults]]
kind = "stall"
when = { failpoint = "n2/proposer.send.heartbeat:pre", nth = 90 }
duration = "900ms"
[[faults]]
kind = "partition"
shape = "isolate"
target = "n2"
when = { failpoint = "n2/proposer.send.heartbeat:pre", nth = 90 }
duration = "880ms"
"""


# An acceptor and the state machine.


@pytest.mark.trio
async def test_promise_reports_the_snapshot_slot():
    calls = FakeCalls("n1", ["n1", "n2", "n3"], MultiPaxosOptions(), ["acceptor", "proposer", "store"])
    role = await start_acceptor(calls)
    for slot in (1, 2, 3):
        await role.on_accept(Accept(src="n2", ballot=(1, "n2"), slot=slot, command=WRITE))
    await role.on_compact(Compact(src="n1", slot=2))
    role = await start_acceptor(calls)
    await role.on_prepare(Prepare(src="n3", ballot=(2, "n3"), first_slot=1))
    assert calls.replied[-1] == Promise(ballot=(2, "n3"), accepted=[(3, (1, "n2"), WRITE)], snapshot_slot=2)


def test_snapshot_keeps_replies_for_retries():
    machine = Machine(EMPTY_SNAPSHOT)
    machine.apply(WRITE)
    machine.apply(READ)
    restarted = Machine(machine.snapshot())
    restarted.apply(Command("c2", 1, "write", 0, 8))
    restarted.apply(READ)
    assert restarted.answer("c1") == ReadOk(value=7)
    assert restarted.slot == 4


# Whole runs.


@pytest.mark.conformance
def test_lagging_node_installs_a_snapshot(simulate):
    run = simulate("multi-paxos/away")
    assert run.verdict == "pass"
    assert run.events("installed")
    assert run.metric("recovery-after-fault") < 0.8


@pytest.mark.conformance
def test_stable_leader_prepares_once(simulate):
    run = simulate("multi-paxos/no-fault")
    assert len({str(event["ballot"]) for event in run.events("promised")}) == 1


def test_non_overlapping_quorums_are_rejected(simulate):
    with pytest.raises(BadInput, match="may not overlap"):
        simulate("multi-paxos/no-fault", overrides=["system.options.accept_quorum=2"])


@pytest.mark.conformance
def test_stalled_proposal_is_not_sent_under_a_later_ballot(simulate):
    run = simulate(STALLED_LEADER)
    assert run.verdict == "pass", run.why


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", ["multi-paxos", "raft"])
def test_a_log_recovers_from_a_spike_that_overloaded_its_leader(simulate, pattern):
    # At 1 ms for each message, 20 operations per second keep the leader of five nodes about half busy.
    run = simulate(f"""
        duration = "9s"
        seed = 1
        system = {{ pattern = "{pattern}", nodes = 5 }}
        cpu = {{ message = "1ms" }}
        [workload]
        rate = 20
        stages = [
            {{ duration = "1s", rate = 20 }},
            {{ duration = "0s", rate = 600 }},
            {{ duration = "1s", rate = 600 }},
            {{ duration = "0s", rate = 20 }},
        ]
    """)

    assert 1 < run.metric("overload-time") < 7
    assert run.verdict == "pass"
