"""The screen of a service says whether a fault was needed, and tells the requests that conflict."""

import re

import msgspec
import pytest

from chaosctl.analysis.findings.onset import onset_of
from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.verdict.decide import judge
from chaosctl.experiment.model import ExpectTable
from chaosctl.recording.files.verdict_document import ControlRun, Verdict
from chaosctl.reports.details.anomalies import failed_checks
from chaosctl.reports.screen.answer import answer_of
from chaosctl.reports.screen.gate import gate_of
from chaosctl.reports.screen.steps import steps_of
from chaosctl.reports.screen.why import why_notes
from tests.analysis.checks.record_histories import records_run
from tests.analysis.metrics.run_builder import MS, RunBuilder

FAULTS_MS = {"first": 1000, "second": 3000, "third": 5000}
NO_FAULT = "No fault was needed"

VIOLATIONS = {
    "linearizable": ("key-value", lambda number: [("write", [number, 7]), ("read", [number, 8 + number])]),
    "at-most-once": ("queue", lambda number: [("enqueue", number), ("dequeue", number), ("dequeue", number)]),
    "unique-ids": ("unique-ids", lambda number: [("generate", number), ("generate", number)]),
    "counter-bounds": ("g-counter", lambda number: [("add", 1), ("read", 100 * 10**number)]),
    "set-full": ("g-set", lambda number: [("add", number), ("read", [*range(number + 1), 100 + number])]),
}
"""For each check, a workload and the operations of a violation. Each number gives another one."""


@pytest.fixture
def judged(store):
    def judge_and_store(builder, *checks):
        builder.recording.operations.sort(key=lambda row: row.time)
        verdict = judge(builder.recording, ExpectTable(), checks, measure_all(builder.recording))
        run = store(builder, msgspec.to_builtins(verdict))
        assert failed_checks(run), verdict.why
        return run

    return judge_and_store


def stepwise(workload, *, is_plan=False):
    """Return a run with three steps. Each fault lasts 500 ms, and its step ends 400 ms later."""
    info = {"subject_kind": "service", "waits_for_recovery": True, "leader_event": None, "pattern": ""}
    builder = RunBuilder(1, workload=workload, recovery_timeout_ns=1000 * MS, **info)
    for name, start_ms in FAULTS_MS.items():
        builder.fault(start_ms, start_ms + 500, "pause", name=name, targets=["n1"])
        builder.event(start_ms + 900, "", "step_ended", "runner", fault=name, has_recovered=True)
        if is_plan:
            builder.event(start_ms + 950, "", "step_judged", "runner", step=name)
    return builder


def violated_at(check, *times_ms, is_plan=False):
    workload, operations_of = VIOLATIONS[check]
    builder = stepwise(workload, is_plan=is_plan)
    for number, at_ms in enumerate(times_ms):
        for position, (f, value) in enumerate(operations_of(number)):
            builder.call(at_ms + 10 * position, 5, f=f, value=value)
    return builder


def named_faults(text):
    return [name for name in FAULTS_MS if f"fault {name}" in text or f"step {name}" in text]


def story_of(run):
    return " | ".join(step.text for step in steps_of(run))


@pytest.mark.rows(quick=3)
@pytest.mark.parametrize("check", VIOLATIONS)
@pytest.mark.parametrize(("first_ms", "fault"), [(500, None), (1600, "first"), (3100, "second")])
def test_the_first_of_several_violations_says_whether_a_fault_was_needed(judged, check, first_ms, fault):
    run = judged(violated_at(check, first_ms, 5600), check)
    answer = answer_of(run)
    assert (NO_FAULT in answer) == (fault is None)
    assert named_faults(answer) == ([fault] if fault else [])
    assert ("paused" in story_of(run)) == bool(fault)
    assert ", so " not in answer


@pytest.mark.parametrize(("at_ms", "words"), [(3600, "in the step second"), (4500, "after the step second")])
def test_a_step_of_a_plan_ends_at_its_checkpoint(judged, at_ms, words):
    assert words in answer_of(judged(violated_at("linearizable", at_ms, is_plan=True), "linearizable"))


