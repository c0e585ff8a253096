"""Two-phase commit on real database servers gives the expected verdicts, and leaves no server running.

The `on_processes` fixture (tests/conftest.py) runs a named experiment on real processes. `need` (conftest.py)
skips a test whose server is not installed.
"""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from chaosctl.errors import ExitCode, Missing
from tests.backends.conftest import need
from tests.conftest import EXPERIMENTS
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.thorough]


@pytest.mark.parametrize("name", ["postgresql-deadlock", "mixed-server-crash"])
def test_two_phase_commit_on_real_databases_ends_as_on_the_embedded_one(name, on_processes):
    need("postgresql", "mariadb")
    run = on_processes(f"two-phase-commit/{name}")
    assert run.as_expected, run.why


@pytest.mark.parametrize(
    "name", [pytest.param("postgresql-fifty-one", marks=pytest.mark.conformance), "postgresql-disconnect"]
)
def test_database_errors_abort_with_participant_error(name, on_processes):
    need("postgresql")
    run = on_processes(f"two-phase-commit/{name}")
    assert run.as_expected, run.why
    rows = [row for row in run.finished.metrics["abort-rate"].values if row.phase == "all" and row.extra]
    causes = {row.type: row.value for row in rows}
    assert causes["participant-error"] > 0
    assert sum(causes.values()) == pytest.approx(run.metric("abort-rate"))


@pytest.mark.usefixtures("nothing_installed")
def test_a_missing_server_names_its_package(on_processes):
    with pytest.raises(
        Missing, match=r"unknown, not run: postgresql is not installed\. Run: apt-get install postgresql"
    ) as missing:
        on_processes("two-phase-commit/postgresql-manager-crash")
    assert missing.value.exit_code == ExitCode.UNKNOWN


def test_a_full_disk_fault_needs_root(on_processes, monkeypatch):
    need("postgresql")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(Missing, match="unknown, not run: only root on Linux can fill a server's disk"):
        on_processes("two-phase-commit/postgresql-disk-full")


def test_no_server_outlives_a_chaosctl_that_is_killed(tmp_path):
    need("postgresql")
    experiment = EXPERIMENTS["two-phase-commit/postgresql-manager-crash"]
    words = [sys.executable, "-m", "chaosctl", "run", str(experiment), "--results", str(tmp_path)]
    run = subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_until(lambda: len(postmasters_in(tmp_path)) == 2 and list(tmp_path.glob("*/*/nodes/*/data/*")))
    run.send_signal(signal.SIGKILL)
    run.wait()
    wait_until(lambda: not postmasters_in(tmp_path))


def postmasters_in(folder):
    """Return the main PostgreSQL processes whose data is in `folder`. Their children exit with them."""
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            words = path.read_bytes().split(b"\0")
        except OSError:
            continue
        if any(os.fsencode(folder) in word for word in words) and b"-D" in words:
            found.append(path)
    return found
