"""A TCP proxy between the nodes of a service, so that faults can affect their connections (`network = "streams"`).

Each port of a node has two addresses. The program listens at one. The other nodes know the other one, where the proxy
listens. It finds out which node connects, and forwards each direction in segments, when `network/` lets them arrive:

    sender --> _Pipe.read --> segments in flight --> _Pipe.deliver --> receiver

Data, half-closes and resets arrive in order, as over a direct connection. A partition loses no bytes: they are sent
again until it has healed. Only a reset, or a power cut of the sender, loses them.

For an application, a `Labeller` reads along. A segment is split only in front of a message that a fault aims at.

Two things differ from a direct connection. `connect` always succeeds; if nothing listens, a reset follows. And Linux
does not tell who owned a closed socket. So if a node connects, writes and closes at once, its bytes get the faults of
every node that may have sent them.
"""

import fcntl
import math
import re
import socket
import struct
import termios
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from typing import NamedTuple, Protocol

import trio

from chaosctl.linux.loopback import Loopback, private_loopback
from chaosctl.linux.outside_connections import OutsideConnections
from chaosctl.linux.ports import Place, Ports
from chaosctl.linux.socket_owners import Owners
from chaosctl.network.labelled import LabelledMessage
from chaosctl.network.network import OPAQUE, RESET, Message, Network

HOST = "127.0.0.1"
BACKLOG = 512

MAX_SEGMENT_BYTES = 1 << 16

MAX_IN_FLIGHT_BYTES, SEGMENT_OVERHEAD_BYTES = 8 << 20, 200
"""Per direction. Beyond this the sender blocks, as on a full TCP window."""

RETRANSMIT_NS = 100_000_000
"""Interval at which a segment is retried during a partition."""

TURN_NS = 50_000_000
"""Connections use a limited bandwidth in turns of this length. A limit outlasts its fault by two turns at most."""

MAX_FLUSH_S = 1.0
"""How long a reset waits for the receiver to accept earlier data."""

MAX_GUESSES = 10
"""Tolerated connections of unknown origin that may have met another link's fault. Crashes leave a few."""

BYPASS_POLL_S = 0.3

MAX_EXIT_S = 0.5
"""How long the sockets of a killed process may stay open."""

TCP_ESTABLISHED = 1


class Clock(Protocol):
    """The run's time."""

    def now_ns(self) -> int:
        """Return nanoseconds since the runtime began."""

    async def sleep_until(self, time_ns: int) -> None:
        """Wait for a time."""


class Labeller(Protocol):
    """Finds the messages in the traffic of an application."""

    def open(self, clients: Sequence[str], server: str) -> "LabelledConnection":
        """Begin to read a connection. `clients` has the node that opened it, or all that may have."""

    def saw_bypass(self, node: str, address: str) -> None:
        """Note that a node is connected to an address which the proxy does not know."""


class LabelledConnection(Protocol):
    """The messages of one connection."""

    def read(self, data: bytes, *, from_client: bool) -> Iterator[tuple[int, LabelledMessage]]:
        """Yield each message that ends in `data` with the offset of its start, just after triggers have seen it."""

    def delivered(self, message: LabelledMessage) -> None:
        """Note that the receiver has got a message."""

    def close(self) -> None:
        """Note that all other messages are lost."""


