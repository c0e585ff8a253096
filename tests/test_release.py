"""The lock file agrees with pyproject.toml, and the workflows and CONTRIBUTING.md with the Makefile."""

import re
import subprocess
import sys
import tomllib
from itertools import chain
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[1]
LOCK = ROOT / "requirements-dev.txt"
TARGETS = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
WORKFLOWS = "".join(path.read_text() for path in ROOT.glob(".github/workflows/*.yml"))


def test_each_dependency_is_locked_to_a_version_that_it_allows():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    locked = dict(re.findall(r"^(\S+)==(\S+)", LOCK.read_text(), re.MULTILINE)) | {"chaosctl": project["version"]}
    for text in chain(project["dependencies"], *project["optional-dependencies"].values()):
        requirement = Requirement(text)
        version = locked.get(canonicalize_name(requirement.name))
        assert version, f"{text} is not locked: make lock"
        assert version in requirement.specifier, f"{text} is locked to {version}: make lock"


def test_the_lock_names_no_registry_and_no_folder():
    assert "/" not in LOCK.read_text()


def test_workflows_call_targets_of_the_makefile():
    called = " ".join(re.findall(r"run: make ([a-z -]+)", WORKFLOWS)).split()
    assert {"test", "conformance", "release-check", "site"} <= set(called) <= TARGETS


@pytest.mark.conformance
def test_the_workflow_of_a_release_runs_every_step_of_its_check():
    steps = subprocess.check_output([sys.executable, "-m", "tests.release_check", "--list"], cwd=ROOT, text=True)
    assert set(re.findall(r"- ONLY=(\S+)", WORKFLOWS)) == set(re.findall(r"^[a-z-]+", steps, re.MULTILINE))


@pytest.mark.thorough
def test_make_help_lists_every_target_and_contributing_names_each_once():
    output = subprocess.check_output(["make", "help"], cwd=ROOT, text=True)
    listed = re.findall(r"^  ([a-z-]+) ", output, re.MULTILINE)
    assert sorted(listed) == sorted(TARGETS - {"help"})
    assert len(listed) <= 16

    named = re.findall(r"(?:`|^    )make ([a-z-]+)", (ROOT / "CONTRIBUTING.md").read_text("utf-8"), re.MULTILINE)
    assert sorted(named) == sorted(TARGETS)
