"""A real lock that a fault leaves without an expiry fails, and its twin with an expiry passes."""

from pathlib import Path

import pytest

from chaosctl.support.errors import ExitCode
from tests.applications.execution.runs import run_trial
from tests.services.requests.experiments import with_program
from tests.services.servers.installed import require

pytestmark = [pytest.mark.conformance, pytest.mark.processes]

APPLICATION = """
recovery_timeout = "4s"
workload.scenario = ["sh", "-c", "curl -fsS -X POST $BASE_URL/exports"]
system.environment = { BUG = "", LOCKS_URL = "redis://{locks:6379}" }
[system.services]
locks = { kind = "redis" }
api = { start = [PROGRAM, "{port:80}"], ready = "http://{listen:80}/" }
"""

LOST_RESPONSE = {
    "request": "POST /exports",
    "kind": "reset",
    "when": {"from": "locks", "to": "api", "message": "answer to SET lock:export"},
}


def test_a_lock_that_gets_its_expiry_too_late_is_found_and_its_twin_passes():
    require("redis")
    Path("export.toml").write_text(with_program(Path(__file__).with_name("planted_export.py"), APPLICATION))
    found = run_trial("export", LOST_RESPONSE, ExitCode.REGRESSED, 'system.environment.BUG="yes"')
    assert "lock:export stays without an expiry" in found
    run_trial("export", LOST_RESPONSE, ExitCode.PASSED)
