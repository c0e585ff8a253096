"""Linearizability: every operation seems to take effect at one instant between its invocation and its answer.

M. Herlihy, J. Wing, "Linearizability: A Correctness Condition for Concurrent Objects" (1990). The property is local
(theorem 1 there), so each key is judged by itself. An operation without an answer may take effect at any later time or
never; one that failed never did.
"""

from collections.abc import Iterable, Sequence
from typing import Any, ClassVar, NamedTuple

from msgspec.structs import replace

from chaosctl.checkers.check import at, count_text, operation_evidence, value_text
from chaosctl.checkers.linearizable_models import IMPOSSIBLE, Model, Register
from chaosctl.checkers.linearizable_search import Found, Order, decide, order_of, search, search_plan
from chaosctl.checkers.objects import (
    Objects,
    Plan,
    Step,
    call_text,
    count_compared,
    model_of,
    models_of,
    objects_of,
    steps_of,
    why_nothing_compared,
)
from chaosctl.history.calls import Call, calls_of
from chaosctl.history.findings import Contradiction, Effect
from chaosctl.history.recording import Recording
from chaosctl.verdict.advice import no_answer, not_applicable, too_few
from chaosctl.verdict.result import CheckResult, Evidence, passed, untested, violated

# Why a history has no order of effects: the shortest beginning of it that has none, and what is needed of that.
#
# Linearizability is prefix-closed: of a history that has an order every beginning has one. So the shortest beginning
# that has none ends with an answer, and the order of what came before is the last that still worked. Of that beginning
# reads can be left out as long as the rest has no order either: where all have one, so have those without some reads.


BUDGET = 500_000
"""Configurations of one question to the search; what it can't answer with them is left as it is."""

PATIENCE = 50_000
"""Configurations, and operations, of all the questions after what can be left out."""

MOST_ANSWERS = 12
"""So many answers are tried in the place of the one that nothing explains."""


def shortest(steps: list[Step], model: Model, found: Found) -> list[Step]:
    """Return the shortest beginning without an order, of those that could be decided; `found` is of the whole."""
    if found.until is not None:
        steps = until(steps, model, found.until)
        found = search(steps, model, BUDGET)  # Most often all returns but the last have an order.
    ends = sorted(step.returned for step in steps if step.returned is not None)
    low, high, reach = found.furthest, len(ends) - 1, 1
    while low + reach <= high and not _has_none(until(steps, model, ends[low + reach - 1]), model):
        low, reach = low + reach, 2 * reach  # Most often it is the very first one that is tried.
    high = min(high, low + reach - 1)
    while low < high:
        middle = (low + high) // 2
        if _has_none(until(steps, model, ends[middle]), model):
            high = middle
        else:
            low = middle + 1
    return until(steps, model, ends[high])


def until(steps: list[Step], model: Model, end: int) -> list[Step]:
    """Return the history up to a row: what began by then, and whose answer came later is unanswered."""
    cut = []
    for step in steps:
        if step.invoked > end:
            break
        if step.returned is None or step.returned <= end:
            cut.append(step)
        elif step.f not in model.reads:
            value = model.unheard(step.value) if step.f in model.answers else step.value
            cut.append(step._replace(returned=None, value=value))
    return cut


def last_order(steps: list[Step], model: Model) -> Order:
    """Return an order of effects of a history that has one; empty where none was found."""
    plan = Plan(steps, model)
    found = search_plan(plan, BUDGET)
    return order_of(plan, found.trail) if found.is_linearizable else []


def needed(steps: list[Step], model: Model, last: Step) -> list[Step]:
    """Return what is left of a history without an order when reads go that are not needed for that.

    Of a register also writes that nobody left saw: where there is an order with them, there is one without.
    """
    left = list(steps)
    if isinstance(model, Register):
        core = _with_writers(steps, (*decide(steps, model, BUDGET).involved, last))
        left = core if _has_none(core, model) else left
    reads = [step.number for step in left if step.f in model.reads and step is not last]
    size, patience = len(reads), PATIENCE
    while size and patience > 0:
        for place in range(0, len(reads), size):
            gone = set(reads[place : place + size])
            rest = _seen([step for step in left if step.number not in gone], model, last)
            if len(rest) < len(left) and patience > 0:
                found = decide(rest, model, patience)
                patience -= found.configurations + len(rest)
                left = rest if found.is_linearizable is False else left
        size //= 2
    return left


