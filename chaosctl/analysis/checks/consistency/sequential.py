"""The `sequential` check: one order of all operations explains every answer and keeps the order of each process.

L. Lamport, "How to Make a Multiprocessor Computer That Correctly Executes Multiprocess Programs" (1979). Unlike
linearizability, it allows stale reads. It is also not *local*: each object, such as a register, may have a valid order
although all objects together have none. So they must be searched together, which is NP-complete (P. Gibbons and
E. Korach, 1997). The check first tries linearizability, which is cheaper and implies sequential consistency.

For example, x and y start at 0. The operations of each process form a *lane*, which must keep its order:

    lane 1    write x = 1, then read y = 0
    lane 2    write y = 1, then read x = 0

The search advances one lane at a time. After the write of lane 1 and its read, lane 2 can write, but its read no longer
fits. Every other interleaving gets stuck as well, so this history is a violation.
"""

from collections.abc import Hashable, Iterator
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import ClassVar, NamedTuple

from chaosctl.analysis.checks.consistency.compared_answers import count_compared, why_nothing_compared
from chaosctl.analysis.checks.consistency.model_choice import infer_model, initial_models
from chaosctl.analysis.checks.consistency.objects import Objects, objects_of
from chaosctl.analysis.checks.consistency.steps import steps_of
from chaosctl.analysis.checks.evidence import count_text, operation_evidence
from chaosctl.analysis.checks.linearizability.models import Model
from chaosctl.analysis.checks.linearizability.plan import NO_STATE, Opcode, Transitions
from chaosctl.analysis.checks.linearizability.search import decide_linearizability
from chaosctl.analysis.checks.sentences import call_text
from chaosctl.analysis.history.calls import Call, calls_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.advice import not_applicable, too_few_answers, too_few_operations
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Verdict, passed, untested, violated

MAX_CONFIGURATIONS = 300_000
"""The budget of the search. If it runs out, the result is unknown."""

MAX_SHOWN_PROCESSES = 8

Positions = tuple[int, ...]
"""For each lane, the number of its operations that have taken effect."""
States = tuple[int, ...]
"""The state of each object, as the number that `Transitions` gave it."""
Configuration = tuple[Positions, States]
"""A point that the search has reached. It is a plain tuple because the search makes very many."""


