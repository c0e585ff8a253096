"""Baselines of earlier releases still work, and a file that cannot be read is refused with its cause.

`format-2/` has two experiments, and the baselines that commit a8a4c1abe saved for them. Never save those again. They
are not called NAME.baseline.json, so that neither `make baselines` nor `--save-baseline` finds them.
"""

import codecs
import json
import re
import shutil
from hashlib import sha256
from pathlib import Path

import msgspec
import pytest
from typer.testing import CliRunner

from chaosctl.analysis.metrics.clients import Availability
from chaosctl.cli.app import app
from chaosctl.cli.baselines import prepare
from chaosctl.experiment.load import load_file
from chaosctl.recording.files.search_documents import BaselineComparison
from chaosctl.recording.migration.baselines import BASELINE_FORMAT
from chaosctl.reports.screen.baseline import brief_text
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.run import run_in_simulation
from chaosctl.runner.workspace import Workspace
from chaosctl.search.baselines import real, simulated
from chaosctl.search.baselines.definitions import redefined
from chaosctl.search.baselines.experiment_edits import (
    OTHER_CONDITIONS,
    OTHER_DEFAULT_PLAN,
    conditions_of,
    edited_conditions,
)
from chaosctl.search.baselines.real_regressions import judge
from chaosctl.support.errors import BadInput
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.conftest import plan_of
from tests.reports.printed import latest_run, unwrapped

FORMAT_2 = Path(__file__).with_name("format-2")
SIMULATED = Path("simulated.baseline.json")
REAL = Path("real.baseline.json")
READERS = {SIMULATED: simulated.read, REAL: real.read}


@pytest.fixture(autouse=True)
def _old_files(tmp_path):
    shutil.copytree(FORMAT_2, tmp_path, dirs_exist_ok=True)
    Path("simulated.json").rename(SIMULATED)
    Path("real.json").rename(REAL)


def chaosctl(command):
    return CliRunner().invoke(app, command, catch_exceptions=False)


def edit(file, change):
    content = json.loads(file.read_text())
    change(content)
    file.write_text(json.dumps(content))


def recording_of(more_keys=""):
    text = f'duration = "1s"\ngrace = "0s"\nsystem.pattern = "single"\nworkload.rate = 40\n{more_keys}'
    return run_in_simulation(plan_of(text, seed=0), None).recording


@pytest.mark.parametrize(("name", "digest"), [("simulated.json", "ad0c58a341a7"), ("real.json", "6936fda12b5d")])
def test_nobody_has_saved_an_old_baseline_again(name, digest):
    assert sha256((FORMAT_2 / name).read_text().encode()).hexdigest().startswith(digest)


@pytest.mark.parametrize("file", READERS, ids=str)
def test_an_old_baseline_is_read_whole_and_never_rewritten(file):
    text = file.read_text()
    stored = json.loads(text)
    baseline = json.loads(msgspec.json.encode(READERS[file](file)))
    assert baseline["format"] == BASELINE_FORMAT
    assert baseline.get("experiment", "").endswith(stored.get("experiment", ""))
    for key in stored.keys() - {"format", "experiment"}:
        assert baseline[key] == stored[key]
    assert file.read_text() == text


@pytest.mark.conformance
def test_a_redefined_metric_is_named_in_each_export_and_never_worse():
    edit(SIMULATED, lambda content: content["metrics"].update({"failover-time/all": [0.001] * 20}))

    result = chaosctl("run --simulate --baseline simulated.toml --junit junit.xml")

    assert result.exit_code == 0
    (change,) = (each for each in latest_run().baseline.changes if each.what == "failover-time")
    assert (change.is_worse, change.before, change.now) == (False, None, None)
    chaosctl("report --html")
    exports = [result.stdout, brief_text(latest_run().baseline)]
    exports += [chaosctl(f"report {option}").stdout for option in ("--json", "--markdown")]
    exports += [Path(file).read_text("utf-8") for file in ("junit.xml", "results/simulated/latest/report.html")]
    for text in exports:
        assert re.search(r"leaving out [^.]*failover-time", unwrapped(text))


@pytest.mark.conformance
def test_an_old_simulated_baseline_still_shows_a_regression():
    slower = "--set system.options.election_timeout_min=300ms --set system.options.election_timeout_max=400ms"
    result = chaosctl(f"run --simulate --baseline simulated.toml --seed 0 {slower}")
    assert result.exit_code == 1
    worse = {change.what for change in latest_run().baseline.changes if change.is_worse}
    assert "downtime" in worse
    assert "failover-time" not in worse


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("more_keys", "expected"),
    [
        ("", {"failover-time"}),
        ('expect.thresholds = ["downtime < 1s"]', {"failover-time"}),
        ('expect.thresholds = ["downtime < 1s"]\nworkload.options.reads = 0.02', {"failover-time", "downtime"}),
        (
            'expect.thresholds = ["downtime < 1s"]\nworkload.options.reads = 0.98',
            {"failover-time", "downtime", "fsyncs-per-operation"},
        ),
    ],
    ids=["no limit", "nothing is rare", "reads are probed", "writes are probed"],
)
def test_a_metric_is_left_out_only_where_its_new_definition_matters(more_keys, expected):
    metrics = ["availability", "downtime", "failover-time", "fsyncs-per-operation"]
    assert set(redefined(metrics, simulated.read(SIMULATED).revisions, recording_of(more_keys))) == expected


