"""The `sequential` check: one order of all operations explains every answer and keeps the order of each process.

L. Lamport, "How to Make a Multiprocessor Computer That Correctly Executes Multiprocess Programs" (1979). Unlike
linearizability, it allows stale reads and is not local, so all objects must be searched together. That is NP-complete
(P. Gibbons and E. Korach, 1997). So the check first tries linearizability, which implies it.

A *lane* is a sequence of operations that must keep its order, usually those of one process. A *configuration* says how
far each lane has come, and which state each object has then. The search advances one lane at a time.

For example, x and y start at 0. Each of these reads is allowed alone, but no order explains both:

    process 1    write x = 1, then read y = 0
    process 2    write y = 1, then read x = 0
"""

from collections.abc import Hashable, Iterator
from dataclasses import dataclass
from itertools import accumulate
from typing import ClassVar

from chaosctl.checkers.check import count_text, operation_evidence
from chaosctl.checkers.compared import count_compared, why_nothing_compared
from chaosctl.checkers.linearizable_models import Model
from chaosctl.checkers.linearizable_plan import NO_STATE, Transitions
from chaosctl.checkers.linearizable_search import decide
from chaosctl.checkers.objects import Objects, model_of, models_of, objects_of, steps_of
from chaosctl.checkers.sentences import call_text
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import no_answer, not_applicable, too_few
from chaosctl.verdict.result import CheckResult, Evidence, Verdict, passed, untested, violated

MAX_CONFIGURATIONS = 300_000

MAX_SHOWN_PROCESSES = 8

Positions = tuple[int, ...]
"""For each lane, the number of its operations that have taken effect."""
States = tuple[int, ...]
"""The state number of each object."""


