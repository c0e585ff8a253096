"""`explore` of a service goes on after a pass or an unknown run, and stops at a failure, which it can reproduce."""

import json
import os
import re
import signal
from copy import copy
from pathlib import Path
from shutil import copytree
from threading import Thread

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from chaosctl.cli import explore as explore_module
from chaosctl.cli.app import app
from chaosctl.cli.running import run_one
from chaosctl.experiment.load import load_file
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.values import toml_text
from chaosctl.faults.node_faults import Crash, Pause
from chaosctl.recording.files.run_lookup import read_last_command
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.details.limits import not_tried
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.planning import load_plan
from chaosctl.services import explore_stages
from chaosctl.services.crash_points.chain import CrashChain, PlannedCrash
from chaosctl.services.experiment.timetable import PlannedStep, schedule
from chaosctl.services.explore_stages import RUN_S, drawn_plan
from chaosctl.support.errors import BadInput
from tests.cli.json_schema import schema_errors
from tests.reports.timeline.step_rows import step_rows
from tests.services.experiment.service_files import OPERATIONS, PROGRAM
from tests.waiting import wait_until


def write_service(kind="store", bug="none", folder=Path()):
    """Write a single node with an empty list of faults, so that a plain run is short."""
    file = folder / "planted.toml"
    file.write_text(f"""faults = []
duration = "500ms"
grace = "0s"
workload = {{ rate = 30, timeout = "10s" }}
system.nodes = 1
[system.service]
start = ["python3", "{PROGRAM}", "{{listen:80}}", "{{number}}", "{{members:80}}", "{{data}}", "{bug}"]
ready = "http://{{listen:80}}/"
[system.service.operations]
{OPERATIONS[kind]}
""")
    return file


def steps(*kinds):
    """Return a short fault of the node for each class."""
    faults = [PlannedStep(f"step-{number}", kind(target="n1"), 0.1, 0) for number, kind in enumerate(kinds, 1)]
    return schedule(faults, stretch=0.5)


def chaosctl(command):
    return CliRunner().invoke(app, command)


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("run planted.toml --set swarm={grace=['1s']}", "chaosctl explore --time"),
        ("explore --dask tcp://nowhere planted.toml", "--dask"),
        ("explore --time soon planted.toml", "--time: "),
    ],
)
def test_what_cannot_work_is_refused_before_any_run(command, advice):
    write_service()
    error = chaosctl(command.split()).exception
    assert isinstance(error, BadInput)
    assert advice in str(error)
    assert not list(Path("results").glob("*/"))


@pytest.mark.conformance
@pytest.mark.processes
def test_a_failure_ends_the_series_and_its_saved_steps_fail_again(monkeypatch):
    monkeypatch.setattr(explore_stages, "draw_steps", lambda *_, **__: steps(Pause, Crash, Pause, Pause))
    monkeypatch.setattr(explore_stages, "can_filter", lambda: False)  # No crash point may find the bug first.
    whole_plan = explore_stages.default_plan
    monkeypatch.setattr(
        explore_stages, "default_plan", lambda *a, **k: whole_plan(*a, **k)._replace(faults=steps(Pause))
    )
    write_service("lock", "forgets-owner")
    result = chaosctl("explore --time 1h --first-seed 1 planted.toml")
    assert result.exit_code == 1, result.output
    assert "mutual-exclusion" in result.stdout

    command = re.search(r"Repeat +chaosctl (.*)", result.stdout.replace("\\\n", ""))[1]
    file = Path(command.split()[-1])
    saved, whole = (load_file(each, catalogue()) for each in (file, file.with_name("experiment.toml")))
    assert saved.faults in (whole.faults[:2], whole.faults[:3]), "a second owner may come only in the next step"
    assert chaosctl(command).exit_code == 1


