"""`chaosctl validate`: output, exit codes, JSON and lazy imports."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
import typer
from typer.testing import CliRunner

from chaosctl.cli.app import app as chaosctl_app
from chaosctl.cli.validate import validate
from chaosctl.support.errors import ExitCode

VALID_EXPERIMENT = """\
name = "good"
duration = "10s"
[system]
pattern = "raft-election"
[[faults]]
kind = "crash"
target = "leader"
at = "2s"
restart_after = "1s"
"""


EXPERIMENT_WITH_TWO_ERRORS = """\
name = "bad"
duration = "10s"
[system]
pattern = "raft-election"
[[faults]]
kind = "crahs"  # Line 6.
target = "leader"
at = "20s"  # Line 8: after the end.
restart_after = "1s"
"""


@pytest.fixture
def run_validate(tmp_path):
    """Return a function that runs `chaosctl validate` beside good.toml and bad.toml, which has two errors."""
    (tmp_path / "good.toml").write_text(VALID_EXPERIMENT)
    (tmp_path / "bad.toml").write_text(EXPERIMENT_WITH_TWO_ERRORS)
    app = typer.Typer()
    app.command()(validate)
    return lambda *arguments: CliRunner().invoke(app, arguments)


def test_valid_file_is_drawn(run_validate):
    result = run_validate("good.toml")
    assert result.exit_code == 0
    assert result.stdout.startswith("good.toml: valid")
    assert "crash: " in result.stdout


def test_invalid_file_exits_2_with_errors_on_stderr(run_validate):
    result = run_validate("bad.toml")
    assert result.exit_code == ExitCode.BAD_INPUT
    assert result.stdout == ""
    assert "bad.toml:6:8: faults[0].kind" in result.stderr
    assert "bad.toml:8:6: faults[0].at" in result.stderr


@pytest.mark.parametrize(("pattern", "is_suggested"), [("paxos", True), ("raft", False)])
def test_the_check_of_one_pattern_is_suggested_only_for_it(run_validate, tmp_path, pattern, is_suggested):
    text = f'name = "x"\nduration = "1s"\n[system]\npattern = "{pattern}"\n[expect]\nchecks = ["adopton"]\n'
    (tmp_path / "typo.toml").write_text(text)
    errors = run_validate("typo.toml").stderr
    assert 'unknown check "adopton"' in errors
    assert ('"adoption"' in errors) == is_suggested


def test_all_files_are_checked(run_validate):
    result = run_validate("bad.toml", "good.toml", "absent.toml")
    assert result.exit_code == ExitCode.BAD_INPUT
    assert "good.toml: valid" in result.stdout
    assert "absent.toml: no such file" in result.stderr


def test_override_can_fix_a_file(run_validate):
    assert run_validate("bad.toml", "--set", "faults[0].kind=crash", "--set", "faults[0].at=2s").exit_code == 0


def test_override_can_break_a_file(run_validate):
    result = run_validate("good.toml", "--set", "system.nodes=zero")
    assert result.exit_code == ExitCode.BAD_INPUT
    assert "--set system.nodes=zero: system.nodes: must be" in result.stderr


def test_json_has_one_object_per_experiment(run_validate):
    result = run_validate("good.toml", "bad.toml", "--json")
    good, bad = (json.loads(line) for line in result.stdout.splitlines())
    assert result.exit_code == ExitCode.BAD_INPUT
    assert (good["valid"], bad["valid"]) == (True, False)
    assert [(diagnostic["path"], diagnostic["line"]) for diagnostic in bad["diagnostics"]] == [
        ("faults[0].kind", 6),
        ("faults[0].at", 8),
    ]


@pytest.mark.conformance
@pytest.mark.usefixtures("run_validate")
def test_validation_imports_only_what_it_needs():
    code = """
import sys
from chaosctl.runner.catalogue import catalogue
from chaosctl.experiment.load import load_file
load_file("good.toml", catalogue())
from chaosctl.patterns import PATTERNS
others = {place.partition(":")[0] for name, place in PATTERNS.items() if name not in ("raft", "raft-election")}
print([name for name in sys.modules if name.partition(".")[0] in ("rich", "typer")])
print(sorted(others & sys.modules.keys()))
"""
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert result.stdout.split() == ["[]", "[]"]


@pytest.mark.parametrize(
    "text",
    [
        'system.pattern = "tcc"\nworkload.script = [{ at = "1s", node = "n1", f = "transfer", value = {} }]',
        pytest.param(
            'duration = "1s"\nsystem.command = ["python3", "missing.py"]\nworkload.kind = "echo"',
            marks=pytest.mark.skipif(sys.platform == "win32", reason="real processes need Unix"),
        ),
    ],
)
def test_validate_rejects_what_run_rejects(text):
    Path("bad.toml").write_text(text)
    run = CliRunner().invoke(chaosctl_app, ["run", "bad.toml"])
    validation = CliRunner().invoke(chaosctl_app, ["validate", "bad.toml"])
    assert validation.exit_code == ExitCode.BAD_INPUT
    assert str(run.exception) in validation.stderr


def test_file_stays_valid_on_a_machine_without_its_program():
    Path("good.toml").write_text(
        '[system.service]\nstart = ["not-installed", "{listen:80}"]\nready = "http://{listen:80}/"\n'
        'operations.read = { get = "/{key}" }\noperations.write = { put = "/{key}", body = "{value}" }'
    )
    result = CliRunner().invoke(chaosctl_app, ["validate", "good.toml"])
    assert result.exit_code == ExitCode.PASSED
    assert "This machine cannot run it" in result.stderr


@pytest.mark.thorough
@pytest.mark.processes
@pytest.mark.parametrize("arguments", [["validate", "missing.toml"], ["--no-such-option"]])
def test_bad_input_exits_with_2_even_if_stderr_cannot_be_written(arguments):
    with Path(__file__).open("rb") as read_only:
        result = subprocess.run([sys.executable, "-m", "chaosctl", *arguments], stderr=read_only, check=False)
    assert result.returncode == ExitCode.BAD_INPUT
