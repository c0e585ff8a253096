"""Decodes a node's input and routes each message to a waiting RPC or to a role's `on_<type>` handler.

A request without a handler gets Maelstrom's error 10 (not supported), and one with invalid fields gets error 12
(malformed). A reply that has neither a waiting RPC nor a handler is counted and dropped.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Mapping
from contextvars import copy_context
from functools import lru_cache, partial
from typing import Any, NamedTuple, get_type_hints

import msgspec
from trio.lowlevel import Abort, Task, current_task, reschedule, wait_task_rescheduled

from chaosctl.errors import BadInput
from chaosctl.node.calls import Incarnation
from chaosctl.node.messages import CONTROL_MESSAGES, RUNNER, Error, ErrorCode, Init, InitOk, Message, Request, RpcError
from chaosctl.node.role import LockTimeout, Role
from chaosctl.node.wire import (
    BodyHeader,
    Envelope,
    Header,
    decode_body_header,
    decode_header,
    envelope_decoder,
    tag_of,
    value_decoder,
)

Handler = Callable[[Any], Awaitable[None]]

OrderHandlers = Mapping[type[Message], Callable[[Any], None]]
"""Handlers of the messages that only the runner may send, by message class."""

MAX_IDLE_WORKERS = 256
"""Tasks kept for reuse. A burst may start more, and those exit afterwards."""

MAX_EARLY_MESSAGES = 10_000
"""Messages that may wait for init, or for the roles to start; further ones are dropped and reported."""

NOT_HANDLERS = frozenset({"on_operator", "on_error"})
"""Methods that start with `on_` but are dispatched separately."""

RESERVED = (Init, InitOk, Error, *CONTROL_MESSAGES)
"""Messages that the node itself understands."""


class Dispatcher:
    """Routes the input of one incarnation of a node."""

    def __init__(self, node: Incarnation, workers: Workers, roles: Mapping[str, Role], orders: OrderHandlers) -> None:
        self._events = node.events
        self._rpcs = node.rpcs
        self._workers = workers
        self._composer = node.composer
        self._transmit = node.transmit
        self._orders = orders
        self._requests = node.requests

        self._handlers: dict[type[Message], Handler] = {Init: self._repeat_init_ok}
        hosted = {type(role): role for role in roles.values()}
        table = handler_table(tuple(hosted))
        self._decode = table.decode
        self._tags = table.tags
        for kind, method in table.handlers.items():
            handler = getattr(hosted[method.role], method.name)
            run_handler = self._handle_once if issubclass(kind, Request) else self._handle
            self._handlers[kind] = partial(run_handler, handler)

        error_handlers = [getattr(role, "on_error", None) for role in roles.values()]
        self._on_error = [partial(self._handle, handler) for handler in error_handlers if handler is not None]

    def receive(self, line: bytes) -> None:
        """Route one line without blocking. Its handler runs later, in a worker task."""
        try:
            envelope = self._decode(line)
        except msgspec.DecodeError as error:
            self._receive_undecoded(line, error)
            return
        message = envelope.body
        message.src = envelope.src
        if message.in_reply_to is not None and self._rpcs.deliver(message.in_reply_to, message):
            return
        handler = self._handlers.get(type(message))
        if handler is not None:
            self._workers.submit(handler, message)
        elif isinstance(message, Error):
            self._receive_error(message)
        elif message.src == RUNNER:
            self._orders[type(message)](message)
        else:
            text = f"only the runner says {tag_of(type(message))}"
            self._reply_error(message.src, message.msg_id, Error(code=ErrorCode.NOT_SUPPORTED, text=text))

    async def _repeat_init_ok(self, init: Init) -> None:
        """Answer a duplicate `init` without starting the roles again."""
        self._transmit(self._composer.answer(init.src, InitOk(), init.msg_id))

    async def _handle_once(self, handler: Handler, request: Request) -> None:
        """Like `_handle`, but ignore a duplicate of an earlier request."""
        if self._requests.is_first_delivery(request):
            await self._handle(handler, request)

    async def _handle(self, handler: Handler, message: Message) -> None:
        """Run a handler, and turn RpcError or LockTimeout into an error reply. Other exceptions end the node."""
        try:
            await handler(message)
        except RpcError as failure:
            await self._requests.refuse(message, failure.code)
            error = Error(code=failure.code, text=failure.text, leader=failure.leader)
            self._reply_error(message.src, message.msg_id, error)
        except LockTimeout as timeout:
            await self._requests.refuse(message, ErrorCode.TXN_CONFLICT)
            self._reply_error(message.src, message.msg_id, Error(code=ErrorCode.TXN_CONFLICT, text=str(timeout)))

    def _receive_undecoded(self, line: bytes, error: msgspec.DecodeError) -> None:
        """Handle a line that fits no handler: a reply to an RPC, an invalid request, or garbage."""
        try:
            header = decode_header(line)
            body = decode_body_header(header.body)
        except msgspec.DecodeError:
            self._events.drop("a line is not a message")
            return
        assert header.src != RUNNER, f"the runner sent an invalid message: {error}"
        if body.in_reply_to is not None:
            if not self._deliver_raw(header, body, body.in_reply_to):
                self._events.drop("a reply that no request waits for")
        elif body.type in self._tags:
            self._reply_error(header.src, body.msg_id, Error(code=ErrorCode.MALFORMED_REQUEST, text=str(error)))
        else:
            text = f'no role here handles "{body.type}"'
            self._reply_error(header.src, body.msg_id, Error(code=ErrorCode.NOT_SUPPORTED, text=text))

    def _deliver_raw(self, header: Header, body: BodyHeader, in_reply_to: int) -> bool:
        """Decode a reply as the type that its RPC expects. Returns False if no RPC waits for it."""
        kind = self._rpcs.expected_type(in_reply_to)
        if kind is None:
            return False
        message: Message
        try:
            message = value_decoder(Error if body.type == "error" else kind)(bytes(header.body))
        except msgspec.DecodeError as error:
            message = Error(code=ErrorCode.CRASH, text=f"its answer is not understood: {error}")
        message.src = header.src
        return self._rpcs.deliver(in_reply_to, message)

    def _receive_error(self, error: Error) -> None:
        if not self._on_error:
            self._events.drop("an error that no request waits for")
        for handler in self._on_error:
            self._workers.submit(handler, error)

    def _reply_error(self, src: str, msg_id: int | None, error: Error) -> None:
        if msg_id is None:
            self._events.drop("a message was refused that has no msg_id to answer to")
        else:
            self._transmit(self._composer.answer(src, error, msg_id))


class Workers:
    """A pool of tasks that run handlers concurrently. It queues messages until `open` is called.

    Idle tasks are reused, because a new task per message would nearly double the time of a simulation.
    """

    def __init__(self, spawn: Callable[..., None], drop: Callable[[str], None]) -> None:
        self._spawn = spawn
        self._drop = drop
        self._idle: list[_Worker] = []
        self._context = copy_context()
        self._backlog: list[tuple[Handler, Message]] = []
        self._is_open = False

    def open(self) -> None:
        """Start handling messages, beginning with the queued ones."""
        self._is_open = True
        for handler, message in self._backlog:
            self.submit(handler, message)
        self._backlog.clear()

    def submit(self, handler: Handler, message: Message) -> None:
        """Run `handler(message)` in a task with fresh context variables."""
        if self._idle:
            worker = self._idle.pop()
            worker.job = (handler, message)
            worker.task.context = self._context.copy()
            reschedule(worker.task)
        elif self._is_open:  # Called from inside a task, start_soon would copy that task's context.
            self._context.run(self._spawn, self._work, handler, message)
        elif len(self._backlog) < MAX_EARLY_MESSAGES:
            self._backlog.append((handler, message))
        else:
            self._drop("a message came while too many waited for the roles to start")

    async def _work(self, handler: Handler, message: Message) -> None:
        worker = _Worker(current_task())

        def abort(_: object) -> Abort:
            self._idle.remove(worker)  # The next message must not wake a cancelled task.
            return Abort.SUCCEEDED

        while True:
            await handler(message)
            if len(self._idle) >= MAX_IDLE_WORKERS:
                return
            self._idle.append(worker)
            await wait_task_rescheduled(abort)
            handler, message = worker.job


class _Worker:
    """A task of the pool, and its next job."""

    __slots__ = ("job", "task")

    job: tuple[Handler, Message]

    def __init__(self, task: Task) -> None:
        self.task = task


class HandlerMethod(NamedTuple):
    """The `on_<type>` method that handles a message class."""

    role: type[Role]
    name: str


class HandlerTable(NamedTuple):
    """The messages that a set of roles accepts."""

    decode: Callable[[bytes], Envelope]
    tags: frozenset[str]
    """The `type` strings that `decode` knows."""
    handlers: Mapping[type[Message], HandlerMethod]


@lru_cache(maxsize=256)  # Reading annotations is slow, and a sweep starts thousands of equal nodes.
def handler_table(roles: tuple[type[Role], ...]) -> HandlerTable:
    """Collect the handlers of these roles. Raises BadInput if one is malformed, or if two handle the same type."""
    handlers: dict[type[Message], HandlerMethod] = {}
    for role in roles:
        for kind, name in handled_by(role).items():
            if kind in handlers:
                both = f"{handlers[kind].role.__name__} and {role.__name__}"
                raise BadInput(f'the roles {both} both handle messages of type "{tag_of(kind)}"')
            handlers[kind] = HandlerMethod(role, name)
    kinds: tuple[type[Message], ...] = (*handlers, *RESERVED)
    return HandlerTable(envelope_decoder(kinds), frozenset(map(tag_of, kinds)), handlers)


def handled_by(role: type[Role]) -> dict[type[Message], str]:
    """Return the name of a role's handler for each message class. Raises BadInput if a handler is malformed."""
    names = sorted(name for name in dir(role) if name.startswith("on_") and name not in NOT_HANDLERS)
    return {_message_of(role, name): name for name in names}


def _message_of(role: type[Role], name: str) -> type[Message]:
    """Return the message class that a role's handler takes. Raises BadInput if the handler is malformed."""
    method = f"{role.__module__}.{role.__qualname__}.{name}"
    function = getattr(role, name)
    if not inspect.iscoroutinefunction(function):
        raise BadInput(f"{method} must be an async method")
    parameters = list(inspect.signature(function).parameters)[1:]
    kind: Any = get_type_hints(function).get(parameters[0]) if len(parameters) == 1 else None
    if not (isinstance(kind, type) and issubclass(kind, Message)):
        raise BadInput(f"{method} must take one message, annotated with its class")

    tag = tag_of(kind)
    if name != f"on_{tag}":
        raise BadInput(f'{method} takes {kind.__name__}, whose type is "{tag}": call it on_{tag}')
    if tag in map(tag_of, RESERVED):
        raise BadInput(f'{method}: the type "{tag}" belongs to the node itself')
    return kind
