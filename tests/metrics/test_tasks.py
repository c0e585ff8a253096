"""Metrics of tasks, on recordings small enough to check by hand.

A leader accepts tasks, and workers start them. An audit is a final read that maps each finished task to the name of
the execution that counts.

`Written`, in `tests/metrics/written.py`, builds the recordings. Its times are in ms.
"""

from chaosctl.metrics import measure_all
from tests.metrics.written import FINAL_READ_MS, Written


def measured(run, name, phase="all"):
    rows = measure_all(run.recording).values_of(name)
    return next((row.value for row in rows if row.phase == phase), None)


def test_only_repeated_runs_of_a_task_count():
    run = Written().fault(1000, 2000)
    for at_ms, task in ((100, 1), (200, 2), (1100, 1), (1200, 1), (2500, 2)):
        run.event(at_ms, "n3", "started", epoch=1, task=task)
    assert [measured(run, "tasks-repeated", phase) for phase in ("all", "before", "faults", "after")] == [3, 0, 2, 1]


def test_a_task_missing_from_any_final_audit_is_lost():
    run = Written(workload="tasks")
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
    second_audit.value = {"1": "a", "3": "a"}

    assert measured(run, "lost-writes") == 1


def test_recovered_tasks_are_counted_after_a_promotion():
    run = Written().event(100, "n2", "recovered", epoch=2, task=1, run="")
    assert measured(run, "tasks-recovered") is None
    run.event(110, "n2", "promoted", epoch=2)
    assert measured(run, "tasks-recovered") == 1


def test_a_run_without_tasks_has_no_such_metric():
    assert not [name for name in measure_all(Written().call(0, 1).recording) if name.startswith("tasks")]
