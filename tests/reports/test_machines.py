"""Machine-readable output: JSON Schemas and GitHub annotations.

An annotation is a line `::LEVEL file=...,line=...,title=...::MESSAGE`. Its line number refers to EXPERIMENT.

The `store` fixture (conftest.py) saves a recording and its verdict as a run folder, and reads it back.
`failed_run` (samples.py) is the source of the expected names and numbers.
"""

import json
from pathlib import Path

import jsonschema
import pytest
import tomli
from typer.testing import CliRunner

from chaosctl.catalogue import catalogue
from chaosctl.cli.app import app
from chaosctl.experiment import library
from chaosctl.experiment.schema import schema
from chaosctl.reports import document, github
from tests.metrics.written import Written
from tests.reports.samples import failed_run

DOCS = Path(__file__).parents[2] / "docs"

EXPERIMENT = """name = "by-hand"
[expect]
verdict = "pass"

[[expect.thresholds]]
metric = "availability"

[[expect.thresholds]]
metric = "takeover-time"
"""


@pytest.fixture(scope="module")
def validator():
    return jsonschema.Draft202012Validator(schema(catalogue()))


def test_built_in_experiments_match_the_schema(validator):
    built_in = {name: (library.folder() / f"{name}.toml").read_text(encoding="utf-8") for name in library.names()}
    assert {name for name, text in built_in.items() if not validator.is_valid(tomli.loads(text))} == set()


@pytest.mark.parametrize(
    "wrong",
    [
        {"duration": 5},
        {"duration": "5 parsecs"},
        {"colour": "red"},
        {"system": {"pattern": "raft-ellection"}},
        {"faults": [{"kind": "partion"}]},
        {"faults": [{"kind": "crash", "groups": [["n1"], ["rest"]]}]},
        {"faults": [{"kind": "crash", "when": {"message": "vote", "nth": 0}}]},
        {"network": {"latency": {"distribution": "uniform", "mean": "2ms"}}},
    ],
)
def test_schema_rejects_invalid_experiments(wrong, validator):
    right = {"name": "x", "duration": "5s", "system": {"pattern": "paxos"}}
    assert validator.is_valid(right)
    assert not validator.is_valid(right | wrong)


def test_new_prints_the_schema():
    result = CliRunner().invoke(app, ["new", "--schema"])
    assert json.loads(result.stdout) == schema(catalogue())


def test_report_matches_the_published_schema(store):
    written = json.loads((DOCS / "report.schema.json").read_text(encoding="utf-8"))
    assert written == json.loads(json.dumps(document.schema())), "python docs/write_reference.py writes it anew"
    validator = jsonschema.Draft202012Validator(written)
    about = {"mechanism": "message", "versions": {}, "machine": {}, "experiment": "by-hand"}
    for run in (store(*failed_run(), **about), store(Written(), None, **about)):
        content = json.loads(json.dumps(document.as_json(run)))
        assert list(validator.iter_errors(content)) == []
        assert not validator.is_valid(content | {"seed": "seven"})


def test_annotations_point_at_unmet_lines(store):
    annotations = list(github.annotations(store(*failed_run()), "a,b.toml", EXPERIMENT))
    places = [line.partition("::")[2].partition("::")[0] for line in annotations]
    assert places == [
        "error file=a%2Cb.toml,line=5,title=availability (faults)",
        "warning file=a%2Cb.toml,line=8,title=takeover-time",
        "warning file=a%2Cb.toml,line=2,title=progress",
        "error file=a%2Cb.toml,line=2,title=election-safety",
    ]
    assert (
        "94.99 %25, threshold: at least 95 %25" in annotations[0]
    )  # Percent signs are escaped: GitHub unescapes them.


def test_expected_verdict_has_no_annotations(store):
    written, verdict = failed_run()
    run = store(written, verdict | {"as_expected": True, "exit_code": 0})
    assert list(github.annotations(run, "x.toml", EXPERIMENT)) == []


def test_a_run_in_a_workflow_leaves_annotations_and_a_summary(tmp_path, monkeypatch):
    file = tmp_path / "slow.toml"
    file.write_text(
        'name = "slow"\nduration = "300ms"\ngrace = "50ms"\n[system]\npattern = "paxos"\n[workload]\nrate = 50\n'
        '[[expect.thresholds]]\nmetric = "latency-p50"\nmax = 0.001\n'
    )
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(tmp_path / "summary.md"))
    monkeypatch.setenv("GITHUB_WORKSPACE", str(tmp_path))
    result = CliRunner().invoke(app, ["run", "--simulate", "-q", str(file), "--results", str(tmp_path / "results")])
    assert result.exit_code == 1
    assert "::error file=slow.toml,line=8,title=latency-p50::" in result.stderr
    assert "FAIL" in (tmp_path / "summary.md").read_text()
