"""A role's store in Redis Streams acts like the embedded store, except for writes that Redis loses.

An incarnation is one life of a node, so a second `incarnation` block is a restart. "moved" is a durable event:
the store holds it back until the next sync.
"""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from chaosctl.backends.stream_store import StreamStore
from chaosctl.node.events import Events
from chaosctl.node.host import Settings
from chaosctl.node.points import Points
from chaosctl.node.store import NodeStore
from chaosctl.node.wire import Composer
from tests.backends.test_redis import running_redis
from tests.backends.test_sql import Disk, host_with
from tests.conftest import HANG_TIMEOUT_S

pytestmark = [pytest.mark.processes, pytest.mark.thorough, pytest.mark.trio]


@pytest.fixture
def redis(tmp_path):
    with running_redis("everysec", tmp_path) as (server, _):
        yield server


@asynccontextmanager
async def incarnation(server, number=0):
    """Yield one incarnation of a node with its store. `sent` collects its lines to the runner."""
    host = host_with(Disk())
    node_store, sent = NodeStore(host, 0.0, 0), []
    events = Events(Settings(events=True, incarnation=number), Composer("n1", ("n1",), number), node_store, sent.append)

    async def die(why):
        raise AssertionError(why)

    shared = SimpleNamespace(store=node_store, points=Points(host, [], lambda _: None, die), events=events)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(node_store.commit_forever, die)
        store = StreamStore(str(server.folder), shared, "broker")
        with trio.fail_after(HANG_TIMEOUT_S):
            await store.open()
        yield SimpleNamespace(
            store=store,
            sent=sent,
            emit=lambda name: events.emit("n1", "broker", name, {}, durable=True, held=store.held),
        )
        nursery.cancel_scope.cancel()


def count_moved_events(node):
    return sum(b'"moved"' in line for line in node.sent)


async def test_only_synced_writes_survive_a_restart(redis):
    async with incarnation(redis) as node:
        node.store.put("message/g", 1)
        node.store.put("over/f", value=True)
        await node.store.sync()
        node.store.put("message/g", 2)
        node.store.delete("over/f")
        node.store.put("message/h", 3)
        await node.store.sync()
        node.store.put("message/i", 4)
        assert node.store.get("message/i", int) == 4
    async with incarnation(redis, 1) as node:
        assert node.store.scan("message/", int) == {"message/g": 2, "message/h": 3}
        assert node.store.get("over/f", bool) is None


async def test_a_durable_event_is_sent_once_after_its_sync(redis):
    async with incarnation(redis) as node:
        node.store.put("message/g", 1)
        node.emit("moved")
        assert count_moved_events(node) == 0
        await node.store.sync()
        assert count_moved_events(node) == 1
        node.store.put("message/h", 1)
        await node.store.sync()
        assert count_moved_events(node) == 1
    async with incarnation(redis, 1) as node:
        assert count_moved_events(node) == 0


async def test_an_unsent_event_is_sent_after_a_restart(redis):
    async with incarnation(redis) as node:
        node.store.put("message/g", 1)
        node.emit("moved")
        # The first half of a sync: the event is stored, but the node ends before it sends it.
        changes = {"message/g": b"1"} | {f"told{key}": line for key, line in node.store.held}
        await node.store._write(changes)
        assert count_moved_events(node) == 0
    async with incarnation(redis, 1) as node:
        assert count_moved_events(node) == 1
        assert node.store.get("message/g", int) == 1


async def test_a_sync_waits_for_redis_to_restart(redis):
    async with incarnation(redis) as node:
        node.store.put("message/g", 1)
        await node.store.sync()
        redis.kill()
        node.store.put("message/h", 2)
        with trio.move_on_after(0.3) as timeout:
            await node.store.sync()
        assert timeout.cancelled_caught
        redis.start()
        with trio.fail_after(HANG_TIMEOUT_S):
            await node.store.sync()
    async with incarnation(redis, 1) as node:
        assert node.store.scan("message/", int) == {"message/g": 1, "message/h": 2}


async def test_a_retried_write_reads_and_deletes_as_one_key(redis):
    async with incarnation(redis) as node:
        for _ in range(2):
            node.store._entries.clear()  # As if the answer to the first had been lost.
            await node.store._write({"message/g": b"1"})
    async with incarnation(redis, 1) as node:
        assert node.store.scan("message/", int) == {"message/g": 1}
        node.store.delete("message/g")
        await node.store.sync()
    async with incarnation(redis, 2) as node:
        assert node.store.scan("message/", int) == {}


async def test_a_running_node_loses_what_redis_has_lost(tmp_path):
    with running_redis("default", tmp_path) as (server, _):
        async with incarnation(server) as node:
            node.store.put("message/g", 1)
            await node.store.sync()
            server.kill()
            server.start()
            node.store.put("message/h", 2)
            with trio.fail_after(HANG_TIMEOUT_S):
                await node.store.sync()
            assert node.store.scan("message/", int) == {"message/h": 2}
