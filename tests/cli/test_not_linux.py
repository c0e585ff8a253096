"""Simulation, checks and reports need nothing of Linux or Unix. What does need Linux says so."""

import shutil
from functools import partial
from pathlib import Path

import pytest

from chaosctl.support.errors import ExitCode
from tests.runner.whole_program import Program

pytestmark = pytest.mark.processes

SERVICE = Path(__file__).parents[2] / "examples" / "kvd" / "kvd.toml"


@pytest.fixture
def chaosctl(tmp_path):
    """Return a function that runs the CLI in a subprocess, in which not_linux.py hides what other systems lack."""
    shutil.copy(Path(__file__).with_name("not_linux.py"), tmp_path / "sitecustomize.py")
    return partial(Program(tmp_path).run, PYTHONPATH=str(tmp_path))


@pytest.mark.conformance
def test_simulation_check_report_and_sweep_work(chaosctl):
    name = "paxos/no-fault"
    for command in (
        f"run --simulate {name}",
        "check",
        "report --html --junit junit.xml",
        f"sweep {name} --seeds 1 --workers 1",
    ):
        result = chaosctl(*command.split())
        assert (result.returncode, result.stderr) == (0, ""), command


@pytest.mark.thorough
@pytest.mark.parametrize("experiment", ["raft-election/leader-crash", str(SERVICE)], ids=["pattern", "service"])
def test_real_processes_are_refused_in_one_sentence(chaosctl, experiment):
    result = chaosctl("run", experiment)
    [sentence] = result.stderr.splitlines()
    assert sentence.startswith("Real processes need Linux")
    assert (result.returncode, result.stdout) == (ExitCode.UNKNOWN, "")
