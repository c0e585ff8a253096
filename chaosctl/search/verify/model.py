"""Each node as a state machine, which is learned from the pattern's code as the search goes.

A waiting coroutine cannot be copied, so the search cannot save a node and return to it. Instead, a `NodeState` knows
the inputs that lead to it. To try a new input there, we start that one node again and repeat them. The result is
kept, so the code runs once for each state and input, however many runs of the whole system pass through them.

Some things would make every state a new one, although few protocols depend on them: the IDs of messages, and the time.
The model leaves those out, and notices when a role uses them. The `audit` tests whether anything else is hidden.

A *reaction* is what a node does with one input: the messages that it sends, the *observations* that checks can read,
and its next state. On the way it passes *points*, which are the places in its code where a crash can cut it off.

A *fingerprint* is a hash of all that a node remembers. Equal fingerprints mean the same state. A node's *variables* are
much less: only the values that its roles show to the pattern's invariants.

The search calls `StateSpace.react`. If the reaction is not known yet, that runs the node on a `ModelMachine`.
"""

import re
from collections.abc import Iterator
from contextvars import Context
from functools import partial
from itertools import count, pairwise
from random import Random
from typing import Any, NamedTuple, Self, cast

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
from chaosctl.search.verify.fingerprint import SharedVariables, fingerprint
from chaosctl.search.verify.left_out_ids import mark_left_out_ids
from chaosctl.search.verify.machine import Machine, timer_length_ns
from chaosctl.search.verify.observations import NodeObservation, observation_in
from chaosctl.search.verify.order import Position
from chaosctl.search.verify.scope import BoundedSystem, CannotVerify

Input = int
"""What happens to a node: a message, a restart, a sync or a timer. The range of the number tells which:

    0 and up             the message with this index in `StateSpace.messages` arrives
    RESTART              the node starts, after a crash if it was running
    SYNC                 its disk finishes a sync
    FIRST_TIMER - n      the timer with index n in `NodeState.timers` fires
    FIRST_POINT - n      no real input, but the mark of a crash (see below)

So `taken > FIRST_POINT` tests for a real input, and among those, `taken <= FIRST_TIMER` tests for a timer.
"""

RESTART = -1
SYNC = -2
FIRST_TIMER = -3

FIRST_POINT = -1_000_000
"""Marks a crash in the middle of the previous input, at the first point that the node passes.

The second point is FIRST_POINT - 1, and so on. For example, `(5, FIRST_POINT - 1, RESTART)` means that the node gets
message 5, crashes at the second point of its reaction, and restarts.
"""

AUDIT_STEPS = 40
"""How many random inputs one call of `StateSpace.audit` gives to a node."""

_POINT_REPORT = b'"type":"point_reached"}'
_FIRST_AUDIT_ID = 77_000_000_000_000
_AUDIT_ID = re.compile(rb"77000000000\d\d\d")
"""The audit gives messages IDs that no pattern would use, so that it can find them in the output and reset them."""


class ModelMessage(NamedTuple):
    """A message to another node, or a request of a client. On an ordered link, two equal lines are two messages."""

    line: bytes
    position: Position | None = None


class NodeState:
    """A state of one node, with the reactions to the inputs that were tried in it."""

    __slots__ = (
        "has_clock",
        "inputs",
        "is_syncing",
        "key",
        "lasting",
        "node",
        "order",
        "origin",
        "reactions",
        "timers",
        "variables",
        "wait_count",
    )

    def __init__(self, machine: "ModelMachine", key: bytes, origin: Self | None, inputs: tuple[Input, ...]) -> None:
        self.node = machine.name
        self.key = key
        """Its fingerprint."""
        self.origin: NodeState = origin or self
        self.inputs = inputs
        """One way to get here from the `origin`, a node that has not started."""
        self.has_clock = machine.has_clock
        self.lasting = machine.lasting_fingerprint()
        """The fingerprint of what survives a crash."""
        self.order = machine.order.copy()
        """Tells which messages may arrive next, if links keep their order."""
        self.is_syncing = machine.is_syncing
        self.timers = tuple(function for function, _ in machine.timers())
        """The function that waits for each timer."""
        self.wait_count = len(machine.scheduler.timers)
        """The number of all timers, including the endless ones that `timers` leaves out."""
        self.variables = machine.variables
        self.reactions: dict[Input, Reaction] = {}


