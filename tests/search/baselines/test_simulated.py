"""Baselines detect regressions, report other changes, and reject invalid files.

A baseline stores the verdicts and metrics of a fixed number of seeds. The first tests compare baselines that are
written by hand. The others save a real one for a short experiment, and edit it so that the code looks worse.
"""

import json
import re
import shutil
from pathlib import Path
from random import Random

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.load import load, load_file
from chaosctl.recording.files.folder import LAST_COMMAND_FILE
from chaosctl.recording.files.stored_run import read_run
from chaosctl.recording.migration.baselines import BASELINE_FORMAT
from chaosctl.reports.screen.baseline import saved_text
from chaosctl.reports.screen.of_run import screen_of
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.search.baselines.experiment_edits import edits_between
from chaosctl.search.baselines.file import path_of
from chaosctl.search.baselines.simulated import SEEDS, Baseline, SeedVerdict, from_results, read, simulate_seeds
from chaosctl.search.baselines.simulated_regressions import changes_in, compare_with, find_changes
from chaosctl.search.seed_job import Failures, SeedResult
from chaosctl.support.errors import BadInput
from chaosctl.support.machine import core_count
from tests.conftest import EXPERIMENTS, SHORT_PAXOS, plan_of

SEED_COUNT = len(SEEDS)

FEW_SEEDS = range(11)
"""Enough to prove a regression that shows in every seed."""

WITH_BASELINE = [name for name, path in EXPERIMENTS.items() if path_of(path).is_file()]


def make_baseline(verdict="pass", violated=(), **metrics):
    """Return a baseline. `latency_p50__all` sets "latency-p50/all", to a list or to one value for all."""
    values = {}
    for keyword, given in metrics.items():
        name = keyword.replace("__", "/").replace("_", "-")
        values[name] = given if isinstance(given, list) else [given] * SEED_COUNT

    seed = SeedVerdict(verdict=verdict, as_expected=verdict == "pass", why=f"said {verdict}", violated=list(violated))
    return Baseline(format=BASELINE_FORMAT, experiment="", seeds=[seed] * SEED_COUNT, metrics=values)


@pytest.mark.parametrize(
    ("metric", "before", "now", "worse"),
    [
        pytest.param("availability__faults", 0.9, 0.8, True, id="share falls by 10 points"),
        pytest.param("availability__faults", 0.8, 0.792, False, id="4 % more operations fail"),
        pytest.param("availability__all", 1.0, 0.96, True, id="new errors"),
        pytest.param("stale_reads__all", 0.0, 0.02, True, id="new stale reads"),
        pytest.param("availability__faults", 0.8, 0.9, False, id="share rises"),
        pytest.param("latency_p50__all", 10.0, 10.4, False, id="latency rises by 4 %"),
        pytest.param("latency_p50__all", 10.0, 10.6, True, id="latency rises by 6 %"),
        pytest.param("lost_writes__all", 0.0, 1.0, True, id="count rises from 0"),
        pytest.param("latency_p50__all", 10.0, None, True, id="metric disappears"),
        pytest.param("latency_p50__all", None, 10.0, False, id="metric appears"),
    ],
)
def test_metric_is_worse_only_beyond_the_tolerance(metric, before, now, worse):
    """The default tolerance is 5 % of a metric, or of the share that fails."""
    (change,) = find_changes(make_baseline(**{metric: before}), make_baseline(**{metric: now}), tolerance=None)
    assert change.is_worse is worse


@pytest.mark.thorough
@pytest.mark.parametrize("tolerance", [None, 0.0])
def test_regression_must_be_significant(tolerance):
    random = Random(2)

    def draw_latencies():
        return [random.expovariate(1) for _ in range(SEED_COUNT)]

    before = {f"latency_p50__{number}": draw_latencies() for number in range(50)}
    resampled = {name: draw_latencies() for name in before}

    def changes_to(metrics, slowdown):
        now = {}
        for name, latencies in metrics.items():
            now[name] = [latency * slowdown for latency in latencies]
        return find_changes(make_baseline(**before), make_baseline(**now), tolerance)

    only_noise = changes_to(resampled, slowdown=1)
    assert not any(change.is_worse for change in only_noise)
    assert any(change.spread for change in only_noise)

    slower_in_every_seed = changes_to(before, slowdown=1.1)
    assert all(change.is_worse for change in slower_in_every_seed)

    noisy_and_much_slower = changes_to(resampled, slowdown=8)
    assert sum(change.is_worse for change in noisy_and_much_slower) > 40


