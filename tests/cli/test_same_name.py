"""A pass never hides the failure of another file, or of other options, that only has the same name."""

import json
import re
from pathlib import Path
from xml.etree.ElementTree import parse

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from tests.conftest import SHORT_PAXOS

TOO_SLOW = '[[expect.thresholds]]\nmetric = "latency-p99"\nmax = 0.000001\n'
SET_TOO_SLOW = 'expect.thresholds=[{ metric = "latency-p99", max = 0.000001 }]'
UNNAMED = re.sub(r"(?m)^name = .*\n", "", SHORT_PAXOS)


def chaosctl(*words):
    return CliRunner().invoke(app, words)


def write(path, text):
    Path(path).parent.mkdir(exist_ok=True)
    Path(path).write_text(text)
    return path


def index_counts():
    """Return how many results the index lists as unexpected, and how many it lists in all."""
    chaosctl("report", "--html")
    page = Path("results/index.html").read_text(encoding="utf-8")
    signs = re.findall(r"([✓✗]) [A-Z]{4}", re.sub(r"<[^>]*>", "", page))
    title = re.search(r"<h1>(.*)</h1>", page)[1]
    assert f"{signs.count('✗') or len(signs)} of {len(signs)}" in title
    return signs.count("✗"), len(signs)


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("in_one_command", [True, False])
def test_every_report_shows_the_failure_of_the_earlier_file(in_one_command):
    files = [write("bad/ask.toml", UNNAMED + TOO_SLOW), write("good/ask.toml", UNNAMED)]
    for names in [files] if in_one_command else [files[:1], files[1:]]:
        chaosctl("run", "--simulate", *names)

    assert index_counts() == (1, 2)
    for named in ([], ["ask"]):
        is_shown_in_full = in_one_command and not named
        failure = "FAIL  ask" if is_shown_in_full else "! ask (bad/ask.toml --simulate)"
        assert failure in chaosctl("report", *named).stdout
        assert "FAIL: ask (bad/ask.toml --simulate)" in chaosctl("report", "--markdown", *named).stdout
        documents = [json.loads(line) for line in chaosctl("report", "--json", "--all", *named).stdout.splitlines()]
        verdicts = {document["origin"]["file"]: document["verdict"]["verdict"] for document in documents}
        assert verdicts == {"bad/ask.toml": "fail", "good/ask.toml": "pass"}

    suites = parse(chaosctl("report", "--junit", "junit.xml").stdout.strip()).getroot()  # noqa: S314 - ours.
    failures = {suite.find("testcase").get("classname"): suite.get("failures") != "0" for suite in suites}
    assert failures == {"ask (bad/ask.toml --simulate)": True, "ask (good/ask.toml --simulate)": False}

    chaosctl("run", "--simulate", write("bad/ask.toml", UNNAMED))
    assert index_counts() == (0, 2)


@pytest.mark.thorough
def test_other_options_do_not_replace_a_failure():
    file = write("ask.toml", SHORT_PAXOS)
    chaosctl("run", "--simulate", file, "--set", SET_TOO_SLOW)
    chaosctl("run", "--simulate", file)

    assert index_counts() == (1, 2)
    report = chaosctl("report", "--json", "--all")
    assert json.loads(report.stdout)["verdict"]["verdict"] == "pass"
    assert "--set expect.thresholds" in report.stderr
    assert "--set expect.thresholds" not in chaosctl("report", str(Path("results/ask/latest").resolve())).output


@pytest.mark.thorough
def test_a_sweep_does_not_replace_that_of_another_file():
    files = [write("bad.toml", SHORT_PAXOS + TOO_SLOW), write("good.toml", SHORT_PAXOS)]
    chaosctl("sweep", "--seeds", "1", "--workers", "1", *files)
    chaosctl("run", "--simulate", "good.toml")  # It replaces the run that the failed sweep has recorded.
    assert index_counts() == (1, 3)

    chaosctl("sweep", "--seeds", "1", "--workers", "1", write("bad.toml", SHORT_PAXOS))
    assert index_counts() == (0, 3)


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(
    "system",
    [
        'system = { pattern = "raft" }',
        'duration = "1s"\nsystem = { command = ["true"] }\nworkload = { kind = "echo" }',
        'system.service = { kind = "etcd" }',
    ],
)
def test_a_file_without_a_name_takes_that_of_the_file(system):
    result = chaosctl("validate", "--json", write("my store.toml", system))
    assert json.loads(result.stdout)["name"] == "my-store"
