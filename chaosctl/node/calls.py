"""Implements the calls of a `Role`: messages, timers, events, and access to storage.

Each role gets its own `RoleCalls`. These are built on one `Incarnation`, the state that all roles of the node share
until its next crash.

Before and after it sends a message, a call passes a *point*, such as `voter.send.vote:pre`. That is a named place at
which a fault can crash or stall the node (`points.py`). `points.reach` counts the pass, and acts if a fault waits
there. `send` and `reply` call its two halves, `count` and `act`, which saves a coroutine at almost every pass.

`reply` also watches for a common bug: an answer that leaves before the disk has the request's changes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from random import Random
from typing import Any

from chaosctl.node import causes
from chaosctl.node.database import DEFAULT_LOCK_TIMEOUT_S, LOCK_TIMEOUT_OPTION
from chaosctl.node.event import Event, fields_of
from chaosctl.node.incarnation import Incarnation
from chaosctl.node.messages import Error, ErrorCode, Message, RpcError, TimerSetting
from chaosctl.node.points import Point
from chaosctl.node.role import MAX_BACKOFF_FACTOR, MessageBroker, MessageT, Store
from chaosctl.node.scheduler import TimeoutScope, WaitQueue
from chaosctl.node.wire import tag_of


class RoleCalls:
    """The calls of one role. See `Role` for what each call does, and for the meaning of `is_replicated`."""

    max_backoff_factor = MAX_BACKOFF_FACTOR

    def __init__(self, node: Incarnation, role: str, *, is_replicated: bool) -> None:
        self._node = node
        self._role = role
        self._is_replicated = is_replicated
        self.node_id = node.node_id
        self.nodes = node.nodes
        self.placement = node.placement
        self.options = node.options

        # The same store under two types: the role sees only `Store`, and this class also needs `open` and `held`.
        self._backend_store = node.backends.store(node, role)
        self.store: Store = self._backend_store
        lock_timeout = getattr(node.options, LOCK_TIMEOUT_OPTION, DEFAULT_LOCK_TIMEOUT_S)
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
        if node.points.count(point.pre):
            await node.points.act(point.pre, dest)
        node.transmit(node.encoder.encode_request(dest, body, self._id_for_send(body)))
        if node.points.count(point.post):
            await node.points.act(point.post, dest)

    async def reply(self, request: Message, body: Message) -> None:
        node = self._node
        point = Point.of_message(self._role, "reply", type(body))
        if isinstance(body, Error):
            # The client will believe that the request failed, so no late duplicate of it may succeed.
            await node.duplicates.record_refusal(request, body.code)
        elif not self._is_replicated and node.store.has_unsynced_write():
            # A crash now would undo what this reply confirms. The event reveals that even in a run without a crash.
            self.emit(AnsweredEarly(answer=tag_of(type(body))))

        if node.points.count(point.pre):
            await node.points.act(point.pre, request.src)
        node.transmit(node.encoder.encode_reply(request.src, body, request.msg_id))
        if node.points.count(point.post):
            await node.points.act(point.post, request.src)

    async def rpc(self, dest: str, body: Message, timer: TimerSetting, reply_type: type[MessageT]) -> MessageT:
        point = Point.of_message(self._role, "rpc", type(body))
        await self._node.points.reach(point.pre, dest)
        message = await self._exchange(dest, body, timer, reply_type)
        await self._node.points.reach(point.post, dest)

        if isinstance(message, reply_type):
            return message
        if isinstance(message, Error):
            raise RpcError(message.code, message.text, message.leader, timer=message.timer)
        text = f"{dest} responded to {tag_of(type(body))} with {tag_of(type(message))}, not {tag_of(reply_type)}"
        # The other node may have executed the request, and the code CRASH says that the outcome is unknown.
        raise RpcError(ErrorCode.CRASH, text)

    async def sleep(self, seconds: float) -> None:
        await self._node.clock.sleep(seconds)
        # What the task sends from now on is recorded as caused by this timer.
        causes.follow_timer(next(self._node.timer_numbers))

    def timeout(self, seconds: float) -> AbstractContextManager[TimeoutScope]:
        return self._node.clock.timeout(seconds)

    def wait_queue(self) -> WaitQueue:
        return self._node.host.scheduler.wait_queue()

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

    def _id_for_send(self, body: Message) -> int:  # noqa: ARG002 - a subclass needs `body`.
        """Return the ID for a message of `send`. The model checker overrides this method, to leave most IDs out."""
        return self._node.encoder.next_id()

    async def _exchange(self, dest: str, body: Message, timer: TimerSetting, reply_type: type[MessageT]) -> Message:
        """Send a request and return whatever answers it. Raises RpcError when the timer expires."""
        node = self._node
        msg_id = node.encoder.next_id()
        with self.timeout(timer.seconds):
            node.transmit(node.encoder.encode_request(dest, body, msg_id))
            return await node.rpcs.wait(msg_id, reply_type)
        # We get here only if the timeout has cancelled the block.
        causes.follow_timer(next(node.timer_numbers))
        raise RpcError(ErrorCode.TIMEOUT, f"no response from {dest} within {timer.seconds:g} s", timer=timer)


class AnsweredEarly(Event):
    """A node answered a request before the changes of that request were on disk."""

    answer: str
    """The message type of the answer."""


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

    def subscribe(self, queue: str, kind: type[MessageT], take: Callable[[MessageT], Awaitable[bool]]) -> None:
        """Do nothing: messages arrive at the role's ordinary handlers."""