def test_insignificant_change_is_reported():
    before = [5.0 + number for number in range(SEED_COUNT)]
    now = [25.0 - number for number in range(SEED_COUNT)]
    changes = find_changes(
        make_baseline(failover_time__all=before), make_baseline(failover_time__all=now), tolerance=None
    )
    assert [(change.is_worse, change.spread) for change in changes] == [(False, (5, 24))]


@pytest.mark.parametrize(("missing", "worse"), [(8, False), (SEED_COUNT, True)])
def test_metric_missing_from_most_seeds_is_worse(missing, worse):
    now = [None] * missing + [1.0] * (SEED_COUNT - missing)
    changes = find_changes(make_baseline(failover_time__all=1.0), make_baseline(failover_time__all=now), tolerance=None)
    assert [change.is_worse for change in changes] == [worse]
    assert changes[0].lost_seeds == missing


@pytest.mark.parametrize(("unended_before", "unended_now", "worse"), [(0, 20, True), (0, 1, False), (20, 20, False)])
def test_an_outage_that_never_ended_is_no_improvement(unended_before, unended_now, worse):
    def baseline_of(seconds, unended):
        key = "recovery-after-fault/all"
        passed = {"verdict": "pass", "as_expected": True, "why": "", "metrics": {key: seconds}}
        return from_results(
            "", [SeedResult(seed=n, lower_bounds=(key,) if n < unended else (), **passed) for n in SEEDS]
        )

    (change,) = find_changes(baseline_of(2.0, unended_before), baseline_of(1.0, unended_now), tolerance=None)
    assert change.is_worse is worse
    assert change.why.startswith(f"only a lower bound in {unended_now} seed")


@pytest.mark.parametrize(
    ("before", "now", "worse"),
    [
        pytest.param((1.0, False), (1.0, True), True, id="the same number, but it no longer ends"),
        pytest.param((1.0, True), (2.0, False), False, id="it ends now, later than we used to look"),
        pytest.param((1.0, False), (2.0, False), True, id="it ends later"),
    ],
)
def test_lower_bound_is_not_compared_as_an_exact_value(before, now, worse):
    def baseline_of(seconds, is_lower_bound):
        key = "downtime/all"
        passed = {"verdict": "pass", "as_expected": True, "why": "", "metrics": {key: seconds}}
        return from_results("", [SeedResult(seed=n, lower_bounds=(key,) * is_lower_bound, **passed) for n in SEEDS])

    (change,) = find_changes(baseline_of(*before), baseline_of(*now), tolerance=None)
    assert change.is_worse is worse


def test_change_has_size_phase_and_worst_seed():
    now = make_baseline(availability__faults=[0.8] * 3 + [0.2] + [0.8] * (SEED_COUNT - 4))
    changes = find_changes(make_baseline(availability__faults=0.9), now, tolerance=None)
    assert [(change.phase, change.seed, change.before, change.now) for change in changes] == [("faults", 3, 0.9, 0.8)]


def test_a_small_change_has_enough_digits_to_be_seen():
    changes = find_changes(make_baseline(downtime__all=0.191), make_baseline(downtime__all=0.194), tolerance=0)
    before, now = map(float, re.findall(r"([\d.]+) s\b", saved_text(Path("x"), changes)))
    assert before < now


def test_equal_results_have_no_changes():
    assert find_changes(make_baseline(latency_p50__all=1.0), make_baseline(latency_p50__all=1.0), tolerance=0) == []


@pytest.mark.parametrize("verdict", ["fail", "unknown", "error"])
def test_only_newly_unexpected_verdicts_are_worse(verdict):
    assert all(change.is_worse for change in find_changes(make_baseline(), make_baseline(verdict), tolerance=1))
    assert not any(change.is_worse for change in find_changes(make_baseline(verdict), make_baseline(), tolerance=1))


