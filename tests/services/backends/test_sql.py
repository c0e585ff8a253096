"""`SqlDatabase` on real servers: durability, locks, prepared transactions, durable events and disconnects.

Each test runs on PostgreSQL and on MariaDB. Leaving a `start_node` block is a crash, and a later block on the same disk
is a restart. A `gid` identifies a prepared transaction. All tests share one table, so each uses keys of its own.

A durable event must reach the runner exactly if the change that it reports took effect.
"""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from chaosctl.node.messages import ErrorCode, RpcError
from chaosctl.node.role import LockTimeout
from chaosctl.services.backends.connection import BackendConnection, ServerLink
from chaosctl.services.backends.dialect import StatementRejected, load_dialect
from chaosctl.services.backends.sql import SqlDatabase
from chaosctl.services.servers.postgresql import MAX_PREPARED_TRANSACTIONS
from tests.conftest import HANG_TIMEOUT_S
from tests.services.backends.fake_node import NODE_ID, Disk, FakeIncarnation, running_node

pytestmark = [pytest.mark.processes, pytest.mark.thorough]


SHORT_WAIT_S = 0.1
"""Long enough for a call to reach the point where it blocks."""


@dataclass
class Node:
    """A running node, whose `role` has its `database` on the server."""

    incarnation: FakeIncarnation
    role: str
    database: SqlDatabase
    link: ServerLink

    def emit(self, event):
        self.incarnation.events.emit(NODE_ID, self.role, event, {}, durable=True)

    def sent_events(self):
        """Return which of the three events of these tests have reached the runner."""
        return [event for event in ("prepared", "committed", "moved") if self.incarnation.count_sent(event)]


@asynccontextmanager
async def start_node(server, disk, role, incarnation=0, lock_timeout=0.2):
    async with running_node(disk, incarnation) as parts:
        link = ServerLink()
        database = SqlDatabase(parts, role, lock_timeout, server, link)
        with trio.fail_after(HANG_TIMEOUT_S):
            await database.open()
        yield Node(parts, role, database, link)


@pytest.fixture
def role(request):
    """Return a role name of this test alone, because all tests share a server."""
    return f"role-{request.node.name}"


@pytest.fixture
def gid(role):
    return f"g-{role}"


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
        await tx.put("before-cut", 1)
        node.link.cut()
        await tx.put("never-written", 1)


@pytest.mark.conformance
@pytest.mark.trio
async def test_only_committed_transactions_survive_a_restart(server, role):
    disk = Disk()
    async with start_node(server, disk, role) as node:
        await write(node.database, "a1", 1)
        with pytest.raises(ZeroDivisionError):
            await write_and_raise(node.database, "a1", 9)
        async with node.database.transaction() as tx:
            await tx.put("a2", 2)
            assert await tx.scan("a", int) == {"a1": 1, "a2": 2}

    async with start_node(server, disk, role, incarnation=1) as node:
        assert (await read(node.database, "a1"), await read(node.database, "a2")) == (1, 2)
        async with node.database.transaction() as tx:
            await tx.delete("a2")
            assert await tx.get("a3", int, 7) == 7


@pytest.mark.trio
async def test_a_prepared_transaction_keeps_its_lock_across_a_restart(server, role, gid):
    disk = Disk()
    async with start_node(server, disk, role) as node:
        await write(node.database, "locked", 1)
        await prepare(node.database, "locked", 2, gid, then=lambda: node.emit("prepared"))
        assert node.sent_events() == ["prepared"]

    async with start_node(server, disk, role, incarnation=1) as node:
        assert gid in node.database.prepared()
        with pytest.raises(LockTimeout) as timeout:
            await read(node.database, "locked")
        assert timeout.value.timer.option == "lock_timeout"
        assert await node.database.commit_prepared(gid, then=lambda: node.emit("committed"))
        assert "committed" in node.sent_events()
        assert not await node.database.commit_prepared(gid)
        assert await read(node.database, "locked") == 2


@pytest.mark.trio
async def test_the_event_of_a_finished_commit_is_sent_after_a_crash(server, role, gid):
    disk = Disk()
    async with start_node(server, disk, role) as node:
        await prepare(node.database, "finished", 2, gid)
        # The node crashes after COMMIT PREPARED, but before it sends the event.
        await node.database._two_phase._intent_log.record("committed", gid, lambda: node.emit("committed"))
        commit_on_server = partial(node.database.dialect.finish, commits=True)
        await node.database._finisher_pool.call_until_answered(commit_on_server, gid)
        assert node.sent_events() == []

    async with start_node(server, disk, role, incarnation=1) as node:
        assert node.sent_events() == ["committed"]


@pytest.mark.trio
async def test_the_event_of_an_unfinished_commit_is_discarded(server, role, gid):
    disk = Disk()
    async with start_node(server, disk, role) as node:
        await prepare(node.database, "unfinished", 2, gid)
        # The node crashes after it has logged the event, but before COMMIT PREPARED.
        await node.database._two_phase._intent_log.record("committed", gid, lambda: node.emit("committed"))

    async with start_node(server, disk, role, incarnation=1) as node:
        assert node.sent_events() == []
        assert await node.database.rollback_prepared(gid)


@pytest.mark.trio
async def test_a_scan_shows_no_commit_whose_event_is_not_sent_yet(server, role):
    """Otherwise a final audit would have money that no reported commit explains."""

    class SlowDisk(Disk):
        async def commit(self, writes, seconds):
            await super().commit(writes, seconds + 5 * SHORT_WAIT_S)

    async def move(node):
        async with node.database.transaction() as tx:
            await tx.put("scanned", 1)
            node.emit("moved")

    async with start_node(server, SlowDisk(), role) as node:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(move, node)
            rows = {}
            while not rows:
                async with node.database.transaction() as tx:
                    rows = await tx.scan("scanned", int)
            sent_by_then = node.sent_events()
        await write(node.database, "scanned", 2)  # This removes the event's row, which the next test would send.
    assert sent_by_then == ["moved"]


