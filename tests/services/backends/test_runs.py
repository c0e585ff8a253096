"""Two-phase commit on real database servers names their errors, and leaves no server running.

tests/patterns/test_conformance.py compares the verdicts of all these experiments.
"""

import os
import signal
import subprocess
import sys

import psutil
import pytest

from chaosctl.support.errors import ExitCode, MissingRequirement
from tests.conftest import EXPERIMENTS, skip_at_end
from tests.services.backends.conftest import need
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

ORDINARY_UID = 1000


@pytest.mark.conformance
@pytest.mark.parametrize("name", ["postgresql-fifty-one", "postgresql-disconnect"])
def test_database_errors_abort_with_participant_error(name, on_processes):
    need("postgresql")
    run = on_processes(f"two-phase-commit/{name}")
    verdict = run.finished.verdict
    assert run.as_expected or (verdict.why_cites_disturbance and skip_at_end(verdict.disturbance)), run.why

    rows_by_cause = [row for row in run.finished.metrics["abort-rate"].values if row.phase == "all" and row.extra]
    rate_by_cause = {row.type: row.value for row in rows_by_cause}
    # A busy machine may not get enough transactions prepared at once.
    assert rate_by_cause.get("participant-error", 0) > 0 or skip_at_end(verdict.disturbance)
    assert sum(rate_by_cause.values()) == pytest.approx(run.metric("abort-rate") or 0)


@pytest.mark.usefixtures("nothing_installed")
def test_a_missing_server_names_its_package(on_processes):
    with pytest.raises(
        MissingRequirement,
        match=r"unknown, not run: postgresql is not installed\. Run: (apt-get|brew) install postgresql",
    ) as missing:
        on_processes("two-phase-commit/postgresql-coordinator-crash")
    assert missing.value.exit_code == ExitCode.UNKNOWN


def test_a_full_disk_fault_needs_root(on_processes, monkeypatch):
    need("postgresql")
    monkeypatch.setattr(os, "geteuid", lambda: ORDINARY_UID)
    with pytest.raises(MissingRequirement, match="unknown, not run: only root on Linux can fill a server's disk"):
        on_processes("two-phase-commit/postgresql-disk-full")


@pytest.mark.conformance
def test_no_server_outlives_a_chaosctl_that_is_killed(tmp_path):
    need("postgresql")
    experiment = EXPERIMENTS["two-phase-commit/postgresql-coordinator-crash"]
    command = [sys.executable, "-m", "chaosctl", "run", str(experiment), "--results", str(tmp_path)]
    server_count = 2  # One for each resource manager.
    runner = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_until(
        lambda: len(find_postgres_servers(tmp_path)) == server_count and any(tmp_path.glob("*/*/nodes/*/data/*"))
    )

    runner.send_signal(signal.SIGKILL)
    runner.wait()

    wait_until(lambda: not find_postgres_servers(tmp_path))


def find_postgres_servers(folder):
    """Return the main PostgreSQL processes whose data is in `folder`. Their children exit with them."""
    commands = (process.info["cmdline"] or [] for process in psutil.process_iter(["cmdline"]))
    return [command for command in commands if "-D" in command and str(folder) in " ".join(command)]
