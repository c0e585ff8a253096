"""Local transactions: atomicity, row locks, durability, and recovery of prepared transactions.

A prepared transaction has a global ID, `gid`. It is in doubt until it is committed or rolled back.

`node` is the node n1 in memory, and `node.probe` is its role, through which a test makes calls.
"""

import pytest
import trio

from chaosctl.node.messages import RpcError
from chaosctl.node.pattern import Options
from chaosctl.node.role import LockTimeout
from tests.node.fake_host import Probe, in_virtual_time, make_pattern

pytestmark = in_virtual_time

LOCK_TIMEOUT_S = 0.5

SYNC_S = 1.0
"""The duration of a sync on a slow disk, in virtual time."""


class ShortLockTimeout(Options):
    lock_timeout: float = LOCK_TIMEOUT_S


class Refused(Exception):
    """A business rule said no."""


@pytest.fixture
async def node(bench):
    """A started node whose database has the rows a and b, both 100."""
    node = bench(pattern=make_pattern({"probe": Probe}, options=ShortLockTimeout))
    await node.start()
    async with node.probe.database.transaction() as tx:
        await tx.put("a", 100)
        await tx.put("b", 100)
    return node


async def read_row(node, key):
    async with node.probe.database.transaction() as tx:
        return await tx.get(key, int)


async def prepare_rows(node, gid="g1", **rows):
    """Write `rows` in a transaction, and leave it in doubt."""
    async with node.probe.database.transaction(gid=gid) as tx:
        for key, value in rows.items():
            await tx.put(key, value)
        await tx.prepare()


# Atomicity and isolation.


async def test_transaction_is_durable_when_its_block_ends(node):
    await node.restart()
    assert (await read_row(node, "a"), await read_row(node, "c")) == (100, None)


async def test_transaction_writes_all_its_rows_in_one_sync(node):
    assert sorted(node.disk.syncs[0]) == ["probe/db/row/a", "probe/db/row/b"]


async def test_transaction_that_only_reads_does_not_sync(node):
    await read_row(node, "a")
    assert len(node.disk.syncs) == 1


async def test_transaction_that_raises_changes_nothing_and_frees_its_rows(node):
    async def refuse():
        async with node.probe.database.transaction() as tx:
            await tx.put("a", 0)
            raise Refused

    with pytest.raises(Refused):
        await refuse()
    assert await read_row(node, "a") == 100


async def test_transaction_that_is_timed_out_changes_nothing_and_frees_its_rows(node):
    with node.probe.timeout(1.0):
        async with node.probe.database.transaction() as tx:
            await tx.put("a", 0)
            await trio.sleep_forever()
    assert await read_row(node, "a") == 100


async def test_uncommitted_writes_are_private(node):
    async with node.probe.database.transaction() as tx, node.probe.database.transaction() as other:
        await tx.put("a", 1)
        await tx.delete("b")
        await tx.put("c", 3)
        assert (await tx.get("a", int), await tx.get("b", int, 0)) == (1, 0)
        assert await tx.scan("", int) == {"a": 1, "c": 3}
        assert await other.scan("", int) == {"a": 100, "b": 100}


async def test_row_is_shown_to_others_only_when_it_is_durable(node, nursery):
    node.disk.latency_s = SYNC_S
    async with node.probe.database.transaction() as other:

        async def write():
            async with node.probe.database.transaction() as tx:
                await tx.put("a", 1)

        nursery.start_soon(write)
        await trio.sleep(0.9 * SYNC_S)
        assert (await other.scan("a", int)) == {"a": 100}
        await trio.sleep(0.2 * SYNC_S)
        assert (await other.scan("a", int)) == {"a": 1}


async def test_rows_are_hidden_from_the_store(node):
    assert not node.probe.store.scan("", int)


# Row locks.


async def test_locks_are_granted_in_order(node, nursery):
    order = []

    async def add(name, seconds):
        async with node.probe.database.transaction() as tx:
            value = await tx.get("a", int)
            await trio.sleep(seconds)
            await tx.put("a", value + 1)
            order.append(name)

    for name, seconds in (("first", 0.3), ("second", 0.1), ("third", 0.0)):
        nursery.start_soon(add, name, seconds)
        await node.settle()
    await trio.sleep(1)
    assert order == ["first", "second", "third"]
    assert await read_row(node, "a") == 103


async def test_lock_wait_times_out(node):
    async with node.probe.database.transaction() as holder:
        await holder.put("a", 1)
        start_time = trio.current_time()
        with pytest.raises(LockTimeout, match="a stayed locked"):
            await read_row(node, "a")
        assert trio.current_time() - start_time == pytest.approx(LOCK_TIMEOUT_S)
    assert await read_row(node, "a") == 1


async def test_cancelled_waiter_is_skipped(node, nursery):
    async with node.probe.database.transaction() as holder:
        await holder.get("a", int)
        with node.probe.timeout(0.1):
            await read_row(node, "a")
        nursery.start_soon(read_row, node, "a")
        await node.settle()
    assert await read_row(node, "a") == 100


# Prepared transactions.


async def test_prepared_transaction_shows_nothing_and_keeps_its_rows_locked(node):
    await prepare_rows(node, a=1)
    assert node.probe.database.prepared() == ["g1"]
    async with node.probe.database.transaction() as tx:
        assert await tx.scan("a", int) == {"a": 100}
    with pytest.raises(LockTimeout):
        await read_row(node, "a")


