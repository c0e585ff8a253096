"""`SqlDatabase` on real servers: durability, locks, prepared transactions, durable events and disconnects.

The `server` fixture (conftest.py) runs each test on PostgreSQL and on MariaDB. An incarnation is one life of a
node, so a second `incarnation` block on the same disk is a restart. A `gid` identifies a prepared transaction.
A durable event must reach the runner exactly if the change that it reports took effect.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from chaosctl.backends.connection import ServerLink, load_dialect
from chaosctl.backends.sql import SqlDatabase
from chaosctl.node.events import Events
from chaosctl.node.host import NodeClock, Settings
from chaosctl.node.messages import RpcError
from chaosctl.node.points import Points
from chaosctl.node.role import LockTimeout
from chaosctl.node.store import NodeStore
from chaosctl.node.wire import Composer
from tests.conftest import HANG_TIMEOUT_S

pytestmark = [pytest.mark.processes, pytest.mark.thorough]


MAX_PREPARED_TRANSACTIONS = 50
"""The limit with which chaosctl starts PostgreSQL."""


class Disk:
    """An in-memory disk that outlives incarnations."""

    def __init__(self):
        self.data = {}

    def load(self, lost):
        assert not lost
        return dict(self.data)

    async def commit(self, writes, seconds):
        await trio.sleep(seconds)
        for key, value in writes.items():
            if value is None:
                self.data.pop(key, None)
            else:
                self.data[key] = value


def host_with(disk):
    """Return a minimal fake of a node's host."""
    return SimpleNamespace(
        disk=disk,
        now_ns=lambda: 0,
        timeout=trio.move_on_after,
        recall_points=dict,
        is_drained=lambda: False,
    )


@asynccontextmanager
async def incarnation(server, disk, role, number=0, lock_timeout=0.2):
    """Yield one incarnation of a node with its database. `sent` collects its lines to the runner."""
    host = host_with(disk)
    store = NodeStore(host, 0.0, 0)
    sent = []
    events = Events(Settings(events=True, incarnation=number), Composer("n1", ("n1",), number), store, sent.append)

    async def die(why):
        raise AssertionError(why)

    points = Points(host, [], lambda _: None, die)
    shared = SimpleNamespace(store=store, points=points, events=events, clock=NodeClock(host))
    link = ServerLink()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(store.commit_forever, die)
        database = SqlDatabase(shared, role, lock_timeout, server, link)
        with trio.fail_after(HANG_TIMEOUT_S):
            await database.open()
        yield SimpleNamespace(
            database=database,
            link=link,
            sent=sent,
            emit=lambda name: events.emit("n1", role, name, {}, durable=True),
        )
        nursery.cancel_scope.cancel()


@pytest.fixture
def role(request):
    """Return a role name of this test alone, because all tests share a server."""
    return f"role-{request.node.name}"


async def write(database, key, value):
    async with database.transaction() as tx:
        await tx.put(key, value)


async def read(database, key):
    async with database.transaction() as tx:
        return await tx.get(key, int)


async def prepare(database, key, value, gid, then=None):
    async with database.transaction(gid=gid) as tx:
        await tx.put(key, value)
        await tx.prepare(then=then)


async def write_and_raise(database, key, value):
    async with database.transaction() as tx:
        await tx.put(key, value)
        raise ZeroDivisionError


async def emit_and_raise(node):
    async with node.database.transaction():
        node.emit("moved")
        raise ZeroDivisionError


async def disconnect_between_writes(node):
    async with node.database.transaction() as tx:
        await tx.put("w3", 1)
        node.link.cut(heal=False)
        await tx.put("w4", 1)


def event_names(sent):
    """Return which of the three events of these tests occur in the lines `sent`."""
    return [name for name in ("prepared", "committed", "moved") if any(f'"{name}"'.encode() in line for line in sent)]


@pytest.mark.trio
async def test_only_committed_transactions_survive_a_restart(server, role):
    disk = Disk()
    async with incarnation(server, disk, role) as node:
        await write(node.database, "a1", 1)
        with pytest.raises(ZeroDivisionError):
            await write_and_raise(node.database, "a1", 9)
        async with node.database.transaction() as tx:
            await tx.put("a2", 2)
            assert await tx.scan("a", int) == {"a1": 1, "a2": 2}
    async with incarnation(server, disk, role, 1) as node:
        assert (await read(node.database, "a1"), await read(node.database, "a2")) == (1, 2)
        async with node.database.transaction() as tx:
            await tx.delete("a2")
            assert await tx.get("a3", int, 7) == 7


@pytest.mark.trio
async def test_a_prepared_transaction_keeps_its_lock_across_a_restart(server, role):
    disk, gid = Disk(), f"g-{role}"
    async with incarnation(server, disk, role) as node:
        await write(node.database, "p1", 1)
        await prepare(node.database, "p1", 2, gid, then=lambda: node.emit("prepared"))
        assert event_names(node.sent) == ["prepared"]
    async with incarnation(server, disk, role, 1) as node:
        assert gid in node.database.prepared()
        with pytest.raises(LockTimeout):
            await read(node.database, "p1")
        assert await node.database.commit_prepared(gid, then=lambda: node.emit("committed"))
        assert "committed" in event_names(node.sent)
        assert not await node.database.commit_prepared(gid)
        assert await read(node.database, "p1") == 2


