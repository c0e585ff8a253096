"""Checks of a leader that hands tasks to workers.

n1 and n2 lead in numbered epochs, and n3 and n4 are workers. A task may be executed several times. Each execution,
or run, has a name such as "a" or "n3/1.1". An audit is a final read of the run that counts for each task.

Each event is written as `node event field=value`. `@100` sets its time in ms, `@end-10` is 10 ms before the run ends,
`n1/1` is n1 after a restart, and `!` marks an event that the runner recorded.
"""

import pytest

from chaosctl import Facts
from tests.analysis.checks.recording_builder import END_MS, RecordingBuilder

BUSY_AT_345_MS = "!runner machine_busy process=n2 delay_ns=20e6 timeout_ns=10e6 delays=[[345e6,20e6]]"


def task_run(events: str = "", answers: str = "", audits: str = "", **info_fields) -> RecordingBuilder:
    """Parse answers and final audits, each separated by spaces. Task requests start at 100 ms, 200 ms and so on.

    The answer `1:a` says that run "a" completed task 1, and `1` alone is indeterminate.
    An audit lists such pairs, as in `1:a,2:b`, or is empty: `-`.
    """
    run = RecordingBuilder(events, workload="tasks", **info_fields)
    for position, answer in enumerate(answers.split(), start=1):
        task, _, run_id = answer.partition(":")
        outcome = "ok" if run_id else "info"
        result = {"task": int(task), "run": run_id}
        run.call("task", 100 * position, 100 * position + 50, outcome, value=int(task), result=result)
    for audit in audits.split():
        runs = dict(part.split(":") for part in audit.strip("-").split(",") if part)
        run.call("audit", END_MS, END_MS + 5, result=runs, final=True)
    return run


@pytest.mark.parametrize(
    ("events", "answers", "audits", "verdict"),
    [
        ("", "1:n3/1.1", "1:n3/1.1", "pass"),
        ("n1 accepted epoch=1 task=1", "1:n3/1.1", "1:n3/1.1", "pass"),
        ("", "1:n3/1.1", "-", "fail"),  # Answered, and forgotten.
        ("", "1:n3/1.1", "1:n3/1.1 -", "fail"),  # One audit has it, another not.
        ("n1 accepted epoch=1 task=1", "1", "-", "fail"),  # Accepted, never done.
        ("", "1", "-", "pass"),  # No leader accepted the task.
        ("n1 accepted epoch=1 task=1; @end-1000 !n1 killed", "1", "-", "unknown"),  # n1 is down, and may have it.
        ("@end-1000 !n1 killed", "1:n3/1.1", "-", "fail"),  # An acknowledged task must survive a crash.
        ("", "1:n3/1.1", "", "unknown"),  # No audit.
    ],
)
def test_accepted_tasks_are_done(events, answers, audits, verdict):
    assert task_run(events, answers, audits).check("no-task-lost").result == verdict


@pytest.mark.parametrize(
    ("events", "answers", "audits", "verdict"),
    [
        # Done twice, harmless:
        ("n3 started epoch=1 task=1; n4 started epoch=1 task=1", "1:n3/1.1", "1:n3/1.1", "pass"),
        ('n1 finished epoch=1 task=1 run="a"; n2 finished epoch=2 task=1 run="a"', "1", "", "pass"),
        ('n1 finished epoch=1 task=1 run="a"; n2 finished epoch=2 task=1 run="b"', "1", "", "fail"),
        ("", "1:n3/1.1", "1:n4/2.1", "fail"),  # The audit contradicts the answer.
        ("", "1:n3/1.1", "1:n3/1.1 1:n4/2.1", "fail"),
        ("", "1", "", "unknown"),
    ],
)
def test_one_run_counts_per_task(events, answers, audits, verdict):
    assert task_run(events, answers, audits).check("idempotency").result == verdict


@pytest.mark.parametrize(("run", "is_named"), [("n3/1.2", True), ("n4/1.2", False), ("b", False)])
def test_two_results_cite_the_reassignment_and_only_workers_that_ran_the_task(run, is_named):
    events = (
        "n1 assigned epoch=1 task=1 worker=n2; n2 started epoch=1 task=1; "
        "n1 assigned epoch=1 task=1 worker=n3; n3 started epoch=1 task=1; "
        f'n1 finished epoch=1 task=1 run="{run}"; n1 finished epoch=1 task=1 run="n2/1.1"'
    )
    reassignment, first, second = (each.text for each in task_run(events, "1").check("idempotency").evidence)
    assert "from n2 to n3" in reassignment
    assert (run[:2] in first) == is_named
    assert "n2" in second
    assert "/" not in first + second


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n3 started epoch=1 task=1; n3 epoch_accepted epoch=2; n3 started epoch=2 task=2", "pass"),
        ("n3 epoch_accepted epoch=2; n3 started epoch=1 task=1", "fail"),
        ("n3 epoch_accepted epoch=2; n3/1 started epoch=1 task=1", "fail"),  # Also after a crash.
        ("n3 epoch_accepted epoch=2; n4 started epoch=1 task=1", "pass"),  # n4 does not know epoch 2.
        ("n3 epoch_accepted epoch=2", "unknown"),
    ],
)
def test_workers_reject_old_epochs(events, verdict):
    assert task_run(events, "1").check("worker-fencing").result == verdict


