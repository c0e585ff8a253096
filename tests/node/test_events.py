"""Events are sent in order. A durable event is sent only if its writes reached the disk.

The ID of an event is "node/incarnation/number".

`node` is the node n1 in memory, and `node.probe` is its role, through which a test makes calls.
"""

import pytest
import trio
from msgspec import UNSET, UnsetType

from chaosctl.node.event import Event
from tests.node.fake_host import Probe, in_virtual_time

pytestmark = in_virtual_time

SYNC_S = 1.0
"""The duration of a sync on a slow disk, in virtual time."""


@pytest.fixture
async def node(bench):
    """A started node on which every sync takes SYNC_S."""
    node = bench(probe=Probe)
    node.disk.latency_s = SYNC_S
    await node.start()
    return node


class SteppedDown(Event):
    term: int
    why: str | UnsetType = UNSET


async def test_event_carries_role_fields_and_a_unique_id(node):
    node.probe.emit("became_leader", term=3)
    node.probe.emit(SteppedDown(term=3))
    assert [line["dest"] for line in node.host.lines[1:]] == ["runner", "runner"]
    assert node.events("became_leader") == [
        {"type": "event", "event": "became_leader", "role": "probe", "id": "n1/0/1", "fields": {"term": 3}}
    ]
    assert node.events("stepped_down") == [
        {"type": "event", "event": "stepped_down", "role": "probe", "id": "n1/0/2", "fields": {"term": 3}}
    ]


async def test_events_id_is_not_used_again_by_a_later_incarnation(node):
    node.probe.emit("seen")
    await node.restart()
    node.probe.emit("seen")
    assert node.events("seen")[0]["id"] == "n1/1/1"


async def test_durable_event_waits_for_its_sync(node, nursery):
    node.probe.store.put("vote", "n2")
    node.probe.emit("voted", durable=True, term=3)
    nursery.start_soon(node.probe.store.sync)
    await trio.sleep(0.9 * SYNC_S)
    assert not node.events("voted")
    await trio.sleep(0.2 * SYNC_S)
    assert node.events("voted")[0]["fields"] == {"term": 3}


async def test_durable_event_is_sent_before_the_role_continues(node):
    node.probe.emit("voted", durable=True)
    await node.probe.store.sync()
    assert node.events("voted")


async def test_durable_event_emitted_during_a_sync_waits_for_the_next(node, nursery):
    node.probe.store.put("a", 1)
    nursery.start_soon(node.probe.store.sync)
    await trio.sleep(SYNC_S / 2)
    node.probe.emit("voted", durable=True)
    await trio.sleep(5 * SYNC_S)
    assert not node.events("voted")
    await node.probe.store.sync()
    assert node.events("voted")


async def test_crash_drops_an_unsynced_durable_event(node):
    node.probe.store.put("vote", "n2")
    node.probe.emit("voted", durable=True)
    await node.restart()
    assert not node.events("voted")


async def test_restart_resends_a_durable_event_with_the_same_id(node):
    node.probe.emit("voted", durable=True, term=3)
    await node.probe.store.sync()
    sent = node.events("voted")
    await node.restart()
    assert node.events("voted") == sent


async def test_next_sync_deletes_a_sent_durable_event(node):
    node.probe.emit("voted", durable=True)
    await node.probe.store.sync()
    node.probe.store.put("a", 1)
    await node.probe.store.sync()
    await node.restart()
    assert not node.events("voted")


async def test_durable_event_is_kept_while_a_crash_could_lose_its_line(node):
    node.host.drained = False
    node.probe.emit("voted", durable=True)
    await node.probe.store.sync()
    node.probe.store.put("a", 1)
    await node.probe.store.sync()
    await node.restart()
    assert node.events("voted")
