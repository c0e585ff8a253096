"""With macOS emulated, faults still reach daemons, and what needs Linux says so before it starts."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from chaosctl.support.errors import ExitCode
from tests.conftest import HANG_TIMEOUT_S, HERE
from tests.runner.whole_program import Program

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

ON_MACOS = {"PYTHONPATH": str(HERE / "environments" / "macos")} if sys.platform == "linux" else {}
SERVICE = str(HERE.parent / "examples" / "kvd" / "kvd.toml")
HALF_OPEN = '{kind = "half-open", at = "0.1s", duration = "0.1s"}'

FIND_ORPHAN = """
import os, subprocess, sys
from chaosctl.support.process_tree import adopt_orphans, descendants, parent_of
adopt_orphans()
daemon = "import os, time; pid = os.fork(); print(pid) if pid else (os.close(1), time.sleep(1000))"
pid = int(subprocess.check_output([sys.executable, "-c", daemon], {options}))
print(descendants(os.getpid()) == [pid] if parent_of(pid) == 1 else "adopted")
os.kill(pid, 9)
"""


@pytest.mark.parametrize("options", ["start_new_session=True", "env={}"])
def test_an_orphan_is_found_if_it_keeps_its_group_or_its_variables(options):
    command = [sys.executable, "-c", FIND_ORPHAN.format(options=options)]
    output = subprocess.check_output(command, env=os.environ | ON_MACOS, start_new_session=True, timeout=HANG_TIMEOUT_S)
    if output == b"adopted\n":
        pytest.skip("unlike macOS, this machine does not give orphans to process 1")
    assert output == b"True\n"


@pytest.mark.conformance
@pytest.mark.parametrize(
    "fault",
    [
        HALF_OPEN,
        '{kind = "loss", at = "1s", probability = 0.1}',
        '{kind = "crash", at = "1s", target = "all", disk = "lose-unsynced"}',
    ],
    ids=["half-open", "packets", "power-cut"],
)
def test_a_fault_that_needs_linux_is_refused_before_a_node_starts(tmp_path, fault):
    result = Program(tmp_path).run("run", SERVICE, "--set", f"faults=[{fault}]", "--set", "duration=2s", **ON_MACOS)
    assert result.returncode == ExitCode.UNKNOWN, result.stderr
    assert "Linux" in result.stderr
    assert not list(Path().rglob("stderr.log"))


@pytest.mark.conformance
def test_a_stepwise_run_names_the_fault_that_it_left_out(tmp_path):
    faults = f'faults=[{HALF_OPEN}, {{kind = "reset", at = "0.3s", duration = "0.1s"}}]'
    settings = [faults, "wait_for_recovery=true", "duration=1s", "workload.rate=10"]
    Program(tmp_path).run("run", SERVICE, *(f"--set={each}" for each in settings), **ON_MACOS)
    assert "half-open: only Linux" in Program(tmp_path).run("report").stdout