class PassedPoint(NamedTuple):
    """A point in the middle of a reaction, with the numbers of messages and observations that came before it."""

    name: str
    message_count: int
    observation_count: int


class Reaction(NamedTuple):
    """What a node does with one input."""

    after: NodeState
    messages: tuple[int, ...]
    observations: tuple[NodeObservation, ...]
    only_ends_a_task: bool
    """Whether a timer woke a task that found nothing left to do. The search may skip such a timer."""
    points: tuple[PassedPoint, ...]
    variables: frozenset[bytes]
    """Each value that the node's variables had during the reaction, as JSON, read after each step of a task."""


def with_following(inputs: tuple[Input, ...]) -> Iterator[tuple[Input, Input]]:
    """Pair each input with the next, so that a caller can see whether a crash at a point cuts the input off.

    The last input is paired with 0, which only serves as a value that is not a point.
    """
    return pairwise((*inputs, 0))


def passing_variables(state: NodeState, inputs: tuple[Input, ...]) -> set[bytes]:
    """Return the variables that a node has during these inputs, but neither before nor after them.

    An input that a crash cuts off adds none, because the node may not get that far.
    """
    before = state.variables
    passed: set[bytes] = set()
    for taken, following in with_following(inputs):
        if taken > FIRST_POINT:  # A real input, and not the mark of a crash at a point.
            reaction = state.reactions[taken]
            state = reaction.after
            if following > FIRST_POINT:
                passed |= reaction.variables
    return passed - {before, state.variables}


