"""The cells of a design review have the values that arithmetic gives, and no tick without a proof."""

import json
import shlex
from pathlib import Path

import msgspec
import pytest

from chaosctl.recording.files.stored_run import read_run
from chaosctl.search.pool.local import Pool
from chaosctl.search.review import record_runs, runs
from chaosctl.search.review.document import ReviewDocument
from chaosctl.support.errors import ExitCode
from tests.cli.commands import chaosctl
from tests.search.review.reviews import HOT, RAFT, cell_of, crash, harm_of, isolation, pair, review_of, shop

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("without_workers")]

CALM = {"heartbeat_interval": "1s", "backup_timeout": "3s"}
"""Timers with which minutes of a pair cost little."""


def contains(estimate, truth, within):
    return truth - within <= estimate["low"] <= truth <= estimate["high"] <= truth + within


def lasts(harm, seconds):
    return seconds - 2 <= harm["seconds"]["low"] <= harm["seconds"]["high"] <= seconds + 6


def at_rate(rate, design):
    return design | {"workload": design.get("workload", {}) | {"rate": rate}}


def test_review_has_the_known_answers():
    faults = {"primary": crash("leader", "4h"), "backup": crash("n2", "2m")}
    designs = {"hot": HOT, "manual": pair("3m", **CALM)}
    document = review_of(designs, faults, ["downtime < 30s"])
    msgspec.convert(document, ReviewDocument)
    hot, manual = document["designs"]
    assert (hot["verdict"], manual["verdict"], document["verdict"]) == ("pass", "fail", "pass")
    assert document["exit_code"] == ExitCode.PASSED

    promoted, waited = manual["cells"]
    assert lasts(harm_of(promoted), 180)
    assert lasts(harm_of(waited), 120)
    assert (promoted["operator_command"], waited["operator_command"]) == ("promote", "")
    assert promoted["simulated_s"][0] > 180
    assert promoted["simulated_s"][0] + promoted["skipped_s"] == pytest.approx(4 * 3600)
    assert manual["year"]["bad_minutes"]["high"] == pytest.approx(2 * 3 + 2 * 2, rel=0.02)
    assert hot["year"]["bad_minutes"]["high"] < 0.1
    # A write from the west crosses to the primary, and the primary waits for its backup: two round trips of 30 ms.
    assert (hot["nodes"], hot["write_latency"]["region"]) == (2, "west")
    assert hot["write_latency"]["p50_s"] == pytest.approx(0.06, abs=0.01)

    document["designs"] = [manual | {"cells": [waited]}]
    folder = Path(document["folder"])
    record_runs(document, folder)
    assert Path(shlex.split(waited["command"])[-1]) == folder / waited["file"]
    run = read_run(folder / waited["run"])
    assert f"2 min, and this run has only its first {waited['simulated_s'][0]:.0f} s" in run.experiment.description


@pytest.mark.conformance
def test_operator_lets_a_primary_go_on_alone():
    cell = cell_of(at_rate(2, pair("2m", **CALM)), crash("n2", "4h"))
    assert cell["operator_command"] == "drop-backup"
    assert lasts(harm_of(cell), 120)


@pytest.mark.conformance
def test_operator_promotes_a_standby_that_lags_although_the_budget_only_loses_by_it():
    design = at_rate(4, pair("2m", mode="asynchronous", lag="30s", **CALM))
    cell = cell_of(design, crash("leader", "10m"), ["lost-writes <= 10", "rpo <= 20s", "rpo <= 40s"])
    assert contains(cell["rpo_s"], 30, within=5)
    assert contains(cell["lost_writes"], 30 * 2, within=45)
    assert [threshold["result"] for threshold in cell["thresholds"]] == ["fail", "fail", "pass"]


@pytest.mark.conformance
def test_long_timeout_ends_the_outage_before_the_operator_comes():
    design = at_rate(4, pair("15m", failover="automatic", failure_timeout="30s", **CALM))
    cell = cell_of(design, crash("leader", "30m"), ["downtime < 70s", "downtime < 20s"])
    assert lasts(harm_of(cell), 30)
    assert [threshold["result"] for threshold in cell["thresholds"]] == ["pass", "fail"]
    assert not cell["operator_command"]


