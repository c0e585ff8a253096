"""The Redis Streams client delivers each message until it is acknowledged, also across a crash of Redis."""

import os
import signal
import time
from types import SimpleNamespace

import pytest

from chaosctl.node.messages import Error, ErrorCode, RpcError
from chaosctl.services.backends import streams
from chaosctl.services.backends.connection import ConnectionLost
from chaosctl.services.backends.redis import RedisConnector
from chaosctl.services.backends.streams import REDELIVER_MS
from tests.services.backends.fake_node import NODE_ID, Disk, running_node
from tests.services.backends.redis_process import running_redis

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

PAST_REDELIVERY_S = 1.2 * REDELIVER_MS / 1000

MAX_CALL_S = 60
"""Far above the client's timeout, so that a slow machine passes."""

FETCH_ROUNDS = 3
"""More than one, so that a message which comes twice or late is noticed."""


class Queue:
    """One queue, through a connection of its own."""

    def __init__(self, server, name="orders"):
        self._name = name
        self._connection = RedisConnector(str(server.folder)).connect()

    def create(self):
        streams.create_queue(self._connection, self._name)

    def publish(self, payload):
        streams.publish(self._connection, self._name, name=payload.decode(), payload=payload)

    def fetch(self):
        return streams.fetch(self._connection, self._name)

    def acknowledge(self, delivery):
        streams.acknowledge(self._connection, self._name, delivery.entry_id)

    def fetch_payloads(self):
        """Return all payloads that arrive within a few fetches, without acknowledging them.

        If a slow machine takes so long that a redelivery is due, each payload counts once.
        """
        started_s = time.monotonic()
        payloads = [delivery.payload for _ in range(FETCH_ROUNDS) for delivery in self.fetch()]
        is_redelivery_due = time.monotonic() - started_s >= REDELIVER_MS / 1000
        return list(dict.fromkeys(payloads)) if is_redelivery_due else payloads


@pytest.fixture
def server(tmp_path):
    with running_redis(tmp_path, survives_kill=True) as server:
        yield server


def test_a_message_is_delivered_until_it_is_acknowledged_and_then_no_more(server):
    queue = Queue(server)
    queue.create()
    queue.create()  # As its consumer does after each restart.
    queue.publish(b"one")
    assert queue.fetch_payloads() == [b"one"]

    time.sleep(PAST_REDELIVERY_S)
    (redelivery,) = queue.fetch()
    assert redelivery.payload == b"one"

    queue.acknowledge(redelivery)
    time.sleep(PAST_REDELIVERY_S)
    assert queue.fetch_payloads() == []


def test_queues_are_separate_and_ordered(server):
    orders = Queue(server, "orders")
    refunds = Queue(server, "refunds")
    orders.create()
    refunds.create()

    for payload in (b"first", b"second", b"third"):
        orders.publish(payload)
    refunds.publish(b"other")

    assert orders.fetch_payloads() == [b"first", b"second", b"third"]


def test_published_messages_survive_a_crash(server):
    queue = Queue(server)
    queue.publish(b"before")

    server.kill()
    with pytest.raises(ConnectionLost):
        queue.publish(b"while down")
    server.start()

    queue = Queue(server)
    queue.create()
    assert queue.fetch_payloads() == [b"before"]


def test_a_call_to_a_paused_broker_times_out(server):
    queue = Queue(server)
    queue.create()
    os.kill(server.process.pid, signal.SIGSTOP)
    # Threads stop one by one, so an immediate request could still be answered.
    os.waitpid(server.process.pid, os.WUNTRACED)

    started_s = time.monotonic()
    with pytest.raises(ConnectionLost):
        queue.publish(b"one")
    assert time.monotonic() - started_s < MAX_CALL_S


@pytest.mark.trio
async def test_a_publish_has_failed_for_certain_only_if_it_was_never_sent(server):
    async with running_node(Disk(), 0) as parts:
        broker = streams.StreamBroker(
            str(server.folder), SimpleNamespace(node_id=NODE_ID, points=parts.points), "relay"
        )
        message = Error(code=0, text="any message")
        await broker.publish("orders", message, "first")
        server.kill()

        for code in (
            ErrorCode.CRASH,
            ErrorCode.TEMPORARILY_UNAVAILABLE,
        ):  # On the old connection, and then without one.
            with pytest.raises(RpcError) as raised:
                await broker.publish("orders", message, "second")
            assert raised.value.code == code


def test_a_closed_connection_has_no_descriptor(server):
    """A cancelled call abandons its connection twice, and the thread of that call may close it in between."""
    connector = RedisConnector(str(server.folder))
    connection = connector.connect()
    connection.close()

    with pytest.raises(OSError, match="closed"):
        connector.fileno(connection)


def test_a_lost_consumer_group_is_created_again(tmp_path):
    with running_redis(tmp_path, survives_kill=False) as server:
        Queue(server).publish(b"lost")
        server.kill()
        server.start()

        queue = Queue(server)
        assert queue.fetch_payloads() == []
        queue.publish(b"after")
        assert queue.fetch_payloads() == [b"after"]