class StateSpace:
    """The states and messages that are known so far. A set of messages is an integer with one bit for each."""

    def __init__(self, scope: BoundedSystem) -> None:
        self.scope = scope
        self.shared_variables = SharedVariables(scope)
        self.messages: list[ModelMessage] = []
        """All known messages. A message's index here is its number, and the requests of the clients come first."""
        self.inboxes = dict.fromkeys(scope.nodes, 0)
        self.outboxes = dict.fromkeys([*scope.nodes, *scope.requests], 0)
        """The sets of the known messages to each node, and from each node or client."""
        self.arrives_once = 0
        """The messages that the network never duplicates."""
        self.draws_numbers = False
        """Whether any role has used its random generator."""
        self.unstarted = {node: self._unstarted(node, has_clock=False) for node in scope.nodes}
        """The state of each node before its first start.

        At first, a node's clock stands still. Once a role reads the time, we replace this state with a state whose
        clock runs, and learn the node anew from there.
        """
        self._numbers: dict[ModelMessage, int] = {}
        self._states: dict[bytes, NodeState] = {}
        self._restarts: dict[bytes, Reaction] = {}
        self._last_used: tuple[NodeState, ModelMachine] | None = None
        for request in scope.requests.values():
            self._number_of(ModelMessage(request.line))

    @property
    def reads_clock(self) -> bool:
        return any(state.has_clock for state in self.unstarted.values())

    def react(self, state: NodeState, taken: Input) -> Reaction:
        """Return what a node does with an input, and run its code if that is not known yet. Raises CannotVerify."""
        if taken in state.reactions:
            return state.reactions[taken]
        if taken != RESTART:
            state.reactions[taken] = self._try(state, taken)
        else:
            # A restart depends only on what survives the crash, so states that agree in that share one reaction.
            if state.lasting not in self._restarts:
                self._restarts[state.lasting] = self._try(state, taken)
            state.reactions[taken] = self._restarts[state.lasting]
        return state.reactions[taken]

    def audit(self, node: str, random: Random) -> None:
        """Give a new node random inputs with known reactions, and raise CannotVerify if it reacts differently.

        The new node may reach a state by other inputs than the node from which we have learned that state. So if a node
        remembers something that its fingerprint misses, the two can react differently. We also give the messages
        distinct IDs, to expose a node that depends on them.
        """
        state = self.unstarted[node]
        machine = ModelMachine(self, node, has_clock=state.has_clock, message_ids=count(_FIRST_AUDIT_ID))
        try:
            for _ in range(AUDIT_STEPS):
                if not state.reactions:
                    return
                taken, expected = random.choice(list(state.reactions.items()))
                messages, observations = machine.take(taken)
                has_same_messages = set(messages) == {self.messages[number] for number in expected.messages}
                if not (has_same_messages and sorted(observations) == sorted(expected.observations)):
                    raise self._hidden_state(state, taken)
                self._require_same_waits(machine, state, taken)
                state = expected.after
        finally:
            machine.close()

    def close(self) -> None:
        if self._last_used is not None:
            _, machine = self._last_used
            machine.close()
        self._last_used = None

    def _unstarted(self, node: str, *, has_clock: bool) -> NodeState:
        return NodeState(ModelMachine(self, node, has_clock=has_clock), key=b"", origin=None, inputs=())

    def _try(self, state: NodeState, taken: Input) -> Reaction:
        """Run the node's code for an input in this state, and return its reaction.

        A timer may wake a task that simply returns, such as the timeout of a request that is already answered. To
        detect that, we first compute the fingerprint that the node would have without the timer and its task. If the
        node ends up with just that fingerprint, and has no output, the reaction `only_ends_a_task`.
        """
        machine = self._machine_in(state)
        without_timer = machine.fingerprint(without=taken) if taken <= FIRST_TIMER else None
        messages, observations = machine.take(taken)
        # The node turns out to depend on the time, so it must be learned anew with a running clock (see `unstarted`).
        if machine.has_read_clock and not self.unstarted[state.node].has_clock:
            self.unstarted[state.node] = self._unstarted(state.node, has_clock=True)
        key = machine.fingerprint()
        if key not in self._states:
            self._states[key] = NodeState(machine, key, state.origin, (*state.inputs, taken))
        self._last_used = self._states[key], machine
        # The variables must not have changed even for a moment, because an invariant could break then.
        is_silent = not messages and not observations and machine.variables_seen <= {state.variables}
        only_ends_a_task = is_silent and key == without_timer
        numbers = tuple(map(self._number_of, messages))
        points = tuple(machine.points)
        return Reaction(
            self._states[key], numbers, tuple(observations), only_ends_a_task, points, machine.variables_seen
        )

    def _machine_in(self, wanted: NodeState) -> "ModelMachine":
        """Return a machine whose node is in this state, by starting a node and repeating the inputs that lead there.

        We can often reuse the last machine instead, because most messages are stale and leave its state unchanged.
        """
        if self._last_used is not None:
            state, machine = self._last_used
            if state is wanted:
                return machine
        self.close()
        state = wanted.origin
        machine = ModelMachine(self, wanted.node, has_clock=wanted.has_clock)
        self._last_used = state, machine
        for taken in wanted.inputs:
            machine.take(taken)
            self._require_same_waits(machine, state, taken)
            state = state.reactions[taken].after
        return machine

    def _require_same_waits(self, machine: Machine, before: NodeState, taken: Input) -> None:
        """Raise CannotVerify unless the machine now waits for its disk, and for as many timers, as we have learned."""
        expected = before.reactions[taken].after
        if machine.is_syncing != expected.is_syncing or len(machine.scheduler.timers) != expected.wait_count:
            raise self._hidden_state(before, taken)

    def _hidden_state(self, state: NodeState, taken: Input) -> CannotVerify:
        if taken >= 0:
            envelope = decode_envelope(self.messages[taken].line)
            place = f'to the message "{decode_header(envelope.body).type}"'
        elif taken <= FIRST_TIMER:
            place = f"to the timer in {state.timers[FIRST_TIMER - taken]}"
        else:
            place = "to the end of a sync" if taken == SYNC else "to its start"
        return CannotVerify(
            f"{state.node} reacted {place} in two ways, although its state looked the same. So it depends on something "
            "that the search cannot see, such as a variable of a library, or the msg_id of a stored message."
        )

    def _number_of(self, message: ModelMessage) -> int:
        if message not in self._numbers:
            envelope = decode_envelope(message.line)
            bit = 1 << len(self.messages)
            self.inboxes[envelope.dest] |= bit
            self.outboxes[envelope.src] |= bit
            if not self.scope.may_duplicate(envelope.src):
                self.arrives_once |= bit
            self._numbers[message] = len(self.messages)
            self.messages.append(message)
        return self._numbers[message]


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
    """

    node_class = ModelNode
    scheduler_class = _ModelStepper
    node: ModelNode

    def __init__(
        self, model: StateSpace, name: str, *, has_clock: bool, message_ids: Iterator[int] | None = None
    ) -> None:
        super().__init__(model.scope, name, model.scope.settings)
        self.model = model
        self.has_clock = has_clock
        self.has_read_clock = False
        self.points: list[PassedPoint] = []
        """The points that the node passed during the last input. They are listed only if the bounds allow a crash."""
        self._message_ids = message_ids
        self._now_ns = 0
        self._due_ns: dict[Timer, int] = {}
        self._random: _FixedRandom | None = None
        self._messages: list[ModelMessage] = []
        self._observations: list[NodeObservation] = []
        self.variables = b""
        """The node's variables as JSON. Empty while the node is starting, or if the pattern has no invariants."""
        self.variables_seen: frozenset[bytes] = frozenset()
        """Every value that `variables` had during the last input."""
        if model.scope.pattern.invariants:
            self.after_step = self._note_variables

    def take(self, taken: Input) -> tuple[list[ModelMessage], list[NodeObservation]]:
        """Apply an input. Return the node's messages to other nodes, and what checks could read."""
        self._messages = []
        self._observations = []
        self.points = []
        self.variables_seen = frozenset()
        if taken == RESTART:
            if self.incarnation >= 0:  # The first start follows no crash.
                self._observations.append(NodeObservation("crash"))
            # The node reports each point that it passes, and `route` collects those reports in `points`.
            armed = [ArmedPoint(EVERY_POINT, EVERY_PASS, "report")] if self.scope.limits.crashes else []
            self.restart(*armed)
        elif taken == SYNC:
            self.finish_sync()
        elif taken <= FIRST_TIMER:
            _, timer = self.timers()[FIRST_TIMER - taken]
            if self.has_clock:
                self._now_ns = max(self._now_ns, self._due_ns[timer])
            self.fire(timer)
        else:
            line, position = self.model.messages[taken]
            self.order.note_arrival(position)
            self.deliver(self._with_audit_id(line))
        return self._messages, self._observations

    def fingerprint(self, without: Input | None = None) -> bytes:
        """Return the fingerprint of the node, or the one that it would have `without` a timer and its task."""
        if self.has_failed:
            return self.lasting_fingerprint()
        roots = [self.lasting_fingerprint(), *self.node.state(), self.sync_waiters]
        for number, (_, timer) in enumerate(self.timers()):
            if FIRST_TIMER - number != without:
                roots += timer, self._due_ns[timer]
        return fingerprint(roots, self.model.shared_variables.objects_by_id)

    def lasting_fingerprint(self) -> bytes:
        """Return the fingerprint of what survives a crash."""
        draws = self._random.draws if self._random else 0
        lasting = [self.name, self.incarnation, self._now_ns, self.has_clock, draws, encode(self.durable)]
        return fingerprint([*lasting, self.order.state()] if self.scope.has_ordered_links else lasting)

    def random(self) -> Random:
        self.model.draws_numbers = True
        self._random = self._random or _FixedRandom(self.name)
        return self._random

    def now_ns(self) -> int:
        return self._now_ns

    def route(self, line: bytes) -> bytes | None:
        """Collect a line of output as a message, point or observation. Return it if the node sent it to itself."""
        if self._message_ids is not None:
            line = _AUDIT_ID.sub(b"0", line)
        envelope = decode_envelope(line)
        if envelope.dest == self.name:
            return line
        if envelope.dest in self.scope.nodes:
            if decode_header(envelope.body).type not in self.scope.table.lost:
                self._messages.append(ModelMessage(line, self.order.next_position(self.name, envelope.dest)))
        elif _POINT_REPORT in line and envelope.dest == RUNNER:
            name = decode_object(envelope.body)["point"]
            self.points.append(PassedPoint(name, len(self._messages), len(self._observations)))
        elif observation := observation_in(envelope, self.scope):
            self._observations.append(observation)
        return None

    def note_failure(self, why: str) -> None:
        self._observations.append(NodeObservation("exception", why))
        self.variables = b""

    def note_timer(self, timer: Timer) -> None:
        self._due_ns[timer] = self._now_ns + timer_length_ns(timer)

    def _note_variables(self) -> None:
        variables = self.node.variables()
        if variables is None:
            self.variables = b""
            return
        self.variables = encode({name: Raw(each) for name, each in variables.items()})
        self.variables_seen |= {self.variables}

    def _with_audit_id(self, line: bytes) -> bytes:
        """During an audit, give a message a new ID in place of the 0 that stands for a left-out ID."""
        if self._message_ids is None or decode_header(decode_envelope(line).body).msg_id != 0:
            return line
        return line.replace(b'"msg_id":0', b'"msg_id":%d' % next(self._message_ids), 1)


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
