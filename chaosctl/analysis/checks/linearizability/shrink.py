"""Reduces a history that is not linearizable to a small counterexample, for `diagnosis` to explain.

A history is *valid* if it is linearizable: some order of its operations respects real time and explains every answer.
The reduction has two stages:

1. Cut the history after its first impossible answer. Every prefix of a linearizable history is linearizable, so there
   is a shortest invalid prefix.
2. Remove reads. A linearizable history stays so without some of its reads. So if the history is still invalid without
   them, the violation does not depend on them.

For the report, `valid_answers` also finds out what a wrong read could have returned instead.

To learn whether a reduced history is still invalid, we search it for a valid order. If that search runs out of budget,
we do without the reduction. The counterexample is then larger than necessary, but still correct.
"""

from bisect import bisect_left
from collections.abc import Hashable
from operator import attrgetter

from msgspec.structs import replace

from chaosctl.analysis.checks.linearizability.models import IMPOSSIBLE, Model, Register
from chaosctl.analysis.checks.linearizability.plan import (
    ObjectOperation,
    SearchPlan,
)
from chaosctl.analysis.checks.linearizability.search import LinearizationResult, search, search_plan
from chaosctl.analysis.checks.linearizability.shortcuts import decide_linearizability
from chaosctl.analysis.checks.linearizability.trail import Linearization, order_of
from chaosctl.support.grouping import grouped

MAX_CONFIGURATIONS = 500_000
"""The budget of one search."""

MAX_SHRINK_WORK = 50_000
"""The budget of `shrink`: configurations plus operations, over all of its searches."""

MAX_TRIED_ANSWERS = 12
"""`valid_answers` tries this many answers. Each costs a search."""


def shortest_invalid_prefix(
    operations: list[ObjectOperation], model: Model, result: LinearizationResult
) -> list[ObjectOperation]:
    """Find the shortest invalid prefix by exponential and binary search.

    `result` is the outcome of the search over the whole history, which tells us where to start looking.
    """
    if result.impossible_read_row is not None:
        # A shortcut found the violation without a search, so we do not know yet how far a search gets.
        operations = prefix_until(operations, model, result.impossible_read_row)
        result = search(operations, model, MAX_CONFIGURATIONS)  # Usually only the last return is invalid.
    return_rows = sorted(each.return_row for each in operations if each.return_row is not None)

    def is_invalid_up_to(position: int) -> bool:
        return _is_invalid(prefix_until(operations, model, return_rows[position]), model)

    # The first invalid return is in return_rows[low : high + 1], and usually close to where the search got stuck.
    # So we try prefixes at strides of 1, 2, 4 and so on until one is invalid, and then bisect the last stride.
    low = result.valid_returns
    high = len(return_rows) - 1
    stride = 1
    while low + stride <= high and not is_invalid_up_to(low + stride - 1):
        low += stride
        stride *= 2
    high = min(high, low + stride - 1)

    first_invalid = bisect_left(range(len(return_rows)), x=True, lo=low, hi=high, key=is_invalid_up_to)
    return prefix_until(operations, model, return_rows[first_invalid])


def prefix_until(operations: list[ObjectOperation], model: Model, end_row: int) -> list[ObjectOperation]:
    """Return the history up to row `end_row`. Operations that return later lose their answer.

    An update that loses its answer becomes indeterminate, because it may or may not have taken effect by `end_row`. A
    read without its answer says nothing, so it is left out.
    """
    prefix = []
    for operation in operations:
        if operation.invocation_row > end_row:
            break
        if operation.return_row is None or operation.return_row <= end_row:
            prefix.append(operation)
        elif operation.f not in model.reads:
            value = model.without_answer(operation.value) if operation.f in model.result_operations else operation.value
            prefix.append(replace(operation, return_row=None, value=value))
    return prefix


def linearization_of(operations: list[ObjectOperation], model: Model) -> Linearization:
    """Return a valid order of the operations, or [] if the search finds none."""
    plan = SearchPlan(operations, model)
    result = search_plan(plan, MAX_CONFIGURATIONS)
    return order_of(plan, result.trail) if result.is_linearizable else []


