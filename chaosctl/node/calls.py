"""Implements the calls of a `Role`: messages, timers, events, and access to storage.

Each role gets its own `RoleCalls`, built on the `Incarnation` that all roles of the node share. `Backends` decides
whether the role's store, database and broker are embedded in the node or are real servers.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from random import Random
from typing import Any, Protocol

import msgspec
import trio

from chaosctl.events import Event, fields_of
from chaosctl.node.database import DEFAULT_LOCK_TIMEOUT_S, EmbeddedDatabase, RowLocks
from chaosctl.node.events import Events, HeldEvent
from chaosctl.node.host import Host, NodeClock
from chaosctl.node.messages import Error, ErrorCode, Message, RpcError
from chaosctl.node.points import Point, Points
from chaosctl.node.requests import Requests
from chaosctl.node.role import Database, M, MessageBroker, Store
from chaosctl.node.seeds import LazyRandom
from chaosctl.node.store import NodeStore, RoleStore
from chaosctl.node.wire import Composer, tag_of


class RoleCalls:
    """The calls of one role; `Role` documents them. A call that sends passes a named point before and after."""

    def __init__(self, node: Incarnation, role: str, *, is_replicated: bool) -> None:
        self._node = node
        self._role = role
        self._is_replicated = is_replicated
        self.node_id = node.node_id
        self.nodes = node.nodes
        self.placement = node.placement
        self.options = node.options
        self._backend_store = node.backends.store(node, role)
        self.store: Store = self._backend_store
        lock_timeout = getattr(node.options, "lock_timeout", DEFAULT_LOCK_TIMEOUT_S)
        self.database = node.backends.database(node, role, lock_timeout)
        self.broker: MessageBroker = node.backends.broker(node, role) or DirectBroker(self.send)

    @property
    def random(self) -> Random:
        return self._node.random()

    async def open(self) -> None:
        """Connect to the role's database and store. The node calls this before `Role.start`."""
        await self.database.open()
        await self._backend_store.open()

    async def send(self, dest: str, body: Message) -> None:
        node = self._node
        point = Point.of_message(self._role, "send", type(body))
        await node.points.reach(point.pre)
        node.transmit(node.composer.request(dest, body, node.composer.next_id()))
        await node.points.reach(point.post)

    async def reply(self, request: Message, body: Message) -> None:
        node = self._node
        point = Point.of_message(self._role, "reply", type(body))
        if not self._is_replicated and node.store.has_unsynced_write() and not isinstance(body, Error):
            self.emit(AnsweredEarly(answer=tag_of(type(body))))
        if isinstance(body, Error):
            await node.requests.refuse(request, body.code)
        await node.points.reach(point.pre)
        node.transmit(node.composer.answer(request.src, body, request.msg_id))
        await node.points.reach(point.post)

    async def rpc(self, dest: str, body: Message, timeout: float, answer: type[M]) -> M:
        point = Point.of_message(self._role, "rpc", type(body))
        await self._node.points.reach(point.pre)
        message = await self._request(dest, body, timeout, answer)
        await self._node.points.reach(point.post)
        if isinstance(message, answer):
            return message
        if isinstance(message, Error):
            raise RpcError(message.code, message.text, message.leader)
        text = f"{dest} answered {tag_of(type(body))} with {tag_of(type(message))}, not {tag_of(answer)}"
        raise RpcError(ErrorCode.CRASH, text)

    async def sleep(self, seconds: float) -> None:
        await self._node.host.sleep(self._node.clock.true_seconds(seconds))

    def timeout(self, seconds: float) -> AbstractContextManager[Any]:
        return self._node.clock.timeout(seconds)

    def now(self) -> float:
        return self._node.clock.now()

    def emit(self, event: Event | str, *, durable: bool = False, **fields: Any) -> None:
        if isinstance(event, str):
            name = event
        else:
            name = tag_of(type(event))
            fields = fields_of(event)
        self._node.events.emit(self.node_id, self._role, name, fields, durable=durable, held=self._backend_store.held)

    def spawn(self, task: Callable[[], Awaitable[None]]) -> None:
        self._node.spawn(task)

    async def _request(self, dest: str, body: Message, timeout: float, answer: type[M]) -> Message:
        node = self._node
        msg_id = node.composer.next_id()
        with self.timeout(timeout):
            node.transmit(node.composer.request(dest, body, msg_id))
            return await node.rpcs.wait(msg_id, answer)
        raise RpcError(ErrorCode.TIMEOUT, f"no answer from {dest} within {timeout:g} s")


