"""Which passes of a point a trigger counts, and whom its fault hits.

A point is a place in the code of a role. "n2/voter.vote:pre#3" is the moment before the voter on n2 makes its call
named "vote" for the third time. `FakeRun` has no real nodes, so tests call `schedule.saw_point` in their place.
All five of its nodes are voters, n1 is the manager, and n3 to n5 are acceptors.
"""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaosctl.node.messages import WatchList
from tests.faults.fake_run import WORKLOAD_END_S, FakeRun

POINT = "voter.vote:pre"


def crash_at(point: str, **keys: Any) -> dict[str, Any]:
    """Return the table of a crash at `point`. The keys `node` and `nth` go into its trigger."""
    when = {"failpoint": point} | {key: keys.pop(key) for key in ("node", "nth") if key in keys}
    return {"kind": "crash", "when": when, **keys}


def hits(run: FakeRun) -> list[list[str]]:
    return [row.targets for row in run.rows if row.phase == "applied"]


@pytest.mark.parametrize(
    "table", [crash_at("n2/voter.vote:pre#3"), crash_at(POINT, node="n2", nth=3), crash_at(POINT, target="n2", nth=3)]
)
def test_passes_of_the_named_node_count_from_at(table: dict[str, Any]) -> None:
    run = FakeRun(table | {"at": "1500ms", "restart_after": "1s"})
    for second in range(1, 7):
        run.at(second).schedule.saw_point("n1", POINT)
        run.schedule.saw_point("n2", "voter.vote:post")
        run.schedule.saw_point("n2", POINT)
    assert run.end().history() == [(1.5, "armed"), (4, "applied"), (5, "healed")]
    assert {row.occurrence for row in run.rows} == {0}
    assert hits(run) == [["n2"]]


@pytest.mark.parametrize("kind", ["crash", "pause"])
@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (None, ["n3"]),
        ("acceptor", ["n3"]),
        ("manager", ["n1"]),
        ("leader", ["n5"]),
        ("follower", ["n3"]),
        ({"random": "acceptor"}, ["n3"]),
        (["acceptor"], ["n3", "n4", "n5"]),
        (["n1", "n4"], ["n1", "n4"]),
        ("all", ["n1", "n2", "n3", "n4", "n5"]),
    ],
)
def test_target_is_resolved_when_the_trigger_fires(kind: str, target: Any, expected: list[str]) -> None:
    run = FakeRun({"kind": kind, "target": target, "when": {"failpoint": "acceptor.promise:pre"}})
    run.emit("n5", "became_leader")
    for node in ("n3", "n4", "n5"):
        run.schedule.saw_point(node, "acceptor.promise:pre")
    assert hits(run) == [expected]


@pytest.mark.parametrize(
    ("source", "dest", "expected"), [("n4", "n3", ["n4"]), ("n1", "n5", ["n5"]), ("n1", "n2", ["n3", "n4", "n5"])]
)
def test_role_means_the_sender_or_else_the_receiver_or_else_all(source: str, dest: str, expected: list[str]) -> None:
    run = FakeRun({"kind": "crash", "target": "acceptor", "when": {"message": "accept"}})
    assert not run.send(source, dest).dropped
    assert hits(run) == [expected]


def test_role_means_the_receiver_at_the_point_of_a_message_too() -> None:
    run = FakeRun(crash_at("manager.send.accept:post", target="acceptor"))
    run.schedule.saw_point("n1", "manager.send.accept:post", "n4")
    assert hits(run) == [["n4"]]


@pytest.mark.parametrize("sender", ["n2", "n3", "n4"])
@pytest.mark.parametrize("keys", [{"kind": "crash", "target": "follower"}, {"kind": "partition", "shape": "isolate"}])
def test_node_that_fired_is_hit_rather_than_a_random_one(keys: dict[str, str], sender: str) -> None:
    run = FakeRun(keys | {"when": {"message": "accept"}})
    run.emit("n1", "became_leader")
    run.send(sender, "n1")
    assert hits(run) == [[sender]]


def test_event_fires_only_the_trigger_that_names_it_and_its_node() -> None:
    run = FakeRun(
        {"kind": "crash", "when": {"event": "voted", "node": "n2"}}, {"kind": "pause", "when": {"event": "woke"}}
    )
    run.emit("n1", "voted")
    run.emit("n2", "voted")
    assert hits(run) == [["n2"]]


