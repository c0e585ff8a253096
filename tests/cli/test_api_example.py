"""The API that `chaosctl new api` writes is the one of docs/your-service.md, and ends as that page says."""

import tomllib
from pathlib import Path

import pytest
import tomlkit

from chaosctl.experiment.load import load_file
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput
from tests.cli.commands import run_chaosctl
from tests.services.servers.installed import require

PAGE = Path(__file__).parents[2] / "docs" / "your-service.md"


@pytest.fixture(autouse=True)
def example():
    run_chaosctl("new api")


def write_experiment_from_document():
    """Follow the page: write chaos.toml, and give it the programs and the database of api.toml."""
    run_chaosctl("new records --openapi openapi.json")
    written, model = (read_toml(name) for name in ("chaos.toml", "api.toml"))
    written_api = written["system"]["services"]["api"]
    model["system"]["services"]["api"] |= {key: written_api[key] for key in ("ready", "setup", "operations")}
    Path("chaos.toml").write_text(tomlkit.dumps(model), "utf-8")


def read_toml(name):
    return tomllib.loads(Path(name).read_text("utf-8"))


def test_the_document_gives_the_operations_of_the_example():
    write_experiment_from_document()
    written, model = (load_file(name, catalogue()).system.operations() for name in ("chaos.toml", "api.toml"))
    assert written == model


def test_the_page_shows_the_file_as_it_is():
    assert (PAGE.parents[1] / "examples/api/api.toml").read_text("utf-8") in PAGE.read_text("utf-8")


def test_the_fix_is_a_quick_gate_that_differs_only_in_one_option():
    broken, fixed = (read_toml(name) for name in ("api.toml", "keys-in-database.toml"))
    broken["system"]["services"]["api"]["start"].append("--keys-in-database")
    assert fixed["system"] == broken["system"]
    assert fixed["plan"] == "quick"


def test_a_service_with_a_database_is_named_by_its_services():
    assert load_file("api.toml", catalogue()).system.subject == "your services db and api"


def test_a_machine_without_postgresql_is_told_how_to_install_it_and_its_driver(monkeypatch):
    monkeypatch.setattr("chaosctl.services.servers.system.find_program", lambda _name: "")
    monkeypatch.setattr("chaosctl.services.servers.system._is_installed", lambda _module: False)
    with pytest.raises(BadInput, match=r"install postgresql.* install .*psycopg"):
        run_chaosctl("run api.toml")


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("file", ["api.toml", "chaos.toml"])
def test_the_quick_plan_finds_the_second_order(file):
    require("postgresql")
    write_experiment_from_document()
    run_chaosctl(f"preflight {file}")
    assert "✗ at-most-once" in run_chaosctl(f"run {file} --set plan=quick", exit_code=1)


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.timeout(600)
@pytest.mark.parametrize("plan", ["quick", "default"])
def test_the_fix_passes(plan):
    require("postgresql")
    run_chaosctl(f"run keys-in-database.toml --set plan={plan}")
