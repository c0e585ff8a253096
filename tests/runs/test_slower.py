"""A run on real processes can go slower than real time, and every part of it by the same factor."""

import json
import time
from types import SimpleNamespace

import pytest

from chaosctl.cli import plans
from chaosctl.errors import ExitCode
from chaosctl.runner import run as running_plans
from chaosctl.runner.plan import Plan, TimeLimit
from chaosctl.runtimes import delays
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

SCRIPT = "workload.script=[{ at = '1ms', node = 'n1', f = 'who-leads' }]"


def test_slowdown_applies_to_runner_nodes_and_disks(on_processes):
    duration_ns, grace_ns, election_timeout_ns, sync_ns = 300e6, 100e6, 100e6, 20e6
    begun = time.monotonic()
    finished = on_processes(EXPERIMENT, overrides=["disk.sync=20ms"], slowdown=4).finished
    elapsed_ns = (time.monotonic() - begun) * 1e9

    events = finished.recording.events
    assert elapsed_ns >= 4 * finished.recording.info.end_ns >= 4 * (duration_ns + grace_ns)
    started = {event.node: event.time for event in events if event.event == "started"}
    first = next(event for event in events if event.event == "election_started")
    assert first.time - started[first.node] >= election_timeout_ns
    assert min(event.fields["duration_ns"] for event in events if event.event == "synced") >= sync_ns
    assert json.loads((finished.folder / "run.json").read_text())["slowdown"] == 4


@pytest.mark.parametrize(
    ("stalls", "overrides", "message"),
    [
        ((0.004, 0.0), [], ""),
        ((0.004, 0.0015), [], "This machine is busy: running 3 times slower.\n"),
        ((0.004, 0.0015), ["network.latency={distribution='constant',mean='3ms'}"], ""),
        ((0.1, 0.08), [], "This machine is busy: running 8 times slower.\n"),  # No factor helps the links.
        ((0.19, 0.0), [], "This machine is busy: running 15 times slower.\n"),
        ((0.19, 0.0), ["system.options.heartbeat=50ms"], "This machine is busy: running 6 times slower.\n"),
        ((0.045, 0.0), [], "This machine is busy: running 4 times slower.\n"),
        ((0.045, 0.0), [SCRIPT], "This machine is busy: running 14 times slower.\n"),
        ((9.0, 0.0), [], "This machine is busy: running 20 times slower.\n"),
    ],
)
def test_slowdown_follows_from_stalls_timeouts_and_latency(monkeypatch, capsys, tmp_path, stalls, overrides, message):
    monkeypatch.setattr(delays, "probe", lambda: delays.Stalls(*stalls))
    factors = []
    run = SimpleNamespace(exit_code=ExitCode.PASSED)
    monkeypatch.setattr(running_plans, "run_on_processes", lambda *given: factors.append(given[-1]) or run)
    assert plans.run_one(plan_of(EXPERIMENT, overrides=overrides), tmp_path, simulate=False) is run
    assert capsys.readouterr().err == message
    assert len(factors) == 1
    assert f"{factors[0]:g}" in (message or "1")


@pytest.mark.parametrize(("nodes", "share", "factor"), [(20, 0.1, 1), (100, 1.0, 15), (100, 0.5, 30), (100, 0.01, 100)])
def test_slowdown_grows_with_nodes_per_cpu(monkeypatch, nodes, share, factor):
    monkeypatch.setattr(delays, "probe", lambda: delays.Stalls(0.0, 0.0, share))
    monkeypatch.setattr("os.cpu_count", lambda: 2)
    assert delays.choose_slowdown(shortest_timeout=0.02, latency=0.001, nodes=nodes) == factor


def test_an_unknown_run_on_a_busy_machine_is_repeated_more_slowly(monkeypatch, capsys, tmp_path):
    monkeypatch.setattr(delays, "probe", lambda: delays.Stalls(0.0, 0.0))
    monkeypatch.setattr(Plan, "shortest_timeout", TimeLimit(1e-6, "timeout"))  # Any machine is too busy for this.
    nothing_proven = ["expect.thresholds=[{metric = 'elections', min = 1e6}]"]
    finished = plans.run_one(plan_of(EXPERIMENT, overrides=nothing_proven), tmp_path, simulate=False)
    assert "repeating it 20 times slower" in capsys.readouterr().err
    assert finished.verdict.why.endswith("Stop other programs and repeat.")
    assert len(list(tmp_path.glob("*/2*/run.json"))) == 2


@pytest.mark.parametrize(
    ("has_suspected_check", "again", "kept"), [(True, "pass", 0), (True, "fail", 1), (False, "pass", 1)]
)
def test_a_slower_repetition_confirms_a_suspected_check_but_does_not_clear_it(
    monkeypatch, tmp_path, has_suspected_check, again, kept
):
    first = SimpleNamespace(has_suspected_check=has_suspected_check)
    runs = [
        SimpleNamespace(exit_code=ExitCode.UNKNOWN, recording=None, verdict=first),
        SimpleNamespace(verdict=SimpleNamespace(verdict=again)),
    ]
    waiting = iter(runs)
    monkeypatch.setattr(delays, "probe", lambda: delays.Stalls(0.0, 0.0))
    monkeypatch.setattr(running_plans, "slowdown_needed", lambda _: 5)
    monkeypatch.setattr(running_plans, "run_on_processes", lambda *_: next(waiting))
    assert running_plans.run_slow_enough(plan_of(EXPERIMENT), tmp_path) is runs[kept]
