"""The sdist has all that an installation needs, and its description works in a package index."""

import email
import os
import re
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

from scripts.package_description import description

ROOT = Path(__file__).parents[1]
README = (ROOT / "README.md").read_text("utf-8")
REPOSITORY = "https://example.org/owner/chaosctl"


def targets(page):
    return re.findall(r'(?:\]\(|src="|href=")([^)"]+)', page)


def test_links_and_pictures_lead_to_the_files_of_the_tag():
    page = "[a](docs/a.md#b) ![c](docs/c.png) [d](https://example.org/d)"
    assert targets(description(page, REPOSITORY, "v1")) == [
        f"{REPOSITORY}/blob/v1/docs/a.md#b",
        f"{REPOSITORY}/raw/v1/docs/c.png",
        "https://example.org/d",
    ]


def test_without_an_address_a_link_is_its_text_and_a_picture_is_left_out():
    assert description("See [the guide](docs/a.md).![A report](docs/c.png)", "", "v1") == "See the guide."


@pytest.mark.thorough
@pytest.mark.parametrize("repository", [REPOSITORY, ""])
def test_no_link_of_the_readme_stays_relative(repository):
    links = targets(description(README, repository, "v1"))
    assert links
    assert [link for link in links if not link.startswith("https://")] == []


@pytest.mark.conformance
@pytest.mark.processes
def test_chaosctl_installs_from_its_sdist_and_runs(tmp_path, monkeypatch):
    """The new environment borrows our dependencies, so that nothing is downloaded."""
    monkeypatch.delenv("PYTHONPATH", raising=False)
    build = [sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", tmp_path]
    subprocess.run(build, cwd=ROOT, env=os.environ | {"CHAOSCTL_REPOSITORY": REPOSITORY}, check=True)

    venv.create("environment", symlinks=True)
    (packages,) = Path("environment").glob("lib/*/site-packages")
    (packages / "dependencies.pth").write_text(sysconfig.get_path("purelib"))
    options = [
        "--no-deps",
        "--no-index",
        "--no-compile",
        "--no-build-isolation",
        "--no-cache-dir",
        "--ignore-installed",
    ]
    subprocess.run(["environment/bin/python", "-m", "pip", "install", *options, *Path().glob("*.tar.gz")], check=True)

    for command in ("run --simulate single/crash", "report --html", "new service"):
        subprocess.run(["environment/bin/chaosctl", *command.split()], check=True)
    (file,) = packages.glob("chaosctl-*.dist-info/METADATA")
    metadata = email.message_from_string(file.read_text("utf-8"))
    assert f"{REPOSITORY}/raw/v{metadata['Version']}/docs/pictures/play.gif" in targets(metadata.get_payload())
