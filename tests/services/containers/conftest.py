"""The private Docker engine that `make engine` starts. No test uses the machine's own engine."""

import gzip
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

ENGINE_FOLDER = Path("/var/lib/chaosctl-engine")  # As in tests/engine/engine.sh.
PROJECTS = Path(__file__).parent / "projects"
SHOP = Path(__file__).parents[3] / "examples" / "shop"
CHAOSCTL = [sys.executable, "-m", "chaosctl"]


@pytest.fixture(autouse=True)
def private_engine(monkeypatch, tmp_path_factory):
    """Skip the test without the engine. Fail instead if CHAOSCTL_ENGINE is "required"."""
    if not (ENGINE_FOLDER / "pid").exists() or not os.access(ENGINE_FOLDER / "docker.sock", os.W_OK):
        give_up = pytest.fail if os.environ.get("CHAOSCTL_ENGINE") == "required" else pytest.skip
        give_up("needs a Docker engine: make engine")
    client = tmp_path_factory.mktemp("docker")
    (client / "cli-plugins").symlink_to(ENGINE_FOLDER / "client" / "cli-plugins")
    monkeypatch.setenv("DOCKER_CONFIG", str(client))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{ENGINE_FOLDER}/docker.sock")
    monkeypatch.setenv("PATH", f"{os.environ['PATH']}{os.pathsep}{ENGINE_FOLDER}/client")


def docker(*arguments) -> str:
    return subprocess.run(["docker", *arguments], capture_output=True, text=True, check=True).stdout


def things_of_chaosctl() -> set[str]:
    """Return the containers, networks, volumes, images and folders that any process of chaosctl has."""
    owner = "chaosctl-" + "[0-9a-f]" * 8  # Other tests make temporary folders with the same prefix meanwhile.
    things = {str(folder) for folder in Path(tempfile.gettempdir()).glob(owner)}
    for listing in (["ps", "--all"], ["network", "ls"], ["volume", "ls"], ["images"]):
        things.update(docker(*listing, "--quiet", "--filter", "label=chaosctl.owner").split())
    return things


def copy_project(name: str, *images: str) -> None:
    """Copy a folder of projects/ to the test's folder. Skip the test if the engine lacks one of these images."""
    for image in images:
        if not docker("images", "--quiet", image):
            pytest.skip(f"needs the image {image}: make engine")
    shutil.copytree(PROJECTS / name, Path.cwd(), dirs_exist_ok=True)


def chaosctl(*arguments) -> subprocess.CompletedProcess:
    return subprocess.run([*CHAOSCTL, *arguments], capture_output=True, text=True, check=False)


def verdict_of(*arguments) -> dict:
    """Run an experiment, and return the content of its verdict.json."""
    process = chaosctl("run", *arguments)
    assert process.returncode in (0, 1, 4), process.stdout + process.stderr
    (file,) = Path("results").glob("*/latest/verdict.json")
    return json.loads(file.read_text())


def text_of_results() -> str:
    files = [file for file in Path("results").rglob("*") if file.is_file()]
    contents = (gzip.decompress(file.read_bytes()) if file.suffix == ".gz" else file.read_bytes() for file in files)
    return b"\n".join(contents).decode(errors="replace")
