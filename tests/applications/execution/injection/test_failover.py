"""A trial of the default plan finds each bug of examples/leader, and passes its twin."""

import re
from pathlib import Path

import pytest

from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.oracle.wording.failovers import failover_remarks
from chaosctl.recording.files.stored_run import read_run
from chaosctl.support.errors import ExitCode
from tests.applications.execution.runs import copy_example, run_trial

pytestmark = [pytest.mark.conformance, pytest.mark.processes, pytest.mark.timeout(600)]

TWO_INVOICES = "invoices gained 2"


@pytest.fixture(autouse=True)
def _example():
    copy_example("leader")


def failover(by, label="SELECT fence", **keys):
    when = {"from": "scheduler", "to": "db", "message": label}
    return {"request": "subscribe", "kind": "failover", "target": "scheduler", "by": by, "when": when, **keys}


def test_a_stale_leader_is_found_and_a_fencing_token_passes():
    assert TWO_INVOICES in run_trial("stale-leader", failover("pause", "INSERT invoices"), ExitCode.REGRESSED)
    run_trial("fixed", failover("pause"), ExitCode.PASSED)


def rewrite(old, new):
    source = Path("billing.py").read_text()
    assert old in source
    Path("billing.py").write_text(source.replace(old, new))


OVERTAKEN = failover("pause", "BEGIN", against="another-user")


def test_a_stale_leader_that_only_overwrites_newer_data_is_found():
    rewrite("invoices (key text, token int)", "totals (id int PRIMARY KEY, sum int); INSERT INTO totals VALUES (1, 0)")
    rewrite(
        "with db.transaction",
        'count = db.execute("SELECT count(*) FROM subscriptions").fetchone()\n    with db.transaction',
    )
    rewrite('INSERT INTO invoices VALUES (%s, %s)", [key, token]', 'UPDATE totals SET sum = %s", count')
    assert "totals.sum rose by 1" in run_trial(
        "stale-leader", OVERTAKEN, ExitCode.REGRESSED, 'expect.matters=["totals"]'
    )
    run_trial("fixed", OVERTAKEN, ExitCode.PASSED)


def test_a_standby_that_takes_an_error_for_a_free_lease_is_found_and_its_fix_passes():
    assert TWO_INVOICES in run_trial("fails-open", failover("isolation", standby=True), ExitCode.REGRESSED)
    run_trial("fixed", failover("isolation", standby=True), ExitCode.PASSED)


def test_the_token_of_a_new_leader_is_no_finding():
    run_trial("fixed", failover("crash"), ExitCode.PASSED)


def test_a_lease_that_is_not_outlasted_is_named_with_its_length():
    run_trial("fixed", failover("pause"), ExitCode.PASSED, 'system.environment.LEASE_MS="600000"')
    reference, _ = judge_trials(read_run(Path("results/fixed/latest").resolve()).recording, [])
    (remark,) = failover_remarks(reference.trials, reference.warm_up)
    assert re.search(r"leader had (59\d|600) s left", remark)
