"""A trial of the default plan finds each bug of the examples in which a message must be late, and passes its twin."""

import json
import shutil
from pathlib import Path

import pytest

from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.recording.files.stored_run import read_run
from chaosctl.support.errors import ExitCode
from tests.applications.execution.runs import LATE_WRITE, copy_example, hold, run_chaosctl, run_trial
from tests.services.servers.installed import require

pytestmark = [pytest.mark.conformance, pytest.mark.processes]


LATE_TRY = hold("POST /orders", "orders", "wallet", "POST /try", until="compensation")
LATE_CONFIRM = hold("POST /orders", "orders", "wallet", "POST /confirm", until="timeout")
LATE_COMMIT = hold("POST /events/*", "api", "db", "COMMIT (INSERT events)", until="poll", against="another-user")
LATE_DEBIT = hold("POST /topups", "bank", "db", "UPDATE accounts", until="timer")


def test_a_confirm_that_counts_twice_is_found_and_its_fix_passes():
    copy_example("tcc")
    assert "wallet.frozen" in run_trial("double-confirm", LATE_CONFIRM, ExitCode.REGRESSED)
    run_trial("fixed", LATE_CONFIRM, ExitCode.PASSED)


def test_an_empty_rollback_is_found_and_its_fix_passes():
    copy_example("tcc")
    assert ".available" in run_trial("empty-rollback", LATE_TRY, ExitCode.REGRESSED)
    run_trial("fixed", LATE_TRY, ExitCode.PASSED)


TRY = 'call_participants("try", order, customer)'
OTHER_WAYS = {
    "only recovery cancels": ('return finish(order, "cancelling")', "return 503"),
    "a retry comes first": (TRY, f"try: {TRY}\n        except OSError: {TRY}"),
}


@pytest.mark.parametrize(("old", "new"), OTHER_WAYS.values(), ids=OTHER_WAYS)
def test_a_try_comes_after_its_cancel_however_the_services_are_written(old, new):
    copy_example("tcc")
    source = Path("tcc.py").read_text().replace("'3 seconds'", "'6 seconds'")
    assert old in source
    Path("tcc.py").write_text(source.replace(old, new))
    assert 'stays "tried"' in run_trial("hanging-try", LATE_TRY, ExitCode.REGRESSED)


def test_a_write_after_its_lock_has_expired_is_found_and_a_fencing_token_passes():
    copy_example("lock")
    assert "its lock expired: accounts.balance" in run_trial("expired-lock", LATE_WRITE, ExitCode.REGRESSED)
    run_trial("fixed", LATE_WRITE | {"when": LATE_WRITE["when"] | {"nth": 2}}, ExitCode.PASSED)


def plant_lock(kind):
    copy_example("lock")
    shutil.copy(Path(__file__).with_name("planted_locks.py"), "bank.py")
    return f"system.environment.LOCK={kind}"


@pytest.mark.parametrize("kind", ["extended", "row"])
def test_each_kind_of_lock_is_outlasted(kind):
    setting = plant_lock(kind)
    assert "its lock expired: accounts.balance" in run_trial("expired-lock", LATE_WRITE, ExitCode.REGRESSED, setting)
    run_trial("fixed", LATE_WRITE, ExitCode.PASSED, setting)


def test_a_lock_that_lasts_too_long_is_named_with_its_length():
    assert "a TTL of 600 s" in run_trial("expired-lock", LATE_WRITE, ExitCode.UNKNOWN, plant_lock("endless"))


def test_an_amount_that_is_frozen_for_a_while_is_no_lock():
    race = hold("POST /deposit", "api", "db", "UPDATE accounts", against="itself")
    run_trial("expired-lock", race, ExitCode.REGRESSED, plant_lock("frozen"))
    reference, _ = judge_trials(read_run(Path("results/expired-lock/latest").resolve()).recording, [])
    assert not reference.warm_up.request("POST /deposit").lock


