"""Baselines detect regressions, report other changes, and reject invalid files.

A baseline stores the verdicts and metrics of 20 seeds of an experiment. Metrics are named `metric/phase`.
SHORT_PAXOS is called "ask", so its baseline is ask.baseline.json.
"""

import json
import re
from random import Random

import pytest
from typer.testing import CliRunner

from chaosctl.catalogue import catalogue
from chaosctl.cli.app import app
from chaosctl.errors import BadInput
from chaosctl.experiment.load import load_file
from chaosctl.history.findings import BaselineComparison
from chaosctl.history.folder import LAST_COMMAND
from chaosctl.reports.baseline_text import render
from chaosctl.reports.symbols import symbols_for
from chaosctl.search.baseline import Baseline, SeedVerdict, changes, compared, path_of, read
from chaosctl.search.pool import cores
from tests.conftest import EXPERIMENTS, SHORT_PAXOS

WITH_BASELINE = [name for name, path in EXPERIMENTS.items() if path_of(path).is_file()]


def baseline(verdict="pass", violated=(), **metrics):
    """Return a baseline of 20 seeds. `latency_p50__all` sets "latency-p50/all", to a list or to one value for all."""
    values = {}
    for keyword, given in metrics.items():
        name = keyword.replace("__", "/").replace("_", "-")
        values[name] = given if isinstance(given, list) else [given] * 20

    seed = SeedVerdict(verdict=verdict, as_expected=verdict == "pass", why=f"said {verdict}", violated=list(violated))
    return Baseline(format=2, experiment="", seeds=[seed] * 20, metrics=values)


@pytest.mark.parametrize(
    ("metric", "before", "now", "worse"),
    [
        ("availability__faults", 0.9, 0.8, True),
        ("availability__faults", 0.9, 0.86, False),  # Four points: within a tolerance of five.
        ("availability__faults", 0.8, 0.9, False),  # Better.
        ("latency_p50__all", 10.0, 10.4, False),
        ("latency_p50__all", 10.0, 10.6, True),
        ("lost_writes__all", 0.0, 1.0, True),  # A relative tolerance of 0 allows no loss.
        ("latency_p50__all", 10.0, None, True),  # A metric that disappears is a regression.
        ("latency_p50__all", None, 10.0, False),
    ],
)
def test_metric_is_worse_only_beyond_the_tolerance(metric, before, now, worse):
    (found,) = changes(baseline(**{metric: before}), baseline(**{metric: now}), tolerance=None)
    assert found.is_worse is worse


@pytest.mark.parametrize("tolerance", [None, 0.0])
def test_regression_must_be_significant(tolerance):
    random = Random(2)

    def draw_latencies():
        return [random.expovariate(1) for _ in range(20)]

    before = {f"latency_p50__{number}": draw_latencies() for number in range(50)}
    resampled = {name: draw_latencies() for name in before}

    def changes_to(metrics, slowdown):
        now = {}
        for name, latencies in metrics.items():
            now[name] = [latency * slowdown for latency in latencies]
        return changes(baseline(**before), baseline(**now), tolerance)

    only_noise = changes_to(resampled, slowdown=1)
    assert not any(change.is_worse for change in only_noise)
    assert any(change.spread for change in only_noise)

    slower_in_every_seed = changes_to(before, slowdown=1.1)
    assert all(change.is_worse for change in slower_in_every_seed)

    noisy_and_much_slower = changes_to(resampled, slowdown=8)
    assert sum(change.is_worse for change in noisy_and_much_slower) > 40


def test_insignificant_change_is_reported():
    before = [5.0 + number for number in range(20)]
    now = [25.0 - number for number in range(20)]
    found = changes(baseline(takeover_time__all=before), baseline(takeover_time__all=now), tolerance=None)
    text = render(BaselineComparison(experiment="x", file="x", worse=0, changes=found), symbols_for("utf-8"))
    assert "Chance explains this: the seeds of the baseline gave 5 s to 24 s" in text


@pytest.mark.parametrize(("missing", "worse"), [(8, False), (20, True)])
def test_metric_missing_from_most_seeds_is_worse(missing, worse):
    now = [None] * missing + [1.0] * (20 - missing)
    found = changes(baseline(takeover_time__all=1.0), baseline(takeover_time__all=now), tolerance=None)
    assert [change.is_worse for change in found] == [worse]