def test_standby_is_whoever_is_that_when_the_trigger_fires() -> None:
    run = FakeRun(crash_at(POINT, target="standby"))
    run.control.failover_group = ("n1", "n2")
    run.emit("n2", "became_leader")
    run.schedule.saw_point("n2", POINT)
    run.schedule.saw_point("n1", POINT)
    assert hits(run) == [["n1"]]


def test_advice_for_a_target_that_never_reaches_the_point_works() -> None:
    run = FakeRun(crash_at(POINT, target="n1"))
    run.schedule.saw_point("n2", POINT)
    assert 'node = "n2"' in run.end().row("never").advice
    run = FakeRun(crash_at(POINT, target="n1", node="n2"))
    run.schedule.saw_point("n2", POINT)
    assert hits(run) == [["n1"]]


@pytest.mark.parametrize("kind", ["crash", "pause", "stall", "loss"])
def test_count_repeats_any_kind(kind: str) -> None:
    run = FakeRun({"kind": kind, "when": {"failpoint": POINT, "nth": 2}, "count": 3, "duration": "500ms"})
    for second in range(1, 7):
        run.at(second).schedule.saw_point("n2", POINT)
    assert [second for second, phase in run.history() if phase == "applied"] == [2, 3, 4]


def test_every_repeats_the_fault_at_the_node_that_fired_the_trigger() -> None:
    run = FakeRun(crash_at(POINT, every="1s", count=3, restart_after="500ms"))
    run.schedule.saw_point("n2", POINT)
    assert hits(run.end()) == [["n2"]] * 3


def test_nodes_watch_a_point_only_while_a_trigger_waits_for_it() -> None:
    run = FakeRun({"kind": "loss", "at": "1s", "until": {"failpoint": "n2/voter.vote:pre"}})
    assert not run.control.watches["n2"].points
    assert [node for node, watch in run.at(1).control.watches.items() if watch.points == [POINT]] == ["n2"]
    run.at(2).schedule.saw_point("n2", POINT)
    assert run.history() == [(1, "applied"), (2, "healed")]
    assert not run.control.watches["n2"].points


def test_stall_holds_one_task_per_count_and_only_on_its_target() -> None:
    run = FakeRun({"kind": "stall", "target": ["n2", "n3"], "when": {"failpoint": POINT}, "duration": "1s", "count": 2})
    assert [run.schedule.saw_point(node, POINT) for node in ("n1", "n2", "n3", "n2")] == [0, 1, 1, 0]
    assert hits(run) == [["n2"], ["n3"]]


def test_program_that_stops_at_a_file_call_after_the_workload_is_restarted() -> None:
    """It was paused until then, so its adapter read too late that all faults had ended."""
    run = FakeRun(crash_at("n2/sync log:pre")).end()
    run.schedule.saw_file_point("n2", "sync log:pre", 1)
    assert run.control.down == {"n2"}
    run.at(WORKLOAD_END_S + 1)
    assert run.control.down == set()


ENTRIES = ("n1", "leader", "follower", "random", "minority", {"random": ["n1", "n2"]}, {"random": "acceptor"}, "rest")


@pytest.mark.thorough
@given(entries=st.lists(st.sampled_from(ENTRIES), min_size=2, max_size=4), seed=st.integers(0, 99), data=st.data())
def test_order_of_a_list_or_of_groups_does_not_matter(entries: list[Any], seed: int, data: st.DataObject) -> None:
    def resolved(order: list[Any]) -> object:
        crash = {"kind": "crash", "target": order, "at": "2s"}
        run = FakeRun({"kind": "partition", "groups": [[entry] for entry in order], "at": "1s"}, crash, seed=seed)
        run.emit("n2", "became_leader")
        return [(sorted(row.targets), sorted(row.cuts)) for row in run.at(2).rows]

    assert resolved(entries) == resolved(data.draw(st.permutations(entries)))


@pytest.mark.parametrize("seed", range(10))
def test_random_entries_leave_room_for_the_others(seed: int) -> None:
    run = FakeRun({"kind": "crash", "target": ["random", {"random": ["n1", "n2"]}, "leader"]}, nodes=3, seed=seed)
    run.emit("n2", "became_leader")
    assert hits(run) == [["n1", "n2", "n3"]]


