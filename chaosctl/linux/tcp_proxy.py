"""The network between the nodes of a service: TCP connections that the runner carries, so that faults can affect them.

Each port of a node has two addresses. The program listens at one. The other nodes know the other one, where the runner
listens. The runner finds out which node connects, and passes the bytes on as `network/` decides for each piece.

A partition loses no bytes, as with real TCP: they are sent again until the partition has healed. The program that
connects sees no difference between a node behind a partition and one that does not answer. Only a power cut of the
sender loses them.
"""

import re
import socket
import struct
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

import trio

from chaosctl.linux.ports import Place, Ports
from chaosctl.linux.socket_owners import Owners
from chaosctl.network.network import OPAQUE, RESET, Message, Network

HOST = "127.0.0.1"

PIECE = 1 << 16
"""Bytes that travel together."""

WINDOW = 16
"""Pieces of one direction that are on their way; then the sender waits, as for a full TCP window."""

AGAIN_NS = 100_000_000
"""What a partition has stopped is sent again after so long."""

BACKLOG = 512

WATCH_S = 0.3
"""Seconds between two looks for connections that avoid us. A look takes milliseconds."""

NO_FAREWELL = struct.pack("ii", 1, 0)
"""Linger for 0 s: who closes such a socket resets the connection (socket(7))."""

CLOSE_WAIT = 8
"""The state of a TCP connection whose other end has closed it (Linux: tcp_states.h)."""


class Clock(Protocol):
    """The run's time."""

    def now_ns(self) -> int:
        """Return nanoseconds since the runtime began."""

    async def sleep_until(self, time_ns: int) -> None:
        """Wait for a time."""


@dataclass(frozen=True)
class Door:
    """One port of a node: where the program listens (`inside`), and the runner's socket for all others (`outside`)."""

    node: str
    inside: int
    outside: socket.socket


class Streams:
    """The ports of all nodes, by node and by the number that the file gives them. Used as a context manager."""

    def __init__(self, nodes: Sequence[str], numbers: Sequence[int]) -> None:
        self._ports = Ports()
        self._doors: list[Door] = []
        self.places: dict[tuple[str, int], Place] = {}
        self.namespaces: dict[str, list[str]] = {node: [] for node in nodes}
        for node in nodes:
            for number in numbers:
                outside = socket.create_server((HOST, 0), backlog=BACKLOG)
                door = Door(node, self._ports.reserve(), outside)
                self._doors.append(door)
                self.places[node, number] = Place(f"{HOST}:{door.inside}", f"{HOST}:{outside.getsockname()[1]}")

    def __enter__(self) -> "Streams":
        return self

    def __exit__(self, *_error: object) -> None:
        for door in self._doors:
            door.outside.close()
        self._ports.release()

    async def carry(
        self, network: Network, clock: Clock, roots: Callable[[], Mapping[str, int]], report: Callable[[str, str], None]
    ) -> None:
        """Carry connections until cancelled. `roots` returns the process that each node started with.

        `report` takes a node, and how a program reached it in a way that no fault affects.
        """
        if not self._doors:
            return
        owners = Owners(roots)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch, owners, report)
            for door in self._doors:
                listener = trio.SocketListener(trio.socket.from_stdlib_socket(door.outside))
                nursery.start_soon(_accept, listener, _Carrier(network, clock, owners, door, report))

    async def _watch(self, owners: Owners, report: Callable[[str, str], None]) -> None:
        """Look for connections between two nodes that go to the address where the program itself listens."""
        nodes = {f"{door.inside:04X}".encode(): door.node for door in self._doors}
        row = re.compile(rb":(%b) 01 \S+ \S+ \S+ +\d+ +\d+ (\d+) " % b"|".join(nodes))
        while True:
            await trio.sleep(WATCH_S)
            for port, inode in await trio.to_thread.run_sync(_rows, row):
                source = await trio.to_thread.run_sync(owners.node_with, int(inode))
                if source not in (None, nodes[port]):
                    why = "Let nodes tell others the address of {self}, not of {listen}."
                    report(nodes[port], f"{source} reached {nodes[port]} past all faults. {why}")


def _rows(row: re.Pattern[bytes]) -> list[tuple[bytes, bytes]]:
    tables = [Path("/proc/net", name) for name in ("tcp", "tcp6")]
    return [found for table in tables if table.exists() for found in row.findall(table.read_bytes())]


