"""Sequential consistency: one order of all operations explains every answer, and each process is in its own order.

L. Lamport, "How to Make a Multiprocessor Computer That Correctly Executes Multiprocess Programs" (1979). Real time does
not count, so a read may be stale. It is not local: objects that are each sequential may not be so together, so all
are searched at once, which is for small histories (P. Gibbons, E. Korach 1997, theorem 2.1: NP-complete).
What is linearizable is sequential too.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, ClassVar

from chaosctl.checkers.check import count_text, operation_evidence
from chaosctl.checkers.linearizable_models import Model
from chaosctl.checkers.linearizable_search import decide
from chaosctl.checkers.objects import (
    NOWHERE,
    Moves,
    Objects,
    call_text,
    count_compared,
    model_of,
    models_of,
    objects_of,
    steps_of,
    why_nothing_compared,
)
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import no_answer, not_applicable, too_few
from chaosctl.verdict.result import CheckResult, Evidence, Verdict, passed, untested, violated

BUDGET = 300_000
"""Configurations that are looked at: how far each process is, and what every object holds."""

MOST_SHOWN = 8
"""So many processes are told where they can't go on."""

Positions = tuple[int, ...]
States = tuple[int, ...]


class Sequential:
    """All answers fit one order of the operations that respects the order of each client.

    For the same data types as `linearizable`. If the history is too large to search, the result is unknown.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations", "complete")

    def __init__(self, model: Model | None = None) -> None:
        self._model = model

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; unknown where the search ran out of its budget."""
        calls = calls_of(recording)
        model = self._model or model_of(calls)
        if model is None:
            return not_applicable(
                recording,
                f"chaosctl has no model for these operations: {', '.join(sorted({call.invoked.f for call in calls}))}.",
            )
        if all(call.outcome != "ok" for call in calls):
            return no_answer(recording, "No operation succeeded.")
        objects = objects_of(calls, model)
        models = models_of(objects, model, recording.declared)
        steps = {key: steps_of(of, model) for key, of in objects.items()}
        compared = count_compared(objects, steps, models, by_session=True)
        if all(decide(of, models[key], BUDGET).is_linearizable for key, of in steps.items()):
            why = f"One order, that of real time, explains {count_text(compared, 'answer')}."
            found = passed(why, answers=compared, operations=len(calls))
        else:
            found = _judge(objects, models, compared)
        if found.valid is Verdict.PASS and not compared:
            return too_few(recording, why_nothing_compared(model), operations=len(calls))
        return found


@dataclass(frozen=True, slots=True)
class _Turn:
    """An operation of a process: of which object, of what kind, whether it reads, whether it must have happened."""

    call: Call
    place: int
    kind: int
    is_read: bool
    is_needed: bool


class _Search:
    """Looks for an order: which operation is next in which lane (a process), and what every object holds by then."""

    def __init__(self, objects: Objects, models: dict[Any, Model]) -> None:
        model = next(iter(models.values()))  # They differ in what they hold at first.
        self.moves = Moves(model)
        self.lanes = _lanes_of(objects, model, self.moves)
        self.start = tuple(self.moves.state(models[key].initial) for key in objects)
        self.needed = [list(accumulate((turn.is_needed for turn in lane), initial=0)) for lane in self.lanes]
        self.furthest: tuple[int, ...] = (0,) * len(self.lanes)

    def run(self) -> bool | None:
        """Return whether there is an order; None where the budget runs out. That of invocation is tried first."""
        stack = [(self.furthest, self.start)]
        seen: set[tuple[Positions, States]] = set()
        all_needed = sum(counts[-1] for counts in self.needed)
        while stack:
            positions, states = self._read(*stack.pop())
            if (positions, states) in seen:
                continue
            if len(seen) >= BUDGET:
                return None
            seen.add((positions, states))
            if (done := self.explained(positions)) == all_needed:
                return True
            if done > self.explained(self.furthest):
                self.furthest = positions
            following = sorted(self._next(positions, states), key=lambda each: -each[0])
            stack += [(positions, states) for _invoked, positions, states in following]
        return False

    def explained(self, positions: Positions) -> int:
        """Return how many of the operations that must have happened lie before these positions."""
        return sum(counts[at] for counts, at in zip(self.needed, positions, strict=True))

    def _read(self, positions: Positions, states: States) -> tuple[Positions, States]:
        """Let reads that fit take effect: they change nothing, so all that can follow without them can with them."""
        found = list(positions)
        for number, lane in enumerate(self.lanes):
            while found[number] < len(lane):
                turn = lane[found[number]]
                if not turn.is_read or self.moves.move(states[turn.place], turn.kind) == NOWHERE:
                    break
                found[number] += 1
        return tuple(found), states

    def _next(self, positions: Positions, states: States) -> Iterator[tuple[int, Positions, States]]:
        """Yield (its invocation, positions, states) for each operation that can take effect."""
        for number, (lane, at) in enumerate(zip(self.lanes, positions, strict=True)):
            if at == len(lane):
                continue
            turn, after = lane[at], (*positions[:number], at + 1, *positions[number + 1 :])
            left = self.moves.move(states[turn.place], turn.kind)
            if left != NOWHERE:
                yield turn.call.invoked.index, after, (*states[: turn.place], left, *states[turn.place + 1 :])


def _judge(objects: Objects, models: dict[Any, Model], compared: int) -> CheckResult:
    search = _Search(objects, models)
    is_sequential = search.run()
    count = sum(map(len, search.lanes))
    if is_sequential is None:
        return untested(
            f"The search for a valid order was too large (more than {BUDGET} configurations). Use fewer clients.",
            operations=count,
        )
    if is_sequential:
        why = f"One order that keeps the order of each process explains {count_text(compared, 'answer')}."
        return passed(why, answers=compared, operations=count)
    done = search.explained(search.furthest)
    evidence = [Evidence(f"the longest valid order has {done} of {count} operations")]
    for lane, at in zip(search.lanes, search.furthest, strict=True):
        if at < len(lane):
            call = lane[at].call
            evidence.append(operation_evidence(call.last, f"{call_text(call)}, which fits no order"))
    why = f"No order of all {count} operations keeps the order of each process and explains every answer."
    return violated(why, *evidence[: MOST_SHOWN + 1], operations=count)


def _lanes_of(objects: Objects, model: Model, moves: Moves) -> list[list[_Turn]]:
    """Return the operations of each process in its order.

    One that was never answered may take effect at any later time: where its process went on, it is a lane of its own.
    """
    kinds: dict[tuple[str, Any], int] = {}
    lanes: dict[int, list[_Turn]] = {}
    for place, calls in enumerate(objects.values()):
        for step in steps_of(calls, model):
            kind = kinds.setdefault((step.f, step.value), len(kinds))
            if kind == len(moves.kinds):
                moves.kinds.append((step.f, step.value))
            call = calls[step.number]
            turn = _Turn(call, place, kind, step.f in model.reads, step.returned is not None)
            lanes.setdefault(call.invoked.process, []).append(turn)
    found: list[list[_Turn]] = []
    for lane in lanes.values():
        lane.sort(key=lambda turn: turn.call.invoked.index)
        last = lane.pop()
        found += [[turn] for turn in lane if not turn.is_needed]
        found.append([*(turn for turn in lane if turn.is_needed), last])
    return found
