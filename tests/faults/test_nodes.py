"""Crash, pause, clock, disk and operator faults, alone and overlapping.

`FakeRun` applies `[[faults]]` tables, given as dicts, to fake nodes. `run.calls` lists what was done to those:

    (seconds, "crash", node)                          likewise "pause", "resume" and "cut_power"
    (seconds, "restart", node, disk mode, lost syncs)
    (seconds, "send", node, control message)
"""

from typing import Any

import pytest

from chaosctl.node.messages import DisconnectDatabase, ImpairDisk, Message, OperatorCommand, SetClock
from chaosctl.support.units import NS_PER_S
from tests.faults.fake_run import WORKLOAD_END_S, FakeRun

CRASH = {"kind": "crash", "target": "n1"}
PAUSE = {"kind": "pause", "target": "n1"}
CLOCK = {"kind": "clock", "target": "n2"}


def actions(run: FakeRun) -> list[str]:
    """Return each action on a node as "seconds method node"."""
    return [f"{seconds:g} {method} {node}" for seconds, method, node, *_ in run.calls]


def control_messages(run: FakeRun) -> list[Message]:
    """Return the control messages that nodes received."""
    return [arguments[0] for _, method, _, *arguments in run.calls if method == "send"]


def affected_counts(run: FakeRun) -> dict[str, int]:
    """Return how many nodes each fault affected, by its name."""
    return {row.name: row.touched for row in run.rows if row.phase == "healed"}


# Crashes, pauses and operator commands.


def test_crashed_node_restarts_after_the_given_time() -> None:
    run = FakeRun({**CRASH, "at": "1s", "restart_after": "2s"}).end()
    assert run.calls == [(1, "crash", "n1"), (3, "restart", "n1", "keep", 0)]
    assert affected_counts(run) == {"crash": 1}


@pytest.mark.parametrize(
    ("keys", "restart_s"),
    [({"duration": "4s"}, 4), ({}, WORKLOAD_END_S)],
    ids=["after its duration", "with the workload"],
)
def test_crashed_node_restarts_when_the_fault_ends(keys: dict[str, str], restart_s: int) -> None:
    assert FakeRun({**CRASH, **keys}).end().calls[-1][:3] == (restart_s, "restart", "n1")


@pytest.mark.parametrize(
    ("keys", "disk"),
    [({"disk": "wipe"}, ("wipe", 0)), ({"disk": "lose-tail", "lost": 3}, ("lose-tail", 3)), ({}, ("keep", 0))],
    ids=["wipe", "lose-tail", "default"],
)
def test_restart_applies_the_disk_mode(keys: dict[str, Any], disk: tuple[str, int]) -> None:
    assert FakeRun({**CRASH, **keys}).end().calls[-1][3:] == disk


def test_overlapping_crashes_restart_once_with_the_worst_disk_mode() -> None:
    first = {**CRASH, "name": "first", "at": "1s", "duration": "2s", "disk": "wipe"}
    run = FakeRun(first, {**CRASH, "name": "second", "at": "2s", "duration": "3s"}).end()
    assert run.calls == [(1, "crash", "n1"), (5, "restart", "n1", "wipe", 0)]
    assert affected_counts(run) == {"first": 1, "second": 1}


def test_power_loss_applies_to_a_crashed_node() -> None:
    cut = {**CRASH, "name": "cut", "at": "2s", "duration": "1s", "disk": "lose-unsynced"}
    run = FakeRun({**CRASH, "name": "crash", "at": "1s", "duration": "3s"}, cut).end()
    assert run.calls == [(1, "crash", "n1"), (2, "cut_power", "n1"), (4, "restart", "n1", "lose-unsynced", 0)]


def test_nested_crash_has_no_effect() -> None:
    inner = {**CRASH, "name": "inner", "at": "2s", "duration": "1s"}
    run = FakeRun({**CRASH, "name": "outer", "at": "1s", "duration": "5s"}, inner).end()
    assert affected_counts(run) == {"inner": 0, "outer": 1}
    assert actions(run) == ["1 crash n1", "6 restart n1"]


