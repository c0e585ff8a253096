"""Slow motion on real processes: how the factor is chosen, what it applies to, and when a run is repeated."""

import json
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from chaosctl.cli import running
from chaosctl.runner import slow_motion
from chaosctl.runner.plan import MAX_SCRIPT_STALL_S
from chaosctl.runner.recording.lateness import Lateness
from chaosctl.runner.run import run_on_processes
from chaosctl.runner.runtimes import cpu_probe
from chaosctl.runner.runtimes.delays import MachineDelay
from chaosctl.support.errors import ExitCode
from chaosctl.support.units import NS_PER_MS
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.conftest import plan_of

EXPERIMENT = """
name = "slower"
duration = "300ms"
grace = "100ms"
settle = "0ms"
seed = 1

[system]
pattern = "raft-election"
nodes = 3

[workload]
clients = 1
rate = 20
"""

TRIPLE_LATENCY = "network.latency={distribution='constant',mean='3ms'}"
SCRIPT = "workload.script=[{ at = '1ms', node = 'n1', f = 'who-leads' }]"


HEARTBEAT_S = 0.02
"""The default heartbeat of raft-election, and so the shortest timeout of EXPERIMENT."""

LATENCY_S = 0.001
"""The default latency of a link."""

NO_STALLS = cpu_probe.StallSummary(longest_s=0.0, mean_s=0.0)


def stall_needing(slowdown, limit_s):
    """Return the length of a stall that fits into `limit_s` at this slowdown, but not at the next lower one."""
    return (slowdown - 0.5) * limit_s / cpu_probe.SAFETY_FACTOR


def fake_run(verdict="pass", needs=0, *, is_suspected=False, interrupted=False):
    """Return the result of a run. If the machine has disturbed it, it `needs` a slowdown."""
    late = f"!runner messages_late mean_ns=9e6 slowdown_needed={needs}" if needs else ""
    return SimpleNamespace(
        recording=RecordingBuilder(late).recording(),
        verdict=SimpleNamespace(verdict=verdict, has_suspected_check=is_suspected),
        exit_code=ExitCode.UNKNOWN if verdict == "unknown" else ExitCode.PASSED,
        interrupted=interrupted,
    )


@pytest.mark.processes
def test_slowdown_applies_to_runner_nodes_and_disks(on_processes):
    slowdown = 4
    duration_ns, grace_ns = 300e6, 100e6  # As in EXPERIMENT.
    election_timeout_ns = 100e6  # The pattern's default minimum.
    sync_ns = 20e6
    started_s = time.monotonic()
    finished = on_processes(EXPERIMENT, overrides=["disk.sync=20ms"], slowdown=slowdown).finished
    elapsed_ns = (time.monotonic() - started_s) * 1e9

    events = finished.recording.events
    assert elapsed_ns >= slowdown * finished.recording.info.end_ns >= slowdown * (duration_ns + grace_ns)
    started = {event.node: event.time for event in events if event.event == "started"}
    first = next(event for event in events if event.event == "election_started")
    assert first.time - started[first.node] >= election_timeout_ns
    assert min(event.fields["duration_ns"] for event in events if event.event == "synced") >= sync_ns
    assert json.loads((finished.folder / "run.json").read_text())["slowdown"] == slowdown


@pytest.mark.parametrize(
    ("longest_s", "mean_s", "overrides", "slowdown"),
    [
        pytest.param(stall_needing(1, HEARTBEAT_S), 0, [], 1, id="idle"),
        pytest.param(stall_needing(15, HEARTBEAT_S), 0, [], 15, id="longest-stall"),
        pytest.param(0.19, 0, ["system.options.heartbeat=50ms"], 6, id="longer-heartbeat"),  # 1.5 * 190 / 50 = 5.7
        pytest.param(stall_needing(14, MAX_SCRIPT_STALL_S), 0, [SCRIPT], 14, id="scripted-workload"),
        pytest.param(0, stall_needing(3, LATENCY_S), [], 3, id="mean-stall"),
        pytest.param(0, stall_needing(3, LATENCY_S), [TRIPLE_LATENCY], 1, id="slower-links"),
        pytest.param(stall_needing(8, HEARTBEAT_S), stall_needing(100, LATENCY_S), [], 8, id="latency-out-of-reach"),
        pytest.param(stall_needing(100, HEARTBEAT_S), 0, [], 20, id="capped"),
    ],
)
def test_slowdown_fits_the_stalls(monkeypatch, capsys, tmp_path, *, longest_s, mean_s, overrides, slowdown):
    result = fake_run()
    spy = Mock(return_value=result)
    monkeypatch.setattr(slow_motion, "run_on_processes", spy)
    monkeypatch.setattr(cpu_probe, "measure_stalls", lambda: cpu_probe.StallSummary(longest_s, mean_s))

    assert running.run_one(plan_of(EXPERIMENT, overrides=overrides), tmp_path, simulate=False) is result

    spy.assert_called_once()
    assert spy.call_args.args[-1] == slowdown
    notice = f"This machine is busy: running {slowdown} times slower.\n" if slowdown > 1 else ""
    assert capsys.readouterr().err == notice


