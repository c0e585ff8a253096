"""A long run says what it is doing, and a short one does not."""

import math
import re

from typer.testing import CliRunner

from chaosctl.cli import progress
from chaosctl.cli.app import app


def stderr_of_run(results):
    result = CliRunner().invoke(app, ["run", "paxos/no-fault", "--simulate", "--results", str(results)])
    assert result.exit_code == 0, result.output
    return result.stderr


def test_a_long_run_reports_its_steps(tmp_path, monkeypatch):
    monkeypatch.setattr(progress, "LOG_INTERVAL_S", 0)
    stderr = stderr_of_run(tmp_path)
    for step in ("Simulating: 1 of ", "Measuring availability", "Checking agreement", "Reading the run"):
        assert step in stderr


def test_progress_never_exceeds_its_total(monkeypatch):
    monkeypatch.setattr(progress, "LOG_INTERVAL_S", 0)
    stderr = CliRunner().invoke(app, ["run", "paxos/no-fault", "--simulate", "--set", "settle=9s"]).stderr
    assert "waiting for the final state" in stderr
    assert all(float(now) <= float(total) for now, total in re.findall(r"(\S+) of (\S+) s\n", stderr))


def test_a_short_run_reports_no_steps(tmp_path, monkeypatch):
    monkeypatch.setattr(progress, "LOG_INTERVAL_S", math.inf)
    assert stderr_of_run(tmp_path) == ""
