"""The examples of docs/cheat-sheet.md can be copied: all of them load, and those that can be simulated pass."""

import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.load import load_file
from chaosctl.faults import FAULTS
from chaosctl.runner.catalogue import catalogue

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "cheat-sheet.md").read_text("utf-8")
EXAMPLES = re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL)
REAL_PROGRAMS = PAGE.partition("### Real programs")[2].partition("\n## ")[0]
SIMULATED = [example for example in EXAMPLES if example not in REAL_PROGRAMS]

SERVICE = """
system.nodes = 3
system.service.start = ["true", "{listen:8080}", "{peers:8080}"]
system.service.ready = "http://{listen:8080}/"
system.service.operations = { read = { get = "/{key}" }, write = { put = "/{key}", body = "{value}" } }
"""
APPLICATION = """
system.services.db = { kind = "postgresql" }
system.services.bank = { start = ["true", "{port:8080}", "{db:5432}"], ready = "http://{listen:8080}/" }
system.services.worker = { start = ["true", "{port:8080}", "{bank:8080}"], ready = "http://{listen:8080}/" }
workload.scenario = ["true"]
"""


def saved(text):
    Path("example.toml").write_text(text, "utf-8")
    return "example.toml"


def test_every_kind_of_fault_has_an_example():
    assert set(re.findall(r'kind = "(.+?)"', PAGE)) == set(FAULTS)


@pytest.mark.thorough
def test_examples_load():
    of_service, of_application, on_databases = (example for example in EXAMPLES if example in REAL_PROGRAMS)
    for text in (*SIMULATED, of_service + SERVICE, of_application + APPLICATION, on_databases):
        load_file(saved(text), catalogue())


@pytest.mark.conformance
@pytest.mark.parametrize("example", SIMULATED, ids=lambda example: re.search(r'pattern = "(.+?)"', example)[1])
def test_simulated_examples_pass(example):
    result = CliRunner().invoke(app, ["run", "--simulate", "--seed", "1", saved(example)])
    assert result.exit_code == 0, result.output
