"""Clients fail over, so that availability describes the system. Each expected value is counted by hand."""

from collections import Counter

import pytest

from chaosctl.recording.calls import calls_of, workload_calls
from chaosctl.support.units import NS_PER_S

RAFT = """
name = "failover"
seed = 1
duration = "6s"
system = { pattern = "raft", nodes = 3 }
workload = { rate = 60, timeout = "1s" }
"""

STICKY = "workload.sticky=true"


def faults(*tables: str) -> str:
    """Return the override for faults that all last from 1 s to 5 s."""
    return "faults=[" + ", ".join(f'{{ {table}, at = "1s", duration = "4s" }}' for table in tables) + "]"


CRASH = 'kind = "crash", target = "follower"'
ONE_TIMEOUT_LOST = 1 - 1 / 3 * 1 / 4  # A third of the clients lose one second of four.


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("overrides", "expected"),
    [
        pytest.param([faults(CRASH)], 1, id="a crash is noticed at once"),
        pytest.param([faults(CRASH), STICKY], 2 / 3, id="sticky clients stay"),
        pytest.param([faults(CRASH), "workload.hang_up=false"], ONE_TIMEOUT_LOST, id="a crash without hang_up"),
        pytest.param([faults(f'{CRASH}, disk = "lose-unsynced"')], ONE_TIMEOUT_LOST, id="a power cut"),
        pytest.param([faults('kind = "pause", target = "follower"')], ONE_TIMEOUT_LOST, id="a pause"),
        pytest.param(
            [faults('kind = "loss", from = "n2", to = "clients", probability = 1.0')],
            ONE_TIMEOUT_LOST,
            id="lost answers",
        ),
        pytest.param(
            [faults('kind = "partition", shape = "isolate", target = "follower"')], 2 / 3, id="an isolated node"
        ),
        pytest.param([faults('kind = "crash", target = ["n1", "n2"]'), "system.nodes=4"], 0, id="two of four"),
        pytest.param([faults(CRASH, CRASH), "system.nodes=5"], 1, id="two of five"),
        pytest.param(
            [faults('kind = "pause", target = ["n3", "n4"]'), "system.nodes=5"], 1 - 2 / 5 * 1 / 4, id="two paused"
        ),
    ],
)
def test_availability_during_a_fault(simulate, overrides, expected):
    run = simulate(RAFT, overrides=overrides)
    assert run.verdict == "pass", run.why
    assert run.metric("availability", phase="faults") == pytest.approx(expected, abs=0.01)
    assert run.metric("availability", phase="after") > 0.9


@pytest.mark.conformance
def test_clients_of_a_crashed_node_stay_on_its_side(simulate):
    partition = 'kind = "partition", groups = [["n1", "n2"], ["rest"]]'
    run = simulate(RAFT, overrides=["system.nodes=5", faults(partition, 'kind = "crash", target = "n2"')])
    during_fault = [call for call in workload_calls(run.finished.recording) if 1 < call.due_ns / NS_PER_S < 5]

    assert {call.invoked.node for call in during_fault if call.home == "n2"} <= {"n1", "n2"}
    assert run.metric("availability", phase="faults", side="minority") == 0


@pytest.mark.conformance
@pytest.mark.parametrize("kind", ["crash", "pause"])
def test_no_write_is_sent_twice_and_clients_return(simulate, kind):
    recording = simulate(RAFT, overrides=[faults(f'kind = "{kind}", target = "n2"')]).finished.recording
    writes = [row for row in recording.messages() if row.type == "write" and row.src.startswith("c")]
    moved = [call for call in workload_calls(recording) if call.invoked.node != call.home]

    assert len(writes) == sum(len(call.nodes) for call in calls_of(recording, "write"))  # Again only after a refusal.
    assert {call.home for call in moved} == {"n2"}
    assert max(call.due_ns for call in moved) < 5.2 * NS_PER_S


@pytest.mark.conformance
def test_a_paused_node_has_recent_requests_when_it_resumes(simulate):
    """Otherwise nothing would show that an old leader serves after its pause."""
    recording = simulate(RAFT, overrides=[faults('kind = "pause", target = "n2"')]).finished.recording
    waiting = [call for call in calls_of(recording) if call.due_ns < 5 * NS_PER_S <= call.ended_ns]
    assert Counter(call.invoked.node for call in waiting)["n2"] >= 4


