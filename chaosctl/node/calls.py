"""The calls of role.py, as one incarnation of a node gives them to each of its roles."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from random import Random
from typing import Any, Protocol

import msgspec
import trio

from chaosctl.events import Event, fields_of
from chaosctl.node.database import LOCK_TIMEOUT, EmbeddedDatabase, RowLocks
from chaosctl.node.events import Events, HeldEvent
from chaosctl.node.host import Host, NodeClock
from chaosctl.node.messages import Error, ErrorCode, Message, RpcError
from chaosctl.node.points import Point, Points
from chaosctl.node.requests import Requests
from chaosctl.node.role import Database, M, MessageBroker, Store
from chaosctl.node.seeds import LazyRandom
from chaosctl.node.store import NodeStore, RoleStore
from chaosctl.node.wire import Composer, tag_of


class Incarnation(msgspec.Struct, frozen=True, eq=False, kw_only=True):  # A frozen dataclass takes 5 us to make.
    """What all roles of one incarnation share."""

    node_id: str
    nodes: tuple[str, ...]
    placement: dict[str, tuple[str, ...]]
    options: Any
    random: LazyRandom
    host: Host
    clock: NodeClock
    composer: Composer
    points: Points
    store: NodeStore
    events: Events
    rpcs: "Rpcs"
    requests: Requests
    transmit: Callable[[bytes], None]
    spawn: Callable[..., None]
    backends: "Backends"


class AnsweredEarly(Event):
    """A node answered a request before all that the request had changed was on disk."""

    answer: str


class RoleCalls:
    """One role's calls. Those that send or write are named points, before and after."""

    def __init__(self, node: Incarnation, role: str, *, is_replicated: bool) -> None:
        self._node, self._role, self._is_replicated = node, role, is_replicated
        self.node_id = node.node_id
        self.nodes = node.nodes
        self.placement = node.placement
        self.options = node.options
        self._kept = node.backends.store(node, role)
        self.store: Store = self._kept
        self.database = node.backends.database(node, role, getattr(node.options, "lock_timeout", LOCK_TIMEOUT))
        self.broker = node.backends.broker(node, role) or DirectBroker(self.send)

    @property
    def random(self) -> Random:
        """The incarnation's generator."""
        return self._node.random()

    async def open(self) -> None:
        """Wait for the servers that keep what is this role's, and read what must be known before it starts."""
        await self.database.open()
        await self._kept.open()

    async def send(self, dest: str, body: Message) -> None:
        """Send a message and forget it."""
        node, point = self._node, Point.of_message(self._role, "send", type(body))
        await node.points.reach(point.pre)
        node.transmit(node.composer.request(dest, body, node.composer.next_id()))
        await node.points.reach(point.post)

    async def reply(self, request: Message, body: Message) -> None:
        """Answer a request: to its sender, with its msg_id as in_reply_to."""
        node, point = self._node, Point.of_message(self._role, "reply", type(body))
        if not self._is_replicated and node.store.is_behind() and not isinstance(body, Error):
            self.emit(AnsweredEarly(answer=tag_of(type(body))))
        if isinstance(body, Error):
            await node.requests.refuse(request, body.code)
        await node.points.reach(point.pre)
        node.transmit(node.composer.answer(request.src, body, request.msg_id))
        await node.points.reach(point.post)

    async def rpc(self, dest: str, body: Message, timeout: float, answer: type[M]) -> M:
        """Send a request and return its answer; raises RpcError on an error answer, with code 0 after the timeout."""
        point = Point.of_message(self._role, "rpc", type(body))
        await self._node.points.reach(point.pre)
        message = await self._ask(dest, body, timeout, answer)
        await self._node.points.reach(point.post)
        if isinstance(message, answer):
            return message
        if isinstance(message, Error):
            raise RpcError(message.code, message.text, message.leader)
        what = f"{dest} answered {tag_of(type(body))} with {tag_of(type(message))}, not {tag_of(answer)}"
        raise RpcError(ErrorCode.CRASH, what)

    async def sleep(self, seconds: float) -> None:
        """Wait, by this node's own clock."""
        await self._node.host.sleep(self._node.clock.true_seconds(seconds))

    def timeout(self, seconds: float) -> AbstractContextManager[Any]:
        """Return a scope that is left after so many seconds of this node's clock."""
        return self._node.clock.timeout(seconds)

    def now(self) -> float:
        """Return the time in seconds on this node's clock, which may be wrong."""
        return self._node.clock.now()

    def emit(self, event: Event | str, *, durable: bool = False, **fields: Any) -> None:
        """Report an event; a durable one is stored with the next sync, and sent when that completes."""
        name, fields = (event, fields) if isinstance(event, str) else (tag_of(type(event)), fields_of(event))
        self._node.events.emit(self.node_id, self._role, name, fields, durable=durable, held=self._kept.held)

    def spawn(self, task: Callable[[], Awaitable[None]]) -> None:
        """Run a task in the background until it ends or the node does."""
        self._node.spawn(task)

    async def _ask(self, dest: str, body: Message, timeout: float, answer: type[M]) -> Message:
        node = self._node
        msg_id = node.composer.next_id()
        with self.timeout(timeout):
            node.transmit(node.composer.request(dest, body, msg_id))
            return await node.rpcs.wait(msg_id, answer)
        raise RpcError(ErrorCode.TIMEOUT, f"no answer from {dest} within {timeout:g} s")


