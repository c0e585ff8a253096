"""Forwards one connection of the TCP proxy, with the delays and faults of `faults/network/`.

Each direction is a `Pipe`. It cuts the sender's bytes into segments, asks the network when each arrives, and hands them
to the receiver at that time:

    sender --> Pipe.read --> segments in flight --> Pipe.deliver --> receiver

Most bytes meet no fault, and have nothing ahead of them. `read` hands those over itself, which saves turns of trio.
On a *labelled* connection, we also know the messages in the bytes, so a fault can hit just one, such as a COMMIT.

Data, half-closes and resets arrive in order, as over a direct connection. A partition loses no bytes: they are sent
again until it has healed. Only a reset, or a power cut of the sender, loses them.
"""

from __future__ import annotations

import errno
import fcntl
import math
import os
import socket
import struct
import sys
import termios
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

import trio

from chaosctl.faults.network.labelled import Hold, LabelledMessage
from chaosctl.faults.network.link import MessageInTransit
from chaosctl.faults.network.network import NOT_KEPT, RESET, TCP_DATA, Delivery
from chaosctl.services.network.carrier import LabelledConnection, RunContext
from chaosctl.services.network.tcp_table import ESTABLISHED, is_established
from chaosctl.support.units import NS_PER_S

MAX_SEGMENT_BYTES = 64 * 1024

MAX_IN_FLIGHT_BYTES = 8 * 1024 * 1024
"""Per direction. Beyond this the sender blocks, as on a full TCP window."""

SEGMENT_OVERHEAD_BYTES = 200
"""What a segment in flight counts beside its data, so that tiny segments cannot fill the memory."""

RETRANSMIT_NS = 100_000_000
"""Interval at which a segment is retried during a partition or a hold."""

TURN_NS = 50_000_000
"""Connections that share a link of limited bandwidth take turns, and each sends for this long.

At 100 kB/s, a turn is a segment of 5 kB. A segment keeps its arrival time when the fault ends, so the link is booked at
most two turns ahead. The link is thus back at full speed within 100 ms.
"""

MAX_UNFINISHED_S = 1.0
MAX_UNFINISHED_BYTES = 1024 * 1024
"""The head of an HTTP request waits for its body, up to these limits.

A fault sees a request only when it ends, and a server that has the head might act on it before.
"""

MAX_LATE_ANSWER_S = 2.0
"""The close behind a late request waits this long for the answer. Node and uvicorn would drop the request otherwise."""

KEEP_ALIVE_S = 1.0
"""A socket with keep-alive counts as probing after this time. Its own setting may be two hours, which no run lasts."""


class _Flag(Enum):
    """A segment without data, by its name in TCP."""

    SYN = auto()
    FIN = auto()
    RST = auto()
    SILENCE = auto()
    """No flag of TCP: the server forgets the connection at this point of the stream."""
    REFUSAL = auto()
    """No flag of TCP: the proxy answers a request in place of the server, and closes the connection."""


Segment = bytes | _Flag


