"""A stepwise run blames the fault after which a read first showed the damage."""

import pytest

from chaosctl.analysis.findings.blame import with_blamed_fault
from chaosctl.analysis.findings.result import CheckResult, Evidence, Rank, Verdict, overdue, untested, violated
from chaosctl.analysis.verdict.checking import judge_check
from tests.analysis.checks.recording_builder import MS
from tests.analysis.metrics.run_builder import END_MS, RunBuilder

FAULTS = {"partition": 1000, "crash": 3000, "pause": 5000}


@pytest.mark.parametrize("culprit", FAULTS)
def test_the_fault_before_the_first_wrong_read_is_blamed(culprit):
    run = RunBuilder(subject_kind="service", waits_for_recovery=True, workload="key-value")
    run.call(100, 5, f="write", value=[0, 7])
    for kind, start_ms in FAULTS.items():
        run.fault(start_ms, start_ms + 500, kind, name=kind)
        run.call(start_ms + 700, 5, f="read", value=[0, 7 if start_ms < FAULTS[culprit] else None])
        run.event(start_ms + 900, "", "step_ended", "runner", fault=kind, has_recovered=True)

    assert judge_check("linearizable", run.recording).why.endswith(f"The anomaly appeared after {culprit}.")


@pytest.mark.parametrize(
    ("step_ends_ms", "read_ms", "blamed"),
    [
        ([1400, 2400], 1300, 'the action "compact" at n1'),
        ([1400, 2400], 2300, "crash"),
        ([2400], 2300, 'the action "compact" at n1, followed by crash'),
    ],
)
def test_an_action_is_blamed_for_the_damage_of_its_own_step(step_ends_ms, read_ms, blamed):
    run = RunBuilder(subject_kind="service", waits_for_recovery=True, workload="key-value")
    run.call(100, 5, f="write", value=[0, 7])
    if read_ms > step_ends_ms[0]:
        run.call(step_ends_ms[0] - 100, 5, f="read", value=[0, 7])
    run.call(read_ms, 5, f="read", value=[0, None])
    run.fault(1000, 1200, "operator", keys={"command": "compact"}, targets=["n1"]).fault(2000, 2200, "crash")
    for end_ms in step_ends_ms:
        run.event(end_ms, "", "step_ended", "runner", fault="any", has_recovered=True)

    assert judge_check("linearizable", run.recording).why.endswith(f"The anomaly appeared after {blamed}.")


def end_steps(run):
    for kind, start_ms in FAULTS.items():
        run.fault(start_ms, start_ms + 500, kind, name=kind)
        run.event(start_ms + 900, "", "step_ended", "runner", fault=kind, has_recovered=True)
    return run


def test_the_key_that_showed_the_damage_first_decides_the_blame():
    run = RunBuilder(subject_kind="service", waits_for_recovery=True, workload="key-value")
    run.call(100, 5, f="write", value=[0, 7]).call(200, 5, f="write", value=[1, 8])
    run.call(1700, 5, f="read", value=[1, None]).call(3700, 5, f="read", value=[0, None])

    assert judge_check("linearizable", end_steps(run).recording).why.endswith("The anomaly appeared after partition.")


def test_the_fault_before_the_first_repeated_delivery_is_blamed():
    run = RunBuilder(subject_kind="service", waits_for_recovery=True, workload="queue")
    run.call(100, 5, f="enqueue", value=1).call(200, 5, f="enqueue", value=2)
    for at_ms, message in [(300, 1), (400, 2), (3700, 2), (5700, 2), (5800, 1)]:
        run.call(at_ms, 5, f="dequeue", value=message)

    why = judge_check("at-most-once", end_steps(run).recording).why
    assert why == "2 was dequeued 3 times. The anomaly appeared after crash."


def test_a_counter_does_not_show_which_writes_it_lacks():
    """The crash takes the first add. The second one would explain the low sums just as well."""
    run = RunBuilder(subject_kind="service", waits_for_recovery=True, workload="g-counter")
    run.call(100, 5, f="add", value=5).call(3700, 5, f="read", value=0)
    run.call(5600, 5, f="add", value=5).call(5700, 5, f="read", value=5)
    run.call(END_MS + 60_000, 5, f="read", value=5, final=True)
    end_steps(run)

    result = judge_check("counter-bounds", run.recording)
    assert result.result == "fail"
    assert "after pause" not in result.why
    lost = [run.metric("lost-writes", phase=phase) for phase in ("all", "before", "after")]
    assert [(each.value, each.is_lower_bound) for each in lost] == [(1, True), (0, True), (0, True)]


