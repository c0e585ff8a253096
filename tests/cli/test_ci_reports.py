"""Machine-readable reports agree with the exit code."""

import json
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app

GOOD = 'name = "good"\nduration = "500ms"\nseed = 1\nsystem.pattern = "single"\nworkload.rate = 30\n'
BAD = GOOD.replace("good", "bad") + '[[expect.thresholds]]\nmetric = "latency-p50"\nmax = 0.001\n'


@pytest.fixture
def command(tmp_path, monkeypatch):
    """Return a function that runs a command line beside good.toml and bad.toml, which misses a threshold."""
    monkeypatch.chdir(tmp_path)
    Path("good.toml").write_text(GOOD)
    Path("bad.toml").write_text(BAD)
    return lambda words: CliRunner().invoke(app, words.split())


def is_red(junit_file):
    """Return whether CI would show a JUnit file as failed."""
    root = ET.parse(junit_file).getroot()  # noqa: S314 - our own document.
    return root.get("failures") != "0" or root.get("errors") != "0"


def test_junit_covers_exactly_the_last_command(command):
    for files, fails, are_red in [
        ("bad.toml good.toml", True, [True, False]),
        ("good.toml", False, [False]),
        ("good.toml missing.toml", True, [True]),
    ]:
        assert bool(command(f"run --simulate -q {files}").exit_code) == fails
        for _ in range(2):  # `report` itself must not count as the last command.
            junit_files = command("report --junit").stdout.split()
            assert [is_red(file) for file in junit_files] == are_red


def test_check_prints_json_for_unreadable_inputs(command):
    Path("torn.edn").write_text("{:process")
    result = command("check --json torn.edn missing.edn no-run")
    assert result.exception.exit_code == 2
    assert [json.loads(line)["file"] for line in result.stdout.splitlines()] == ["torn.edn", "missing.edn", "no-run"]


def test_junit_reports_an_invalid_experiment_in_a_fresh_checkout(command):
    Path("typo.toml").write_text(GOOD.replace("single", "singel"))
    assert command("run --simulate typo.toml").exit_code
    [report] = map(ET.parse, command("report --junit").stdout.split())
    assert "singel" in report.findtext(".//error")
