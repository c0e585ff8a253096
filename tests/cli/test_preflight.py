"""`chaosctl preflight` shows the requests or the first mistake, and leaves neither a result nor a verdict."""

import json
import sys
import tempfile
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from tests.cli.json_schema import schema_errors

SERVICE = Path(__file__).parents[1] / "services" / "deployment" / "styled_records.py"

FILE = f"""\
system.nodes = 1
[system.service]
start = {json.dumps([sys.executable, str(SERVICE), "{port:80}", "{data}"])}
ready = "http://{{listen:80}}"
setup = [{{ post = "/notes", body = {{ text = 7 }} }}]
[system.service.operations]
create = {{ post = "/notes", body = {{ text = "{{value}}" }}, extract = "id" }}
read = {{ get = "/notes/{{key}}", extract = "text", missing = 404 }}
delete = {{ delete = "/notes/{{key}}" }}
"""


def invoke(text, *words):
    Path("notes.toml").write_text(text)
    return CliRunner().invoke(app, [*words, "notes.toml"])


@pytest.mark.thorough
@pytest.mark.processes
def test_a_correct_file_shows_each_request_and_leaves_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    result = invoke(FILE, "preflight")
    assert result.exit_code == 0, result.output
    keys = [line.split()[0] for line in result.stdout.splitlines() if ": status " in line]
    assert keys == ["setup[0]", "create", "read", "delete", "read"]
    assert "PASS" not in result.output
    assert [path.name for path in tmp_path.iterdir()] == ["notes.toml"]


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(
    ("right", "wrong", "line"),
    [
        ('extract = "text"', 'extract = "txt"', 8),
        ('[{ post = "/notes"', '[{ get = "/notes/404"', 5),
        ('{listen:80}"', '{listen:80}/notes/404"\nstart_timeout = "10s"', 4),
    ],
)
def test_a_mistake_gets_the_line_and_the_exit_code_of_a_run(right, wrong, line):
    text = FILE.replace(right, wrong)
    alone, in_run = invoke(text, "preflight", "--json"), invoke(text, "run", "--quiet")
    document = json.loads(alone.stdout)
    assert schema_errors("preflight", document) == []
    assert alone.exception.exit_code == in_run.exit_code == 3
    assert document["error"].startswith(f"notes.toml:{line}: ")
    assert in_run.stderr.startswith(f"notes.toml:{line}: ")


def test_a_misspelt_operation_is_an_input_error_before_anything_starts():
    result = invoke(FILE.replace("create =", "craete ="), "preflight", "--json")
    document = json.loads(result.stdout)
    assert schema_errors("preflight", document) == []
    assert (result.exception.exit_code, document["ran"]) == (2, False)
    assert document["error"].startswith("notes.toml:7:")
    assert '"create"' in document["error"]


def test_a_pattern_has_no_preflight_and_gets_the_command_that_runs_it():
    result = CliRunner().invoke(app, ["preflight", "raft/crash", "--set", "system.nodes=5"])
    assert result.exit_code == 0
    assert "chaosctl run raft/crash --set system.nodes=5" in result.stdout