@pytest.mark.parametrize("result", list(Verdict))
def test_only_a_control_that_fails_too_clears_the_fault(judged, result):
    run = judged(violated_at("linearizable", 3600, is_plan=True), "linearizable")
    control = ControlRun(without=("second",), is_fault_free=True, checks={"linearizable": result}, requests=417)
    run = msgspec.structs.replace(run, controls=[control])

    assert named_faults(answer_of(run)) == ["second"]
    assert (NO_FAULT in answer_of(run)) == (result is Verdict.FAIL)
    assert ("417" in answer_of(run)) == (result is Verdict.PASS)
    assert ("paused" in story_of(run)) == (result is not Verdict.FAIL)


@pytest.mark.parametrize(("failing_ms", "faults"), [(5100, ["third"]), (3100, ["third"]), (500, [])])
def test_a_failed_recovery_follows_its_fault_unless_the_outage_is_older_than_all(judged, failing_ms, faults):
    builder = stepwise("echo")
    for at_ms in range(100, 8000, 100):
        builder.call(at_ms, 5, "ok" if at_ms < failing_ms else "fail:crash", f="echo", value="a")
    unserved = [{"node": "n1", "kind": "echo", "error": "crash", "is_required": True, "symptom": "refuses"}]
    wait = {"since_ns": 5500 * MS, "until_ns": 7900 * MS, "timeout_ns": 1000 * MS}
    run = judged(builder.event(7900, "", "not_recovered", "runner", unserved=unserved, **wait), "progress")

    assert named_faults(answer_of(run)) == faults
    assert NO_FAULT not in answer_of(run)  # Without the faults, it might have recovered.


def onset_in(history, check, **settings):
    run = records_run(history, **settings)
    finding = run.check(check)
    assert finding.result == "fail"
    return finding, onset_of(finding, run.recording())


@pytest.mark.parametrize("check", ["no-resurrection", "durability"])
@pytest.mark.parametrize(
    ("after_delete", "needs_no_fault", "came_back"),
    [
        ("read 1 1; crash; read 1 1", True, False),
        ("read 1 none; read 1 1; crash; read 1 1", True, True),
        ("read 1 none; crash; read 1 1", False, True),
        ("crash; read 1 1", False, True),
    ],
)
def test_a_deleted_record_is_dated_by_its_first_wrong_read(check, after_delete, needs_no_fault, came_back):
    finding, onset = onset_in(f"create 1 id=5; delete 1; {after_delete}; final 1 1", check)
    assert onset.needs_no_fault == needs_no_fault
    assert ("came back" in finding.why) == came_back


@pytest.mark.parametrize(
    ("history", "check", "cited_count", "is_without_fault"),
    [
        ("create 1 id=5; delete 1 slow; update 1 2; crash; read 1 2; final 1 2", "no-resurrection", 3, True),
        ("create 1 id=5; update 1 2; delete 1; crash; read 1 2; final 1 2", "no-resurrection", 2, False),
        ("create 1 id=5 slow; create 1 id=5; crash; create 1 id=5; final 1 1; list 1 1", "at-most-once", 3, True),
        ("create 1 info; crash; create 1 id=5; final 1 1; list 1 1", "at-most-once", 3, False),
    ],
)
def test_a_fault_that_only_came_between_a_race_and_its_evidence_is_not_blamed(
    history, check, cited_count, is_without_fault
):
    finding, onset = onset_in(history, check, options={"update_refuses_deleted": True})
    assert len(finding.evidence) == cited_count
    assert onset.is_conflict_without_fault == is_without_fault
    assert any(piece.faults for piece in finding.evidence) != is_without_fault
    assert not onset.needs_no_fault  # Only a read before the fault would prove that.


@pytest.mark.parametrize(
    ("lists", "faults", "is_dated"),
    [
        ("midlist 1; crash; midlist", ["crash"], True),
        ("midlist; crash; midlist", [], True),
        ("midlist; crash; midlist 1", [], False),
        ("midlist; crash; midlist 1; midlist", ["crash"], True),
        ("create 2 id=6; midlist 1; delete 2; crash; midlist", [], True),
        ("create 2 id=6; midlist; midlist 1; delete 2; crash; midlist", ["crash"], True),  # This list lags.
    ],
)
def test_a_wrong_list_dates_from_the_first_checkpoint_after_which_it_stayed_wrong(lists, faults, is_dated):
    history = f"create 1 id=5; {lists}; final 1 1; list"
    _, onset = onset_in(history, "list-matches-reads", recovery_timeout_ns=1000 * MS)
    assert (onset.shown_ns is not None) == is_dated
    assert not is_dated or [fault.row.name for fault in onset.faults] == faults
    assert not onset.needs_no_fault  # A list may lag.


