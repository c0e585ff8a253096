"""A driver, such as a stepwise run, adds its faults to the schedule one by one, and may end them itself."""

import pytest
import trio

from tests.faults.fake_run import FakeRun, load_table

PAUSE = load_table("pause", target="n1", duration="2s")
AT_VOTE = load_table("pause", when={"message": "vote"})
AT_LEADER = load_table("pause", target="leader")
AT_FILE_CALL = load_table("crash", target="n1", when={"failpoint": "unlink log:pre"}, duration="2s")


@pytest.mark.parametrize(("options", "end_s"), [({}, 6), ({"has_timer": False}, 9)])
def test_added_fault_counts_from_now_and_ends_by_its_timer_or_its_driver(options, end_s):
    run = FakeRun({"kind": "loss"}).at(3)
    planned = run.schedule.add(load_table("pause", name="gc", target="n1", at="1s", duration="2s"), **options)
    assert run.at(5).schedule.active_names() == ["loss", "gc"]
    run.at(9).schedule.end(planned)
    assert run.history("gc") == [(4, "applied"), (end_s, "healed")]
    assert run.schedule.active_names() == ["loss"]


@pytest.mark.parametrize(("fault", "why"), [(AT_VOTE, "none matched"), (AT_LEADER, "no node was leader")])
def test_abandoned_fault_never_starts_and_says_why(fault, why):
    run = FakeRun({"kind": "loss", "target": "leader"})
    run.schedule.stop_waiting(run.schedule.add(fault))
    run.send("n1", "n2", "vote")
    run.emit("n3", "became_leader")
    assert run.row("applied").name == "loss"
    assert why in run.end().row("never").why


def test_second_try_replaces_only_the_first_try():
    run = FakeRun({"kind": "crash", "target": "leader"})
    run.schedule.stop_waiting(run.schedule.add(AT_VOTE))
    run.schedule.add(AT_VOTE)
    run.send("n1", "n2", "vote")
    assert run.end().row("never").name == "crash"


@pytest.mark.parametrize(("fault", "history"), [(AT_VOTE, []), (PAUSE, [(0, "applied"), (1, "healed")])])
def test_discarded_fault_is_recorded_only_if_it_has_started(fault, history):
    run = FakeRun()
    planned = run.schedule.add(fault)
    run.at(1).schedule.discard(planned)
    run.send("n1", "n2", "vote")
    assert run.end().history() == history


def test_program_that_reaches_an_abandoned_file_call_still_restarts():
    run = FakeRun()
    run.schedule.stop_waiting(run.schedule.add(AT_FILE_CALL, has_timer=False))
    assert run.calls[-1] == (0, "disarm")
    run.at(1).schedule.saw_file_point("n1", "unlink log:pre", 1)
    assert run.end().history() == [(0, "armed"), (1, "applied"), (3, "healed")]


def test_fault_has_an_effect_once_it_has_hit_something_itself():
    run = FakeRun({"kind": "pause", "target": "n3"})
    planned = run.schedule.add(load_table("loss"))
    assert not run.schedule.has_effect(planned)
    run.send("n1", "n2")
    assert run.schedule.has_effect(planned)


@pytest.mark.parametrize(("fault", "is_busy"), [(PAUSE, True), (AT_LEADER, True), (AT_VOTE, False)])
def test_schedule_is_busy_while_a_fault_is_active_or_due(fault, is_busy):
    run = FakeRun()
    run.schedule.add(fault)
    assert run.schedule.is_busy() == is_busy
    assert not run.end().schedule.is_busy()


def test_race_holds_only_the_message_that_fired_its_trigger():
    run = FakeRun(has_labels=True)
    planned = run.schedule.add(load_table("delay", amount="1ms", when={"message": "COMMIT", "nth": 2}))
    planned.hold = trio.Event().wait
    run.schedule.add(load_table("pause", when={"message": "COMMIT", "nth": 2}))
    for _ in range(3):
        run.send_labelled("n1", "n2")
    assert [each.hold for each in run.labelled] == [None, planned.hold, None]
