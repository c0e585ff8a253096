"""The cells of a design review have the values that arithmetic gives, and no tick without a proof."""

import shlex
from pathlib import Path

import msgspec
import pytest

from chaosctl.recording.files.stored_run import read_run
from chaosctl.search.pool.local import Pool
from chaosctl.search.review import record_runs
from chaosctl.search.review.document import LOSS_TIME, ReviewDocument
from chaosctl.support.errors import ExitCode
from tests.search.review.reviews import HOT, RAFT, cell_of, crash, harm_of, isolation, pair, review_of, shop, store

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("without_workers")]


def lasts(harm, seconds):
    return seconds - 2 <= harm["seconds"]["low"] <= harm["seconds"]["high"] <= seconds + 2


def test_review_has_the_known_answers():
    faults = {"primary": crash("leader", "4h"), "backup": crash("n2", "5m")}
    document = review_of({"hot": HOT, "manual": pair("15m")}, faults)
    msgspec.convert(document, ReviewDocument)
    hot, manual = document["designs"]
    assert (hot["verdict"], manual["verdict"], document["verdict"]) == ("pass", "fail", "pass")
    assert document["exit_code"] == ExitCode.PASSED
    assert document["two_faults_s"] == pytest.approx((2 * 14_400 + 2 * 300) ** 2 / 2 / 31_557_600)

    promoted, waited = manual["cells"]
    assert lasts(harm_of(promoted), 900)
    assert lasts(harm_of(waited), 300)
    assert (promoted["operator_command"], waited["operator_command"]) == ("promote", "")
    assert manual["year"]["bad_minutes"]["high"] == pytest.approx(2 * 15 + 2 * 5, rel=0.01)
    assert hot["year"]["bad_minutes"]["high"] < 0.1

    document["designs"] = [manual]
    folder = Path(document["folder"])
    record_runs(document, folder)
    assert Path(shlex.split(promoted["command"])[-1]) == folder / promoted["file"]
    assert read_run(folder / promoted["run"]).verdict.violated == ["downtime"]


def test_operator_lets_a_primary_go_on_alone():
    cell = cell_of(pair("15m"), crash("n2", "4h"))
    assert cell["operator_command"] == "drop-backup"
    assert lasts(harm_of(cell), 900)


def test_long_timeout_ends_the_outage_before_the_operator_comes():
    design = pair("15m", failover="automatic", failure_timeout="30s")
    cell = cell_of(design, crash("leader", "30m"), ["downtime < 40s", "downtime < 20s"])
    assert lasts(harm_of(cell), 30)
    assert [threshold["result"] for threshold in cell["thresholds"]] == ["pass", "fail"]
    assert not cell["operator_command"]


def test_long_lag_loses_its_writes_although_no_run_exceeds_the_limit():
    design = pair(failover="automatic", mode="asynchronous", lag="5m")
    cell = cell_of(design, crash("leader", "30m"), ["lost-writes <= 500"])
    assert lasts(harm_of(cell, LOSS_TIME), 300)
    assert cell["lost_writes"]["low"] == pytest.approx(300 * 10, rel=1 / 3)
    assert (cell["verdict"], cell["thresholds"][0]["result"]) == ("fail", "fail")


def test_limit_on_tries_runs_out():
    cell = cell_of(shop("transactional-message", max_checks=15), crash("stock", "10m"), ["downtime < 1h"])
    assert cell["verdict"] == "fail"
    assert "atomic-commit" in cell["failed_checks"]


@pytest.mark.parametrize(
    ("design", "fault"),
    [
        pytest.param(HOT | {"cpu": {"message": "1ms"}}, crash("leader", "1h"), id="cpu"),
        pytest.param(HOT, {"kind": "bandwidth", "bytes_per_second": 10**6, "duration": "1h"}, id="bandwidth"),
        pytest.param(HOT, {"kind": "loss", "probability": "5%", "duration": "1h"}, id="random-loss"),
        pytest.param(
            HOT,
            {"kind": "loss", "match": {"message": "state_transfer"}, "duration": "1h"},
            id="no-effect",
        ),
    ],
)
def test_cell_that_proves_no_limit_makes_the_year_a_lower_bound(design, fault):
    document = review_of({"design": design}, {"fault": fault})
    [row] = document["designs"]
    assert (row["verdict"], document["exit_code"]) == ("unknown", ExitCode.UNKNOWN)
    assert harm_of(row["cells"][0])["seconds"]["high"] is None
    assert row["year"]["bad_minutes"]["high"] is None
    assert not document["faults"][0]["is_harmless"]


def test_queue_that_grows_slowly_gets_no_tick():
    """A worker needs 102 ms for a task, and without the other one, it gets a task every 100 ms."""
    system = {"pattern": "leader-workers", "nodes": 4, "options": {"task_time": "102ms"}}
    cell = cell_of({"system": system, "workload": {"rate": 10}}, crash("n4", "1h"))
    assert cell["verdict"] == "unknown"
    assert cell["bad_minutes"]["high"] is None


@pytest.mark.conformance
def test_lease_that_costs_no_whole_multiple_is_unknown():
    design = store("multi-paxos", ["n1", "n2"], ["n3"], options={"lease": "60s"})
    cell = cell_of(design, crash("leader", "30m"), ["downtime < 63s"])
    assert (cell["verdict"], harm_of(cell)["seconds"], cell["bad_minutes"]) == ("unknown", None, None)


def test_other_metric_counts_only_if_the_length_makes_no_difference():
    budget = ["leader-changes <= 5", "availability >= 50%", "availability >= 99.9%"]
    cell = cell_of(HOT, crash("leader", "1h"), budget)
    assert [threshold["result"] for threshold in cell["thresholds"]] == ["pass", "unknown", "unknown"]
    assert cell["verdict"] == "unknown"


def test_short_fault_is_measured():
    cell = cell_of(pair(), crash("leader", "6s"), ["availability >= 99%"])
    assert (cell["verdict"], cell["is_projected"], cell["simulated_s"]) == ("fail", False, [6])


def test_partial_outage_has_its_share():
    cell = cell_of(RAFT, isolation("n1", "10m"))
    assert cell["is_partial_outage"]
    assert cell["failing_share"] == pytest.approx(0.25)
    assert cell["bad_minutes"]["low"] == pytest.approx(2.5, rel=0.02)


def test_seeds_give_the_worst_cell_and_the_mean_year():
    """The seed chooses the victim. Without its primary this pair is down, and without its backup it is not."""
    [row] = review_of({"pair": pair(mode="asynchronous")}, {"any": crash("random", "10m")}, seeds=4)["designs"]
    assert lasts(harm_of(row["cells"][0]), 600)
    seeds_down = row["year"]["bad_minutes"]["low"] / (2 * 10) * 4
    assert round(seeds_down, 1) in (1, 2, 3)


def test_interrupted_review_has_no_tick(monkeypatch):
    def interrupted(_pool, _jobs):
        yield from ()
        raise KeyboardInterrupt

    monkeypatch.setattr(Pool, "run", interrupted)
    document = review_of({"hot": HOT}, {"crash": crash("leader", "1h")})
    assert (document["verdict"], document["exit_code"]) == ("unknown", ExitCode.INTERRUPTED)
