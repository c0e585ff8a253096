"""Faults at named points. The schedule arms a point in advance, and applies the fault when a node reaches it.

A point is a place in the code of a role. "n2/voter.vote:pre#3" is the moment before the voter on n2 makes its call
named "vote" for the third time. Arming tells a node what to do there: crash, stall, or only report.

`FakeRun` has no real nodes, so tests call `schedule.saw_point(node, point, nth)` in place of a node's report.
"""

from typing import Any, NamedTuple

import pytest

from tests.faults.fake_run import WORKLOAD_END_S, FakeRun

POINT = "voter.vote:pre"


def crash_at(point: str, **keys: Any) -> dict[str, Any]:
    """Return the table of a crash at `point`. The keys `node` and `nth` go into its trigger."""
    when = {"point": point} | {key: keys.pop(key) for key in ("node", "nth") if key in keys}
    return {"kind": "crash", "when": when, **keys}


class Armed(NamedTuple):
    node: str
    point: str
    nth: int
    action: str
    stall: float


def armed_points(run: FakeRun) -> list[Armed]:
    """Return the points that the schedule has armed so far, in order."""
    return [Armed(*arguments) for _, method, *arguments in run.calls if method == "arm"]


@pytest.mark.parametrize(
    "table", [crash_at("n2/voter.vote:pre#3"), crash_at(POINT, node="n2", nth=3)], ids=["short form", "separate keys"]
)
def test_crash_is_armed_in_advance(table: dict[str, Any]) -> None:
    run = FakeRun(table)
    assert armed_points(run) == [("n2", POINT, 3, "crash", 0.0)]
    row = run.row("armed")
    assert (row.targets, row.point) == (["n2"], "n2/voter.vote:pre#3")


def test_crash_applies_only_at_the_given_node_and_occurrence() -> None:
    run = FakeRun(crash_at("n2/voter.vote:pre#3", restart_after="1s"))
    run.at(2).schedule.saw_point("n2", POINT, 2)
    run.schedule.saw_point("n1", POINT, 3)
    assert run.control.live() == list(run.control.nodes)
    run.at(4).schedule.saw_point("n2", POINT, 3)
    assert run.end().history() == [(0, "armed"), (4, "applied"), (5, "healed")]
    assert {row.occurrence for row in run.rows} == {0}
    assert run.row("healed").touched == 1


@pytest.mark.parametrize(("keyword", "count"), [("random", 1), ("minority", 2), ("all", 5)])
def test_trigger_waits_for_the_nodes_that_its_keyword_chose(keyword: str, count: int) -> None:
    run = FakeRun({"kind": "pause", "when": {"point": POINT, "node": keyword}})
    armed = [point.node for point in armed_points(run)]
    assert len(armed) == count
    for node in run.control.nodes:
        run.schedule.saw_point(node, POINT, 1)
    assert run.row("applied").targets == armed[:1]


def test_point_that_ends_a_fault_is_armed() -> None:
    run = FakeRun({"kind": "loss", "until": {"point": "n2/voter.vote:pre#3"}})
    assert armed_points(run) == [("n2", POINT, 3, "report", 0.0)]
    run.at(2).schedule.saw_point("n2", POINT, 3)
    assert run.history() == [(0, "applied"), (2, "healed")]


def test_unreached_point_is_reported() -> None:
    assert FakeRun(crash_at("n2/voter.vote:pre")).end().row("never").why == "its point was never reached"


def test_crash_at_the_point_of_a_role_with_one_host_is_exact() -> None:
    assert armed_points(FakeRun(crash_at("manager.decision:post"))) == [
        ("n1", "manager.decision:post", 1, "crash", 0.0)
    ]


def test_crash_at_a_point_is_armed_on_each_node_that_the_target_names() -> None:
    run = FakeRun(crash_at(POINT, target=["n2", "n4"]))
    assert [(point.node, point.action) for point in armed_points(run)] == [("n2", "crash"), ("n4", "crash")]
    run.schedule.saw_point("n4", POINT, 1)
    assert run.row("applied").targets == ["n4"]


def test_crash_of_the_first_node_at_a_point_happens_once() -> None:
    run = FakeRun(crash_at("acceptor.promise:pre"))
    assert [(point.node, point.action) for point in armed_points(run)] == [
        ("n3", "report"),
        ("n4", "report"),
        ("n5", "report"),
    ]
    run.schedule.saw_point("n4", "acceptor.promise:pre", 1)
    run.schedule.saw_point("n3", "acceptor.promise:pre", 1)
    assert run.control.down == {"n4"}


def test_point_only_reports_if_another_node_is_to_crash() -> None:
    run = FakeRun(crash_at("n2/voter.vote:pre", target="n1"))
    assert armed_points(run) == [("n2", POINT, 1, "report", 0.0)]
    run.schedule.saw_point("n2", POINT, 1)
    assert run.control.down == {"n1"}


def test_repeated_crash_arms_consecutive_occurrences() -> None:
    run = FakeRun(crash_at("n2/voter.vote:pre", count=2, restart_after="1s"))
    assert [point.nth for point in armed_points(run)] == [1, 2]


def test_leader_is_paused_at_its_point_only_while_it_leads() -> None:
    run = FakeRun({"kind": "pause", "when": {"point": POINT, "node": "leader"}})
    assert len(armed_points(run)) == 5
    run.schedule.saw_point("n2", POINT, 1)
    assert run.history() == []
    run.emit("n3", "became_leader")
    run.schedule.saw_point("n3", POINT, 1)
    assert run.row("applied").targets == ["n3"]


def test_stall_ends_after_its_duration() -> None:
    run = FakeRun({"kind": "stall", "when": {"point": "n2/voter.vote:pre"}, "duration": "1500ms"})
    assert armed_points(run) == [("n2", POINT, 1, "stall", 1.5)]
    run.at(2).schedule.saw_point("n2", POINT, 1)
    assert run.end().history() == [(0, "armed"), (2, "applied"), (3.5, "healed")]
    assert run.row("healed").touched == 1
    assert len(run.calls) == 1, "the node stalls and resumes without further calls"


def test_node_that_crashes_after_the_workload_is_restarted() -> None:
    """It was paused until then, so it read too late that all faults had ended."""
    run = FakeRun(crash_at("n2/voter.vote:pre")).end()
    run.schedule.saw_point("n2", POINT, 1)
    assert run.control.down == {"n2"}
    run.at(WORKLOAD_END_S + 1)
    assert run.control.down == set()


def test_wildcard_points_on_one_node_get_distinct_occurrences() -> None:
    run = FakeRun(
        crash_at("*", nth=7, target="leader") | {"at": "1s"}, crash_at("*", nth=7, target="n2") | {"at": "1s"}
    )
    run.emit("n2", "became_leader")
    run.at(1)
    assert armed_points(run) == [("n2", "*", 7, "crash", 0.0), ("n2", "*", 8, "crash", 0.0)]  # Two crashes, not one.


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
        when = { point = "n1/transaction-manager.starts:pre", nth = 2 }
    """
    crashes = [row for row in simulate(text).finished.recording.events if (row.node, row.event) == ("n1", "killed")]
    assert len(crashes) == 1
