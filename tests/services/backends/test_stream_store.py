"""A role's store in Redis Streams acts like the embedded store, except for writes that Redis loses.

Leaving a `start_node` block is a crash, and a later block is a restart. "moved" is a durable event: the store holds it
back until the next sync has stored the writes before it.
"""

from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
import trio

from chaosctl.services.backends.connection import BackendConnection
from chaosctl.services.backends.stream_store import EVENT_TABLE, StreamStore
from tests.conftest import HANG_TIMEOUT_S
from tests.services.backends.fake_node import NODE_ID, Disk, FakeIncarnation, running_node
from tests.services.backends.redis_process import running_redis

pytestmark = [pytest.mark.processes, pytest.mark.thorough, pytest.mark.trio]


ROLE = "broker"

SYNC_PATIENCE_S = 0.3
"""A sync that is still waiting after this time counts as blocked."""


@dataclass
class Node:
    """A running node, whose role has its `store` in Redis."""

    incarnation: FakeIncarnation
    store: StreamStore

    def emit(self, event):
        self.incarnation.events.emit(NODE_ID, ROLE, event, {}, durable=True, held=self.store.held)

    def count_sent(self, event):
        return self.incarnation.count_sent(event)


@asynccontextmanager
async def start_node(redis, incarnation=0):
    """Yield a node whose own disk is empty, so that all it knows comes from Redis."""
    async with running_node(Disk(), incarnation) as parts:
        store = StreamStore(str(redis.folder), parts, ROLE)
        with trio.fail_after(HANG_TIMEOUT_S):
            await store.open()
        yield Node(parts, store)


@pytest.fixture
def redis(tmp_path):
    with running_redis(tmp_path, survives_kill=True) as server:
        yield server


async def test_only_synced_writes_survive_a_restart(redis):
    async with start_node(redis) as node:
        node.store.put("message/1", 1)
        node.store.put("flag/deleted", value=True)
        await node.store.sync()
        node.store.put("message/1", 2)
        node.store.delete("flag/deleted")
        node.store.put("message/2", 3)
        await node.store.sync()
        node.store.put("message/unsynced", 4)
        assert node.store.get("message/unsynced", int) == 4

    async with start_node(redis, incarnation=1) as node:
        assert node.store.scan("message/", int) == {"message/1": 2, "message/2": 3}
        assert node.store.get("flag/deleted", bool) is None


async def test_a_durable_event_is_sent_once_after_its_sync(redis):
    async with start_node(redis) as node:
        node.store.put("message/1", 1)
        node.emit("moved")
        assert node.count_sent("moved") == 0
        await node.store.sync()
        assert node.count_sent("moved") == 1
        node.store.put("message/2", 1)
        await node.store.sync()
        assert node.count_sent("moved") == 1

    async with start_node(redis, incarnation=1) as node:
        assert node.count_sent("moved") == 0


async def test_an_unsent_event_is_sent_after_a_restart(redis):
    async with start_node(redis) as node:
        node.store.put("message/1", 1)
        node.emit("moved")
        # The first half of a sync: the event is stored, but the node ends before it sends it.
        changes = {"message/1": b"1"} | {EVENT_TABLE + key: line for key, line in node.store.held}
        await node.store._write(changes)
        assert node.count_sent("moved") == 0

    async with start_node(redis, incarnation=1) as node:
        assert node.count_sent("moved") == 1
        assert node.store.get("message/1", int) == 1


async def test_a_sync_waits_for_redis_to_restart(redis):
    async with start_node(redis) as node:
        node.store.put("message/1", 1)
        await node.store.sync()
        redis.kill()
        node.store.put("message/2", 2)
        with trio.move_on_after(SYNC_PATIENCE_S) as timeout:
            await node.store.sync()
        assert timeout.cancelled_caught

        redis.start()
        with trio.fail_after(HANG_TIMEOUT_S):
            await node.store.sync()

    async with start_node(redis, incarnation=1) as node:
        assert node.store.scan("message/", int) == {"message/1": 1, "message/2": 2}


async def test_a_retried_write_reads_and_deletes_as_one_key(redis):
    async with start_node(redis) as node:
        for _ in range(2):
            node.store._entry_ids.clear()  # As if the answer to the first had been lost.
            await node.store._write({"message/1": b"1"})

    async with start_node(redis, incarnation=1) as node:
        assert node.store.scan("message/", int) == {"message/1": 1}
        node.store.delete("message/1")
        await node.store.sync()

    async with start_node(redis, incarnation=2) as node:
        assert node.store.scan("message/", int) == {}


async def test_a_running_node_loses_what_redis_has_lost(tmp_path):
    with running_redis(tmp_path, survives_kill=False) as redis:
        async with start_node(redis) as node:
            node.store.put("message/1", 1)
            await node.store.sync()

            redis.kill()
            redis.start()
            node.store.put("message/2", 2)
            with trio.fail_after(HANG_TIMEOUT_S):
                await node.store.sync()
            assert node.store.scan("message/", int) == {"message/2": 2}


async def test_a_key_from_a_cancelled_sync_can_be_deleted(redis, monkeypatch):
    call = BackendConnection.call

    async def cancel_before_the_answer(*arguments):
        await call(*arguments)
        scope.cancel()
        await trio.sleep_forever()

    async with start_node(redis) as node:
        node.store.put("message/1", 1)
        with trio.CancelScope() as scope, monkeypatch.context() as patch:
            patch.setattr(BackendConnection, "call", cancel_before_the_answer)
            await node.store.sync()
        node.store.delete("message/1")
        await node.store.sync()

    async with start_node(redis, incarnation=1) as node:
        assert node.store.scan("message/", int) == {}
