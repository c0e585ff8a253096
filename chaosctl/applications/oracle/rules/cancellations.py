"""Has the second request of a race cancelled the first before its work?

Run serially, "order" and "cancel" leave a cancelled order, a charge and a refund. If "cancel" overtakes the
charge, the order is cancelled all the same, but the charge and the refund are missing. That is correct, although no
serial order ends like that.
"""

from chaosctl.applications.oracle.rules.aborts import MAX_ROWS, Abort
from chaosctl.applications.oracle.rules.column_values import moves_amount
from chaosctl.applications.oracle.rules.leftovers import Leftovers
from chaosctl.applications.oracle.rules.statuses import Statuses
from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.trials import ReferenceRun
from chaosctl.applications.reference.comparison import DataComparison, Mismatch, kind_of, kinds_of, without_rows


def find_early_cancellation(
    mismatch: Mismatch, serial_run: ReferenceRun, actual: list[Change], statuses: Statuses, comparison: DataComparison
) -> Abort | None:
    """Return an abort if the second request of a race has stopped the first before its work, and otherwise None.

    `actual` has all changes of the race, and `mismatch` says how they differ from those of the `serial_run`.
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
        # Without the charge, other later rows of the first request may be missing too, such as a receipt. But no row of
        # its first commit may be missing, because that commit has created the order.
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
    amounts = {abs(row.delta_at(path)) for path in row.cells if statuses.done_values[row.table, path]} - {0}
    return any(abs(other.delta_at(path)) in amounts for path in other.cells)
