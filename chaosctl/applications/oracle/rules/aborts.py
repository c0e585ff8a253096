"""Can an aborted transaction explain how a trial differs from a reference run?

Suppose that an order fails, and the client's retry succeeds. The trial then has two orders where the reference run has
one. That is correct if the first order is "cancelled", and its stock was put back.

So we take away the work of the attempts that succeeded. The remaining rows are the *leftovers*, which `leftovers.py`
grades as right, wrong, or *doubtful*, which means that the user must decide. A row with a status such as "cancelled" is
an *abort record*. An abort is *clean* if all its leftovers are right.

This module adds what the client was told. An attempt may abort if its client got an error. If the client got a success,
the user is asked, unless a *planned abort* ends in the same way. That is a request of the scenario which aborts even
without a fault, such as a payment with a declined card.

A *reference run* has sent the request without a fault. In a `Mismatch`, the *surplus* rows are those that only the
trial has, and the *missing* rows those that only the reference run has. The *kind* of a row is its table and whether it
is new, changed or gone. A *path* is a column or a JSON field, and `step_at` says by how much its number has moved.
"""

from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.applications.oracle.rules.leftovers import Grade, Leftovers
from chaosctl.applications.oracle.rules.statuses import Statuses, moves_amount
from chaosctl.applications.records.trials import Change, ReferenceRun
from chaosctl.applications.reference.comparison import (
    DataComparison,
    Mismatch,
    kind_of,
    kinds_of,
    new_value,
    without_rows,
)

MAX_ROWS = 150
"""A larger difference is not searched for an abort, because that takes quadratic time."""


class Abort(NamedTuple):
    """An abort that a trial seems to have, and how it differs from a clean one."""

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
    def is_planned_abort(self) -> bool:
        return self.request in self.statuses.planned_aborts

    @property
    def has_promised_success(self) -> bool:
        """Whether the client was told that the work is done. The usual answer to a planned abort does not say that."""
        return self.is_acknowledged and not self.is_planned_abort


def find_abort(mismatch: Mismatch, attempt: Attempt) -> Abort | None:
    """Return the mismatch as an abort of this attempt, or None if nothing in it suggests an abort."""
    if len(mismatch.changes) > MAX_ROWS:
        return None
    statuses = attempt.statuses
    surplus, missing = mismatch
    leftovers = Leftovers(surplus, statuses)

    # After a success, some row must look like an abort record or a compensation. Otherwise, any odd value will do.
    has_evidence = leftovers.is_abort_likely if attempt.has_promised_success else leftovers.is_abort_possible
    if not has_evidence:
        return None
    if kinds_of(leftovers.possible_records) & kinds_of(missing):
        return None  # The attempt that should have succeeded has aborted too.

    wrong, doubtful = _grade_against_planned_aborts(leftovers, attempt)
    new_statuses = frozenset(_new_statuses(leftovers, statuses))
    # If no error has told the client of the abort, even a clean one needs the user's approval in two cases.
    has_unknown_status = attempt.has_promised_success and new_statuses
    is_unrecorded = (attempt.has_promised_success or attempt.is_internal) and not leftovers.abort_records
    if has_unknown_status or is_unrecorded:
        doubtful = without_rows(surplus, wrong)
    if doubtful and not leftovers.is_abort_likely:
        return None  # An odd row alone, such as a log's entry about the error, is a plain difference.
    return Abort(
        wrong=Mismatch(wrong, missing),
        doubtful=Mismatch(doubtful, []),
        description=_describe(surplus, leftovers, statuses),
        is_evident=leftovers.is_abort_evident,
        new_statuses=new_statuses,
    )


def _describe(rows: list[Change], leftovers: Leftovers, statuses: Statuses) -> str:
    """Return what an abort leaves: all its rows, or how they differ from a planned abort's if that is shorter.

    The user knows a planned abort to be right, and would overlook the one row that differs in a list of ten.
    """
    texts = [leftovers.describe(rows)]
    for request in statuses.planned_aborts:
        planned = Leftovers(statuses.rows_of(request), statuses.for_request(request))
        further = []
        lacking = list(planned.rows)
        for row in rows:
            alike = [each for each in lacking if planned.outline(each) == leftovers.outline(row)]
            # The outline of a row leaves out its amounts, so we test those apart. An abort record's outline is
            # complete.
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


