"""Clients and the runner find the node that serves, without hiding a node that should. The system is keeper.py."""

import re
from collections import Counter
from pathlib import Path

import pytest

from chaosctl.recording.calls import calls_of, workload_calls
from chaosctl.search.shrink.single_messages import script_of
from chaosctl.support.units import NS_PER_S

KEEPER = f"""
name = "keeper"
seed = 1
duration = "2s"
system = {{ pattern = "{Path(__file__).with_name("keeper.py").as_posix()}", nodes = 3 }}
workload = {{ rate = 60, timeout = "400ms" }}
"""

SHORT_PAUSE = 'faults=[{ kind = "pause", target = "n2", at = "1s", duration = "50ms" }]'


@pytest.mark.thorough
@pytest.mark.parametrize(("overrides", "expected"), [([], 1), (["workload.sticky=true"], 1 / 3)])
def test_only_sticky_clients_miss_the_one_node_that_serves(simulate, overrides, expected):
    run = simulate(KEEPER, overrides=overrides)
    assert run.verdict == "pass", run.why
    assert run.metric("availability") == pytest.approx(expected, abs=0.01)


@pytest.mark.thorough
def test_each_operation_starts_at_home_and_asks_no_node_twice(simulate):
    recording = simulate(KEEPER, overrides=["system.options.writes_until=1"]).finished.recording
    writes_sent = Counter(
        (row.dest, bytes(row.body).partition(b',"msg_id"')[0]) for row in recording.messages() if row.type == "write"
    )
    calls = workload_calls(recording)

    assert {call.invoked.node == call.home for call in calls} == {True}
    assert {len(call.nodes) for call in calls if not call.has_result} == {3}
    assert set(writes_sent.values()) == {1}


def test_a_correct_no_does_not_move(simulate):
    recording = simulate(KEEPER, overrides=["workload.options.cas=0.5", "workload.burst=6"]).finished.recording
    refused = [call for call in calls_of(recording, "cas") if call.error == "precondition-failed"]
    assert {call.node for call in refused} == {"n1"}
    assert all(call.has_result for call in workload_calls(recording))


@pytest.mark.thorough
def test_followers_are_still_tested(simulate):
    run = simulate(KEEPER, overrides=["system.options.followers_read_until=2"])
    assert run.finished.verdict.checks["linearizable"].result == "fail"


@pytest.mark.thorough
def test_a_moved_write_obliges_no_later_read_at_home(simulate):
    overrides = ["system.options.followers_read_until=2", 'expect.checks=["read-your-writes"]']
    assert simulate(KEEPER, overrides=overrides).finished.verdict.checks["read-your-writes"].result == "pass"


@pytest.mark.thorough
def test_an_operation_does_not_cross_a_partition(simulate):
    partition = 'faults=[{ kind = "partition", groups = [["n1", "n2"], ["n3"]], at = "500ms", duration = "1s" }]'
    run = simulate(KEEPER, overrides=[partition])
    assert run.metric("availability", phase="faults", side="majority") == 1
    assert run.metric("availability", phase="faults", side="minority") == 0


@pytest.mark.thorough
def test_clients_of_followers_return_to_a_leader_that_was_silent(simulate):
    pause = 'faults=[{ kind = "pause", target = "n1", at = "500ms", duration = "1s" }]'
    run = simulate(KEEPER, overrides=[pause, "duration=3s"])
    assert all(call.has_result for call in workload_calls(run.finished.recording) if call.due_ns > 1.6 * NS_PER_S)


@pytest.mark.thorough
def test_the_script_of_a_run_sends_a_moved_operation_where_it_was_served(simulate):
    finished = simulate(KEEPER).finished
    steps = script_of(finished.plan, finished.recording, 2)
    assert Counter(step.node for step in steps) == {"n1": pytest.approx(120, abs=1)}


@pytest.mark.conformance
def test_the_report_counts_refusals_by_node(program, tmp_path):
    """Of 132 operations, 44 begin at each node. Those of n2 go on to n3, and then all go to n1."""
    (tmp_path / "keeper.toml").write_text(KEEPER)
    report = " ".join(program.run("run", "--simulate", "--all", "keeper.toml").stdout.split())
    assert re.search(r"n3\D+88\D+88\D+n2\D+44\D+44", report)


@pytest.mark.thorough
def test_final_reads_find_a_leader_that_has_moved_since_the_last_request(simulate):
    run = simulate(KEEPER, overrides=["system.options.hand_over_at=2.5"])
    assert run.verdict == "pass", run.why
    assert {call.node for call in calls_of(run.finished.recording) if call.invoked.final and call.has_result} == {"n3"}


@pytest.mark.thorough
def test_a_probe_writes_even_if_the_load_has_stopped_drawing_writes(simulate):
    only_reads_and_cas = "workload.options={ keys = 1, reads = 0.5, cas = 0.5 }"
    run = simulate(KEEPER, overrides=[only_reads_and_cas, SHORT_PAUSE, "system.options.writes_until=1"])
    assert run.finished.verdict.checks["progress"].result == "fail"
    assert 'kept failing "write"' in run.why


@pytest.mark.thorough
def test_a_probe_reads_the_key_after_a_refused_cas(simulate):
    """The load has only cas, and the value changes unseen: during the load, and again after the final read."""
    overrides = ["system.nodes=1", "system.options.changes_from=1", "workload.options={ keys = 1, reads = 0, cas = 1 }"]
    run = simulate(KEEPER, overrides=overrides)
    assert run.finished.verdict.checks["progress"].result == "pass", run.why


@pytest.mark.conformance
def test_a_start_that_operations_outlast_by_moving_does_not_lower_the_throughput(simulate):
    """The leader needs 2 ms for each task. While it is elected, each operation visits many of the 34 nodes."""
    run = simulate("leader-workers/bottleneck", overrides=["system.nodes=34"])
    assert run.metric("throughput") == pytest.approx(500, rel=0.01)