class Rpcs:
    """The requests of this node that wait for an answer, by msg_id."""

    def __init__(self) -> None:
        self._waiting: dict[int, _Rpc] = {}

    async def wait(self, msg_id: int, answer: type[Message]) -> Message:
        """Return the answer to a request: of the wanted type, an Error, or whatever came instead."""
        rpc = self._waiting[msg_id] = _Rpc(answer)
        try:
            await rpc.is_answered.wait()
        finally:
            self._waiting.pop(msg_id, None)
        return rpc.message

    def deliver(self, msg_id: int, message: Message) -> bool:
        """Hand over an answer; False where no request waits for it (any more)."""
        rpc = self._waiting.pop(msg_id, None)
        if rpc is None:
            return False
        rpc.message = message
        rpc.is_answered.set()
        return True

    def awaited(self, msg_id: int) -> type[Message] | None:
        """Return the type of answer that the request with this msg_id waits for."""
        rpc = self._waiting.get(msg_id)
        return rpc.answer if rpc else None


class _Rpc:
    message: Message

    def __init__(self, answer: type[Message]) -> None:
        self.answer, self.is_answered = answer, trio.Event()


class BackendStore(Store, Protocol):
    """A role's store as its node sees it."""

    @property
    def held(self) -> list[HeldEvent] | None:
        """Durable events that this store keeps with its next sync; None where the node's store does."""

    async def open(self) -> None:
        """Read what was kept; called once an incarnation, before the role starts."""


class Backends:
    """Where roles keep rows and messages: in the node itself. `backends.servers.ServerBackends` has real servers."""

    def store(self, node: Incarnation, role: str) -> BackendStore:
        """Return where a role keeps its own keys."""
        return RoleStore(node.store, node.points, role)

    def database(self, node: Incarnation, role: str, lock_timeout: float) -> Database:
        """Return where a role keeps its rows."""
        return EmbeddedDatabase(node.store, node.points, role, RowLocks(node.clock, lock_timeout))

    def broker(self, node: Incarnation, role: str) -> MessageBroker | None:  # noqa: ARG002
        """Return what keeps messages between nodes; None where they are sent from node to node."""
        return None

    def disconnect(self, *, heal: bool) -> None:
        """Cut the connections to the node's database server, or let it connect again."""


class DirectBroker:
    """Implements role.MessageBroker where there is no broker: to publish is to send to the node that the queue is of.

    The producer's own table is all that keeps a message then, and the consumer's answer all that ends it.
    """

    def __init__(self, send: Callable[[str, Message], Awaitable[None]]) -> None:
        self._send = send

    async def publish(self, queue: str, body: Message, name: str, point: str = "publish") -> bool:  # noqa: ARG002
        """Send a message; no broker has acknowledged it."""
        await self._send(queue, body)
        return False

    def subscribe(self, queue: str, kind: type[M], take: Callable[[M], Awaitable[bool]]) -> None:
        """Do nothing: messages come to the handler of their type."""
