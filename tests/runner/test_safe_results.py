"""Results hold no secret, and opening them runs no code and follows no link.

Every secret in this file contains "made-up", so one search finds a leak of any of them.
"""

import json
import os
import shutil
import sys
from base64 import b64encode
from urllib.parse import quote_plus

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.literal_secrets import hide_secrets
from chaosctl.support import masking
from chaosctl.support.errors import BadInput
from tests.logs import read_log

CREDENTIAL = 'made-up/4711 "{key}" and more'
"""A secret with characters that JSON, URLs and templates treat specially."""

COMMANDS_THAT_READ_RESULTS = ("check", "report", "replay", "shrink")

# A key-value store that leaks its secrets into its log and its error responses.
LEAKY_SERVICE = """
import json, os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer

values = {}
requests = []

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        print(self.headers, sys.argv, os.environ["DB_PASSWORD"], file=sys.stderr)
        requests.append(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        credentials = [self.headers["X-Mine"], self.headers["Authorization"]]

        status = 200
        text = values.get(self.path, b"null")
        if credentials != [os.environ["MINE"], "Bearer made-up-1"]:
            status = 401
        elif len(requests) > 10 and len(requests) % 3 == 0:  # The first requests show that the service works.
            status = 500
            text = json.dumps(credentials).encode()
        elif body:
            values[self.path] = body

        self.send_response(status)
        self.end_headers()
        self.wfile.write(text)

    do_PUT = do_GET

HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""

EXPERIMENT = """
name = "secrets"
duration = "1s"
workload = { rate = 100, timeout = "10s" }
faults = [{ kind = "command", start = ["ls", "${MINE}"], at = "100ms", duration = "100ms" }]
[system]
nodes = 1
[system.service]
start = ["PYTHON", "service.py", "{port:80}", "--token", "made-up-2"]
ready = "http://{listen:80}/"
environment = { DB_PASSWORD = "made-up-3" }
headers = { X-Mine = "${MINE}", Authorization = "Bearer made-up-1" }
operations = { read = { get = "/{key}" }, write = { put = "/{key}", body = "{value}" } }
""".replace("PYTHON", sys.executable)


@pytest.fixture(autouse=True)
def _own_environment():
    """Remove the environment variables in which secrets were stored."""
    before = set(os.environ)
    yield
    for name in set(os.environ) - before:
        del os.environ[name]


def run_command(*words):
    """Return a command's output, followed by its error."""
    result = CliRunner().invoke(app, list(words))
    assert isinstance(result.exception, BadInput | SystemExit | None), result.exception
    return f"{result.output}{result.exception}"


@pytest.mark.processes
def test_secrets_reach_the_service_but_not_the_results(tmp_path):
    (tmp_path / "service.py").write_text(LEAKY_SERVICE)
    (tmp_path / "secrets.toml").write_text(EXPERIMENT)
    assert "secrets.toml:5: the environment variable MINE is not set" in run_command("run", "secrets.toml")

    os.environ["MINE"] = CREDENTIAL
    assert "made-up" not in run_command("run", "secrets.toml")
    assert "made-up" not in run_command("report", "--html", "--junit")

    paths = [path for path in (tmp_path / "results").rglob("*") if path.is_file()]
    for path in paths:
        assert b"made-up" not in read_log(path), path

    contents = {path.name: read_log(path).decode() for path in paths}
    assert '"type":"ok"' in contents["history.jsonl"], "the service did not accept the credentials"
    for name in ("stderr.log", "events.jsonl.gz", "experiment.toml", "report.html"):
        assert "${MINE}" in contents[name], name


@pytest.mark.parametrize(
    "service",
    [
        {"headers": {"X-Api-Key": "made-up", "Cookie": "id=made-up", "Authorization": "Bearer {token}"}},
        {"start": ["db", "--password=a made-up", "--requirepass", "made-up", "Authorization: Basic made-up"]},
        {"environment": {"URL": "postgresql://me:made-up@{self:1}/db", "DSN": "user=me password=made-up"}},
        {"login": {"post": "/in?access_token=made-up&key={key}", "body": '{"password": "made-up"}'}},
    ],
)
def test_literal_passwords_are_hidden_and_restored(service):
    services = {"api": dict(service)}
    hide_secrets({"system": {"services": services}})
    hidden = services["api"]
    assert "made-up" not in str(hidden)
    assert masking.expand(hidden) == service