def other_answers(steps: list[Step], model: Model, last: Step, order: Order) -> list[Any]:
    """Return what a read that nothing explains could have answered, of what the latest updates may have left."""
    if last.f not in model.reads:
        return []
    rest = [step for step in steps if step is not last]
    state = order[-1][1] if order else model.initial
    under_way = [step for step in rest if step.returned is None or step.returned > last.invoked]
    answers = [state, *(model.apply(state, step.f, step.value) for step in under_way if step.f not in model.reads)]
    answers += [state for _number, state in reversed(order)]
    possible = []
    for answer in list(dict.fromkeys(each for each in answers if each is not IMPOSSIBLE))[:MOST_ANSWERS]:
        found = decide(sorted([*rest, last._replace(value=answer)], key=_invoked), model, BUDGET // MOST_ANSWERS)
        if found.is_linearizable:
            possible.append(answer)
    return possible


def _has_none(steps: list[Step], model: Model) -> bool:
    """Return whether this history is known to have no order."""
    return decide(steps, model, BUDGET).is_linearizable is False


def _seen(steps: list[Step], model: Model, last: Step) -> list[Step]:
    """Return a register's history without the writes that nobody saw, and other models' as it is."""
    if not isinstance(model, Register):
        return steps
    seen = {step.value if step.f == "read" else step.value[0] for step in steps if step.f in ("read", "cas")}
    return [step for step in steps if step.f != "write" or step is last or step.value in seen]


def _with_writers(steps: list[Step], involved: tuple[Step, ...]) -> list[Step]:
    """Return these steps of a register with all that wrote what they saw."""
    writers: dict[Any, list[Step]] = {}
    for step in steps:
        if step.f != "read":
            writers.setdefault(step.value if step.f == "write" else step.value[1], []).append(step)
    found: dict[int, Step] = {}
    wanted = list(involved)
    while wanted:
        step = wanted.pop()
        if step.number not in found:
            found[step.number] = step
            values = step.value if step.f == "cas" else (step.value,)
            wanted += [writer for value in values for writer in writers.get(value, ())]
    return sorted(found.values(), key=_invoked)


def _invoked(step: Step) -> int:
    return step.invoked


# A contradiction in words: which answer is wrong, why, and who wrote the values that would have been right.


MOST_SHOWN = 7
"""Operations that are told of one contradiction."""

MOST_EXPECTED = 3
"""Right answers whose writes are told."""

MOST_BLAMED = 6
"""Reads that are compared to find the one to blame."""

COMPARISON_BUDGET = 30_000
"""Configurations of each of these comparisons."""

NOTHING: Any = object()
"""What an operation saw or wrote that shows no whole value, such as an append."""


class Replaced(NamedTuple):
    """Why a value was stale: `by` is the later value, `seen` the operation that shows it, before the read began."""

    by: Any
    seen: Step


def to_blame(steps: list[Step], involved: Iterable[Step], model: Model, last: Step) -> Step:
    """Return the read without which the whole history has an order for longest; most often `last`.

    The shortest beginning without an order ends with a right answer where a stale read before it could still be
    explained. All later answers then agree with the right one.
    """
    reads = [step for step in involved if step.f in model.reads and step.number != last.number][-MOST_BLAMED:]
    best, furthest = last, _furthest(steps, model, last) if reads else 0
    for read in reads:
        if (reached := _furthest(steps, model, read)) > furthest:
            best, furthest = read, reached
    return best


def _furthest(steps: list[Step], model: Model, without: Step) -> int:
    found = search([step for step in steps if step.number != without.number], model, COMPARISON_BUDGET)
    return len(steps) if found.is_linearizable else found.furthest


def replaced(steps: Sequence[Step], model: Model, read: Step) -> Replaced | None:
    """Return what had replaced the value of a read before the read began; None where that is not certain.

    The value must have been written once. It was there when its write returned, or when another operation saw it.
    Whoever began after that and shows another value proves that it was replaced.
    """
    value = seen_value(read)
    if any(_written_value(step) is NOTHING and step.f not in model.reads for step in steps):
        return None  # Appends may have made the same value again.
    writers = [step for step in steps if _written_value(step) == value]
    if value is NOTHING or len(writers) + (value == model.initial) != 1:
        return None
    others = [step for step in steps if step.number != read.number and step.returned is not None]
    there = [step.returned or 0 for step in others if value in (seen_value(step), _written_value(step))]
    since = -1 if not writers else min(there, default=None)
    if since is None:
        return None
    for step in sorted(others, key=lambda each: each.invoked, reverse=True):
        shown = _written_value(step) if _written_value(step) is not NOTHING else seen_value(step)
        is_after = step.invoked > since or seen_value(step) == value
        if is_after and (step.returned or 0) < read.invoked and shown is not NOTHING and shown != value:
            return Replaced(shown, step)
    return None


def writer_of(value: Any, steps: Sequence[Step], model: Model, order: Order) -> Step | None:
    """Return the operation that left a state; None where the object held it at first."""
    if direct := [step for step in steps if _written_value(step) == value]:
        return direct[-1]
    by_number = {step.number: step for step in steps}
    left = [by_number[number] for number, state in order if state == value and number in by_number]
    return next((step for step in left if step.f not in model.reads), None)


def reason(key: Any, call: Call, value: Step, why: Replaced | None) -> str:
    """Return which answer is wrong, and why where that is known."""
    said = call_text(call, key)
    if why is None:
        return f"No valid order of the operations explains this answer: {said}."
    if seen_value(value) is None:
        return f"{said}, but {value_text(why.by)} was already written."
    return f"{said}, but {value_text(why.by)} had already replaced {_it(value)}."


def line(key: Any, call: Call, end: int) -> Evidence:
    """Return an operation as evidence; `end` is the row with which the contradiction is complete."""
    if call.outcome == "ok" and call.last.index <= end:
        return operation_evidence(call.last, call_text(call, key))
    when = at(call.invoked.time)
    text = f"{call_text(call, key).removesuffix(', no answer')} {when}"
    text += ", answered later" if call.outcome == "ok" else ", no answer"
    return Evidence(text, operations=(call.invoked.index,), time_ns=call.invoked.time)


def _it(step: Step) -> str:
    return value_text(seen_value(step)) if step.f == "cas" else "it"


def seen_value(step: Step) -> Any:
    """Return the whole value that an operation saw."""
    return step.value if step.f in ("read", "get") else step.value[0] if step.f == "cas" else NOTHING


def _written_value(step: Step) -> Any:
    """Return the whole value that an operation left."""
    return step.value if step.f in ("write", "put") else step.value[1] if step.f == "cas" else NOTHING


BUDGETS = (1_000, 30_000, 500_000)
"""Configurations that are looked at for each object, in rounds: what is convicted cheaply is convicted first."""

MOST_IN_ALL = 2_000_000
"""Configurations that are looked at for all objects together: some ten seconds."""

MOST_NAMED = 6
"""Undecided objects that are named."""


class Linearizable:
    """All answers fit one order of the operations that respects real time.

    A register (read, write, cas), key-value store (get, put, append), several registers (txn), mutex (acquire,
    release), queue (enqueue, dequeue), set (add, remove, read) or log (append, read); values are bare, or
    `[key, value]`. An operation without an answer may take effect at any later time, or never.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations", "complete")

    def __init__(self, model: Model | None = None) -> None:
        self._model = model

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording; unknown where the search ran out of its budget."""
        calls = calls_of(recording)
        model = self._model or model_of(calls)
        if model is None:
            names = ", ".join(sorted({call.invoked.f for call in calls}))
            return not_applicable(recording, f"chaosctl has no model for these operations: {names}.")
        if all(call.outcome != "ok" for call in calls):
            return no_answer(recording, "No operation succeeded.")
        objects = objects_of(calls, model)
        result = judge_objects(objects, model, models=models_of(objects, model, recording.declared))
        return too_few(recording, result.why, **result.counts) if result.why == why_nothing_compared(model) else result


def judge_objects(
    objects: Objects, model: Model, budgets: tuple[int, ...] = BUDGETS, models: dict[Any, Model] | None = None
) -> CheckResult:
    """Return the verdict on the calls of each object; `models` are theirs, where some hold something at first."""
    models = models or dict.fromkeys(objects, model)
    undecided = {key: steps_of(calls, model) for key, calls in objects.items()}
    count, compared = sum(map(len, undecided.values())), count_compared(objects, undecided, models, by_session=False)
    if (found := first_without_order(undecided, models, budgets)) is not None:
        key, how = found
        return _convict(key, objects[key], undecided[key], models[key], how)
    if undecided:
        left = ", ".join(value_text(key) for key in list(undecided)[:MOST_NAMED])
        return untested(
            f"The search for a valid order was too large ({budgets[-1]} configurations or out of memory): {left}. "
            "Use fewer clients or more keys."
        )
    if not compared:
        return untested(why_nothing_compared(model), operations=count)
    why = f"One order of {count_text(count, 'operation')} explains {count_text(compared, 'answer')}."
    return passed(why, answers=compared, operations=count, keys=len(objects))


def first_without_order(
    undecided: dict[Any, list[Step]], models: dict[Any, Model], budgets: tuple[int, ...] = BUDGETS
) -> tuple[Any, Found] | None:
    """Return an object that has no order, and what was found of it; those that have one are taken out of `undecided`.

    All of them are searched with one budget before the next larger, and there is one for all of them together.
    """
    left = MOST_IN_ALL
    for budget in budgets:
        for key, steps in list(undecided.items()):
            found = decide(steps, models[key], min(budget, left))
            left = max(0, left - found.configurations)
            if found.is_linearizable is False:
                return key, found
            if found.is_linearizable:
                del undecided[key]
    return None


def _convict(key: Any, calls: list[Call], steps: list[Step], model: Model, found: Found) -> CheckResult:
    """Return the conviction of an object, with its evidence; `found` is what was found of all of its steps."""
    short = shortest(steps, model, found)
    last = max(short, key=lambda step: step.returned or 0)
    end = last.returned or 0
    order = last_order(until(short, model, end - 1), model)
    involved = needed(short, model, last)
    blamed = to_blame(steps, involved, model, last)
    answers = other_answers(short, model, blamed, order)
    why = replaced(short, model, blamed)
    right = [writer_of(answer, short, model, order) for answer in answers[:MOST_EXPECTED]]
    missed = writer_of(why.by, short, model, order) if why else next(iter(right), None)
    contradiction = Contradiction(
        key=str(key),
        model=type(model).__name__,
        until=end,
        stuck=calls[blamed.number].invoked.index,
        involved=[calls[step.number].invoked.index for step in involved],
        order=[Effect(operation=calls[number].invoked.index, state=_state_text(state)) for number, state in order],
        instead=[_state_text(answer) for answer in answers],
        missed=calls[missed.number].invoked.index if missed else None,
    )
    decisive = [blamed, last, *([why.seen] if why else []), missed, *right]
    decisive += [writer_of(seen_value(blamed), short, model, order), *([] if why else reversed(involved))]
    numbers = dict.fromkeys(step.number for step in decisive if step is not None)
    shown = sorted(list(numbers)[:MOST_SHOWN])
    evidence = [line(key, calls[number], end) for number in shown]
    judgement = violated(reason(key, calls[blamed.number], blamed, why), *evidence, involved=len(involved))
    return replace(judgement, contradiction=contradiction)


def _state_text(state: Any) -> str:
    """Return a state for people, the same one for equal states."""
    if isinstance(state, frozenset):
        return value_text(sorted(state, key=value_text))
    return value_text(state)
