"""Regions: the round trips that clients pay, faults of whole regions, and the numbers by region.

In `REGIONS`, a message takes 1 ms within a region. The round trips are 80 ms (us, eu), 150 ms (us, asia) and 220 ms
(eu, asia). The pattern `eventual` answers at the node that is asked, so its latency is that of the client's own link.
"""

import json

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput
from tests.conftest import plan_of

REGIONS = """
duration = "3s"
grace = "500ms"
settle = "3s"
seed = 1
system = { pattern = "eventual", nodes = 3 }
workload = { rate = 30, regions = ["us", "eu", "asia"], timeout = "500ms" }

[network]
regions = { eu = ["n1"], us = ["n2", "n3"], asia = [] }
round_trips = { us.eu = "80ms", us.asia = "150ms", eu.asia = "220ms" }
"""

NAMES = ("us", "eu", "asia")


def with_fault(keys):
    return f'faults=[{{ {keys}, at = "1s", duration = "2s" }}]'


def by_region(run, metric, phase="all"):
    return [run.metric(metric, phase=phase, region=region) for region in NAMES]


@pytest.mark.thorough
def test_clients_pay_the_round_trip_to_their_nearest_node(simulate):
    run = simulate(REGIONS)

    assert by_region(run, "latency-p50") == by_region(run, "latency-max") == [2, 2, 150]
    assert by_region(run, "throughput") == pytest.approx([10, 10, 10], abs=1)


@pytest.mark.thorough
def test_by_default_clients_are_beside_their_nodes(simulate):
    run = simulate(REGIONS, overrides=["workload.regions=[]"])

    assert by_region(run, "latency-p50") == [2, 2, None]
    assert by_region(run, "throughput")[:2] == pytest.approx([20, 10], abs=1)


def test_nodes_pay_the_round_trip_between_their_regions(simulate):
    """The only server is n1 in eu, and the other nodes forward to it."""
    run = simulate(REGIONS, overrides=['system.pattern="single"'])

    assert by_region(run, "latency-p50") == [2 + 80, 2, 150 + 80]


@pytest.mark.thorough
def test_a_link_rule_can_name_regions_and_overrides_their_round_trip(simulate):
    run = simulate(REGIONS, overrides=['network.links=[{ from = "asia", to = ["us"], latency = "100ms" }]'])

    assert by_region(run, "latency-p50") == [2, 2, 100 + 75]


@pytest.mark.thorough
def test_clients_fail_over_to_the_nearest_node(simulate):
    assert by_region(simulate(REGIONS, overrides=[with_fault('kind = "crash", target = "n3"')]), "latency-max")[0] == 2

    run = simulate(REGIONS, overrides=[with_fault('kind = "crash", target = "us"')])
    assert by_region(run, "latency-p50", "faults") == [80, 2, 220]


AFTER_ONE_TIMEOUT = 1 - 0.5 / 2
"""The clients in asia use us, and need a timeout to notice that it has become unreachable."""


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("fault", "shares"),
    [
        ('shape = "isolate", target = "eu"', [0, 1, 0]),
        ('shape = "isolate", target = "us"', [0, 1, AFTER_ONE_TIMEOUT]),
        ('shape = "isolate", target = "asia"', [1, 1, 0]),
        ('groups = [["eu", "asia"], ["rest"]]', [0, 1, AFTER_ONE_TIMEOUT]),
        ('groups = [["us"], ["eu"]]', [0, 1, 0]),
        ('groups = [["n1"], ["n2", "n3"]]', [0, 1, 0]),
        ('shape = "link", from = "asia", to = ["n2", "n3"]', [1, 1, AFTER_ONE_TIMEOUT]),
        ('shape = "one-way", to = "asia"', [1, 1, 0]),
    ],
)
def test_clients_stay_on_the_side_of_their_region(simulate, fault, shares):
    """Only those clients are served who can reach the server n1 in eu, themselves or through their node."""
    run = simulate(REGIONS, overrides=['system.pattern="single"', with_fault(f'kind = "partition", {fault}')])

    assert run.verdict == "pass", run.why
    assert by_region(run, "availability", "faults") == pytest.approx(shares, abs=0.2)


@pytest.mark.thorough
def test_an_isolated_region_keeps_its_nodes_together_and_counts_as_one_side(simulate):
    fault = with_fault('kind = "partition", shape = "isolate", target = "us"')
    run = simulate(REGIONS, overrides=['system.pattern="quorum-register"', 'workload.timeout="1s"', fault])

    assert by_region(run, "availability", "faults") == pytest.approx([1, 0, 0], abs=0.1)
    minority = run.finished.metrics.find("availability", phase="faults", side="minority")
    assert minority.samples == pytest.approx(2 * 20, abs=5), "two seconds of the clients in eu and in asia"
    assert by_region(run, "downtime")[:2] == pytest.approx([0, 2], abs=0.3)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("ends", "latencies_ms"),
    [
        ('from = "asia", to = "us"', [2, 2, 200]),
        ('from = "us", to = "eu"', [2, 2, 150]),
        ('target = "eu"', [2, 102, 150]),
        ('match = { to = "asia" }', [2, 2, 200]),
    ],
)
def test_a_delay_of_a_region_includes_its_clients(simulate, ends, latencies_ms):
    run = simulate(REGIONS, overrides=[with_fault(f'kind = "delay", amount = "50ms", {ends}')])

    assert by_region(run, "latency-p50", "faults") == latencies_ms


@pytest.mark.thorough
def test_a_trigger_can_wait_for_a_region(simulate):
    fault = 'faults=[{ kind = "pause", target = "us", duration = "1s", when = { message = "read", from = "asia" } }]'
    recording = simulate(REGIONS, overrides=[fault]).finished.recording

    first_read = next(row for row in recording.operations if (row.f, row.region) == ("read", "asia"))
    assert (recording.faults[0].time, recording.faults[0].targets) == (first_read.time, ["n2", "n3"])