@pytest.mark.trio
async def test_the_event_of_a_finished_commit_is_sent_after_a_crash(server, role):
    disk, gid = Disk(), f"g-{role}"
    async with incarnation(server, disk, role) as node:
        await prepare(node.database, "p2", 2, gid)
        await node.database._intents.record("committed", gid, lambda: node.emit("committed"))
        await node.database._finisher_pool.call_until_answered(
            lambda raw: node.database.dialect.finish(raw, gid, commits=True)
        )
        assert event_names(node.sent) == []
    async with incarnation(server, disk, role, 1) as node:
        assert event_names(node.sent) == ["committed"]


@pytest.mark.trio
async def test_the_event_of_an_unfinished_commit_is_discarded(server, role):
    disk, gid = Disk(), f"g-{role}"
    async with incarnation(server, disk, role) as node:
        await prepare(node.database, "p3", 2, gid)
        await node.database._intents.record("committed", gid, lambda: node.emit("committed"))
    async with incarnation(server, disk, role, 1) as node:
        assert event_names(node.sent) == []
        assert await node.database.rollback_prepared(gid)


@pytest.mark.trio
async def test_a_rollback_discards_its_events(server, role):
    async with incarnation(server, Disk(), role) as node:
        with pytest.raises(ZeroDivisionError):
            await emit_and_raise(node)
        assert event_names(node.sent) == []
        async with node.database.transaction() as tx:
            await tx.put("a", 1)
            node.emit("moved")
        assert event_names(node.sent) == ["moved"]


@pytest.mark.trio
async def test_one_prepared_transaction_too_many_is_refused(server, role):
    if server.startswith("mariadb"):
        pytest.skip("MariaDB has no such limit")
    async with incarnation(server, Disk(), role) as node:
        gids = [f"g{number}-{role}" for number in range(MAX_PREPARED_TRANSACTIONS + 1)]
        with trio.fail_after(HANG_TIMEOUT_S):
            for number, gid in enumerate(gids[:-1]):
                await prepare(node.database, f"row{number}", 1, gid)
            with pytest.raises(RpcError, match="maximum number of prepared transactions"):
                await prepare(node.database, "extra-row", 1, gids[-1])
            for gid in gids[:-1]:
                await node.database.rollback_prepared(gid)
        assert node.database.prepared() == []


@pytest.mark.trio
async def test_a_lock_wait_can_be_cancelled(server, role):
    async with incarnation(server, Disk(), role, lock_timeout=30.0) as node:
        async with node.database.transaction() as holder:
            await holder.put("c", 1)
            with trio.move_on_after(0.1) as timeout, trio.fail_after(HANG_TIMEOUT_S):
                await read(node.database, "c")
            assert timeout.cancelled_caught
        assert await read(node.database, "c") == 1


@pytest.mark.trio
async def test_a_disconnect_fails_new_transactions_and_delays_decisions(server, role):
    gid = f"g-{role}"
    async with incarnation(server, Disk(), role) as node, trio.open_nursery() as nursery:
        await prepare(node.database, "w1", 1, gid)
        await write(node.database, "w2", 1)
        node.link.cut(heal=False)
        with trio.fail_after(HANG_TIMEOUT_S), pytest.raises(RpcError, match="the database is gone"):
            await write(node.database, "w2", 2)
        nursery.start_soon(node.database.commit_prepared, gid)
        await trio.sleep(0.1)
        node.link.cut(heal=True)
        with trio.fail_after(HANG_TIMEOUT_S):
            while node.database._busy:
                await node.database._busy[gid].wait()
        assert (await read(node.database, "w1"), await read(node.database, "w2")) == (1, 1)


@pytest.mark.trio
async def test_a_disconnect_aborts_the_transaction_and_frees_its_locks(server, role):
    async with incarnation(server, Disk(), role, lock_timeout=5.0) as node:
        with pytest.raises(RpcError, match="the database is gone"):
            await disconnect_between_writes(node)
        node.link.cut(heal=True)
        await write(node.database, "w3", 2)
        assert await read(node.database, "w3") == 2


COMMITS_PER_CLIENT = 125
"""With eight clients, enough to hit MariaDB's bug about five times."""


def test_no_acknowledged_commit_is_lost(server):
    """MariaDB 10.11 loses one in 200 if it is told to commit while the connection that prepared it ends."""
    kind, _, address = server.partition(":")
    database = load_dialect(kind)(address, "commits")

    def commit_many(client):
        finisher = database.connect()
        for number in range(COMMITS_PER_CLIENT):
            gid = f"many-{client}-{number}"
            preparer = database.connect()
            database.begin(preparer, gid, 1.0)
            database.put(preparer, {gid: b"1"})
            database.prepare(preparer, gid)
            preparer.close()
            assert database.finish(finisher, gid, commits=True)
        return len(database.scan(finisher, f"many-{client}-"))

    first = database.connect()
    database.open(first)
    first.close()
    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(commit_many, range(8))) == [COMMITS_PER_CLIENT] * 8
