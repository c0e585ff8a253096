"""A trial of the default plan finds each bug of examples/leader, and passes its twin."""

import pytest

from chaosctl.support.errors import ExitCode
from tests.applications.execution.runs import copy_example, run_trial

pytestmark = [pytest.mark.conformance, pytest.mark.processes, pytest.mark.timeout(600)]

TWO_INVOICES = "invoices gained 2"


@pytest.fixture(autouse=True)
def _example():
    copy_example("leader")


def failover(by, label="SELECT fence"):
    when = {"from": "scheduler", "to": "db", "message": label}
    return {"request": "subscribe", "kind": "failover", "target": "scheduler", "by": by, "when": when}


def test_a_stale_leader_is_found_and_a_fencing_token_passes():
    assert TWO_INVOICES in run_trial("stale-leader", failover("pause", "INSERT invoices"), ExitCode.REGRESSED)
    run_trial("fixed", failover("pause"), ExitCode.PASSED)


def test_a_standby_that_takes_an_error_for_a_free_lease_is_found_and_its_fix_passes():
    assert TWO_INVOICES in run_trial("fails-open", failover("isolation"), ExitCode.REGRESSED)
    run_trial("fixed", failover("isolation"), ExitCode.PASSED)


def test_a_lease_that_is_not_outlasted_proves_nothing():
    run_trial("fixed", failover("pause"), ExitCode.UNKNOWN, 'system.environment.LEASE_MS="600000"')
