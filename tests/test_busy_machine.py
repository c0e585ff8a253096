"""A test that a busy machine leaves undecided is skipped. It never passes, and what no delay explains still fails."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import HERE

TESTS = """
from types import SimpleNamespace as Fake
from tests import machine
from tests.conftest import is_as_expected

def ends(verdict, why, waited_s=1000):
    machine.waited_s = lambda: 0
    machine.start_measuring()
    machine.waited_s = lambda: waited_s
    rest = {"expected": "pass", "thresholds": [], "checks": {"any": Fake(result="pass")}}
    return is_as_expected(Fake(verdict=verdict, as_expected=verdict == "pass", disturbance=why, **rest))

def test_undecided(): assert ends("unknown", "n1 waited.")
def test_wrong_later(): assert ends("unknown", "n1 waited.") and False
def test_decided(): assert ends("pass", "n1 waited.")
def test_wrong(): assert ends("fail", "n1 waited.")
def test_quiet(): assert ends("unknown", "")
def test_false_excuse(): assert ends("unknown", "n1 waited.", waited_s=0)
"""


@pytest.mark.thorough
@pytest.mark.processes
def test_only_an_undecided_test_is_skipped_and_says_why():
    Path("test_it.py").write_text(TESTS)
    Path("conftest.py").write_text("from tests.conftest import pytest_runtest_call")
    environment = os.environ | {"PYTHONPATH": str(HERE.parent), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-v", "-rs"]
    output = subprocess.run(command, env=environment, capture_output=True, text=True, check=False).stdout
    outcomes = re.findall(r"::test_\w+ ([A-Z]+)", output)
    assert outcomes == ["SKIPPED", "FAILED", "PASSED", "FAILED", "FAILED", "FAILED"], output
    assert "test_undecided is undecided. n1 waited." in output
