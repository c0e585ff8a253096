"""Can an aborted transaction explain how a trial differs from a reference run?

Suppose that an order fails, and the client's retry succeeds. The trial then has two orders where the reference run has
one. That is correct if the first order is "cancelled", and its stock was put back.

So we take away the work of the attempts that succeeded, and `leftovers.py` grades the rows that are left over: as
right, as wrong, or as doubtful, which means that the user must decide.

This module adds what the client was told. An attempt may abort if its client got an error. If the client got a success,
the user is asked, unless a *planned abort* ends in the same way. That is a request of the scenario which aborts even
without a fault, such as a payment with a declined card.
"""

from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.applications.oracle.rules.column_values import moves_amount
from chaosctl.applications.oracle.rules.leftovers import Grade, Leftovers
from chaosctl.applications.oracle.rules.statuses import Statuses
from chaosctl.applications.records.changes import Change
from chaosctl.applications.reference.comparison import Mismatch, kind_of, kinds_of, new_value, without_rows

MAX_ROWS = 150
"""A larger difference is not searched for an abort, because that takes quadratic time."""


class Abort(NamedTuple):
    """An abort that a trial seems to have, and how it differs from a correct one."""

    wrong: Mismatch
    doubtful: Mismatch
    description: str
    """A text that lists what the abort leaves, for a line of `[expect.accept]`."""
    is_evident: bool = False
    """Whether the application has plainly tried to undo something."""
    new_statuses: frozenset[tuple[str, str]] = frozenset()
    """The table and the value of each status with which no reference run ends. Recovery may still replace it."""


class Attempt(NamedTuple):
    """One sending of a request, which may have aborted."""

    request: str
    statuses: Statuses
    is_acknowledged: bool
    """Whether it got the same answer as without a fault."""
    is_internal: bool
    """Whether this is an extra attempt that the application made by itself.

    We assume that if the work of every request that the client sent is done, and rows are still left over.
    """

    @property
    def has_failed(self) -> bool:
        """Whether a client sent it, and did not get the usual answer."""
        return not (self.is_acknowledged or self.is_internal)

    @property
    def is_planned_abort(self) -> bool:
        return self.request in self.statuses.planned_aborts

    @property
    def has_promised_success(self) -> bool:
        """Whether the client was told that the work is done. The usual answer to a planned abort does not say that."""
        return self.is_acknowledged and not self.is_planned_abort

    @property
    def may_be_other_success(self) -> bool:
        """Whether this is a planned abort that gets no refusal, and so may really be another kind of success."""
        return self.is_planned_abort and not self.statuses.planned_aborts[self.request].is_refused

    @property
    def must_match_own_run(self) -> bool:
        """Whether it must end like its own reference run. Otherwise, any planned abort of the route will do.

        A valid payment that aborts may end like the one with a declined card, or like the one that is out of stock. But
        if the declined card itself gets its usual answer, it must leave what it usually leaves.
        """
        return self.may_be_other_success or (self.is_planned_abort and self.is_acknowledged)


def find_abort(mismatch: Mismatch, attempt: Attempt) -> Abort | None:
    """Return the mismatch as an abort of this attempt, or None if nothing in it suggests an abort."""
    if len(mismatch.changes) > MAX_ROWS:
        return None
    statuses = attempt.statuses
    surplus, missing = mismatch
    leftovers = Leftovers(surplus, statuses)

    # An abort is "possible" with any odd value, and "likely" only if a row looks like a cancelled order or a refund.
    has_evidence = leftovers.is_abort_likely if attempt.has_promised_success else leftovers.is_abort_possible
    if not has_evidence:
        return None
    if kinds_of(leftovers.possible_records) & kinds_of(missing):
        return None  # The attempt that should have succeeded has aborted too.

    wrong, doubtful = _grade_against_planned_aborts(leftovers, attempt)
    new_statuses = frozenset(_new_statuses(leftovers, statuses))
    # If no error has told the client of the abort, even a correct one needs the user's approval in two cases.
    has_unknown_status = attempt.has_promised_success and new_statuses
    is_unrecorded = (attempt.has_promised_success or attempt.is_internal) and not leftovers.abort_records
    if has_unknown_status or is_unrecorded:
        doubtful = without_rows(surplus, wrong)
    if doubtful and not leftovers.is_abort_likely:
        return None  # An odd row alone, such as a log's entry about the error, is a plain difference.

    description = _describe(surplus, leftovers, statuses)
    # A line of `[expect.accept]` that allows these leftovers after an error must not cover the following two cases.
    if attempt.has_promised_success:
        description += ", after a success"
    elif attempt.is_internal:
        description += ", beside its work"
    return Abort(
        wrong=Mismatch(wrong, missing),
        doubtful=Mismatch(doubtful, []),
        description=description,
        is_evident=leftovers.is_abort_evident,
        new_statuses=new_statuses,
    )


