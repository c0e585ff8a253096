"""Slow motion on real processes: how the factor is chosen, what it applies to, and when a run is repeated."""

import json
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from chaosctl.cli import plans
from chaosctl.errors import ExitCode
from chaosctl.runner import slow_motion
from chaosctl.runner.plan import MAX_SCRIPT_STALL_S, Plan, TimeLimit
from chaosctl.runtimes import cpu_probe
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
    result = SimpleNamespace(exit_code=ExitCode.PASSED)
    run_on_processes = Mock(return_value=result)
    monkeypatch.setattr(slow_motion, "run_on_processes", run_on_processes)
    monkeypatch.setattr(cpu_probe, "measure_stalls", lambda: cpu_probe.StallSummary(longest_s, mean_s))

    assert plans.run_one(plan_of(EXPERIMENT, overrides=overrides), tmp_path, simulate=False) is result

    run_on_processes.assert_called_once()
    assert run_on_processes.call_args.args[-1] == slowdown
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
    monkeypatch.setattr("os.cpu_count", lambda: 2)
    assert cpu_probe.choose_slowdown(timeout_s=HEARTBEAT_S, latency_s=LATENCY_S, node_count=nodes) == slowdown


def test_an_unknown_run_on_a_busy_machine_is_repeated_more_slowly(monkeypatch, capsys, tmp_path):
    monkeypatch.setattr(cpu_probe, "measure_stalls", lambda: NO_STALLS)
    monkeypatch.setattr(Plan, "shortest_timeout", TimeLimit(1e-6, "timeout"))  # Any machine is too busy for this.
    unreachable_threshold = ["expect.thresholds=[{metric = 'elections', min = 1e6}]"]
    finished = plans.run_one(plan_of(EXPERIMENT, overrides=unreachable_threshold), tmp_path, simulate=False)
    assert "repeating it 20 times slower" in capsys.readouterr().err
    assert finished.verdict.why.endswith("Stop other programs and repeat.")
    assert len(list(tmp_path.glob("*/2*/run.json"))) == 2


@pytest.mark.parametrize(
    ("has_suspected_check", "second_verdict", "index_of_kept_run"),
    [(True, "pass", 0), (True, "fail", 1), (False, "pass", 1)],
)
def test_a_slower_repetition_confirms_a_suspected_check_but_does_not_clear_it(
    monkeypatch, tmp_path, has_suspected_check, second_verdict, index_of_kept_run
):
    first = SimpleNamespace(has_suspected_check=has_suspected_check)
    runs = [
        SimpleNamespace(exit_code=ExitCode.UNKNOWN, recording=None, verdict=first),
        SimpleNamespace(verdict=SimpleNamespace(verdict=second_verdict)),
    ]
    remaining_runs = iter(runs)
    monkeypatch.setattr(cpu_probe, "measure_stalls", lambda: NO_STALLS)
    monkeypatch.setattr(slow_motion, "slowdown_needed", lambda _: 5)
    monkeypatch.setattr(slow_motion, "run_on_processes", lambda *_: next(remaining_runs))
    assert slow_motion.run_slow_enough(plan_of(EXPERIMENT), tmp_path) is runs[index_of_kept_run]
