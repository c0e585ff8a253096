"""The lock file agrees with pyproject.toml, and the workflows call targets that exist."""

import re
import tomllib
from itertools import chain
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[1]
LOCK = ROOT / "requirements-dev.txt"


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
    targets = re.findall(r"^([a-z]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    workflows = "".join(path.read_text() for path in ROOT.glob(".github/workflows/*.yml"))
    called = " ".join(re.findall(r"run: make ([a-z ]+)", workflows)).split()
    called += re.findall(r"^ +- ([a-z]+)(?: [A-Z]+=\S+)?$", workflows, re.MULTILINE)  # The matrix of long targets.
    long = {"conformance", "soak", "violations", "counterexamples", "mutation", "databases", "findings", "versions"}
    assert {"test", "environments", "site", "wheel", *long} <= set(called) <= set(targets)
