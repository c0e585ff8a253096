"""Runs one node for the model, and collects what it does with each input.

Some things would make every state a new one, although few protocols depend on them: the IDs of messages, the time, and
random numbers. This machine leaves them out or holds them fixed, and notices when a role uses them.
"""

from collections.abc import Callable, Container, Sequence
from contextvars import Context
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any, NamedTuple, cast

from msgspec import Raw

from chaosctl.node.calls import RoleCalls
from chaosctl.node.event import Event, fields_of
from chaosctl.node.host import ArmedPoint
from chaosctl.node.messages import RUNNER, Message, Request
from chaosctl.node.node import Node
from chaosctl.node.points import EVERY_PASS, EVERY_POINT
from chaosctl.node.scheduler import TaskFunction
from chaosctl.node.seeds import random_stream
from chaosctl.node.stepper import Stepper, Timer
from chaosctl.node.wire import encode, tag_of
from chaosctl.runner.cluster.router import decode_envelope, decode_header, decode_object
from chaosctl.search.verify.fingerprint import fingerprint
from chaosctl.search.verify.inputs import RESTART, SYNC, Input, is_timer, timer_index, timer_input
from chaosctl.search.verify.machine import Machine, timer_length_ns
from chaosctl.search.verify.observations import NodeObservation, observation_in
from chaosctl.search.verify.order import Position
from chaosctl.search.verify.scope import BoundedSystem
from chaosctl.search.verify.unmodelled_ids import mark_left_out_ids

_POINT_REPORT = b'"type":"point_reached"}'


class ModelMessage(NamedTuple):
    """A message to another node, or a request of a client. On an ordered link, two equal lines are two messages."""

    line: bytes
    position: Position | None = None


class PassedPoint(NamedTuple):
    """A place in the node's code where a crash can cut it off, with how much output came before it."""

    name: str
    message_count: int
    observation_count: int


@dataclass(slots=True)
class NodeOutput:
    """What a node has shown while it handled one input."""

    messages: list[ModelMessage] = field(default_factory=list)
    observations: list[NodeObservation] = field(default_factory=list)
    points: list[PassedPoint] = field(default_factory=list)
    """Listed only if the bounds allow a crash."""
    variables: frozenset[bytes] = frozenset()
    """Each value that the node's variables had, read after each step of a task."""


class ModelCalls(RoleCalls):
    """The calls of a role, changed so that messages and events get no serial numbers.

    With such numbers, each retry would be a new message, and would lead to a new state.
    """

    max_backoff_factor = 1  # Timers fire in any order here, so longer waits would only add states.

    @property
    def random(self) -> Random:
        return self._machine.random()

    def now(self) -> float:
        self._machine.has_read_clock = True
        return super().now()

    def _id_for_send(self, body: Message) -> int:
        # Only a `Request` needs a real ID, because its receiver filters duplicates by that ID. A forwarded request
        # needs none, because it is filtered by the ID that its client gave it.
        needs_id = isinstance(body, Request) and not (body.client or body.src)
        return super()._id_for_send(body) if needs_id else 0

    def emit(self, event: Event | str, *, durable: bool = False, **fields: Any) -> None:
        node = self._node
        report = {
            "type": "event",
            "event": event if isinstance(event, str) else tag_of(type(event)),
            "role": self._role,
            # The ID of a real event shows its incarnation to the checks, so the model must keep that much.
            "incarnation": node.number,
            "fields": fields if isinstance(event, str) else fields_of(event),
            "durable": durable,
            "ahead_of_disk": not durable and node.store.is_ahead_of_disk(),
        }
        line = node.encoder.encode_report(report)
        if durable:
            node.store.write("/event", None)  # A real node stores the event, so its next sync waits for the disk.
            node.store.when_durable(partial(node.transmit, line))
        else:
            node.transmit(line)

    @property
    def _machine(self) -> "ModelMachine":
        return cast("ModelMachine", self._node.host)


class ModelNode(Node):
    """A real node whose roles have `ModelCalls`."""

    calls_class = ModelCalls

    def state(self) -> list[object]:
        """Return all that the node's behavior depends on, apart from its host."""
        assert self._dispatcher is not None, "the node has got its `init`"
        node = self.incarnation
        return [
            *self.roles.values(),
            node.store,
            node.rpcs,
            node.duplicates,
            node.encoder.last_id,
            self._dispatcher.backlog,
        ]


class _ModelStepper(Stepper):
    """Marks the IDs that the model has left out, in each message that goes to a handler."""

    def spawn(self, context: Context, function: TaskFunction, *arguments: Any) -> None:
        for message in arguments:
            if isinstance(message, Message):
                mark_left_out_ids(message)
        super().spawn(context, function, *arguments)


