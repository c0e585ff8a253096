"""All that one node can do next: each input that it can take, and each way in which a crash or its disk can interfere.

For example, an acceptor gets a prepare, syncs its promise, and answers. That one message begins several *transitions*:

    inputs                what happens                                  cost
    (prepare, SYNC)       the sync ends at once, and the node answers   0
    (prepare,)            other things happen before the sync ends      SLOW_SYNC
    (prepare, RESTART)    the node crashes during the sync              CRASH

The `Input` for a message is its number, and the requests of clients have the lowest numbers. A `MessageSet` has one bit
for each number, so 0b101 holds the messages 0 and 2.
"""

from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.search.verify.cost import CRASH, CRASHES_AND_SLOW_SYNCS, SLOW_SYNC, TIMER, Cost, fits
from chaosctl.search.verify.inputs import (
    RESTART,
    SYNC,
    Input,
    crash_mark,
    is_message,
    is_timer,
    timer_input,
    with_crash_points,
)
from chaosctl.search.verify.judge import Reads
from chaosctl.search.verify.machine import check_sync_count
from chaosctl.search.verify.model import MessageSet, NodeState, StateSpace
from chaosctl.search.verify.observations import NodeObservation
from chaosctl.search.verify.work import Work

Trace = list[tuple[NodeState, tuple[Input, ...]]]
"""The transitions of one run, each as the state of its node before, and the inputs."""


class Transition(NamedTuple):
    """An input with the syncs that follow it. It ends when the disk is idle, or in a sync that is slow."""

    inputs: tuple[Input, ...]
    message: MessageSet
    """The one message that arrives. Empty for any other input."""
    after: NodeState
    sent: MessageSet
    observations: tuple[NodeObservation, ...]
    cost: Cost