def test_pause_that_outlasts_a_crash_stops_the_new_process() -> None:
    run = FakeRun({**PAUSE, "duration": "9s"}, {**CRASH, "at": "2s", "restart_after": "1s"}).end()
    assert actions(run) == ["0 pause n1", "2 crash n1", "3 restart n1", "3 pause n1", "9 resume n1"]
    assert affected_counts(run) == {"pause": 1, "crash": 1}


def test_crash_keeps_a_node_down_whose_restart_was_pending() -> None:
    run = FakeRun({**CRASH, "at": "1s", "duration": "2s"})
    run.control.down.add("n1")
    run.at(2).control.start("n1")
    assert actions(run.end()) == ["2 crash n1", "3 restart n1"]
    assert affected_counts(run) == {"crash": 1}


@pytest.mark.parametrize(
    ("outer", "inner", "count"),
    [
        ({}, {"disk": "wipe"}, 1),
        ({}, {"disk": "lose-tail"}, 1),
        ({"disk": "lose-tail"}, {"disk": "lose-tail", "lost": 2}, 1),
        ({"disk": "lose-tail"}, {"disk": "lose-tail"}, 0),
        ({"disk": "wipe"}, {"disk": "lose-tail"}, 0),
    ],
)
def test_nested_crash_has_an_effect_if_it_erases_more(outer, inner, count) -> None:
    run = FakeRun(CRASH | outer, CRASH | inner | {"name": "inner", "at": "2s", "duration": "1s"}).end()
    assert affected_counts(run)["inner"] == count


def test_end_of_a_pause_does_not_resume_a_crashed_node() -> None:
    run = FakeRun(PAUSE | {"duration": "2s"}, CRASH | {"at": "1s"}).at(3)
    assert actions(run) == ["0 pause n1", "1 crash n1"]


def test_pausing_a_crashed_node_has_no_effect() -> None:
    run = FakeRun(CRASH, {**PAUSE, "at": "1s", "duration": "1s"}).end()
    assert actions(run) == ["0 crash n1", f"{WORKLOAD_END_S} restart n1"]
    assert affected_counts(run)["pause"] == 0


def test_overlapping_pauses_resume_when_the_last_ends() -> None:
    run = FakeRun({**PAUSE, "name": "one", "duration": "3s"}, {**PAUSE, "name": "two", "at": "1s", "duration": "4s"})
    assert actions(run.end()) == ["0 pause n1", "5 resume n1"]
    assert affected_counts(run) == {"one": 1, "two": 1}


def test_operator_command_goes_once_to_each_running_node() -> None:
    command = {"kind": "operator", "target": "all", "command": "promote", "arguments": {"to": "n2"}, "at": "1s"}
    run = FakeRun(CRASH, command, nodes=3)
    body = OperatorCommand(command="promote", arguments={"to": "n2"})
    assert run.at(1).calls[1:] == [(1, "send", "n2", body), (1, "send", "n3", body)]
    assert run.history("operator") == [(1, "applied"), (1, "healed")]
    assert affected_counts(run) == {"operator": 2}


@pytest.mark.parametrize("elected_s", [0, 1.5])
@pytest.mark.parametrize("duration", ["3s", {"random": ["3s", "9s"]}])
def test_head_start_counts_back_from_the_end_of_the_isolation(elected_s, duration):
    run = FakeRun({"kind": "pause", "target": "leader", "duration": duration, "head_start": "1s"})
    run.at(elected_s).emit("n1", "became_leader")
    resume_ns = run.end().row("healed").time - NS_PER_S
    assert run.calls == [(elected_s, "pause", "n1"), (resume_ns / NS_PER_S, "resume", "n1")]
    assert run.row("applied").resume_ns == resume_ns


def test_pause_never_starts_if_only_its_head_start_is_left():
    run = FakeRun({"kind": "pause", "target": "leader", "duration": "3s", "head_start": "1s"})
    run.at(2).emit("n1", "became_leader")
    assert run.end().history() == [(WORKLOAD_END_S, "never")]


