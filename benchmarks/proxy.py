"""How much CPU does the proxy take for a round trip of SQL?

A client and a server of PostgreSQL's protocol exchange the statements of an ORM through the proxy, which labels and
logs them as in a search. The unit is the CPU of a relay that only copies the same bytes between two streams of trio, so
that the numbers of different machines can be compared. The two take turns, and each row is the median over the rounds.
"""

import socket
import struct
import time
from collections.abc import Awaitable, Callable, Iterator
from itertools import count
from multiprocessing import get_context
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, cast
from uuid import uuid4

import msgspec
import trio

from benchmarks.rows import Row, Size
from chaosctl.faults.network.link import MessageInTransit
from chaosctl.faults.network.network import Network
from chaosctl.recording.files.recorder import Recorder
from chaosctl.runner.journaling.clock import RunClock
from chaosctl.runner.journaling.journal import Journal
from chaosctl.runner.planning import load_plan
from chaosctl.runner.runtimes.timers import Timers
from chaosctl.services.experiment.application_model import require_application
from chaosctl.services.network.addresses import Address
from chaosctl.services.network.carrier import RunContext
from chaosctl.services.network.tcp_faults import Endpoint
from chaosctl.services.network.tcp_proxy import HOST, Forwarder
from chaosctl.services.requests.traffic import Traffic
from chaosctl.services.traffic.ids import MAX_FOLLOWED_IDS

if TYPE_CHECKING:
    from chaosctl.runner.runtimes.runtime import Runtime

ROUNDS = {Size.TINY: 1, Size.NORMAL: 7, Size.LONG: 21}
ROUND_TRIPS = {Size.TINY: 20, Size.NORMAL: 1500, Size.LONG: 5000}
GOAL = 3.7
"""A limit on the CPU of the proxy, as a multiple of that of the plain relay."""

IDS = [str(uuid4()) for _ in range(MAX_FOLLOWED_IDS)]
COLUMNS = [f"column_{letter}" for letter in "abcdefghijklmnop"]
NAMES = ", ".join(f'"orders"."{name}"' for name in COLUMNS)
SELECT = f'SELECT {NAMES} FROM "orders" WHERE "orders"."id" = '  # noqa: S608 - no server runs it.

RoundTrip = tuple[bytes, bytes]
Relay = Callable[[trio.SocketStream, trio.SocketStream, Address], Awaitable[None]]


def measure(size: Size) -> Iterator[Row]:
    for what, round_trip in {"values in the text": _simple, "parameters": _extended}.items():
        trips = [round_trip(number) for number in range(ROUND_TRIPS[size])]
        with TemporaryDirectory() as folder:
            proxy = _proxy(Recorder.to_folder(Path(folder)))
            pairs = [(_cpu_us(proxy, trips), _cpu_us(_plain_relay, trips)) for _ in range(ROUNDS[size])]
        ours, plain = map(median, zip(*pairs, strict=True))
        note = f"{ours:.0f} µs and {plain:.0f} µs"
        yield Row(f"SELECT with {what}: CPU against a plain relay", ours / plain, "times", at_most=GOAL, note=note)


def _simple(number: int) -> RoundTrip:
    return _message("Q", f"{SELECT}{number}\0"), _answer(number)


def _extended(number: int) -> RoundTrip:
    request = _message("P", f"\0{SELECT}$1\0\0\0") + _message("B", f"\0\0\0\0\0\1\0\0\0\5{number:05}\0\0")
    request += _message("D", "P\0") + _message("E", "\0" * 5) + _message("S", "")
    return request, _message("1", "") + _message("2", "") + _answer(number)


def _answer(number: int) -> bytes:
    """Return one row. Every fourth has the ID of a request."""
    values = [str(uuid4()) if number % 4 else IDS[-1], *COLUMNS[1:]]
    description = _message("T", f"\0{len(COLUMNS):c}" + "".join(name + "\0" * 19 for name in COLUMNS))
    row = _message("D", f"\0{len(values):c}" + "".join(f"\0\0\0{len(value):c}{value}" for value in values))
    return description + row + _message("C", "SELECT 1\0") + _message("Z", "I")


def _message(kind: str, body: str) -> bytes:
    return kind.encode() + struct.pack(">I", len(body) + 4) + body.encode()


def _proxy(recorder: Recorder) -> Relay:
    file = Path(__file__).with_name("checkout.toml")
    experiment = require_application(load_plan(file, seed=0, overrides=[], simulate=False).experiment, file)
    nodes = experiment.system.replicas()
    journal = Journal(cast("Runtime", Timers()), recorder)
    journal.begin()
    traffic = Traffic(experiment.system, journal, count().__next__)
    for each in IDS:
        traffic.saw_client_message(MessageInTransit(0, "c1", "api", "order", 0), msgspec.Raw(f'{{"id": "{each}"}}'))
    run = RunContext(Network(experiment.network, {}, Random(0)), RunClock(journal), dict, print, traffic)

    async def has_keep_alive(_endpoint: Endpoint) -> bool:
        await trio.lowlevel.checkpoint()
        return True

    async def relay(client: trio.SocketStream, server: trio.SocketStream, address: Address) -> None:
        ends = Endpoint(client, nodes["api"][:1]), Endpoint(server, nodes["db"])
        await Forwarder(run, has_keep_alive).forward(*ends, address)
        assert traffic.working_links, "messages got labels"
        assert not traffic.why_unread, "all of them did"

    return relay


async def _plain_relay(client: trio.SocketStream, server: trio.SocketStream, address: Address) -> None:
    async def copy(sender: trio.SocketStream, receiver: trio.SocketStream) -> None:
        async for data in sender:
            await receiver.send_all(data)

    await server.socket.connect(address)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(copy, client, server)
        nursery.start_soon(copy, server, client)


def _cpu_us(relay: Relay, trips: list[RoundTrip]) -> float:
    with socket.create_server((HOST, 0)) as front, socket.create_server((HOST, 0)) as back:
        peers = get_context("fork").Process(target=_talk, args=(front.getsockname(), back, trips), daemon=True)
        peers.start()
        with front.accept()[0] as client, socket.socket() as server:
            ends = [trio.SocketStream(trio.socket.from_stdlib_socket(each)) for each in (client, server)]
            start_s = time.process_time()
            trio.run(relay, ends[0], ends[1], Address(*back.getsockname()))
            cpu_s = time.process_time() - start_s
        peers.join()
    return cpu_s / len(trips) * 1e6


def _talk(relay: tuple[str, int], listener: socket.socket, trips: list[RoundTrip]) -> None:
    """Play both the client and the server."""
    start = _message("", "\0\3\0\0user\0app\0\0"), _message("Z", "I")
    with socket.create_connection(relay) as client, listener.accept()[0] as server:
        for request, answer in [start, *trips]:
            client.sendall(request)
            server.recv(len(request), socket.MSG_WAITALL)
            server.sendall(answer)
            client.recv(len(answer), socket.MSG_WAITALL)
