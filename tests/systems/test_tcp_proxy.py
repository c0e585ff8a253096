"""The TCP proxy is transparent without faults, and applies each fault only while it is active.

`place.inside` is the address at which n2 really listens, and `place.outside` leads there through the proxy. A
fault is an `Effect`, whose first argument selects traffic, starting with its source. Delays are in seconds, and
tests skip them with `clock.skipped_s`.
"""

import os
import socket
import struct
from contextlib import asynccontextmanager, suppress
from random import Random
from types import SimpleNamespace

import pytest
import trio

from chaosctl.experiment.model import Network as NetworkModel
from chaosctl.linux.namespaces import why_not
from chaosctl.linux.tcp_proxy import HOST, MAX_GUESSES, TcpProxy
from chaosctl.network.labelled import LabelledMessage
from chaosctl.network.network import Effect, Network
from tests.conftest import HANG_TIMEOUT_S

pytestmark = pytest.mark.trio


class Clock:
    """Real time, which a test can move forward."""

    skipped_s = 0

    def now_ns(self) -> int:
        return round((trio.current_time() + self.skipped_s) * 1e9)

    async def sleep_until(self, time_ns: int) -> None:
        await until(lambda: self.now_ns() >= time_ns)


async def until(condition):
    while not condition():  # noqa: ASYNC110 - the proxy has no events for tests.
        await trio.sleep(0.001)


@asynccontextmanager
async def cluster(labeller=None):
    """Yield three nodes. This process connects as n1, and listens as n2."""
    network = Network(NetworkModel(), {}, Random(1))
    clock = Clock()
    reports = []
    with TcpProxy(["n1", "n2", "n3"], [80]) as proxy, trio.fail_after(HANG_TIMEOUT_S):
        place = proxy.places["n2", 80]
        (listener,) = await trio.open_tcp_listeners(place.number, host=HOST)
        async with listener, trio.open_nursery() as nursery:
            nursery.start_soon(
                proxy.carry, network, clock, lambda: {"n1": os.getpid()}, lambda _, why: reports.append(why), labeller
            )
            yield SimpleNamespace(network=network, clock=clock, reports=reports, place=place, accept=listener.accept)
            nursery.cancel_scope.cancel()


def connect(address):
    """Return a connection, before the proxy has had a turn to look at it."""
    return socket.create_connection((HOST, int(address.split(":")[1])))


def stream_of(raw):
    return trio.SocketStream(trio.socket.from_stdlib_socket(raw))


def end(raw, how):
    """End a connection by "half-close", "close" or "reset". Closing with a linger time of 0 sends a reset."""
    if how == "half-close":
        raw.shutdown(socket.SHUT_WR)
        return
    if how == "reset":
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    raw.close()


async def receive(stream, size=float("inf")):
    """Read `size` bytes, or to the end. Return the data and the state: "open", "closed" or "reset"."""
    data = b""
    try:
        while len(data) < size:
            if not (more := await stream.receive_some()):
                return data, "closed"
            data += more
    except trio.BrokenResourceError:
        return data, "reset"
    return data, "open"


async def conversation(nodes, address, random):
    """Return what both sides see of random writes, half-closes, closes and resets."""
    endings = ["half-close", "close", "reset"]
    writer = stream_of(connect(address))
    reader = None  # Accepted only when needed, so that a client may finish before that.
    seen = []

    # The two sides take turns to send.
    for _ in range(random.choice([0, 0, 1, 2, 5])):
        reader = reader or await nodes.accept()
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
        end(writer.socket, how)
        reader = reader or await nodes.accept()
        seen.append(await receive(reader))
        if how != "half-close":
            break
        writer, reader = reader, writer
    await writer.aclose()
    await reader.aclose()
    return seen


async def test_the_proxy_is_transparent_without_faults():
    async with cluster() as nodes:
        for seed in range(60):
            direct = await conversation(nodes, nodes.place.inside, Random(seed))
            assert await conversation(nodes, nodes.place.outside, Random(seed)) == direct, seed


async def test_the_last_answer_arrives_before_the_reset():
    async with cluster() as nodes, stream_of(connect(nodes.place.outside)) as client:
        nodes.network.add_effect(Effect(lambda source, *_: source == "n2", delay=lambda _: 0.05))
        async with await nodes.accept() as server:
            await server.send_all(b"too large")
        with suppress(trio.BrokenResourceError):
            while True:
                await client.send_all(b"more")
                await trio.sleep(0.001)
        assert (await receive(client))[0] == b"too large"


