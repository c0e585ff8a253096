"""The output of `--json` matches schemas/commands.schema.json."""

import json
from pathlib import Path

import jsonschema
import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import COMMANDS, app
from chaosctl.reports.ci.document import schema as report_schema
from tests.cli.json_schema import SCHEMA, schema_errors
from tests.conftest import SHORT_PAXOS

COMMANDS_WITH_REPORT = {"run", "report", "test"}
"""Commands that print a run's report, which report.schema.json describes."""

COMMANDS_WITHOUT_JSON = {"node", "play"}
"""The first speaks Maelstrom's protocol on stdout, and the second needs a person."""


@pytest.fixture
def run_json():
    """Return a function that runs a command on a small experiment and returns the last object it printed."""
    Path("ask.toml").write_text(SHORT_PAXOS)

    def invoke(*words):
        result = CliRunner().invoke(app, list(words))
        return json.loads(result.stdout.splitlines()[-1])

    return invoke


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("definition", "command"),
    [
        ("sweep", "sweep ask.toml --seeds 2 --workers 1 --json"),
        ("compare", "compare ask.toml --vary system.nodes=3,5 --seeds 5 --json"),
        ("explore", "explore ask.toml --seeds 1 --workers 1 --json"),
        ("list", "list --json"),
        ("new", "new mine --pattern paxos --json"),
        ("validate", "validate ask.toml --json"),
        ("validate", "validate nothing-is-called-so.toml --json"),
    ],
)
def test_output_matches_the_schema(definition, command, run_json):
    assert schema_errors(definition, run_json(*command.split())) == []


@pytest.mark.conformance
def test_replay_and_shrink_match_the_schema(run_json):
    run_json("run", "--simulate", "paxos/no-accept-quorum", "--json")
    run = "paxos-no-accept-quorum"
    assert schema_errors("replay", run_json("replay", run, "--json")) == []
    assert schema_errors("shrink", run_json("shrink", run, "--json")) == []


def test_check_of_a_history_matches_the_schema(run_json):
    Path("h.edn").write_text(
        "{:process 0, :type :invoke, :f :write, :value 1}\n{:process 0, :type :ok, :f :write, :value 1}\n"
    )
    assert schema_errors("check", run_json("check", "h.edn", "--json")) == []


@pytest.mark.thorough
def test_baseline_comparison_matches_the_schema(run_json, monkeypatch):
    monkeypatch.setattr(
        "chaosctl.search.baselines.simulated.SEEDS", range(11)
    )  # The fewest that can prove a regression.
    CliRunner().invoke(app, ["run", "--simulate", "--save-baseline", "ask.toml"])
    file = Path("ask.baseline.json")
    baseline = json.loads(file.read_text())
    latencies = baseline["metrics"]["latency-p50/all"]
    baseline["metrics"]["latency-p50/all"] = [latency / 2 for latency in latencies]  # So that today is worse.
    file.write_text(json.dumps(baseline))

    document = run_json("run", "--simulate", "ask.toml", "--baseline", "--json", "--all")

    assert document["baseline"]["worse"] == 1
    jsonschema.validate(document, report_schema())


def test_schema_rejects_invalid_documents():
    valid_document = {"schema": 1, "files": ["x.toml"]}
    assert schema_errors("new", valid_document) == []
    assert schema_errors("new", valid_document | {"more": 1})
    assert schema_errors("new", {"schema": 2, "files": ["x.toml"]})


def test_every_command_has_a_schema_or_prints_a_report():
    assert set(COMMANDS) - COMMANDS_WITH_REPORT - COMMANDS_WITHOUT_JSON <= set(SCHEMA["$defs"])
