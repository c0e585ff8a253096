"""A name means the same experiment in every command."""

import json
from pathlib import Path

import pytest
import tomli
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.library import experiment_names, find_experiment
from chaosctl.patterns import PATTERNS


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def chaosctl(*words):
    result = CliRunner().invoke(app, words)
    assert result.exit_code == 0, result.exception
    return result.stdout


def tables_of(name, **options):
    return tomli.loads(find_experiment(name, **options).read_text(encoding="utf-8"))


@pytest.mark.thorough
def test_name_of_a_pattern_means_an_experiment_of_that_pattern():
    for name in PATTERNS:
        assert tables_of(name)["system"]["pattern"] == name
        assert tables_of(name, prefers_bounds=True)["system"]["pattern"] == name
    assert "verify" in tables_of("paxos", prefers_bounds=True)


@pytest.mark.thorough
def test_runs_of_a_built_in_experiment_are_saved_under_its_name():
    for name in experiment_names():
        assert tables_of(name)["name"] == name.replace("/", "-")


@pytest.mark.conformance
def test_commands_agree_on_the_name_of_a_pattern():
    for command in ("validate", "run --simulate", "report", "check"):
        assert "paxos-no-fault" in chaosctl(*command.split(), "paxos"), command
    chaosctl("replay", "paxos")
    assert chaosctl("list", "experiments", "paxos").startswith("paxos/no-fault")
    assert json.loads(chaosctl("new", "paxos", "--json"))["files"] == ["no-fault.toml"]

    Path("no-fault.toml").rename("paxos.toml")
    chaosctl("run", "--simulate", "paxos.toml")
    assert "paxos-no-fault" not in chaosctl("report", "paxos")


@pytest.mark.parametrize("command", ["run", "verify", "explore"])
def test_missing_file_or_own_folder_is_never_taken_for_a_built_in_experiment(command):
    assert "no such file" in str(CliRunner().invoke(app, [command, "raft.toml"]).exception)
    Path("raft").mkdir()
    assert "directory" in str(CliRunner().invoke(app, [command, "raft"]).exception)
