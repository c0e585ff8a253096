"""Explains a violation of linearizability: the wrong answer, the valid answers, and the write that it missed."""

from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.checkers.check import operation_evidence, timed_evidence, value_text
from chaosctl.checkers.linearizable_models import Model
from chaosctl.checkers.linearizable_plan import Step
from chaosctl.checkers.linearizable_search import Linearization, SearchResult, search
from chaosctl.checkers.linearizable_shrink import (
    linearization_of,
    prefix,
    shortest_invalid_prefix,
    shrink,
    valid_answers,
)
from chaosctl.checkers.objects import call_text
from chaosctl.history.calls import Call
from chaosctl.history.findings import Contradiction, Effect
from chaosctl.verdict.result import CheckResult, Evidence, violated

MAX_SHOWN_OPERATIONS = 7

MAX_EXPECTED_ANSWERS = 3
"""Valid answers that a report lists, each with its write."""

MAX_SUSPECT_READS = 6
"""Earlier reads that are tried as the wrong operation. Each costs one more search."""

MAX_CONFIGURATIONS_PER_SUSPECT = 30_000

NO_VALUE = object()
"""Marks an operation that observes or writes no whole value, such as an append."""


def explain_violation(
    key: Hashable, calls: list[Call], steps: list[Step], model: Model, result: SearchResult
) -> CheckResult:
    """Return the failed check for one object. `result` is the search result for all of its `steps`."""
    invalid = shortest_invalid_prefix(steps, model, result)
    last = max(invalid, key=lambda step: step.returned or 0)
    end = last.returned or 0
    order = linearization_of(prefix(invalid, model, end - 1), model)
    involved = shrink(invalid, model, last)
    blamed = _wrong_operation(steps, involved, model, last)

    answers = valid_answers(invalid, model, blamed, order)
    overwrite = _overwrite_before(invalid, model, blamed)
    expected_writes = [_writer_of(answer, invalid, model, order) for answer in answers[:MAX_EXPECTED_ANSWERS]]
    missed = _writer_of(overwrite.by, invalid, model, order) if overwrite else next(iter(expected_writes), None)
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

    by_relevance = [blamed, last, overwrite.seen if overwrite else None, missed, *expected_writes]
    by_relevance.append(_writer_of(_observed_value(blamed), invalid, model, order))
    if not overwrite:
        by_relevance += reversed(involved)
    evidence = [_evidence(key, calls[number], end) for number in _shown_numbers(by_relevance)]
    violation = violated(_reason(key, calls[blamed.number], blamed, overwrite), *evidence, involved=len(involved))
    return replace(violation, contradiction=contradiction)


class _Overwrite(NamedTuple):
    """Proof that a read is stale: the operation `seen` showed the newer value `by` before the read began."""

    by: object
    seen: Step


def _wrong_operation(steps: list[Step], involved: Iterable[Step], model: Model, last: Step) -> Step:
    """Return the operation whose removal leaves the longest valid prefix. This is usually `last`.

    It can be an earlier read: a stale answer may still fit some order, and become impossible only with the next,
    correct answer.
    """
    reads = [step for step in involved if step.f in model.reads and step.number != last.number][-MAX_SUSPECT_READS:]
    if not reads:
        return last
    return max([last, *reads], key=lambda suspect: _furthest(steps, model, without=suspect))


def _furthest(steps: list[Step], model: Model, without: Step) -> int:
    """Return how far the search gets if one step is left out."""
    result = search([step for step in steps if step.number != without.number], model, MAX_CONFIGURATIONS_PER_SUSPECT)
    return len(steps) if result.is_linearizable else result.furthest


def _overwrite_before(steps: Sequence[Step], model: Model, read: Step) -> _Overwrite | None:
    """Return proof that the value of `read` was overwritten before it began, or None.

    The value must be unique. It was present once its write, or a read of it, had returned. An operation that began
    after that and shows another value proves the overwrite.
    """
    value = _observed_value(read)
    if any(_written_value(step) is NO_VALUE and step.f not in model.reads for step in steps):
        return None  # Appends may have made the same value again.
    writers = [step for step in steps if _written_value(step) == value]
    if value is NO_VALUE or len(writers) + (value == model.initial) != 1:
        return None
    others = [step for step in steps if step.number != read.number and step.returned is not None]
    observed_at = [step.returned or 0 for step in others if value in (_observed_value(step), _written_value(step))]
    since = -1 if not writers else min(observed_at, default=None)
    if since is None:
        return None
    for step in sorted(others, key=lambda candidate: candidate.invoked, reverse=True):
        shown = _written_value(step) if _written_value(step) is not NO_VALUE else _observed_value(step)
        is_after = step.invoked > since or _observed_value(step) == value
        if is_after and (step.returned or 0) < read.invoked and shown is not NO_VALUE and shown != value:
            return _Overwrite(shown, step)
    return None


def _writer_of(value: object, steps: Sequence[Step], model: Model, order: Linearization) -> Step | None:
    """Return the update that produced a state, or None for the initial state."""
    if direct := [step for step in steps if _written_value(step) == value]:
        return direct[-1]
    by_number = {step.number: step for step in steps}
    producers = [by_number[number] for number, state in order if state == value and number in by_number]
    return next((step for step in producers if step.f not in model.reads), None)


def _shown_numbers(by_relevance: list[Step | None]) -> list[int]:
    """Return the numbers of the most relevant steps, each once, in order of invocation."""
    numbers = list(dict.fromkeys(step.number for step in by_relevance if step is not None))
    return sorted(numbers[:MAX_SHOWN_OPERATIONS])


def _reason(key: Hashable, call: Call, step: Step, overwrite: _Overwrite | None) -> str:
    operation = call_text(call, key)
    if overwrite is None:
        return f"No valid order of the operations explains this answer: {operation}."
    if _observed_value(step) is None:
        return f"{operation}, but {value_text(overwrite.by)} was already written."
    return f"{operation}, but {value_text(overwrite.by)} had already replaced {_stale_value_text(step)}."


def _evidence(key: Hashable, call: Call, end: int) -> Evidence:
    """Describe a call as it stood at row `end`, where the invalid prefix ends."""
    if call.outcome == "ok" and call.last.index <= end:
        return operation_evidence(call.last, call_text(call, key))
    text = call_text(call, key, mark_unanswered=False)
    suffix = ", answered later" if call.outcome == "ok" else ", no answer"
    return timed_evidence(text, call.invoked.time, suffix, operations=(call.invoked.index,))


def _stale_value_text(step: Step) -> str:
    return value_text(_observed_value(step)) if step.f == "cas" else "it"


def _observed_value(step: Step) -> object:
    if step.f == "cas":
        return step.value[0]
    return step.value if step.f in ("read", "get") else NO_VALUE


def _written_value(step: Step) -> object:
    if step.f == "cas":
        return step.value[1]
    return step.value if step.f in ("write", "put") else NO_VALUE


def _state_text(state: object) -> str:
    """Format a state. Sets are sorted, so that equal states look equal."""
    if isinstance(state, frozenset):
        return value_text(sorted(state, key=value_text))
    return value_text(state)
