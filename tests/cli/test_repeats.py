"""The verdict of a simulation comes before its repeats, which have a budget, and claim only what they have proven."""

import json
import multiprocessing
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from unittest.mock import Mock

import psutil
import pytest
from typer.testing import CliRunner

from chaosctl.cli import run as run_command
from chaosctl.cli.app import app
from chaosctl.search.pool.local import Pool
from chaosctl.search.repeats import budget, causes, deciding
from chaosctl.support.errors import ExitCode, RunError
from tests.conftest import text_of

pytestmark = pytest.mark.thorough

EXPECTED_FAILURE = text_of("outbox/not-idempotent")
PAUSE = '\n[[faults]]\nkind = "pause"\ntarget = "n3"\nat = "0ms"\nduration = "2ms"\n'
SINGLE = 'seed = 1\nduration = "1500ms"\nsystem.pattern = "single"\n'
FILES = {
    "two-faults": EXPECTED_FAILURE + PAUSE,
    "regression": EXPECTED_FAILURE.partition("[expect]")[0],
    "needs-a-seed": SINGLE
    + 'workload.rate = 20\nfaults = [{ kind = "loss", at = "600ms", duration = "500ms", probability = "1%" }]',
    "needs-a-setting": SINGLE
    + 'workload.rate = 20\nfaults = [{ kind = "crash", target = "n1", at = "600ms" },\n'
    + '{ kind = "pause", target = "n1", at = "700ms", duration = "100ms" }]',
}
EXIT_CODES = {"two-faults": 0, "regression": 1, "needs-a-seed": 4, "needs-a-setting": 4}


@pytest.fixture(autouse=True)
def files():
    for name, text in FILES.items():
        Path(f"{name}.toml").write_text(text, encoding="utf-8")


def run(*names):
    return CliRunner().invoke(app, ["run", "--simulate", *(f"{name}.toml" for name in names)])


def claims_something(screen):
    return ", so " in screen or "because" in screen or "  Decide  " in screen


def saved(name):
    """Return the content of a JSON file of the only experiment that has run, or None."""
    files = list(Path("results").glob(f"*/latest/{name}"))
    return json.loads(files[0].read_text(encoding="utf-8")) if files else None


def use_workers(monkeypatch, count):
    monkeypatch.setattr(budget, "MIN_PARALLEL_ROWS", 0)
    monkeypatch.setattr(budget, "core_count", lambda: count)


@pytest.fixture
def ctrl_c_in_repeats(monkeypatch):
    for module in (causes, deciding):
        monkeypatch.setattr(module, "simulate_once", lambda _plan: signal.raise_signal(signal.SIGINT))


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("name", FILES)
@pytest.mark.parametrize("end", ["ctrl-c", "budget"])
def test_without_its_repeats_a_run_keeps_its_verdict_and_claims_nothing(name, end, monkeypatch, request):
    whole = run(name)
    verdict = saved("verdict.json")
    if end == "budget":
        monkeypatch.setattr(budget, "BUDGET_ROWS", sum(saved("run.json")["rows"].values()) - 1)
    else:
        request.getfixturevalue("ctrl_c_in_repeats")
    cut = run(name)

    assert cut.exit_code == whole.exit_code == EXIT_CODES[name]
    assert cut.stdout.splitlines()[0] == whole.stdout.splitlines()[0]
    assert saved("verdict.json") == verdict
    assert claims_something(whole.stdout), whole.stdout
    assert not claims_something(cut.stdout), cut.stdout
    report = CliRunner().invoke(app, ["report"])
    assert report.stdout
    assert "  Decide  " not in report.stdout


@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(("runs", "control_count"), [(2, 1), (3, 3)])
def test_single_faults_are_left_out_only_if_the_budget_covers_each(runs, control_count, monkeypatch):
    run("two-faults")
    monkeypatch.setattr(budget, "BUDGET_ROWS", runs * sum(saved("run.json")["rows"].values()))
    screen = run("two-faults").stdout
    assert len(saved("controls.json")) == control_count
    assert claims_something(screen) == (control_count == 3)


@pytest.mark.usefixtures("ctrl_c_in_repeats")
def test_ctrl_c_exits_with_130_if_another_experiment_has_no_verdict_yet():
    result = run("two-faults", "regression")
    assert result.exit_code == ExitCode.INTERRUPTED
    assert "1 passed, 1 not finished" in result.stdout


def test_ctrl_c_just_after_the_repeats_keeps_the_screen(monkeypatch):
    screen_of = run_command.screen_of

    def interrupted(*arguments):
        signal.raise_signal(signal.SIGINT)
        return screen_of(*arguments)

    monkeypatch.setattr(run_command, "screen_of", interrupted)
    result = run("regression")
    assert result.exit_code == ExitCode.REGRESSED
    assert "FAIL" in result.stdout


@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(("name", "file"), [("two-faults", "controls.json"), ("needs-a-seed", "deciding.json")])
def test_the_number_of_workers_changes_nothing(name, file, monkeypatch):
    run(name)
    alone = saved(file)
    use_workers(monkeypatch, 3)
    run(name)
    assert saved(file) == alone
    assert not multiprocessing.active_children()

    no_workers = Mock(side_effect=RunError("No worker could be started."))
    monkeypatch.setattr(Pool, "dispatch", no_workers)
    run(name)
    assert no_workers.called
    assert saved(file) == alone


WITH_ENDLESS_REPEATS = """
import signal
from chaosctl.cli import main
from chaosctl.search.repeats import budget, deciding
budget.MIN_PARALLEL_ROWS, budget.core_count = 0, lambda: 2
deciding.simulate_once = lambda plan: signal.pause()
main()
"""


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="only forks inherit the endless repeats")
def test_a_terminal_shows_the_verdict_first_and_ctrl_c_leaves_no_worker():
    ours, theirs = os.openpty()
    arguments = [sys.executable, "-c", WITH_ENDLESS_REPEATS, "run", "--simulate", "needs-a-seed.toml"]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, stderr=theirs, text=True, process_group=0) as command:
        os.close(theirs)
        with open(ours, "rb", buffering=0) as terminal:
            shown = b""
            while b"Finding" not in shown:
                shown += terminal.read(4096)
            while len(workers := psutil.Process(command.pid).children()) < 2:
                time.sleep(0.01)
            os.killpg(command.pid, signal.SIGINT)
            screen, _ = command.communicate()
    assert b"UNKNOWN  needs-a-seed" in shown
    assert command.returncode == ExitCode.UNKNOWN
    assert "UNKNOWN" in screen
    assert not any(worker.is_running() for worker in workers)
