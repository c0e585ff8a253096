"""A stepwise run blames the fault after which a read first showed the damage."""

import pytest

from chaosctl.analysis.verdict.checking import judge_check
from tests.analysis.metrics.run_builder import END_MS, RunBuilder

FAULTS = {"partition": 1000, "crash": 3000, "pause": 5000}


@pytest.mark.parametrize("culprit", FAULTS)
def test_the_fault_before_the_first_wrong_read_is_blamed(culprit):
    run = RunBuilder(subject_kind="service", is_stepwise=True, workload="key-value")
    run.call(100, 5, f="write", value=[0, 7])
    for kind, start_ms in FAULTS.items():
        run.fault(start_ms, start_ms + 500, kind, name=kind)
        run.call(start_ms + 700, 5, f="read", value=[0, 7 if start_ms < FAULTS[culprit] else None])
        run.event(start_ms + 900, "", "step_ended", "runner", fault=kind, has_recovered=True)

    assert judge_check("linearizable", run.recording).why.endswith(f"The damage appeared after {culprit}.")


@pytest.mark.parametrize(
    ("step_ends_ms", "read_ms", "blamed"),
    [
        ([1400, 2400], 1300, 'the action "compact" at n1'),
        ([1400, 2400], 2300, "crash"),
        ([2400], 2300, 'the action "compact" at n1, followed by crash'),
    ],
)
def test_an_action_is_blamed_for_the_damage_of_its_own_step(step_ends_ms, read_ms, blamed):
    run = RunBuilder(subject_kind="service", is_stepwise=True, workload="key-value")
    run.call(100, 5, f="write", value=[0, 7]).call(read_ms, 5, f="read", value=[0, None])
    run.fault(1000, 1200, "operator", keys={"command": "compact"}, targets=["n1"]).fault(2000, 2200, "crash")
    for end_ms in step_ends_ms:
        run.event(end_ms, "", "step_ended", "runner", fault="any", has_recovered=True)

    assert judge_check("linearizable", run.recording).why.endswith(f"The damage appeared after {blamed}.")


def end_steps(run):
    for kind, start_ms in FAULTS.items():
        run.fault(start_ms, start_ms + 500, kind, name=kind)
        run.event(start_ms + 900, "", "step_ended", "runner", fault=kind, has_recovered=True)
    return run


def test_the_key_that_showed_the_damage_first_decides_the_blame():
    run = RunBuilder(subject_kind="service", is_stepwise=True, workload="key-value")
    run.call(100, 5, f="write", value=[0, 7]).call(200, 5, f="write", value=[1, 8])
    run.call(1700, 5, f="read", value=[1, None]).call(3700, 5, f="read", value=[0, None])

    assert judge_check("linearizable", end_steps(run).recording).why.endswith("The damage appeared after partition.")


def test_the_fault_before_the_first_repeated_delivery_is_blamed():
    run = RunBuilder(subject_kind="service", is_stepwise=True, workload="queue")
    run.call(100, 5, f="enqueue", value=1).call(200, 5, f="enqueue", value=2)
    for at_ms, message in [(300, 1), (400, 2), (3700, 2), (5700, 2), (5800, 1)]:
        run.call(at_ms, 5, f="dequeue", value=message)

    why = judge_check("single-delivery", end_steps(run).recording).why
    assert why == "2 came out of the queue 3 times. The damage appeared after crash."


def test_a_counter_does_not_show_which_writes_it_lacks():
    """The crash takes the first add. The second one would explain the low sums just as well."""
    run = RunBuilder(subject_kind="service", is_stepwise=True, workload="g-counter")
    run.call(100, 5, f="add", value=5).call(3700, 5, f="read", value=0)
    run.call(5600, 5, f="add", value=5).call(5700, 5, f="read", value=5)
    run.call(END_MS + 60_000, 5, f="read", value=5, final=True)
    end_steps(run)

    result = judge_check("counter-sums", run.recording)
    assert result.result == "fail"
    assert "after pause" not in result.why
    lost = [run.metric("lost-writes", phase=phase) for phase in ("all", "before", "after")]
    assert [(each.value, each.is_lower_bound) for each in lost] == [(1, True), (0, True), (0, True)]


def test_the_fault_before_the_first_empty_dequeue_is_blamed():
    run = RunBuilder(subject_kind="service", is_stepwise=True, workload="queue").call(100, 5, f="enqueue", value=1)
    run.call(3700, 5, f="dequeue", value=None).call(5700, 5, f="dequeue", value=None)
    assert judge_check("total-queue", end_steps(run).recording).why.endswith("The damage appeared after crash.")


def test_the_fault_before_a_refused_release_is_blamed():
    run = RunBuilder(subject_kind="service", is_stepwise=True, workload="lock")
    run.call(100, 5, f="acquire", value={"owner": "a"}).call(200, 5, f="release", value={"owner": "a"})
    run.call(2500, 5, f="acquire", value={"owner": "b"})
    run.call(3700, 5, "fail:precondition-failed", f="release", value={"owner": "b"})
    run.recording.operations[-1].refused = True
    assert judge_check("mutual-exclusion", end_steps(run).recording).why.endswith("The damage appeared after crash.")