class ModelMachine(Machine):
    """Hosts a `ModelNode`, which has a clock of its own.

    With `has_clock`, each timer that fires advances the clock to the time at which that timer was due. Otherwise the
    clock stands still, so that a loop which only sleeps and retries returns to the same state.

    `messages` are those to which the inputs refer. `on_draw` is called whenever a role uses its random generator.
    """

    node_class = ModelNode
    scheduler_class = _ModelStepper
    node: ModelNode

    def __init__(
        self,
        scope: BoundedSystem,
        name: str,
        messages: Sequence[ModelMessage],
        *,
        has_clock: bool,
        on_draw: Callable[[], None],
    ) -> None:
        super().__init__(scope, name, scope.settings)
        self.has_clock = has_clock
        self.has_read_clock = False
        self.variables = b""
        """What the roles show to invariants, as JSON. Empty while the node is starting, or without invariants."""
        self._messages = messages
        self._on_draw = on_draw
        self._now_ns = 0
        self._due_ns: dict[Timer, int] = {}
        self._random: _FixedRandom | None = None
        self._collected = NodeOutput()
        if scope.pattern.invariants:
            self.after_step = self._note_variables

    def take(self, taken: Input) -> NodeOutput:
        """Apply an input, and run the node until all its tasks wait."""
        self._collected = NodeOutput()
        if taken == RESTART:
            if self.incarnation >= 0:  # The first start follows no crash.
                self._collected.observations.append(NodeObservation("crash"))
            # The node reports each point that it passes, and `route` collects those reports.
            armed = [ArmedPoint(EVERY_POINT, EVERY_PASS, "report")] if self.scope.limits.crashes else []
            self.restart(*armed)
        elif taken == SYNC:
            self.finish_sync()
        elif is_timer(taken):
            _, timer = self.timers()[timer_index(taken)]
            if self.has_clock:
                self._now_ns = max(self._now_ns, self._due_ns[timer])
            self.fire(timer)
        else:
            self.receive(self._messages[taken])
        return self._collected

    def receive(self, message: ModelMessage) -> None:
        self.order.note_arrival(message.position)
        self.deliver(message.line)

    def fingerprint(self, shared_ids: Container[int], without: Input | None = None) -> bytes:
        """Return the fingerprint of the node, or the one that it would have `without` a timer and its task."""
        if self.has_failed:
            return self.lasting_fingerprint()
        roots = [self.lasting_fingerprint(), *self.node.state(), self.sync_waiters]
        for index, (_, timer) in enumerate(self.timers()):
            if timer_input(index) != without:
                roots += timer, self._due_ns[timer]
        return fingerprint(roots, shared_ids)

    def lasting_fingerprint(self) -> bytes:
        """Return the fingerprint of what survives a crash."""
        draws = self._random.draws if self._random else 0
        lasting = [self.name, self.incarnation, self._now_ns, self.has_clock, draws, encode(self.durable)]
        return fingerprint([*lasting, self.order.state()] if self.scope.has_ordered_links else lasting)

    def random(self) -> Random:
        self._on_draw()
        self._random = self._random or _FixedRandom(self.name)
        return self._random

    def now_ns(self) -> int:
        return self._now_ns

    def route(self, line: bytes) -> bytes | None:
        """Collect a line of output as a message, point or observation. Return it if the node sent it to itself."""
        output = self._collected
        envelope = decode_envelope(line)
        if envelope.dest == self.name:
            return line
        if envelope.dest in self.scope.nodes:
            if decode_header(envelope.body).type not in self.scope.table.lost:
                output.messages.append(ModelMessage(line, self.order.next_position(self.name, envelope.dest)))
        elif _POINT_REPORT in line and envelope.dest == RUNNER:
            name = decode_object(envelope.body)["point"]
            output.points.append(PassedPoint(name, len(output.messages), len(output.observations)))
        elif observation := observation_in(envelope, self.scope):
            output.observations.append(observation)
        return None

    def note_failure(self, why: str) -> None:
        self._collected.observations.append(NodeObservation("exception", why))
        self.variables = b""

    def note_timer(self, timer: Timer) -> None:
        self._due_ns[timer] = self._now_ns + timer_length_ns(timer)

    def _note_variables(self) -> None:
        variables = self.node.variables()
        if variables is None:
            self.variables = b""
            return
        self.variables = encode({name: Raw(each) for name, each in variables.items()})
        self._collected.variables |= {self.variables}


class _FixedRandom(Random):
    """A generator whose draws are fixed, so that the search follows only one outcome of each draw.

    `random()` always returns 0.5, so that a loop which sleeps for a random time returns to the same state. Integers
    differ from draw to draw, because a pattern may use them as IDs.
    """

    def __init__(self, node: str) -> None:
        super().__init__(0)
        self._node = node
        self.draws = 0

    def random(self) -> float:
        return 0.5

    def getrandbits(self, k: int, /) -> int:
        self.draws += 1
        return random_stream(self.draws, self._node).getrandbits(k)