def test_the_story_of_a_race_has_both_requests_and_not_the_fault_before_their_evidence(judged):
    builder = stepwise("records")
    for at_ms in (500, 502):
        builder.call(at_ms, 5, f="create", value=[1, 1, 5])
    for row in builder.recording.operations:
        row.value = row.value[:2] if row.type == "invoke" else row.value
    builder.call(11_000, 5, f="list", value=[1, 1], final=True)
    run = judged(builder, "at-most-once")

    assert [step.when for step in steps_of(run)] == ["0.500 s", "0.502 s", "11.005 s"]


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("is_plan", [True, False])
@pytest.mark.parametrize("disk", ["lose-unsynced", "keep"])
def test_only_a_loss_at_a_power_cut_names_the_promise_that_accepts_it(judged, is_plan, disk):
    info = {"subject_kind": "service", "leader_event": None, "pattern": ""}
    builder = RunBuilder(1, workload="key-value", **info)
    builder.call(500, 5, f="write", value=[0, 7])
    builder.fault(1000, 1500, "crash", name="crash", targets=["n1"], keys={"disk": disk})
    builder.call(1600, 5, f="read", value=[0, None])
    if is_plan:
        builder.event(1950, "", "step_judged", "runner", step="crash")
    builder.call(9000, 5, f="read", value=[0, None], final=True)
    notes = why_notes(judged(builder, "durability"))
    assert any('"no-fsync"' in note.text for note in notes) == (disk == "lose-unsynced")


@pytest.mark.parametrize("disk", ["lose-unsynced", "keep"])
def test_only_an_outage_after_a_power_cut_names_the_promise_that_waives_the_start(judged, disk):
    info = {"subject_kind": "service", "waits_for_recovery": True, "leader_event": None, "pattern": ""}
    builder = RunBuilder(1, workload="echo", recovery_timeout_ns=1000 * MS, **info)
    builder.event(900, "", "step_judged", "runner", step="")
    builder.fault(1000, 1500, "crash", name="crash", targets=["n1"], keys={"disk": disk})
    for at_ms in range(100, 4000, 100):
        builder.call(at_ms, 5, "ok" if at_ms < 1000 else "fail:crash", f="echo", value="a")
    unserved = [{"node": "n1", "kind": "echo", "error": "crash", "is_required": True, "symptom": "refuses"}]
    wait = {"since_ns": 1500 * MS, "until_ns": 3900 * MS, "timeout_ns": 1000 * MS}
    builder.event(3900, "", "not_recovered", "runner", unserved=unserved, **wait)
    run = judged(builder, "progress", "echo")

    assert any('"no-power-safety"' in note.text for note in why_notes(run)) == (disk == "lose-unsynced")
    assert "data" not in answer_of(run)  # An echo server has none.


@pytest.mark.parametrize(("repeat_ms", "is_named"), [(500, True), (1600, False)])
def test_a_lesser_violation_before_any_fault_casts_doubt_on_the_fault(judged, repeat_ms, is_named):
    builder = violated_at("at-most-once", repeat_ms)
    builder.call(2500, 5, f="enqueue", value=7)
    builder.call(3600, 5, f="dequeue", value=None)
    builder.call(9000, 5, f="dequeue", value=None, final=True)
    run = judged(builder, "total-queue", "at-most-once")

    assert list(failed_checks(run)) == ["total-queue", "at-most-once"]
    assert ("at-most-once failed before any fault" in answer_of(run)) == is_named


def test_the_answer_tells_apart_the_time_in_which_a_plan_kept_the_only_node_down(store):
    builder = RunBuilder(1, workload="echo", subject_kind="service", waits_for_recovery=True, leader_event=None)
    builder.fault(1000, 4000, "crash", targets=["n1"], keys={"adaptive": True})
    builder.event(4900, "", "step_ended", "runner", fault="crash", has_recovered=True)
    for at_ms in range(10, 6000, 20):
        builder.call(at_ms, 5, "fail:crash" if 1000 <= at_ms < 4500 else "ok", f="echo", value="a")
    verdict = judge(builder.recording, ExpectTable(), ["echo"], measure_all(builder.recording))
    answer = answer_of(store(builder, msgspec.to_builtins(verdict)))
    assert re.search(r"\b3(\.0)? s in which chaosctl", answer)
    assert "clients of" not in answer


