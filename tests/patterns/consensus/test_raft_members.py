"""What an operator can do to Raft (Ongaro's thesis, 3.10 and 4). n1 leads first, and n4 and n5 are spares."""

import pytest

from chaosctl.recording.calls import workload_calls
from tests.patterns.runs import sent_messages, with_faults

CLUSTER = """
duration = "2500ms"
grace = "500ms"
system = { pattern = "raft", nodes = 5, options = { spares = ["n4", "n5"] } }
workload.rate = 30
"""


def campaign(node, at):
    return {"kind": "operator", "command": "campaign", "target": node, "at": at}


def change(command, node, at):
    return {"kind": "operator", "command": command, "target": "n2", "arguments": {"node": node}, "at": at}


def crash(node, at, **keys):
    return {"kind": "crash", "target": node, "at": at, **keys}


@pytest.fixture
def operate(simulate):
    def run(*faults, overrides=()):
        return simulate(CLUSTER, overrides=[with_faults(campaign("n1", "0s"), *faults), *overrides])

    return run


def last_members(run):
    return run.events("members_committed")[-1]["members"]


@pytest.mark.thorough
def test_a_cluster_that_has_grown_to_five_survives_two_crashes(operate):
    run = operate(change("add", "n4", "300ms"), change("add", "n5", "300ms"), crash(["n1", "n3"], "1s"))
    assert run.verdict == "pass"
    assert last_members(run) == ["n1", "n2", "n3", "n4", "n5"]
    assert run.metric("downtime") < 0.8


@pytest.mark.thorough
def test_a_removed_leader_disturbs_nobody_and_clients_leave_it(operate):
    run = operate(change("remove", "n1", "300ms"))
    assert run.verdict == "pass"
    assert last_members(run) == ["n2", "n3"]
    assert len(run.events("became_leader")) == 2
    assert not [row for row in sent_messages(run) if row.time > 1.5e9 and row.dest == "n1"]


@pytest.mark.thorough
def test_a_node_that_cannot_catch_up_gets_no_vote_and_the_run_says_so(operate):
    run = operate(crash("n4", "100ms"), change("add", "n4", "300ms"), crash("n2", "1s", duration="100ms"))
    assert run.verdict == "unknown"
    assert "did not catch up" in run.why
    assert not run.events("members_committed")


@pytest.mark.conformance
def test_a_handover_under_load_needs_no_timeout(operate):
    run = operate(campaign("n3", "1s"), overrides=["workload.rate=400", "system.options.election_timeout_min=1s"])
    assert [event["node"] for event in run.events("became_leader")] == ["n1", "n3"]
    assert run.metric("downtime") < 0.1


@pytest.mark.thorough
def test_without_a_leader_a_node_stands_at_once(operate):
    overrides = ["system.options.election_timeout_min=5s", "system.options.check_quorum=false"]
    run = operate(crash("n1", "1s"), campaign("n3", "1200ms"), overrides=overrides)
    assert [event["node"] for event in run.events("became_leader")] == ["n1", "n3"]


@pytest.mark.thorough
def test_an_emptied_follower_is_refilled(operate):
    run = operate(crash("n3", "500ms", duration="100ms", disk="wipe"), crash("n2", "1200ms"))
    assert run.verdict == "pass"
    assert run.metric("downtime") < 0.5


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("load", ["rate = 60", 'rate = 60, arrivals = "poisson"', "clients = 5"])
def test_a_node_has_clients_only_while_it_is_a_member(simulate, load):
    text = CLUSTER.replace("workload.rate = 30", f'workload = {{ {load} }}\nnetwork.latency = "10ms"')
    faults = with_faults(campaign("n1", "0s"), change("add", "n4", "500ms"), change("remove", "n3", "1s"))
    recording = simulate(text, overrides=[faults, "duration=1500ms"]).finished.recording
    commits = [row for row in recording.events if row.event == "members_committed"]
    added_ns = min(row.time for row in commits if "n4" in row.fields["members"])
    removed_ns = min(row.time for row in commits if "n3" not in row.fields["members"])

    def homes_between(start_ns, end_ns):
        return {call.home for call in workload_calls(recording) if start_ns < call.due_ns < end_ns}

    assert homes_between(-1, added_ns) == {"n1", "n2", "n3"}
    assert homes_between(added_ns, removed_ns) == {"n1", "n2", "n3", "n4"}
    assert homes_between(removed_ns, recording.info.end_ns) == {"n1", "n2", "n4"}


@pytest.mark.thorough
def test_the_only_client_moves_to_a_member_when_its_node_is_removed(simulate):
    text = CLUSTER.replace("workload.rate = 30", 'workload.clients = 1\nnetwork.latency = "10ms"')
    run = simulate(text, overrides=[with_faults(campaign("n2", "0s"), change("remove", "n1", "300ms"))])
    assert {call.node for call in workload_calls(run.finished.recording) if 2e9 < call.due_ns < 3e9} == {"n2"}
