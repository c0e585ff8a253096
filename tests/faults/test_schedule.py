"""The fault schedule: start and end times, triggers, sequences, and faults that never start.

Each dict is a `[[faults]]` table. A trigger is its `when` or `until`. `run.history()` lists what happened to the
faults as (seconds, phase). `run.at(seconds)` advances the clock, and `run.end()` ends the workload.
"""

from itertools import pairwise

import msgspec
import pytest

from chaosctl.faults.row import FaultRow, decode_fault, encode_fault
from chaosctl.support.units import NS_PER_S
from tests.faults.fake_run import WORKLOAD_END_S, FakeRun

PAUSE = {"kind": "pause", "target": "n1"}
ISOLATE_LEADER = {"kind": "partition", "groups": [["leader"], ["rest"]]}
LEADER_CRASH = {"kind": "crash", "target": "leader"}
THIRD_ACCEPT = {"message": "accept", "from": "n1", "nth": 3}


def start_times(run: FakeRun, name: str | None = None) -> list[float]:
    return [time for time, phase in run.history(name) if phase == "applied"]


def random_between(low: str, high: str) -> dict[str, list[str]]:
    return {"random": [low, high]}


# Planned times.


def test_fault_is_recorded_before_it_is_applied() -> None:
    run = FakeRun({**PAUSE, "at": "1s"}).at(1)
    assert run.rows[0].phase == "applied"
    assert run.calls_when_recorded[0] == 0
    assert run.calls == [(1.0, "pause", "n1")]


def test_fault_without_times_spans_the_workload() -> None:
    assert FakeRun(PAUSE).end().history() == [(0, "applied"), (WORKLOAD_END_S, "healed")]


def test_fault_holds_for_its_duration() -> None:
    assert FakeRun({**PAUSE, "at": "2s", "duration": "3s"}).end().history() == [(2, "applied"), (5, "healed")]


def test_repeated_fault_happens_count_times() -> None:
    run = FakeRun({**PAUSE, "at": "1s", "every": "4s", "count": 2, "duration": "1s"}).end()
    assert run.history() == [(1, "applied"), (2, "healed"), (5, "applied"), (6, "healed")]


def test_repeated_fault_without_a_count_goes_on_until_the_workload_ends() -> None:
    run = FakeRun({**PAUSE, "every": "6s", "duration": "1s"}).end()
    assert start_times(run) == [0, 6, 12, 18]


def test_fault_that_would_begin_after_the_workload_never_does() -> None:
    run = FakeRun({**PAUSE, "at": "25s"}).end()
    assert run.row("never").why == "the workload ended first"
    assert run.at(30).history() == [(WORKLOAD_END_S, "never")]


def test_after_counts_from_the_end_of_the_other_fault() -> None:
    first = {**PAUSE, "name": "first", "at": "1s", "duration": "2s"}
    second = {**PAUSE, "name": "second", "after": "first", "at": "500ms", "duration": "1s"}
    assert FakeRun(second, first).end().history("second") == [(3.5, "applied"), (4.5, "healed")]


def test_fault_after_a_repeated_one_waits_for_its_last_repetition() -> None:
    first = {**PAUSE, "name": "first", "every": "2s", "count": 3, "duration": "1s"}
    run = FakeRun(first, {**PAUSE, "name": "second", "after": "first", "duration": "1s"}).end()
    assert run.history("second") == [(5, "applied"), (6, "healed")]


def test_fault_after_one_that_never_ended_never_begins() -> None:
    run = FakeRun({**PAUSE, "name": "first"}, {**PAUSE, "name": "second", "after": "first"}).end()
    assert run.row("never").why == 'it follows "first", which did not end'


def test_random_times_are_seeded_and_within_range() -> None:
    table = {
        **PAUSE,
        "at": random_between("1s", "2s"),
        "every": random_between("3s", "4s"),
        "count": 3,
        "duration": random_between("1s", "2s"),
    }
    run = FakeRun(table, seed=1).end()

    assert run.history() == FakeRun(table, seed=1).end().history()
    assert run.history() != FakeRun(table, seed=2).end().history()
    starts = start_times(run)
    assert 1 <= starts[0] <= 2
    assert all(3 <= later - earlier <= 4 for earlier, later in pairwise(starts))


def test_random_times_do_not_depend_on_what_the_system_does() -> None:
    late = {"name": "late", "kind": "pause", "target": "random", "at": random_between("9s", "15s"), "duration": "1s"}
    quiet = FakeRun(LEADER_CRASH, late)
    busy = FakeRun(LEADER_CRASH, late)
    busy.emit("n2", "became_leader")
    assert quiet.end().history("late") == busy.end().history("late")


# Triggers.


def test_fault_affects_the_message_that_triggers_it() -> None:
    run = FakeRun({"kind": "loss", "from": "n1", "when": THIRD_ACCEPT, "duration": "1s"})
    drop_causes = [run.send("n1", dest).dropped for dest in ("n2", "n3", "n4")]
    assert drop_causes == [None, None, "loss"]


