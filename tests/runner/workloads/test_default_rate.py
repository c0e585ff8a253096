"""The load of a file that sets no rate, and the verdict if that load is too much for the system."""

import pytest

from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.patterns import PATTERNS
from chaosctl.recording.calls import workload_calls
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.shrink.reduction import Reduction
from chaosctl.search.swarm import offers_of

PATTERN = 'system.pattern = "single"\n'
BANK = 'system.pattern = "two-phase-commit"\n'
WORKERS = 'system.pattern = "leader-workers"\n'
NODE = 'duration = "1s"\nsystem.command = ["node"]\nworkload.kind = "echo"\n'
SERVICE = 'system.service.kind = "etcd"\n'
SCRIPT = 'workload.script=[{ at = "1s", node = "n1", f = "read", value = 1 }]'
CRASH = 'faults=[{ kind = "crash", target = "n2", at = "1500ms", restart_after = "500ms" }]'
SLOW_TASKS = "system.options.task_time=10ms"
ONE_HOT_ITEM = ["workload.kind=order", "system.options={ items = 1, units = 1000, customers = 50 }"]
THRESHOLD = 'expect.thresholds=[{ metric = "latency-p99", max = "30ms" }]'


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("text", "overrides", "rate"),
    [
        (PATTERN, [], 100),
        (PATTERN, ["workload.burst=2"], 100),
        (PATTERN, ["network.latency=50ms"], 20),
        (PATTERN, ["workload.clients=4"], None),
        (PATTERN, ["workload.clients=4", "workload.rate=7"], 7),
        (PATTERN, ["workload.rate=0"], 0),
        (PATTERN, [SCRIPT], None),
        (BANK, [], 100),
        (BANK, ["network.latency=10ms"], 25),
        (BANK, ["network.latency=10ms", "system.options.accounts=50"], 100),
        (WORKERS, [SLOW_TASKS], 50),
        (WORKERS, [SLOW_TASKS, "system.nodes=4"], 100),
        (NODE, [], 100),
        (SERVICE, [], 30),
        (SERVICE, ["workload.clients=4"], 30),
        (SERVICE, [CRASH], 30),
        (SERVICE, [CRASH, "workload.clients=4"], None),
    ],
)
def test_file_and_its_saved_copy_have_a_rate_unless_they_ask_for_another_load(text, overrides, rate):
    experiment = load(text, catalogue(), overrides=overrides)
    saved = load(dump(experiment), catalogue())
    assert experiment.rate == saved.rate == rate
    assert saved.workload == experiment.workload


@pytest.mark.thorough
def test_searches_may_change_the_default_rate():
    experiment = load(PATTERN, catalogue())
    assert "workload.rate" in offers_of(experiment)
    assert Reduction(experiment, lambda _: True).smallest.workload.rate == 100


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", PATTERNS)
def test_every_pattern_serves_the_default_rate(simulate, pattern):
    run = simulate(f'system.pattern = "{pattern}"\n', seed=1)
    assert run.verdict == "pass", run.why
    assert sum(call.due_ns < 3e9 for call in workload_calls(run.finished.recording)) == pytest.approx(300, abs=4)


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("text", "limit"),
    [(BANK, "network.latency=10ms"), (BANK, "network.latency=80ms"), (WORKERS, "system.options.task_time=20ms")],
)
def test_the_default_rate_stays_within_the_capacity_of_a_pattern_and_says_so(simulate, text, limit):
    run = simulate(text, 1, [limit, CRASH])
    assert run.verdict == "pass", run.why
    assert any("capacity" in clause for clause in run.finished.recording.info.setup.adaptations)


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("pattern", "limit", "sign"),
    [
        ("single", ["cpu.message=8ms"], "was overloaded"),
        ("leader-workers", ["system.options.task_time=5ms", "disk.sync=8ms"], "grew steadily"),
        ("leader-workers", ["system.options.task_time=5ms", "disk.sync=14ms", CRASH], "already overdue"),
        ("two-phase-commit", ["network.latency=10ms", *ONE_HOT_ITEM], "failed to acquire a lock"),
    ],
)
def test_overload_misses_a_threshold_only_at_a_rate_that_the_file_sets(simulate, pattern, limit, sign):
    text = f'system.pattern = "{pattern}"\n'
    run = simulate(text, 1, [*limit, THRESHOLD])
    assert run.verdict == "unknown", run.why
    assert all(words in run.finished.verdict.why for words in (sign, "chaosctl's default", "100/s", "workload.rate"))
    assert simulate(text, 1, [*limit, THRESHOLD, "workload.rate=100"]).verdict == "fail"
    assert simulate(text, 1, [*limit, "workload.rate=10"]).verdict == "pass"


@pytest.mark.thorough
@pytest.mark.parametrize("fault", ['kind = "pause", target = "n1"', 'kind = "delay", amount = "100ms"'])
def test_fault_that_slows_answers_is_no_overload(simulate, fault):
    run = simulate(PATTERN, 1, [f'faults=[{{ {fault}, at = "1500ms", duration = "1500ms" }}]', "grace=0s", THRESHOLD])
    assert run.verdict == "fail", run.why


@pytest.mark.conformance
def test_a_crash_does_not_hide_an_earlier_overload_whose_retries_scatter_the_latencies(simulate):
    run = simulate('system.pattern = "leader-workers"\n', 1, ["disk.sync=9ms", CRASH, THRESHOLD])
    assert run.verdict == "unknown", run.why
    assert "grew steadily" in run.why