def test_change_has_size_phase_and_worst_seed():
    now = baseline(availability__faults=[0.8] * 3 + [0.2] + [0.8] * 16)
    found = changes(baseline(availability__faults=0.9), now, tolerance=None)
    assert [(change.phase, change.seed, change.before, change.now) for change in found] == [("faults", 3, 0.9, 0.8)]
    text = render(BaselineComparison(experiment="x", file="x.toml", worse=1, changes=found), symbols_for("utf-8"))
    assert "Availability (during faults) fell from 90 % to 80 %." in text
    assert re.search(r"availability \(during faults\) +90 % +80 % +-10 points", text)
    assert "chaosctl run --simulate --seed 3 x.toml" in text


def test_equal_results_have_no_changes():
    assert changes(baseline(latency_p50__all=1.0), baseline(latency_p50__all=1.0), tolerance=0) == []


@pytest.mark.parametrize("verdict", ["fail", "unknown", "broken"])
def test_only_newly_unexpected_verdicts_are_worse(verdict):
    assert all(change.is_worse for change in changes(baseline(), baseline(verdict), tolerance=1))
    assert not any(change.is_worse for change in changes(baseline(verdict), baseline(), tolerance=1))


@pytest.mark.parametrize(("violated", "worse"), [(["linearizable"], True), ([], False)])
def test_one_failed_check_is_worse_but_one_missed_threshold_is_not(violated, worse):
    now = baseline()
    now.seeds[7] = SeedVerdict(verdict="fail", as_expected=False, violated=violated)
    assert [change.is_worse for change in changes(baseline(), now, tolerance=None)] == [worse]


@pytest.fixture
def chaosctl(tmp_path):
    """Return a function that runs a command on a small experiment."""
    file = tmp_path / "ask.toml"
    file.write_text(SHORT_PAXOS)

    def invoke(command, *options):
        arguments = [command, str(file), *options]
        if command != "report":
            arguments += ["--results", str(tmp_path / "results")]
        return CliRunner().invoke(app, arguments)

    return invoke


def test_only_a_regression_exits_1(chaosctl, tmp_path):
    assert chaosctl("report", "--save-baseline").exit_code == 0
    same = chaosctl("run", "--simulate", "--quiet", "--baseline")
    assert same.exit_code == 0
    assert "ask is not worse than its baseline" in same.stdout
    file = tmp_path / "ask.baseline.json"
    content = json.loads(file.read_text())
    content["metrics"]["latency-p50/all"] = [value / 2 for value in content["metrics"]["latency-p50/all"]]
    file.write_text(json.dumps(content))
    worse = chaosctl("sweep", "--seeds", "1", "--workers", "1", "--baseline")
    assert worse.exit_code == 1
    assert "latency-p50" in worse.stdout
    assert "+100 %" in worse.stdout


@pytest.mark.parametrize("kind", ["missing", "experiment", "format", "garbage"])
def test_missing_or_invalid_baseline_exits_2(kind, chaosctl, tmp_path):
    file = tmp_path / "ask.baseline.json"
    if kind != "missing":
        assert chaosctl("report", "--save-baseline").exit_code == 0
        content = json.loads(file.read_text())
        wrong = {"experiment": 'duration = "1s"', "format": 1}
        file.write_text("{" if kind == "garbage" else json.dumps(content | {kind: wrong[kind]}))
    refused = chaosctl("run", "--simulate", "--baseline").exception
    assert isinstance(refused, BadInput)  # main() turns this into exit code 2.
    assert [path.name for path in (tmp_path / "results").iterdir()] == [LAST_COMMAND]


@pytest.mark.conformance
@pytest.mark.parametrize("name", WITH_BASELINE)
def test_an_experiment_is_no_worse_than_its_baseline(name):
    file = EXPERIMENTS[name]
    experiment = load_file(file, catalogue())
    found = compared(read(path_of(file)), experiment, name, cores())
    assert [change for change in found.changes if change.is_worse] == [], f"chaosctl run --simulate --baseline {name}"
    assert found.not_compared == []


