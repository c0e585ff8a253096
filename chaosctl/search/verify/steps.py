"""Translates a path through the model into `Step`s, such as "n2 receives this message", which live nodes can take.

A transition becomes one step, and each restart within it begins another:

    inputs of one transition       steps
    (5, SYNC)                      message 5 arrives, and one sync finishes at once
    (5, crash_mark(0), RESTART)    message 5 arrives, with `crash_at` its first point; then a "crash" restarts the node
    (SYNC,)                        a "sync": the slow sync of an earlier step ends
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from chaosctl.recording.files.search_documents import Step
from chaosctl.runner.cluster.router import decode_envelope
from chaosctl.search.verify.inputs import RESTART, SYNC, Input, is_message, timer_index, with_crash_points
from chaosctl.search.verify.live import delivery_of
from chaosctl.search.verify.model import NodeState, StateSpace
from chaosctl.search.verify.transitions import Trace


def steps_of(model: StateSpace, path: Trace) -> list[Step]:
    """Return the steps with which live nodes follow a path through the model."""
    copies = _MessageCopies(model)
    copies.note_sent(range(len(model.scope.requests)))  # The clients' requests have the first numbers.
    steps = []
    for first_state, inputs in path:
        state = first_state
        for step_inputs in _split_before_restarts(inputs):
            step, state = _follow(state, step_inputs, copies)
            steps.append(step)
    return steps[len(model.scope.nodes) :]  # A live run begins with nodes that have started.


class _MessageCopies:
    """Tells equal messages apart. The model gives them one number, but a step must say which of the copies arrives."""

    def __init__(self, model: StateSpace) -> None:
        self._messages = model.messages
        self._sent_counts: Counter[Step] = Counter()
        self._deliveries: defaultdict[int, list[Step]] = defaultdict(list)
        self._arrival_counts: Counter[int] = Counter()

    def note_sent(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            envelope = decode_envelope(self._messages[number].line)
            self._deliveries[number].append(delivery_of(envelope, self._sent_counts))

    def next_arrival(self, number: int) -> Step:
        """Return the step that delivers the next copy of a message. Any further arrival duplicates the last copy."""
        deliveries = self._deliveries[number]
        nth = min(self._arrival_counts[number], len(deliveries) - 1)
        self._arrival_counts[number] += 1
        return deliveries[nth]


def _split_before_restarts(inputs: tuple[Input, ...]) -> Iterator[tuple[Input, ...]]:
    start = 0
    for index in range(1, len(inputs)):
        if inputs[index] == RESTART:
            yield inputs[start:index]
            start = index
    yield inputs[start:]


def _follow(state: NodeState, inputs: tuple[Input, ...], copies: _MessageCopies) -> tuple[Step, NodeState]:
    """Return the one step that these inputs make up and the node's state after it, and note what the node sends."""
    first, *later = inputs
    # A live node finishes only this many syncs at once. If it then waits for another, that one is slow.
    step = replace(_plain_step(state, first, copies), syncs=later.count(SYNC))
    points_reached: list[str] = []
    for taken, crash_index in with_crash_points(inputs):
        reaction = state.reactions[taken]
        state = reaction.after
        if crash_index is None:
            points_reached += [point.name for point in reaction.points]
            copies.note_sent(reaction.messages)
        else:
            crash_point = reaction.points[crash_index]
            points_reached += [point.name for point in reaction.points[: crash_index + 1]]
            copies.note_sent(reaction.messages[: crash_point.message_count])
            step = replace(step, crash_at=crash_point.name, crash_pass=points_reached.count(crash_point.name))
    return step, state


def _plain_step(state: NodeState, taken: Input, copies: _MessageCopies) -> Step:
    if is_message(taken):
        return copies.next_arrival(taken)
    if taken == RESTART:
        return Step(state.node, "crash")
    if taken == SYNC:
        return Step(state.node, "sync")
    index = timer_index(taken)
    function = state.timers[index]
    return Step(state.node, "timer", function, nth=state.timers[:index].count(function))