class TcpProxy:
    """A context manager that holds the ports of all nodes, by node and by the number that the file gives them.

    With `is_private`, nodes and proxy get a network that nobody else can reach, if the machine permits that.
    """

    def __init__(self, nodes: Sequence[str], numbers: Sequence[int], *, is_private: bool = False) -> None:
        self._ports: list[ProxyPort] = []
        self.places: dict[tuple[str, int], Place] = {}
        with ExitStack() as resources:
            self._loopback = resources.enter_context(private_loopback()) if is_private else Loopback()
            self.namespaces = dict.fromkeys(nodes, self._loopback.namespaces)
            free = Ports()
            resources.callback(free.release)
            for node in nodes:
                for number in numbers:
                    listener = resources.enter_context(self._loopback.new_socket())
                    self.places[node, number] = self._listen(ProxyPort(node, free.reserve(), listener))
            self._resources = resources.pop_all()

    def __enter__(self) -> "TcpProxy":
        return self

    def __exit__(self, *_error: object) -> None:
        self._resources.close()

    async def carry(
        self,
        network: Network,
        clock: Clock,
        roots: Callable[[], Mapping[str, int]],
        report: Callable[[str, str], None],
        labeller: Labeller | None = None,
    ) -> None:
        """Forward connections until cancelled. `roots` returns the process that each node started with.

        `report` takes a node, and why faults did not affect its connections as the experiment says.
        """
        if not self._ports:
            return
        links = _Links(network, clock, report, labeller)
        owners = Owners(roots, self._loopback)
        self._resources.callback(owners.close)
        async with trio.open_nursery() as nursery:
            if len(self.namespaces) > 1:
                # With owners of its own: it mostly finds adapters, which would slow down the search for senders.
                watcher = Owners(roots, self._loopback)
                self._resources.callback(watcher.close)
                nursery.start_soon(self._watch_for_bypass, watcher, report)
            if labeller is not None:
                nursery.start_soon(self._watch_for_outside_connections, roots, labeller)
            for port in self._ports:
                listener = trio.SocketListener(trio.socket.from_stdlib_socket(port.listener))
                handler = partial(self._serve, port, owners, links)
                nursery.start_soon(trio.serve_listeners, handler, [listener])

    def _listen(self, port: "ProxyPort") -> Place:
        port.listener.bind((HOST, 0))
        port.listener.listen(BACKLOG)
        self._ports.append(port)
        _host, proxy_port = port.listener.getsockname()
        return Place(inside=f"{HOST}:{port.upstream}", outside=f"{HOST}:{proxy_port}")

    async def _serve(self, port: "ProxyPort", owners: Owners, links: "_Links", stream: trio.SocketStream) -> None:
        """Forward one connection until both sides have closed it, or it is reset."""
        links.network.connected.add(port.node)
        client = _Endpoint(stream, await self._nodes_behind(stream, port, owners, links))
        try:
            upstream = self._loopback.new_socket()
        except OSError as error:
            links.report(port.node, f"chaosctl could not forward a connection to {port.node}: {error.strerror}.")
            return
        with upstream:
            server = _Endpoint(trio.SocketStream(trio.socket.from_stdlib_socket(upstream)), [port.node])
            labels = links.labeller.open(client.nodes, port.node) if links.labeller else None
            requests = _Pipe(links, client, server, labels, from_client=True)
            responses = _Pipe(links, server, client, labels, from_client=False)
            try:
                await requests.handshake()
                await server.stream.socket.connect((HOST, port.upstream))
                await _forward(requests, responses)
            except* OSError:
                client.reset()
                server.reset()
            if labels is not None:
                labels.close()

    async def _nodes_behind(
        self, client: trio.SocketStream, port: "ProxyPort", owners: Owners, links: "_Links"
    ) -> list[str]:
        """Return the node that has connected, or all that may have."""
        try:
            addresses = client.socket.getpeername(), client.socket.getsockname()
            node = owners.node_of(*addresses)  # Not in a thread: on a busy machine, clients would time out meanwhile.
            if node is None:  # A process that is being killed has no files any more, but its sockets are still open.
                await trio.sleep(MAX_EXIT_S)
                node = owners.node_of(*addresses)
        except (LookupError, OSError):  # It is closed or reset already.
            return [other for other in self.namespaces if other != port.node] or [port.node]
        if node is None:
            advice = "Do not start the service through a daemon, such as Docker's."
            links.report(port.node, f"A process outside `start` reached {port.node} past all faults. {advice}")
        return [node or port.node]

    async def _watch_for_outside_connections(self, roots: Callable[[], Mapping[str, int]], labeller: Labeller) -> None:
        """Tell the labeller about connections of nodes to servers that are not part of the experiment."""
        known_ports: set[int] = set()
        for port in self._ports:
            _host, proxy_port = port.listener.getsockname()
            known_ports |= {port.upstream, proxy_port}

        with (
            closing(Owners(roots, self._loopback)) as owners,
            closing(OutsideConnections(self._loopback, owners, known_ports)) as connections,
        ):
            while True:
                await trio.sleep(BYPASS_POLL_S)
                for node, address in await trio.to_thread.run_sync(connections.find_new):
                    labeller.saw_bypass(node, address)

    async def _watch_for_bypass(self, owners: Owners, report: Callable[[str, str], None]) -> None:
        """Report connections between two nodes that go to the address where the program itself listens."""
        nodes = {f"{port.upstream:04X}".encode(): port.node for port in self._ports}
        # A row of /proc/net/tcp: remote port in hex, state 01 (established), five other columns, inode.
        row = re.compile(rb":(%b) 01 \S+ \S+ \S+ +\d+ +\d+ (\d+) " % b"|".join(nodes))
        seen: set[tuple[bytes, bytes]] = set()
        while True:
            await trio.sleep(BYPASS_POLL_S)
            established = set(row.findall(await trio.to_thread.run_sync(self._loopback.tcp_table)))
            new = established - seen
            seen = established
            sources = await trio.to_thread.run_sync(owners.nodes_with, {int(inode) for _, inode in new})
            for port, inode in new:
                source = sources.get(int(inode))
                if source not in (None, nodes[port]):
                    advice = "Let nodes tell others the address of {self}, not of {listen}."
                    report(nodes[port], f"{source} reached {nodes[port]} past all faults. {advice}")


