"""Thresholds in searches: `sweep` shows each with its worst seed, and `explore` applies those that forbid damage."""

import json
import shlex
from pathlib import Path
from unittest.mock import Mock
from xml.etree import ElementTree as ET

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.values import toml_text
from chaosctl.search.pool.local import Pool
from tests.cli.json_schema import schema_errors

pytestmark = pytest.mark.usefixtures("without_workers")

CONFLICT = """duration = "300ms"
system.pattern = "eventual"
faults = [{ kind = "partition", groups = [["n1"], ["rest"]] }]
workload.script = [
    { at = "50ms", node = "n2", f = "write", value = [0, 1] },
    { at = "100ms", node = "n1", f = "write", value = [0, 2] },
    { at = "150ms", node = "n2", f = "read", value = 0 },
]
"""
"""Both sides of a partition write one key. A read is stale, and the older write wins. Every seed keeps the fault."""

OUTAGE = """duration = "600ms"
grace = "200ms"
system.pattern = "single"
workload.rate = 50
faults = [{ kind = "crash", target = "n1", at = "100ms", duration = { random = ["100ms", "400ms"] } }]
"""

NO_EFFECT = OUTAGE.replace('at = "100ms"', 'when = { event = "recovered", nth = 9 }')


def write(text, *thresholds):
    Path("e.toml").write_text(f"{text}expect.thresholds = {toml_text(list(thresholds))}")


def chaosctl(line):
    return CliRunner().invoke(app, shlex.split(line), env={"COLUMNS": "200"}, catch_exceptions=False)


def json_of(line):
    return json.loads(chaosctl(f"{line} --json").stdout)


# sweep.


@pytest.mark.conformance
@pytest.mark.parametrize(("sign", "worst_of"), [(">=", min), ("<=", max)])
def test_a_sweep_shows_the_worst_seed_of_a_threshold_whether_it_passes_or_fails(sign, worst_of):
    write(OUTAGE)
    values = [json_of(f"run --simulate e.toml --seed {seed}")["metrics"]["availability"] for seed in range(3)]
    assert len(set(values)) == 3
    worst = worst_of(values)
    median = sorted(values)[1]

    for limit, met_count in ((worst, 3), (median, 2)):
        write(OUTAGE, f"availability {sign} {limit!r}")
        document = json_of("sweep e.toml --seeds 3")
        assert schema_errors("sweep", document) == []
        [threshold] = document["thresholds"]
        assert (threshold["seed"], threshold["worst"]["value"]) == (values.index(worst), worst)
        assert threshold["passed"] == met_count


def test_a_threshold_that_no_seed_has_measured_gets_no_tick():
    write(NO_EFFECT, "availability > 1% during faults")
    result = chaosctl("sweep e.toml --seeds 1")
    assert result.exit_code == 4
    assert "? availability > 1% during faults" in result.stdout


def junit_results():
    """Return how each test case of junit.xml has ended, by its suite and its name."""
    results = {}
    for suite in ET.parse("junit.xml").getroot():  # noqa: S314 - we have written it.
        results |= {(suite.get("name"), case.get("name")): case[0].tag for case in suite.iter("testcase")}
    return results


@pytest.mark.thorough
def test_junit_has_the_verdict_and_the_thresholds_of_each_file_although_they_share_a_name():
    Path("a.toml").write_text(f'name = "e"\n{OUTAGE}expect.thresholds = ["downtime < 50ms", "downtime < 1s"]')
    write(OUTAGE, "downtime < 1s")
    assert chaosctl("sweep a.toml e.toml --seeds 2 --junit junit.xml").exit_code == 1
    assert junit_results() == {
        ("a.toml", "verdict"): "failure",
        ("a.toml", "downtime < 50ms"): "failure",
        ("a.toml", "downtime < 1s"): "system-out",
        ("e.toml", "verdict"): "system-out",
        ("e.toml", "downtime < 1s"): "system-out",
    }


@pytest.mark.thorough
@pytest.mark.parametrize("problem", ["invalid file", "interrupt", "unknown"])
def test_a_sweep_without_a_verdict_leaves_no_green_junit_file(problem, monkeypatch):
    write(OUTAGE)
    Path("later.toml").write_text("duration = 1" if problem == "invalid file" else NO_EFFECT)
    assert chaosctl("sweep e.toml --seeds 1 --junit junit.xml").exit_code == 0
    if problem == "interrupt":
        monkeypatch.setattr(Pool, "run", Mock(side_effect=KeyboardInterrupt))
    result = CliRunner().invoke(app, ["sweep", "e.toml", "later.toml", "--seeds", "1", "--junit", "junit.xml"])
    assert result.exit_code != 0
    assert [tag for (suite, _name), tag in junit_results().items() if "later.toml" in suite] == ["error"]


# explore.


@pytest.mark.conformance
def test_explore_fails_a_threshold_that_forbids_damage_and_leaves_a_file_that_repeats_it():
    write(CONFLICT, "availability >= 1% during faults", "lost-writes <= 5", "stale-reads == 0")
    document = json_of("explore e.toml --seeds 1")
    [failure] = document["groups"]
    assert (document["exit_code"], failure["violates"]) == (1, "stale-reads")
    repeated = json_of(f"run --simulate {failure['file']}")
    assert [threshold["name"].split()[0] for threshold in repeated["missed_thresholds"]] == ["stale-reads"]


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("threshold", "is_tried"),
    [
        ("stale-reads == 0", True),
        ("lost-writes < 1", True),
        ("stale-reads < 1%", False),
        ("lost-writes <= 1", False),
        ("stale-reads == 0 during faults", False),
        ("downtime == 0", False),
    ],
)
def test_explore_applies_or_lists_each_threshold(threshold, is_tried):
    write(OUTAGE, threshold)
    result = chaosctl("explore e.toml --seeds 1 --set workload.rate=10")
    assert result.exit_code == 0
    [line] = [line for line in result.stdout.splitlines() if threshold in line]
    assert line.startswith("✓") == is_tried


@pytest.mark.conformance
def test_a_loss_that_the_file_accepts_does_not_fail_explore():
    write(CONFLICT)
    [failure] = json_of("explore e.toml --seeds 1")["groups"]
    assert failure["violates"] == "durability"
    write(CONFLICT, "lost-writes <= 1")
    assert json_of("explore e.toml --seeds 1")["exit_code"] == 0


# report.


@pytest.mark.conformance
def test_report_shows_a_sweep_until_a_run_comes_after_it_and_hides_no_failure():
    write(OUTAGE, "downtime < 1s")
    failure = "run --simulate e.toml --seed 1 --set 'expect.thresholds=[\"downtime < 1ms\"]'"
    assert chaosctl(failure).exit_code == 1
    sweep = chaosctl("sweep e.toml --seeds 2").stdout
    report = chaosctl("report e").stdout
    assert report.startswith(sweep)
    assert "not as expected" in report

    run = chaosctl(failure).stdout
    assert chaosctl("report e").stdout.splitlines()[:2] == run.splitlines()[:2]
