"""Explains a violation of linearizability: the wrong answer, the valid answers, and the write that it missed.

An order of operations is *valid* if it respects real time and explains every answer.

The search only says that no valid order exists. For this history of a register, a report should say more:

    write 1  [--]
    write 2        [--]
    read 1               [--]
    write 3                    [--]

- The *invalid prefix* is the shortest start of the history that has no valid order. Here it ends with the read.
- The *involved* operations are those that remain when the prefix is shrunk to a small counterexample.
- The *blamed* operation is the one whose answer is most likely wrong: the read. Its only valid answer is 2.
- An *overwrite* proves that the blamed operation saw a stale value: `write 2` had replaced 1 before the read began.

An `ObjectOperation` is an operation as the search sees it, and `calls[operation.number]` is the same operation in
the history. A *row* is a position in the history. A *cas* is a compare-and-set: it finds one value and stores another.
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import by_client, call_text, key_name, responder_name, timed_evidence, value_text
from chaosctl.analysis.checks.linearizability.models import Model
from chaosctl.analysis.checks.linearizability.plan import NO_VALUE, ObjectOperation
from chaosctl.analysis.checks.linearizability.search import LinearizationResult, search
from chaosctl.analysis.checks.linearizability.shrink import (
    linearization_of,
    prefix_until,
    shortest_invalid_prefix,
    shrink,
    valid_answers,
)
from chaosctl.analysis.findings.damage import MISSED_WRITES
from chaosctl.analysis.findings.result import CheckResult, ComparedValue, Damage, Evidence, violated
from chaosctl.recording.calls import Call
from chaosctl.recording.files.verdict_document import Counterexample, LinearizationStep
from chaosctl.recording.records import BEFORE_FIRST_ROW
from chaosctl.support.units import END_OF_TIME

MAX_SHOWN_OPERATIONS = 7
"""Operations that a report lists as evidence."""

MAX_SHOWN_VALID_ANSWERS = 3
"""Valid answers that a report lists, each with its write."""

MAX_SUSPECT_READS = 6
"""Earlier reads that are tried as the wrong operation. Each costs one more search."""

MAX_CONFIGURATIONS_PER_SUSPECT = 30_000
"""The budget of each of these searches, in nodes of the search tree."""


def explain_violation(
    key: Hashable, calls: list[Call], operations: list[ObjectOperation], model: Model, result: LinearizationResult
) -> CheckResult:
    """Return the failed check for one object. `result` is the search result for all of its `operations`."""
    diagnosis = _Diagnosis(operations, model, result)
    blamed = diagnosis.blamed
    why = _why_invalid(key, calls[blamed.number], blamed, diagnosis.overwrite)
    remarks = {blamed.number: ", a stale value" if diagnosis.overwrite else ", an impossible result"}
    evidence = [
        _call_evidence(key, calls[number], diagnosis.end_row, remarks.get(number, ""))
        for number in diagnosis.numbers_to_show()
    ]
    violation = violated(why, *evidence, involved=len(diagnosis.involved))
    if diagnosis.overwrite is None and blamed.number != diagnosis.last_answered.number:
        later = call_text(calls[diagnosis.last_answered.number], key)
        violation = violation.with_detail(f"It contradicts a later one: {later}.")
    counterexample = diagnosis.counterexample(key, calls)
    if counterexample.instead and blamed.observed is not NO_VALUE:
        violation = violation.with_comparison(
            "Value", _compared_value(key, calls[blamed.number], blamed, counterexample)
        )

    effect, predicate = "impossible in any order of the operations", ""
    if diagnosis.overwrite:
        effect, predicate = "with an outdated value", "had an outdated value"
    times_ns = (calls[blamed.number].ended_ns,)
    damage = Damage(
        1, "response", effect, is_lower_bound=True, times_ns=times_ns, counted_as=MISSED_WRITES, predicate=predicate
    )
    return replace(violation, contradiction=counterexample).about("operation", counterexample.stuck).with_damage(damage)


class _Overwrite(NamedTuple):
    """Proof that a read is stale: `witness` wrote or read a newer value, and returned before the read began."""

    newer_value: object
    witness: ObjectOperation


class _Diagnosis:
    """What went wrong in the history of one object. The module's docstring explains the attributes' terms."""

    def __init__(self, operations: list[ObjectOperation], model: Model, result: LinearizationResult) -> None:
        self.model = model
        self.invalid_prefix = shortest_invalid_prefix(operations, model, result)
        answered = [each for each in self.invalid_prefix if each.return_row is not None]
        self.last_answered = max(answered, key=lambda each: each.end_row)
        self.end_row = self.last_answered.end_row

        # The prefix is the shortest invalid one, so it has a valid order if we cut it one row before its last answer.
        self.valid_order = linearization_of(prefix_until(self.invalid_prefix, model, self.end_row - 1), model)
        self.involved = shrink(self.invalid_prefix, model, self.last_answered)
        self.blamed = _blame(operations, self.involved, model, self.last_answered)
        self.valid_answers = valid_answers(self.invalid_prefix, model, self.blamed, self.valid_order)
        self.overwrite = _overwrite_before(self.invalid_prefix, model, self.blamed)

    def counterexample(self, key: Hashable, calls: list[Call]) -> Counterexample:
        """Return the data for the diagram in reports, which names each operation by the row of its invocation."""
        invocation_rows = [call.invoked.index for call in calls]
        missed = self._missed_write()
        return Counterexample(
            key=str(key),
            model=type(self.model).__name__,
            until=self.end_row,
            stuck=invocation_rows[self.blamed.number],
            involved=[invocation_rows[each.number] for each in self.involved],
            order=[
                LinearizationStep(operation=invocation_rows[number], state=_state_text(state))
                for number, state in self.valid_order
            ],
            instead=[_state_text(answer) for answer in self.valid_answers],
            missed=invocation_rows[missed.number] if missed else None,
        )

    def numbers_to_show(self) -> list[int]:
        """Return the numbers of the most relevant operations, each once, in order of invocation."""
        by_relevance: list[ObjectOperation | None] = [self.blamed, self.last_answered]
        if self.overwrite:
            by_relevance += [self.overwrite.witness, self._missed_write()]
        by_relevance += [self._writer_of(answer) for answer in self.valid_answers[:MAX_SHOWN_VALID_ANSWERS]]
        by_relevance.append(self._writer_of(self.blamed.observed))
        if not self.overwrite:  # There is no short proof, so show as much of the counterexample as fits.
            by_relevance += reversed(self.involved)

        numbers = [each.number for each in by_relevance if each is not None]
        distinct = list(dict.fromkeys(numbers))
        return sorted(distinct[:MAX_SHOWN_OPERATIONS])

    def _missed_write(self) -> ObjectOperation | None:
        """Return an update that the blamed operation should have seen, if one is known."""
        if self.overwrite:
            return self._writer_of(self.overwrite.newer_value)
        if self.valid_answers:
            return self._writer_of(self.valid_answers[0])
        return None

    def _writer_of(self, value: object) -> ObjectOperation | None:
        """Return the update that produced a state, or None for the initial state."""
        writers = [each for each in self.invalid_prefix if each.written == value]
        if writers:
            return writers[-1]

        # An update such as an append does not name the state that it produces, but the valid order does.
        updates = {each.number: each for each in self.invalid_prefix if each.f not in self.model.reads}
        for number, state in self.valid_order:
            if state == value and number in updates:
                return updates[number]
        return None


# Which operation is wrong, and how to prove it.


def _blame(
    operations: list[ObjectOperation], involved: Iterable[ObjectOperation], model: Model, last_answered: ObjectOperation
) -> ObjectOperation:
    """Return the operation whose removal leaves the longest valid prefix. This is usually `last_answered`.

    The answer of `last_answered` ends the invalid prefix, but an earlier read may be the one that is wrong. Suppose
    that `write 1` and `write 2` overlap and return, and then four reads return 1, 2, 2, 2. The first read fits the
    order `write 2`, `write 1`, so the history becomes invalid only with the second read. Yet the whole history is valid
    without the first read, so we blame the first read.
    """
    reads = [each for each in involved if each.f in model.reads and each.number != last_answered.number]
    if not reads:
        return last_answered
    suspects = [last_answered, *reads[-MAX_SUSPECT_READS:]]  # On a tie, `max` returns the first.
    return max(suspects, key=lambda suspect: _valid_returns_without(operations, model, suspect))


def _valid_returns_without(operations: list[ObjectOperation], model: Model, suspect: ObjectOperation) -> int:
    """Return how many returns have a valid order without the suspect. A valid history gets the highest score."""
    others = [each for each in operations if each.number != suspect.number]
    result = search(others, model, MAX_CONFIGURATIONS_PER_SUSPECT)
    return len(operations) if result.is_linearizable else result.valid_returns


def _overwrite_before(operations: Sequence[ObjectOperation], model: Model, read: ObjectOperation) -> _Overwrite | None:
    """Return proof that the value of `read` was overwritten before it began, or None.

    Say that `read` returned 1. The proof works only if 1 was written just once, because then 1 cannot come back after
    it is replaced. The object has certainly held 1 by the time that `write 1`, or any read of 1, returns. We look for a
    *witness*: an operation that began after that time, wrote or read another value, and returned before `read` began.
    The witness shows that 1 was gone for good.
    """
    value = read.observed
    if value is NO_VALUE or not _is_unique(value, operations, model):
        return None
    others = [each for each in operations if each.number != read.number]
    present_since = _present_since(value, others, model)

    before_read = [each for each in others if each.end_row < read.invocation_row]
    for operation in sorted(before_read, key=lambda each: each.invocation_row, reverse=True):
        # A cas that found the value must have taken effect after the value was written, no matter when the cas began.
        is_later = operation.invocation_row > present_since or operation.observed == value
        value_after = operation.observed if operation.written is NO_VALUE else operation.written
        if is_later and value_after not in (NO_VALUE, value):
            return _Overwrite(newer_value=value_after, witness=operation)
    return None


def _is_unique(value: object, operations: Sequence[ObjectOperation], model: Model) -> bool:
    """Return whether a value has exactly one source: one write, or the initial state."""
    written = [each.written for each in operations if each.f not in model.reads]
    if NO_VALUE in written:
        return False  # Appends may have made the same value again.
    return [model.initial, *written].count(value) == 1


def _present_since(value: object, operations: Sequence[ObjectOperation], model: Model) -> int:
    """Return the row by which the object had certainly held a unique value, or END_OF_TIME."""
    if value == model.initial:
        return BEFORE_FIRST_ROW
    witnesses = [each for each in operations if value in (each.observed, each.written)]
    return min((each.end_row for each in witnesses), default=END_OF_TIME)


# Wording.


def valid_answers_text(counterexample: Counterexample) -> str:
    """Return what the blamed operation could have returned, such as "1 or 2 or 3 or ..."."""
    text = " or ".join(counterexample.instead[:MAX_SHOWN_VALID_ANSWERS])
    return f"{text} or ..." if len(counterexample.instead) > MAX_SHOWN_VALID_ANSWERS else text


def _compared_value(
    key: Hashable, call: Call, operation: ObjectOperation, counterexample: Counterexample
) -> ComparedValue:
    valid = valid_answers_text(counterexample)
    name = operation.f if key is None else key_name(call, key)
    return ComparedValue(f"{name} through {responder_name(call)}", valid, _state_text(operation.observed))


def _why_invalid(key: Hashable, call: Call, operation: ObjectOperation, overwrite: _Overwrite | None) -> str:
    answer = call_text(call, key)
    if overwrite is None:
        return f"No valid order of the operations explains this response: {answer}."
    newer = value_text(overwrite.newer_value)
    if operation.observed is None:
        return f"{answer}, but {newer} was already written."
    # "It" is the value of a read. A cas has two values, so the sentence names the one that it means.
    stale = value_text(operation.observed) if operation.f == "cas" else "it"
    return f"{answer}, but {newer} had already overwritten {stale}."


def _call_evidence(key: Hashable, call: Call, end_row: int, remark: str) -> Evidence:
    """Describe a call as it stood at row `end_row`, where the invalid prefix ends."""
    if call.outcome == "ok" and call.last.index <= end_row:
        cited = timed_evidence(call_text(call, key), call.last.time, remark, operations=(call.last.index,))
        return by_client(call.invoked, cited)
    text = call_text(call, key, mark_unanswered=False)
    suffix = ", completed later" if call.outcome == "ok" else ", no response"
    return by_client(call.invoked, timed_evidence(text, call.invoked.time, suffix, operations=(call.invoked.index,)))


def _state_text(state: object) -> str:
    """Format a state. Sets are sorted, so that equal states look equal."""
    if type(state) is frozenset:  # `hashable` turns a JSON object into a subclass.
        return value_text(tuple(sorted(state, key=value_text)))
    return value_text(state)
