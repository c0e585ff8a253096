"""The long tests resume where they stopped, and a quick test cannot exceed its budget."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import HERE

pytestmark = [pytest.mark.conformance, pytest.mark.processes]

NUMBERS = """
import pytest
from pathlib import Path

@pytest.mark.conformance
@pytest.mark.parametrize("number", range(12))
def test_it(number):
    assert number != 5 or Path("mended").exists()
"""


def outcomes(tests, **variables):
    """Run pytest on these tests, and return the outcome of each by its name."""
    Path("test_it.py").write_text(tests)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CHAOSCTL_")}
    environment |= {"PYTHONPATH": str(HERE.parent), **{f"CHAOSCTL_{name}": value for name, value in variables.items()}}
    command = [sys.executable, "-m", "pytest", "-v", "-p", "tests.resume", "-p", "tests.budget"]
    output = subprocess.run(command, env=environment, capture_output=True, text=True, check=False).stdout
    return dict(re.findall(r"^test_it.py::(\S+) ([A-Z]+)", output, re.MULTILINE))


def test_only_what_has_not_passed_runs_again():
    assert len(outcomes(NUMBERS, PASSED="passed")) == 12
    Path("mended").touch()
    assert outcomes(NUMBERS, PASSED="passed") == {"test_it[5]": "PASSED"}


def test_the_release_check_continues_after_a_failure_and_repeats_only_what_has_not_passed(tmp_path):
    script = f"""
from tests.release_check import run_steps
run_steps({{
    "first": ["-c", "print('ran first'); open({str(tmp_path / "mended")!r})"],
    "second": ["-c", "print('ran second')"],
}})
"""

    def steps_that_run():
        environment = os.environ | {"PYTHONPATH": str(HERE.parent), "CHAOSCTL_PASSED": str(tmp_path / "passed")}
        output = subprocess.check_output([sys.executable, "-c", script], env=environment, text=True)
        return re.findall(r"^ran (\w+)", output, re.MULTILINE)

    assert steps_that_run() == ["first", "second"]
    Path("mended").touch()
    assert steps_that_run() == ["first"]
    assert steps_that_run() == []


def test_only_a_quick_test_fails_for_too_much_work():
    tests = """
import pytest
from chaosctl import run

def simulate(duration): run("raft/crash", simulate=True, overrides={"duration": duration, "workload.rate": 20})

def test_short(): simulate("3s")
def test_long(): simulate("60s")
@pytest.mark.thorough
def test_thorough(): simulate("60s")
"""
    assert outcomes(tests) == {"test_short": "PASSED", "test_long": "FAILED", "test_thorough": "PASSED"}