async def test_prepared_transaction_is_in_doubt_after_a_crash_with_its_rows_locked(node):
    async with node.probe.database.transaction(gid="g1") as tx:
        await tx.get("b", int)
        await tx.put("a", 1)
        await tx.prepare()
    await node.restart()
    assert node.probe.database.prepared() == ["g1"]
    for key in ("a", "b"):
        with pytest.raises(LockTimeout):
            await read_row(node, key)


@pytest.mark.parametrize("crashes", [False, True], ids=["while running", "after a crash"])
async def test_prepared_transaction_is_committed_once_and_durably(node, crashes):
    await prepare_rows(node, a=1, c=3)
    if crashes:
        await node.restart()
    assert await node.probe.database.commit_prepared("g1")
    assert not await node.probe.database.commit_prepared("g1")
    await node.restart()
    assert (await read_row(node, "a"), await read_row(node, "c"), node.probe.database.prepared()) == (1, 3, [])


@pytest.mark.parametrize("crashes", [False, True], ids=["while running", "after a crash"])
async def test_prepared_transaction_is_rolled_back_once_and_durably(node, crashes):
    await prepare_rows(node, a=1)
    if crashes:
        await node.restart()
    assert await node.probe.database.rollback_prepared("g1")
    assert not await node.probe.database.commit_prepared("g1")
    await node.restart()
    assert (await read_row(node, "a"), node.probe.database.prepared()) == (100, [])


async def test_deletion_is_prepared_and_committed_like_any_write(node):
    async with node.probe.database.transaction(gid="g1") as tx:
        await tx.delete("a")
        await tx.prepare()
    await node.restart()
    await node.probe.database.commit_prepared("g1")
    await node.restart()
    assert await read_row(node, "a") is None


async def test_gids_in_doubt_are_listed_oldest_first_also_after_a_crash(node):
    for gid, row in (("g9", "a"), ("g1", "b"), ("g5", "c")):
        await prepare_rows(node, gid, **{row: 1})
    assert node.probe.database.prepared() == ["g9", "g1", "g5"]
    await node.restart()
    await prepare_rows(node, "g0", d=1)
    assert node.probe.database.prepared() == ["g9", "g1", "g5", "g0"]


async def test_crash_before_a_prepare_is_synced_leaves_nothing_in_doubt(node, nursery):
    node.disk.latency_s = SYNC_S
    nursery.start_soon(prepare_rows, node)
    await trio.sleep(SYNC_S / 2)
    assert node.probe.database.prepared() == []
    await node.restart()
    assert node.probe.database.prepared() == []


async def test_second_commit_of_a_gid_is_not_answered_before_the_first_is_durable(node, nursery):
    await prepare_rows(node, a=1)
    node.disk.latency_s = SYNC_S
    nursery.start_soon(node.probe.database.commit_prepared, "g1")
    await trio.sleep(SYNC_S / 4)
    syncs_before = len(node.disk.syncs)
    assert not await node.probe.database.commit_prepared("g1")
    assert len(node.disk.syncs) == syncs_before + 1


async def test_rollback_waits_for_a_running_prepare(node, nursery):
    node.disk.latency_s = SYNC_S
    nursery.start_soon(prepare_rows, node, "g1")
    await trio.sleep(SYNC_S / 2)
    assert await node.probe.database.rollback_prepared("g1")
    assert node.probe.database.prepared() == []


async def test_gid_that_is_in_doubt_cannot_be_prepared_again(node):
    await prepare_rows(node, a=1)
    with pytest.raises(RpcError, match="already prepared"):
        await prepare_rows(node, b=1)
    assert await read_row(node, "b") == 100


async def test_prepared_transaction_takes_no_further_writes(node):
    async def write_after_prepare():
        async with node.probe.database.transaction(gid="g1") as tx:
            await tx.prepare()
            await tx.put("a", 1)

    with pytest.raises(RuntimeError, match="begin a new one"):
        await write_after_prepare()
    assert node.probe.database.prepared() == ["g1"]


# Commits and the feed of changes.


async def test_timeout_does_not_interrupt_a_commit(node):
    node.disk.latency_s = SYNC_S
    with node.probe.timeout(SYNC_S / 2) as scope:
        async with node.probe.database.transaction() as tx:
            await tx.put("a", 1)
    assert scope.cancelled_caught
    await trio.sleep(SYNC_S)
    assert await read_row(node, "a") == 1


async def test_transaction_and_the_store_are_written_by_the_same_sync(node):
    async with node.probe.database.transaction() as tx:
        await tx.put("a", 1)
        node.probe.store.put("inbox/m1", "seen")
    assert sorted(node.disk.syncs[-1]) == ["probe/db/row/a", "probe/inbox/m1"]


async def test_changes_are_the_rows_written_since_the_cursor_and_all_rows_after_a_restart(node):
    async def changes(since):
        async with node.probe.database.transaction() as tx:
            return await tx.changes("inbox", int, since)

    async with node.probe.database.transaction() as tx:
        await tx.put("inbox/kept", 1)
        await tx.put("inbox/gone", 2)
    first = await changes(None)
    assert (first.rows, first.is_whole_table) == ({"kept": 1, "gone": 2}, True)

    async with node.probe.database.transaction() as tx:
        await tx.delete("inbox/gone")
        await tx.put("inbox/new", 3)
        await tx.put("outbox/other", 4)
    second = await changes(first.cursor)
    assert (second.rows, second.deleted, second.is_whole_table) == ({"new": 3}, ["gone"], False)

    await node.restart()
    third = await changes(second.cursor)
    assert (third.rows, third.is_whole_table) == ({"kept": 1, "new": 3}, True)
