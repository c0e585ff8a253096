"""Faults of real programs, which act through adapters, an administrator or the user's commands."""

import pytest

from chaosctl.node.file_points import HOLD_S
from chaosctl.support.units import NS_PER_S, to_ns
from tests.faults.fake_run import FakeAdministrator, FakeRun

CRASH = {"kind": "crash", "target": "n1"}
CLOCK = {"kind": "clock", "target": "n1"}
UNLINK = "unlink log:pre"


def test_graceful_stop_has_its_time_to_exit():
    run = FakeRun(CRASH | {"signal": "TERM", "kill_after": "3s", "duration": "5s"}).end()
    assert run.calls == [(0, "terminate", "n1", 3), (5, "restart", "n1", "keep", 0)]


@pytest.mark.parametrize("how", ["truncate", "flip", "remove"])
def test_file_is_damaged_before_the_restart_even_if_the_program_has_exited(how):
    run = FakeRun(CRASH | {"disk": how, "file": "*.wal", "duration": "1s"}, down={"n1"}).end()
    assert run.calls == [(0, "damage_file", "n1", how, "*.wal"), (1, "restart", "n1", "keep", 0)]
    assert run.row("healed").touched == 1


@pytest.mark.parametrize(("has_adapters", "touched"), [(True, 1), (False, 0)])
def test_power_cut_after_an_exit_affects_only_a_real_page_cache(has_adapters, touched):
    run = FakeRun(CRASH | {"disk": "lose-unsynced"}, down={"n1"}, has_adapters=has_adapters)
    assert run.end().row("healed").touched == touched


def test_wall_clock_is_stepped_even_while_the_program_is_down():
    run = FakeRun(CLOCK | {"offset": "5s"}, CLOCK | {"offset": "-2s", "duration": "1s"}, down={"n1"})
    assert run.control.wall_clocks_ns == {"n1": 3 * NS_PER_S}
    assert run.at(1).control.wall_clocks_ns == {"n1": 5 * NS_PER_S}
    assert run.end().control.wall_clocks_ns == {"n1": 0}


@pytest.mark.parametrize(("offset_s", "paused", "touched"), [(5, "n2", 1), (0, "n2", 0), (5, "n1", 0)])
def test_clock_fault_counts_only_if_the_program_runs_with_its_offset(offset_s, paused, touched):
    run = FakeRun(CLOCK | {"offset": "5s"}, {"kind": "pause", "target": paused}, has_adapters=True)
    run.schedule.saw_wrong_clock("n1", offset_s * NS_PER_S)
    assert run.end().row("healed", "clock").touched == touched


@pytest.mark.parametrize(
    ("keys", "when", "armed"),
    [
        ({}, {}, [("n1", 1), ("n2", 1)]),
        ({}, {"node": "n2"}, [("n2", 1)]),
        ({"target": "n1", "count": 2}, {"nth": 3}, [("n1", 3), ("n1", 4)]),
    ],
)
def test_file_call_is_armed_once_per_node_and_repetition(keys, when, armed):
    run = FakeRun({"kind": "crash", "when": when | {"failpoint": UNLINK}} | keys, nodes=2)
    assert run.calls == [(0, "arm", node, UNLINK, nth) for node, nth in armed]
    assert [row.point for row in run.rows] == [f"{node}/{UNLINK}#{nth}" for node, nth in armed]
    assert "never reached" in run.end().row("never").why


def test_crash_at_a_file_call_lasts_from_there_but_is_felt_since_the_call_was_held():
    run = FakeRun(CRASH | {"when": {"failpoint": UNLINK}, "duration": "2s"})
    run.at(1).schedule.saw_file_point("n2", UNLINK, 1)
    run.at(3).schedule.saw_file_point("n1", UNLINK, 1)
    assert run.end().history() == [(0, "armed"), (3, "applied"), (5, "healed")]
    assert [row.onset_ns for row in run.rows[1:]] == [to_ns(3 - HOLD_S), to_ns(5)]


def test_action_lasts_until_it_has_ended_at_each_node_that_has_it_even_after_the_workload():
    administrator = FakeAdministrator()
    run = FakeRun({"kind": "operator", "target": "all", "command": "compact"}, administrator=administrator).at(1)
    administrator.end_action_at["n1"]()
    run.end().at(22)
    administrator.end_action_at["n2"]()
    assert run.history() == [(0, "applied"), (22, "healed")]
    assert run.row("healed").touched == 2


def test_interruption_does_not_wait_for_an_action():
    run = FakeRun({"kind": "operator", "target": "n1", "command": "compact"}, administrator=FakeAdministrator())
    run.at(1).schedule.end_load(is_early=True)
    assert run.history() == [(0, "applied"), (1, "healed")]


@pytest.mark.parametrize(("command", "is_crash"), [("upgrade", True), ("compact", False)])
def test_action_counts_as_a_crash_if_it_restarts_any_node(command, is_crash):
    run = FakeRun({"kind": "operator", "target": "all", "command": command}, administrator=FakeAdministrator())
    assert run.row("applied").is_crash_start == is_crash


def test_command_without_a_target_runs_once_and_counts_as_an_effect():
    run = FakeRun({"kind": "command", "start": ["break"], "end": ["repair"], "timeout": "3s", "duration": "2s"}).end()
    assert run.calls == [(0, "begin_command", 0, ["break"], ["repair"], 3), (2, "end_command", 0)]
    assert run.row("healed").touched == 1


def test_command_waits_for_its_targets_and_runs_for_each():
    fault = {"kind": "command", "start": ["stop-{name}"], "end": ["start-{name}"], "target": ["n1", "leader"]}
    run = FakeRun(fault, administrator=FakeAdministrator())
    run.at(1).emit("n2", "became_leader")
    assert run.calls == [(1, "begin_command", 0, [f"stop-{node}"], [f"start-{node}"], 10) for node in ("n1", "n2")]