def test_trigger_with_both_ends_counts_per_link() -> None:
    run = FakeRun({**PAUSE, "when": {"message": "accept", "from": "voter", "to": "acceptor", "nth": 2}})
    for dest in ("n3", "n4", "n5"):
        run.send("n1", dest)
    assert run.history() == []
    run.send("n1", "n4")
    assert run.history() == [(0, "applied")]


@pytest.mark.parametrize(("source", "fires"), [("n2", True), ("n3", False)])
def test_trigger_follows_the_current_leader(source: str, fires: bool) -> None:
    run = FakeRun({**PAUSE, "when": {"message": "accept", "from": "leader"}})
    run.emit("n3", "became_leader")
    run.emit("n2", "became_leader")
    run.send(source, "n4")
    assert bool(run.rows) is fires


def test_trigger_ignores_events_before_its_start_time() -> None:
    run = FakeRun({**PAUSE, "at": "5s", "when": {"event": "decided"}, "duration": "1s"})
    run.at(4).emit("n1", "decided")
    run.at(6).emit("n1", "decided")
    assert run.history() == [(6, "applied")]


def test_triggered_fault_happens_once_unless_it_has_a_count() -> None:
    once = {**PAUSE, "name": "once", "when": {"event": "decided", "nth": 2}, "duration": "1s"}
    run = FakeRun(once, {**once, "name": "twice", "count": 2})
    for second in range(1, 9):
        run.at(second * 0.5).emit("n1", "decided")
    assert start_times(run, "once") == [1]
    assert start_times(run, "twice") == [1, 2]


def test_triggered_fault_repeats_from_its_trigger_on() -> None:
    run = FakeRun({**PAUSE, "when": {"event": "decided"}, "every": "3s", "count": 3, "duration": "1s"})
    run.at(2).emit("n1", "decided")
    assert start_times(run.end()) == [2, 5, 8]


def test_default_target_is_the_triggering_node() -> None:
    run = FakeRun({"kind": "pause", "when": {"event": "prepared"}})
    run.emit("n4", "prepared")
    assert run.row("applied").targets == ["n4"]


@pytest.mark.thorough
def test_trigger_fires_with_its_probability() -> None:
    runs = [FakeRun({**PAUSE, "when": {"event": "decided", "probability": 0.3}}, seed=seed) for seed in range(200)]
    for run in runs:
        run.emit("n1", "decided")

    share_fired = sum(bool(run.rows) for run in runs) / len(runs)
    assert 0.2 < share_fired < 0.4


def test_unfired_trigger_is_reported_with_its_count() -> None:
    run = FakeRun({**PAUSE, "when": THIRD_ACCEPT})
    run.send("n1", "n2")
    assert run.end().row("never").why == 'it waits for "accept" message number 3 from n1, but only 1 matched'


def test_unfired_trigger_with_a_count_per_link_reports_the_highest() -> None:
    run = FakeRun({**PAUSE, "when": {**THIRD_ACCEPT, "to": "all"}})
    for dest in ("n2", "n2", "n3", "n3", "n4"):
        run.send("n1", dest)
    assert run.end().row("never").why.endswith("but only 2 matched")


# Waiting for a target.


def test_leader_fault_waits_for_a_leader() -> None:
    run = FakeRun({**LEADER_CRASH, "at": "1s", "restart_after": "2s"}).at(3)
    assert run.rows == []
    run.emit("n3", "became_leader")
    assert run.end().history() == [(3, "applied"), (5, "healed")]
    assert run.row("applied").targets == ["n3"]


def test_late_leader_does_not_extend_the_fault() -> None:
    run = FakeRun({**ISOLATE_LEADER, "at": "1s", "duration": "4s"}).at(3)
    run.emit("n3", "became_leader")
    assert run.end().history() == [(3, "applied"), (5, "healed")]


@pytest.mark.parametrize(
    ("table", "why"),
    [({"duration": "2s"}, "no node was leader while it was due"), ({}, "no node was leader")],
    ids=["with a duration", "without one"],
)
def test_leader_fault_never_starts_without_a_leader(table: dict[str, str], why: str) -> None:
    run = FakeRun({**ISOLATE_LEADER, **table})
    assert run.end().row("never").why == why
    run.emit("n3", "became_leader")
    assert run.history() == [(WORKLOAD_END_S, "never")]


# The end of faults.


def test_until_ends_the_fault_at_the_nth_message() -> None:
    run = FakeRun({"kind": "delay", "from": "n1", "amount": "50ms", "until": {"message": "learn", "nth": 2}})
    run.at(2).send("n2", "n3", "learn")
    run.at(3).send("n2", "n3", "learn")
    assert run.history() == [(0, "applied"), (3, "healed")]


def test_until_ignores_the_event_that_started_the_fault() -> None:
    run = FakeRun({"kind": "loss", "when": {"event": "decided"}, "until": {"event": "decided"}})
    run.at(1).emit("n1", "decided")
    run.at(2).emit("n1", "decided")
    assert run.history() == [(1, "applied"), (2, "healed")]