def _new_statuses(leftovers: Leftovers, statuses: Statuses) -> Iterator[tuple[str, str]]:
    """Yield the table and the value of each status that suggests an abort, but that no planned abort ends with."""
    for row in leftovers.possible_records:
        paths = statuses.aborted_paths(row) or statuses.maybe_aborted_paths(row)
        for path in paths:
            if statuses.is_status_column(row, path) and not statuses.matches_planned_abort(row, path):
                yield row.table, str(new_value(row, path))


def _grade_against_planned_aborts(leftovers: Leftovers, attempt: Attempt) -> tuple[list[Change], list[Change]]:
    """Return the wrong and the doubtful leftovers, given that whatever a planned abort leaves is meant to stay.

    If a planned abort has the same wrong and doubtful rows, the trial's rows are right, and both lists are empty.
    Usually any planned abort of the route will do. But if the request under test is itself a planned abort, it must
    match its own reference run when it got its usual answer, or when that answer is no refusal.

    Suppose that a declined card leaves a cancelled order and a row in `attempts`, which alone would be graded wrong:

        the trial leaves a cancelled order and    wrong       doubtful
        an attempt                                -           -
        two attempts                              -           both attempts
        an attempt and a shipment                 shipment    attempt
    """
    statuses = attempt.statuses
    wrong, doubtful = leftovers.graded(Grade.WRONG), leftovers.graded(Grade.DOUBTFUL)
    if attempt.is_planned_abort:
        # A planned abort without a refusal may really be another kind of success. Then all its rows must be there.
        compares_all_rows = not statuses.is_refused(attempt.request)
        must_match_own_run = compares_all_rows or attempt.is_acknowledged
    else:
        compares_all_rows = must_match_own_run = False

    def compared_rows(of_abort: Leftovers) -> list[Change]:
        if compares_all_rows:
            return list(of_abort.rows)
        return of_abort.graded(Grade.WRONG) + of_abort.graded(Grade.DOUBTFUL)

    actual = leftovers.describe(compared_rows(leftovers), with_amounts=False)

    requests = [attempt.request] if must_match_own_run else statuses.planned_aborts
    for request in requests:
        planned = Leftovers(statuses.rows_of(request), statuses.for_request(request))
        expected_rows = compared_rows(planned)
        expected = planned.describe(expected_rows, with_amounts=False)
        if actual == expected and _have_own_amounts(doubtful + wrong, statuses):
            return [], []

        # No match. But this planned abort may still turn some wrong rows into doubtful ones, and so may the next.
        questioned = doubtful + wrong
        if must_match_own_run and expected_rows:
            # A request that is turned down anyway may have lost the mail that says so, so ask about all that it left.
            questioned = list(leftovers.rows)
        # A kind of row that the planned abort keeps on purpose is only doubtful, unless the row is unfinished.
        kept_kinds = kinds_of(row for row in planned.graded(Grade.WRONG) if row.verb == "new")
        wrong = [row for row in wrong if kind_of(row) not in kept_kinds or statuses.unfinished_paths(row)]
        doubtful = without_rows(questioned, wrong)
    return wrong, doubtful


def _have_own_amounts(rows: list[Change], statuses: Statuses) -> bool:
    """Return whether no balance has moved, and each new amount is one of this request's own work.

    The amounts of a planned abort are no help here, because that request asks for something else.
    """
    for row in rows:
        if moves_amount(row):
            return False
        for path in row.cells:
            amount = row.step_at(path)
            expected = statuses.done_values[row.table, path]
            is_unexpected = amount and expected and amount not in expected
            if is_unexpected and not statuses.is_status_column(row, path):
                return False
    return True


# A request that cancels another.