@dataclass(frozen=True)
class ProxyPort:
    """One port of a node: the program listens at `upstream`, and other nodes connect to `listener`."""

    node: str
    upstream: int
    listener: socket.socket


class _Flag(Enum):
    """A segment without data, by its name in TCP."""

    SYN = auto()
    FIN = auto()
    RST = auto()


_Segment = bytes | _Flag


@dataclass
class _Part:
    """Received bytes that are forwarded or lost together, and the messages that end in them."""

    data: bytes
    messages: list[LabelledMessage] = field(default_factory=list)
    delay_ns: int | None = 0
    """None: they are lost, and the connection is reset."""


class _InFlight(NamedTuple):
    segment: _Segment
    due_ns: int
    messages: Sequence[LabelledMessage]


@dataclass
class _Links:
    """What all connections share. `turns` is the queue of connections for each link whose bandwidth is limited."""

    network: Network
    clock: Clock
    report: Callable[[str, str], None]
    labeller: Labeller | None
    turns: defaultdict[tuple[str, str], trio.Lock] = field(default_factory=lambda: defaultdict(trio.Lock))
    guesses: int = 0

    async def sleep(self, duration_ns: int) -> None:
        await self.clock.sleep_until(self.clock.now_ns() + duration_ns)

    def count_guess(self, node: str) -> None:
        """Note a connection to a node that met a fault which may have been meant for another sender."""
        self.guesses += 1
        if self.guesses == MAX_GUESSES + 1:
            why = (
                "Nodes close connections before chaosctl can tell who opened them, so faults affected other links too."
            )
            self.report(node, f'{why} Write network = "packets" in [system.service].')