def test_most_patterns_have_a_baseline():
    assert len(WITH_BASELINE) >= 20


@pytest.mark.parametrize("command", ["run --simulate", "sweep --seeds 1 --workers 1"])
def test_all_outputs_agree_on_a_regression(command, chaosctl, tmp_path, monkeypatch):
    assert chaosctl("report", "--save-baseline").exit_code == 0
    file = tmp_path / "ask.baseline.json"
    content = json.loads(file.read_text())
    latencies = [name for name in content["metrics"] if name.startswith("latency-p50/")]
    assert len(latencies) > 1, "one metric, counted once for all phases"
    for name in latencies:
        content["metrics"][name] = [value and value / 3 for value in content["metrics"][name]]
    content["metrics"]["availability/all"] = [1.2] * 20
    file.write_text(json.dumps(content))
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary.md"))
    monkeypatch.setenv("GITHUB_WORKSPACE", str(tmp_path))
    result = chaosctl(*command.split(), "--baseline")
    assert result.exit_code == 1
    first, sentence, _, _, *metrics = result.stdout.splitlines()
    assert first.endswith("FAIL  ask is worse than its baseline")
    assert sentence == "  Availability fell from 120 % to 100 %. In total, 2 metrics got worse."
    assert [line.split()[0] for line in metrics[:2]] == ["latency-p50", "availability"]  # The largest change first.
    assert f"commit a new baseline: chaosctl report --save-baseline {tmp_path / 'ask.toml'}" in result.stdout
    summary = (tmp_path / "summary.md").read_text()
    assert summary.startswith("## ✗ FAIL: ask is worse than its baseline")
    assert "PASS" not in summary
    assert "::error file=ask.toml,line=1,title=Worse than the baseline::Availability fell" in result.stderr
    if command.startswith("run"):
        report = ["report", "--results", str(tmp_path / "results")]
        assert CliRunner().invoke(app, report).stdout == result.stdout
        assert json.loads(CliRunner().invoke(app, [*report, "--json"]).stdout)["baseline"]["worse"] == 2
        assert CliRunner().invoke(app, [*report, "--junit", "--html"]).exit_code == 0
        (folder,) = tmp_path.glob("results/ask/2*")
        assert 'failures="1"' in (folder / "junit.xml").read_text()
        page = (folder / "report.html").read_text()
        assert "<title>fail: ask is worse than its baseline</title>" in page
        assert page.index(sentence.strip()) < page.index("latency-p50") < page.index("PASS")


def test_unknown_metrics_are_ignored(tmp_path):
    file = EXPERIMENTS["raft/crash"]
    document = json.loads(path_of(file).read_text())
    document["metrics"] = {"availability/all": [1.0] * 20, "k-staleness/all/k=1": [1.0] * 20}
    (tmp_path / "old.json").write_text(json.dumps(document))
    assert {*read(tmp_path / "old.json").metrics} == {"availability/all"}


def test_a_baseline_has_one_line_per_seed_and_metric(chaosctl, tmp_path):
    assert chaosctl("report", "--save-baseline").exit_code == 0
    lines = [line.strip(" ,") for line in (tmp_path / "ask.baseline.json").read_text().splitlines()]
    assert len([json.loads(line) for line in lines if '"as_expected"' in line]) == 20
    (latency,) = (line for line in lines if line.startswith('"latency-p50/all"'))
    assert len(json.loads(latency.partition(":")[2])) == 20


def test_edits_to_the_experiment_are_listed_but_not_run(chaosctl, tmp_path):
    assert chaosctl("report", "--save-baseline").exit_code == 0
    file = tmp_path / "ask.toml"
    file.write_text(file.read_text() + '\n[network]\nlatency = { distribution = "constant", mean = "3ms" }\n')
    changed = chaosctl("run", "--simulate", "--baseline", "--seed", "0", "--set", "expect.checks=['agreement']")
    assert changed.exit_code == 0, changed.stdout
    assert "ask is not worse than its baseline" in changed.stdout
    keys = "network.latency.distribution, network.latency.mean, expect.checks"
    assert f"The file has changed since the baseline was saved: {keys}." in " ".join(changed.stdout.split())
    assert "Verdicts were not compared" in changed.stdout