class Sequential:
    """All answers fit one order of the operations that respects the order of each client.

    For the same data types as `linearizable`. If the history is too large to search, the result is unknown.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations", "complete")

    def __init__(self, model: Model | None = None) -> None:
        self._model = model

    def judge(self, recording: Recording) -> CheckResult:
        calls = calls_of(recording)
        model = self._model or infer_model(calls)
        if model is None:
            names = ", ".join(sorted({call.invoked.f for call in calls}))
            return not_applicable(recording, f"chaosctl has no model for these operations: {names}.")
        if all(call.outcome != "ok" for call in calls):
            return too_few_answers(recording, "No operation succeeded.")

        objects = objects_of(calls, model)
        models = initial_models(objects, model, recording.info)
        steps = {key: steps_of(operations, model) for key, operations in objects.items()}
        # Only answers that could have been wrong count. Without any, a pass would prove nothing.
        answer_count = count_compared(objects, steps, models, by_session=True)
        if all(decide_linearizability(steps[key], models[key], MAX_CONFIGURATIONS).is_linearizable for key in objects):
            why = f"One order, that of real time, explains {count_text(answer_count, 'answer')}."
            result = passed(why, answers=answer_count, operations=len(calls))
        else:
            result = _search_all_objects(objects, models, answer_count)
        if result.result is Verdict.PASS and not answer_count:
            return too_few_operations(recording, why_nothing_compared(model), operations=len(calls))
        return result


def _search_all_objects(objects: Objects, models: dict[Hashable, Model], answer_count: int) -> CheckResult:
    """Judge a history that is not known to be linearizable."""
    search = _Search(objects, models)
    is_sequential = search.has_valid_order()
    operation_count = sum(map(len, search.lanes))
    if is_sequential is None:
        return untested(
            f"The search for a valid order was too large (more than {MAX_CONFIGURATIONS} configurations). "
            "Use fewer clients.",
            operations=operation_count,
        )
    if is_sequential:
        why = f"One order that keeps the order of each process explains {count_text(answer_count, 'answer')}."
        return passed(why, answers=answer_count, operations=operation_count)
    return _report_no_valid_order(search, operation_count)


def _report_no_valid_order(search: "_Search", operation_count: int) -> CheckResult:
    """Report a failed search of `operation_count` operations, with the operation at which each lane got stuck."""
    explained = search.count_explained(search.furthest)
    evidence = [Evidence(f"the longest valid order has {explained} of {operation_count} operations")]
    for lane, position in zip(search.lanes, search.furthest, strict=True):
        if position < len(lane):
            call = lane[position].call
            evidence.append(operation_evidence(call.last, f"{call_text(call)}, which fits no order"))
    why = f"No order of all {operation_count} operations keeps the order of each process and explains every answer."
    return violated(why, *evidence[: MAX_SHOWN_PROCESSES + 1], operations=operation_count)


class _LanePosition(NamedTuple):
    lane_index: int
    position: int


@dataclass(frozen=True, slots=True)
class _Operation:
    """An operation in a lane."""

    call: Call
    object_index: int
    """The position of its object in `States`."""
    opcode: Opcode
    """The number that `Transitions` gave its name and value."""
    is_read: bool
    is_required: bool
    """False if its client never learned the outcome: a valid order may leave it out."""
    not_before: _LanePosition | None = None
    """In a side lane: how far the main lane of its process must have come."""


class _Search:
    """A depth-first search over the interleavings of lanes."""

    def __init__(self, objects: Objects, models: dict[Hashable, Model]) -> None:
        model = next(iter(models.values()))  # The models differ only in their initial state.
        self.transitions = Transitions(model)
        self.lanes = _lanes_of(objects, model, self.transitions)
        self.initial_states = tuple(self.transitions.state_number(models[key].initial) for key in objects)
        self.required_before = [_required_prefix_counts(lane) for lane in self.lanes]
        """By lane and position, the number of required operations before it."""
        self.start: Positions = (0,) * len(self.lanes)
        self.furthest = self.start
        """The end of the longest valid order so far."""

    def has_valid_order(self) -> bool | None:
        """Return whether a valid order exists, or None if the budget runs out. Earlier invocations are tried first."""
        stack = [(self.start, self.initial_states)]
        seen: set[Configuration] = set()
        required_count = sum(counts[-1] for counts in self.required_before)
        while stack:
            positions, states = self._skip_fitting_reads(*stack.pop())
            if (positions, states) in seen:
                continue
            if len(seen) >= MAX_CONFIGURATIONS:
                return None
            seen.add((positions, states))

            explained_count = self.count_explained(positions)
            if explained_count == required_count:
                return True
            if explained_count > self.count_explained(self.furthest):
                self.furthest = positions
            stack += self._successors(positions, states)
        return False

    def count_explained(self, positions: Positions) -> int:
        """Return how many required operations lie before these positions."""
        return sum(counts[position] for counts, position in zip(self.required_before, positions, strict=True))

    def _skip_fitting_reads(self, positions: Positions, states: States) -> Configuration:
        """Advance each lane past the reads that return the current state.

        A read changes nothing. If some valid order has it later, that order stays valid with the read moved here. So
        the search need not branch on it.
        """
        advanced = list(positions)
        for lane_index, lane in enumerate(self.lanes):
            while advanced[lane_index] < len(lane):
                operation = lane[advanced[lane_index]]
                if not operation.is_read or self._state_after(operation, states) == NO_STATE:
                    break
                advanced[lane_index] += 1
        return tuple(advanced), states

    def _successors(self, positions: Positions, states: States) -> Iterator[Configuration]:
        """Yield the configuration after each operation that can take effect.

        The latest invocation comes first, so that the earliest ends up on top of the stack.
        """
        heads: dict[int, _Operation] = {}  # The next operation of each lane that has one.
        for lane_index, lane in enumerate(self.lanes):
            if positions[lane_index] < len(lane):
                heads[lane_index] = lane[positions[lane_index]]

        for lane_index in sorted(heads, key=lambda lane_index: heads[lane_index].call.invoked.index, reverse=True):
            operation = heads[lane_index]
            not_before = operation.not_before
            if not_before is not None and positions[not_before.lane_index] < not_before.position:
                continue
            state = self._state_after(operation, states)
            if state != NO_STATE:
                next_positions = _replace_item(positions, lane_index, positions[lane_index] + 1)
                next_states = _replace_item(states, operation.object_index, state)
                yield next_positions, next_states

    def _state_after(self, operation: _Operation, states: States) -> int:
        """Return the next state of the operation's object, or NO_STATE if the operation cannot happen now."""
        return self.transitions.move(states[operation.object_index], operation.opcode)


def _required_prefix_counts(lane: list[_Operation]) -> list[int]:
    """Return how many operations are required among the first 0, 1, 2, ... of a lane."""
    return list(accumulate((operation.is_required for operation in lane), initial=0))


def _replace_item(items: tuple[int, ...], index: int, item: int) -> tuple[int, ...]:
    return (*items[:index], item, *items[index + 1 :])


def _lanes_of(objects: Objects, model: Model, transitions: Transitions) -> list[list[_Operation]]:
    """Return the lanes of all processes."""
    by_process: dict[int, list[_Operation]] = {}
    for object_index, calls in enumerate(objects.values()):
        for step in steps_of(calls, model):
            opcode = transitions.opcode_of(step.f, step.value)
            call = calls[step.number]
            operation = _Operation(
                call, object_index, opcode, is_read=step.f in model.reads, is_required=call.outcome == "ok"
            )
            by_process.setdefault(call.invoked.process, []).append(operation)

    lanes: list[list[_Operation]] = []
    for operations in by_process.values():
        lanes += _lanes_of_process(operations, main_lane_index=len(lanes))
    return lanes


def _lanes_of_process(operations: list[_Operation], main_lane_index: int) -> list[list[_Operation]]:
    """Return the main lane of a process, and a side lane for each unanswered operation after which it continued.

    Such an operation may take effect after later ones of its process, or never. In the main lane it would block them.
    It still cannot take effect before the earlier ones.
    The last operation blocks nothing, so it stays in the main lane in any case.
    """
    *earlier, last = sorted(operations, key=lambda operation: operation.call.invoked.index)
    required: list[_Operation] = []
    side_lanes = []
    for operation in earlier:
        if operation.is_required:
            required.append(operation)
        else:
            side_lanes.append([replace(operation, not_before=_LanePosition(main_lane_index, len(required)))])
    return [[*required, last], *side_lanes]