async def test_a_delay_does_not_grow_on_a_busy_connection():
    async with cluster() as nodes, stream_of(connect(nodes.place.outside)) as client, await nodes.accept() as server:
        delay = Effect(lambda *_: True, delay=lambda _: 1000)
        nodes.network.add_effect(delay)
        for count in range(1, 101):
            await client.send_all(b".")
            await until(lambda count=count: delay.touched == count)
        assert not server.socket.is_readable()
        nodes.clock.skipped_s = 1000
        assert await receive(server, 100) == (b"." * 100, "open")


async def test_a_bandwidth_limit_holds_until_its_fault_ends_and_no_longer():
    async with cluster() as nodes, stream_of(connect(nodes.place.outside)) as client, await nodes.accept() as server:
        began = trio.current_time()
        limit = Effect(lambda *_: True, bandwidth=100)
        nodes.network.add_effect(limit)
        await client.send_all(bytes(30_000))  # Five minutes at this rate.
        await client.send_eof()
        early, _ = await receive(server, 20)
        assert len(early) <= 100 * (trio.current_time() - began)
        nodes.network.remove_effect(limit, nodes.clock.now_ns())
        assert await receive(server) == (bytes(30_000 - len(early)), "closed")


async def test_an_unidentified_sender_is_partitioned_and_reported():
    async with cluster() as nodes:
        partition = Effect(lambda source, *_: source == "n1", cut=True)
        nodes.network.add_effect(partition)
        for _ in range(MAX_GUESSES + 1):
            with connect(nodes.place.outside) as client:
                client.sendall(b"gossip")
        await until(lambda: any('network = "packets"' in why for why in nodes.reports))
        with pytest.raises(trio.TooSlowError), trio.fail_after(0.1):
            await nodes.accept()
        nodes.network.remove_effect(partition, nodes.clock.now_ns())
        async with await nodes.accept() as server:
            assert await receive(server) == (b"gossip", "closed")


@pytest.mark.parametrize(("loses_power", "seen"), [(False, (b"written", "closed")), (True, (b"", "reset"))])
async def test_a_power_cut_drops_data_that_waits_behind_a_partition(loses_power, seen):
    """A killed process is another matter: its operating system still sends what it has written."""
    async with cluster() as nodes, stream_of(connect(nodes.place.outside)) as client, await nodes.accept() as server:
        partition = Effect(lambda *_: True, cut=True)
        nodes.network.add_effect(partition)
        await client.send_all(b"written")
        await client.aclose()
        if loses_power:
            nodes.network.cut_power("n1")
        nodes.network.remove_effect(partition, nodes.clock.now_ns())
        assert await receive(server) == seen


async def test_a_private_network_is_unreachable_from_outside():
    if refused := why_not():
        pytest.skip(refused)
    with TcpProxy(["n1"], [80], is_private=True) as proxy, pytest.raises(ConnectionRefusedError):
        connect(proxy.places["n1", 80].outside)


class EachByte:
    """A labeller for which each byte is a message, with its value as its id."""

    def open(self, *_ends):
        return SimpleNamespace(read=self.read, delivered=lambda _message: None, close=lambda: None)

    def read(self, data, **_direction):
        for start, byte in enumerate(data):
            yield start, LabelledMessage(id=byte, time_ns=0, source="n1", dest="n2", label=chr(byte))

    def saw_bypass(self, *_connection):
        pass


async def test_a_delayed_message_holds_back_only_its_own_connection():
    async with cluster(EachByte()) as nodes:
        delay = Effect.on_message(ord("b"))
        delay.delay = lambda _random: 3600
        nodes.network.add_effect(delay)
        async with stream_of(connect(nodes.place.outside)) as first, await nodes.accept() as held:
            await first.send_all(b"abc")
            assert await held.receive_some() == b"a"
            async with stream_of(connect(nodes.place.outside)) as second, await nodes.accept() as other:
                await second.send_all(b"x")
                assert await other.receive_some() == b"x"
            nodes.clock.skipped_s = 3600
            assert await receive(held, 2) == (b"bc", "open")