def test_a_half_message_that_is_rolled_back_too_early_is_found_and_a_stored_rollback_passes():
    copy_example("half-message")
    assert "accounts" in run_trial("early-rollback", LATE_DEBIT, ExitCode.REGRESSED)
    run_trial("fixed", LATE_DEBIT, ExitCode.PASSED)


def plant_timer(kind):
    copy_example("half-message")
    start = 'if ROLE == "migrate":'
    Path("topup.py").write_text(Path("topup.py").read_text().replace(start, TIMERS[kind] + start))


TIMERS = {
    "a broker in memory that asks three times": """
halves = {}
def ask(message, left=3):
    if message in halves and (call("bank", "/check", message=message) == "commit" or left == 1):
        end(message, call("bank", "/check", message=message))
    elif message in halves:
        threading.Timer(1, ask, [message, left - 1]).start()
def keep_half(message, phone):
    halves[message] = phone
    threading.Timer(6, ask, [message]).start()
def end(message, outcome):
    if (phone := halves.pop(message, None)) and outcome == "commit":
        call("phones", "/credits", message=message, phone=phone)
def deliver_and_check_back(): pass
ROUTES |= {"/half": keep_half, "/end": end}
""",
}


@pytest.mark.parametrize("kind", TIMERS)
def test_each_kind_of_timer_is_outlasted(kind):
    plant_timer(kind)
    assert "accounts" in run_trial("early-rollback", LATE_DEBIT, ExitCode.REGRESSED)


def test_a_check_back_that_comes_too_late_is_named():
    copy_example("half-message")
    Path("topup.py").write_text(Path("topup.py").read_text().replace("'2 seconds'", "'1 hour'"))
    assert "no check-back came within" in run_trial("early-rollback", LATE_DEBIT, ExitCode.UNKNOWN)


def test_a_cursor_is_seen_to_skip_a_row_and_marked_rows_pass():
    copy_example("cursor")
    assert "notifications gained" in run_trial("skipped-row", LATE_COMMIT, ExitCode.REGRESSED)
    run_trial("fixed", LATE_COMMIT, ExitCode.PASSED)


JOBS = """name = "jobs"
expect.matters = ["totals"]
workload.scenario = ["curl", "-sfX", "POST", "{url}/jobs/{id}"]
expect.ignore = ["jobs.tries"]
[system.services]
db = { kind = "postgresql" }
migrate = { start = ["python3", "jobs.py", "migrate", "{db:5432}"], once = true }
api = { start = ["python3", "jobs.py", "api", "{db:5432}", "{port:80}"], ready = "http://{listen:80}/" }
worker = { start = ["python3", "jobs.py", "worker", "{db:5432}"] }
"""


def plant_jobs(more_toml=""):
    require("postgresql")
    shutil.copy(Path(__file__).with_name("planted_jobs.py"), "jobs.py")
    Path("jobs.toml").write_text(JOBS + more_toml)


def test_the_name_and_the_heartbeat_of_a_restarted_worker_are_neither_harm_nor_a_job():
    plant_jobs()
    process = run_chaosctl("explore", "jobs.toml", "--workers", "2", "--json")
    assert process.returncode == ExitCode.PASSED, process.stdout + process.stderr
    assert "workers" in json.loads(process.stdout)["not_compared"]["What the idle application changes too"]


NOTICES = """
notices = { start = ["python3", "jobs.py", "notices", "{db:5432}", "{port:80}"], ready = "http://{listen:80}/" }
[system.environment]
NOTICES = "{notices:80}"
"""


def test_a_race_that_outlasts_a_timeout_does_not_fail_for_the_count_of_tries():
    plant_jobs(NOTICES)
    race = hold("POST /jobs/*", "worker", "notices", "POST /jobs/*", against="itself")
    settings = "expect.ignore=[]", "expect.deadline=20s", "system.services.api.entry=true"
    assert 'ignore = ["jobs.tries"]' in run_trial("jobs", race, ExitCode.UNKNOWN, *settings)
