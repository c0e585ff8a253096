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
from chaosctl.errors import BadInput
from tests.conftest import EXPERIMENTS, HANG_TIMEOUT_S
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

COMMAND = [sys.executable, "-m", "chaosctl", "sweep", str(EXPERIMENTS["paxos/lossy"]), "--workers", "2"]


def run(*arguments, **options):
    """Sweep paxos/lossy in a subprocess. `options` go to `subprocess.run`."""
    return subprocess.run(
        [*COMMAND, *arguments], capture_output=True, text=True, timeout=HANG_TIMEOUT_S, check=False, **options
    )


def test_interrupted_sweep_reports_cleans_up_and_resumes(tmp_path):
    process = subprocess.Popen(
        [*COMMAND, "--seeds", "5000", "--json"],
        cwd=tmp_path,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    log = tmp_path / "results" / "paxos-lossy" / "sweep" / "seeds.jsonl"
    wait_until(lambda: log.exists() and log.read_bytes().count(b"\n") >= 5)
    os.killpg(process.pid, signal.SIGINT)
    out, err = process.communicate(timeout=HANG_TIMEOUT_S)
    first = json.loads(out)
    assert (process.returncode, err) == (130, "")
    assert first["is_interrupted"]
    assert first["seeds"] >= 4
    wait_until(lambda: not processes_in(process.pid))  # The fork server exits a moment later.
    resumed = json.loads(run("--seeds", str(first["seeds"] + 3), "--json", cwd=tmp_path).stdout)
    assert resumed["earlier"] + 3 >= resumed["seeds"] - 3
    assert resumed["earlier"] > 0
    assert not resumed["is_interrupted"]


def test_output_starts_with_the_verdict(tmp_path):
    result = run("--seeds", "3", cwd=tmp_path)
    lines = result.stdout.splitlines()
    assert result.returncode == 0
    assert "PASS  paxos-lossy" in lines[0]
    assert lines[1].strip() == "0 of 3 seeds failed. The failure rate is below 63 % (95 % confidence)."
    assert result.stderr == ""


def test_progress_needs_a_terminal(tmp_path):
    controller, terminal = pty.openpty()
    subprocess.run(
        [*COMMAND, "--seeds", "12"],
        cwd=tmp_path,
        stderr=terminal,
        capture_output=False,
        timeout=HANG_TIMEOUT_S,
        check=True,
    )
    os.close(terminal)
    assert b"seeds/s" in os.read(controller, 10_000)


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


def test_determinism_check_reports_its_seed_count(tmp_path):
    result = run("--seeds", "2", "--check-determinism", "--json", cwd=tmp_path)
    assert result.returncode == 0
    assert json.loads(result.stdout) == {"schema": 1, "experiment": "paxos-lossy", "seeds": 2, "differ": []}


def processes_in(group):
    return subprocess.run(["ps", "-o", "pid=", "-g", str(group)], capture_output=True, check=False).stdout.split()
