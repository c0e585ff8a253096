"""Trials tell a request's work from what timers, earlier faults and chaosctl itself do."""

from pathlib import Path

import pytest

from chaosctl.applications.records.events import ReferenceRunEnded, TrialEnded, WarmedUp
from chaosctl.cli.running import run_one
from chaosctl.recording.event_types.runner import ProgramsRestarted
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import read_run
from chaosctl.runner.planning import load_plan
from chaosctl.support.errors import ExitCode, RunError
from tests.applications.execution.runs import LATE_WRITE, copy_example, run_trial
from tests.services.requests.experiments import with_program
from tests.services.servers.installed import require

pytestmark = [pytest.mark.processes, pytest.mark.conformance, pytest.mark.timeout(600)]

REMINDERS = with_program(
    Path(__file__).with_name("planted_reminders.py"),
    """name = "reminders"
settle = "1s"
expect.matters = ["*"]
workload.scenario = [PROGRAM, "scenario", "{url}"]
system.environment.STORE = "{store:6379}"
[system.services]
store = { kind = "redis" }
worker = { start = [PROGRAM, "worker"], replicas = 2 }
api = { start = [PROGRAM, "api", "{port:80}"], ready = "http://{listen:80}/" }
""",
)

RESET = 'kind = "reset"'


def run(habit, trials, *overrides):
    """Return the recording of a run that passes, with each fault at a worker's result."""
    require("redis")
    where = 'request = "POST /*"\nwhen = { from = "worker", to = "store", message = "SET sent:*" }'
    Path("reminders.toml").write_text(REMINDERS + "".join(f"[[trials]]\n{where}\n{each}\n" for each in trials))
    overrides = (f'system.environment.HABIT="{habit}"', *overrides)
    plan = load_plan(Path("reminders.toml"), seed=1, overrides=overrides, simulate=False)
    finished = run_one(plan, Path("results"), simulate=False)
    assert finished.verdict.verdict == "pass", finished.verdict.why
    return finished.recording


def test_a_result_in_redis_is_work_and_a_tick_is_not():
    warm_up = events_of(run("timer", [RESET]), WarmedUp)[0].warm_up
    assert warm_up.requests[0].writes == {"due", "sent:*"}
    assert {change.table for change in warm_up.idle_changes} == {"ticks"}


MIGRATIONS = """
import os, time, psycopg
db = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
db.execute("CREATE TABLE migrations AS SELECT generate_series(1, 600) AS id")
for number in range(1, 601):
    db.execute("DELETE FROM migrations WHERE id = %s", [number])
    time.sleep(0.05)
time.sleep(600)
"""


def test_no_reference_run_is_taken_while_migrations_run_in_the_background():
    copy_example("lock")
    Path("late.py").write_text(MIGRATIONS)
    run_trial("expired-lock", LATE_WRITE, ExitCode.REGRESSED, 'system.services.late.start=["python3", "late.py"]')
    reference_runs = events_of(read_run(Path("results/expired-lock/latest").resolve()).recording, ReferenceRunEnded)
    assert {change.table for event in reference_runs for change in event.reference_run.changes} == {"accounts"}


@pytest.mark.linux
def test_a_silenced_replica_is_restarted_before_the_next_trial():
    recording = run("", ['kind = "half-open"', RESET])
    first, second = events_of(recording, TrialEnded)
    assert any(first.time <= event.time < second.time for event in events_of(recording, ProgramsRestarted))


def test_the_usual_status_of_a_request_is_no_outage():
    (ended,) = events_of(run("503", [RESET]), TrialEnded)
    assert [(answer.status, answer.is_error) for answer in ended.trial.answers] == [("503", False)]


def test_our_own_timeout_is_named():
    with pytest.raises(RunError, match=r"took longer than workload\.timeout"):
        run("slow", [RESET], 'workload.timeout="1s"')
