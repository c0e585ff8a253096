"""Runs a benchmark at its smallest size, for the tests of the core and of applications."""

import subprocess
import sys

from benchmarks.__main__ import PAGE
from benchmarks.page import HEADER


def assert_tiny_run_works(script):
    """Assert that a benchmark prints rows, and leaves the page of results alone.

    A process has only one fork server, so a script must not start it for the tests that follow.
    """
    before = PAGE.read_text("utf-8")
    command = [sys.executable, "-m", "benchmarks", script, "--size=tiny"]
    result = subprocess.run(command, cwd=PAGE.parents[1], check=False, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    assert result.stdout.partition(HEADER)[2].strip()
    assert PAGE.read_text("utf-8") == before
