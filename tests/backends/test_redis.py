"""The Redis Streams client delivers each message until it is acknowledged.

In `publish(connection, "n2", "g", b"one")`, "n2" is the queue, named after its consumer, and "g" names the
message. `fetch` returns (token, payload) pairs, and the token serves to acknowledge the message.
"""

import os
import signal
import subprocess
import time
from contextlib import contextmanager

import pytest

from chaosctl.backends.connection import ConnectionLost
from chaosctl.backends.launch import is_serving
from chaosctl.backends.launch import server as make_server
from chaosctl.backends.redis import REDELIVER_MS, RedisStreams
from tests.backends.conftest import need
from tests.waiting import wait_until

pytestmark = [pytest.mark.processes, pytest.mark.thorough]


PAST_REDELIVERY_S = 1.2 * REDELIVER_MS / 1000


MAX_CALL_S = 60
"""Far above the client's timeout, so that a slow machine passes."""


class Server:
    """A broker that can be killed, and started again over its data."""

    def __init__(self, sync, folder):
        self.broker = make_server("redis", folder, str(folder), sync=sync)
        self.folder = folder
        self.process = None
        self.client = RedisStreams(str(folder))

    def start(self):
        self.launch()
        wait_until(lambda: is_serving(self.broker))
        return self.client.connect()

    def launch(self):
        (words,) = self.broker.start()
        self.process = subprocess.Popen(words, cwd=self.folder, stderr=subprocess.DEVNULL)

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()


@contextmanager
def running_redis(sync, folder):
    """Yield a server and a connection. Its data survives a kill if `sync` is "everysec", but not with "default"."""
    need("redis")
    server = Server(sync, folder / "data")
    try:
        yield server, server.start()
    finally:
        server.kill()


@pytest.fixture
def broker(tmp_path):
    with running_redis("everysec", tmp_path) as server_and_connection:
        yield server_and_connection


def fetch_payloads(server, connection, times=3):
    """Fetch several times without acknowledging, and return the payloads."""
    return [payload for _ in range(times) for _, payload in server.client.fetch(connection, "n2")]


def test_a_message_is_delivered_until_it_is_acknowledged_and_then_no_more(broker):
    server, connection = broker
    server.client.open(connection, "n2")
    server.client.open(connection, "n2")  # As every incarnation of its consumer does.
    server.client.publish(connection, "n2", "g", b"one")
    assert fetch_payloads(server, connection) == [b"one"]
    time.sleep(PAST_REDELIVERY_S)
    ((token, payload),) = server.client.fetch(connection, "n2")
    server.client.acknowledge(connection, "n2", token)
    time.sleep(PAST_REDELIVERY_S)
    assert (payload, fetch_payloads(server, connection)) == (b"one", [])


def test_queues_are_separate_and_ordered(broker):
    server, connection = broker
    for queue in ("n2", "n3"):
        server.client.open(connection, queue)
    for number in range(3):
        server.client.publish(connection, "n2", f"g{number}", b"%d" % number)
    server.client.publish(connection, "n3", "h", b"other")
    assert fetch_payloads(server, connection) == [b"0", b"1", b"2"]


def test_published_messages_survive_a_crash(broker):
    server, connection = broker
    server.client.publish(connection, "n2", "g", b"one")
    server.kill()
    with pytest.raises(ConnectionLost):
        server.client.publish(connection, "n2", "h", b"two")
    connection = server.start()
    server.client.open(connection, "n2")
    assert fetch_payloads(server, connection) == [b"one"]


def test_a_call_to_a_paused_broker_times_out(broker):
    server, connection = broker
    server.client.open(connection, "n2")
    os.kill(server.process.pid, signal.SIGSTOP)
    # Threads stop one by one, so an immediate request could still be answered.
    os.waitid(os.P_PID, server.process.pid, os.WSTOPPED | os.WNOWAIT)
    started_s = time.monotonic()
    with pytest.raises(ConnectionLost):
        server.client.publish(connection, "n2", "g", b"one")
    assert time.monotonic() - started_s < MAX_CALL_S


def test_a_lost_consumer_group_is_created_again(tmp_path):
    with running_redis("default", tmp_path) as (server, connection):
        server.client.publish(connection, "n2", "g", b"one")
        server.kill()
        again = server.start()
        assert fetch_payloads(server, again) == []
        server.client.publish(again, "n2", "h", b"two")
        assert fetch_payloads(server, again) == [b"two"]
