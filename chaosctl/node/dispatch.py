"""Decodes a node's input, and routes each message to the code that waits for it.

- A reply goes to the `Role.rpc` call that waits for it.
- Any other message goes to the `on_<type>` handler of a role, which runs in a worker task.
- The *runner*, the process that conducts the experiment, sends control messages to inject faults. The node itself
  handles those.

For speed, the dispatcher first decodes a line as one of the types that have a handler. Most replies to RPCs have no
handler, so that attempt fails for them, as it does for invalid lines. `_receive_undecoded` then tells these cases
apart.

A request without a handler gets Maelstrom's error 10 (not supported), and one with invalid fields gets error 12
(malformed). A reply that has neither a waiting RPC nor a handler is counted and dropped.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import msgspec

from chaosctl.node.codec import value_decoder
from chaosctl.node.handlers import handler_table
from chaosctl.node.incarnation import Incarnation
from chaosctl.node.messages import RUNNER, Error, ErrorCode, Init, InitOk, Message, Request, RpcError
from chaosctl.node.role import LockTimeout, Role
from chaosctl.node.wire import CommonFields, RawEnvelope, decode_common_fields, decode_raw_envelope, tag_of
from chaosctl.node.workers import Handler, WorkerPool

ControlHandlers = Mapping[type[Message], Callable[[Any], None]]
"""Handlers of the messages that only the runner may send, by message class."""


class Dispatcher:
    """Routes the input of a node, from its start until its next crash."""

    def __init__(
        self, node: Incarnation, workers: WorkerPool, roles: Mapping[str, Role], control_handlers: ControlHandlers
    ) -> None:
        self._events = node.events
        self._rpcs = node.rpcs
        self._workers = workers
        self._encoder = node.encoder
        self._transmit = node.transmit
        self._control_handlers = control_handlers
        self._duplicates = node.duplicates

        self._handlers: dict[type[Message], Handler] = {Init: self._repeat_init_ok}
        role_by_class = {type(role): role for role in roles.values()}
        table = handler_table(tuple(role_by_class))
        self._decode = table.decode
        self._known_tags = table.tags
        for message_class, method in table.handlers.items():
            handler = getattr(role_by_class[method.role], method.name)
            run_handler = self._handle_unless_duplicate if issubclass(message_class, Request) else self._handle
            self._handlers[message_class] = partial(run_handler, handler)

        self._error_handlers: list[Handler] = []  # For errors that no RPC waits for.
        for role in roles.values():
            on_error = getattr(role, "on_error", None)
            if on_error is not None:
                self._error_handlers.append(partial(self._handle, on_error))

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
            self._control_handlers[type(message)](message)
        else:  # A type that the node itself understands, but from the wrong sender.
            text = f"only the runner says {tag_of(type(message))}"
            self._reply_error(message.src, message.msg_id, Error(code=ErrorCode.NOT_SUPPORTED, text=text))

    async def _repeat_init_ok(self, init: Init) -> None:
        """Answer a duplicate `init` without starting the roles again."""
        self._transmit(self._encoder.encode_reply(init.src, InitOk(), init.msg_id))

    async def _handle_unless_duplicate(self, handler: Handler, request: Request) -> None:
        if self._duplicates.admit(request):
            await self._handle(handler, request)

    async def _handle(self, handler: Handler, message: Message) -> None:
        """Run a handler, and turn RpcError or LockTimeout into an error reply. Other exceptions end the node.

        The refusal goes to disk before the reply leaves. Otherwise a late duplicate of the request could succeed after
        a restart, although the client was told that it failed.
        """
        try:
            await handler(message)
        except RpcError as failure:
            await self._duplicates.record_refusal(message, failure.code)
            error = Error(code=failure.code, text=failure.text, leader=failure.leader)
            self._reply_error(message.src, message.msg_id, error)
        except LockTimeout as timeout:
            await self._duplicates.record_refusal(message, ErrorCode.TXN_CONFLICT)
            self._reply_error(message.src, message.msg_id, Error(code=ErrorCode.TXN_CONFLICT, text=str(timeout)))

    def _receive_undecoded(self, line: bytes, error: msgspec.DecodeError) -> None:
        """Handle a line that fits no handler: a reply to an RPC, an invalid request, or garbage."""
        try:
            envelope = decode_raw_envelope(line)
            body = decode_common_fields(envelope.body)
        except msgspec.DecodeError:
            self._events.count_dropped("a line is not a message")
            return
        assert envelope.src != RUNNER, f"the runner sent an invalid message: {error}"

        if body.in_reply_to is not None:
            if not self._deliver_undecoded_reply(envelope, body, body.in_reply_to):
                self._events.count_dropped("a reply that no request waits for")
        elif body.type in self._known_tags:
            self._reply_error(envelope.src, body.msg_id, Error(code=ErrorCode.MALFORMED_REQUEST, text=str(error)))
        else:
            text = f'no role here handles "{body.type}"'
            self._reply_error(envelope.src, body.msg_id, Error(code=ErrorCode.NOT_SUPPORTED, text=text))

    def _deliver_undecoded_reply(self, envelope: RawEnvelope, body: CommonFields, in_reply_to: int) -> bool:
        """Decode a reply as the type that its RPC expects. Returns False if no RPC waits for it."""
        expected_type = self._rpcs.expected_type(in_reply_to)
        if expected_type is None:
            return False

        decode = value_decoder(Error if body.type == "error" else expected_type)
        message: Message
        try:
            message = decode(bytes(envelope.body))
        except msgspec.DecodeError as error:
            # The other node may have executed the request, and the code CRASH says that the outcome is unknown.
            message = Error(code=ErrorCode.CRASH, text=f"its answer is not understood: {error}")
        message.src = envelope.src
        return self._rpcs.deliver(in_reply_to, message)

    def _receive_error(self, error: Error) -> None:
        """Pass an error that no RPC waits for to each role's `on_error`, or drop it if no role has that method."""
        if not self._error_handlers:
            self._events.count_dropped("an error that no request waits for")
        for handler in self._error_handlers:
            self._workers.submit(handler, error)

    def _reply_error(self, src: str, msg_id: int | None, error: Error) -> None:
        if msg_id is None:
            self._events.count_dropped("a message was refused that has no msg_id to answer to")
        else:
            self._transmit(self._encoder.encode_reply(src, error, msg_id))