async def _accept(listener: trio.SocketListener, carrier: "_Carrier") -> None:
    await trio.serve_listeners(carrier.serve, [listener])


@dataclass(frozen=True)
class _Carrier:
    """Carries the connections to one door."""

    network: Network
    clock: Clock
    owners: Owners
    door: Door
    report: Callable[[str, str], None]

    async def serve(self, client: trio.SocketStream) -> None:
        """Carry one connection to its end; whatever breaks on one side is closed on the other one."""
        ends = client.socket.getpeername(), client.socket.getsockname()
        async with client:
            try:
                source = await trio.to_thread.run_sync(self.owners.node_of, *ends)
            except LookupError:
                return  # It has hung up already. Let through without a name, its bytes could pass a partition.
            if source is None:
                why = "Do not start the service through a daemon, such as Docker's."
                self.report(
                    self.door.node, f"A process outside `start` reached {self.door.node} past all faults. {why}"
                )
            way = _Way(self.network, self.clock, source or self.door.node, self.door.node, [client])
            try:
                await way.arrive(await way.travel(0), 0)
                if _has_hung_up(client):
                    return  # Behind a partition it was never connected, so what it wrote was never sent.
                async with await trio.open_tcp_stream(HOST, self.door.inside) as server, trio.open_nursery() as nursery:
                    way.ends.append(server)
                    nursery.start_soon(_pass_on, client, server, way)
                    nursery.start_soon(_pass_on, server, client, way.back())
            except* (OSError, trio.BrokenResourceError):
                pass  # Nobody listens, or one side has gone: leaving this block closes the other one.


@dataclass
class _Way:
    """One direction of a connection. Its bytes arrive in order, whatever latency is drawn for each piece.

    `ends` are the sockets of the connection.
    """

    network: Network
    clock: Clock
    source: str
    dest: str
    ends: list[trio.SocketStream]
    last_ns: int = 0

    def __post_init__(self) -> None:
        self.power_cuts = self.network.power_cuts[self.source]

    def back(self) -> "_Way":
        return _Way(self.network, self.clock, self.dest, self.source, self.ends)

    async def travel(self, size: int) -> int:
        """Return when a piece arrives that is sent now; waits while a partition stops it.

        Raises ConnectionResetError where a fault resets the connection, or has cut the sender's power.
        """
        message = Message(0, self.source, self.dest, OPAQUE, size)
        while True:
            fate = self.network.route(message, self.clock.now_ns())
            # A machine that has lost power sends nothing again.
            if fate.dropped == RESET or self.network.power_cuts[self.source] != self.power_cuts:
                for end in self.ends:
                    end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NO_FAREWELL)
                raise ConnectionResetError
            if fate.deliver_at:
                break
            await self.clock.sleep_until(self.clock.now_ns() + AGAIN_NS)
        self.last_ns = max(self.last_ns, fate.deliver_at[0])
        return self.last_ns

    async def arrive(self, due_ns: int, size: int) -> None:
        """Wait until a piece has arrived; one that meets a partition on its way is sent again."""
        await self.clock.sleep_until(due_ns)
        while self.network.is_cut(Message(0, self.source, self.dest, OPAQUE, size), self.clock.now_ns()) is not None:
            await self.clock.sleep_until(self.clock.now_ns() + AGAIN_NS)
            await self.clock.sleep_until(await self.travel(size))


def _has_hung_up(client: trio.SocketStream) -> bool:
    return client.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == CLOSE_WAIT


async def _pass_on(reader: trio.SocketStream, writer: trio.SocketStream, way: _Way) -> None:
    """Pass on what one side writes, until it ends. Raises BrokenResourceError where the other side has gone."""
    send, receive = trio.open_memory_channel[tuple[int, bytes]](WINDOW)

    async def read() -> None:
        async with send:
            data = b"?"
            while data:
                try:
                    data = await reader.receive_some(PIECE)
                except trio.BrokenResourceError:
                    data = b""  # Reset: the other side hears of it no sooner than of a regular end.
                await send.send((await way.travel(len(data)), data))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        async for due_ns, data in receive:
            await way.arrive(due_ns, len(data))
            if data:
                await writer.send_all(data)
            else:
                await writer.send_eof()