@dataclass
class _Endpoint:
    """The proxy's socket to one side of a connection. `nodes` has that side's node, or all that it may be."""

    stream: trio.SocketStream
    nodes: list[str]
    gone: trio.Event = field(default_factory=trio.Event)
    was_reset: bool = False

    async def receive(self) -> bytes:
        """Return the next data; nothing after a close or a reset."""
        try:
            return await self.stream.receive_some(MAX_SEGMENT_BYTES)
        except trio.BrokenResourceError as error:
            self._mark_gone(error)
            return b""

    async def send(self, segment: _Segment) -> None:
        """Send data or a half-close. If this side has gone, what it wrote before can still be received."""
        try:
            if isinstance(segment, bytes):
                await self.stream.send_all(segment)
            else:
                await self.stream.send_eof()
        except trio.BrokenResourceError as error:
            self._mark_gone(error)

    async def flush(self) -> None:
        """Wait until all that was sent is acknowledged. A reset discards the rest."""
        with trio.move_on_after(MAX_FLUSH_S):
            while not self.gone.is_set() and self._has_unacknowledged_data():  # noqa: ASYNC110 - Linux has no event for it.
                await trio.sleep(0.005)

    def reset(self) -> None:
        self.stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))  # See socket(7).
        self.stream.socket.close()

    def is_open(self) -> bool:
        return self.stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == TCP_ESTABLISHED

    def _has_unacknowledged_data(self) -> bool:
        zero = struct.pack("i", 0)
        return fcntl.ioctl(self.stream.socket, termios.TIOCOUTQ, zero) != zero

    def _mark_gone(self, error: trio.BrokenResourceError) -> None:
        # Linux reports a reset once. If `send` gets that, `receive` sees what looks like an orderly close.
        self.was_reset |= isinstance(error.__cause__, ConnectionResetError)
        self.gone.set()


