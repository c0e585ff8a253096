"""A read of NATS costs no more as the stream grows, and still shows the messages that the stream has lost."""

import socket
import subprocess
from types import SimpleNamespace

import pytest

from chaosctl.services.network.addresses import has_listener, split_address
from chaosctl.services.process.programs import find_program
from chaosctl.services.servers import nats
from chaosctl.services.servers.system import ServerNode
from tests.waiting import wait_until

ELEMENTS = list(range(100))

pytestmark = [pytest.mark.processes, pytest.mark.skipif(not find_program("nats-server"), reason="needs nats-server")]


@pytest.fixture
def stream(tmp_path, monkeypatch):
    """Yield a server and its client, which has added and read ELEMENTS. No delay counts as a pause."""
    pytest.importorskip("nats")
    monkeypatch.setattr(nats, "MAX_PAUSE_S", float("inf"))
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    node = ServerNode("n1", ["n1"], str(tmp_path), {nats.CLIENT_PORT: address}, {})
    server = nats.Nats(node, nats.NatsOptions(), timeout=60)
    ((program, *arguments),) = server.start()
    with subprocess.Popen([find_program(program), *arguments]) as process:
        try:
            wait_until(lambda: has_listener(split_address(address)))
            client = server.connect()
            assert server.is_ready(client)
            for element in ELEMENTS:
                server.add(client, element)
            assert server.read(client) == ELEMENTS
            yield server, client
            client.run(client.jetstream._nc.close())
        finally:
            process.kill()


@pytest.mark.thorough
def test_a_single_server_leads_even_if_it_reports_a_cluster(stream, monkeypatch):
    async def as_in_nats_2_10(_name):
        return SimpleNamespace(cluster=SimpleNamespace(leader="n1", replicas=None))

    server, client = stream
    monkeypatch.setattr(client.jetstream, "stream_info", as_in_nats_2_10)
    assert server.term_led(client) == 1


@pytest.mark.thorough
def test_a_read_fetches_only_what_is_new(stream):
    server, client = stream
    statistics = client.jetstream._nc.stats
    received_before = statistics["in_msgs"]
    server.add(client, 100)
    assert server.read(client) == [*ELEMENTS, 100]
    assert statistics["in_msgs"] - received_before < len(ELEMENTS) / 2


@pytest.mark.thorough
def test_a_read_shows_that_the_newest_message_was_lost(stream):
    server, client = stream
    client.run(client.jetstream.delete_msg(nats.STREAM_NAME, len(ELEMENTS)))
    server.add(client, 100)
    assert server.read(client) == [*ELEMENTS[:-1], 100]


@pytest.mark.thorough
def test_a_read_after_a_pause_shows_that_an_old_message_was_lost(stream, monkeypatch):
    server, client = stream
    client.run(client.jetstream.delete_msg(nats.STREAM_NAME, 1))
    monkeypatch.setattr(nats, "MAX_PAUSE_S", 0)
    assert server.read(client) == ELEMENTS[1:]
