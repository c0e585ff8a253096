"""Checks of a leader that hands tasks to workers."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story


def told(events: str = "", answered: str = "", audits: str = "", **declared) -> Story:
    """Answers as `1:n3/1.1` (task 1 was done by that run), audits as `1:n3/1.1,2:n4/1.1` one a node, between spaces."""
    story = Story(events, **declared)
    for at, answer in enumerate(answered.split()):
        task, _, run = answer.partition(":")
        result = {"task": int(task), "run": run}
        story.call("task", 100 * at + 100, 100 * at + 150, "ok" if run else "info", value=int(task), result=result)
    for audit in audits.split():
        runs = dict(part.split(":") for part in audit.strip("-").split(",") if part)
        story.call("audit", 10_000, 10_005, result=runs, final=True)
    return story


@pytest.mark.parametrize(
    ("events", "answered", "audits", "verdict"),
    [
        ("", "1:n3/1.1", "1:n3/1.1", "pass"),
        ("n1 accepted epoch=1 task=1", "1:n3/1.1", "1:n3/1.1", "pass"),
        ("", "1:n3/1.1", "-", "fail"),  # Answered, and forgotten.
        ("", "1:n3/1.1", "1:n3/1.1 -", "fail"),  # One audit has it, another not.
        ("n1 accepted epoch=1 task=1", "1", "-", "fail"),  # Accepted, never done.
        ("", "1", "-", "pass"),  # A task that no leader took on may come to nothing.
        ("n1 accepted epoch=1 task=1; @9000 !n1 killed", "1", "-", "unknown"),  # Who is down may have it.
        ("@9000 !n1 killed", "1:n3/1.1", "-", "fail"),  # An acknowledged task must survive a crash.
        ("", "1:n3/1.1", "", "unknown"),  # No audit.
    ],
)
def test_accepted_tasks_are_done(events, answered, audits, verdict):
    assert judge_check("no-task-lost", told(events, answered, audits).recording()).valid == verdict


@pytest.mark.parametrize(
    ("events", "answered", "audits", "verdict"),
    [
        (
            "n3 started epoch=1 task=1; n4 started epoch=1 task=1",
            "1:n3/1.1",
            "1:n3/1.1",
            "pass",
        ),  # Done twice, harmless.
        ('n1 finished epoch=1 task=1 run="a"; n2 finished epoch=2 task=1 run="a"', "1", "", "pass"),
        ('n1 finished epoch=1 task=1 run="a"; n2 finished epoch=2 task=1 run="b"', "1", "", "fail"),
        ("", "1:n3/1.1", "1:n4/2.1", "fail"),  # Another run than the client was told of.
        ("", "1:n3/1.1", "1:n3/1.1 1:n4/2.1", "fail"),
        ("", "1", "", "unknown"),
    ],
)
def test_one_run_counts_per_task(events, answered, audits, verdict):
    assert judge_check("one-effect-a-task", told(events, answered, audits).recording()).valid == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n3 started epoch=1 task=1; n3 obeyed epoch=2; n3 started epoch=2 task=2", "pass"),
        ("n3 obeyed epoch=2; n3 started epoch=1 task=1", "fail"),
        ("n3 obeyed epoch=2; n3/1 started epoch=1 task=1", "fail"),  # Also after a crash.
        ("n3 obeyed epoch=2; n4 started epoch=1 task=1", "pass"),  # The other has not heard of it.
        ("n3 obeyed epoch=2", "unknown"),
    ],
)
def test_workers_reject_old_epochs(events, verdict):
    assert judge_check("obedience", told(events, "1").recording()).valid == verdict


@pytest.mark.parametrize(
    ("switch", "orders", "events", "verdict"),
    [
        ("manual", [("n2", 100)], "@200 n2 promoted epoch=2", "pass"),
        ("manual", [], "@200 n2 promoted epoch=2", "fail"),
        ("manual", [("n2", 300)], "@200 n2 promoted epoch=2", "fail"),  # The order came after.
        ("manual", [("n1", 100)], "@200 n2 promoted epoch=2", "fail"),  # It was another's.
        ("manual", [("n2", 100)], "@200 n2 promoted epoch=2; @900 n2 promoted epoch=4", "fail"),  # One order, twice.
        ("automatic", [], "@200 n2 promoted epoch=2", "pass"),
    ],
)
def test_manual_promotion_needs_a_command(switch, orders, events, verdict):
    story = told(events, "1", options={"switch": switch})
    for node, at in orders:
        story.fault(at, at, name="person", kind="operator", targets=[node])
    assert judge_check("manual-means-manual", story.recording()).valid == verdict


@pytest.mark.parametrize(
    ("events", "answered", "verdict"),
    [
        ("@90 n1 serving epoch=1 done=0", "1:n3/1.1 2:n3/1.1", "pass"),  # Nobody had been told of anything.
        ("@300 n2 serving epoch=2 done=2", "1:n3/1.1 2:n3/1.1", "pass"),
        ("@300 n2 serving epoch=2 done=3", "1:n3/1.1 2:n3/1.1", "pass"),  # Done, and not answered yet.
        ("@300 n2 serving epoch=2 done=1", "1:n3/1.1 2:n3/1.1", "fail"),
        ("@300 n2 serving epoch=2 done=1", "1:n3/1.1 1:n3/1.1", "pass"),  # One task, handed in twice.
        ("@300 n2 serving epoch=2 done=1", "1:n3/1.1 2", "pass"),  # Of the other nobody was told.
        ("", "1:n3/1.1", "unknown"),
    ],
)
def test_new_leader_knows_answered_tasks(events, answered, verdict):
    assert judge_check("recovery-point", told(events, answered).recording()).valid == verdict


@pytest.mark.parametrize(
    ("events", "answered", "verdict"),
    [
        ("@140 n1 finished epoch=1 task=1 run=a; @240 n2 finished epoch=2 task=2 run=b", "1:a 2:b", "pass"),
        ("@140 n2 finished epoch=2 task=1 run=a; @240 n1 finished epoch=1 task=2 run=b", "1:a 2:b", "fail"),
        # The old leader's table came to the new one later: its answer is no better for that.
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
def test_old_leader_completes_no_later_task(events, answered, verdict):
    assert judge_check("one-leader-serves", told(events, answered).recording()).valid == verdict


def test_old_leader_may_finish_an_earlier_task():
    story = told("@140 n2 finished epoch=2 task=1 run=a; @145 n1 finished epoch=1 task=2 run=b", "1:a")
    story.call("task", 120, 155, value=2, result={"task": 2, "run": "b"})
    assert judge_check("one-leader-serves", story.recording()).valid == "pass"
