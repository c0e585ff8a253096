"""Machine-readable reports agree with the exit code."""

import json
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.support.errors import ExitCode
from tests.cli.ci_results import FAILING_EXPERIMENT, PASSING_EXPERIMENT, red_suites


@pytest.fixture
def run_chaosctl():
    """Return a function that runs a command line beside good.toml and bad.toml, which misses a threshold."""
    Path("good.toml").write_text(PASSING_EXPERIMENT)
    Path("bad.toml").write_text(FAILING_EXPERIMENT)
    return lambda words: CliRunner().invoke(app, words.split())


@pytest.mark.thorough
def test_junit_covers_exactly_the_last_command(run_chaosctl):
    def report_colours():
        run_chaosctl("report --junit junit.xml")
        return ["red" if is_failed else "green" for is_failed in red_suites("junit.xml")]

    # Each report is written twice, because `report` itself must not count as the last command.
    assert run_chaosctl("run --simulate -q bad.toml good.toml").exit_code != 0
    assert report_colours() == report_colours() == ["red", "green"]

    assert run_chaosctl("run --simulate -q good.toml").exit_code == 0
    assert report_colours() == report_colours() == ["green"]

    assert run_chaosctl("run --simulate -q good.toml missing.toml").exit_code != 0
    assert report_colours() == report_colours() == ["red"]


def test_check_prints_json_for_unreadable_inputs(run_chaosctl):
    Path("torn.edn").write_text("{:process")
    result = run_chaosctl("check --json torn.edn missing.edn no-run")
    assert result.exception.exit_code == ExitCode.BAD_INPUT
    assert [json.loads(line)["file"] for line in result.stdout.splitlines()] == ["torn.edn", "missing.edn", "no-run"]


def test_junit_reports_an_invalid_experiment_in_a_fresh_checkout(run_chaosctl):
    assert run_chaosctl("run --simulate good.toml --set system.pattern=singel").exit_code

    [report] = map(ET.parse, run_chaosctl("report --junit junit.xml").stdout.split())
    assert "singel" in report.findtext(".//error")
