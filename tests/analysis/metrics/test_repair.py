"""A time that chaosctl's repair at the end of `duration` cuts off is a lower bound. Other times stay exact."""

import pytest

from tests.analysis.metrics.run_builder import RunBuilder

NOBODY_SWITCHES = """
name = "nobody-switches"
duration = "2s"
grace = "1s"
seed = 3
system = {{ pattern = "leader-workers", nodes = 5, options = {{ standby = "cold", failover = "manual" }} }}
workload = {{ rate = 50 }}
faults = [{{ target = "leader", at = "1s", {fault} }}]
expect.thresholds = [
    {{ metric = "downtime", max = "{most}" }},
    {{ metric = "failover-time", max = "{most}" }},
]
"""
"""The leader fails at 1 s, and no node takes over. So every time is about 1 s if it is back at 2 s."""


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize(
    ("fault", "most", "result"),
    [
        ('kind = "crash"', "1500ms", "unknown"),
        ('kind = "crash"', "500ms", "fail"),
        ('kind = "crash", restart_after = "1s"', "1500ms", "pass"),
        ('kind = "pause"', "1500ms", "unknown"),
        ('kind = "pause"', "500ms", "fail"),
        ('kind = "crash", restart_after = "1001ms"', "1500ms", "unknown"),
        ('kind = "crash", duration = "1s"', "1500ms", "pass"),
    ],
)
def test_only_an_end_in_the_file_lets_a_max_pass(simulate, fault, most, result):
    run = simulate(NOBODY_SWITCHES.format(fault=fault, most=most)).finished
    assert [threshold.result for threshold in run.verdict.thresholds] == [result, result]


@pytest.mark.thorough
def test_times_that_start_at_the_repair_are_exact(simulate):
    metrics = simulate(NOBODY_SWITCHES.format(fault='kind = "crash"', most="1s")).finished.metrics
    assert metrics.find("downtime", phase="faults").is_lower_bound
    assert not metrics.find("downtime", phase="after").is_lower_bound
    assert not metrics.find("recovery-after-fault").is_lower_bound


SPLIT = 'kind = "partition", groups = [["n1"], ["rest"]]'


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("metric", "system", "fault"),
    [
        ("downtime", 'pattern = "two-phase-commit", nodes = 3', SPLIT),
        ("convergence-time", 'pattern = "eventual", nodes = 3', SPLIT),
        ("convergence-time", 'pattern = "outbox", nodes = 3', 'kind = "crash", target = "n2"'),
        ("in-doubt-time", 'pattern = "two-phase-commit"', 'kind = "crash", target = "n1", when.event = "prepared"'),
        ("latency-max", 'pattern = "single"', 'kind = "pause", target = "n1"'),
        (
            "dual-leader-time",
            'pattern = "split-brain", nodes = 3, options.quorum = "none"',
            'kind = "partition", groups = [["leader"], ["rest"]]',
        ),
    ],
)
@pytest.mark.parametrize("end", ["", ', duration = "1s"'])
def test_each_time_is_a_lower_bound_only_if_the_file_leaves_its_fault_open(simulate, metric, system, fault, end):
    run = simulate(f"""
        name = "open-fault"
        duration = "2500ms"
        grace = "1s"
        seed = 1
        system = {{ {system} }}
        workload = {{ rate = 50 }}
        faults = [{{ at = "1s", {fault}{end} }}]
    """)
    assert run.finished.metrics.find(metric).is_lower_bound == (not end)


@pytest.mark.thorough
def test_failover_without_our_help_is_exact(simulate):
    run = simulate("""
        name = "leader-stays-down"
        duration = "3s"
        seed = 1
        system = { pattern = "raft-election", nodes = 5 }
        workload = { rate = 50 }
        faults = [{ kind = "crash", target = "leader", at = "1s" }]
    """)
    for metric in ("detection-time", "failover-time"):
        assert not run.finished.metrics.find(metric).is_lower_bound


def test_ordinary_work_at_the_repair_cuts_nothing_off():
    """Under a lasting delay every answer takes 300 ms, also those that are under way at 8 s."""
    run = RunBuilder().fault(5000, 8000, "delay", is_cut_short=True)
    for at_ms in range(0, 10_000, 100):
        run.call(at_ms, 300 if 5000 <= at_ms < 8000 else 1)
    slowest = run.metric("latency-max")
    assert (slowest.value, slowest.is_lower_bound) == (300, False)