@pytest.mark.parametrize(
    "words",
    [["--must-change-password=false"], ["--auth", "None"], ["--use-auth", "--port"], ["--no-password", "serve"]],
)
def test_a_switch_is_no_secret(words):
    services = {"api": {"start": ["api", *words]}}
    hide_secrets({"system": {"services": services}})
    assert services["api"]["start"] == ["api", *words]


def basic_auth(user: str) -> str:
    return b64encode(f"{user}:{CREDENTIAL}".encode()).decode()


def mask_byte_by_byte(text: str) -> str:
    """Return what reaches the log if a program writes `text` one byte at a time."""
    mask = masking.LogMask()
    chunks = [mask.feed(bytes([byte])) for byte in text.encode()]
    chunks.append(mask.flush())
    return b"".join(chunks).decode()


@pytest.mark.parametrize(
    "leak",
    [
        pytest.param(CREDENTIAL, id="plain"),
        pytest.param(CREDENTIAL[:15], id="truncated"),
        pytest.param(json.dumps(CREDENTIAL), id="json"),
        pytest.param(quote_plus(CREDENTIAL), id="url"),
        # Base64 encodes groups of three bytes, so a secret has three encodings, depending on its offset.
        pytest.param(basic_auth("a"), id="base64-offset-2"),
        pytest.param(basic_auth("ab"), id="base64-offset-0"),
        pytest.param(basic_auth("abc"), id="base64-offset-1"),
    ],
)
def test_a_log_is_masked_however_the_secret_is_encoded_and_split(leak):
    placeholder = masking.store_in_environment("token", CREDENTIAL)
    unmasked = mask_byte_by_byte(leak).replace(placeholder, "")
    assert len(unmasked) <= 9  # Room for quotes, or for the user name and the last group of base64.


@pytest.fixture(scope="module")
def simulated(tmp_path_factory):
    """A folder with the experiment a.toml and the results of one simulation of it."""
    folder = tmp_path_factory.mktemp("simulated")
    (folder / "a.toml").write_text(
        'name = "a"\nduration = "100ms"\nsystem = { pattern = "single", nodes = 1 }\nworkload.rate = 50'
    )
    run_command("run", "--simulate", "-q", str(folder / "a.toml"), "--results", str(folder / "results"))
    return folder


@pytest.fixture
def run_folder(simulated, tmp_path):
    """The run folder in a copy of `simulated`, which the test may change."""
    shutil.copytree(simulated, tmp_path, symlinks=True, dirs_exist_ok=True)
    return (tmp_path / "results/a/latest").resolve(strict=True)


@pytest.mark.parametrize(
    "system",
    [
        'system.service.kind = "mine.py"',
        'system.pattern = "single"\nswarm = { "system.service.kind" = ["mine.py"] }',
        'system.command = ["touch", "MARK"]\nworkload.kind = "echo"',
    ],
)
def test_no_command_runs_code_that_a_run_folder_names(run_folder, tmp_path, system):
    mark = tmp_path / "ran"  # The planted code creates this file.
    (run_folder / "mine.py").write_text(f"open({str(mark)!r}, 'w')")
    system = system.replace("MARK", str(mark))
    (run_folder / "experiment.toml").write_text(f'name = "a"\nduration = "1s"\nfaults = []\n{system}')

    for command in COMMANDS_THAT_READ_RESULTS:
        run_command(command, str(run_folder))
        assert not mark.exists(), command


@pytest.mark.parametrize("name", ["history.jsonl", "run.json", "experiment.toml", ".", ".."])
def test_no_command_reads_through_a_link(run_folder, tmp_path, name):
    original = (run_folder / name).resolve()
    outside = original.rename(tmp_path / "outside")
    original.symlink_to(outside)

    for command in COMMANDS_THAT_READ_RESULTS:
        assert "is a link" in run_command(command, "results/a/latest"), command


def test_no_command_writes_through_a_link(run_folder, tmp_path):
    for name in ("report.html", "junit.xml", "../sweep"):
        (run_folder / name).symlink_to(tmp_path / "outside")
    assert "report.html" in run_command("report", "--html", "--junit")
    run_command("check", "--write")
    assert "is a link" in run_command("sweep", "a.toml")
    assert not (tmp_path / "outside").exists()
