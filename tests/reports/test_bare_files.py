"""A file that names only a pattern and a fault gets a true first screen, which shows the cost of the design.

The expected numbers follow from the fault's length, the pattern's default timeouts, and 1 ms for each message.
"""

import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.patterns import PATTERNS, load_pattern
from tests.patterns.expectations import AUTOMATIC_FAILOVER, EXPECTATIONS, NodeLoss

CONDITIONS = {
    "none": "",
    "restart": 'kind = "crash", target = "{}", restart_after = "2s"',
    "crash": 'kind = "crash", target = "{}"',
    "partition": 'kind = "partition", groups = [["{}"], ["rest"]], duration = "2s"',
    "delay": 'kind = "delay", amount = "50ms", duration = "2s"',
    "long-delay": 'kind = "delay", amount = "300ms", duration = "2s"',
}
ABSENCE_S = {"restart": 2, "partition": 2, "crash": 4}
EXIT_CODES = {"pass": 0, "fail": 1, "unknown": 4}


def screen(pattern, *faults, system="nodes = 3", exit_code=0):
    tables = ", ".join(f"{{ {fault} }}" for fault in faults)
    Path("bare.toml").write_text(
        f'duration = "5s"\nsystem = {{ pattern = "{pattern}", {system} }}\nfaults = [{tables}]'
    )
    result = CliRunner().invoke(app, ["run", "--simulate", "--seed", "1", "bare.toml"], env={"COLUMNS": "200"})
    assert result.exit_code == exit_code, result.output
    return result.stdout


def at_one_second(condition, target):
    return CONDITIONS[condition].format(target) + ', at = "1s"'


def number(text, row):
    if re.search(rf"^. {row} +(no outage|none) seen", text, re.MULTILINE):
        return 0
    return float(re.search(rf"^. {row} +(?:>= )?([\d.]+)", text, re.MULTILINE)[1])


@pytest.mark.conformance
@pytest.mark.parametrize("condition", CONDITIONS)
@pytest.mark.parametrize("pattern", PATTERNS)
def test_census(pattern, condition):
    check_screen(pattern, condition, EXPECTATIONS[pattern])


@pytest.mark.conformance
@pytest.mark.parametrize("condition", CONDITIONS)
def test_census_of_automatic_failover(condition):
    check_screen("primary-backup", condition, AUTOMATIC_FAILOVER, system='nodes = 3, options.failover = "automatic"')


def check_screen(pattern, condition, expected, system="nodes = 3"):
    has_leader = bool(load_pattern(pattern).leader_event)
    faults = [] if condition == "none" else [at_one_second(condition, "leader" if has_leader else "n1")]
    verdict = expected.verdicts.get(condition, "pass")
    text = screen(pattern, *faults, system=system, exit_code=EXIT_CODES[verdict])

    assert expected.cost in text
    reports_lost_writes = bool(re.search(r"acknowledged \w+ lost", text))
    assert reports_lost_writes == (condition in expected.loses_writes_under)
    if number(text, "availability") == 0:
        assert "latency" not in text
    if condition == "none":
        assert number(text, "availability") == 100
    if condition == "delay" and "latency-p50" in text:
        assert number(text, "latency-p50") >= 2 * 51
    if condition in ABSENCE_S:
        check_absence(text, expected.node_loss, condition)


def check_absence(text, node_loss, condition):
    downtime_s, absence_s = number(text, "downtime"), ABSENCE_S[condition]
    if node_loss is NodeLoss.SERVES_ALONE and condition == "partition":
        assert number(text, "availability") == pytest.approx(100 / 3, abs=2)  # Only the clients of n1 reach it.
    elif node_loss in (NodeLoss.OUTAGE, NodeLoss.SERVES_ALONE):
        assert downtime_s == pytest.approx(absence_s, abs=0.1)
    elif node_loss is NodeLoss.NO_OUTAGE:
        assert downtime_s < 0.1
    elif node_loss is NodeLoss.FAILOVER:  # The shortest timeout is 80 ms, and the longest a lease of 440 ms.
        assert 0.05 < number(text, "failover-time") < 0.6
        assert downtime_s == pytest.approx(number(text, "failover-time"), abs=0.1)
    elif node_loss is NodeLoss.LATE_DELIVERY:
        assert number(text, "convergence-time") > absence_s - 0.1
        assert number(text, "fractured-reads") > 30
    elif node_loss is NodeLoss.HALF_SERVED:
        assert 40 < number(text, "availability") < 60


@pytest.mark.thorough
def test_paxos_is_down_without_a_majority_and_says_which_fault_came_too_late():
    late = 'name = "late", kind = "crash", target = "n1", at = "4s"'
    text = screen("paxos", at_one_second("restart", "majority"), late)
    assert 1.95 < number(text, "downtime") < 2.5
    assert 'a value that was chosen before "late"' in text
    assert 'set workload.options.start = "4s"' in " ".join(text.split())
    assert "% during faults" not in text


@pytest.mark.thorough
def test_message_table_serves_while_its_broker_is_down():
    text = screen("outbox", at_one_second("restart", "broker"), system="roles.broker = 1")
    assert number(text, "availability") == 100
    assert number(text, "convergence-time") > 1.9


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("pattern", "nodes", "fault", "reason"),
    [
        ("leader-workers", 2, at_one_second("restart", "leader"), "witness"),
        ("leader-workers", 4, at_one_second("partition", 'n1", "n3'), "needs 3 of 4 votes, but could get only 2"),
        ("raft", 2, at_one_second("restart", "leader"), "needs 2 of 2 votes, but could get only 1"),
        ("primary-backup", 2, at_one_second("partition", "leader"), '"promote"'),
    ],
)
def test_screen_says_why_no_standby_took_over(pattern, nodes, fault, reason):
    text = screen(pattern, fault, system=f"nodes = {nodes}")
    # Raft elects the other node once the leader has restarted, so its report names only the time of the fault.
    claim = "n2 could not be replaced from 1.000 s to 3.000 s" if pattern == "raft" else "No other node replaced "
    assert re.search(f"{claim}.*{reason}", " ".join(text.split()))


@pytest.mark.thorough
def test_diagram_without_a_fault_shows_a_transaction_that_succeeded():
    assert "Confirm" in screen("tcc")


@pytest.mark.thorough
@pytest.mark.parametrize("system", ["nodes = 3", 'broken = "not-idempotent"'])
def test_screen_says_that_the_broker_ignored_a_second_commit(system):
    duplicate = 'kind = "duplicate", message = "end", at = "1s", duration = "1s"'
    assert re.search(r"n1 ignores (a|the) second commit", screen("transactional-message", duplicate, system=system))