@pytest.mark.conformance
@pytest.mark.processes
def test_no_step_begins_after_the_time_limit_and_the_report_says_so(monkeypatch, tmp_path):
    monkeypatch.setattr(explore_stages, "draw_steps", lambda *_, **__: steps(Pause, Pause))
    plan = drawn_plan(load_plan(write_service(), seed=1, overrides=[], simulate=False), seed=1, limit_s=0.01)
    recording = run_one(plan, tmp_path, simulate=False).recording
    assert [row.fault for row in step_rows(recording)] == ["step-1"]
    assert "the steps from step-2 on" in not_tried(recording)


def press_ctrl_c_at_the_pause():
    wait_until(lambda: any('"pause"' in log.read_text() for log in Path("results").glob("*/*Z-*/faults.jsonl")))
    os.kill(os.getpid(), signal.SIGINT)


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("command", ["explore", "sweep"])
def test_ctrl_c_does_not_hide_the_writes_that_the_current_run_has_lost(monkeypatch, command):
    wipe = PlannedStep("wipe", Crash(target="n1", disk="wipe"), 0.1, 0)
    faults = schedule([wipe, PlannedStep("wait", Pause(target="n1"), 30, 0)], stretch=1)
    whole_plan = explore_stages.default_plan
    monkeypatch.setattr(explore_stages, "default_plan", lambda *a, **k: whole_plan(*a, **k)._replace(faults=faults))
    file = write_service()
    settings = f'faults = {toml_text([*map(as_written, faults)])}\nduration = "40s"\nwait_for_recovery = true'
    file.write_text(file.read_text().replace('faults = []\nduration = "500ms"', settings))
    Thread(target=press_ctrl_c_at_the_pause, daemon=True).start()

    result = chaosctl(f"{command} planted.toml --json")
    assert result.exit_code == 130
    assert re.search(r"\d+ acknowledged writes were lost", json.loads(result.stdout)["answer"])


# The tests below replay one real run with other verdicts, on a clock of their own.


@pytest.fixture(scope="module")
def real_run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("real")
    plan = load_plan(write_service(folder=folder), seed=1, overrides=[], simulate=False)
    return run_one(plan, folder, simulate=False)


class FakeRuns:
    """Stands in for `run_one`. Each run takes 10 s longer than its steps, and has the next verdict, or else passes."""

    def __init__(self, real_run, verdicts):
        self.real_run, self.verdicts = real_run, iter(verdicts)
        self.now_s, self.folders, self.plans = 0.0, [], []

    def __call__(self, plan, **_options):
        word = next(self.verdicts, "pass")
        if word == "ctrl-c":
            os.kill(os.getpid(), signal.SIGINT)
        self.plans.append(plan)
        steps_s = plan.experiment.generated.time_limit or 0
        self.now_s += steps_s + 10
        self.folders.append(Path("results/planted", f"run-{len(self.folders) + 1}"))
        copytree(self.real_run.folder, self.folders[-1])
        is_suspected, word = (True, "unknown") if word == "suspected" else (False, word)
        verdict = replace(self.real_run.verdict, verdict=Verdict(word), as_expected=word == "pass", why="Who knows.")
        checks = {name: replace(check, is_suspected=is_suspected) for name, check in verdict.checks.items()}
        verdict = replace(verdict, checks=checks)
        info = replace(self.real_run.recording.info, load_end_ns=int(steps_s * 1e9))
        recording = copy(self.real_run.recording)
        recording.info = info
        return replace(self.real_run, plan=plan, folder=self.folders[-1], verdict=verdict, recording=recording)

    def kept(self):
        return [folder.name for folder in self.folders if folder.is_dir()]


@pytest.fixture
def run_for(real_run, monkeypatch):
    def run(options, *verdicts, has_seccomp=False):
        monkeypatch.setattr(explore_stages, "can_filter", lambda: has_seccomp)
        write_service()
        runs = FakeRuns(real_run, verdicts)
        monkeypatch.setattr(explore_module, "run_one", runs)
        monkeypatch.setattr(explore_stages, "monotonic", lambda: runs.now_s)
        return chaosctl(f"explore planted.toml {options}"), runs

    return run


