"""Results hold no secret, and opening them runs no code and follows no link.

Every secret in this file contains "made-up", so one search finds a leak of any of them.
"""

import json
import os
import shutil
from base64 import b64encode
from urllib.parse import quote_plus

import pytest

from chaosctl.experiment.literal_secrets import hide_secrets
from chaosctl.support import masking
from tests.logs import renew_digests
from tests.runner.credentials import CREDENTIAL, run_command

COMMANDS_THAT_READ_RESULTS = ("check", "report", "replay", "shrink")

# A key-value store that leaks its secrets into its log and its error responses.


@pytest.fixture(autouse=True)
def _own_environment():
    """Remove the environment variables in which secrets were stored."""
    before = set(os.environ)
    yield
    for name in set(os.environ) - before:
        del os.environ[name]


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
    hide_secrets([services])
    hidden = services["api"]
    assert "made-up" not in str(hidden)
    assert masking.expand(hidden) == service


@pytest.mark.parametrize(
    "words",
    [["--must-change-password=false"], ["--auth", "None"], ["--use-auth", "--port"], ["--no-password", "serve"]],
)
def test_a_switch_is_no_secret(words):
    services = {"api": {"start": ["api", *words]}}
    hide_secrets([services])
    assert services["api"]["start"] == ["api", *words]


def basic_auth(user: str) -> str:
    return b64encode(f"{user}:{CREDENTIAL}".encode()).decode()


def mask_byte_by_byte(text: str) -> str:
    """Return what reaches the log if a program writes `text` one byte at a time."""
    mask = masking.LogMask(masking.TokenMask())
    chunks = [mask.feed(bytes([byte])) for byte in text.encode()]
    chunks.append(mask.flush())
    return b"".join(chunks).decode()


@pytest.mark.rows(quick=2)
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


@pytest.mark.thorough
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
    renew_digests(run_folder)

    for command in COMMANDS_THAT_READ_RESULTS:
        run_command(command, str(run_folder))
        assert not mark.exists(), command


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["history.jsonl", "run.json", "experiment.toml", ".", ".."])
def test_no_command_reads_through_a_link(run_folder, tmp_path, name):
    original = (run_folder / name).resolve()
    outside = original.rename(tmp_path / "outside")
    original.symlink_to(outside)

    for command in COMMANDS_THAT_READ_RESULTS:
        assert "is a link" in run_command(command, "results/a/latest"), command


@pytest.mark.thorough
def test_no_command_writes_through_a_link(run_folder, tmp_path):
    for name in ("report.html", "junit.xml", "../sweep"):
        (run_folder / name).symlink_to(tmp_path / "outside")
    assert "report.html" in run_command("report", "--html", "--junit", str(run_folder / "junit.xml"))
    run_command("check", "--write")
    assert "is a link" in run_command("sweep", "a.toml")
    assert not (tmp_path / "outside").exists()