class TransitionTable:
    """Derives transitions from the model's reactions, and keeps them. It drops the observations outside of `reads`."""

    def __init__(self, model: StateSpace, reads: Reads) -> None:
        self._model = model
        self._reads = reads
        # By state and budget: the messages that were tried so far, and the transitions that were found.
        self._transitions: dict[tuple[NodeState, Cost], tuple[MessageSet, list[Transition]]] = {}

    def start_of(self, unstarted: NodeState) -> Transition:
        """Return the first start of a node, in which nothing interferes."""
        nothing_yet = Transition(inputs=(), message=0, after=unstarted, sent=0, observations=(), cost=0)
        return next(self._endings(nothing_yet, RESTART, budget=0))

    def from_state(self, state: NodeState, inbox: MessageSet, budget: Cost) -> Work[list[Transition]]:
        """Return the transitions that a node can take in this state, with the messages in `inbox` and this budget.

        The list is shared between calls, so it may also have transitions that need other messages or a larger budget.
        The caller must skip them.
        """
        # `_endings` asks only for crashes and slow syncs, so budgets that differ in the rest can share one list.
        budget &= CRASHES_AND_SLOW_SYNCS
        key = state, budget
        if key not in self._transitions:
            inputs = [timer_input(index) for index in range(len(state.timers))]
            if state.is_syncing:
                inputs.append(SYNC)
            if fits(CRASH, budget):
                inputs.append(RESTART)
            without_messages = [each for taken in inputs for each in self._beginning_with(state, taken, budget)]
            self._transitions[key] = 0, without_messages
            yield

        # Add the transitions of one untried message at a time.
        while True:
            tried, transitions = self._transitions[key]  # Read it again: other searches add to it while we pause.
            untried = inbox & ~tried
            if not untried:
                return transitions
            lowest_bit = untried & -untried
            number = lowest_bit.bit_length() - 1
            is_new = number not in state.reactions
            self._transitions[key] = tried | lowest_bit, [*transitions, *self._beginning_with(state, number, budget)]
            if is_new:  # The node's code may have run, which is slow, so let others take a turn.
                yield

    def _beginning_with(self, state: NodeState, taken: Input, budget: Cost) -> Iterator[Transition]:
        """Yield the transitions that begin with the input `taken`, leaving out any that do nothing at all.

        A timer counts against the bounds only if it changes the node or causes an observation, so a resend is free.
        """
        message = 1 << taken if is_message(taken) else 0
        if message and not state.order.may_arrive(self._model.messages[taken].position):
            return
        # Skip a timer that wakes a task with nothing left to do. The node can do all the same while that task sleeps.
        if self._model.scope.table.reductions and self._model.react(state, taken).only_ends_a_task:
            return
        is_request = is_message(taken) and taken < len(self._model.scope.requests)
        cost = CRASH if taken == RESTART else 0
        nothing_yet = Transition((), message, state, sent=0, observations=(), cost=cost)
        for transition in self._endings(nothing_yet, taken, budget):
            if transition.after is not state or transition.observations:
                yield transition._replace(cost=transition.cost + TIMER) if is_timer(taken) else transition
            # The node ends as it began. That still matters if it sends something, if a client's operation begins, or if
            # its variables had other values meanwhile, which invariants must see.
            elif transition.sent or is_request or (state.variables and passing_variables(state, transition.inputs)):
                yield transition

    def _endings(self, so_far: Transition, taken: Input, budget: Cost) -> Iterator[Transition]:
        """Apply an input after `so_far`, and yield each way in which the transition can end within the budget.

        A crash may cut the node's reaction off at one of its points. If the reaction starts a sync, there are three
        more cases: the sync finishes at once, it is slow and outlasts the transition, or the node crashes during it.
        """
        check_sync_count(so_far.after.node, so_far.inputs.count(SYNC))
        reaction = self._model.react(so_far.after, taken)
        after = reaction.after
        done = self._with_output(so_far, (taken,), after, reaction.messages, reaction.observations)
        if fits(done.cost + CRASH, budget):
            for cut_off in self._cut_off(so_far, taken, done):
                yield from self._endings(cut_off._replace(cost=done.cost + CRASH), RESTART, budget)
        # A message or a timer may come during an earlier slow sync. That sync is paid for, and simply goes on.
        is_same_sync = so_far.after.is_syncing and taken not in (SYNC, RESTART)
        if not after.is_syncing or is_same_sync:
            yield done
            return
        yield from self._endings(done, SYNC, budget)
        if fits(done.cost + SLOW_SYNC, budget):
            yield done._replace(cost=done.cost + SLOW_SYNC)
        if fits(done.cost + CRASH, budget):
            yield from self._endings(done._replace(cost=done.cost + CRASH), RESTART, budget)

    def _cut_off(self, so_far: Transition, taken: Input, done: Transition) -> Iterator[Transition]:
        """Yield what a node has done if it crashes at a point within its reaction. `done` is the whole reaction.

        Only the last point before each observation matters. In "point A, send, point B, event", we try only B, because
        a crash at A looks the same as a crash at B whose message is lost. So we go through the points backwards.

        At each point, the disk is the same as after the whole reaction. Only the end of a sync changes the disk, and
        that happens at the very start of a reaction.
        """
        reaction = self._model.react(so_far.after, taken)
        observed_by_later_crash = len(done.observations)
        for index, (_, message_count, observation_count) in reversed(list(enumerate(reaction.points))):
            messages = reaction.messages[:message_count]
            observations = reaction.observations[:observation_count]
            part = self._with_output(so_far, (taken, crash_mark(index)), reaction.after, messages, observations)
            # If the node has done nothing yet, a crash here equals a crash before the input. The end of a sync always
            # counts, because it has changed the disk.
            has_done_something = taken == SYNC or messages or len(part.observations) > len(so_far.observations)
            if has_done_something and len(part.observations) < observed_by_later_crash:
                observed_by_later_crash = len(part.observations)
                yield part

    def _with_output(
        self,
        so_far: Transition,
        inputs: tuple[Input, ...],
        after: NodeState,
        messages: tuple[int, ...],
        observations: tuple[NodeObservation, ...],
    ) -> Transition:
        """Return the transition extended by these inputs, with their messages and the observations that matter."""
        sent = so_far.sent
        for number in messages:
            sent |= 1 << number
        # We always keep a crash, because `RunLog` counts the incarnations by it.
        visible = [each for each in observations if each.kind == "crash" or self._reads.includes(each)]
        return so_far._replace(
            inputs=(*so_far.inputs, *inputs), after=after, sent=sent, observations=(*so_far.observations, *visible)
        )


def passing_variables(state: NodeState, inputs: tuple[Input, ...]) -> set[bytes]:
    """Return the variables that a node has during these inputs, but neither before nor after them.

    An input that a crash cuts off adds none, because the node may not get that far.
    """
    before = state.variables
    passed: set[bytes] = set()
    for taken, crash_point in with_crash_points(inputs):
        reaction = state.reactions[taken]
        state = reaction.after
        if crash_point is None:
            passed |= reaction.variables
    return passed - {before, state.variables}
