"""The client of Redis keeps its promise: messages are delivered until they are acknowledged."""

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
from tests.backends.conftest import need, until

pytestmark = [pytest.mark.processes, pytest.mark.thorough]


PAST_REDELIVERY_S = 1.2 * REDELIVER_MS / 1000


class Server:
    """A broker that can be killed, and started again over its data."""

    def __init__(self, sync, folder):
        self.broker, self.folder = make_server("redis", folder, str(folder), sync=sync), folder
        self.process = None
        self.client = RedisStreams(str(folder))

    def start(self):
        self.launch()
        until(lambda: is_serving(self.broker))
        return self.client.connect()

    def launch(self):
        (words,) = self.broker.start()
        self.process = subprocess.Popen(words, cwd=self.folder, stderr=subprocess.DEVNULL)

    def kill(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()


@contextmanager
def started(sync, folder):
    need("redis")
    server = Server(sync, folder / "data")
    try:
        yield server, server.start()
    finally:
        server.kill()


@pytest.fixture
def broker(tmp_path):
    with started("everysec", tmp_path) as both:
        yield both


def fetched(server, raw, times=3):
    """Return the messages of some fetches, none of them acknowledged."""
    return [payload for _ in range(times) for _, payload in server.client.fetch(raw, "n2")]


def test_a_message_is_delivered_until_it_is_acknowledged_and_then_no_more(broker):
    server, raw = broker
    server.client.open(raw, "n2")
    server.client.open(raw, "n2")  # As every incarnation of its consumer does.
    server.client.publish(raw, "n2", "g", b"one")
    assert fetched(server, raw) == [b"one"]
    time.sleep(PAST_REDELIVERY_S)
    ((token, payload),) = server.client.fetch(raw, "n2")
    server.client.acknowledge(raw, "n2", token)
    time.sleep(PAST_REDELIVERY_S)
    assert (payload, fetched(server, raw)) == (b"one", [])


def test_queues_are_separate_and_ordered(broker):
    server, raw = broker
    for queue in ("n2", "n3"):
        server.client.open(raw, queue)
    for number in range(3):
        server.client.publish(raw, "n2", f"g{number}", b"%d" % number)
    server.client.publish(raw, "n3", "h", b"other")
    assert fetched(server, raw) == [b"0", b"1", b"2"]


def test_published_messages_survive_a_crash(broker):
    server, raw = broker
    server.client.publish(raw, "n2", "g", b"one")
    server.kill()
    with pytest.raises(ConnectionLost):
        server.client.publish(raw, "n2", "h", b"two")
    raw = server.start()
    server.client.open(raw, "n2")
    assert fetched(server, raw) == [b"one"]


def test_a_call_to_a_paused_broker_times_out(broker):
    server, raw = broker
    server.client.open(raw, "n2")
    os.kill(server.process.pid, signal.SIGSTOP)
    # Threads stop one by one, so an immediate request could still be answered.
    os.waitid(os.P_PID, server.process.pid, os.WSTOPPED | os.WNOWAIT)
    begun = time.monotonic()
    with pytest.raises(ConnectionLost):
        server.client.publish(raw, "n2", "g", b"one")
    assert time.monotonic() - begun < 60


def test_a_lost_consumer_group_is_created_again(tmp_path):
    with started("default", tmp_path) as (server, raw):
        server.client.publish(raw, "n2", "g", b"one")
        server.kill()
        again = server.start()
        assert fetched(server, again) == []
        server.client.publish(again, "n2", "h", b"two")
        assert fetched(server, again) == [b"two"]