@pytest.mark.thorough
def test_thresholds_and_reports_have_values_by_region(tmp_path):
    file = tmp_path / "far.toml"
    thresholds = (f'{{ metric = "latency-p50", region = "{region}", max = "100ms" }}' for region in ("eu", "asia"))
    file.write_text(f'name = "far"\n{REGIONS}\n[expect]\nchecks = []\nthresholds = [{", ".join(thresholds)}]')

    def output(*arguments):
        return " ".join(CliRunner().invoke(app, list(arguments)).stdout.split())

    screen = output("run", "--simulate", "--set=system.pattern=single", str(file))
    assert "✓ latency-p50 <= 100ms in eu 2 ms" in screen
    assert "✗ latency-p50 <= 100ms in asia 230 ms" in screen
    report = output("report", "far")
    assert "availability, region us 100 %" in report
    assert "latency-p50, region us 82 ms" in report
    [metrics_file] = tmp_path.glob("results/far/2*/metrics.json")
    values = json.loads(metrics_file.read_text())["latency-p50"]["values"]
    assert {value.get("region") for value in values} == {None, *NAMES}
    assert "asia" not in {value["node"] for value in values}

    compared = output(
        "compare", str(file), "--vary=system.pattern=single,eventual", "--seeds=1", "--metric=latency-p50"
    )
    assert "latency-p50, region asia 230 ms 150 ms" in compared


def test_regions_survive_in_a_saved_experiment():
    experiment = plan_of(REGIONS).experiment

    assert plan_of(dump(experiment)).experiment == experiment


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("override", "message"),
    [
        ('network.round_trips={ us.eu = "80ms", us.asia = "1s" }', "has no round trip for eu.asia"),
        ('network.round_trips.eu.us="80ms"', "repeats us.eu"),
        ('network.round_trips.us.us="2ms"', "is within one region"),
        ('network.round_trips.us.asai="2ms"', 'Did you mean "asia"'),
        ("network.round_trips.us.eu=80", "network.round_trips.us.eu"),
        ('network.round_trips.us-eu="80ms"', "needs two regions with a dot"),
        ("network.regions={}", "needs network.regions"),
        ('network.regions.asia=["n4"]', 'unknown node "n4"'),
        ('network.regions.asia=["n1"]', '"n1" is already in the region eu'),
        ("system.nodes=5", "has no region for n4 and n5"),
        ("network.regions.n2=[]", "is the name of a node"),
        ("network.regions.replica=[]", "is the name of a role"),
        ("network.regions.leader=[]", "is a reserved name"),
        ('workload.regions=["ue"]', 'unknown region "ue"'),
        ('workload={ clients = 1, regions = ["us", "eu"] }', "must be a multiple of 2"),
        ('faults=[{ kind = "crash", target = "asja" }]', 'Did you mean "asia"'),
        ('expect.thresholds=[{ metric = "availability", side = "eu", min = 1 }]', 'Write region = "eu"'),
        ('expect.thresholds=[{ metric = "lost-writes", region = "eu", max = 0 }]', "has no values per region"),
    ],
)
def test_mistakes_get_a_clear_message(override, message):
    with pytest.raises(BadInput) as error:
        plan_of(REGIONS, overrides=[override])

    assert message in str(error.value)


FIVE_REGIONS = """
seed = 1
system.nodes = 5
network.regions = { us-east = ["n1"], us-west = ["n2"], eu = ["n3"], asia = ["n4"], brazil = ["n5"] }

[network.round_trips]
us-east = { us-west = "60ms", eu = "80ms", asia = "220ms", brazil = "120ms" }
us-west = { eu = "140ms", asia = "170ms", brazil = "180ms" }
eu = { asia = "160ms", brazil = "200ms" }
asia = { brazil = "300ms" }
"""


@pytest.mark.conformance
@pytest.mark.parametrize(
    "pattern",
    [name for name in catalogue().patterns if name not in ("two-phase-commit", "eventual")],
)
def test_every_pattern_passes_on_five_regions_with_its_defaults(simulate, pattern):
    run = simulate(FIVE_REGIONS, overrides=[f'system.pattern="{pattern}"'])

    assert run.verdict == "pass", run.why


@pytest.mark.conformance
def test_last_writer_wins_loses_concurrent_writes_between_regions_and_fails_for_nothing_else(simulate):
    checks = simulate(FIVE_REGIONS, overrides=['system.pattern="eventual"']).finished.verdict.checks

    assert [name for name, check in checks.items() if check.result != "pass"] == ["durability"]


@pytest.mark.conformance
def test_two_phase_commit_holds_its_locks_so_long_that_it_gets_a_lower_default_rate(simulate):
    run = simulate(FIVE_REGIONS, overrides=['system.pattern="two-phase-commit"'])

    assert run.verdict == "pass", run.why
    assert run.finished.recording.info.load.default_rate < 20


@pytest.mark.parametrize(("settings", "is_warned"), [("", False), ("election-timeout = 200", True)])
def test_a_real_server_gets_a_warning_if_its_elections_cannot_succeed_in_time(settings, is_warned):
    plan = plan_of(FIVE_REGIONS, overrides=[f'system.service={{ kind = "etcd", settings = {{ {settings} }} }}'])
    warning = plan.describe_run(load_end_ns=1, end_ns=2, is_simulated=False).timing.timeout_warning

    assert ("200 ms expires within a round trip of 300 ms between n4 (asia) and n5 (brazil)" in warning) is is_warned
    assert bool(warning) is is_warned