@pytest.mark.parametrize(
    ("result", "worse"),
    [
        ({"verdict": "fail", "failures": Failures(checks=("linearizable",))}, True),
        ({"verdict": "fail", "failures": Failures(thresholds=(0,))}, True),
        ({"verdict": "error"}, True),
        ({"verdict": "unknown", "is_suspected": True}, True),
        ({"verdict": "unknown"}, False),
    ],
)
def test_one_failed_seed_is_worse_even_if_the_baseline_has_it_too(result, worse):
    results = [SeedResult(seed=seed, verdict="pass", as_expected=True, why="") for seed in SEEDS]
    results[-1] = SeedResult(seed=SEEDS[-1], as_expected=False, why="", **result)
    for before in (make_baseline(), from_results("", results)):
        changes = changes_in(results, before, load(SHORT_PAXOS, catalogue()))
        assert any(change.is_worse for change in changes) is worse


def downtimes(seconds, lower_bound_seeds):
    baseline = make_baseline(downtime__all=seconds)
    for seed in lower_bound_seeds:
        baseline.seeds[seed] = SeedVerdict(verdict="pass", as_expected=True, lower_bounds=["downtime/all"])
    return baseline


def test_outages_that_now_end_are_no_evidence_of_a_regression():
    """Without the nine lower bounds, only three seeds got worse. That moves the median, but has a chance of 1/8."""
    (change,) = find_changes(downtimes(1.0, range(9)), downtimes([2.0] * 12 + [1.0] * 8, ()), tolerance=None)
    assert not change.is_worse


def test_outages_that_never_ended_do_not_offset_new_ones():
    (change,) = find_changes(downtimes(1.0, range(10)), downtimes(1.0, SEEDS), tolerance=None)
    assert change.is_worse


def test_a_default_that_follows_from_the_system_keeps_runs_comparable():
    text = 'duration = "5s"\nsystem.pattern = "raft"\nworkload.rate = 20'
    before, now = (make_plan(load(text, catalogue(), overrides=[f"system.nodes={count}"]), 0) for count in (3, 7))
    edits = list(edits_between(before, now))
    assert any(edit.key.startswith("the default of workload") for edit in edits)
    assert all(edit.is_comparable for edit in edits)


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    """A folder with ask.toml, a short experiment, and its baseline."""
    file = tmp_path_factory.mktemp("saved") / "ask.toml"
    file.write_text(SHORT_PAXOS)
    command = ["run", "--simulate", str(file), "--save-baseline", "--results", str(tmp_path_factory.mktemp("results"))]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("chaosctl.search.baselines.simulated.SEEDS", FEW_SEEDS)
        assert CliRunner().invoke(app, command).exit_code == 0
    return file.parent


@pytest.fixture
def chaosctl(saved, tmp_path, monkeypatch):
    """Return a function that runs a command on the experiment in a copy of `saved`."""
    monkeypatch.setattr("chaosctl.search.baselines.simulated.SEEDS", FEW_SEEDS)
    file = shutil.copytree(saved, tmp_path, dirs_exist_ok=True) / "ask.toml"

    def invoke(command, *options):
        arguments = [command, str(file), *options]
        if command != "report":
            arguments += ["--results", str(tmp_path / "results")]
        return CliRunner().invoke(app, arguments)

    return invoke


def last_screen():
    return screen_of(read_run(Path("results/ask/latest").resolve()))


@pytest.mark.thorough
def test_unchanged_code_is_not_worse(chaosctl):

    result = chaosctl("run", "--simulate", "--quiet", "--baseline")

    assert result.exit_code == 0
    assert ("pass", "baseline") in [line[:2] for line in last_screen().gate]


def test_a_downtime_is_worse_only_beyond_the_upper_bound_of_its_baseline():
    before = make_baseline(downtime__all=0.0)
    before.upper_bounds = {"downtime/all": 0.16}
    changes = [find_changes(before, make_baseline(downtime__all=now), tolerance=None) for now in (0.1, 0.2)]
    assert [change.is_worse for (change,) in changes] == [False, True]