def test_head_start_separates_the_targets_only_from_the_other_nodes():
    run = FakeRun({"kind": "pause", "target": ["n1", "n2"], "duration": "3s", "head_start": "1s"}).at(2.5)
    links = [("n1", "n3"), ("n3", "n2"), ("n1", "n2"), ("n3", "n4"), ("c3", "n1"), ("n1", "c3")]
    assert [link for link in links if run.send(*link).dropped] == links[:2]


# Clocks.


def test_clock_is_reset_when_the_fault_ends() -> None:
    run = FakeRun({**CLOCK, "offset": "-5s", "drift": 0.1, "duration": "2s"}).end()
    wrong = SetClock(offset=-5.0, rate=1.1)
    right = SetClock(offset=0.0, rate=1.0, since_ns=2_000_000_000, drifted=pytest.approx(0.2))
    assert run.calls == [(0, "send", "n2", wrong), (2, "send", "n2", right)]


def test_clock_offsets_add_and_rates_multiply() -> None:
    long = {**CLOCK, "name": "long", "offset": "1s", "drift": 1.0}
    run = FakeRun(long, {**CLOCK, "name": "short", "offset": "9s", "drift": 0.5, "at": "1s", "duration": "1s"}).end()
    assert [(seconds, body.offset, body.rate) for seconds, _, _, body in run.calls] == [
        (0, 1, 2),
        (1, 10, 3),
        (2, 1, 2),
        (WORKLOAD_END_S, 0, 1),
    ]


def test_restarted_node_keeps_the_offset_of_an_earlier_drift() -> None:
    run = FakeRun({**CLOCK, "drift": 0.5, "duration": "2s"}, {**CLOCK, "drift": -0.5, "at": "4s", "duration": "1s"})
    run.at(5.5).control.start("n2")
    assert run.calls[-1] == (5.5, "send", "n2", SetClock(offset=0, rate=1, since_ns=5_500_000_000, drifted=0.5))


def test_clock_fault_survives_a_crash() -> None:
    run = FakeRun({**CLOCK, "offset": "9s"}, {**CRASH, "target": "n2", "at": "1s", "restart_after": "1s"}).at(3)
    assert actions(run) == ["0 send n2", "1 crash n2", "2 restart n2", "2 send n2"]
    assert control_messages(run)[-1].offset == 9.0


def test_clock_fault_survives_an_exit() -> None:
    run = FakeRun({**CLOCK, "offset": "9s", "duration": "5s"}).at(1)
    run.control.down.add("n2")
    run.control.start("n2")
    assert actions(run) == ["0 send n2", "1 send n2"]
    run.at(6).control.start("n2")
    assert actions(run)[2:] == ["5 send n2"]  # Its clock is right by then, and stays so.


def test_pause_survives_an_exit() -> None:
    run = FakeRun({**PAUSE, "target": "n2", "duration": "3s"}, {**CLOCK, "offset": "9s", "at": "1s"}).at(2)
    run.control.down.add("n2")
    run.control.start("n2")
    assert actions(run.at(4)) == ["0 pause n2", "1 send n2", "2 pause n2", "2 send n2", "3 resume n2", "3 send n2"]


# Disks and database servers.


@pytest.mark.parametrize(
    ("keys", "body"),
    [
        ({"mode": "slow", "sync": "50ms"}, {"slow": 0.05}),
        ({"mode": "fsync-error"}, {"fsync_error": True}),
        ({"mode": "full"}, {"full": True}),
    ],
)
def test_disk_fault_is_applied_and_reverted(keys: dict[str, str], body: dict[str, Any]) -> None:
    run = FakeRun({"kind": "disk", "target": "n3", "duration": "1s", **keys}).end()
    assert control_messages(run) == [ImpairDisk(**body), ImpairDisk()]


def test_node_that_exited_restarts_when_the_disk_fault_ends() -> None:
    run = FakeRun({"kind": "disk", "target": "n3", "mode": "full", "duration": "4s"})
    run.at(1).control.down.add("n3")
    assert run.end().calls[-1] == (4, "restart", "n3", "keep", 0)


def test_end_of_a_disk_fault_does_not_end_a_crash() -> None:
    disk = {"kind": "disk", "target": "n1", "mode": "full", "duration": "4s"}
    run = FakeRun(disk, {**CRASH, "at": "1s", "restart_after": "6s"}).end()
    assert [call for call in run.calls if call[1] == "restart"] == [(7, "restart", "n1", "keep", 0)]