class Incarnation(msgspec.Struct, frozen=True, eq=False, kw_only=True):  # Faster to create than a dataclass.
    """The state and services that the roles of a node share, from its start until it crashes."""

    number: int
    """How often the node has restarted."""
    node_id: str
    nodes: tuple[str, ...]
    placement: dict[str, tuple[str, ...]]
    """The nodes that host each role."""
    options: object
    """An instance of the pattern's `Options` class."""
    random: LazyRandom
    host: Host
    clock: NodeClock
    composer: Composer
    points: Points
    store: NodeStore
    events: Events
    rpcs: Rpcs
    requests: Requests
    transmit: Callable[[bytes], None]
    """Writes one encoded line to the node's output."""
    spawn: Callable[..., None]
    """Starts `function(*arguments)` as a task of the node."""
    backends: Backends


class AnsweredEarly(Event):
    """A node answered a request before the changes of that request were on disk."""

    answer: str


class Rpcs:
    """The requests of this node that wait for an answer, by msg_id."""

    def __init__(self) -> None:
        self._waiting: dict[int, _Rpc] = {}

    async def wait(self, msg_id: int, answer: type[Message]) -> Message:
        """Wait for the reply to `msg_id`. `answer` is the expected type; the caller must check the actual one."""
        rpc = self._waiting[msg_id] = _Rpc(answer)
        try:
            await rpc.is_answered.wait()
        finally:
            self._waiting.pop(msg_id, None)
        return rpc.message

    def deliver(self, msg_id: int, message: Message) -> bool:
        """Wake the task that waits for this reply. Returns False if there is none, as after a timeout."""
        rpc = self._waiting.pop(msg_id, None)
        if rpc is None:
            return False
        rpc.message = message
        rpc.is_answered.set()
        return True

    def expected_type(self, msg_id: int) -> type[Message] | None:
        """Return the expected type of the reply, or None if no task waits for it."""
        rpc = self._waiting.get(msg_id)
        return rpc.answer if rpc else None


class _Rpc:
    message: Message

    def __init__(self, answer: type[Message]) -> None:
        self.answer = answer
        self.is_answered = trio.Event()


class BackendStore(Store, Protocol):
    """A `Store` with the additional members that the node needs."""

    @property
    def held(self) -> list[HeldEvent] | None:
        """Durable events to save with this store's next sync, or None if the node's own store saves them."""

    async def open(self) -> None:
        """Load the stored keys. Called once, before the role starts."""


class Backends:
    """Creates embedded storage for roles. A subclass in `chaosctl.backends` uses real servers instead."""

    def store(self, node: Incarnation, role: str) -> BackendStore:
        return RoleStore(node.store, node.points, role)

    def database(self, node: Incarnation, role: str, lock_timeout: float) -> Database:
        return EmbeddedDatabase(node.store, node.points, role, RowLocks(node.clock, lock_timeout), node.number)

    def broker(self, node: Incarnation, role: str) -> MessageBroker | None:  # noqa: ARG002
        """Return a client of the message broker, or None if nodes send messages directly."""
        return None

    def disconnect(self, *, heal: bool) -> None:
        """Break the connections to the database server, or allow new ones if `heal` is set."""


class DirectBroker:
    """Implements `MessageBroker` without a broker: a queue is named after a node, and publishing sends to it.

    Nothing stores the message in transit, so the producer must keep it until the consumer replies.
    """

    def __init__(self, send: Callable[[str, Message], Awaitable[None]]) -> None:
        self._send = send

    async def publish(self, queue: str, body: Message, name: str, point: str = "publish") -> bool:  # noqa: ARG002
        """Send the message and return False, because no broker has acknowledged it."""
        await self._send(queue, body)
        return False

    def subscribe(self, queue: str, kind: type[M], take: Callable[[M], Awaitable[bool]]) -> None:
        """Do nothing: messages arrive at the role's ordinary handlers."""
