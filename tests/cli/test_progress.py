"""A long run says what it is doing, and a short one does not."""

import json
import math
import os
import re
import subprocess
import sys
from contextlib import suppress

import pytest
from typer.testing import CliRunner

from chaosctl.cli import progress, watching
from chaosctl.cli.app import app
from tests.services.deployment.followers import write_followers


def stderr_of_run(results):
    result = CliRunner().invoke(app, ["run", "paxos/no-fault", "--simulate", "--results", str(results)])
    assert result.exit_code == 0, result.output
    return result.stderr


@pytest.mark.thorough
def test_a_long_run_reports_its_steps(tmp_path, monkeypatch):
    monkeypatch.setattr(progress, "LOG_INTERVAL_S", 0)
    stderr = stderr_of_run(tmp_path)
    for step in ("Simulating: load and faults, 0 of ", "Measuring availability", "Checking agreement", "Reading the"):
        assert step in stderr


@pytest.mark.thorough
def test_progress_never_exceeds_its_total(monkeypatch):
    monkeypatch.setattr(progress, "LOG_INTERVAL_S", 0)
    stderr = CliRunner().invoke(app, ["run", "paxos/no-fault", "--simulate", "--set", "settle=9s"]).stderr
    assert "final reads: waiting for the system to settle, 8 of at most 9 s" in stderr
    assert all(float(now) <= float(total) for now, total in re.findall(r"(\S+) of (?:at most )?(\S+) s\n", stderr))


@pytest.mark.thorough
def test_a_short_run_reports_no_steps(tmp_path, monkeypatch):
    monkeypatch.setattr(progress, "LOG_INTERVAL_S", math.inf)
    assert stderr_of_run(tmp_path) == ""


@pytest.mark.conformance
@pytest.mark.processes
def test_a_log_gets_each_step_and_each_long_wait_unless_it_is_quiet(tmp_path, monkeypatch):
    monkeypatch.setattr(watching, "LONG_WAIT_S", 0.1)
    result = CliRunner().invoke(app, ["run", str(write_followers(tmp_path, "forgets")), "--json", "--all"])
    assert result.stderr.splitlines().count("named: step 1 of 1, crash") == 1
    assert "named: step 1 of 1, crash: waiting for n3 to report the leader, " in result.stderr
    assert json.loads(result.stdout)
    assert "named:" not in CliRunner().invoke(app, ["run", str(write_followers(tmp_path, "always")), "--quiet"]).stderr


@pytest.mark.processes
@pytest.mark.conformance
def test_a_terminal_shows_what_the_run_waits_for_and_no_stray_control_codes(tmp_path):
    ours, theirs = os.openpty()
    command = [sys.executable, "-m", "chaosctl", "run", write_followers(tmp_path, "forgets")]
    command += ["--set", "wait_for_recovery=false", "--set", "grace=2s"]
    shown = b""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=theirs, env=os.environ | {"TERM": "xterm"}):
        os.close(theirs)
        with open(ours, "rb", buffering=0) as terminal, suppress(OSError):  # Linux reports the end as an error.
            while chunk := terminal.read(4096):
                shown += chunk
    assert re.search(rb"waiting for +leader-agreement to pass, \d of at most 3 s", shown)
    assert not re.search(rb"(?<!\x1b)\[K", shown)