@pytest.mark.thorough
def test_final_restart_ignores_armed_points(simulate: Any) -> None:
    text = """
        name = "armed"
        duration = "500ms"
        [system]
        pattern = "two-phase-commit"
        [workload]
        rate = 20
        [[faults]]
        kind = "crash"
        target = "n1"
        at = "200ms"
        [[faults]]
        kind = "crash"
        when = { failpoint = "n1/transaction-manager.starts:pre" }
    """
    crashes = [row for row in simulate(text).finished.recording.events if (row.node, row.event) == ("n1", "killed")]
    assert len(crashes) == 1


def test_only_the_nodes_that_a_trigger_may_count_wait_and_only_while_it_watches() -> None:
    fault = {"kind": "loss", "at": "1s", "when": {"message": "vote", "from": "n1"}}
    run = FakeRun(fault | {"until": {"event": "voted", "node": "voter"}}, nodes=2)
    nothing = {"n1": WatchList(), "n2": WatchList()}
    assert run.control.watches == nothing
    assert run.at(1).control.watches == nothing | {"n1": WatchList(messages=["vote"])}
    run.send("n1", "n2", "vote")
    assert run.control.watches == dict.fromkeys(nothing, WatchList(events=["voted"]))
    run.emit("n2", "voted")
    assert run.control.watches == nothing


@pytest.mark.parametrize(("point", "watched"), [("voter.vote:pre", ["voter.vote:pre"]), ("*", [])])
def test_process_watches_in_advance_unless_it_would_wait_at_every_point(point: str, watched: list[str]) -> None:
    fault = {"kind": "loss", "at": "1s", "when": {"failpoint": point}, "until": {"event": "voted"}}
    run = FakeRun(fault, {"kind": "loss", "at": "1s"}, is_real_time=True)
    assert run.control.watches["n1"] == WatchList(points=watched, events=["voted"])
    assert run.end().control.watches["n1"] == WatchList()


def test_pass_is_recorded_before_its_fault_and_only_if_it_starts_one() -> None:
    run = FakeRun({"kind": "pause", "when": {"failpoint": "*", "nth": 2}, "count": 2, "duration": "1s"})
    histories = []
    for _ in range(3):
        stall_s = run.schedule.saw_point("n1", "voter.vote:pre", record=lambda: histories.append(run.history()))
        assert stall_s == 0
    assert histories == [[(0, "armed")]]
    run.at(2).schedule.saw_point("n1", "voter.vote:pre")
    assert [row.occurrence for row in run.rows] == [0, 0, 0, 1]


def test_node_stops_waiting_once_its_trigger_is_used_up() -> None:
    run = FakeRun({"kind": "loss", "when": {"event": "voted"}})
    run.emit("n1", "voted")
    assert run.control.watches["n1"] == WatchList()


def test_task_stalls_for_the_longest_of_its_stalls() -> None:
    run = FakeRun(*({"kind": "stall", "when": {"failpoint": "*"}, "duration": length} for length in ("1s", "3s")))
    assert run.schedule.saw_point("n1", "voter.send.vote:pre", "n2") == 3
    row = run.end().row("healed", "stall")
    assert (row.targets, row.touched) == (["n1"], 1)


def test_fault_that_has_waited_for_its_target_has_missed_its_point() -> None:
    run = FakeRun({"kind": "pause", "target": "leader", "when": {"failpoint": "*"}, "count": 2})
    for _ in range(2):
        run.schedule.saw_point("n1", "voter.vote:pre")
    run.emit("n2", "became_leader")
    assert run.row("applied").point == ""


@pytest.mark.parametrize(("target", "size"), [("random", 1), ("majority", 3)])
@pytest.mark.parametrize("node", ["n1", "n2", "n5"])
def test_random_target_includes_the_node_at_the_point(target: str, size: int, node: str) -> None:
    run = FakeRun({"kind": "pause", "target": target, "when": {"failpoint": "*"}})
    run.schedule.saw_point(node, "voter.vote:pre")
    [targets] = hits(run)
    assert node in targets
    assert len(targets) == size