class _Pipe:
    """One direction of a connection. Its methods raise ConnectionResetError to reset the whole connection."""

    def __init__(
        self,
        links: _Links,
        sender: _Endpoint,
        receiver: _Endpoint,
        labels: LabelledConnection | None,
        *,
        from_client: bool,
    ) -> None:
        self._links = links
        self._network = links.network
        self._clock = links.clock
        self._sender = sender
        self._receiver = receiver
        self._labels = labels
        self._from_client = from_client

        # There are several routes only if it is unknown which node has connected.
        self._routes = [(source, dest) for source in sender.nodes for dest in receiver.nodes]
        self._power_cuts = {node: links.network.power_cuts[node] for node in sender.nodes}
        self._enqueue, self._in_flight = trio.open_memory_channel[_InFlight](math.inf)
        self._in_flight_bytes = 0
        self._full_window = trio.lowlevel.ParkingLot()
        self._is_uncounted_guess = len(sender.nodes) > 1
        self.closed = trio.Event()

    async def handshake(self) -> None:
        """Wait until the sender's SYN has arrived.

        A sender that waits behind a partition and then gives up would never have been connected, so its data is
        dropped. One that closes at once believes that its data is on the way, so that is delivered.
        """
        has_waited = False
        if self._is_cut():
            await self._links.sleep(RETRANSMIT_NS)
            has_waited = self._sender.is_open()
        await self._arrive(_Flag.SYN, await self._route(_Flag.SYN))
        if has_waited and not self._sender.is_open():
            raise ConnectionResetError

    async def read(self) -> None:
        """Transmit the sender's data, followed by its close, its reset, or both."""
        while data := await self._sender.receive():
            for part in self._split(data):
                if part.delay_ns is None:
                    await self._transmit(_Flag.RST)  # Behind the earlier messages, which still arrive.
                    return
                await self._transmit_data(part.data, part.messages, part.delay_ns)
        if not self._sender.was_reset:
            await self._transmit(_Flag.FIN)
        await self._sender.gone.wait()  # A closed socket answers further data with a reset.
        await self._transmit(_Flag.RST)

    async def deliver(self) -> None:
        """Hand each segment to the receiver when it arrives, in order."""
        async for segment, due_ns, messages in self._in_flight:
            await self._arrive(segment, due_ns)
            for message in messages:
                if message.hold is not None:
                    await message.hold()
            if segment is _Flag.RST:
                await self._receiver.flush()
                raise ConnectionResetError
            await self._receiver.send(segment)
            if self._labels is not None and not self._receiver.gone.is_set():
                for message in messages:
                    self._labels.delivered(message)
            if segment is _Flag.FIN:
                self.closed.set()
            self._in_flight_bytes -= _size(segment) + SEGMENT_OVERHEAD_BYTES
            self._full_window.unpark()

    def _split(self, data: bytes) -> list[_Part]:
        """Begin a new part at each message that a fault hits. It must not wait: such a fault may end at once."""
        parts = [_Part(data)]
        part_start = 0
        if self._labels is None:
            return parts
        for start, message in self._labels.read(data, from_client=self._from_client):
            delay_ns = self._network.intercept(message)
            if delay_ns != 0:
                start = max(start, part_start)  # noqa: PLW2901 - messages of different channels may overlap.
                parts[-1].data = data[part_start:start]
                parts.append(_Part(data[start:], delay_ns=delay_ns))
                part_start = start
            parts[-1].messages.append(message)
            if delay_ns is None:
                break
        return parts

    async def _transmit_data(self, data: bytes, messages: Sequence[LabelledMessage], delay_ns: int) -> None:
        """Transmit data in segments. The messages count as part of the last one."""
        while data:
            size = await self._take_turn()
            segment, data = data[:size], data[size:]
            await self._transmit(segment, () if data else messages, delay_ns)

    async def _take_turn(self) -> int:
        """Wait until the window and the link have room, and return how many bytes the next segment may have."""
        while self._in_flight_bytes >= MAX_IN_FLIGHT_BYTES:
            await self._full_window.park()
        size = MAX_SEGMENT_BYTES
        for route in self._routes:
            if bandwidth := self._network.bandwidth(*route):
                size = min(size, math.ceil(bandwidth * TURN_NS / 1e9))
                async with self._links.turns[route]:
                    while self._network.busy_until_ns(*route) > self._clock.now_ns() + TURN_NS:
                        await self._links.sleep(TURN_NS // 4)
        return size

    async def _transmit(self, segment: _Segment, messages: Sequence[LabelledMessage] = (), delay_ns: int = 0) -> None:
        self._in_flight_bytes += _size(segment) + SEGMENT_OVERHEAD_BYTES
        due_ns = await self._route(segment, messages) + delay_ns
        self._enqueue.send_nowait(_InFlight(segment, due_ns, messages))

    async def _route(self, segment: _Segment, carried: Sequence[LabelledMessage] = ()) -> int:
        """Return when a segment arrives that is sent now; waits while a partition stops it."""
        messages = [Message(0, *route, OPAQUE, _size(segment)) for route in self._routes]
        while True:
            deliveries = [self._network.route(message, self._clock.now_ns()) for message in messages]
            for labelled in carried:
                labelled.faults.update(*(delivery.faults for delivery in deliveries))
            if self._is_uncounted_guess and len({delivery.faults for delivery in deliveries}) > 1:
                self._is_uncounted_guess = False
                self._links.count_guess(self._receiver.nodes[0])
            has_lost_power = all(self._network.power_cuts[node] > cuts for node, cuts in self._power_cuts.items())
            if has_lost_power or any(delivery.dropped == RESET for delivery in deliveries):
                raise ConnectionResetError
            if all(delivery.deliver_at for delivery in deliveries):
                return max(delivery.deliver_at[0] for delivery in deliveries)
            await self._links.sleep(RETRANSMIT_NS)

    async def _arrive(self, segment: _Segment, due_ns: int) -> None:
        """Wait until a segment has arrived; one that meets a partition on its way is sent again."""
        if due_ns > self._clock.now_ns():
            await self._clock.sleep_until(due_ns)
        while self._is_cut():
            await self._links.sleep(RETRANSMIT_NS)
            await self._clock.sleep_until(await self._route(segment))

    def _is_cut(self) -> bool:
        return any(self._network.blocking_fault(Message(0, *route, OPAQUE, 0)) is not None for route in self._routes)


async def _forward(requests: _Pipe, responses: _Pipe) -> None:
    """Run both directions of a connection until both are closed."""
    async with trio.open_nursery() as nursery:
        for pipe in (requests, responses):
            nursery.start_soon(pipe.read)
            nursery.start_soon(pipe.deliver)
        await requests.closed.wait()
        await responses.closed.wait()
        nursery.cancel_scope.cancel()


def _size(segment: _Segment) -> int:
    return len(segment) if isinstance(segment, bytes) else 0
