"""Whose outages a limit on downtime counts. A partition cuts the west off from the majority for 2 s."""

import pytest

from chaosctl.reports.screen.gate import gate_of

pytestmark = pytest.mark.thorough


def split(threshold, regions='["east", "west"]', reads=0.5):
    return f"""
    duration = "4s"
    seed = 1
    system = {{ pattern = "raft" }}
    network = {{ regions = {{ east = ["n1", "n2"], west = ["n3"] }}, round_trips.east.west = "10ms" }}
    workload = {{ rate = 40, regions = {regions}, options.reads = {reads} }}
    faults = [{{ name = "split", kind = "partition", groups = [["east"], ["west"]], at = "1s", duration = "2s" }}]
    expect.thresholds = [{threshold}]
    """


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("threshold", "result"),
    [
        ('"downtime < 1500ms"', "fail"),
        ('"downtime < 1500ms for write during faults"', "fail"),
        ('{ metric = "downtime", fault = "split", max = "1500ms" }', "fail"),
        ('"downtime < 4s"', "pass"),
        ('"downtime > 1500ms"', "pass"),
    ],
)
def test_a_limit_gets_the_worst_region_and_names_it(simulated, threshold, result):
    run = simulated(split(threshold))
    [judged] = run.thresholds
    assert judged.result == result
    assert judged.region is None  # Sweeps find the threshold of a result by its keys.
    assert "west" in judged.why
    assert "west" in gate_of(run)[0].value


def test_each_region_gets_probes_of_rare_writes(simulated):
    run = simulated(split('"downtime < 1s for write"', reads=0.999))
    assert run.thresholds[0].result == "fail"
    assert run.metrics.find("downtime", f="write", region="east").upper_bound < 1.5


@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("selector", ["in east", "on the majority side"])
def test_a_limit_that_selects_clients_counts_only_those(simulated, selector):
    run = simulated(split(f'"downtime < 1500ms {selector}"'))
    assert run.thresholds[0].result == "pass"
    assert "minority" not in gate_of(run)[0].value


@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("regions", "is_left_out"), [("[]", True), ('["east"]', False)])
def test_the_row_says_if_isolated_clients_do_not_count(simulated, regions, is_left_out):
    run = simulated(split('"downtime < 1500ms"', regions))
    assert run.thresholds[0].result == "pass"
    assert ("minority" in gate_of(run)[0].value) == is_left_out
