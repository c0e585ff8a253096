"""Follows the README in each place where users run chaosctl. It needs root on Debian.

Each place gets a copy of the checkout in a private folder, with a space and Chinese characters in its path, and a fresh
install. Another version of Python must also simulate the same bytes as this one.
A place that cannot be made here is no pass.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from uv import find_uv_bin

from chaosctl.services.servers.system import load_system
from chaosctl.support.process_tree import kill_and_clear
from scripts.write_tables import save_files
from tests.cli.doc_commands import FIRST_EXAMPLES, DocCommand, find_commands
from tests.environments.confine import CONFINE, why_not_confinable

ROOT = Path(__file__).parents[2]
DEBIAN_PYTHON = "/usr/bin/python3"
HANG_TIMEOUT_S = 1800
MAX_LOG_LINES = 40

EVIDENCE = {"run": "✗ FAIL", "explore": "sent twice concurrently"}
"""What a command must print if it exits with 1, because a Python that crashes exits with 1 too."""


@dataclass(frozen=True)
class Place:
    """How a place differs from this machine."""

    python: str = os.path.realpath(sys.executable)
    conda_version: str = ""
    """If set, this version of Python is installed from conda-forge, and used in place of `python`."""
    confined_user: str = ""
    """Who runs the commands, with no more privileges than in a default Docker container."""
    has_lowest_versions: bool = False
    has_cluster: bool = False
    emulation: str = ""


PLACES = {
    "docker-root": Place(confined_user="root"),
    "plain-user": Place(DEBIAN_PYTHON, confined_user="nobody"),  # Our own Python may be below /root.
    "debian-python": Place(DEBIAN_PYTHON, has_cluster=True),
    "lowest": Place(DEBIAN_PYTHON, has_lowest_versions=True, has_cluster=True),  # Old wheels need an old Python.
    "macos": Place(emulation="tests/environments/macos"),
    "python3.12": Place(conda_version="3.12", confined_user="nobody"),
    "python3.13": Place(conda_version="3.13", confined_user="nobody"),
    "python3.14": Place(conda_version="3.14", confined_user="nobody"),
    "python3.15": Place(conda_version="3.15", confined_user="nobody"),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", default=list(PLACES))
    options = parser.parse_args()
    if not PLACES.keys() >= set(options.names):
        parser.error(f"the places are: {' '.join(PLACES)}")

    problems = {}
    for name in options.names:
        print(name, flush=True)
        why_not = _why_impossible(PLACES[name])
        problems[name] = f"not tested: {why_not}" if why_not else _try_place(PLACES[name])
    for name, problem in problems.items():
        print(f"✗ {name}: {problem}" if problem else f"✓ {name}")
    sys.exit(any(problems.values()))


def _why_impossible(place: Place) -> str:
    if sys.platform != "linux":
        return "it needs Linux"
    if install_command := load_system("postgresql").install_command():
        return f"it needs PostgreSQL: {install_command}"
    if place.python == DEBIAN_PYTHON and not (Path("/etc/debian_version").exists() and Path(place.python).exists()):
        return "it needs Debian with python3-venv"
    if place.conda_version and not shutil.which("micromamba"):
        return "it needs micromamba"
    if place.emulation and not (ROOT / place.emulation / "sitecustomize.py").exists():
        return f"{place.emulation} is missing"
    return why_not_confinable() if place.confined_user else ""


def _try_place(place: Place) -> str:
    """Install the Python of a place if it needs one, and follow the README. Return the first problem, or ""."""
    if not place.conda_version:
        return _follow_readme(place)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)  # For the confined user.
        options = ["--quiet", "--yes", "--channel=conda-forge", f"--prefix={folder}/conda"]
        if subprocess.call(["micromamba", "create", *options, f"python={place.conda_version}"]) != 0:
            return "not tested: micromamba could not install its Python"
        return _follow_readme(replace(place, python=f"{folder}/conda/bin/python3"))


def _follow_readme(place: Place) -> str:
    """Return the first problem, or "". The folder stays if there is one."""
    home = _create_home(place)
    for command in _commands(place):
        started_s = time.monotonic()
        exit_code, output = _run(place, home, command.words)
        print(f"{time.monotonic() - started_s:6.0f} s  {command.text}", flush=True)
        evidence = [text for word, text in EVIDENCE.items() if word in command.words and command.exit_code == 1]
        if exit_code != command.exit_code:
            problem = f"exited with {exit_code}, not {command.exit_code}"
        elif not all(text in " ".join(output.split()) for text in evidence):
            problem = f"did not print {evidence}"
        else:
            continue
        print(*output.splitlines()[-MAX_LOG_LINES:], sep="\n")
        return f"`{command.text}` {problem}. See {home}"
    if place.conda_version and not _records_the_same_bytes(home / "checkout/.venv/bin/python"):
        return f"its simulations differ from those of this Python. See {home}"
    shutil.rmtree(home)
    return ""


def _records_the_same_bytes(python: Path) -> bool:
    file = "tests/runner/runtimes/test_simulation_reproducible.py"
    test = f"{file}::test_another_version_of_python_records_the_same_bytes"
    variables = os.environ | {"CHAOSCTL_PYTHON": str(python)}
    return subprocess.call([sys.executable, "-m", "pytest", "-q", test], cwd=ROOT, env=variables) == 0


def _create_home(place: Place) -> Path:
    """Return a folder that only its owner may enter, like /root, with the checkout and uv."""
    home = Path(tempfile.mkdtemp(prefix="我的 place-"))
    git = ["git", "-c", f"safe.directory={ROOT}", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(git, cwd=ROOT, text=True).split("\0")[:-1]:
        if (ROOT / name).is_file():
            (home / "checkout" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, home / "checkout" / name)
    for arguments in (["init", "--quiet"], ["add", "--force", "."]):  # The Makefile and some tests ask git.
        subprocess.run(["git", *arguments], cwd=home / "checkout", check=True)
    (home / "bin").mkdir()
    shutil.copy(find_uv_bin(), home / "bin")
    (home / "project").mkdir()
    save_files(ROOT / "README.md", home / "project")
    if place.confined_user:
        subprocess.run(["chown", "-R", f"{place.confined_user}:", home], check=True)
    return home


def _commands(place: Place) -> Iterator[DocCommand]:
    """Yield the commands of the README, with those that prepare a place."""
    if place.has_lowest_versions:
        yield DocCommand("make .venv")
        yield DocCommand("uv pip install --resolution lowest-direct -e .[dev]")
        yield DocCommand("make --touch .venv/.installed .venv/.developer")
        yield DocCommand("chaosctl run --help")

    *_, search = FIRST_EXAMPLES
    for command in dict.fromkeys([*find_commands(ROOT / "README.md"), *FIRST_EXAMPLES]):
        if "play" in command.text or command.text == "make site":  # These need a player, or a browser.
            continue
        if not command.text.startswith("make bug"):  # The release check has steps for these.
            yield command
    if place.has_cluster:
        yield DocCommand(f"python ../checkout/tests/environments/on_cluster.py {search.text}", search.exit_code)


def _run(place: Place, home: Path, words: list[str]) -> tuple[int, str]:
    """Return the exit code and the output of a command. One that hangs is killed."""
    prefix = [*CONFINE, "--user", place.confined_user] if place.confined_user else []
    folder = home / ("checkout" if words[0] in {"make", "pip", "uv"} else "project")
    log = home / "output.log"
    with log.open("wb") as file:
        streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
        process = subprocess.Popen([*prefix, *words], cwd=folder, env=_variables(place, home), **streams)
    try:
        process.wait(HANG_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        kill_and_clear(process.pid, timeout_s=10)
    return process.wait(), log.read_text("utf-8", "replace")


def _variables(place: Place, home: Path) -> dict[str, str]:
    """Return the environment of a new login. Settings for package mirrors and certificates stay."""
    ours = ("PYTHON", "MAKE", "MFLAGS", "CHAOSCTL_", "XDG_", "GITHUB_")
    variables = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    venv = home / "checkout/.venv"
    path = f"{venv}/bin:{home}/bin:/usr/local/bin:/usr/bin:/bin"
    variables |= {"PYTHON": place.python, "VIRTUAL_ENV": str(venv), "PATH": path}
    if place.confined_user:
        variables |= {"HOME": str(home), "USER": place.confined_user, "LOGNAME": place.confined_user}
    if place.emulation:
        variables["PYTHONPATH"] = str(home / "checkout" / place.emulation)
    return variables


if __name__ == "__main__":
    main()