def test_active_faults_end_in_reverse_order() -> None:
    partition = {"kind": "partition", "name": "two", "groups": [["n1"], ["rest"]], "at": "1s"}
    run = FakeRun({**PAUSE, "name": "one"}, partition).end()
    assert [(row.name, row.phase) for row in run.rows[2:]] == [("two", "healed"), ("one", "healed")]


def test_interruption_ends_faults_once_and_starts_no_more() -> None:
    run = FakeRun({**PAUSE, "duration": "9s"}, {**PAUSE, "name": "later", "at": "8s"}).end(5)
    run.schedule.end_load()
    assert run.at(WORKLOAD_END_S).history() == [(0, "applied"), (5, "healed"), (5, "never")]


# What the schedule records and asks for.


def test_occurrences_are_numbered_across_faults() -> None:
    two_pauses = {**PAUSE, "every": "5s", "count": 2, "duration": "1s"}
    partition_between_them = {"kind": "partition", "groups": [["n2"]], "at": "2s"}
    run = FakeRun(two_pauses, partition_between_them).end()

    phases = {(row.name, row.occurrence): [] for row in run.rows}
    for row in run.rows:
        phases[row.name, row.occurrence].append(row.phase)
    assert phases == {key: ["applied", "healed"] for key in [("pause", 0), ("partition", 1), ("pause", 2)]}


def test_unnamed_faults_get_unique_names() -> None:
    names = [row.name for row in FakeRun(PAUSE, {**PAUSE, "name": "pause-2"}, PAUSE).rows]
    assert names == ["pause", "pause-2", "pause-3"]


def test_wanted_types_cover_when_and_until() -> None:
    held = {"kind": "delay", "until": {"message": "learn"}, "at": "9s"}
    run = FakeRun({**PAUSE, "when": {"message": "accept"}}, held, {**PAUSE, "when": {"event": "decided"}})
    assert run.schedule.wanted_types == {"accept", "learn"}


def test_rows_round_trip_through_json() -> None:
    delay = {"kind": "delay", "amount": random_between("1s", "2s"), "match": {"message": "accept"}}
    run = FakeRun(delay, ISOLATE_LEADER).end()
    text = msgspec.json.encode(run.rows, enc_hook=encode_fault)
    assert msgspec.json.decode(text, type=list[FaultRow], dec_hook=decode_fault) == run.rows


@pytest.mark.parametrize(
    ("end", "is_cut_short"), [({}, True), ({"duration": "19001ms"}, True), ({"duration": "19s"}, False)]
)
def test_end_is_ours_unless_the_file_has_it_even_if_timers_are_late(end: dict[str, str], *, is_cut_short: bool) -> None:
    run = FakeRun({**PAUSE, "at": "500ms", "duration": "100ms"}, {**PAUSE, "at": "1s", **end}, late_s=0.01).end()
    assert [row.is_cut_short for row in run.rows if row.phase == "healed"] == [False, is_cut_short]


def test_rows_have_the_scheduled_time_even_if_timers_are_late() -> None:
    run = FakeRun({**PAUSE, "at": "1s", "duration": "1s", "every": "2s", "count": 2}, late_s=0.01).end()
    assert [row.scheduled_ns for row in run.rows if row.phase == "applied"] == [NS_PER_S, 3 * NS_PER_S]


def test_repetition_that_is_due_as_the_workload_ends_does_not_start() -> None:
    assert start_times(FakeRun({"kind": "loss", "every": "10s", "duration": "1s"}).end()) == [0, 10]


def test_fault_that_has_waited_for_a_leader_is_cut_short_if_its_own_length_is_not_over() -> None:
    run = FakeRun({"kind": "crash", "target": "leader", "restart_after": "5s"})
    run.at(16).emit("n1", "became_leader")
    assert run.end().row("healed").is_cut_short


def test_fault_follows_one_whose_last_repetition_found_no_target() -> None:
    first = {"kind": "pause", "name": "first", "target": "leader", "every": "2s", "duration": "3s", "count": 2}
    run = FakeRun(first, {"kind": "loss", "after": "first"}, leaders_newest_first=["n1"])
    run.control.leaders_newest_first.clear()
    assert start_times(run.end(), "loss") == [5]


def test_triggered_fault_starts_its_successor_only_once() -> None:
    first = {"kind": "pause", "name": "first", "when": {"event": "voted"}, "duration": "1s", "count": 2}
    run = FakeRun(first, {"kind": "loss", "after": "first", "at": "5s"})
    for seconds in (0, 2):
        run.at(seconds).emit("n1", "voted")
    assert len(start_times(run.end(), "loss")) == 1


def test_fault_that_has_waited_for_a_leader_hits_only_the_first() -> None:
    run = FakeRun({"kind": "pause", "target": "leader"})
    for node in ("n1", "n2"):
        run.emit(node, "became_leader")
    assert run.calls == [(0, "pause", "n1")]


def test_client_that_fires_a_trigger_is_no_target() -> None:
    run = FakeRun({"kind": "crash", "when": {"message": "write"}})
    run.send("c1", "n1", "write")
    assert "did not come from a node" in run.end().row("never").why
