"""Slow motion on real processes: how the factor is chosen, what it applies to, and when a run is repeated."""

import json
import time
from itertools import accumulate
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from chaosctl.analysis.findings.result import Verdict
from chaosctl.analysis.verdict.decide import exit_code_for
from chaosctl.cli import running
from chaosctl.runner import slow_motion
from chaosctl.runner.journaling.lateness import Lateness
from chaosctl.runner.plan import MAX_SCRIPT_STALL_S
from chaosctl.runner.planning import load_plans
from chaosctl.runner.real_time import run_on_processes
from chaosctl.runner.runtimes import cpu_probe, machine_lag
from chaosctl.runner.runtimes.machine_lag import CpuStall, MachineDelay
from chaosctl.support.units import NS_PER_MS
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.analysis.verdict.runner_events import machine_busy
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
"""The default heartbeat of raft-election, and so the shortest timer of EXPERIMENT."""

HARMLESS_S = 0.08
"""Its election timeout of 100 ms, less the heartbeat."""

LATENCY_S = 0.001
"""The default latency of a link."""

NO_STALLS = cpu_probe.StallSummary(longest_s=0.0, mean_s=0.0)


def stall_needing(slowdown, limit_s):
    """Return the length of a stall that fits into `limit_s` at this slowdown, but not at the next lower one."""
    return (slowdown - 0.5) * limit_s / cpu_probe.SAFETY_FACTOR


def fake_run(verdict="pass", needs=0, *, is_suspected=False, interrupted=False, expected="pass", is_short=False):
    """Return the result of a run. If the machine has disturbed it, it `needs` a slowdown."""
    late = f"!runner messages_late mean_ns=9e6 slowdown_needed={needs}" if needs else ""
    return SimpleNamespace(
        recording=RecordingBuilder(late).recording(),
        verdict=SimpleNamespace(
            verdict=verdict,
            has_suspected_check=is_suspected,
            as_expected=verdict == expected,
            disturbance="" if is_short else late,
        ),
        exit_code=exit_code_for(Verdict(verdict), Verdict(expected)),
        interrupted=interrupted,
    )


@pytest.mark.thorough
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