@pytest.mark.conformance
def test_random_timer_shows_a_range_and_how_many_seeds_fail():
    """Each follower waits for 20 to 40 s, so the first of two takes over 24 s with a probability of 64 %."""
    options = {"election_timeout_min": "20s", "heartbeat_interval": "2s"}
    design = {"system": {"pattern": "raft", "nodes": 3, "options": options}, "workload": {"rate": 2}}
    cell = cell_of(design, crash("leader", "1h"), ["downtime < 24s"])
    seconds = harm_of(cell)["seconds"]
    assert cell["verdict"] == "fail"
    assert 0 < cell["failed_seeds"] < cell["seeds"]
    assert cell["seed"] in cell["failed_with_seeds"]
    assert len(cell["failed_with_seeds"]) == cell["failed_seeds"]
    assert 17 <= seconds["low"] < 24 < seconds["high"]


@pytest.mark.conformance
@pytest.mark.parametrize("budget", [["rpo <= 0s"], ["lost-writes == 0"], ["downtime < 1m"]])
@pytest.mark.parametrize(
    ("options", "verdict"), [({"mode": "asynchronous", "lag": "50ms"}, "fail"), ({"mode": "semi-synchronous"}, "pass")]
)
def test_failover_does_not_fall_between_two_writes(options, verdict, budget):
    cell = cell_of(at_rate(2, pair(failover="automatic", **options)), crash("leader", "10m"), budget)
    assert cell["verdict"] == verdict


@pytest.mark.conformance
def test_run_waits_for_the_longest_pause_between_two_requests_for_a_lease():
    """A grant lasts for 33 s, and a node asks at least every 50 s."""
    design = {"system": {"pattern": "lease", "options": {"duration": "30s", "renewal_interval": "10s"}}}
    cell = cell_of(at_rate(2, design), crash("leader", "1h"), ["downtime < 10m"])
    assert cell["simulated_s"][0] > 33 + 50
    assert harm_of(cell)["seconds"]["low"] < 33 + 50
    assert cell["verdict"] == "pass"


@pytest.mark.conformance
def test_run_waits_for_the_two_heartbeats_that_a_failover_adds_to_its_timeout():
    design = pair(failover="automatic", failure_timeout="60s", heartbeat_interval="50s", backup_timeout="60s")
    cell = cell_of(at_rate(2, design), crash("leader", "1h"), ["downtime < 10m"])
    assert cell["simulated_s"][0] > 60 + 2 * 50
    assert cell["verdict"] == "pass"


def test_lag_that_no_run_can_wait_for_is_named():
    cell = cell_of(pair("30m", mode="asynchronous", lag="24h"), crash("leader", "4h"))
    assert (cell["verdict"], cell["option"]) == ("unknown", "system.options.lag")


@pytest.mark.conformance
def test_outage_that_ends_in_the_window_is_not_partial():
    design = at_rate(4, pair(failover="automatic", failure_timeout="12s", **CALM))
    cell = cell_of(design, {"kind": "pause", "target": "leader", "duration": "20s"}, ["downtime < 1m"])
    assert cell["failing_share"] > 0
    assert not cell["is_partial_outage"]


def test_wiping_the_only_copy_exceeds_every_limit():
    design = {"system": {"pattern": "single", "nodes": 1}, "workload": {"rate": 4}}
    cell = cell_of(design, crash("n1", "10m") | {"disk": "wipe"}, ["lost-writes <= 1000", "rpo <= 1h"])
    assert cell["loses_all_data"]
    assert [threshold["result"] for threshold in cell["thresholds"]] == ["fail", "fail"]
    assert "durability" in cell["failed_checks"]


