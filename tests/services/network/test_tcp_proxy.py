"""The TCP proxy is transparent without faults, and applies each fault only while it is active.

The test process plays both ends: it connects as n1, and listens as n2. A fault is an `Effect`, whose first argument
selects the traffic that it affects. Tests skip long delays by moving the clock forward.
"""

import os
import socket
import struct
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from random import Random
from types import SimpleNamespace
from typing import Literal, NamedTuple

import pytest
import trio
import trio.testing

from chaosctl.experiment.model import Constant, NetworkTable
from chaosctl.faults.network.effect import Effect
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.faults.network.network import Network
from chaosctl.services.network.addresses import split_address
from chaosctl.services.network.carrier import PortMapping, RunContext
from chaosctl.services.network.namespaces import why_namespaces_are_forbidden
from chaosctl.services.network.tcp_faults import MAX_AMBIGUOUS_CONNECTIONS
from chaosctl.services.network.tcp_proxy import HOST, TcpProxy
from chaosctl.support.units import to_ns
from tests.conftest import HANG_TIMEOUT_S

pytestmark = pytest.mark.trio


POLL_S = 0.001
LONG_DELAY_S = 3600
CONVERSATIONS = 60


class Clock:
    """Real time, which a test can move forward."""

    skipped_s = 0

    def now_ns(self) -> int:
        return to_ns(trio.current_time() + self.skipped_s)

    async def sleep_until(self, time_ns: int) -> None:
        await wait_for(lambda: self.now_ns() >= time_ns)


@dataclass
class Cluster:
    """A running proxy, and the port of n2."""

    network: Network
    clock: Clock
    reports: list[str]
    port: PortMapping
    listener: trio.SocketListener

    def connect(self):
        """Connect to n2 through the proxy."""
        return as_stream(connect(self.port.outside))

    async def accept(self):
        """Return n2's end of the next connection."""
        return await self.listener.accept()


class Received(NamedTuple):
    """What one end has read, and the state of the connection after that."""

    data: bytes
    state: Literal["open", "closed", "reset"]


@asynccontextmanager
async def proxied_cluster(labeller=None):
    network = Network(NetworkTable(latency=Constant(mean="0s")), {}, Random(1))
    clock = Clock()
    reports = []

    def root_pids():
        return {"n1": os.getpid()}

    def report(_node, problem):
        reports.append(problem)

    with TcpProxy(["n1", "n2", "n3"], [80]) as proxy, trio.fail_after(HANG_TIMEOUT_S):
        port = proxy.port_mappings["n2", 80]
        (listener,) = await trio.open_tcp_listeners(split_address(port.inside).port, host=HOST)
        async with listener, trio.open_nursery() as nursery:
            nursery.start_soon(proxy.carry, RunContext(network, clock, root_pids, report, labeller))
            yield Cluster(network, clock, reports, port, listener)
            nursery.cancel_scope.cancel()


def all_traffic(_source, _dest, _message_type):
    return True


def traffic_from(node):
    return lambda source, _dest, _message_type: source == node


async def wait_for(condition):
    while not condition():  # noqa: ASYNC110 - the proxy has no events for tests.
        await trio.sleep(POLL_S)


def connect(address):
    """Return a blocking socket, before the proxy has had a turn to look at its connection."""
    return socket.create_connection(split_address(address))


def as_stream(sock):
    return trio.SocketStream(trio.socket.from_stdlib_socket(sock))


def end_connection(sock, how):
    """End a connection by "half-close", "close" or "reset". Closing with a linger time of 0 sends a reset."""
    if how == "half-close":
        sock.shutdown(socket.SHUT_WR)
        return
    if how == "reset":
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


async def receive(stream, size=float("inf")):
    """Read `size` bytes, or to the end."""
    data = b""
    try:
        while len(data) < size:
            chunk = await stream.receive_some()
            if not chunk:
                return Received(data, "closed")
            data += chunk
    except trio.BrokenResourceError:
        return Received(data, "reset")
    return Received(data, "open")