class Sequential:
    """All answers fit one order of the operations that respects the order of each client.

    For the same data types as `linearizable`. If the history is too large to search, the result is unknown.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations", "complete")

    def __init__(self, model: Model | None = None) -> None:
        self._model = model

    def judge(self, recording: Recording) -> CheckResult:
        calls = calls_of(recording)
        model = self._model or model_of(calls)
        if model is None:
            names = ", ".join(sorted({call.invoked.f for call in calls}))
            return not_applicable(recording, f"chaosctl has no model for these operations: {names}.")
        if all(call.outcome != "ok" for call in calls):
            return no_answer(recording, "No operation succeeded.")

        objects = objects_of(calls, model)
        models = models_of(objects, model, recording.info)
        steps = {key: steps_of(operations, model) for key, operations in objects.items()}
        compared = count_compared(objects, steps, models, by_session=True)
        if all(decide(steps[key], models[key], MAX_CONFIGURATIONS).is_linearizable for key in objects):
            why = f"One order, that of real time, explains {count_text(compared, 'answer')}."
            result = passed(why, answers=compared, operations=len(calls))
        else:
            result = _search_all_objects(objects, models, compared)
        if result.valid is Verdict.PASS and not compared:
            return too_few(recording, why_nothing_compared(model), operations=len(calls))
        return result


def _search_all_objects(objects: Objects, models: dict[Hashable, Model], compared: int) -> CheckResult:
    search = _Search(objects, models)
    is_sequential = search.run()
    count = sum(map(len, search.lanes))
    if is_sequential is None:
        return untested(
            f"The search for a valid order was too large (more than {MAX_CONFIGURATIONS} configurations). "
            "Use fewer clients.",
            operations=count,
        )
    if is_sequential:
        why = f"One order that keeps the order of each process explains {count_text(compared, 'answer')}."
        return passed(why, answers=compared, operations=count)
    return _no_valid_order(search, count)


def _no_valid_order(search: "_Search", count: int) -> CheckResult:
    """Report a failed search of `count` operations, with the operation at which each lane got stuck."""
    done = search.explained(search.furthest)
    evidence = [Evidence(f"the longest valid order has {done} of {count} operations")]
    for lane, position in zip(search.lanes, search.furthest, strict=True):
        if position < len(lane):
            call = lane[position].call
            evidence.append(operation_evidence(call.last, f"{call_text(call)}, which fits no order"))
    why = f"No order of all {count} operations keeps the order of each process and explains every answer."
    return violated(why, *evidence[: MAX_SHOWN_PROCESSES + 1], operations=count)


@dataclass(frozen=True, slots=True)
class _Operation:
    """An operation in a lane. `kind` is its number in `Transitions`. An indeterminate one is not needed."""

    call: Call
    object_index: int
    kind: int
    is_read: bool
    is_needed: bool


class _Search:
    """A depth-first search over the interleavings of lanes. A lane is a sequence that must keep its order."""

    def __init__(self, objects: Objects, models: dict[Hashable, Model]) -> None:
        model = next(iter(models.values()))  # The models differ only in their initial state.
        self.transitions = Transitions(model)
        self.lanes = _lanes_of(objects, model, self.transitions)
        self.start = tuple(self.transitions.state(models[key].initial) for key in objects)
        self.needed = [_count_needed(lane) for lane in self.lanes]
        """By lane and position, the number of successful operations before it."""
        self.furthest: Positions = (0,) * len(self.lanes)
        """The end of the longest valid order so far."""

    def run(self) -> bool | None:
        """Return whether a valid order exists, or None if the budget runs out. Earlier invocations are tried first."""
        stack = [(self.furthest, self.start)]
        seen: set[tuple[Positions, States]] = set()
        all_needed = sum(counts[-1] for counts in self.needed)
        while stack:
            positions, states = self._apply_reads(*stack.pop())
            if (positions, states) in seen:
                continue
            if len(seen) >= MAX_CONFIGURATIONS:
                return None
            seen.add((positions, states))
            if (done := self.explained(positions)) == all_needed:
                return True
            if done > self.explained(self.furthest):
                self.furthest = positions
            stack += self._successors(positions, states)
        return False

    def explained(self, positions: Positions) -> int:
        """Return how many of the operations that must have happened lie before these positions."""
        return sum(counts[position] for counts, position in zip(self.needed, positions, strict=True))

    def _apply_reads(self, positions: Positions, states: States) -> tuple[Positions, States]:
        """Advance past the reads that fit. They change nothing, so this excludes no order."""
        advanced = list(positions)
        for number, lane in enumerate(self.lanes):
            while advanced[number] < len(lane):
                operation = lane[advanced[number]]
                if not operation.is_read or self._state_after(operation, states) == NO_STATE:
                    break
                advanced[number] += 1
        return tuple(advanced), states

    def _successors(self, positions: Positions, states: States) -> Iterator[tuple[Positions, States]]:
        """Yield the configuration after each operation that can take effect, the latest invocation first."""
        heads = {i: lane[positions[i]] for i, lane in enumerate(self.lanes) if positions[i] < len(lane)}
        for i in sorted(heads, key=lambda i: heads[i].call.invoked.index, reverse=True):
            operation = heads[i]
            state = self._state_after(operation, states)
            if state != NO_STATE:
                next_positions = _with_item(positions, i, positions[i] + 1)
                next_states = _with_item(states, operation.object_index, state)
                yield next_positions, next_states

    def _state_after(self, operation: _Operation, states: States) -> int:
        return self.transitions.move(states[operation.object_index], operation.kind)


def _count_needed(lane: list[_Operation]) -> list[int]:
    """Return how many operations are needed among the first 0, 1, 2, ... of a lane."""
    return list(accumulate((operation.is_needed for operation in lane), initial=0))


def _with_item(items: tuple[int, ...], index: int, item: int) -> tuple[int, ...]:
    return (*items[:index], item, *items[index + 1 :])


def _lanes_of(objects: Objects, model: Model, transitions: Transitions) -> list[list[_Operation]]:
    """Return one lane per process.

    An indeterminate operation may take effect at any later time. If its process continued, it gets a lane of its own.
    """
    lanes: dict[int, list[_Operation]] = {}
    for object_index, calls in enumerate(objects.values()):
        for step in steps_of(calls, model):
            kind = transitions.kind(step.f, step.value)
            call = calls[step.number]
            operation = _Operation(call, object_index, kind, step.f in model.reads, step.returned is not None)
            lanes.setdefault(call.invoked.process, []).append(operation)

    split: list[list[_Operation]] = []
    for lane in lanes.values():
        lane.sort(key=lambda operation: operation.call.invoked.index)
        last = lane.pop()
        split += [[operation] for operation in lane if not operation.is_needed]
        needed = [operation for operation in lane if operation.is_needed]
        split.append([*needed, last])
    return split
