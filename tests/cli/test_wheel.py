"""The commands of the README work in an empty folder, with chaosctl installed from its wheel.

doc_commands.py explains what counts as a command.
"""

import os
import subprocess
import sys
import sysconfig
import tomllib
import venv
from pathlib import Path

import pytest

from chaosctl.play.server import FILES
from chaosctl.services.servers.system import load_system
from scripts.write_tables import save_files
from tests.cli.doc_commands import FIRST_EXAMPLES, NOT_RUN, find_commands
from tests.conftest import is_undecided
from tests.play.player import playing

ROOT = Path(__file__).parents[2]

pytestmark = [pytest.mark.thorough, pytest.mark.processes]


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    """Return a new environment with the wheel. It borrows our dependencies, so that nothing is downloaded."""
    folder = tmp_path_factory.mktemp("environment")
    venv.create(folder, symlinks=True)
    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder], cwd=ROOT, check=True)
    pip = [sys.executable, "-m", "pip", "--python", folder / "bin/python"]
    subprocess.run([*pip, "install", "--no-deps", "--no-index", "--no-compile", *folder.glob("*.whl")], check=True)
    # Python does not read the .pth files of a folder added this way, so the checkout stays out of reach.
    (packages,) = folder.glob("lib/*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    return folder


@pytest.fixture
def chaosctl(environment, monkeypatch):
    """Return a function that runs the installed command in an empty folder, without activating its environment."""
    monkeypatch.delenv("PYTHONPATH", raising=False)
    return lambda *words: subprocess.run(
        [environment / "bin/chaosctl", *words], capture_output=True, text=True, check=False
    )


@pytest.mark.conformance
def test_commands_of_the_readme_need_no_checkout(chaosctl, environment):
    if install_command := load_system("postgresql").install_command() or load_system("redis").install_command():
        pytest.skip(install_command)
    save_files(ROOT / "README.md", Path())
    for command in dict.fromkeys([*find_commands(ROOT / "README.md"), *FIRST_EXAMPLES]):
        if command.text in NOT_RUN:
            continue
        if command.words[1] == "play":
            with playing(*command.words[2:], program=[environment / "bin/chaosctl"]) as player:
                assert all(player.request(name) for name in FILES)
            continue
        words = command.words[1:]
        result = chaosctl(*words)
        expected = 0 if words[0] == "validate" else command.exit_code
        if not is_undecided(command.text, result.returncode, result.stdout):
            assert result.returncode == expected, f"{command.text}\n{result.stdout}{result.stderr}"


@pytest.mark.parametrize("is_active", [True, False])
@pytest.mark.conformance
def test_the_application_gets_the_python_that_has_the_drivers(is_active, chaosctl, environment, monkeypatch):
    if is_active:
        monkeypatch.setenv("PATH", str(environment / "bin"), prepend=os.pathsep)
    chaosctl("new", "application")
    python, *_ = tomllib.loads(Path("tickets.toml").read_text())["system"]["services"]["api"]["start"]
    assert python == ("python3" if is_active else str(environment / "bin/python"))
