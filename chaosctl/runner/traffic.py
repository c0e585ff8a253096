"""Labels the messages of an application, and shows them to triggers, observers and the message log.

Messages between services come from the TCP proxy, and those of clients from the router. The ID of each request is
followed: a message that carries it belongs to that request, and so does the rest of its transaction.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import count
from typing import TypeVar

import msgspec

from chaosctl.experiment.model import System, is_client
from chaosctl.history.event_types.runner import UnlabelledTraffic
from chaosctl.history.records import MessageRow
from chaosctl.network.labelled import LabelledMessage
from chaosctl.network.network import RESET, Message
from chaosctl.runner.journal import Journal
from chaosctl.traffic.decoder import Decoder
from chaosctl.traffic.frame import Frame
from chaosctl.traffic.ids import FollowedIds

MAX_REMEMBERED = 1024
"""Requests per run, and exchanges per connection. The oldest are forgotten."""

MAX_UNLABELLED = 20
"""Different kinds of unlabelled traffic that are recorded."""

Key = TypeVar("Key")
Value = TypeVar("Value")


class Traffic:
    """Implements `linux.tcp_proxy.Labeller`. `observers` see each message before it is routed."""

    def __init__(self, system: System, journal: Journal, next_id: Callable[[], int]) -> None:
        self.observers: list[Callable[[LabelledMessage], None]] = []
        self.journal = journal
        self.next_id = next_id
        self._kinds = {node: system.servers().get(name) for name, nodes in system.replicas().items() for node in nodes}
        self._followed = FollowedIds()
        self._first_sent_ns: dict[str, int] = {}
        self._asked: dict[tuple[str, int | None], frozenset[str]] = {}  # By client and msg_id.
        self._connections = count(1)
        self._unlabelled: set[str] = set()

    def open(self, clients: Sequence[str], server: str) -> "Connection":
        decoder = Decoder(self._kinds[server], self._followed)
        return Connection(self, decoder, next(self._connections), clients, server)

    def saw_bypass(self, node: str, address: str) -> None:
        if self._kinds[node] is None:  # Servers have helper processes, such as RabbitMQ's epmd.
            self.record_unlabelled(node, address, f"{node} is connected to {address}, past chaosctl and its faults.")

    def saw_client_message(self, sent: Message, raw_body: msgspec.Raw) -> None:
        """Announce a client's request or the answer to it, and follow its ID. An answer may bring a second ID."""
        body = msgspec.json.decode(raw_body, type=_ClientBody)
        ids = frozenset([body.id] if isinstance(body.id, str) else [])
        is_answer = is_client(sent.dest)
        if is_answer:
            ids |= self._asked.pop((sent.dest, body.in_reply_to), frozenset())
        else:
            _remember(self._asked, (sent.process, body.msg_id), ids)
        self._follow(ids)
        message = LabelledMessage(
            id=sent.id,
            time_ns=self.journal.now_ns(),
            source=sent.process,
            dest=sent.dest,
            label=sent.type,
            is_answer=is_answer,
            ids=ids,
            request_ns=self.request_ns(ids),
        )
        row = _sent_row(message)
        row.msg_id, row.in_reply_to, row.body = body.msg_id, body.in_reply_to, raw_body
        self.announce(message, row)

    def announce(self, message: LabelledMessage, row: MessageRow) -> None:
        """Log a message, then show it to the observers, which may start faults."""
        self.journal.message(row)
        for observer in self.observers:
            observer(message)

    def request_ns(self, ids: frozenset[str]) -> int | None:
        """Return when the newest of these requests was first sent, or None if none was since time 0."""
        return max((self._first_sent_ns[known] for known in ids if known in self._first_sent_ns), default=None)

    def record_unlabelled(self, node: str, dest: str, why: str) -> None:
        """Record traffic that no trigger can aim at, once for each reason."""
        if why not in self._unlabelled and len(self._unlabelled) < MAX_UNLABELLED:
            self._unlabelled.add(why)
            self.journal.event(UnlabelledTraffic, node=node, dest=dest, why=why)

    def _follow(self, ids: frozenset[str]) -> None:
        """Follow the IDs of one request. A retry or an answer keeps the time of the first attempt."""
        sent_ns = self.request_ns(ids) or self.journal.now_ns()
        for request_id in ids:
            self._followed.add(request_id)
            if self.journal.zero_ns is not None:
                _remember(self._first_sent_ns, request_id, sent_ns)


class Connection:
    """Implements `linux.tcp_proxy.LabelledConnection`."""

    def __init__(self, traffic: Traffic, decoder: Decoder, number: int, clients: Sequence[str], server: str) -> None:
        self._traffic, self._decoder, self._number = traffic, decoder, number
        self._clients, self._server = clients, server
        self._ids_by_exchange: dict[int, frozenset[str]] = {}
        self._in_transit: dict[int, LabelledMessage] = {}

    def read(self, data: bytes, *, from_client: bool) -> Iterator[tuple[int, LabelledMessage]]:
        frames = self._decoder.feed(data, from_client=from_client)
        if len(self._clients) > 1:
            if frames or self._decoder.unreadable:
                why = f"A program sent data to {self._server}, and hung up before chaosctl could tell which."
                self._traffic.record_unlabelled(self._server, self._server, why)
            return
        (client,) = self._clients
        if reason := self._decoder.unreadable:
            why = f"chaosctl cannot read the traffic between {client} and {self._server} ({reason})."
            self._traffic.record_unlabelled(client, self._server, why)
        source, dest = (client, self._server) if from_client else (self._server, client)
        for frame in frames:
            message = self._message(frame, source, dest)
            self._in_transit[message.id] = message
            self._traffic.announce(message, _sent_row(message))
            yield frame.start, message

    def delivered(self, message: LabelledMessage) -> None:
        del self._in_transit[message.id]
        self._log(message, "delivered")

    def close(self) -> None:
        for message in self._in_transit.values():
            self._log(message, "dropped", RESET)

    def _message(self, frame: Frame, source: str, dest: str) -> LabelledMessage:
        ids = frame.ids.union(self._ids_by_exchange.get(frame.exchange, ()))
        if frame.ids and len(ids) <= MAX_REMEMBERED:
            _remember(self._ids_by_exchange, frame.exchange, ids)
        return LabelledMessage(
            id=self._traffic.next_id(),
            time_ns=self._traffic.journal.now_ns(),
            source=source,
            dest=dest,
            label=frame.label,
            is_answer=frame.is_answer,
            commits=frame.commits,
            connection=self._number,
            exchange=frame.exchange,
            ids=ids,
            request_ns=self._traffic.request_ns(ids),
        )

    def _log(self, message: LabelledMessage, status: str, why: str = "") -> None:
        journal, faults = self._traffic.journal, sorted(message.faults)
        journal.message(MessageRow(time=journal.now_ns(), id=message.id, status=status, why=why, faults=faults))


class _ClientBody(msgspec.Struct):
    id: object = None
    msg_id: int | None = None
    in_reply_to: int | None = None


def _sent_row(message: LabelledMessage) -> MessageRow:
    return MessageRow(
        time=message.time_ns,
        id=message.id,
        status="sent",
        process=message.source,
        src=message.source,
        dest=message.dest,
        type=message.label,
        ids=tuple(sorted(message.ids)),
        connection=message.connection,
        exchange=message.exchange,
        is_answer=message.is_answer,
        commits=message.commits,
    )


def _remember(recent: dict[Key, Value], key: Key, value: Value) -> None:
    recent[key] = value
    if len(recent) > MAX_REMEMBERED:
        del recent[next(iter(recent))]