async def converse(cluster, address, random):
    """Return what both sides see of random writes, half-closes, closes and resets."""
    endings = ["half-close", "close", "reset"]
    writer = as_stream(connect(address))
    reader = None  # Accepted only when needed, so that a client may finish before that.
    seen = []

    # The two sides take turns to send.
    for _ in range(random.choice([0, 0, 1, 2, 5])):
        reader = reader or await cluster.accept()
        data = random.randbytes(random.choice([1, 1000, 300_000]))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(writer.send_all, data)
            seen.append(await receive(reader, len(data)))
        writer, reader = reader, writer

    # One side sends its last bytes and ends. After a half-close, the other does the same.
    for _ in range(2):
        for _ in range(random.randrange(4)):
            os.write(writer.socket.fileno(), random.randbytes(random.randint(1, 2000)))
        how = random.choice(endings)
        end_connection(writer.socket, how)
        reader = reader or await cluster.accept()
        seen.append(await receive(reader))
        if how != "half-close":
            break
        writer, reader = reader, writer
    await writer.aclose()
    await reader.aclose()
    return seen


@pytest.mark.thorough
async def test_the_proxy_is_transparent_without_faults():
    async with proxied_cluster() as cluster:
        for seed in range(CONVERSATIONS):
            direct = await converse(cluster, cluster.port.inside, Random(seed))
            proxied = await converse(cluster, cluster.port.outside, Random(seed))
            assert proxied == direct, seed


@pytest.mark.thorough
async def test_a_receiver_that_does_not_read_blocks_no_sender_and_then_gets_all_in_order():
    data = Random(1).randbytes(7_000_000)  # More than its socket takes.
    async with proxied_cluster() as cluster, cluster.connect() as client, await cluster.accept() as server:
        for _ in range(2):
            await client.send_all(data)
            await trio.testing.wait_all_tasks_blocked()
            assert await receive(server, len(data)) == (data, "open")


async def test_no_bytes_overtake_those_that_an_ended_fault_has_delayed():
    async with proxied_cluster() as cluster, cluster.connect() as client, await cluster.accept() as server:
        cluster.network.add_effect(delay := Effect(all_traffic, delay=lambda _: LONG_DELAY_S))
        await client.send_all(b"first")
        await wait_for(lambda: delay.affected_count)
        cluster.network.remove_effect(delay, cluster.clock.now_ns())
        await client.send_all(b"second")
        await client.send_eof()
        await trio.testing.wait_all_tasks_blocked()
        cluster.clock.skipped_s = LONG_DELAY_S
        assert (await receive(server)).data == b"firstsecond"


@pytest.mark.thorough
async def test_held_bytes_arrive_in_order_when_the_hold_ends_and_no_sooner():
    async with proxied_cluster() as cluster, cluster.connect() as client, await cluster.accept() as server:
        await client.send_all(b"a")
        await receive(server, 1)
        cluster.network.add_effect(hold := Effect(all_traffic, held=True))
        await client.send_all(b"first")
        await wait_for(lambda: hold.affected_count > 1)  # The proxy has tried again.
        await client.send_all(b"second")
        assert not server.socket.is_readable()

        assert cluster.network.remove_effect(hold, cluster.clock.now_ns()) == []  # They are not the router's to send.
        assert (await receive(server, 11)).data == b"firstsecond"


async def test_the_last_answer_arrives_before_the_reset():
    async with proxied_cluster() as cluster, cluster.connect() as client:
        cluster.network.add_effect(Effect(traffic_from("n2"), delay=lambda _: 0.05))
        async with await cluster.accept() as server:
            await server.send_all(b"too large")

        # The server has closed early, as after status 413. Further data makes its socket send a reset.
        with suppress(trio.BrokenResourceError):
            while True:
                await client.send_all(b"more")
                await trio.sleep(POLL_S)

        assert (await receive(client)).data == b"too large"


@pytest.mark.thorough
async def test_a_delay_does_not_grow_on_a_busy_connection():
    async with proxied_cluster() as cluster, cluster.connect() as client, await cluster.accept() as server:
        delay = Effect(all_traffic, delay=lambda _: LONG_DELAY_S)
        cluster.network.add_effect(delay)
        segments = 100
        for count in range(1, segments + 1):
            await client.send_all(b".")
            await wait_for(lambda count=count: delay.affected_count == count)
        assert not server.socket.is_readable()

        cluster.clock.skipped_s = LONG_DELAY_S
        assert await receive(server, segments) == Received(b"." * segments, "open")


async def test_a_bandwidth_limit_holds_until_its_fault_ends_and_no_longer():
    async with proxied_cluster() as cluster, cluster.connect() as client, await cluster.accept() as server:
        started_s = trio.current_time()
        bytes_per_second = 100
        total_bytes = 300 * bytes_per_second  # Five minutes at this rate.
        limit = Effect(all_traffic, bandwidth=bytes_per_second)
        cluster.network.add_effect(limit)

        await client.send_all(bytes(total_bytes))
        await client.send_eof()
        early, _ = await receive(server, 20)
        assert len(early) <= bytes_per_second * (trio.current_time() - started_s)

        cluster.network.remove_effect(limit, cluster.clock.now_ns())
        assert await receive(server) == Received(bytes(total_bytes - len(early)), "closed")


