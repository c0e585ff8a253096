"""`chaosctl sweep`: interrupting and resuming, output, and invalid options."""

import json
import os
import pty
import signal
import subprocess
import sys
import time

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.errors import BadInput
from tests.conftest import EXPERIMENTS, HANGS

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

COMMAND = [sys.executable, "-m", "chaosctl", "sweep", str(EXPERIMENTS["paxos/lossy"]), "--workers", "2"]


def run(*arguments, **options):
    return subprocess.run([*COMMAND, *arguments], capture_output=True, text=True, timeout=HANGS, check=False, **options)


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
    await_lines(log, 5)
    os.killpg(process.pid, signal.SIGINT)
    out, err = process.communicate(timeout=HANGS)
    first = json.loads(out)
    assert (process.returncode, err) == (130, "")
    assert first["is_interrupted"]
    assert first["seeds"] >= 4
    assert is_left_alone(process.pid)
    again = json.loads(run("--seeds", str(first["seeds"] + 3), "--json", cwd=tmp_path).stdout)
    assert again["earlier"] + 3 >= again["seeds"] - 3
    assert again["earlier"] > 0
    assert not again["is_interrupted"]


def test_output_starts_with_the_verdict(tmp_path):
    result = run("--seeds", "3", cwd=tmp_path)
    lines = result.stdout.splitlines()
    assert result.returncode == 0
    assert "PASS  paxos-lossy" in lines[0]
    assert lines[1].strip() == "0 of 3 seeds failed. The failure rate is below 63 % (95 % confidence)."
    assert result.stderr == ""


def test_progress_needs_a_terminal(tmp_path):
    ours, theirs = pty.openpty()
    subprocess.run(
        [*COMMAND, "--seeds", "12"], cwd=tmp_path, stderr=theirs, capture_output=False, timeout=HANGS, check=True
    )
    os.close(theirs)
    assert b"seeds/s" in os.read(ours, 10_000)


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


def await_lines(path, count):
    end = time.monotonic() + HANGS
    while not path.exists() or path.read_bytes().count(b"\n") < count:
        assert time.monotonic() < end, "the sweep gives no results"
        time.sleep(0.05)


def is_left_alone(group):
    """Return whether a process group ends soon. The fork server needs a moment to notice our exit."""
    end = time.monotonic() + HANGS
    while time.monotonic() < end:
        if not subprocess.run(["ps", "-o", "pid=", "-g", str(group)], capture_output=True, check=False).stdout:
            return True
        time.sleep(0.05)
    return False