@pytest.mark.trio
async def test_a_rollback_discards_its_events(server, role):
    async with start_node(server, Disk(), role) as node:
        with pytest.raises(ZeroDivisionError):
            await emit_and_raise(node)
        assert node.sent_events() == []
        async with node.database.transaction() as tx:
            await tx.put("a", 1)
            node.emit("moved")
        assert node.sent_events() == ["moved"]


@pytest.mark.trio
async def test_one_prepared_transaction_too_many_is_refused(server, role):
    if server.startswith("mariadb"):
        pytest.skip("MariaDB has no such limit")
    async with start_node(server, Disk(), role) as node:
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
    async with start_node(server, Disk(), role, lock_timeout=30.0) as node:
        async with node.database.transaction() as holder:
            await holder.put("contended", 1)
            with trio.move_on_after(SHORT_WAIT_S) as timeout, trio.fail_after(HANG_TIMEOUT_S):
                await read(node.database, "contended")
            assert timeout.cancelled_caught
        assert await read(node.database, "contended") == 1


@pytest.mark.trio
async def test_a_disconnect_fails_new_transactions_and_delays_decisions(server, role, gid):
    async with start_node(server, Disk(), role) as node, trio.open_nursery() as nursery:
        await prepare(node.database, "decided-late", 1, gid)
        await write(node.database, "written-while-cut", 1)
        node.link.cut()
        with trio.fail_after(HANG_TIMEOUT_S), pytest.raises(RpcError, match="the database is unavailable"):
            await write(node.database, "written-while-cut", 2)

        nursery.start_soon(node.database.commit_prepared, gid)
        await trio.sleep(SHORT_WAIT_S)
        node.link.heal()
        with trio.fail_after(HANG_TIMEOUT_S):
            while node.database._two_phase._busy_gids:
                await node.database._two_phase._busy_gids[gid].wait()
        assert (await read(node.database, "decided-late"), await read(node.database, "written-while-cut")) == (1, 1)


@pytest.mark.trio
async def test_a_disconnect_aborts_the_transaction_and_frees_its_locks(server, role):
    async with start_node(server, Disk(), role, lock_timeout=5.0) as node:
        with pytest.raises(RpcError, match="the database is unavailable"):
            await disconnect_between_writes(node)
        node.link.heal()
        await write(node.database, "before-cut", 2)
        assert await read(node.database, "before-cut") == 2


CLIENTS = 8
COMMITS_PER_CLIENT = 125
"""Enough to hit MariaDB's bug about five times."""


@pytest.mark.conformance
def test_no_acknowledged_commit_is_lost(server):
    """MariaDB 10.11 loses one in 200 if it is told to commit while the connection that prepared it ends."""
    kind, _, address = server.partition(":")
    dialect = load_dialect(kind)(address, "commits")
    with closing(dialect.connect()) as connection:
        dialect.take_over(connection)

    def commit_and_count_rows(client):
        finisher = dialect.connect()
        for number in range(COMMITS_PER_CLIENT):
            gid = f"many-{client}-{number}"
            with closing(dialect.connect()) as preparer:
                dialect.begin(preparer, gid, lock_timeout_s=1.0)
                dialect.put(preparer, {gid: b"1"})
                dialect.prepare(preparer, gid)
            assert dialect.finish(finisher, gid, commits=True)
        return len(dialect.scan(finisher, f"many-{client}-"))

    with ThreadPoolExecutor(CLIENTS) as threads:
        row_counts = list(threads.map(commit_and_count_rows, range(CLIENTS)))

    assert row_counts == [COMMITS_PER_CLIENT] * CLIENTS


@pytest.mark.trio
async def test_a_rejected_commit_reaches_the_role_as_an_rpc_error(server, role, monkeypatch):
    def reject(_connection):
        raise StatementRejected("the disk is full")

    async with start_node(server, Disk(), role, lock_timeout=HANG_TIMEOUT_S) as node:
        monkeypatch.setattr(node.database.dialect, "commit", reject)
        with pytest.raises(RpcError, match="the disk is full"):
            await write(node.database, "rejected-commit", 1)
        assert await read(node.database, "rejected-commit") is None


@pytest.mark.parametrize("error", [StatementRejected, LockTimeout])
@pytest.mark.trio
async def test_a_commit_that_takes_effect_despite_an_error_never_counts_as_failed(server, role, monkeypatch, error):
    async with start_node(server, Disk(), role, lock_timeout=HANG_TIMEOUT_S) as node:
        commit = node.database.dialect.commit

        def commit_and_raise(connection):
            commit(connection)
            raise error("an error after the commit")

        monkeypatch.setattr(node.database.dialect, "commit", commit_and_raise)
        with pytest.raises(RpcError) as raised:
            await write(node.database, role, 1)
        assert raised.value.code == ErrorCode.CRASH

        async with node.database.transaction() as tx:  # The row of its event shows that it has committed.
            await tx.put(role, 2)
            node.emit("moved")
        assert node.sent_events() == ["moved"]


@pytest.mark.trio
async def test_abandoning_a_broken_connection_leaves_its_descriptor_to_the_driver():
    with socket.socket() as unconnected:  # Its `shutdown` fails, as after a reset by the server.
        connector = SimpleNamespace(connect=lambda: unconnected, fileno=socket.socket.fileno)
        connection = BackendConnection(connector, trio.CapacityLimiter(1))
        address = await connection.call(socket.socket.getsockname)
        connection.abandon()
        assert unconnected.getsockname() == address