@pytest.mark.thorough
def test_regression_exits_1(chaosctl, tmp_path):
    file = tmp_path / "ask.baseline.json"
    content = json.loads(file.read_text())
    content["metrics"]["latency-p50/all"] = [value / 2 for value in content["metrics"]["latency-p50/all"]]
    file.write_text(json.dumps(content))

    result = chaosctl("run", "--simulate", "--seed", "0", "--baseline")

    assert result.exit_code == 1
    assert last_screen().gate[0][:2] == ("fail", "latency-p50")
    assert re.findall(r"\d+ ms", last_screen().gate[0].value) == ["1 ms", "2 ms"]


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["missing", "experiment", "format", "garbage"])
def test_missing_or_invalid_baseline_exits_2(kind, chaosctl, tmp_path):
    file = tmp_path / "ask.baseline.json"
    if kind == "missing":
        file.unlink()
    else:
        content = json.loads(file.read_text())
        wrong = {"experiment": 'duration = "1s"', "format": 1}
        file.write_text("{" if kind == "garbage" else json.dumps(content | {kind: wrong[kind]}))

    refused = chaosctl("run", "--simulate", "--baseline").exception

    assert isinstance(refused, BadInput)  # main() turns this into exit code 2.
    assert [path.name for path in (tmp_path / "results").iterdir()] == [LAST_COMMAND_FILE]


def begins_exactly_as(saved, experiment):
    """Return whether the experiment is unchanged, and its first two seeds give the saved verdicts and values."""
    if list(edits_between(plan_of(saved.experiment, seed=0), make_plan(experiment, seed=0))):
        return False
    now = from_results("", simulate_seeds(experiment, range(2), workers=1))
    saved_values = {name: values[:2] for name, values in saved.metrics.items()}
    has_same_values = all(now.metrics.get(name, [None, None]) == values for name, values in saved_values.items())
    return has_same_values and now.seeds == saved.seeds[:2]


@pytest.mark.conformance
@pytest.mark.parametrize("name", WITH_BASELINE)
def test_an_experiment_is_no_worse_than_its_baseline(name):
    """Simulations are deterministic, so only a change of behaviour calls for the statistics of all seeds."""
    file = EXPERIMENTS[name]
    saved, experiment = read(path_of(file)), load_file(file, catalogue())
    if begins_exactly_as(saved, experiment):
        return

    comparison = compare_with(saved, experiment, name, core_count())
    assert [change for change in comparison.changes if change.is_worse] == [], (
        f"chaosctl run --simulate --baseline {name}"
    )
    assert (comparison.edits, comparison.verdict) == ([], "pass")


def test_most_patterns_have_a_baseline():
    assert len(WITH_BASELINE) >= 20


@pytest.mark.thorough
def test_all_outputs_agree_on_a_regression(chaosctl, tmp_path, monkeypatch):
    file = tmp_path / "ask.baseline.json"
    content = json.loads(file.read_text())
    latencies = [name for name in content["metrics"] if name.startswith("latency-p50/")]
    assert len(latencies) > 1, "one metric, counted once for all phases"
    for name in latencies:
        content["metrics"][name] = [value and value / 3 for value in content["metrics"][name]]
    content["metrics"]["availability/all"] = [1.2] * len(FEW_SEEDS)
    file.write_text(json.dumps(content))
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary.md"))
    monkeypatch.setenv("GITHUB_WORKSPACE", str(tmp_path))

    result = chaosctl("run", "--simulate", "--baseline")

    assert result.exit_code == 1
    screen = last_screen()
    assert (screen.headline.result, screen.headline.label) == ("fail", "FAIL")
    assert [line.name for line in screen.gate[:2]] == ["availability", "latency-p50"]  # Although it changed less.
    assert screen.commands[1].text == f"chaosctl run --simulate --save-baseline {tmp_path / 'ask.toml'}"
    assert re.search("::error file=ask.toml,.*[Aa]vailability", result.stderr)

    report = ["report", "--results", str(tmp_path / "results")]
    assert json.loads(CliRunner().invoke(app, [*report, "--json", "--all"]).stdout)["baseline"]["worse"] == 2
    assert CliRunner().invoke(app, [*report, "--junit", "junit.xml", "--html"]).exit_code == 0
    assert 'failures="1"' in Path("junit.xml").read_text()
    files = [Path("summary.md"), Path("results/ask/latest/report.html")]
    for text in (result.stdout, CliRunner().invoke(app, report).stdout, *(file.read_text() for file in files)):
        assert "FAIL" in text
        assert "PASS" not in text, "the run and its baseline have one verdict"


