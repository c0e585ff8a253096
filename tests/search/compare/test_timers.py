"""`chaosctl compare` gives all columns the default timers of the slowest one."""

import json
from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.recording.files.stored_run import read_run
from chaosctl.search.compare import ColumnResult, simulate_job

RAFT = 'duration = "1s"\ngrace = "0s"\nsystem.pattern = "raft"\nworkload.rate = 5\n'
MESSAGES = ("messages-per-operation", "all", [])


def compare(*arguments):
    Path("raft.toml").write_text(RAFT)
    return CliRunner().invoke(app, ["compare", "raft.toml", *arguments], env={"COLUMNS": "80"})


def run_jobs_with(monkeypatch, work):
    pool = SimpleNamespace(run=lambda jobs: ((job, work(job)) for job in jobs))
    monkeypatch.setattr("chaosctl.cli.compare.simulation_pool", lambda *_: pool)


@pytest.mark.thorough
def test_one_millisecond_more_saves_no_messages_and_run_can_repeat_that(monkeypatch):
    run_jobs_with(monkeypatch, simulate_job)
    document = json.loads(compare("--vary", "network.latency=10ms,11ms", "--seeds", "1", "--json").stdout)
    [messages] = [each for each in document["metrics"] if (each["metric"], each["phase"], each["slice"]) == MESSAGES]
    fast, slow = (value["median"] for value in messages["values"])
    assert fast == pytest.approx(slow, rel=0.15)
    assert "network.timeout_factor=2" in Path(document["folder"], "table.txt").read_text("utf-8")

    options = [word for override in document["columns"][0]["set"] for word in ("--set", override)]
    CliRunner().invoke(app, ["run", "--simulate", "--seed", "0", *options, "raft.toml"])
    assert read_run(Path("results/raft/latest")).metrics.find("messages-per-operation").value == fast


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("other", "shared", "deadlines"),
    [
        ('network.latency = "30ms"', ["network.timeout_factor=3"], [1, 1]),
        ('network.links = [{ to = "clients", latency = "400ms" }]', ["workload.timeout=2s"], [2, 2]),
        ('network.latency = "30ms"\nnetwork.timeout_factor = 1', [], [1, 1]),
        ('network.latency = "30ms"\nworkload.timeout = "700ms"', ["network.timeout_factor=3"], [1, 0.7]),
    ],
    ids=["slow nodes", "slow clients", "own factor", "own timeout"],
)
def test_files_share_their_defaults_but_keep_what_they_set(monkeypatch, other, shared, deadlines):
    run_jobs_with(monkeypatch, lambda job: ColumnResult(seed=job.seed, verdict="pass", as_expected=True, why=""))
    Path("other.toml").write_text(RAFT + other)
    columns = json.loads(compare("other.toml", "--seeds", "1", "--json").stdout)["columns"]
    assert [column["set"] for column in columns] == [shared, []]
    assert [column["deadline"] for column in columns] == deadlines


@pytest.mark.thorough
def test_all_columns_get_the_default_rate_of_the_pattern_that_serves_least(monkeypatch):
    run_jobs_with(monkeypatch, lambda job: ColumnResult(seed=job.seed, verdict="pass", as_expected=True, why=""))
    for pattern in ("saga", "two-phase-commit"):
        Path(f"{pattern}.toml").write_text(f'system.pattern = "{pattern}"\nnetwork.latency = "10ms"\n')
    result = CliRunner().invoke(app, ["compare", "saga.toml", "two-phase-commit.toml", "--seeds", "1", "--json"])
    assert [column["set"] for column in json.loads(result.stdout)["columns"]] == [["workload.rate=25"], []]