@pytest.mark.rows(quick=4)
@pytest.mark.parametrize(
    ("longest_s", "mean_s", "overrides", "slowdown"),
    [
        pytest.param(stall_needing(1, HARMLESS_S), 0, [], 1, id="idle"),
        pytest.param(stall_needing(15, HARMLESS_S), 0, [], 15, id="longest-stall"),
        pytest.param(
            0.19, 0, ["system.options.heartbeat_interval=50ms"], 6, id="longer-heartbeat"
        ),  # 1.5 * 190 / 50 = 5.7
        pytest.param(stall_needing(14, MAX_SCRIPT_STALL_S), 0, [SCRIPT], 14, id="scripted-workload"),
        pytest.param(0, stall_needing(3, LATENCY_S), [], 3, id="mean-stall"),
        pytest.param(0, stall_needing(3, LATENCY_S), [TRIPLE_LATENCY], 1, id="slower-links"),
        pytest.param(stall_needing(8, HARMLESS_S), stall_needing(100, LATENCY_S), [], 8, id="latency-out-of-reach"),
        pytest.param(stall_needing(100, HARMLESS_S), 0, [], 20, id="capped"),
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
    why = "The steps of workload.script need exact timing" if SCRIPT in overrides else "This machine is busy"
    notice = f"{why}: running {slowdown} times slower.\n" if slowdown > 1 else ""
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
    assert cpu_probe.choose_slowdown(HARMLESS_S, HEARTBEAT_S, latency_s=LATENCY_S, node_count=nodes) == slowdown


@pytest.mark.parametrize(
    ("runs", "slowdowns", "kept"),
    [
        pytest.param([fake_run()], [1], 0, id="undisturbed"),
        pytest.param([fake_run(needs=3)], [1], 0, id="a pass stands"),
        pytest.param([fake_run("unknown", 3, expected="fail"), fake_run()], [1, 3], 1, id="a hidden bug"),
        pytest.param([fake_run("unknown", 3, is_short=True)], [1], 0, id="unknown for another reason"),
        pytest.param([fake_run("unknown", 3), fake_run("unknown", 4), fake_run()], [1, 3, 6], 2, id="until decided"),
        pytest.param([fake_run("unknown", 50), fake_run("unknown", 50)], [1, 20], 1, id="no slower than the limit"),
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


@pytest.mark.thorough
@pytest.mark.processes
def test_a_run_that_passes_after_a_stall_says_that_it_is_disturbed(tmp_path):
    async def stall(conductor):
        while not conductor.journal.has_begun:  # noqa: ASYNC110 - the conductor has no event for tests.
            await trio.sleep(0.001)
        time.sleep(10 * HEARTBEAT_S)  # noqa: ASYNC251 - the runner gets no turn, as on a busy machine.

    finished = run_on_processes(plan_of(EXPERIMENT), tmp_path, stall)

    assert finished.verdict.verdict != "fail"
    assert finished.verdict.disturbance
    assert slow_motion.slowdown_to_repeat(finished, 1, needs_metrics=True) >= 3


@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.linux
def test_a_saturated_run_ends_early_and_starts_again_more_slowly(monkeypatch, tmp_path):
    monkeypatch.setattr(cpu_probe, "measure_stalls", lambda: NO_STALLS)
    monkeypatch.setattr(machine_lag, "core_count", lambda: 0.001)  # Any work is too much for so little CPU.
    monkeypatch.setattr(machine_lag, "BUSY_SHARE", 0)
    runs, notices = [], []

    def run_first_only(*arguments):
        runs.append(fake_run() if runs else run_on_processes(*arguments))
        return runs[-1]

    monkeypatch.setattr(slow_motion, "run_on_processes", run_first_only)
    plan = plan_of(EXPERIMENT, overrides=["duration=100s"])

    assert slow_motion.run_slow_enough(plan, tmp_path, notify=notices.append) is runs[1]
    assert (runs[0].verdict.verdict, runs[0].recording.complete) == ("unknown", False)
    assert len(notices) == 1
    assert notices[0].startswith("The CPU was saturated by this run's own 3 nodes and load: repeating it")


@pytest.mark.parametrize(("is_own_load", "why"), [(True, "used up by this run's own"), (False, "machine became busy")])
def test_the_notice_of_a_repetition_says_who_had_the_cpu(monkeypatch, tmp_path, is_own_load, why):
    first = fake_run("unknown", 3)
    first.recording = RecordingBuilder(machine_busy((0, 40), slowdown_needed=3, is_own_load=is_own_load)).recording()
    monkeypatch.setattr(slow_motion, "run_on_processes", Mock(side_effect=[first, fake_run()]))
    monkeypatch.setattr(cpu_probe, "measure_stalls", lambda: NO_STALLS)
    notices = []

    slow_motion.run_slow_enough(plan_of(EXPERIMENT), tmp_path, notify=notices.append)

    [notice] = notices
    assert why in notice


@pytest.mark.parametrize(("is_short", "slowdown"), [(False, 3), (True, 0)])
def test_a_pass_is_repeated_for_its_metrics_only_if_they_are_disturbed(is_short, slowdown):
    assert slow_motion.slowdown_to_repeat(fake_run(needs=3, is_short=is_short), 1, needs_metrics=True) == slowdown


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("pattern", "options", "seconds", "option"),
    [
        ("raft-election", "heartbeat_interval='90ms'", 0.01, "election_timeout_min"),
        ("multi-paxos", "lease='30ms'", 0.08, "election_timeout_min"),
        ("quorum-register", "retry_interval='50ms'", 0.1, "retry_interval"),
        ("ring", "heartbeat_interval='30ms'", 0.03, "hop_timeout"),  # Too short to wait for a heartbeat.
        ("bully", "heartbeat_interval='20ms'", 0.06, "response_timeout"),  # It waits for no heartbeat.
        ("failure-detector", "detector='fixed'", 0.23, "failure_timeout"),  # `shift` has no effect.
        ("failure-detector", "detector='nfd-s'", 0.08, "shift"),
    ],
)
def test_only_true_timeouts_limit_a_stall(pattern, options, seconds, option):
    plan = plan_of(f"name='t'\nduration='1s'\nsystem={{pattern='{pattern}', nodes=3, options={{{options}}}}}")
    assert plan.tolerance.max_harmless_stall == (pytest.approx(seconds), f"system.options.{option}")


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("name", ["no-standby", "hot-manual", "hot-automatic", "cold-manual", "cold-automatic"])
def test_the_standby_experiments_need_no_finer_timing_than_an_election(name):
    """Five nodes on an idle machine wait for each other for a few milliseconds all the time."""
    (plan,) = load_plans([f"leader-workers/{name}"], seed=1, overrides=[], simulate=False)
    assert plan.tolerance.shortest_timer_s >= HEARTBEAT_S


@pytest.mark.parametrize(("gaps_s", "is_busy"), [([0.03], False), ([0.03] * 3, True)])
def test_one_short_gap_in_the_probe_is_no_busy_machine(monkeypatch, gaps_s, is_busy):
    readings = accumulate([0, *gaps_s, *[0.0001] * 2000])
    monkeypatch.setattr(cpu_probe, "time", SimpleNamespace(monotonic=lambda: next(readings), process_time=lambda: 0))
    assert (slow_motion.slowdown_to_start(plan_of(EXPERIMENT)) > 1) == is_busy


@pytest.mark.parametrize(
    ("cpu_ms", "sync_ms", "blamed", "delays_ms", "slowdown"),
    [
        pytest.param(1, 300, "n2", [300], 6, id="a long sync"),
        pytest.param(290, 300, "n2", [290, 300], 6, id="a sync without a CPU"),
        pytest.param(30, 0, "runner", [30], 3, id="a short stall"),
    ],
)
def test_stalls_are_recorded_with_their_cause(cpu_ms, sync_ms, blamed, delays_ms, slowdown):
    def stall(length_ms):
        return CpuStall((900 - length_ms) * NS_PER_MS, length_ms * NS_PER_MS)

    delay = MachineDelay("runner", cpu_ms * NS_PER_MS, stalls=(stall(cpu_ms),))
    journal = Mock(zero_ns=0, runtime=Mock(slowdown=1, now_ns=lambda: 900 * NS_PER_MS, take_delay=lambda: delay))
    lateness = Lateness(plan_of(EXPERIMENT).tolerance, journal)

    lateness.saw_sync("n2", late_ns=sync_ms * NS_PER_MS)
    lateness.record_delays(message_count=10_000)

    [event] = [call.kwargs for call in journal.event.call_args_list]
    assert event["process"] == blamed
    assert (event["delays"], event["slowdown_needed"]) == (tuple(map(stall, delays_ms)), slowdown)


def test_a_run_that_starts_again_with_a_setting_keeps_the_options_of_its_command():
    (plan,) = load_plans(["single/crash"], seed=1, overrides=[], simulate=False, has_baseline=True)
    assert plan.with_override("workload.rate=10").origin.options == ("--seed 1", "--baseline")