def find_early_cancellation(
    mismatch: Mismatch, serial_run: ReferenceRun, actual: list[Change], statuses: Statuses, comparison: DataComparison
) -> Abort | None:
    """Return an abort if the second request of a race has stopped the first before its work, and otherwise None.

    One after the other, "order" and "cancel" leave a charge and a refund. If "cancel" overtakes the charge, both are
    missing and the order is cancelled all the same, which is correct although no serial order ends like that.
    """
    if len(actual) > MAX_ROWS:
        return None
    abort_records = Leftovers(actual, statuses).abort_records
    if not abort_records:
        return None

    # Each surplus row must be the cancelled order of the serial run, only without the traces of its charge.
    missing = mismatch.missing
    for row in mismatch.surplus:
        if row not in abort_records:
            return None
        counterpart = next((each for each in missing if _lacks_only_work(row, each, statuses, comparison)), None)
        if counterpart is None:
            return None
        missing = without_rows(missing, [counterpart])
    # Work and its compensation leave old rows as they were, so skipping both explains only missing new rows.
    if any(row.verb != "new" for row in missing):
        return None
    return _as_skipped_work(missing, serial_run, statuses, comparison)


def _lacks_only_work(actual: Change, expected: Change, statuses: Statuses, comparison: DataComparison) -> bool:
    """Return whether a row is the expected one without what the work fills in, such as the ID of the charge."""
    if kind_of(actual) != kind_of(expected):
        return False
    unfinished = statuses.unfinished_paths(actual)
    return all(path not in actual.cells or path in unfinished for path in comparison.different_paths(actual, expected))


def _as_skipped_work(
    missing: list[Change], serial_run: ReferenceRun, statuses: Statuses, comparison: DataComparison
) -> Abort | None:
    """Return an abort if the missing rows are some work and its compensation, or else None.

    Missing rows that this does not explain become the doubtful part of the abort.
    """
    of_second_request = comparison.subtract(missing, serial_run.first_changes)
    of_first_request = without_rows(missing, of_second_request)
    compensated = _compensated_pairs(of_first_request, of_second_request, statuses)
    # One row may be both the work and its compensation: first "captured", and then "refunded". `passed` has
    # such earlier values.
    compensated += [row for row in missing if row.passed and statuses.aborted_paths(row)]

    if compensated:
        # Work that never began has no log and no receipt either. But the request's first commit must be whole.
        # `stage` numbers the commits of a successful request, and is 0 if that is not known.
        first_stage = min((row.stage for row in statuses.done_rows if row.stage), default=0)
        first_commit = kinds_of(row for row in statuses.done_rows if row.stage == first_stage)
        never_begun = [row for row in of_first_request if kind_of(row) not in first_commit]
        unexplained = without_rows(missing, compensated + never_begun)
    elif _puts_amount_back(serial_run):  # The second request does cancel the first, but no rows pair up: ask the user.
        unexplained = missing
    else:
        return None
    description = f"none of {Leftovers([], statuses).describe(missing)}"
    return Abort(wrong=Mismatch([], []), doubtful=Mismatch([], unexplained), description=description)


def _puts_amount_back(serial_run: ReferenceRun) -> bool:
    """Return whether the first request moves an amount that is as before after the second."""
    moved_by_first = kinds_of(row for row in serial_run.first_changes if moves_amount(row))
    return bool(moved_by_first - kinds_of(serial_run.changes))


def _compensated_pairs(work: list[Change], compensations: list[Change], statuses: Statuses) -> list[Change]:
    """Return each row of the work that has a compensation, followed by that compensation."""
    paired: list[Change] = []
    for row in work:
        for other in without_rows(compensations, paired):
            if _may_compensate(other, row, statuses):
                paired += [row, other]
                break
    return paired


def _may_compensate(other: Change, row: Change, statuses: Statuses) -> bool:
    """Return whether both are calls to the same stub, or rows with the same amount."""
    if row.store != other.store or row.store == "mail":
        return False
    if row.store == "call":
        return row.table == other.table
    # Only a column that is the same after every success can be an amount, which rules out IDs.
    amounts = {abs(row.step_at(path)) for path in row.cells if statuses.done_values[row.table, path]} - {0}
    return any(abs(other.step_at(path)) in amounts for path in other.cells)