@pytest.mark.conformance
def test_limit_on_tries_runs_out():
    cell = cell_of(shop("transactional-message", max_checks=15), crash("stock", "10m"), ["downtime < 1h"])
    assert cell["verdict"] == "fail"
    assert "atomic-commit" in cell["failed_checks"]
    assert cell["permanent_damage"]
    assert harm_of(cell, "convergence-time")["seconds"]["high"] is None


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("design", "fault", "max_events"),
    [
        pytest.param(HOT | {"cpu": {"message": "1ms"}}, crash("leader", "1h"), 20_000, id="cpu"),
        pytest.param(HOT, {"kind": "loss", "probability": "5%", "duration": "1h"}, 20_000, id="random-loss"),
        pytest.param(
            # A worker needs 102 ms for a task, and without the other one, it gets a task every 100 ms.
            at_rate(10, {"system": {"pattern": "leader-workers", "nodes": 4, "options": {"task_time": "102ms"}}}),
            crash("n4", "1h"),
            100_000,
            id="slow-queue",
        ),
    ],
)
def test_fault_that_may_worsen_gets_no_tick_without_its_whole_length(design, fault, max_events, monkeypatch):
    monkeypatch.setattr(runs, "MAX_EVENTS", max_events)
    document = review_of({"design": design}, {"fault": fault})
    [row] = document["designs"]
    [cell] = row["cells"]
    assert (row["verdict"], document["exit_code"]) == ("unknown", ExitCode.UNKNOWN)
    assert harm_of(cell)["seconds"]["high"] is None
    assert row["year"]["bad_minutes"]["high"] is None
    assert "--full-length" in cell["advice"]


@pytest.mark.conformance
def test_run_beyond_the_budget_names_its_longest_time_and_shortest_period(monkeypatch):
    monkeypatch.setattr(runs, "MAX_EVENTS", 10_000)
    cell = cell_of(at_rate(2, pair("4h")), crash("leader", "8h"))
    assert (cell["verdict"], cell["harms"]) == ("unknown", [])
    assert cell["option"] == "system.options.heartbeat_interval"
    assert "system.operator_delay is 4 h" in cell["why"]


@pytest.mark.conformance
def test_other_metric_is_judged_on_the_whole_fault():
    """The first seconds of this fault have an availability below 90 %, and all of it one above."""
    design = at_rate(4, pair(failover="automatic", failure_timeout="8s", **CALM))
    cell = cell_of(design, crash("leader", "5m"), ["availability >= 95% during faults"])
    assert (cell["verdict"], cell["skipped_s"], cell["simulated_s"]) == ("pass", 0, [300])


@pytest.mark.conformance
def test_one_cell_runs_at_its_full_length():
    Path("pair.toml").write_text("""
        workload.rate = 4
        system = { pattern = "primary-backup", nodes = 2 }
        faults = [
          { name = "primary", kind = "crash", target = "leader", duration = "90s", per_year = 1 },
          { name = "backup", kind = "crash", target = "n2", duration = "4h", per_year = 1 },
        ]
    """)
    result = chaosctl("compare pair.toml --cell pair/primary --full-length --json")
    [[cell]] = [design["cells"] for design in json.loads(result.stdout)["designs"]]
    assert (cell["fault"], cell["skipped_s"], cell["simulated_s"]) == ("primary", 0, [90])

    assert "pair/primary" in str(chaosctl("compare pair.toml --cell pair/primry").exception)


@pytest.mark.conformance
def test_partial_outage_has_its_share():
    cell = cell_of(RAFT, isolation("n1", "10m"))
    assert cell["is_partial_outage"]
    assert cell["failing_share"] == pytest.approx(0.25, abs=0.01)
    assert cell["bad_minutes"]["low"] == pytest.approx(2.5, rel=0.03)


@pytest.mark.conformance
def test_seeds_give_the_range_of_a_cell_and_the_mean_year():
    """The seed chooses the victim. Without its primary this pair is down, and without its backup it is not."""
    [row] = review_of({"pair": pair(mode="asynchronous")}, {"any": crash("random", "10m")}, seeds=4)["designs"]
    seconds = harm_of(row["cells"][0])["seconds"]
    assert (seconds["low"], round(seconds["high"], -1)) == (0, 600)
    seeds_down = row["year"]["bad_minutes"]["low"] / (2 * 10) * 4
    assert round(seeds_down, 1) in (1, 2, 3)


def test_interrupted_review_has_no_tick(monkeypatch):
    def interrupted(_pool, _jobs):
        yield from ()
        raise KeyboardInterrupt

    monkeypatch.setattr(Pool, "run", interrupted)
    document = review_of({"hot": HOT}, {"crash": crash("leader", "1h")})
    assert (document["verdict"], document["exit_code"]) == ("unknown", ExitCode.INTERRUPTED)