@pytest.mark.parametrize(("last_value", "expected"), [(3, []), (1, ["lost-writes", "stale-reads"])])
def test_missed_writes_are_left_out_if_a_value_is_written_twice(last_value, expected):
    """The read of 1 is stale in both runs, but revision 2 took it for a read of the last write of 1."""
    run = RecordingBuilder(workload="key-value")
    for f, value in [("write", 1), ("write", 2), ("read", 1), ("write", last_value)]:
        run.then(f, value=[1, value], result=[1, value])
    revisions = {"lost-writes": 2, "stale-reads": 2}
    assert redefined(revisions, revisions, run.recording()) == expected


def test_a_new_baseline_knows_the_definitions_of_its_time(monkeypatch):
    saved, recording = real.create({}, real.read(REAL).runs), recording_of()
    assert redefined(saved.metric_names, saved.revisions, recording) == []

    monkeypatch.setattr(Availability, "revision", saved.revisions["availability"] + 1, raising=False)
    assert redefined(saved.metric_names, saved.revisions, recording) == ["availability"]

    newer = real.create({}, saved.runs)
    monkeypatch.undo()
    assert redefined(newer.metric_names, newer.revisions, recording) == ["availability"]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("is_stepwise", "bounds_s", "expected"),
    [(True, (0.4, 0.6), []), (True, (7, 7.1), []), (False, (3.3, 7.1), []), (True, (3.3, 7.1), ["downtime"])],
)
def test_an_old_real_downtime_is_left_out_if_the_load_may_have_stopped(is_stepwise, bounds_s, expected):
    def change(content):
        content["conditions"]["wait_for_recovery"] = is_stepwise
        content["runs"][3]["losses"][0].update(value=bounds_s[0], upper_bound=bounds_s[1])

    edit(REAL, change)
    saved = real.read(REAL)
    assert redefined(saved.metric_names, saved.revisions, recording_of()) == expected


@pytest.mark.parametrize(("left_out", "verdict"), [([], "fail"), (["downtime"], "pass")])
def test_an_old_real_baseline_shows_a_regression_of_the_metrics_that_it_keeps(left_out, verdict):
    saved, slower = real.read(REAL), real.read(REAL).runs
    for run in slower:
        run.losses[0].value += 5
    comparison = BaselineComparison(experiment="real", file="real.toml", worse=0, changes=[], real_runs=len(slower))
    assert judge(comparison, saved.runs_without(left_out), slower, tolerance=None).verdict == verdict


@pytest.mark.thorough
def test_an_old_real_baseline_fits_its_experiment_unless_the_default_plan_has_changed():
    job = prepare(["real.toml"], [], Path("results"), Workspace(), save=False)["real.toml"]
    why_not, edits = edited_conditions(job.saved.conditions, job.experiment)
    assert why_not == OTHER_DEFAULT_PLAN or (why_not, edits) == ("", [])


@pytest.mark.thorough
def test_another_default_plan_is_named_and_not_each_of_its_keys():
    experiment = load_file("real.toml", catalogue())
    saved = conditions_of(experiment)
    assert edited_conditions(saved, experiment) == ("", [])

    for faults in (saved["faults"][1:], saved["faults"][::-1]):
        why_not, edits = edited_conditions(saved | {"faults": faults}, experiment)
        assert (why_not, [each.key for each in edits]) == (OTHER_DEFAULT_PLAN, ["the default plan"])
    comparison = BaselineComparison(experiment="", file="", worse=0, changes=[], edits=edits, why_unknown=why_not)
    assert "the default plan" in brief_text(comparison)

    own_faults = [{"kind": "crash", "target": "n1", "at": "1s"}]
    assert edited_conditions(saved | {"faults": own_faults}, experiment)[0] == OTHER_CONDITIONS


@pytest.mark.parametrize("file", READERS, ids=str)
def test_a_byte_order_mark_changes_nothing(file):
    plain = READERS[file](file)
    file.write_bytes(codecs.BOM_UTF8 + file.read_bytes())
    assert READERS[file](file) == plain


@pytest.mark.parametrize("file", READERS, ids=str)
@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        ('"format": 2', f'"format": {BASELINE_FORMAT + 1}, "unheard_of": 1', "newer chaosctl"),
        ('"format": 2', '"format": "2"', "format"),
        ('"format": 2', '"format": 2, "upper_bonds": {}', "upper_bonds"),
        ('"format": 2', '"format": 2, "x": ' + "[" * 10_000 + "]" * 10_000, "nested"),
        ('"format": 2', '"format": 2, "x": ' + "[" * 500 + "]" * 500, "nested"),
    ],
    ids=["newer", "no number", "unknown key", "too deep to parse", "too deep to compare"],
)
def test_a_refusal_names_its_cause(file, old, new, cause):
    file.write_text(file.read_text().replace(old, new))
    with pytest.raises(BadInput, match=cause):
        READERS[file](file)
