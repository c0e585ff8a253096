"""Shards divide the long tests and resume, and a quick test cannot exceed its budget."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import HERE

pytestmark = [pytest.mark.thorough, pytest.mark.processes]

NUMBERS = """
import pytest
from pathlib import Path

@pytest.mark.parametrize("number", range(12))
def test_it(number):
    assert number != 5 or Path("mended").exists()
"""


def outcomes(tests, **variables):
    """Run pytest on these tests, and return the outcome of each by its name."""
    Path("test_it.py").write_text(tests)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CHAOSCTL_")}
    environment |= {"PYTHONPATH": str(HERE.parent), **{f"CHAOSCTL_{name}": value for name, value in variables.items()}}
    command = [sys.executable, "-m", "pytest", "-v", "-p", "tests.shards", "-p", "tests.budget"]
    output = subprocess.run(command, env=environment, capture_output=True, text=True, check=False).stdout
    return dict(re.findall(r"^test_it.py::(\S+) ([A-Z]+)", output, re.MULTILINE))


@pytest.mark.conformance
def test_each_test_is_in_one_shard():
    first, second = (outcomes(NUMBERS, SHARD=shard) for shard in ("1/2", "2/2"))
    assert 0 < len(first) < 12
    assert sorted([*first, *second]) == sorted(f"test_it[{number}]" for number in range(12))


@pytest.mark.conformance
def test_only_what_has_not_passed_runs_again():
    assert len(outcomes(NUMBERS, PASSED="passed")) == 12
    Path("mended").touch()
    assert outcomes(NUMBERS, PASSED="passed") == {"test_it[5]": "PASSED"}


def test_a_slice_skips_what_does_not_end_in_its_time():
    tests = "import time\ndef test_endless(): time.sleep(3600)\ndef test_later(): pass"
    assert outcomes(tests, SECONDS="5") == {"test_endless": "SKIPPED", "test_later": "SKIPPED"}


@pytest.mark.conformance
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