@pytest.mark.parametrize(
    ("switch", "commands", "events", "verdict"),
    [
        ("manual", [("n2", 100)], "@200 n2 promoted epoch=2", "pass"),
        ("manual", [], "@200 n2 promoted epoch=2", "fail"),
        ("manual", [("n2", 300)], "@200 n2 promoted epoch=2", "fail"),  # The command came later.
        ("manual", [("n1", 100)], "@200 n2 promoted epoch=2", "fail"),  # The command went to n1.
        ("manual", [("n2", 100)], "@200 n2 promoted epoch=2; @900 n2 promoted epoch=4", "fail"),  # Promoted twice.
        ("automatic", [], "@200 n2 promoted epoch=2", "pass"),
    ],
)
def test_manual_promotion_needs_a_command(switch, commands, events, verdict):
    run = task_run(events, "1", facts=Facts(is_failover_manual=switch == "manual"))
    for node, at_ms in commands:
        run.fault(at_ms, at_ms, name="person", kind="operator", keys={"command": "promote"}, targets=[node])
    assert run.check("no-automatic-failover").result == verdict


@pytest.mark.parametrize(
    ("events", "answers", "verdict"),
    [
        ("@90 n1 serving epoch=1 done=0", "1:n3/1.1 2:n3/1.1", "pass"),  # No task was acknowledged yet.
        ("@300 n2 serving epoch=2 done=2", "1:n3/1.1 2:n3/1.1", "pass"),
        ("@300 n2 serving epoch=2 done=3", "1:n3/1.1 2:n3/1.1", "pass"),  # Done, and not answered yet.
        ("@300 n2 serving epoch=2 done=1", "1:n3/1.1 2:n3/1.1", "fail"),
        ("@300 n2 serving epoch=2 done=1", "1:n3/1.1 1:n3/1.1", "pass"),  # One task, submitted twice.
        # Only the answer to task 2, at 350 ms, is in question. The machine may have delayed the event until after it.
        (f"{BUSY_AT_345_MS}; @360 n2 serving epoch=2 done=1", "1:n3/1.1 1:n3/1.1 2:n3/1.1", "unknown"),
        ("@300 n2 serving epoch=2 done=1", "1:n3/1.1 2", "pass"),  # Task 2 was not acknowledged.
        ("", "1:n3/1.1", "unknown"),
    ],
)
def test_new_leader_knows_answered_tasks(events, answers, verdict):
    assert task_run(events, answers).check("no-lost-tasks-on-failover").result == verdict


@pytest.mark.parametrize(
    ("events", "answers", "verdict"),
    [
        ("@140 n1 finished epoch=1 task=1 run=a; @240 n2 finished epoch=2 task=2 run=b", "1:a 2:b", "pass"),
        ("@140 n2 finished epoch=2 task=1 run=a; @240 n1 finished epoch=1 task=2 run=b", "1:a 2:b", "fail"),
        # The answer stays wrong if the new leader adopts the result later.
        (
            "@140 n2 finished epoch=2 task=1 run=a; @240 n1 finished epoch=1 task=2 run=b; "
            "@900 n2 finished epoch=2 task=2 run=b",
            "1:a 2:b",
            "fail",
        ),
        (
            "@140 n1 finished epoch=1 task=1 run=a; @141 n2 finished epoch=2 task=1 run=a; "
            "@240 n2 finished epoch=2 task=2 run=b",
            "1:a 2:b",
            "pass",
        ),
        # The task was done before the new leader took over. Only its event is repeated.
        ("@90 n1 finished epoch=1 task=2 run=b; @140 n2 finished epoch=2 task=1 run=a", "1:a 2:b 2:b", "pass"),
        ("@140 n2 finished epoch=2 task=1 run=a", "1:a", "pass"),
        ("", "1:a", "unknown"),
    ],
)
def test_old_leader_completes_no_later_task(events, answers, verdict):
    assert task_run(events, answers).check("fencing").result == verdict


def test_old_leader_may_finish_an_earlier_task():
    run = task_run("@140 n2 finished epoch=2 task=1 run=a; @145 n1 finished epoch=1 task=2 run=b", "1:a")
    run.call("task", 120, 155, value=2, result={"task": 2, "run": "b"})
    assert run.check("fencing").result == "pass"


@pytest.mark.parametrize(("pattern", "workload"), [("mine.py", "tasks"), ("leader-workers", "mine.py")])
def test_idempotency_judges_tasks_also_with_a_pattern_or_workload_of_the_user(pattern, workload):
    run = RecordingBuilder(pattern=pattern, workload=workload)
    for run_id in "ab":
        run.then("task", value=1, result={"task": 1, "run": run_id})
    assert run.check("idempotency").result == "fail"
