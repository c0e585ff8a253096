"""A folder stands for all experiments in it, and none is left out in silence."""

import json
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from chaosctl.support.errors import BadInput
from tests.cli.ci_results import FAILING_EXPERIMENT, PASSING_EXPERIMENT, is_red
from tests.cli.commands import chaosctl, write
from tests.conftest import HANG_TIMEOUT_S


@pytest.mark.thorough
def test_an_untidy_folder_runs_each_experiment_once_and_names_the_rest():
    write({"good.toml": PASSING_EXPERIMENT, "deep/results/bad.toml": FAILING_EXPERIMENT})
    write({"pyproject.toml": "[build-system]\n[project]", ".tox/a.toml": "", "env/pyvenv.cfg": "", "env/a.toml": ""})
    Path("deep/loop").symlink_to("..")
    assert chaosctl("run --simulate -q . --results old").exit_code == 1

    result = chaosctl("validate --json .")
    assert [json.loads(line)["file"] for line in result.stdout.splitlines()] == ["deep/results/bad.toml", "good.toml"]
    skipped = [line.partition(": skipped")[0] for line in result.stderr.splitlines()]
    assert skipped == [".tox", "env", "old", "pyproject.toml"]
    assert isinstance(chaosctl("run old/good/latest").exception, BadInput), "a recorded run may name any program"


@pytest.mark.parametrize("text", ["", "[system", "[sytem]", 'duration = "1s"', 'application = "gone.toml"', None])
def test_a_damaged_experiment_is_an_error(text):
    write({"chaos/good.toml": PASSING_EXPERIMENT})
    if text is None:
        Path("chaos/damaged.toml").symlink_to("gone")
    else:
        write({"chaos/damaged.toml": text})
    assert "damaged.toml" in str(chaosctl("run --simulate chaos").exception)


def test_a_folder_without_experiments_is_an_error_also_in_junit():
    write({"good.toml": PASSING_EXPERIMENT, "chaos/pyproject.toml": "[project]"})
    for command in ("sweep", "run"):
        assert "chaos: this directory has no experiment" in str(chaosctl(f"{command} good.toml chaos").exception)
    assert is_red(chaosctl("report --junit junit.xml").stdout.strip())
    result = chaosctl("validate --json chaos good.toml")
    assert (result.exit_code, [json.loads(line)["valid"] for line in result.stdout.splitlines()]) == (2, [False, True])


@pytest.mark.conformance
@pytest.mark.processes
def test_simulations_run_side_by_side_and_ctrl_c_keeps_what_they_have_recorded():
    endless = 'duration = "1h"\nsystem.pattern = "raft"'
    write({"chaos/a.toml": endless, "chaos/b.toml": endless, "chaos/c.toml": endless})
    on_two_cores = "from chaosctl.support import machine; machine.core_count = lambda: 2"
    program = f"{on_two_cores}; from chaosctl.__main__ import main; main()"
    with subprocess.Popen([sys.executable, "-c", program, "run", "--simulate", "chaos"]) as command:
        try:
            while command.poll() is None and len(list(Path("results").glob("*/latest/history.jsonl"))) < 2:
                time.sleep(0.05)
            command.send_signal(signal.SIGINT)
            assert command.wait(HANG_TIMEOUT_S) == 130
        finally:
            command.kill()
    assert sorted(file.parts[1] for file in Path("results").glob("*/latest/verdict.json")) == ["a", "b"]


@pytest.mark.parametrize(("last", "exit_code"), [('system.pattern = "rafft"', 2), (PASSING_EXPERIMENT, 4)])
def test_validate_continues_after_a_file_that_needs_compose(last, exit_code, monkeypatch):
    monkeypatch.setenv("PATH", "")
    compose = 'system.compose = "compose.yaml"\nworkload.scenario = ["true"]'
    write({"chaos/a.toml": compose, "chaos/compose.yaml": "services: { api: { image: a } }", "chaos/b.toml": last})
    result = chaosctl("validate --json chaos")
    assert [json.loads(line)["valid"] for line in result.stdout.splitlines()] == [False, exit_code == 4]
    assert result.exit_code == exit_code


def test_a_byte_order_mark_does_not_change_which_files_are_experiments():
    write({"chaos/good.toml": PASSING_EXPERIMENT})
    Path("chaos/pyproject.toml").write_text("[project]", encoding="utf-8-sig")
    assert chaosctl("validate chaos").exit_code == 0


@pytest.mark.thorough
def test_a_printed_command_does_not_turn_a_file_name_into_an_option():
    write({"-a.toml": FAILING_EXPERIMENT})
    printed = chaosctl("run --simulate ./-a.toml").stdout
    command = next(line for line in printed.splitlines() if "chaosctl run" in line).partition("chaosctl ")[2]
    assert chaosctl(command).exit_code == 1
