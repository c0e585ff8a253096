"""Metrics of tasks, on recordings small enough to check by hand.

A leader accepts tasks, and workers start them. An audit is a final read that maps each finished task to the name of
the execution that counts. Times are in ms.
"""

from tests.analysis.metrics.run_builder import FINAL_READ_MS, RunBuilder


def test_only_repeated_runs_of_a_task_count():
    run = RunBuilder().fault(1000, 2000)
    for at_ms, task in ((100, 1), (200, 2), (1100, 1), (1200, 1), (2500, 2)):
        run.event(at_ms, "n3", "started", epoch=1, task=task)
    repeats = {phase: run.value("duplicate-executions", phase=phase) for phase in ("all", "before", "faults", "after")}
    assert repeats == {"all": 3, "before": 0, "faults": 2, "after": 1}


def test_only_an_answered_task_that_a_final_audit_lacks_is_a_lost_write():
    run = RunBuilder(workload="tasks")
    run.event(100, "n1", "accepted", epoch=1, task=1)
    run.event(110, "n1", "accepted", epoch=1, task=2)
    run.call(90, 5, "info", f="task", value=1)
    run.call(100, 5, "info", f="task", value=2)
    run.call(200, 10, f="task", value=3)
    run.call(FINAL_READ_MS, 5, f="audit", final=True)
    run.call(FINAL_READ_MS + 100, 5, f="audit", final=True)

    third_task, first_audit, second_audit = (row for row in run.recording.operations if row.type == "ok")
    third_task.value = {"task": 3, "run": "a"}
    first_audit.value = {"1": "a", "2": "a", "3": "a"}
    second_audit.value = {"1": "a"}

    assert run.value("lost-writes") == 1


def test_recovered_tasks_are_counted_after_a_promotion():
    run = RunBuilder().event(100, "n2", "recovered", epoch=2, task=1, run="")
    assert run.value("tasks-recovered") is None
    run.event(110, "n2", "promoted", epoch=2)
    assert run.value("tasks-recovered") == 1


def test_a_run_without_tasks_has_no_such_metric():
    metrics = RunBuilder().call(0, 1).metrics()
    assert not [name for name in metrics if name.startswith("tasks")]
