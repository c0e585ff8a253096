"""`chaosctl run` treats a folder of experiments as pytest treats a folder of tests."""

import json
import re
import shlex
import signal
import xml.etree.ElementTree as ET
from pathlib import Path

import jsonschema
import pytest
from typer.testing import CliRunner

from chaosctl.cli import run as run_command
from chaosctl.cli.app import app

CRASH = """
duration = "1s"
seed = 1
system = { pattern = "raft" }
workload = { rate = 50 }
faults = [{ kind = "crash", target = "leader", at = "500ms", restart_after = "300ms" }]
"""
STRICT = 'expect.thresholds = [{ metric = "failover-time", max = "1ms" }, { metric = "availability", min = "50%" }]'
SCHEMA = Path(__file__).parents[2] / "schemas" / "summary.schema.json"


@pytest.fixture
def run_folder():
    """Write three experiments, of which the second fails. Return a function that runs them with some options."""
    Path("chaos").mkdir()
    for name, more in (("first", ""), ("strict", STRICT), ("third", 'name = "last"')):
        Path(f"chaos/{name}.toml").write_text(CRASH + more)
    return lambda *options: CliRunner().invoke(app, ["run", "--simulate", "chaos", *options], env={"COLUMNS": "100"})


def problems_by_suite(file):
    suites = ET.parse(file).getroot()  # noqa: S314 - our own document.
    return {suite.get("name"): (int(suite.get("failures")), int(suite.get("errors"))) for suite in suites}


@pytest.mark.conformance
def test_only_a_surprise_gets_its_report_and_ci_gets_one_file(run_folder):
    result = run_folder("--junit", "out/junit.xml", "--html", "--results", "it's a folder")
    assert result.exit_code == 1
    assert [name for name in ("first", "strict", "last") if f"/{name}" in result.stdout] == ["strict"]
    assert problems_by_suite("out/junit.xml") == {"first": (0, 0), "strict": (2, 0), "last": (0, 0)}
    assert len(list(Path("it's a folder").glob("*/latest/report.html"))) == 3
    [command] = re.findall("chaosctl (report .*)", result.stdout)
    assert "strict" in CliRunner().invoke(app, shlex.split(command)).stdout


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize(
    ("options", "names", "exit_code"),
    [
        (["-k", "LAST"], ["last"], 0),
        (["-k", "third or st and not strict"], ["first", "last"], 0),
        (["-k", "chaos"], [], 2),
        (["-k", "(first)"], [], 2),
        (["-x"], ["first", "strict"], 1),
    ],
)
def test_k_selects_and_x_stops(run_folder, options, names, exit_code):
    result = run_folder("--json", *options)
    assert [json.loads(line)["experiment"] for line in result.stdout.splitlines()] == names
    assert getattr(result.exception, "exit_code", result.exit_code) == exit_code


@pytest.mark.thorough
def test_an_interrupt_leaves_a_junit_file_that_is_not_green(run_folder, monkeypatch):
    def run_until_second(plan, real=run_command.run_one, **options):
        if plan.experiment.name != "first":
            signal.raise_signal(signal.SIGTERM)
        return real(plan, **options)

    monkeypatch.setattr(run_command, "run_one", run_until_second)
    run_folder("--junit", "junit.xml", "-x")  # With -x, the runs take turns in this process.
    assert problems_by_suite("junit.xml") == {"first": (0, 0), "chaos/strict.toml": (0, 1), "chaos/third.toml": (0, 1)}


def test_junit_does_not_overwrite_an_experiment(run_folder):
    assert run_folder("--junit", "chaos/first.toml").exception.exit_code == 2
    assert Path("chaos/first.toml").read_text() == CRASH


@pytest.mark.thorough
def test_json_is_a_short_summary_with_plain_numbers(run_folder):
    text = run_folder("--json", "-k", "strict").stdout
    summary = json.loads(text)
    jsonschema.validate(summary, json.loads(SCHEMA.read_text()))
    assert len(text) < 5000
    assert (summary["verdict"], [each["name"].split()[0] for each in summary["missed_thresholds"]]) == (
        "fail",
        ["failover-time"],
    )
    low, high = summary["bounds"]["downtime"]
    assert 0.05 < low <= summary["metrics"]["downtime"] <= high < 0.3  # An election starts after 0.1 to 0.2 s.