FAR_CLIENTS = [
    'network.regions={ a = ["n1"], b = ["n2", "n3"], far = [] }',
    'network.round_trips={ a.b = "4ms", a.far = "6ms", b.far = "8ms" }',
]


@pytest.mark.conformance
@pytest.mark.parametrize(
    "fault", ['kind = "partition", shape = "one-way"', 'kind = "loss", probability = 1.0', 'kind = "delay"']
)
@pytest.mark.parametrize("regions", ['["far"]', '["far", "a"]'])
def test_clients_lose_one_timeout_to_a_dead_link_whatever_other_clients_see(simulate, fault, regions):
    run = simulate(
        RAFT, overrides=[*FAR_CLIENTS, f"workload.regions={regions}", faults(f'{fault}, from = "a", to = "far"')]
    )
    assert run.metric("availability", phase="faults", region="far") == pytest.approx(3 / 4, abs=0.03)


@pytest.mark.conformance
def test_clients_find_a_node_that_recovers_while_no_other_works(simulate):
    """All clients are beside n1, which stays down. n2 and n3 are silent until they resume at 4 s."""
    regions = 'network={ regions = { a = ["n1"], b = ["n2", "n3"] }, round_trips.a.b = "4ms" }'
    pause = '{ kind = "pause", target = "b", at = "1s", duration = "3s" }'
    loss = '{ kind = "loss", from = "b", to = "clients", probability = 1.0, at = "4s", duration = "200ms" }'
    schedule = f'faults=[{{ kind = "crash", target = "n1", at = "1s" }}, {pause}, {loss}]'
    run = simulate(RAFT, overrides=["system.pattern=eventual", regions, 'workload.regions=["a"]', schedule])
    late = [call for call in workload_calls(run.finished.recording) if 5 < call.due_ns / NS_PER_S < 6]
    assert all(call.is_in_time for call in late)


@pytest.mark.conformance
def test_no_probes_add_to_the_load_while_no_node_works(simulate):
    recording = simulate(RAFT, overrides=[faults('kind = "pause", target = "all"')]).finished.recording
    assert not [call for call in calls_of(recording) if call.invoked.probe and 2.5 < call.due_ns / NS_PER_S < 5]


@pytest.mark.thorough
def test_probes_take_no_client_from_the_load(simulate):
    few_clients = ["workload.clients=3", "workload.max_clients=3", "workload.rate=15"]
    run = simulate(RAFT, overrides=[*few_clients, faults('kind = "pause", target = "follower"')])
    late = [call for call in workload_calls(run.finished.recording) if 3 < call.due_ns / NS_PER_S < 5]
    assert all(call.is_in_time for call in late)


CRASH_AFTER_ANSWER = """
name = "answer-before-reset"
seed = 1
duration = "1s"
system = { pattern = "single", nodes = 1, broken = "ack-before-fsync" }
network = { latency = "5ms" }
disk = { sync = "5ms" }
workload = { rate = 20, options = { keys = 1, reads = 0.7 } }
faults = [{ kind = "crash", target = "n1", when = { message = "write_ok", nth = 2 }, restart_after = "50ms" }]
"""


def test_an_answer_that_has_left_arrives_before_the_connection_breaks(simulate):
    assert "linearizable" in simulate(CRASH_AFTER_ANSWER).violated


SLOW_REPLICATION = """
name = "new-session"
duration = "2s"
system = { pattern = "eventual", nodes = 3, options = { handoff = false } }
network = { latency = "5ms", links = [{ from = "replica", to = "replica", latency = "100ms" }] }
workload = { clients = 3, options = { keys = 1 } }
faults = [{ kind = "crash", target = "n1", at = "500ms", restart_after = "500ms" }]
expect = { checks = ["read-your-writes"] }
"""


@pytest.mark.conformance
def test_a_client_that_fails_over_begins_a_new_session(simulate):
    run = simulate(SLOW_REPLICATION, seed=1)
    assert run.finished.verdict.checks["read-your-writes"].result == "pass"


@pytest.mark.thorough
def test_a_refused_client_asks_elsewhere_but_not_a_crashed_node(simulate):
    """Until the next election, the other nodes refuse. A request that then went to the old leader would time out."""
    election = ["system.pattern=raft-election", faults('kind = "crash", target = "leader"')]
    calls = workload_calls(simulate(RAFT, overrides=election).finished.recording)
    moved = [call for call in calls if call.last.refused_by and call.due_ns > NS_PER_S]
    assert moved
    assert not any(call.has_timed_out for call in moved)