class Pipe:
    """One direction of a connection. Its methods raise ConnectionResetError to reset the whole connection."""

    def __init__(
        self,
        context: ProxyContext,
        sender: Endpoint,
        receiver: Endpoint,
        labelled_connection: LabelledConnection | None,
        *,
        from_client: bool,
    ) -> None:
        self._context = context
        self._network = context.run.network
        self._clock = context.run.clock
        self._sender = sender
        self._receiver = receiver
        self._labelled_connection = labelled_connection
        self._from_client = from_client
        self._port = receiver.port if from_client else sender.port

        # If it is unknown which node has connected, there are several links, and the faults of all apply.
        self._possible_links = [(source, dest) for source in sender.nodes for dest in receiver.nodes]
        self._power_cuts_at_open = {node: context.run.network.power_cuts[node] for node in sender.nodes}

        # The segments in flight, from `read` to `deliver`. `read` parks while they exceed MAX_IN_FLIGHT_BYTES.
        self._send_channel, self._receive_channel = trio.open_memory_channel[_InFlight](math.inf)
        self._in_flight_bytes = 0
        self._window_waiters = trio.lowlevel.ParkingLot()
        self._may_count_as_ambiguous = len(sender.nodes) > 1  # Each connection counts only once.
        self._unfinished = b""  # The start of a request, which waits for its rest.
        self._unfinished_deadline = 0.0
        self._unsent = b""  # What the receiver has not taken at once. It is encrypted already.
        self.closed = trio.Event()
        """Set when the sender's half-close has been delivered."""

    async def handshake(self) -> None:
        """Wait until the sender's SYN has arrived. Raises ConnectionResetError if the sender has given up meanwhile.

        The sender's `connect` to the proxy succeeds even during a partition, so it may write and close before its SYN
        "arrives". We tell two cases apart by whether it is still there after `RETRANSMIT_NS`:

        - It waits for an answer, times out and closes. Over a real network it would never have been connected, so we
          drop its data.
        - It writes and closes at once. It believes that its data is on the way, so we deliver that after the partition.
        """
        has_waited = False
        if self._is_partitioned():
            await self._context.sleep(RETRANSMIT_NS)
            has_waited = self._sender.is_open()
        while has_waited and self._is_partitioned():
            if not self._sender.is_open():  # A long partition would pile up thousands of these, and slow the proxy.
                raise ConnectionResetError
            await self._context.sleep(RETRANSMIT_NS)
        await self._wait_for_arrival(_Flag.SYN, await self._send_into_network(_Flag.SYN))
        if has_waited and not self._sender.is_open():
            raise ConnectionResetError

    # From the sender

    async def read(self) -> None:
        """Transmit the sender's data, followed by its close, its reset, or both."""
        while data := await self._receive():
            for part in self._split_at_faults(await self._without_tls(data)):
                if part.ending is _Flag.REFUSAL:
                    await self._transmit(part.ending, part.messages, part.delay_ns)
                    while await self._sender.receive():  # Discard all that follows the refused request.
                        pass
                    self.closed.set()
                    return
                if part.ending is not None:
                    await self._transmit(part.ending)  # Behind the earlier messages, which still arrive.
                    return
                if self._is_unhindered(part):
                    await self._hand_over(part)
                else:
                    await self._transmit_data(part.data, part.messages, part.delay_ns)

        if self._from_client and self._labelled_connection is not None:
            self._labelled_connection.client_left()
        if not self._sender.was_reset:
            await self._transmit(_Flag.FIN)
        # After a close, the sender may still read, or it may be gone. We learn that it is gone when the other direction
        # fails to send to it. Then the receiver gets a reset, as it would over a direct connection.
        await self._sender.stopped_receiving.wait()
        await self._transmit(_Flag.RST)

    async def _receive(self) -> bytes:
        """Return the sender's next data. An unfinished request goes on alone if its rest does not come.

        If the head of a request comes without its body, `_split_at_faults` keeps it in `_unfinished`, and puts it in
        front of the next data. We stop waiting for that data at a close, or at the limits of size and time.
        """
        if not self._unfinished:
            return await self._sender.receive()
        data = None  # It stays None at a limit, and is empty after a close.
        if len(self._unfinished) < MAX_UNFINISHED_BYTES:
            with trio.move_on_at(self._unfinished_deadline):
                data = await self._sender.receive()
        if not data:
            await self._transmit_data(self._unfinished, (), delay_ns=0)
            self._unfinished = b""
        return await self._sender.receive() if data is None else data

    async def _without_tls(self, data: bytes) -> bytes:
        if self._labelled_connection is None:
            return data
        data, answer = self._labelled_connection.without_tls(data, from_client=self._from_client)
        if answer:
            await self._sender.send(answer)
        return data

    def _split_at_faults(self, received: bytes) -> list[_Part]:
        """Split received bytes, so that a new part begins at each message that a fault hits, such as a COMMIT.

        If the bytes hold the messages A, B and C, and a fault delays B, the parts are A and BC. If the fault resets the
        connection at B, only A is forwarded.

        This method must not await. A message can start a fault that ends at once, and we must ask the network before
        any other task can end it.
        """
        if self._labelled_connection is None:
            return [_Part(received)]

        kept_size = len(self._unfinished)
        data, self._unfinished = self._unfinished + received, b""
        parts = [_Part(data)]
        part_start = 0
        for start, message in self._labelled_connection.read(received, from_client=self._from_client):
            # `start` is an offset in `received`. A message at 0 includes the bytes that we have kept.
            message_start = kept_size + start if start else 0
            decision = self._network.intercept(message, self._port)
            if decision.delay_ns or decision.ends_connection or message.refusal_status:
                boundary = max(message_start, part_start)  # Messages of different AMQP channels may overlap.
                parts[-1].data = data[part_start:boundary]
                parts.append(_Part(data[boundary:], delay_ns=decision.delay_ns))
                part_start = boundary
            parts[-1].messages.append(message)
            if decision.ends_connection:
                parts[-1].ending = _Flag.SILENCE if decision.is_silent else _Flag.RST
                return parts
            if message.refusal_status:
                parts[-1].ending = _Flag.REFUSAL
                return parts

        if kept_size and not parts[-1].messages:  # The kept request has still not ended.
            self._unfinished = data
            return []
        if self._from_client and (unfinished_start := self._labelled_connection.unfinished_start()) is not None:
            self._unfinished = received[unfinished_start:]
            self._unfinished_deadline = trio.current_time() + MAX_UNFINISHED_S
            parts[-1].data = parts[-1].data[: -len(self._unfinished)]
        return parts

    def _is_unhindered(self, part: _Part) -> bool:
        if not part.data or part.delay_ns or self._in_flight_bytes or len(self._possible_links) > 1:
            return False
        if self._sender.has_forgotten.is_set() or self._receiver.has_forgotten.is_set():
            return False
        for message in part.messages:
            if message.hold or message.pause or message.faults:
                return False
        if self._network.power_cuts and self._has_sender_lost_power():
            return False
        return self._network.is_clear(*self._possible_links[0], self._port)

    async def _hand_over(self, part: _Part) -> None:
        """Give the receiver what it takes without a wait. An empty segment makes `deliver` send the rest.

        The rest waits in `_unsent` and not in that segment, because `deliver` would encrypt it a second time. Nothing
        else is in flight, so the empty segment is the next one that `deliver` gets.
        """
        self._unsent = self._receiver.send_nowait(self._with_tls(part.data))
        if self._unsent:
            await self._transmit(b"", part.messages)
        else:
            self._note_delivered(part.messages)

    async def _transmit_data(self, data: bytes, messages: Sequence[LabelledMessage], delay_ns: int) -> None:
        """Transmit data in segments. The messages count as part of the last one."""
        while data:
            size = await self._wait_for_room()
            segment, data = data[:size], data[size:]
            is_last = not data
            await self._transmit(segment, messages if is_last else (), delay_ns)

    async def _wait_for_room(self) -> int:
        """Wait until the window and the link have room, and return how many bytes the next segment may have."""
        while self._in_flight_bytes >= MAX_IN_FLIGHT_BYTES:
            await self._window_waiters.park()
        size = MAX_SEGMENT_BYTES
        for link in self._possible_links:
            if bandwidth := self._network.bandwidth(*link, self._port):
                size = min(size, math.ceil(bandwidth * TURN_NS / NS_PER_S))
                # Queue behind the link's other connections, and then wait until it is booked at most one turn ahead.
                async with self._context.bandwidth_turns[link]:
                    while self._network.busy_until_ns(*link) > self._clock.now_ns() + TURN_NS:
                        await self._context.sleep(TURN_NS // 4)
        return size

    async def _transmit(self, segment: Segment, messages: Sequence[LabelledMessage] = (), delay_ns: int = 0) -> None:
        self._in_flight_bytes += _data_bytes(segment) + SEGMENT_OVERHEAD_BYTES
        due_ns = await self._send_into_network(segment, messages) + delay_ns
        self._send_channel.send_nowait(_InFlight(segment, due_ns, messages))

    # To the receiver

    async def deliver(self) -> None:
        """Hand each segment to the receiver when it arrives, in order."""
        async for segment, due_ns, messages in self._receive_channel:
            await self._wait_for_arrival(segment, due_ns)
            await self._wait_for_holds(segment, messages)
            # A pause is no fault: the runner reads the server's data before the message changes it.
            for message in messages:
                if message.pause and not (message.hold or message.faults):
                    await message.pause()

            if segment is _Flag.REFUSAL:
                await self._refuse(*messages)
                return
            if segment in (_Flag.RST, _Flag.SILENCE):
                await self._receiver.flush()
                if segment is _Flag.SILENCE:
                    server = self._receiver if self._from_client else self._sender
                    server.has_forgotten.set()
                raise ConnectionResetError
            await self._send_to_receiver(segment)
            self._note_delivered(messages)
            await self._wait_for_late_answer(messages)
            if segment is _Flag.FIN:
                self.closed.set()

            self._in_flight_bytes -= _data_bytes(segment) + SEGMENT_OVERHEAD_BYTES
            self._window_waiters.unpark()

    async def _send_to_receiver(self, segment: Segment) -> None:
        if self._unsent:  # This is the empty segment of `_hand_over`.
            segment, self._unsent = self._unsent, b""
        elif isinstance(segment, bytes):
            segment = self._with_tls(segment)
        await self._receiver.send(segment)

    async def _wait_for_holds(self, segment: Segment, messages: Sequence[LabelledMessage]) -> None:
        """Wait while a fault keeps a message back. An HTTP request waits as in a load balancer, without a connection.

        A server would close an idle one after a few seconds, or serve nobody else if it has a single thread.
        """
        for message in messages:
            if message.hold is None:
                continue
            method = message.label.partition(" ")[0].encode()
            if message.is_refusable and isinstance(segment, bytes) and segment.startswith(method + b" "):
                await self._receiver.disconnect_during(message.hold)
            else:
                await message.hold()

    async def _wait_for_late_answer(self, messages: Sequence[LabelledMessage]) -> None:
        """If a client has left while its request was held, let the server answer before it gets the close."""
        if messages and messages[-1].is_abandoned and messages[-1].hold and self._from_client:
            with trio.move_on_after(MAX_LATE_ANSWER_S):
                await self._receiver.data_waiters.park()

    def _note_delivered(self, messages: Sequence[LabelledMessage]) -> None:
        if self._labelled_connection is not None and not self._receiver.stopped_receiving.is_set():
            for message in messages:
                self._labelled_connection.delivered(message)

    def _with_tls(self, data: bytes) -> bytes:
        if self._from_client or self._labelled_connection is None:
            return data
        return self._labelled_connection.for_client(data)

    async def _refuse(self, request: LabelledMessage) -> None:
        """Answer a request in place of the server, once that has answered all earlier ones."""
        assert self._labelled_connection is not None, "only a labelled message can be refused"
        while (answer := self._labelled_connection.refuse(request)) is None:  # noqa: ASYNC110 - only after pipelining.
            await trio.sleep(FLUSH_POLL_S)
        self._receiver.replace_by(answer)

    async def _wait_for_arrival(self, segment: Segment, due_ns: int) -> None:
        """Wait until a segment has arrived; one that meets a partition on its way is sent again."""
        if due_ns > self._clock.now_ns():
            await self._clock.sleep_until(due_ns)
        while self._is_partitioned():
            await self._context.sleep(RETRANSMIT_NS)
            await self._clock.sleep_until(await self._send_into_network(segment))

    # A side that has lost power, or that a fault makes forget the connection, sends nothing more. The connection is
    # then *half-open*: the other side gets a reset only when it sends something (RFC 9293, section 3.5.1).

    async def stop_when_forgotten(self) -> None:
        """End the forwarding when the sender forgets the connection."""
        await self._sender.has_forgotten.wait()
        raise ConnectionResetError

    async def wait_while_half_open(self, has_keep_alive: Callable[[Endpoint], Awaitable[bool]]) -> None:
        """If the receiver has forgotten the connection, wait until bytes, a close or a keep-alive probe reach it."""
        if not self._receiver.has_forgotten.is_set():
            return
        self._receiver.reset()
        with trio.move_on_after(KEEP_ALIVE_S) as silence:
            await self._sender.receive()
        if silence.cancelled_caught and not await has_keep_alive(self._sender):
            await self._sender.receive()
        while self._is_partitioned():
            await self._context.sleep(RETRANSMIT_NS)

    # Asking the network

    async def _send_into_network(self, segment: Segment, messages: Sequence[LabelledMessage] = ()) -> int:
        """Send a segment until no fault stops it, and return when it arrives. Adds its faults to `messages`."""
        transits = self._describe_on_each_link(segment)
        while True:
            deliveries = [self._network.route(transit, self._clock.now_ns()) for transit in transits]
            for message in messages:
                message.faults.update(*(delivery.faults for delivery in deliveries))
            self._count_if_ambiguous(deliveries)
            if self._has_sender_lost_power():
                self._sender.has_forgotten.set()
                raise ConnectionResetError
            if any(delivery.dropped == RESET for delivery in deliveries):
                raise ConnectionResetError
            # The segment must get through on every possible link, and the slowest one decides when it arrives.
            if all(delivery.deliver_at for delivery in deliveries):
                return max(delivery.deliver_at[0] for delivery in deliveries)
            await self._context.sleep(RETRANSMIT_NS)

    def _count_if_ambiguous(self, deliveries: list[Delivery]) -> None:
        """Count this connection if its sender is unknown, and the faults differ between the possible senders."""
        if self._may_count_as_ambiguous and len({delivery.faults for delivery in deliveries}) > 1:
            self._may_count_as_ambiguous = False
            self._context.count_ambiguous_connection(self._receiver.nodes[0])

    def _has_sender_lost_power(self) -> bool:
        """Return whether every node that may be the sender has lost power since the connection opened."""
        return all(self._network.power_cuts[node] > count for node, count in self._power_cuts_at_open.items())

    def _is_partitioned(self) -> bool:
        return any(self._network.blocking_fault(transit) is not None for transit in self._describe_on_each_link(b""))

    def _describe_on_each_link(self, segment: Segment) -> list[MessageInTransit]:
        size = _data_bytes(segment)
        return [
            MessageInTransit(id=NOT_KEPT, source=source, dest=dest, type=TCP_DATA, size=size, port=self._port)
            for source, dest in self._possible_links
        ]


@dataclass
class _Part:
    """Received bytes that are forwarded or lost together, and the messages that end in them."""

    data: bytes
    messages: list[LabelledMessage] = field(default_factory=list)
    delay_ns: int = 0
    """The delay that a fault adds to these bytes."""
    ending: _Flag | None = None
    """How a fault ends the connection in their place."""


class _InFlight(NamedTuple):
    """A segment on its way, and the messages that end in it."""

    segment: Segment
    due_ns: int
    messages: Sequence[LabelledMessage]


def _data_bytes(segment: Segment) -> int:
    return len(segment) if isinstance(segment, bytes) else 0


MAX_FLUSH_S = 1.0
"""How long a reset waits for the receiver to accept earlier data."""

FLUSH_POLL_S = 0.005

SO_NWRITE = 0x1024
"""The socket option of macOS for the number of bytes in the send buffer."""


@dataclass(eq=False)
class Endpoint:
    """The proxy's socket to one side of a connection. `nodes` has that side's node, or all that it may be."""

    stream: trio.SocketStream
    nodes: list[str]
    stopped_receiving: trio.Event = field(default_factory=trio.Event)
    was_reset: bool = False
    has_forgotten: trio.Event = field(default_factory=trio.Event)
    """Set to end the connection without telling the other side."""
    data_waiters: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)
    """They wake when this side sends something."""
    new_socket: Callable[[], socket.socket] | None = None
    """For a server: makes a socket that can reach it."""
    port: int | None = None
    """For a server: its port, by the number that the experiment file gives it."""
    _reconnected: trio.Event | None = None
    _substitute: bytes = b""

    async def receive(self) -> bytes:
        """Return the next data; nothing after a close or a reset."""
        try:
            data = await _receive_some(self.stream.socket)
        except OSError as error:
            self._note_failure(error)
            return b""
        except trio.ClosedResourceError:
            # We have closed the socket ourselves. After `disconnect_during`, we go on with the new socket. After
            # `replace_by`, we return its data once, and then nothing, which looks like a close.
            if self._reconnected is not None:
                await self._reconnected.wait()
                self._reconnected = None
                return await self.receive()
            data, self._substitute = self._substitute, b""
        if self.data_waiters:
            self.data_waiters.unpark_all()
        return data

    async def disconnect_during(self, hold: Hold) -> None:
        """Close the connection to a server, and open another after the hold. The client sees none of that."""
        assert self.new_socket, "only a server can be called again"
        address = self.stream.socket.getpeername()
        self._reconnected = reconnected = trio.Event()
        self.stream.socket.close()
        await hold()
        self.stream = trio.SocketStream(trio.socket.from_stdlib_socket(self.new_socket()))
        await self.stream.socket.connect(address)
        reconnected.set()

    def replace_by(self, data: bytes) -> None:
        """Reset this side, which may have the start of a request. To the other, it seems to send `data` and close."""
        self._substitute = data
        self.reset()

    async def send(self, segment: Segment) -> None:
        """Send data or a half-close. If this side has gone, what it wrote before can still be received."""
        try:
            if isinstance(segment, bytes):
                await self.stream.send_all(segment)
            else:
                await self.stream.send_eof()
        except trio.BrokenResourceError as error:
            self._note_failure(error.__cause__)

    def send_nowait(self, data: bytes) -> bytes:
        """Send what fits into the socket's buffer, and return the rest."""
        try:
            return data[os.write(self.stream.socket.fileno(), data) :]
        except ConnectionError as error:
            self._note_failure(error)
        except OSError:
            pass  # The buffer is full, or `send` will meet the same error.
        return data

    async def flush(self) -> None:
        """Wait until all that was sent is acknowledged. A reset discards the rest."""
        with trio.move_on_after(MAX_FLUSH_S):
            while not self.stopped_receiving.is_set() and self._has_unacknowledged_data():  # noqa: ASYNC110 - there is no event for it.
                await trio.sleep(FLUSH_POLL_S)

    def reset(self) -> None:
        """Close with a linger time of 0, which sends a reset. See socket(7)."""
        if self.stream.socket.fileno() >= 0:
            with suppress(OSError):  # macOS refuses options once the other side has sent a reset.
                self.stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.stream.socket.close()

    def is_open(self) -> bool:
        if sys.platform != "linux":
            with suppress(OSError):  # After a reset, there is no peer.
                return is_established(self.stream.socket.getsockname()[1], self.stream.socket.getpeername()[1])
            return False
        (state,) = self.stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)  # The first byte of struct tcp_info.
        return state == ESTABLISHED

    def _has_unacknowledged_data(self) -> bool:
        if sys.platform != "linux":
            with suppress(OSError):
                return self.stream.getsockopt(socket.SOL_SOCKET, SO_NWRITE) > 0
            return False
        zero = struct.pack("i", 0)
        return fcntl.ioctl(self.stream.socket, termios.TIOCOUTQ, zero) != zero

    def _note_failure(self, error: BaseException | None) -> None:
        # Linux reports a reset only to the first call that meets it. If that is `send`, then `receive` sees what looks
        # like an orderly close. So we remember the reset here, for both.
        self.was_reset |= isinstance(error, ConnectionResetError)
        self.stopped_receiving.set()