def shrink(operations: list[ObjectOperation], model: Model, last: ObjectOperation) -> list[ObjectOperation]:
    """Remove the reads, and a register's unread writes, that the violation does not need.

    `last` is the operation whose return ends the invalid prefix. It always stays.
    """
    if isinstance(model, Register):
        # For a register, `zones.py` may name a few operations that contradict each other. If these operations
        # and their writers are invalid by themselves, we shrink them instead of the whole history.
        conflict = decide_linearizability(operations, model, MAX_CONFIGURATIONS).conflict
        core = _with_writers(operations, (*conflict, last))
        if _is_invalid(core, model):
            return _without_needless_reads(core, model, last)
    return _without_needless_reads(operations, model, last)


def _without_needless_reads(
    operations: list[ObjectOperation], model: Model, last: ObjectOperation
) -> list[ObjectOperation]:
    """Remove ever smaller chunks of reads, as in delta debugging, and keep each removal that leaves a violation.

    Of 8 reads, we try all 8, then each 4, each 2, and each single one.
    """
    counterexample = list(operations)
    read_numbers = [each.number for each in counterexample if each.f in model.reads and each is not last]
    chunk_size = len(read_numbers)
    budget = MAX_SHRINK_WORK
    while chunk_size and budget > 0:
        for start in range(0, len(read_numbers), chunk_size):
            chunk = set(read_numbers[start : start + chunk_size])
            candidate = [each for each in counterexample if each.number not in chunk]
            candidate = _without_unread_writes(candidate, model, last)
            if len(candidate) == len(counterexample) or budget <= 0:
                continue
            result = decide_linearizability(candidate, model, budget)
            budget -= result.configurations + len(candidate)
            if result.is_linearizable is False:
                counterexample = candidate
        chunk_size //= 2
    return counterexample


def valid_answers(
    operations: list[ObjectOperation], model: Model, read: ObjectOperation, order: Linearization
) -> list[Hashable]:
    """Return answers with which `read` would make the history valid. There may be more, as only likely ones are tried.

    `order` is a valid order of the operations before the violation. It supplies the states that the object has had.
    """
    if read.f not in model.reads:
        return []
    others = [each for each in operations if each is not read]
    candidates = _likely_states(others, model, read, order)
    answers = []
    for answer in candidates[:MAX_TRIED_ANSWERS]:
        corrected = sorted([*others, replace(read, value=answer)], key=attrgetter("invocation_row"))
        if decide_linearizability(corrected, model, MAX_CONFIGURATIONS // MAX_TRIED_ANSWERS).is_linearizable:
            answers.append(answer)
    return answers


def _likely_states(
    others: list[ObjectOperation], model: Model, read: ObjectOperation, order: Linearization
) -> list[Hashable]:
    """Return states that a read may have met: the latest, the results of concurrent updates, then older ones."""
    newest_first = [state for _number, state in reversed(order)]
    latest = newest_first[0] if newest_first else model.initial
    concurrent = [each for each in others if each.end_row > read.invocation_row]
    updated = [model.apply(latest, each.f, each.value) for each in concurrent if each.f not in model.reads]
    distinct = dict.fromkeys([latest, *updated, *newest_first])
    return [state for state in distinct if state is not IMPOSSIBLE]


def _is_invalid(operations: list[ObjectOperation], model: Model) -> bool:
    """Return whether the operations certainly have no valid order. A search that gives up does not count."""
    return decide_linearizability(operations, model, MAX_CONFIGURATIONS).is_linearizable is False


def _without_unread_writes(
    operations: list[ObjectOperation], model: Model, last: ObjectOperation
) -> list[ObjectOperation]:
    """Remove a register's writes whose value no read or compare-and-set found, except `last`.

    No answer depends on such a write, so removing it cannot make a valid history invalid.
    """
    if not isinstance(model, Register):
        return operations
    observed = {each.observed for each in operations if each.f in ("read", "cas")}
    return [each for each in operations if each.f != "write" or each is last or each.value in observed]


def _with_writers(operations: list[ObjectOperation], involved: tuple[ObjectOperation, ...]) -> list[ObjectOperation]:
    """Return the `involved` operations of a register and, transitively, the writers of their values.

    Without its writer a read would be invalid for the wrong reason: it would return a value that nobody wrote.
    """
    writers = grouped((each for each in operations if each.f != "read"), attrgetter("written"))
    by_number: dict[int, ObjectOperation] = {}
    to_visit = list(involved)
    while to_visit:
        operation = to_visit.pop()
        if operation.number not in by_number:
            by_number[operation.number] = operation
            values = operation.value if operation.f == "cas" else (operation.value,)
            to_visit += [writer for value in values for writer in writers.get(value, ())]
    return sorted(by_number.values(), key=attrgetter("invocation_row"))