@pytest.mark.thorough
async def test_an_unidentified_sender_is_partitioned_and_reported():
    async with proxied_cluster() as cluster:
        partition = Effect(traffic_from("n1"), cut=True)
        cluster.network.add_effect(partition)
        for _ in range(MAX_AMBIGUOUS_CONNECTIONS + 1):
            with connect(cluster.port.outside) as client:  # Closed before the proxy can see who opened it.
                client.sendall(b"gossip")

        await wait_for(lambda: any('network = "packets"' in why for why in cluster.reports))
        with pytest.raises(trio.TooSlowError), trio.fail_after(0.1):
            await cluster.accept()

        cluster.network.remove_effect(partition, cluster.clock.now_ns())
        async with await cluster.accept() as server:
            assert await receive(server) == Received(b"gossip", "closed")


async def assert_silent(stream):
    with pytest.raises(trio.TooSlowError), trio.fail_after(0.2):
        await stream.receive_some()


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("next_step", ["sends", "keeps-alive"])
@pytest.mark.linux
async def test_a_half_open_connection_is_reset_only_for_bytes_or_keep_alive(next_step, monkeypatch):
    monkeypatch.setattr("chaosctl.services.network.tcp_faults.KEEP_ALIVE_S", 0.01)
    async with proxied_cluster() as cluster, cluster.connect() as client, await cluster.accept() as server:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, next_step == "keeps-alive")
        await server.send_all(b"hello")
        await receive(client, 5)
        cluster.network.add_effect(Effect(traffic_from("n1"), is_half_open=True))
        assert await receive(server) == Received(b"", "reset")
        if next_step == "sends":
            await assert_silent(client)
            await client.send_all(b"ping")
        assert await receive(client) == Received(b"", "reset")


@pytest.mark.parametrize(
    ("loses_power", "expected"), [(False, Received(b"written", "closed")), (True, Received(b"", "reset"))]
)
async def test_a_power_cut_drops_data_that_waits_behind_a_partition(loses_power, expected):
    """A killed process is another matter: its operating system still sends what it has written, and its close."""
    async with proxied_cluster() as cluster, cluster.connect() as client, await cluster.accept() as server:
        partition = Effect(all_traffic, cut=True)
        cluster.network.add_effect(partition)
        await client.send_all(b"written")
        await client.aclose()
        if loses_power:
            cluster.network.cut_power("n1")
        cluster.network.remove_effect(partition, cluster.clock.now_ns())
        if loses_power:
            await assert_silent(server)
            await server.send_all(b"ping")
        assert await receive(server) == expected


@pytest.mark.thorough
async def test_a_private_network_is_unreachable_from_outside():
    if refused := why_namespaces_are_forbidden():
        pytest.skip(refused)
    with TcpProxy(["n1"], [80], is_private=True) as proxy, pytest.raises(ConnectionRefusedError):
        connect(proxy.port_mappings["n1", 80].outside)


class ByteLabeller:
    """A labeller for which each byte is a message, with its value as its id."""

    def open(self, *_ends):
        return SimpleNamespace(
            read=self.read,
            for_client=lambda data: data,
            without_tls=lambda data, **_direction: (data, b""),
            unfinished_start=lambda: None,
            delivered=lambda _message: None,
            client_left=lambda: None,
            close=lambda: None,
        )

    def read(self, data, **_direction):
        for start, byte in enumerate(data):
            yield start, LabelledMessage(id=byte, time_ns=0, source="n1", dest="n2", label=chr(byte))


async def test_a_delayed_message_holds_back_only_its_own_connection():
    async with proxied_cluster(ByteLabeller()) as cluster:
        delay = Effect(all_traffic, selects_by_label=True, message_id=ord("b"))
        delay.delay = lambda _random: LONG_DELAY_S
        cluster.network.add_effect(delay)
        async with cluster.connect() as first, await cluster.accept() as held:
            await first.send_all(b"abc")
            assert await held.receive_some() == b"a"
            async with cluster.connect() as second, await cluster.accept() as other:
                await second.send_all(b"x")
                assert await other.receive_some() == b"x"
            cluster.clock.skipped_s = LONG_DELAY_S
            assert await receive(held, 2) == Received(b"bc", "open")