@pytest.mark.parametrize(("enqueued_ms", "is_blamed"), [(2500, True), (100, False)])
def test_a_fault_is_blamed_for_a_lost_message_only_if_no_other_one_has_met_it(enqueued_ms, is_blamed):
    run = RunBuilder(subject_kind="service", waits_for_recovery=True, workload="queue")
    run.call(enqueued_ms, 5, f="enqueue", value=1)
    run.call(3700, 5, f="dequeue", value=None).call(5700, 5, f="dequeue", value=None)
    assert ("crash" in judge_check("total-queue", end_steps(run).recording).why) == is_blamed


def test_the_fault_before_a_refused_release_is_blamed():
    run = RunBuilder(subject_kind="service", waits_for_recovery=True, workload="lock")
    run.call(100, 5, f="acquire", value={"owner": "a"}).call(200, 5, f="release", value={"owner": "a"})
    run.call(2500, 5, f="acquire", value={"owner": "b"})
    run.call(3700, 5, "fail:precondition-failed", f="release", value={"owner": "b"})
    run.recording.operations[-1].refused = True
    assert judge_check("mutual-exclusion", end_steps(run).recording).why.endswith("The anomaly appeared after crash.")


def seen_at(*times_ms):
    return [Evidence("seen", time_ns=time_ms * MS) for time_ms in times_ms]


def blamed_name(result, run):
    cited = [number for piece in with_blamed_fault(result, run.recording).evidence for number in piece.faults]
    return next((row.name for row in run.recording.faults if row.occurrence in cited), None)


@pytest.mark.parametrize(
    ("result", "culprit"),
    [
        (violated("Wrong.", *seen_at(1200, 3000)), "crash"),
        (violated("Wrong.", *seen_at(1200, 2999), Evidence("untimed")), "partition"),
        (violated("Wrong.", *seen_at(1600, 2999)), None),  # The partition had healed.
        (violated("Wrong.", *seen_at(1200, END_MS)), None),  # A final read follows all faults.
        (violated("Wrong.", Evidence("untimed")), None),
        (violated("Wrong."), None),
        (untested("Unclear.", *seen_at(3000)), None),
        (overdue("Late.", *seen_at(3000), since_ns=0, waits_for=[]), None),
        (CheckResult(Verdict.FAIL, "Stuck.", seen_at(3000), rank=Rank.PROGRESS), None),
    ],
)
def test_only_a_violation_in_a_real_program_is_dated_by_its_last_evidence(result, culprit):
    assert blamed_name(result, end_steps(RunBuilder(subject_kind="service"))) == culprit
    assert blamed_name(result, end_steps(RunBuilder(subject_kind="pattern"))) is None


def test_damage_before_all_faults_says_so_if_there_are_any():
    early = violated("Wrong.", *seen_at(999))
    run = end_steps(RunBuilder(subject_kind="service"))
    assert with_blamed_fault(early, run.recording).why == "Wrong. The anomaly appeared before any fault."
    assert with_blamed_fault(early, RunBuilder(subject_kind="service").recording) == early
    assert with_blamed_fault(violated("Wrong.", *seen_at(END_MS)), run.recording).why == "Wrong."


@pytest.mark.parametrize(
    ("action_ms", "step_ends_ms", "is_blamed"),
    [(0, [3000], True), (0, [], False), (0, [2000], False), (1000, [500, 1500], False), (2600, [3000], False)],
)
def test_an_action_shares_the_blame_only_with_a_later_fault_of_its_step(action_ms, step_ends_ms, is_blamed):
    run = RunBuilder(subject_kind="service")
    run.fault(action_ms, action_ms + 100, "operator", keys={"command": "compact"}, targets=["n1"]).fault(2000, 2200)
    for end_ms in step_ends_ms:
        run.event(end_ms, "", "step_ended", "runner", fault="any")
    assert ("compact" in with_blamed_fault(violated("Wrong.", *seen_at(2100, 2500)), run.recording).why) == is_blamed


@pytest.mark.parametrize(
    ("vanished", "messages_ms", "culprit"),
    [("a", [1100], "pause"), ("b", [1100], "partition"), ("b", [1100, 3100], None), ("b", [], None)],
)
def test_missing_effects_are_blamed_on_the_fault_that_erased_them_or_the_only_one_they_met(
    vanished, messages_ms, culprit
):
    run = end_steps(RunBuilder(subject_kind="service", workload="application"))
    run.call(1100, 5, f="buy", value="a").call(1200, 5, f="buy", value="b")
    for at_ms in messages_ms:
        run.message(at_ms, "n1", "n2", ids=("a",))
    contract = {"effects": ["order"], "exactly_once": [], "outcomes": {"done": ["order"]}, "has_id_in_answer": False}
    final = {"contracts": {"buy": contract}, "reading": {"effects": {"order": []}}, "ending": "idle"}
    run.event(5800, "", "effects_vanished", "runner", ids=[vanished])
    run.event(END_MS, "", "effects_read", "runner", final=final | {"since_ns": 0, "until_ns": 0})

    assert blamed_name(violated("No order.", Evidence("a was acknowledged", operations=(1,))), run) == culprit