class _Grades(NamedTuple):
    wrong: list[Change]
    doubtful: list[Change]


def _grade_against_planned_aborts(leftovers: Leftovers, attempt: Attempt) -> _Grades:
    """Return the wrong and the doubtful leftovers, given that whatever a planned abort leaves is meant to stay.

    Suppose that a declined card leaves a cancelled order and a row in `attempts`, which alone would be graded wrong:

        the trial leaves a cancelled order and    wrong       doubtful
        an attempt                                -           -
        two attempts                              -           both attempts
        an attempt and a shipment                 shipment    attempt
    """
    statuses = attempt.statuses
    requests = [attempt.request] if attempt.must_match_own_run else list(statuses.planned_aborts)
    planned_aborts = [_planned_leftovers(request, statuses) for request in requests]
    wrong, doubtful = leftovers.graded(Grade.WRONG), leftovers.graded(Grade.DOUBTFUL)

    actual = _compared_text(leftovers, attempt)
    is_like_planned = any(_compared_text(planned, attempt) == actual for planned in planned_aborts)
    if is_like_planned and _have_own_amounts(doubtful + wrong, statuses):
        return _Grades(wrong=[], doubtful=[])

    # A kind of row that a planned abort keeps on purpose is only doubtful, unless the row is unfinished.
    for planned in planned_aborts:
        kept_kinds = kinds_of(row for row in planned.graded(Grade.WRONG) if row.verb == "new")
        excused = [row for row in wrong if kind_of(row) in kept_kinds and not statuses.unfinished_paths(row)]
        wrong = without_rows(wrong, excused)
        doubtful += excused
    # With `must_match_own_run`, the only planned abort is the attempt's own run, from which it differs.
    if attempt.must_match_own_run and _compared_rows(planned_aborts[0], attempt):
        # A request that is turned down anyway may have lost the mail that says so, so ask about all that it left.
        doubtful = without_rows(leftovers.rows, wrong)
    return _Grades(wrong, doubtful)


def _planned_leftovers(request: str, statuses: Statuses) -> Leftovers:
    return Leftovers(statuses.planned_aborts[request].rows, statuses.for_request(request))


def _compared_rows(leftovers: Leftovers, attempt: Attempt) -> list[Change]:
    """Return the rows in which this attempt and a planned abort must agree."""
    if attempt.may_be_other_success:
        return list(leftovers.rows)
    return leftovers.graded(Grade.WRONG) + leftovers.graded(Grade.DOUBTFUL)


def _compared_text(leftovers: Leftovers, attempt: Attempt) -> str:
    """Return those rows as in "2 x items, orders (cancelled)", without the IDs and amounts in which requests differ."""
    return leftovers.describe(_compared_rows(leftovers, attempt), with_amounts=False)


def _have_own_amounts(rows: list[Change], statuses: Statuses) -> bool:
    """Return whether no balance has moved, and each new amount is one of this request's own work.

    The amounts of a planned abort are no help here, because that request asks for something else.
    """
    for row in rows:
        if moves_amount(row):
            return False
        for path in row.cells:
            amount = row.delta_at(path)
            expected = statuses.done_values[row.table, path]
            is_unexpected = amount and expected and amount not in expected
            if is_unexpected and not statuses.is_status_column(row, path):
                return False
    return True


def _new_statuses(leftovers: Leftovers, statuses: Statuses) -> Iterator[tuple[str, str]]:
    """Yield the table and the value of each status that suggests an abort, but that no planned abort ends with."""
    for row in leftovers.possible_records:
        paths = statuses.aborted_paths(row) or statuses.maybe_aborted_paths(row)
        for path in paths:
            if statuses.is_status_column(row, path) and not statuses.matches_planned_abort(row, path):
                yield row.table, str(new_value(row, path))


def _describe(rows: list[Change], leftovers: Leftovers, statuses: Statuses) -> str:
    """Return what an abort leaves: all its rows, or how they differ from a planned abort's if that is shorter.

    The user knows a planned abort to be right, and would overlook the one row that differs in a list of ten.
    """
    texts = [leftovers.describe(rows)]
    for request in statuses.planned_aborts:
        planned = _planned_leftovers(request, statuses)
        further = []
        lacking = list(planned.rows)
        for row in rows:
            alike = [each for each in lacking if planned.outline(each) == leftovers.outline(row)]
            # An outline leaves out amounts, so we test those apart, except in a row that may record the abort.
            if alike and (row in leftovers.possible_records or _have_own_amounts([row], statuses)):
                lacking = without_rows(lacking, alike[:1])
            else:
                further.append(row)
        text = f"the usual rows of {request}"
        if further:
            text += f", plus {leftovers.describe(further)}"
        if lacking:
            text += f", but without {planned.describe(lacking, with_amounts=False)}"
        texts.append(text)
    return min(texts, key=len)