PAUSE_OF_N3 = {"kind": "pause", "name": "frozen", "target": "n3", "at": "1s", "duration": "3s"}
SYNC_ERROR_OF_N3 = {"kind": "disk", "name": "failing", "target": "n3", "mode": "fsync-error", "at": "2s"}


def test_disk_fault_affects_a_paused_node_when_it_resumes() -> None:
    run = FakeRun(PAUSE_OF_N3, {**SYNC_ERROR_OF_N3, "duration": "4s"}).end()
    assert actions(run) == ["1 pause n3", "2 send n3", "4 resume n3", "4 send n3", "6 send n3"]
    assert affected_counts(run) == {"frozen": 1, "failing": 1}


def test_disk_fault_within_a_pause_has_no_effect() -> None:
    run = FakeRun(PAUSE_OF_N3, {**SYNC_ERROR_OF_N3, "duration": "1s"}).end()
    assert control_messages(run) == [ImpairDisk(fsync_error=True), ImpairDisk()]
    assert affected_counts(run) == {"frozen": 1, "failing": 0}


def test_server_disk_stays_full_until_the_last_fault_ends() -> None:
    full = {"kind": "disk", "mode": "full", "target": "n1-db"}
    first = {**full, "name": "first", "at": "1s", "duration": "2s"}
    run = FakeRun(first, {**full, "name": "second", "at": "2s", "duration": "3s"}, servers=("n1-db",)).end()
    assert actions(run) == ["1 fill n1-db", "2 fill n1-db", "5 free n1-db"]
    assert affected_counts(run) == {"first": 1, "second": 1}


def test_node_is_notified_when_a_disconnect_starts_and_ends() -> None:
    run = FakeRun({"kind": "disconnect", "target": "n2-db", "duration": "2s"}, servers=("n2-db",)).end()
    assert [call[1:3] for call in run.calls] == [("send", "n2"), ("send", "n2")]
    assert control_messages(run) == [DisconnectDatabase(), DisconnectDatabase(heal=True)]


DISK_FAULTS = [
    {"kind": "disk", "target": "n1", "name": "full", "mode": "full", "duration": "4s"},
    {"kind": "disk", "target": "n1", "name": "error", "mode": "fsync-error", "duration": "2s"},
    {"kind": "disk", "target": "n1", "name": "slow", "mode": "slow", "sync": "9s", "duration": "5s"},
    {"kind": "disk", "target": "n1", "name": "slower", "mode": "slow", "sync": "1s", "duration": "3s"},
]


def test_delays_of_a_disk_add_up_beside_its_latest_error_also_after_a_restart():
    run = FakeRun(*DISK_FAULTS)
    run.at(1).control.start("n1")
    assert {seconds: message for seconds, *_, message in run.end().calls} == {
        0: ImpairDisk(slow=10, fsync_error=True),
        1: ImpairDisk(slow=10, fsync_error=True),
        2: ImpairDisk(slow=10, full=True),
        3: ImpairDisk(slow=9, full=True),
        4: ImpairDisk(slow=9),
        5: ImpairDisk(),
    }


@pytest.mark.parametrize(("is_error", "causes"), [(True, {"error"}), (False, {"slow", "slower"})])
def test_disk_fault_affects_a_real_program_only_if_it_has_hit_a_call(is_error, causes):
    run = FakeRun(*DISK_FAULTS, has_adapters=True)
    run.schedule.saw_disk_effect("n1", is_error=is_error)
    assert {name for name, count in affected_counts(run.end()).items() if count} == causes


@pytest.mark.parametrize(("duration", "count"), [("1s", 0), ("3s", 1)])
@pytest.mark.parametrize("stop", [CRASH, PAUSE])
def test_all_impairments_that_outlast_a_stop_affect_the_node(stop, duration, count):
    clock = {"kind": "clock", "target": "n1", "offset": "1s", "duration": duration}
    counts = affected_counts(FakeRun(stop | {"duration": "2s"}, clock, clock).end())
    assert (counts["clock"], counts["clock-2"]) == (count, count)