@pytest.mark.thorough
@pytest.mark.processes
def test_without_options_only_the_default_plan_runs_whatever_faults_the_file_has(run_for):
    result, runs = run_for("--json")
    [plan] = runs.plans
    assert {"crash", "pause"} <= {fault.kind for fault in plan.experiment.faults}
    assert {"random faults", "crash points"} <= set(json.loads(result.stdout)["untried"])


@pytest.mark.thorough
@pytest.mark.processes
def test_the_crash_points_of_a_node_that_may_lose_data_check_only_its_progress(run_for):
    _result, runs = run_for("--set expect.promise=saves-at-stop", has_seccomp=True)
    default, survey, *_ = runs.plans
    assert "linearizable" in default.experiment.expect.checks
    assert list(survey.experiment.expect.checks) == ["progress"]


@pytest.mark.thorough
@pytest.mark.processes
def test_a_cluster_that_promises_no_durability_gets_no_crash_points(run_for):
    result, runs = run_for("--set expect.promise=no-durability --set system.nodes=3 --json", has_seccomp=True)
    assert len(runs.plans) == 1
    assert "crash points" in json.loads(result.stdout)["untried"]


@pytest.mark.thorough
@pytest.mark.processes
def test_crash_points_without_end_leave_half_of_the_time_to_random_steps(run_for, monkeypatch):
    monkeypatch.setattr(
        explore_stages.PointSearch,
        "next_run",
        lambda _: {None: CrashChain("n1", crashes=(PlannedCrash("unlink a:pre"),))},
    )
    _, runs = run_for("--time 10m", has_seccomp=True)
    drawn = [plan.experiment for plan in runs.plans[1:] if not plan.experiment.has_file_point]
    assert runs.now_s == 600
    assert sum(each.generated.time_limit + 10 for each in drawn) == pytest.approx(295, abs=15)


@pytest.mark.rows(ci=1)
@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.parametrize(
    ("passes_before", "verdicts", "exit_code"),
    [(0, "unknown pass", 0), (1, "unknown unknown", 4), (1, "unknown fail", 1), (0, "suspected pass", 4)],
)
def test_an_unknown_run_is_repeated_once_before_it_decides(run_for, passes_before, verdicts, exit_code):
    result, runs = run_for("--seeds 3", *["pass"] * passes_before, *verdicts.split())
    assert result.exit_code == exit_code, result.output
    first, second = runs.plans[passes_before:][:2]
    assert (first.seed, first.experiment) == (second.seed, second.experiment)
    assert len(runs.plans) == (passes_before + 2 if exit_code == 1 else 5)


@pytest.mark.conformance
@pytest.mark.processes
def test_runs_fill_the_time_and_only_the_first_and_the_newest_pass_stay(run_for):
    result, runs = run_for("--time 10m --json")
    assert result.exit_code == 0, result.output
    assert runs.now_s == 600 > 4 * RUN_S
    assert json.loads(result.stdout)["runs"] == {"the default plan": 1, "random faults": 5}
    assert runs.kept() == ["run-1", "run-6"]


@pytest.mark.thorough
@pytest.mark.processes
def test_no_later_pass_hides_the_run_that_explains_the_exit_code(run_for):
    result, runs = run_for("--seeds 3", "pass", "unknown", "unknown")
    assert str(runs.folders[2]) in result.stdout
    assert runs.folders[2] in read_last_command(Path("results")).folders(Path("results"))


@pytest.mark.thorough
@pytest.mark.processes
def test_ctrl_c_keeps_what_was_measured(run_for):
    result, runs = run_for("--time 10m", "pass", "pass", "ctrl-c")
    assert result.exit_code == 130
    assert result.stdout.startswith("! INTERRUPTED")
    assert "2 runs" in result.stdout
    assert runs.kept() == ["run-1", "run-2"]


@pytest.mark.thorough
@pytest.mark.processes
def test_json_is_the_document_of_a_sweep(run_for):
    result, _ = run_for("--seeds 1 --json", "unknown", "unknown", "fail")
    assert schema_errors("sweep", json.loads(result.stdout)) == []
