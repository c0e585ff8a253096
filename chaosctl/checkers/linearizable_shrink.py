"""Reduces a history that is not linearizable to a small counterexample.

Two facts make this sound. Every prefix of a linearizable history is linearizable, so there is a shortest invalid
prefix. And removing reads keeps a history linearizable, so if it is still invalid without some reads, they were not
needed. A search that exhausts its budget only leaves the counterexample larger.
"""

from collections.abc import Hashable

from chaosctl.checkers.linearizable_models import IMPOSSIBLE, Model, Register
from chaosctl.checkers.linearizable_plan import Plan, Step
from chaosctl.checkers.linearizable_registers import observed_value, written_value
from chaosctl.checkers.linearizable_search import Linearization, SearchResult, decide, order_of, search, search_plan

MAX_CONFIGURATIONS = 500_000
"""The budget of one search."""

MAX_SHRINK_WORK = 50_000
"""The budget of `shrink`: configurations plus operations, over all of its searches."""

MAX_TRIED_ANSWERS = 12


def shortest_invalid_prefix(steps: list[Step], model: Model, result: SearchResult) -> list[Step]:
    """Find the shortest invalid prefix by exponential and binary search. `result` is that of the whole history."""
    if result.until is not None:
        steps = prefix(steps, model, result.until)
        result = search(steps, model, MAX_CONFIGURATIONS)  # Usually only the last return is invalid.
    ends = sorted(step.returned for step in steps if step.returned is not None)
    # The first invalid return is in ends[low : high + 1], and usually close to where the search got stuck.
    low = result.furthest
    high = len(ends) - 1
    stride = 1
    while low + stride <= high and not _is_invalid(prefix(steps, model, ends[low + stride - 1]), model):
        low += stride
        stride *= 2
    high = min(high, low + stride - 1)
    while low < high:
        middle = (low + high) // 2
        if _is_invalid(prefix(steps, model, ends[middle]), model):
            high = middle
        else:
            low = middle + 1
    return prefix(steps, model, ends[high])


def prefix(steps: list[Step], model: Model, end: int) -> list[Step]:
    """Return the history up to row `end`. Operations that return later become indeterminate."""
    cut = []
    for step in steps:
        if step.invoked > end:
            break
        if step.returned is None or step.returned <= end:
            cut.append(step)
        elif step.f not in model.reads:
            value = model.without_answer(step.value) if step.f in model.answers else step.value
            cut.append(step._replace(returned=None, value=value))
    return cut


def linearization_of(steps: list[Step], model: Model) -> Linearization:
    """Return a valid order of the steps, or [] if the search finds none."""
    plan = Plan(steps, model)
    result = search_plan(plan, MAX_CONFIGURATIONS)
    return order_of(plan, result.trail) if result.is_linearizable else []


def shrink(steps: list[Step], model: Model, last: Step) -> list[Step]:
    """Remove the reads, and a register's unread writes, that the violation does not need. Keeps `last`."""
    kept = list(steps)
    if isinstance(model, Register):
        core = _with_writers(steps, (*decide(steps, model, MAX_CONFIGURATIONS).involved, last))
        if _is_invalid(core, model):
            kept = core
    reads = [step.number for step in kept if step.f in model.reads and step is not last]
    size, budget = len(reads), MAX_SHRINK_WORK
    while size and budget > 0:  # Remove ever smaller chunks of reads, as in delta debugging.
        for start in range(0, len(reads), size):
            removed = set(reads[start : start + size])
            rest = _without_unread_writes([step for step in kept if step.number not in removed], model, last)
            if len(rest) < len(kept) and budget > 0:
                result = decide(rest, model, budget)
                budget -= result.configurations + len(rest)
                if result.is_linearizable is False:
                    kept = rest
        size //= 2
    return kept


def valid_answers(steps: list[Step], model: Model, last: Step, order: Linearization) -> list[Hashable]:
    """Return answers that would be valid for the read `last`, among the states of `order` and pending updates."""
    if last.f not in model.reads:
        return []
    rest = [step for step in steps if step is not last]
    candidates = _likely_states(rest, model, last, order)
    valid = []
    for answer in candidates[:MAX_TRIED_ANSWERS]:
        corrected = sorted([*rest, last._replace(value=answer)], key=_invoked)
        if decide(corrected, model, MAX_CONFIGURATIONS // MAX_TRIED_ANSWERS).is_linearizable:
            valid.append(answer)
    return valid


def _likely_states(others: list[Step], model: Model, read: Step, order: Linearization) -> list[Hashable]:
    """Return states that a read may have met: the latest, the results of concurrent updates, then older ones."""
    newest_first = [state for _number, state in reversed(order)]
    latest = newest_first[0] if newest_first else model.initial
    concurrent = [step for step in others if step.returned is None or step.returned > read.invoked]
    updated = [model.apply(latest, step.f, step.value) for step in concurrent if step.f not in model.reads]
    distinct = dict.fromkeys([latest, *updated, *newest_first])
    return [state for state in distinct if state is not IMPOSSIBLE]


def _is_invalid(steps: list[Step], model: Model) -> bool:
    return decide(steps, model, MAX_CONFIGURATIONS).is_linearizable is False


def _without_unread_writes(steps: list[Step], model: Model, last: Step) -> list[Step]:
    if not isinstance(model, Register):
        return steps
    seen = {observed_value(step) for step in steps if step.f in ("read", "cas")}
    return [step for step in steps if step.f != "write" or step is last or step.value in seen]


def _with_writers(steps: list[Step], involved: tuple[Step, ...]) -> list[Step]:
    """Return the `involved` steps of a register and, transitively, the writers of their values."""
    writers: dict[Hashable, list[Step]] = {}
    for step in steps:
        if step.f != "read":
            writers.setdefault(written_value(step), []).append(step)
    result: dict[int, Step] = {}
    wanted = list(involved)
    while wanted:
        step = wanted.pop()
        if step.number not in result:
            result[step.number] = step
            values = step.value if step.f == "cas" else (step.value,)
            wanted += [writer for value in values for writer in writers.get(value, ())]
    return sorted(result.values(), key=_invoked)


def _invoked(step: Step) -> int:
    return step.invoked