async def _receive_some(sock: trio.socket.SocketType) -> bytes:
    """Wait first, and then read. trio's streams first try to read, which between two messages is in vain."""
    while sock.fileno() >= 0:
        await trio.lowlevel.wait_readable(sock.fileno())
        try:
            return os.read(sock.fileno(), MAX_SEGMENT_BYTES)
        except OSError as error:
            if error.errno not in (errno.EAGAIN, errno.EBADF):  # Another task may have closed it since we woke.
                raise
    await trio.lowlevel.checkpoint()
    raise trio.ClosedResourceError


MAX_AMBIGUOUS_CONNECTIONS = 10
"""With more ambiguous connections than this, the proxy reports that faults hit the wrong links.

A connection is *ambiguous* if we cannot tell which node opened it, and the faults differ between the possible links.
A few are normal, because a crash closes a node's sockets before the proxy has found their owner.
"""


@dataclass
class ProxyContext:
    """What all connections of a proxy share."""

    run: RunContext
    bandwidth_turns: defaultdict[tuple[str, str], trio.Lock] = field(default_factory=lambda: defaultdict(trio.Lock))
    """For each link whose bandwidth is limited, the lock at which its connections queue."""
    ambiguous_connections: int = 0

    async def sleep(self, duration_ns: int) -> None:
        await self.run.clock.sleep_until(self.run.clock.now_ns() + duration_ns)

    def count_ambiguous_connection(self, node: str) -> None:
        """Note a connection to a node that met a fault which may have been meant for another sender."""
        self.ambiguous_connections += 1
        if self.ambiguous_connections == MAX_AMBIGUOUS_CONNECTIONS + 1:
            self.run.report(
                node,
                "Nodes close connections before chaosctl can tell who opened them, so faults affected other links too. "
                'Write network = "packets" in [system.service], which needs Linux.',
            )
