"""The store: visibility, durability, and concurrent syncs.

`node.disk.syncs` has the writes of each completed sync, under keys of the form "role/key".

`node` is the node n1 in memory, and `node.probe` is its role, through which a test makes calls.
"""

import pytest
import trio

from chaosctl.node.role import Role
from chaosctl.support.units import to_ns
from tests.node.fake_host import Probe, in_virtual_time

pytestmark = in_virtual_time

SYNC_S = 1.0
"""The duration of a sync on a slow disk, in virtual time."""


class OtherProbe(Probe):
    """A second role on the same node."""


@pytest.fixture
async def node(bench):
    """A started node on which every sync takes SYNC_S."""
    node = bench(probe=Probe)
    node.disk.latency_s = SYNC_S
    await node.start()
    return node


# Reads and writes.


async def test_put_is_seen_at_once_and_an_absent_key_gives_the_default(node):
    store = node.probe.store
    store.put("a", 1)
    assert (store.get("a", int), store.get("b", int, 7), store.get("b", int)) == (1, 7, None)
    store.delete("a")
    assert store.get("a", int) is None


async def test_value_is_decoded_to_the_type_asked_for(node):
    node.probe.store.put("ballot", (3, "n1"))
    assert node.probe.store.get("ballot", tuple[int, str]) == (3, "n1")


async def test_put_copies_its_value(node):
    log = [1]
    node.probe.store.put("log", log)
    log.append(2)
    assert node.probe.store.get("log", list[int]) == [1]


async def test_scan_returns_the_keys_under_a_prefix_in_order(node):
    store = node.probe.store
    for key in ("log/2", "log/1", "vote", "log/3"):
        store.put(key, key)
    store.delete("log/3")
    assert list(store.scan("log/", str).items()) == [("log/1", "log/1"), ("log/2", "log/2")]


async def test_roles_do_not_see_each_others_keys(bench):
    node = bench(one=Probe, other=OtherProbe)
    await node.start()
    one, other = Probe.started[-2:]
    one.store.put("key", 1)
    assert other.store.get("key", int) is None
    assert not other.store.scan("", int)


async def test_database_prefix_is_reserved(node):
    with pytest.raises(ValueError, match="database"):
        node.probe.store.put("db/row/a", 1)


# Syncs.


async def test_crash_loses_what_was_not_synced_and_nothing_else(node):
    node.probe.store.put("synced", 1)
    await node.probe.store.sync()
    node.probe.store.put("unsynced", 2)
    await node.restart()
    assert (node.probe.store.get("synced", int), node.probe.store.get("unsynced", int)) == (1, None)


async def test_tuple_is_a_tuple_after_a_restart_too(node):
    node.probe.store.put("ballot", (3, "n1"))
    await node.probe.store.sync()
    await node.restart()
    assert node.probe.store.get("ballot", tuple[int, str]) == (3, "n1")


async def test_sync_with_nothing_to_write_returns_at_once(node):
    start_time = trio.current_time()
    await node.probe.store.sync()
    assert trio.current_time() == start_time
    assert not node.disk.syncs


async def test_sync_that_finds_nothing_dirty_waits_for_the_one_in_flight(node, nursery):
    node.probe.store.put("promised", 1)
    nursery.start_soon(node.probe.store.sync)
    await trio.sleep(SYNC_S / 2)
    await node.probe.store.sync()
    assert len(node.disk.syncs) == 1


async def test_write_made_during_a_sync_belongs_to_the_next(node, nursery):
    store = node.probe.store
    store.put("a", 1)
    nursery.start_soon(store.sync)
    await trio.sleep(SYNC_S / 2)
    store.put("b", 2)
    start_time = trio.current_time()
    await store.sync()
    assert trio.current_time() - start_time == pytest.approx(1.5 * SYNC_S)
    assert [sorted(writes) for writes in node.disk.syncs] == [["probe/a"], ["probe/b"]]


async def test_waiting_syncs_are_batched(node, nursery):
    store = node.probe.store
    for number in range(5):
        store.put(f"{number}", number)
        nursery.start_soon(store.sync)
        await trio.sleep(0.1)
    await store.sync()
    assert len(node.disk.syncs) == 2


async def test_sync_makes_other_roles_writes_durable_too(bench):
    node = bench(one=Probe, other=OtherProbe)
    await node.start()
    one, other = Probe.started[-2:]
    one.store.put("key", 1)
    await other.store.sync()
    assert sorted(node.disk.syncs[0]) == ["one/key"]


async def test_timeout_of_the_role_does_not_stop_a_commit(node):
    node.probe.store.put("a", 1)
    with node.probe.timeout(SYNC_S / 2) as scope:
        await node.probe.store.sync()
    assert scope.cancelled_caught
    await trio.sleep(SYNC_S)
    assert len(node.disk.syncs) == 1


# Disk faults.


@pytest.mark.parametrize("fault", ["fsync_error", "full"])
async def test_failed_sync_ends_the_node_and_never_returns(node, nursery, fault):
    continued = []

    async def sync():
        await node.probe.store.sync()
        continued.append(True)

    node.deliver("runner", type="disk", **{fault: True})
    node.probe.store.put("a", 1)
    nursery.start_soon(sync)
    await trio.sleep(5 * SYNC_S)
    assert "sync failed" in node.host.exit_reason
    assert not node.sent("problem"), "the exit is the ordinary effect of the fault"
    assert not continued


async def test_healed_disk_syncs_again_at_its_old_speed(node):
    node.deliver("runner", type="disk", slow=3.0, full=True)
    node.deliver("runner", type="disk")
    node.probe.store.put("a", 1)
    start_time = trio.current_time()
    await node.probe.store.sync()
    assert trio.current_time() - start_time == pytest.approx(SYNC_S)


async def test_disk_experiment_and_fault_latencies_add_up(bench):
    node = bench(probe=Probe)
    node.disk.latency_s = SYNC_S
    await node.start(disk_sync=0.25)
    node.deliver("runner", type="disk", slow=0.5)
    node.probe.store.put("a", 1)
    start_time = trio.current_time()
    await node.probe.store.sync()
    assert trio.current_time() - start_time == pytest.approx(SYNC_S + 0.25 + 0.5)


async def test_lose_tail_drops_the_last_syncs(node):
    for number in range(3):
        node.probe.store.put("n", number)
        await node.probe.store.sync()
    await node.restart(lose_tail=2)
    assert node.probe.store.get("n", int) == 0


# Reports to the runner, and syncs during the start.


async def test_runner_is_told_of_every_completed_sync(node):
    node.probe.store.put("a", 1)
    node.probe.store.put("b", 1)
    await node.probe.store.sync()
    sync_ns = to_ns(SYNC_S)  # All of it is late, because the configured sync time is 0.
    assert node.sent("synced") == [{"type": "synced", "writes": 2, "duration_ns": sync_ns, "late_ns": sync_ns}]


async def test_nothing_is_reported_if_no_events_are_wanted(bench):
    node = bench(probe=Probe)
    await node.start(events=False)
    node.probe.store.put("a", 1)
    node.probe.emit("voted", durable=True, term=1)
    node.probe.emit("seen")
    await node.probe.store.sync()
    assert [line["body"]["type"] for line in node.host.lines] == ["init_ok"]
    assert sorted(node.disk.syncs[0]) == ["probe/a"]


async def test_role_may_sync_before_it_has_started(bench):
    class Early(Role):
        async def start(self) -> None:
            self.store.put("began", 1)
            await self.store.sync()

    node = bench(early=Early)
    await node.start()
    assert node.sent("init_ok")
    assert len(node.disk.syncs) == 1
