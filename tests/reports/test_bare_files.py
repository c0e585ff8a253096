"""A file that names only a pattern and a fault gets a true first screen, which shows the cost of the design.

The expected numbers follow from the fault's length, the pattern's default timeouts, and 1 ms for each message.
"""

import pytest

from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.reports.details.anomalies import found_anomalies
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.screen.of_run import screen_of
from tests.patterns.expectations import AUTOMATIC_FAILOVER, EXPECTATIONS, NodeLoss
from tests.reports.printed import cell_of, report_of, unwrapped

CONDITIONS = {
    "none": "",
    "restart": 'kind = "crash", target = "{}", restart_after = "2s"',
    "crash": 'kind = "crash", target = "{}"',
    "partition": 'kind = "partition", groups = [["{}"], ["rest"]], duration = "2s"',
    "delay": 'kind = "delay", amount = "50ms", duration = "2s"',
    "long-delay": 'kind = "delay", amount = "300ms", duration = "2s"',
}
ABSENCE_S = {"restart": 2, "partition": 2, "crash": 4}


def bare_file(pattern, *faults, system="nodes = 3"):
    tables = ", ".join(f"{{ {fault} }}" for fault in faults)
    return f'seed = 1\nduration = "5s"\nsystem = {{ pattern = "{pattern}", {system} }}\nfaults = [{tables}]'


def at_one_second(condition, target):
    return CONDITIONS[condition].format(target) + ', at = "1s"'


def number(run, metric):
    """Return a metric of the whole run. Availability and latency are those during the faults, if there were any."""
    is_by_phase = run.recording.faults and metric.startswith(("availability", "latency"))
    measured = run.metrics.find(metric, phase="faults" if is_by_phase else "all")
    return measured.value if measured else None


@pytest.mark.conformance
@pytest.mark.parametrize("condition", CONDITIONS)
@pytest.mark.parametrize("pattern", PATTERNS)
def test_census(simulated, pattern, condition):
    check_screen(simulated, pattern, condition, EXPECTATIONS[pattern])


@pytest.mark.conformance
@pytest.mark.parametrize("condition", CONDITIONS)
def test_census_of_automatic_failover(simulated, condition):
    check_screen(
        simulated, "primary-backup", condition, AUTOMATIC_FAILOVER, system='nodes = 3, options.failover = "automatic"'
    )


def check_screen(simulated, pattern, condition, expected, system="nodes = 3"):
    has_leader = bool(load_pattern(pattern).leader_event)
    faults = [] if condition == "none" else [at_one_second(condition, "leader" if has_leader else "n1")]
    run = simulated(bare_file(pattern, *faults, system=system))

    assert run.verdict.verdict == expected.verdicts.get(condition, "pass")
    if expected.cost and screen_of(run).table:
        cost = overall_value(run, expected.cost)
        says_nothing = cost.is_lower_bound and not cost.value  # As when a replica never returns.
        assert bool(cell_of(run, expected.cost)) != says_nothing
    reports_lost_writes = any(anomaly.counted_as == "lost-writes" for anomaly in found_anomalies(run))
    assert reports_lost_writes == (condition in expected.loses_writes_under)
    if condition == "none":
        assert cell_of(run, "availability") == "100 %"
    if condition == "delay" and cell_of(run, "latency-p50", "during faults"):
        assert number(run, "latency-p50") >= 2 * 51
    if condition in ABSENCE_S:
        check_absence(run, expected.node_loss, condition)


def check_absence(run, node_loss, condition):
    downtime_s, absence_s = number(run, "downtime"), ABSENCE_S[condition]
    if node_loss is NodeLoss.SERVES_ALONE and condition == "partition":
        assert number(run, "availability") == pytest.approx(1 / 3, abs=0.02)  # Only the clients of n1 reach it.
    elif node_loss in (NodeLoss.OUTAGE, NodeLoss.SERVES_ALONE):
        assert downtime_s == pytest.approx(absence_s, abs=0.1)
    elif node_loss is NodeLoss.NO_OUTAGE:
        assert downtime_s < 0.1
    elif node_loss is NodeLoss.FAILOVER:  # The shortest timeout is 80 ms, and the longest a lease of 440 ms.
        assert 0.05 < number(run, "failover-time") < 0.6
        assert downtime_s == pytest.approx(number(run, "failover-time"), abs=0.1)
    elif node_loss is NodeLoss.LATE_DELIVERY:
        assert number(run, "convergence-time") > absence_s - 0.1
        assert number(run, "fractured-reads") > 0.3
    elif node_loss is NodeLoss.HALF_SERVED:
        assert 0.4 < number(run, "availability") < 0.6


@pytest.mark.thorough
def test_paxos_is_down_without_a_majority(simulated):
    run = simulated(bare_file("paxos", at_one_second("restart", "majority")))
    assert 1.95 < number(run, "downtime") < 2.5


@pytest.mark.conformance
def test_message_table_serves_while_its_broker_is_down(simulated):
    run = simulated(bare_file("outbox", at_one_second("restart", "broker"), system="roles.broker = 1"))
    assert number(run, "availability") == 1
    assert number(run, "convergence-time") > 1.9


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("pattern", "nodes", "fault", "reason"),
    [
        ("leader-workers", 2, at_one_second("restart", "leader"), "witness"),
        ("leader-workers", 4, at_one_second("partition", 'n1", "n3'), "3 of 4"),
        ("raft", 2, at_one_second("restart", "leader"), "2 of 2"),
        ("primary-backup", 2, at_one_second("partition", "leader"), '"promote"'),
    ],
)
def test_the_report_says_why_no_standby_took_over(simulated, pattern, nodes, fault, reason):
    run = simulated(bare_file(pattern, fault, system=f"nodes = {nodes}"))
    assert reason in unwrapped(report_of(run, "--all"))
