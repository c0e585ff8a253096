"""The saga in examples/ fails where it forgets a compensation, and passes where it is undone."""

import json
import sys
from pathlib import Path

import pytest

from chaosctl.recording.files.stored_run import read_run
from chaosctl.support.errors import ExitCode
from tests.applications.execution.runs import run_chaosctl
from tests.services.requests.experiments import EXAMPLES
from tests.services.servers.installed import require

pytestmark = [pytest.mark.processes, pytest.mark.conformance, pytest.mark.timeout(900)]

LOST_ANSWER = """[[trials]]
request = "POST /trips"
kind = "reset"
when = { from = "payments", to = "trips", message = "answer to POST /charge" }
"""
CRASH = """[[trials]]
request = "POST /trips"
kind = "crash"
target = "trips"
restart_after = "10ms"
when = { from = "hotels", to = "trips", message = "answer to POST /book" }
"""


def run_saga(name, trials):
    """Return the exit code, and what the check of the trials says."""
    require("postgresql")
    for source in (EXAMPLES / "saga").glob("*.*"):
        text = source.read_text().replace('"python3"', json.dumps(sys.executable))
        Path(source.name).write_text(text)
    Path("trials.toml").write_text(f'name = "trials"\napplication = "{name}.toml"\n{trials}')
    process = run_chaosctl("run", "trials.toml")
    return process.returncode, read_run(Path("results/trials/latest").resolve()).verdict.checks["changes"].why


def test_a_forgotten_compensation_fails():
    code, report = run_saga("forgets", LOST_ANSWER)
    assert code == ExitCode.REGRESSED, report
    assert "A failed request was not atomic (payments, ledger)." in report
    assert "one attempt looks aborted, but payments gained 2 rows" in report


def test_a_saga_passes_if_it_or_its_recovery_undoes_each_step():
    code, report = run_saga("compensates", LOST_ANSWER + CRASH)
    assert code == ExitCode.PASSED, report
