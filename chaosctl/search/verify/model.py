"""Each node as a state machine, which is learned from the pattern's code as the search goes.

A waiting coroutine cannot be copied, so the search cannot save a node and return to it. Instead, a `NodeState` knows
the inputs that lead to it. To try a new input there, we start that one node again and repeat them. The result is
kept, so the code runs once for each state and input, however many runs of the whole system pass through them.

For example, the search asks `StateSpace.react` what an acceptor does with a prepare. We run it on a `ModelMachine`, and
note its `Reaction`: the messages that it sends, what checks could read, and its next state. If all that the node then
remembers has a known hash, or *fingerprint*, that next state is one that we have met before.
"""

from typing import NamedTuple, Self

from chaosctl.runner.cluster.router import decode_envelope, decode_header
from chaosctl.search.verify.inputs import RESTART, SYNC, Input, is_message, is_timer, timer_index
from chaosctl.search.verify.model_machine import ModelMachine, ModelMessage, PassedPoint
from chaosctl.search.verify.observations import NodeObservation
from chaosctl.search.verify.scope import BoundedSystem, CannotVerify
from chaosctl.search.verify.shared_variables import SharedVariables

MessageSet = int
"""A set of messages, in which bit n stands for `StateSpace.messages[n]`."""


class NodeState:
    """A state of one node, with the reactions to the inputs that were tried in it."""

    __slots__ = (
        "fingerprint",
        "has_clock",
        "inputs",
        "is_syncing",
        "lasting_fingerprint",
        "node",
        "order",
        "origin",
        "reactions",
        "timers",
        "variables",
        "wait_count",
    )

    def __init__(
        self, machine: ModelMachine, fingerprint: bytes, origin: Self | None, inputs: tuple[Input, ...]
    ) -> None:
        self.node = machine.name
        self.fingerprint = fingerprint
        self.origin: NodeState = origin or self
        self.inputs = inputs
        """One way to get here from the `origin`, a node that has not started."""
        self.has_clock = machine.has_clock
        self.lasting_fingerprint = machine.lasting_fingerprint()
        """The fingerprint of what survives a crash."""
        self.order = machine.order.copy()
        """Tells which messages may arrive next, if links keep their order."""
        self.is_syncing = machine.is_syncing
        self.timers = tuple(function for function, _ in machine.timers())
        """The function that waits for each timer."""
        self.wait_count = len(machine.scheduler.timers)
        """The number of all timers, including the endless ones that `timers` leaves out."""
        self.variables = machine.variables
        """The values that its roles show to the pattern's invariants, as JSON."""
        self.reactions: dict[Input, Reaction] = {}

    def waits_like(self, machine: ModelMachine) -> bool:
        """Return whether a machine waits for its disk, and for as many timers, as a node in this state does."""
        return machine.is_syncing == self.is_syncing and len(machine.scheduler.timers) == self.wait_count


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


class StateSpace:
    """The states and messages that are known so far."""

    def __init__(self, scope: BoundedSystem) -> None:
        self.scope = scope
        self.shared_variables = SharedVariables(scope)
        self.messages: list[ModelMessage] = []
        """All known messages. A message's index here is its number, and the requests of the clients come first."""
        self.inboxes: dict[str, MessageSet] = dict.fromkeys(scope.nodes, 0)
        self.outboxes: dict[str, MessageSet] = dict.fromkeys([*scope.nodes, *scope.requests], 0)
        """The known messages to each node, and from each node or client."""
        self.arrives_once: MessageSet = 0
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
            if state.lasting_fingerprint not in self._restarts:
                self._restarts[state.lasting_fingerprint] = self._try(state, taken)
            state.reactions[taken] = self._restarts[state.lasting_fingerprint]
        return state.reactions[taken]

    def note_draw(self) -> None:
        self.draws_numbers = True

    def hidden_state_error(self, state: NodeState, taken: Input) -> CannotVerify:
        """Return the error for a node that has not repeated its known reaction to this input."""
        if is_message(taken):
            envelope = decode_envelope(self.messages[taken].line)
            place = f'to the message "{decode_header(envelope.body).type}"'
        elif is_timer(taken):
            place = f"to the timer in {state.timers[timer_index(taken)]}"
        else:
            place = "to a completed fsync" if taken == SYNC else "to its start"
        return CannotVerify(
            f"{state.node} reacted {place} in two ways, although its state looked the same. So it depends on something "
            "that the search cannot see, such as a variable of a library, or the msg_id of a stored message."
        )

    def close(self) -> None:
        if self._last_used is not None:
            _, machine = self._last_used
            machine.close()
        self._last_used = None

    def _unstarted(self, node: str, *, has_clock: bool) -> NodeState:
        return NodeState(self._new_machine(node, has_clock=has_clock), fingerprint=b"", origin=None, inputs=())

    def _try(self, state: NodeState, taken: Input) -> Reaction:
        """Run the node's code for an input in this state, and return its reaction.

        A timer may wake a task that simply returns, such as the timeout of a request that is already answered. To
        detect that, we first compute the fingerprint that the node would have without the timer and its task. If the
        node ends up with just that fingerprint, and has no output, the reaction `only_ends_a_task`.
        """
        machine = self._machine_in(state)
        shared_ids = self.shared_variables.objects_by_id
        without_timer = machine.fingerprint(shared_ids, without=taken) if is_timer(taken) else None
        output = machine.take(taken)
        # The node turns out to depend on the time, so it must be learned anew with a running clock (see `unstarted`).
        if machine.has_read_clock and not self.unstarted[state.node].has_clock:
            self.unstarted[state.node] = self._unstarted(state.node, has_clock=True)

        fingerprint = machine.fingerprint(shared_ids)
        if fingerprint not in self._states:
            self._states[fingerprint] = NodeState(machine, fingerprint, state.origin, (*state.inputs, taken))
        after = self._states[fingerprint]
        self._last_used = after, machine

        # The variables must not have changed even for a moment, because an invariant could break then.
        is_silent = not output.messages and not output.observations and output.variables <= {state.variables}
        return Reaction(
            after,
            messages=tuple(map(self._number_of, output.messages)),
            observations=tuple(output.observations),
            only_ends_a_task=is_silent and fingerprint == without_timer,
            points=tuple(output.points),
            variables=output.variables,
        )

    def _machine_in(self, wanted: NodeState) -> ModelMachine:
        """Return a machine whose node is in this state, by starting a node and repeating the inputs that lead there.

        We can often reuse the last machine instead, because most messages are obsolete and leave its state unchanged.
        """
        if self._last_used is not None:
            state, machine = self._last_used
            if state is wanted:
                return machine
        self.close()
        state = wanted.origin
        machine = self._new_machine(wanted.node, has_clock=wanted.has_clock)
        self._last_used = state, machine
        for taken in wanted.inputs:
            machine.take(taken)
            after = state.reactions[taken].after
            if not after.waits_like(machine):
                raise self.hidden_state_error(state, taken)
            state = after
        return machine

    def _new_machine(self, node: str, *, has_clock: bool) -> ModelMachine:
        return ModelMachine(self.scope, node, self.messages, has_clock=has_clock, on_draw=self.note_draw)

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