@pytest.mark.thorough
def test_a_metric_that_was_not_compared_is_named(chaosctl, tmp_path):
    file = tmp_path / "ask.baseline.json"
    file.write_text(file.read_text().replace("throughput/all", "mine.py/all"))

    result = chaosctl("run", "--simulate", "--seed", "0", "--baseline")

    assert result.exit_code == 4
    assert "no longer measured: mine.py." in result.stdout
    assert any("throughput" in note.text for note in last_screen().notes if note.label == "Untested")


def test_a_baseline_has_one_line_per_seed_and_metric(saved):
    lines = [line.strip(" ,") for line in (saved / "ask.baseline.json").read_text().splitlines()]
    assert len([json.loads(line) for line in lines if '"as_expected"' in line]) == len(FEW_SEEDS)
    (latency,) = (line for line in lines if line.startswith('"latency-p50/all"'))
    assert len(json.loads(latency.partition(":")[2])) == len(FEW_SEEDS)


@pytest.mark.thorough
@pytest.mark.parametrize(("highlight", "exit_code"), [("[]", 0), ('["messages-per-operation"]', 1)])
def test_more_internal_work_is_listed_but_fails_only_if_the_file_names_it(chaosctl, highlight, exit_code):
    changes = ("--set", "system.nodes=5", "--set", f"highlight={highlight}")
    result = chaosctl("run", "--simulate", "--baseline", "--seed", "0", *changes)

    assert result.exit_code == exit_code
    assert "messages-per-operation" in result.stdout, "each phase asks five acceptors instead of three"
    assert any("system.nodes" in note.text for note in last_screen().notes)
    assert ("--set system.nodes=5" in result.stdout) == bool(exit_code), (
        "the suggested run is the one that was measured"
    )


@pytest.mark.conformance
def test_other_conditions_are_unknown_in_all_outputs(chaosctl, tmp_path):
    crash = 'faults=[{kind="crash", target="n3", at="10ms", restart_after="10ms"}]'
    for edit in (crash, "grace=60ms", "network.latency=2ms", "workload.rate=60", "disk.sync=1ms", "duration=400ms"):
        result = chaosctl("run", "--simulate", "--baseline", "--seed", "0", "--set", edit)
        assert result.exit_code == 4, edit
        assert any(line.name.startswith(edit.partition("=")[0]) for line in last_screen().gate), edit

    assert "UNKNOWN: ask" in CliRunner().invoke(app, ["report", "--markdown"]).stdout
    CliRunner().invoke(app, ["report", "--junit", "junit.xml", "--html"])
    assert 'errors="1"' in Path("junit.xml").read_text()
    for page in ("ask/latest/report.html", "index.html"):
        assert last_screen().answer in (tmp_path / "results" / page).read_text()


@pytest.mark.thorough
def test_a_failed_run_is_printed_before_more_seeds_run(chaosctl, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr("chaosctl.cli.baselines.compare_with", interrupt)
    impossible = 'expect.thresholds=[{metric="throughput", min=1000}]'

    result = chaosctl("run", "--simulate", "--baseline", "--seed", "0", "--set", impossible)

    assert "FAIL  ask" in result.stdout
    assert "is not as expected: " in result.stderr


@pytest.mark.thorough
@pytest.mark.parametrize("option", ["--baseline", "--save-baseline"])
def test_a_failed_seed_is_recorded_and_never_saved(chaosctl, option):
    file = Path("ask.baseline.json")
    before = file.read_text()
    throughputs = json.loads(before)["metrics"]["throughput/all"]
    best_seed = throughputs.index(max(throughputs))
    only_the_worst_fail = f'expect.thresholds=[{{metric="throughput", min={min(throughputs) + 0.01}}}]'

    result = chaosctl("run", "--simulate", option, "--seed", str(best_seed), "--set", only_the_worst_fail)

    assert (result.exit_code, file.read_text()) == (1, before)
    assert "--save-baseline" not in result.output
    report = json.loads(CliRunner().invoke(app, ["report", "--json"]).stdout)
    assert (report["verdict"], report["seed"]) == ("fail", throughputs.index(min(throughputs)))


@pytest.mark.thorough
def test_saving_prints_the_old_and_the_new_values(chaosctl):
    result = chaosctl("run", "--simulate", "--seed", "0", "--save-baseline", "--set", "network.latency=2ms")
    assert re.search(r"(?i)latency-p50 \D+ \d+ ms \D+ \d+ ms", result.stderr)
