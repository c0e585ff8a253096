"""`chaosctl sweep`: interrupting and resuming, output, and invalid options.

In the JSON result, `seeds` counts all finished seeds, and `earlier` those taken over from an earlier sweep.
"""

import json
import os
import pty
import signal
import subprocess
import sys

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.support.errors import BadInput, ExitCode
from tests.conftest import EXPERIMENTS, HANG_TIMEOUT_S
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

SWEEP_COMMAND = [sys.executable, "-m", "chaosctl", "sweep", str(EXPERIMENTS["paxos/lossy"]), "--workers", "2"]


def run_sweep(*arguments, **options):
    """Sweep paxos/lossy in a subprocess. `options` go to `subprocess.run`."""
    return subprocess.run(
        [*SWEEP_COMMAND, *arguments], capture_output=True, text=True, timeout=HANG_TIMEOUT_S, check=False, **options
    )


@pytest.mark.conformance
def test_interrupted_sweep_reports_cleans_up_and_resumes(tmp_path):
    process = subprocess.Popen(
        [*SWEEP_COMMAND, "--seeds", "60", "--json"],
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    folder = tmp_path / "results" / "paxos-lossy" / "sweep"
    min_finished_seeds = 4
    wait_until(lambda: any(log.read_bytes().count(b"\n") > min_finished_seeds for log in folder.glob("*.jsonl")))

    os.killpg(process.pid, signal.SIGINT)
    stdout, stderr = process.communicate(timeout=HANG_TIMEOUT_S)

    interrupted = json.loads(stdout)
    assert (process.returncode, stderr) == (ExitCode.INTERRUPTED, "")
    assert interrupted["is_interrupted"]
    assert interrupted["seeds"] >= min_finished_seeds
    wait_until(lambda: not list_processes_in(process.pid))

    resumed = json.loads(run_sweep("--seeds", "60", "--json", cwd=tmp_path).stdout)

    assert resumed["seeds"] == 60
    assert resumed["earlier"] >= min_finished_seeds
    assert not resumed["is_interrupted"]


@pytest.mark.conformance
def test_output_starts_with_the_verdict(tmp_path):
    result = run_sweep("--seeds", "3", cwd=tmp_path)
    lines = result.stdout.splitlines()
    assert result.returncode == 0
    assert "PASS  paxos-lossy" in lines[0]
    assert result.stderr == ""


@pytest.mark.conformance
def test_progress_appears_on_a_terminal(tmp_path):
    controller, terminal = pty.openpty()
    subprocess.run(
        [*SWEEP_COMMAND, "--seeds", "12"],
        cwd=tmp_path,
        stderr=terminal,
        capture_output=False,
        timeout=HANG_TIMEOUT_S,
        check=True,
    )
    os.close(terminal)
    assert b"runs/s" in os.read(controller, 10_000)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--time", "soon"], "--time: must be a duration"),
        (["--set", "duration=x"], "duration"),
    ],
)
def test_invalid_option_is_rejected(arguments, message):
    result = CliRunner().invoke(app, ["sweep", str(EXPERIMENTS["paxos/lossy"]), *arguments])
    assert isinstance(result.exception, BadInput)
    assert message in str(result.exception)


def list_processes_in(group):
    return subprocess.run(["ps", "-o", "pid=", "-g", str(group)], capture_output=True, check=False).stdout.split()