def service(nodes, workload):
    return RunBuilder(nodes, workload=workload, subject_kind="service", leader_event=None, pattern="", end_ms=8000)


def with_stale_caches():
    """Return a run in which n2 never drops the first value that it has read, with a harmless pause."""
    builder = service(2, "key-value").fault(4000, 5000, "pause", targets=["n2"])
    for at_ms, f, value, node in [(100, "write", 1, "n1"), (200, "write", 2, "n1"), (300, "read", 1, "n2")]:
        builder.call(at_ms, 5, f=f, value=[0, value], node=node)
    for node, value in [("n1", 2), ("n2", 1)]:
        builder.call(20_000, 5, value=[0, value], node=node, final=True)
    return builder


def with_racing_adds(kind):
    """Return a run whose counter has lost an add of 4 before a fault of this kind."""
    builder = service(1, "g-counter").fault(4000, 5000, kind, targets=["n1"])
    builder.call(100, 5, f="add", value=3).call(102, 5, f="add", value=4).call(300, 5, value=3)
    return builder.call(20_000, 5, value=3, final=True)


def test_stale_caches_are_not_told_as_a_loss_after_a_fault(judged):
    run = judged(with_stale_caches(), "durability", "linearizable")
    assert "at 0.305 s, before any fault" in answer_of(run)
    assert re.search("stale.*disagree", answer_of(run))
    assert not re.search("lost|pause|never came back", answer_of(run) + story_of(run))


@pytest.mark.parametrize("kind", ["pause", "crash"])
def test_a_story_begins_with_the_stale_read_before_any_fault_and_keeps_only_a_crash(judged, kind):
    run = judged(with_racing_adds(kind), "durability", "counter-no-stale-reads")
    assert "at 0.305 s, before any fault" in answer_of(run)
    assert "counter 4 short" in answer_of(run)
    assert steps_of(run)[0].when == "0.305 s"
    assert (kind in story_of(run)) == (kind == "crash")


def test_checks_that_have_found_the_same_loss_state_the_same_amount(judged):
    run = judged(with_racing_adds("pause"), "durability", "counter-bounds")
    lines = {line.name: line.value for line in gate_of(run)}
    assert lines["durability"] == lines["counter-bounds"]


@pytest.mark.parametrize("is_read_between", [True, False])
def test_faults_without_a_name_are_told_by_their_kind_unless_a_read_clears_them(judged, is_read_between):
    builder = service(1, "key-value").call(100, 5, f="write", value=[0, 7])
    builder.fault(1000, 1500, "crash", targets=["n1"])
    builder.fault(3000, 3500, "crash", name="crash-2", targets=["n1"], keys={"disk": "lose-unsynced"})
    if is_read_between:
        builder.call(2000, 5, value=[0, 7])
    builder.call(4000, 5, value=[0, None]).call(20_000, 5, value=[0, None], final=True)
    answer = answer_of(judged(builder, "durability"))
    assert "the power cut of n1" in answer
    assert ("the crash of n1" in answer) != is_read_between


def test_a_read_of_a_record_clears_the_crash_before_it():
    run = records_run("create 1 id=5; crash; read 1 1; crash; read 1 none; final 1 none")
    [fault] = onset_of(run.check("durability"), run.recording()).faults
    assert fault.row.occurrence == run.recording().faults[-1].occurrence


@pytest.mark.parametrize("served_ms", [500, 2000])
def test_an_exit_follows_a_pause_only_if_the_node_has_served_nothing_since(judged, served_ms):
    builder = service(1, "echo").fault(1000, 1500, "pause", targets=["n1"]).call(served_ms, 5, f="echo", value="a")
    run = judged(builder.event(3000, "n1", "exited", "runner", status=3, expected=False), "progress")
    assert ("pause" in answer_of(run) + story_of(run)) == (served_ms < 1000)
    assert "n1 stayed down" in answer_of(run)


def test_a_lower_bound_of_losses_comes_with_the_writes_that_vanished_until_they_were_overwritten(judged):
    builder = service(1, "key-value")
    for key in range(3):
        builder.call(100 + key, 5, f="write", value=[key, 7]).call(200 + key, 5, value=[key, None])
    for key, value in enumerate([None, 8, 8]):
        if value:
            builder.call(300 + key, 5, f="write", value=[key, value])
        builder.call(20_000 + key, 5, value=[key, value], final=True)
    assert re.search(r"least 1 .* 2 more", answer_of(judged(builder, "durability")))