@pytest.mark.parametrize(
    ("nodes", "cpu_share", "slowdown"),
    [
        pytest.param(20, 0.1, 1, id="few-nodes"),
        pytest.param(100, 1.0, 15, id="idle"),
        pytest.param(100, 0.5, 30, id="half-the-cpu"),
        pytest.param(100, 0.01, 100, id="capped"),
    ],
)
def test_slowdown_grows_with_nodes_per_cpu(monkeypatch, nodes, cpu_share, slowdown):
    """100 nodes need 100 * 100 * 200 us, or 1 s on two CPUs, within five heartbeats. The margin makes that 15."""
    monkeypatch.setattr(cpu_probe, "measure_stalls", lambda: NO_STALLS._replace(cpu_share=cpu_share))
    monkeypatch.setattr(cpu_probe, "core_count", lambda: 2)
    assert cpu_probe.choose_slowdown(timeout_s=HEARTBEAT_S, latency_s=LATENCY_S, node_count=nodes) == slowdown


@pytest.mark.parametrize(
    ("runs", "slowdowns", "kept"),
    [
        pytest.param([fake_run()], [1], 0, id="undisturbed"),
        pytest.param([fake_run(needs=3), fake_run()], [1, 3], 1, id="a pass"),
        pytest.param([fake_run("unknown", 3), fake_run(needs=4), fake_run()], [1, 3, 6], 2, id="until undisturbed"),
        pytest.param([fake_run(needs=50), fake_run(needs=50)], [1, 20], 1, id="no slower than the limit"),
        pytest.param([fake_run("fail", 3)], [1], 0, id="a failure stands"),
        pytest.param([fake_run("unknown", 3, interrupted=True)], [1], 0, id="ctrl-c"),
        pytest.param([fake_run("unknown", 3, is_suspected=True), fake_run()], [1, 3], 0, id="a suspicion stays"),
        pytest.param([fake_run("unknown", 3, is_suspected=True), fake_run("fail")], [1, 3], 1, id="or is confirmed"),
    ],
)
def test_a_disturbed_run_is_repeated_more_slowly(monkeypatch, tmp_path, runs, slowdowns, kept):
    spy = Mock(side_effect=runs)
    monkeypatch.setattr(slow_motion, "run_on_processes", spy)
    monkeypatch.setattr(cpu_probe, "measure_stalls", lambda: NO_STALLS)

    assert slow_motion.run_slow_enough(plan_of(EXPERIMENT), tmp_path) is runs[kept]

    calls = spy.call_args_list
    assert [call.args[-1] for call in calls] == slowdowns
    assert len({id(call.args[0].workload) for call in calls}) == len(calls), "a workload has state"


@pytest.mark.processes
def test_a_run_that_passes_after_a_stall_says_that_it_is_disturbed(tmp_path):
    async def stall(conductor):
        while not conductor.journal.has_begun:  # noqa: ASYNC110 - the conductor has no event for tests.
            await trio.sleep(0.001)
        time.sleep(10 * HEARTBEAT_S)  # noqa: ASYNC251 - the runner gets no turn, as on a busy machine.

    finished = run_on_processes(plan_of(EXPERIMENT), tmp_path, stall)

    assert finished.verdict.verdict != "fail"
    assert finished.verdict.disturbance
    assert slow_motion.slowdown_to_repeat(finished, 1) >= 10


def test_a_single_long_sync_is_a_stall_of_its_node():
    runtime = Mock(slowdown=1, now_ns=lambda: 900 * NS_PER_MS, take_delay=lambda: MachineDelay("runner", NS_PER_MS))
    journal = Mock(zero_ns=0, runtime=runtime)
    lateness = Lateness(plan_of(EXPERIMENT).tolerance, journal)

    lateness.saw_sync("n2", late_ns=300 * NS_PER_MS)
    lateness.record_delays(message_count=10_000)

    [stall] = [call.kwargs for call in journal.event.call_args_list]
    assert (stall["process"], stall["delays"]) == ("n2", ((600 * NS_PER_MS, 300 * NS_PER_MS),))
