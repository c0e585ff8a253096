"""Runs the unit tests of the judge of trials on a changed copy of the package, for mutation.py."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.conftest import HANG_TIMEOUT_S, HERE

MODULES = [
    ".".join(file.relative_to(HERE.parent).with_suffix("").parts)
    for package in ("oracle", "reference")
    for file in sorted((HERE.parent / "chaosctl/applications" / package).rglob("[!_]*.py"))
]

PYTEST = [
    "-m",
    "pytest",
    "tests/applications/oracle",
    "tests/applications/reference",
    "-x",
    "-q",
    "--tb=no",
    "--assert=plain",
    "-p",
    "no:cacheprovider",
]


def first_failure(sources: dict[str, str]) -> str | None:
    """Describe the first test that fails if modules have these sources, or return None if all pass."""
    with TemporaryDirectory() as folder:
        for part in ("chaosctl", "tests/analysis", "tests/applications"):
            shutil.copytree(HERE.parent / part, Path(folder, part))
        Path(folder, "tests/__init__.py").touch()
        for module, source in sources.items():
            Path(folder, *module.split(".")).with_suffix(".py").write_text(source, encoding="utf-8")
        result = subprocess.run(  # With -m, the working folder comes before the installed package.
            [sys.executable, *PYTEST],
            cwd=folder,
            env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            capture_output=True,
            text=True,
            timeout=HANG_TIMEOUT_S,
            check=False,
        )
    failures = [line for line in result.stdout.splitlines() if line.startswith(("FAILED", "ERROR"))]
    assert bool(failures) == bool(result.returncode), f"pytest could not run: {result.stdout}{result.stderr}"
    return failures[0] if failures else None
