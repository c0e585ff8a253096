"""A node hosts the roles of a pattern on top of a runtime's `Host`.

On `init` the node loads its disk, then creates and starts its roles. Only then does it reply `init_ok` and handle the
messages that arrived meanwhile. It runs until it is cancelled, crashes at an armed point, fails to sync, or a role
raises an unexpected exception.
"""

from collections.abc import Awaitable, Callable
from contextvars import copy_context
from functools import partial
from typing import Any

import msgspec
import trio

from chaosctl.errors import BadInput
from chaosctl.node.calls import Backends, Incarnation, RoleCalls, Rpcs
from chaosctl.node.dispatch import MAX_EARLY_MESSAGES, Dispatcher, OrderHandlers, Workers
from chaosctl.node.events import Events
from chaosctl.node.host import ArmedPoint, Host, NodeClock, Settings
from chaosctl.node.messages import Arm, Clock, Disarm, Disconnect, Disk, Error, Init, InitOk, Operator
from chaosctl.node.pattern import Options, Pattern
from chaosctl.node.points import Points
from chaosctl.node.requests import Requests
from chaosctl.node.role import Role
from chaosctl.node.seeds import LazyRandom
from chaosctl.node.store import NodeStore
from chaosctl.node.wire import Composer, envelope_decoder

_decode_init = envelope_decoder((Init, Error))


class Node:
    """One incarnation of one node. Raises BadInput if its settings do not fit the pattern."""

    def __init__(self, host: Host, pattern: Pattern, settings: Settings, backends: Backends | None = None) -> None:
        self._host = host
        self._pattern = pattern
        self._settings = settings
        self._backends = backends or Backends()
        self._classes = pattern.role_classes(settings.broken)
        self._options = _read_options(pattern, settings.options)
        self._nursery: trio.Nursery | None = None
        self._context = copy_context()
        self._init: Init | None = None
        self._early: list[bytes] = []  # Lines received before the roles exist.
        self._dropped = 0
        self._dispatcher: Dispatcher | None = None
        self._has_ended = False

    async def run(self) -> None:
        """Run the node until cancelled. Unhandled exceptions of roles propagate from here."""
        async with trio.open_nursery() as self._nursery:
            if self._init is not None:
                self._spawn(self._start, self._init)
            await trio.sleep_forever()

    def receive(self, line: bytes) -> None:
        """Accept one line of input without blocking."""
        if self._dispatcher is not None:
            self._dispatcher.receive(line)
        elif not self._has_ended:
            self._receive_early(line)

    def _receive_early(self, line: bytes) -> None:
        """Start the node if the line is `init`, and otherwise queue the line."""
        if self._init is None and (init := _read_init(line)) is not None:
            self._init = init
            if self._nursery is not None:  # The caller is the runtime, so switch to the node's context.
                self._context.run(self._spawn, self._start, init)
        elif len(self._early) < MAX_EARLY_MESSAGES:
            self._early.append(line)
        else:
            self._dropped += 1

    async def _start(self, init: Init) -> None:
        node = self._create_incarnation(init)
        hosted = {name: self._classes[name] for name, hosts in node.placement.items() if node.node_id in hosts}
        calls = {name: RoleCalls(node, name, is_replicated=role.is_replicated) for name, role in hosted.items()}
        roles = {name: role(calls[name]) for name, role in hosted.items()}

        workers = Workers(self._spawn, node.events.drop)
        self._dispatcher = Dispatcher(node, workers, roles, self._order_handlers(node, workers, roles))
        self._spawn(node.store.commit_forever, partial(self._fail, node.events))

        for line in self._early:
            self._dispatcher.receive(line)
        self._early.clear()
        if self._dropped:
            node.events.problem(f"{self._dropped} messages were dropped: {MAX_EARLY_MESSAGES} waited for init already")

        for role_calls in calls.values():
            await role_calls.open()
        for role in roles.values():
            await role.start()
        node.transmit(node.composer.answer(init.src, InitOk(), init.msg_id))
        workers.open()

    def _create_incarnation(self, init: Init) -> Incarnation:
        settings = self._settings
        nodes = tuple(init.node_ids)
        if init.node_id not in nodes:
            raise BadInput(f"this node is called {init.node_id}, which is not one of {', '.join(nodes) or 'none'}")
        placement = self._pattern.place(init.node_ids, settings.placement or {})
        composer = Composer(init.node_id, nodes, settings.incarnation)
        store = NodeStore(self._host, settings.disk_sync, settings.lose_tail)
        events = Events(settings, composer, store, self._transmit)
        events.watch(self._host)
        return Incarnation(
            number=settings.incarnation,
            node_id=init.node_id,
            nodes=nodes,
            placement={role: tuple(placement.get(role, ())) for role in self._pattern.roles},
            options=self._options,
            random=LazyRandom(settings.seed, f"node/{init.node_id}/{settings.incarnation}"),
            host=self._host,
            clock=NodeClock(self._host),
            composer=composer,
            points=Points(self._host, settings.armed, events.report, self._end),
            store=store,
            events=events,
            rpcs=Rpcs(),
            requests=Requests(store),
            transmit=self._transmit,
            spawn=self._spawn,
            backends=self._backends,
        )

    def _order_handlers(self, node: Incarnation, workers: Workers, roles: dict[str, Role]) -> OrderHandlers:
        def operate(order: Operator) -> None:
            for role in roles.values():
                workers.submit(partial(_run_operator_command, role), order)

        return {
            Clock: lambda clock: node.clock.set(clock.rate, clock.offset, clock.drifted),
            Disk: node.store.set_fault,
            Disconnect: lambda order: self._backends.disconnect(heal=order.heal),
            Disarm: lambda _: node.points.disarm(),
            Arm: lambda arm: node.points.arm(ArmedPoint(arm.name, arm.nth, arm.action, arm.seen, arm.stall)),
            Operator: operate,
        }

    def _transmit(self, line: bytes) -> None:
        if not self._has_ended:
            self._host.transmit(line)

    def _spawn(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        assert self._nursery is not None, "a node's tasks begin after run()"
        self._nursery.start_soon(self._run_task, function, *arguments)

    async def _run_task(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        is_done = False
        try:
            await function(*arguments)
            is_done = True
        finally:
            if not is_done:  # Failed or cancelled. Like a killed process, the node must send nothing more.
                self._has_ended = True
                self._dispatcher = None

    async def _fail(self, events: Events, why: str) -> None:
        events.problem(why)
        await self._end(why)

    async def _end(self, why: str) -> None:
        self._has_ended = True
        self._dispatcher = None
        await self._host.crash(why)


def _read_options(pattern: Pattern, given: dict[str, Any]) -> Options:
    try:
        return msgspec.convert(given, pattern.options)
    except msgspec.ValidationError as error:
        raise BadInput(f"options of {pattern.name}: {error}") from error


def _read_init(line: bytes) -> Init | None:
    try:
        envelope = _decode_init(line)
    except msgspec.DecodeError:
        return None
    if not isinstance(envelope.body, Init):
        return None
    envelope.body.src = envelope.src
    return envelope.body


async def _run_operator_command(role: Role, order: Operator) -> None:
    await role.on_operator(order.command, order.arguments)
