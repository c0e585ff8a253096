"""What a design review asks of one run: its RPO, its normal day, and damage that never ends."""

from pathlib import Path

import pytest

from chaosctl.analysis.verdict.normal_day import judge_normal_day, write_latency
from chaosctl.analysis.verdict.permanent_damage import permanent_damage
from chaosctl.experiment.model import Threshold
from chaosctl.runner.search_runs import simulate_and_measure, simulate_once
from chaosctl.search.seed_job import SeedJob, plan_of
from tests.analysis.metrics.run_builder import RunBuilder
from tests.cli.commands import chaosctl

WIPE = """
name = "wipe"
duration = "2s"
workload.rate = 10
system = { pattern = "single", nodes = 1 }
faults = [{ kind = "crash", target = "n1", disk = "wipe", at = "800ms", duration = "200ms" }]
"""

FAILOVER = """
name = "failover"
duration = "3s"
workload.rate = 20
system = { pattern = "primary-backup", nodes = 2, options = { mode = "asynchronous", lag = "500ms" } }
faults = [
  { kind = "crash", target = "leader", at = "2s", duration = "800ms" },
  { kind = "operator", command = "promote", target = "standby", at = "2.2s" },
]
"""

ORDERS = """
name = "orders"
duration = "2s"
workload = { kind = "order", rate = 8, options.audits = 0 }
system.pattern = "transactional-message"
system.nodes = ["hub", "order", "stock", "payment"]
system.options = { commits_first = "stock", items = 5, customers = 5, units = 1000, balance = 100_000 }
"""


def run_of(toml):
    return simulate_and_measure(plan_of(SeedJob(toml, 1)))


def test_only_a_file_that_names_the_rpo_measures_it():
    assert "rpo" not in run_of(WIPE).metrics


def test_a_wipe_of_the_only_copy_exceeds_every_limit():
    run = run_of(WIPE + 'expect.thresholds = ["rpo <= 1000h"]')
    assert (run.verdict.verdict, run.metrics.find("rpo").extra["all_data"]) == ("fail", True)


@pytest.mark.thorough
def test_the_screen_of_a_wipe_shows_no_short_time():
    Path("wipe.toml").write_text(WIPE + 'expect.thresholds = ["rpo <= 1h"]', encoding="utf-8")
    assert "all data" in chaosctl("run wipe.toml --simulate --seed 1").output


@pytest.mark.thorough
@pytest.mark.parametrize(("limit", "verdict"), [("100ms", "fail"), ("2s", "pass")])
def test_a_limit_on_the_rpo_accepts_the_lag_of_a_standby(limit, verdict):
    run = run_of(FAILOVER + f'expect.thresholds = ["rpo <= {limit}"]')
    low_s, high_s = run.metrics.find("rpo").bounds
    assert low_s <= 0.5 <= high_s
    assert run.verdict.verdict == verdict


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("faults", "words"),
    [
        ('{ target = "payment", KEYS }', ""),
        ('{ target = "payment", KEYS, disk = "wipe" }', "all data of payment lost"),
        ('{ target = "payment", KEYS }, { target = "hub", kind = "crash", at = "1.4s", disk = "wipe" }', "money"),
    ],
    ids=["delayed", "participant wiped", "broker wiped"],
)
def test_only_damage_that_is_never_repaired_is_permanent(faults, words):
    faults = faults.replace("KEYS", 'kind = "crash", at = "500ms", duration = "1s"')
    run = simulate_once(plan_of(SeedJob(f"{ORDERS}faults = [{faults}]", 1)))
    damage = permanent_damage(run.recording, run.verdict)
    assert damage.startswith(words) if words else not damage


@pytest.fixture
def remote_minority():
    """One request in 200 is a write from the west, so that the p99 of all clients does not show its 80 ms."""
    run = RunBuilder(workload="key-value", read_only=("read",))
    for number in range(199):
        run.call(10 * number, 2, f="write", value=[0, number], region="east")
    run.call(2000, 80, f="write", value=[0, 0], node="n2", region="west")
    run.call(2100, 1, value=[0, 0], node="n2", region="west")
    run.fault(3000, 4000).call(3100, 900, f="write", value=[0, 0], region="east")
    return run.recording


def test_the_latency_of_a_normal_day_is_that_of_the_writes_in_the_worst_region(remote_minority):
    assert write_latency(remote_minority) == (0.08, 0.08, "west")


@pytest.mark.parametrize(
    ("limit_ms", "region", "result"), [(50, None, "fail"), (90, None, "pass"), (50, "east", "pass")]
)
def test_a_limit_on_the_normal_day_holds_in_each_region(remote_minority, limit_ms, region, result):
    threshold = Threshold(metric="latency-p99", phase="before", max=limit_ms, region=region)
    [judged] = judge_normal_day([threshold], remote_minority)
    assert (judged.result, judged.region) == (result, region)
