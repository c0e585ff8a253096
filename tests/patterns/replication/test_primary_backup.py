"""Primary-backup: writes need both replicas, each view has one promotion, and an old primary is fenced.

A view is `View(number, primary, backup)`. `entries` maps each key to (number of the write, value).

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

import pytest

from chaosctl.node.messages import RpcError
from chaosctl.patterns.replication.key_value import Write, WriteOk
from chaosctl.patterns.replication.primary_backup import (
    PRIMARY_BACKUP,
    Announce,
    Discarded,
    Entry,
    Join,
    PrimaryBackupOptions,
    Replicate,
    Server,
    StateTransfer,
    View,
)
from tests.conftest import plan_of
from tests.patterns.fake_calls import FakeCalls
from tests.patterns.runs import with_faults, with_script

NODES = ["n1", "n2", "n3"]
FIRST_VIEW = View(1, "n1", "n2")


async def start_server(node: str) -> tuple[Server, FakeCalls]:
    calls = FakeCalls(node, NODES, PrimaryBackupOptions(), ["server"])
    role = Server(calls)
    await role.start()
    calls.log.clear()
    return role, calls


# One server.


@pytest.mark.trio
async def test_unconfirmed_primary_refuses_writes():
    role, calls = await start_server("n1")
    with pytest.raises(RpcError):
        await role.on_write(Write(src="c1", key=0, value=1))
    assert calls.log == []


@pytest.mark.trio
async def test_promoted_backup_serves_once_its_view_is_confirmed():
    role, calls = await start_server("n2")
    await role.on_operator("promote", {})
    assert not role.is_leading
    await role.confirm_view(role.view)
    await role.on_write(Write(src="c1", key=0, value=1))
    assert role.view == View(2, "n2")
    assert calls.replied == [WriteOk()]


@pytest.mark.trio
async def test_second_promotion_begins_no_second_view():
    role, _ = await start_server("n2")
    for _ in range(2):
        await role.on_operator("promote", {})
    assert role.view == View(2, "n2")


@pytest.mark.trio
@pytest.mark.parametrize("node", ["n1", "n3"])
async def test_only_the_backup_can_be_promoted(node):
    role, _ = await start_server(node)
    await role.on_operator("promote", {})
    assert role.view == FIRST_VIEW


@pytest.mark.trio
async def test_promoted_backup_refuses_the_copies_of_the_old_primary():
    role, _ = await start_server("n2")
    await role.on_operator("promote", {})
    with pytest.raises(RpcError):
        await role.on_replicate(Replicate(src="n1", view=FIRST_VIEW, entries={"key/0": Entry(1, 7)}))
    assert role.entries == {}


@pytest.mark.trio
async def test_old_primary_steps_down_and_joins_a_newer_view():
    role, calls = await start_server("n1")
    role.is_leading = True
    await role.on_announce(Announce(src="n2", view=View(2, "n2")))
    assert not role.is_leading
    assert calls.sent == [("n2", Join(view=View(2, "n2")))]


@pytest.mark.trio
@pytest.mark.parametrize("base", [3, 0], ids=["right base", "wrong base"])
async def test_old_primary_reports_only_discarded_writes(base):
    role, calls = await start_server("n1")
    role.save({"key/0": Entry(4, "mine"), "key/1": Entry(3, "both")})
    await role.on_state_transfer(
        StateTransfer(src="n2", view=View(3, "n2", "n1"), entries={"key/1": Entry(3, "both")}, base=base)
    )
    assert ("emit", Discarded(term=1, base=3, writes=1, values=[("0", "mine")]), True, {}) in calls.log
    assert role.entries == {"key/1": Entry(3, "both")}


@pytest.mark.trio
async def test_transfer_that_comes_late_undoes_nothing():
    role, _ = await start_server("n1")
    view = View(3, "n2", "n1")
    await role.on_state_transfer(StateTransfer(src="n2", view=view, entries={}, base=0))
    await role.on_replicate(Replicate(src="n2", view=view, entries={"key/0": Entry(1, 7)}, msg_id=1))
    await role.on_state_transfer(StateTransfer(src="n2", view=view, entries={}, base=0))
    assert role.entries == {"key/0": Entry(1, 7)}


# Whole runs.


@pytest.mark.conformance
def test_asynchronous_failover_loses_writes(simulate):
    run = simulate("primary-backup/asynchronous")
    assert "linearizable" in run.violated
    assert sum(int(event["writes"]) for event in run.events("discarded")) > 0
    assert run.metric("lost-writes") > 0


LAGGING_PAIR = """
duration = "2500ms"
seed = 1
system = { pattern = "primary-backup", nodes = 2, options = { mode = "asynchronous", failover = "automatic" } }
workload = { rate = 50, options = { reads = 0 } }
"""


@pytest.mark.thorough
@pytest.mark.parametrize(("lag_ms", "crash_ms"), [(500, 1010), (500, 1250), (500, 1490), (200, 1010), (0, 1010)])
def test_failover_loses_lag_times_write_rate_whenever_the_crash_comes(lag_ms, crash_ms, simulate):
    crash = {"kind": "crash", "target": "n1", "at": f"{crash_ms}ms", "restart_after": "600ms"}
    run = simulate(LAGGING_PAIR, overrides=[f"system.options.lag={lag_ms}ms", with_faults(crash)])
    discarded = sum(int(event["writes"]) for event in run.events("discarded"))
    # Writes come only almost regularly, so each end of the interval may be off by one.
    assert discarded == pytest.approx(50 * lag_ms / 1000, abs=2)


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    "fault",
    [
        {"kind": "crash", "target": "n1", "at": "500ms", "restart_after": "100ms"},
        {"kind": "crash", "target": "n2", "at": "500ms", "restart_after": "100ms"},
        {"kind": "partition", "shape": "isolate", "target": "n2", "at": "500ms", "duration": "300ms"},
    ],
    ids=["primary restarts", "backup restarts", "partition"],
)
def test_lagging_backup_catches_up_after_a_fault(fault, simulate):
    writes = [{"at": f"{300 + 40 * key}ms", "node": "n1", "f": "write", "value": [key, 1]} for key in range(5)]
    reads = [{"at": f"{2000 + 40 * key}ms", "node": "n2", "f": "read", "value": key} for key in range(5)]
    promotion = {"kind": "operator", "command": "promote", "target": "n2", "at": "1500ms"}
    options = ["system.options.failover=manual", "system.options.lag=100ms"]
    run = simulate(LAGGING_PAIR, overrides=[*options, with_script(*writes, *reads), with_faults(fault, promotion)])
    assert run.verdict == "pass", run.why
    assert not run.events("discarded")


@pytest.mark.conformance
def test_automatic_failover_gives_two_leaders_in_a_partition(simulate):
    split = simulate("primary-backup/automatic-partition")
    crashed = simulate("primary-backup/automatic-crash")
    assert {event["node"] for event in split.events("backup_dropped")} == {"n1", "n2"}
    assert {event["node"] for event in crashed.events("backup_dropped")} == {"n2"}
    assert not crashed.violated


@pytest.mark.parametrize(("failover", "is_safe"), [("manual", True), ("automatic", False)])
def test_only_manual_failover_promises_one_primary_in_a_partition(failover, is_safe):
    plan = plan_of('system.pattern = "primary-backup"', overrides=[f"system.options.failover={failover}"])
    assert ("election-safety" in plan.subject.with_own_checks([])) == is_safe
    assert ("partition" in plan.subject.tolerates) == is_safe


# An operator ends an outage.

PAIR = """
duration = "2s"
system = { pattern = "primary-backup", nodes = 2 }
workload = { rate = 20, timeout = "200ms" }
"""


@pytest.mark.trio
@pytest.mark.parametrize("node", NODES)
async def test_no_server_drops_a_backup_that_it_has_not_heard_since_its_start(node):
    role, _ = await start_server(node)
    await role.on_operator("drop-backup", {})
    assert role.view == FIRST_VIEW


@pytest.mark.thorough
@pytest.mark.parametrize(("crashed", "survivor", "command"), [("n1", "n2", "promote"), ("n2", "n1", "drop-backup")])
def test_declared_command_ends_the_outage_and_the_crashed_copy_rejoins(crashed, survivor, command, simulate):
    targets = dict(PRIMARY_BACKUP.outage_commands({"server": ["n1", "n2"]}))
    faults = with_faults(
        {"kind": "crash", "target": crashed, "at": "300ms", "duration": "1s"},
        {"kind": "operator", "command": command, "target": targets[command], "at": "700ms"},
        # Only a copy that has rejoined can be promoted, and it must have the writes that it missed.
        {"kind": "operator", "command": "promote", "target": crashed, "at": "1700ms"},
    )
    run = simulate(PAIR, overrides=[faults])
    assert run.verdict == "pass", run.why
    assert [event["node"] for event in run.events("backup_dropped")] == [survivor, crashed]
    assert run.metric("downtime") < 0.7
    assert run.metric("lost-writes") == 0
