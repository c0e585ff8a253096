"""May a transaction leave this row behind if it aborts, as TCC, a saga and XA do?

H. Garcia-Molina and K. Salem, "Sagas" (SIGMOD 1987): either all steps are done, or each that was done is compensated.
Unlike a rollback, compensation leaves rows and calls behind. `Leftovers._grade` decides on each of these *leftovers*:

    leftover                                                                    grade
    an *abort record*: a row with a status such as "cancelled"                  right
    entries of a ledger whose amounts cancel out                                right
    a log without amounts, written together with work that was undone           right
    an abort record that was done before: "refunded", or "refund_failed"?       doubtful, unless an amount is back too
    a regular row or call beside an irregular one: a charge and its refund?     doubtful
    a regular row that may belong to the abort record: an item of the order?    doubtful
    any other regular row or call, an amount that has moved, unfinished work    wrong

A row is *regular* if a successful transaction writes one like it. The user is asked about doubtful leftovers, unless a
planned abort has the same (`aborts.py`).
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from math import fsum

from msgspec.structs import replace

from chaosctl.applications.oracle.rules.column_values import is_text, moves_amount, values_in
from chaosctl.applications.oracle.rules.statuses import Statuses
from chaosctl.applications.records.changes import CALL_LABEL, Change, Moment
from chaosctl.applications.reference.comparison import by_kind, kind_of, new_value, tables_of
from chaosctl.applications.reference.redaction import DIGEST_MARK


class Grade(Enum):
    """Whether an abort may leave a row."""

    RIGHT = auto()
    DOUBTFUL = auto()
    WRONG = auto()


class Leftovers:
    """The `rows` that a trial has beyond the work of its successful attempts.

    We first sort them. Say that a success writes a "confirmed" order and a ledger entry of 30:

        leftover                        is among
        an order that is "cancelled"    `possible_records`, and `abort_records`
        an order with `cancelled_at`    `possible_records` only, if that time was set later and no status says done
        an entry of 30                  the *work*, which is all other leftovers (`_work_like`)
        an entry of -30                 the work, and `_irregular`, because no success writes it

    The rules compare these with the rows of that success (`_regular_like`), which are no leftovers. The `stage` of such
    a row numbers the commit that first wrote it, and is 0 if that is unknown.
    """

    def __init__(self, rows: Sequence[Change], statuses: Statuses) -> None:
        self.rows = rows
        self._statuses = statuses
        self._regular_by_kind = by_kind(statuses.done_rows)
        self.abort_records = [row for row in rows if self._is_abort_record(row)]
        self.possible_records = [row for row in rows if row in self.abort_records or self._may_be_abort_record(row)]
        """The abort records, and the rows with a weaker sign of an abort."""
        work = [row for row in rows if row not in self.possible_records]
        self._work_by_kind = by_kind(work)
        self._irregular = [row for row in work if self._is_irregular(row)]

    # Was there an abort at all? Three levels of evidence, the strongest first.

    @property
    def is_abort_evident(self) -> bool:
        """Whether the application has plainly tried to undo something, by a status or by a reversed amount."""
        return bool(self.abort_records) or any(self._reversed_amounts(row) for row in self._irregular)

    @property
    def is_abort_likely(self) -> bool:
        """Whether some row may record an abort, or may compensate another."""
        regular = [row for row in self.rows if row not in self._irregular]
        return bool(self.possible_records) or any(self._may_be_compensated(row) for row in regular)

    @property
    def is_abort_possible(self) -> bool:
        """Whether there is at least an odd value in a table that a success writes too."""
        has_odd_value = any(self._regular_like(row) for row in self._irregular)
        return has_odd_value or self.is_abort_likely

    # The grade of each row.

    def graded(self, grade: Grade) -> list[Change]:
        return [row for row in self.rows if self._grade(row) is grade]

    def _grade(self, row: Change) -> Grade:
        if row in self.abort_records:
            return self._grade_abort_record(row)
        if row in self.possible_records:
            return Grade.DOUBTFUL
        if row.verb == "gone" or self._statuses.unfinished_paths(row):
            return Grade.WRONG  # A deleted row was not restored, or a step was left on its way.
        if row.verb == "changed":
            has_only_status = row.cells.keys() <= set(self._statuses.aborted_paths(row))
            return Grade.DOUBTFUL if has_only_status else Grade.WRONG  # An old row is not as before.
        return self._grade_new_row(row)

    def _grade_abort_record(self, row: Change) -> Grade:
        if any(isinstance(old, float) for old, _new in row.cells.values()):
            return Grade.WRONG  # The row says "aborted", but one of its amounts has moved.
        # A second status may name the step at which the transaction gave up, or say that the money is still taken.
        has_second_status = self._has_unfinished_text(row) or self._statuses.done_paths(row)
        if has_second_status or self._may_be_failed_refund(row):
            return Grade.DOUBTFUL
        return Grade.RIGHT

    def _grade_new_row(self, row: Change) -> Grade:
        if amount_paths := self._ledger_amounts(row):
            return self._grade_ledger_entry(row, amount_paths)
        if self._is_abort_decision(row) or self._is_barrier(row):
            return Grade.RIGHT
        if row in self._irregular or self._may_be_compensated(row) or self._may_be_side_effect(row):
            return Grade.DOUBTFUL
        return Grade.WRONG  # A step of the transaction was done, and nothing has compensated it.

    def _grade_ledger_entry(self, row: Change, amount_paths: set[str]) -> Grade:
        entries = self._work_like(row)
        if not all(_cancel_out(path, entries) for path in amount_paths):
            return Grade.WRONG  # The entries do not add up to zero, so money has moved.
        # A sum of zero is not enough, because the two halves of a completed transfer cancel out too.
        reversals = self._irregular_like(row)
        if len(entries) == 2 * len(reversals):
            return Grade.RIGHT  # There is one reversal for each regular entry.
        given_back = [each for each in entries if self._reversed_amounts(each)]
        if len(entries) / 2 < len(given_back) < len(entries):
            return Grade.WRONG  # More was given back than was taken, in double entries that cancel out.
        return Grade.DOUBTFUL if reversals or self.abort_records else Grade.WRONG

    # Abort records.

    def _is_abort_record(self, row: Change) -> bool:
        """Return whether a row says "aborted": in a status column, or in the same way as a planned abort does."""
        statuses = self._statuses
        for path in statuses.aborted_paths(row):
            if statuses.is_status_column(row, path):
                return True
            if statuses.matches_planned_abort(row, path) and statuses.is_aborted_in_place(row.table):
                return True
        return False

    def _may_be_abort_record(self, row: Change) -> bool:
        return bool(self._statuses.maybe_aborted_paths(row)) and not self._has_unfinished_text(row)

    def _has_unfinished_text(self, row: Change) -> bool:
        return any(is_text(new_value(row, path)) for path in self._statuses.unfinished_paths(row))

    def _may_be_failed_refund(self, row: Change) -> bool:
        """Return whether a row went from done to an unknown status, and no amount shows that its work is undone."""
        statuses = self._statuses
        for path in statuses.aborted_paths(row):
            if statuses.was_done(row, path) and not statuses.matches_planned_abort(row, path):
                return not self._has_amount_back(row)
        return False

    def _is_abort_decision(self, row: Change) -> bool:
        """Return whether this is a coordinator's log with "abort" in place of "commit", and all other work is gone."""
        statuses = self._statuses
        regular = self._regular_like(row)
        if row.store != "table" or len(regular) != 1:
            return False
        success_has_other_work = bool(tables_of(statuses.done_rows) - {row.table})
        is_all_that_is_left = all(each.table == row.table and statuses.aborted_paths(each) for each in self.rows)
        if not (success_has_other_work and is_all_that_is_left):
            return False
        if not self._number_paths(row):
            return True
        # With an amount it may be a refund, unless a success also writes the row first and its decision later.
        return all(None in regular[0].passed.get(path, ()) for path in statuses.aborted_paths(row))

    # Compensation by new rows and calls.

    def _is_irregular(self, row: Change) -> bool:
        """Return whether no success writes such a row, because of its status, its table or the sign of its amount."""
        if self._statuses.aborted_paths(row) or self._reversed_amounts(row):
            return True
        return row.verb == "new" and not self._regular_like(row)

    def _reversed_amounts(self, row: Change) -> list[str]:
        """Return the paths at which a new row has a regular amount with the other sign, such as -30 for 30."""
        if row.verb != "new":
            return []
        paths = []
        for path in self._number_paths(row):
            amount, regular_amounts = row.delta_at(path), self._statuses.done_values[row.table, path]
            # A transfer has both signs anyway, so that only a text such as "refund" can mark its reversal.
            is_regular = amount in regular_amounts and not self._statuses.aborted_paths(row)
            if -amount in regular_amounts and not is_regular:
                paths.append(path)
        return paths

    def _ledger_amounts(self, row: Change) -> set[str]:
        """Return the paths at which the table of a row has amounts with both signs, which make it a ledger."""
        if row.store != "table":
            return set()
        reversed_here = {path for each in self._irregular_like(row) for path in self._reversed_amounts(each)}
        double_entry = {path for path in self._number_paths(row) if _cancel_out(path, self._regular_like(row))}
        return reversed_here | double_entry

    def _may_be_compensated(self, row: Change) -> bool:
        """Return whether an irregular row or call may undo this one: in the same table, or in one like `refunds`."""
        amounts = self._amounts(row)
        for other in self._irregular:
            if other.table == row.table:
                return True
            is_in_table_for_aborts = other.store == row.store == "table" and not self._regular_like(other)
            has_same_amount = any(abs(other.delta_at(path)) in amounts for path in other.cells)
            if is_in_table_for_aborts and (self.abort_records or has_same_amount):
                return True
        return False

    def _is_barrier(self, row: Change) -> bool:
        """Return whether this is a participant's note of a phase, such as "try" or "cancel", whose work is undone.

        TCC calls such a table a barrier. Each note is committed with its work, so that work shows what was undone.
        """
        has_cancel = bool(self._irregular_like(row))
        has_amounts = any(self._number_paths(each) for each in self._work_like(row))
        return has_cancel and not has_amounts and self._has_amount_back(row)

    def _has_amount_back(self, row: Change) -> bool:
        """Return whether the commit of such a row also moves an amount, which is now as before."""
        for regular in self._undone_in_same_commit(row):
            if moves_amount(regular) or any(self._reversed_amounts(each) for each in self._work_like(regular)):
                return True
        return False

    def _undone_in_same_commit(self, row: Change) -> list[Change]:
        """Return the changes that a success commits together with such a row, and that the trial has undone."""
        stages = {each.stage for each in self._regular_like(row)} - {0}
        undone = []
        for regular in self._statuses.done_rows:
            is_in_same_commit = regular.stage in stages and regular.table != row.table
            if is_in_same_commit and all(
                each.verb != "changed" and self._may_be_compensated(each) for each in self._work_like(regular)
            ):
                undone.append(regular)
        return undone

    # Regular rows that an abort may keep.

    def _may_be_side_effect(self, row: Change) -> bool:
        """Return whether this leftover may be a harmless side effect, such as a mail that was already sent."""
        has_aborted = self.possible_records or self.is_abort_evident
        if not has_aborted or self._is_undone_by_planned_abort(row):
            return False
        cannot_be_undone = row.store in ("mail", "effect")
        if cannot_be_undone or row.expires:
            return True
        return self._is_outside_steps(row) or bool(self._undone_in_same_commit(row))

    def _is_undone_by_planned_abort(self, row: Change) -> bool:
        """Return whether a planned abort takes the one such row back, by its amount or by its status."""
        if len(self._regular_like(row)) != 1:
            return False
        statuses = self._statuses
        for planned in statuses.planned_aborts.values():
            rows = by_kind(planned.rows)[kind_of(row)]
            is_reversed = any(_cancel_out(path, rows) for path in self._number_paths(row))
            aborted_paths = {path for each in rows for path in statuses.aborted_paths(each)}
            if is_reversed or aborted_paths.intersection(statuses.done_paths(row)):
                return True
        return False

    def _is_outside_steps(self, row: Change) -> bool:
        """Return whether a success writes such a row before its first status, or together with its last.

        An idempotency key is an example of the former, and the row of an inbox of the latter.
        """
        with_status = [each for each in self._statuses.done_rows if each.passed and self._statuses.done_paths(each)]
        first_stage = min((each.stage for each in with_status), default=0)
        last_stages: set[int] = set()
        for record in self.abort_records:
            last_stages.update(each.last_stage for each in self._regular_like(record) if each.passed)
        stages = {each.stage for each in self._regular_like(row)} - {0}
        return any(stage < first_stage or stage in last_stages for stage in stages)

    # What the rules share.

    def _regular_like(self, row: Change) -> list[Change]:
        """Return the changes of the same kind that a success makes."""
        return self._regular_by_kind[kind_of(row)]

    def _work_like(self, row: Change) -> list[Change]:
        """Return the leftovers of the same kind, without possible abort records."""
        return self._work_by_kind[kind_of(row)]

    def _irregular_like(self, row: Change) -> list[Change]:
        return [each for each in self._irregular if kind_of(each) == kind_of(row)]

    def _number_paths(self, row: Change) -> list[str]:
        """Return the paths of a row's numbers, without IDs, which differ between the reference runs."""
        return [path for path in row.cells if row.delta_at(path) and self._statuses.done_values[row.table, path]]

    def _amounts(self, row: Change) -> set[float]:
        return {abs(row.delta_at(path)) for path in self._number_paths(row)}

    # The description, which is part of a key of `[expect.accept]`.

    def describe(self, rows: Iterable[Change], *, with_amounts: bool = True) -> str:
        """Return a text such as "2 x items, orders (cancelled)", which is the same for this ending in every search."""
        counts = Counter(self._describe_row(row, with_amounts=with_amounts) for row in rows)
        return ", ".join(text if count == 1 else f"{count} x {text}" for text, count in sorted(counts.items()))

    def outline(self, row: Change) -> str:
        """Return the text of one row without its amounts, by which it is recognised in another request's abort."""
        return self._describe_row(row, with_amounts=row in self.possible_records)

    def _describe_row(self, row: Change, *, with_amounts: bool) -> str:
        aborted_paths = self._statuses.aborted_paths(row) + self._statuses.maybe_aborted_paths(row)
        if with_amounts and row in self.possible_records:
            aborted_paths = self._telling_paths(row, aborted_paths)
            row = replace(row, cells={path: row.cells[path] for path in aborted_paths})
        parts = [path for path in aborted_paths if isinstance(new_value(row, path), Moment)]
        for path, value in sorted(values_in(row)):
            means_aborted = path in aborted_paths
            if isinstance(value, str):
                parts += self._describe_text(row, path, value, means_aborted=means_aborted)
            elif means_aborted or (with_amounts and self._is_stable_amount(row, path)):
                parts.append(f"{path} {value:.12g}")
            elif row.verb == "changed":
                parts.append(path)
        return f"{row.table} ({', '.join(parts)})" if parts else row.table

    def _telling_paths(self, row: Change, aborted_paths: list[str]) -> list[str]:
        """Return the cells that tell how a transaction gave up. An error or a count of attempts may be there or not."""
        texts = self._statuses.usual_status_paths(row)
        if set(texts).intersection(aborted_paths):
            return texts
        times = [path for path in aborted_paths if isinstance(new_value(row, path), Moment)]
        replaced = [path for path in aborted_paths if self._statuses.usual_intermediates(row, path) - {None}]
        if times or replaced:
            return texts + times + replaced
        return texts + aborted_paths

    def _describe_text(self, row: Change, path: str, text: str, *, means_aborted: bool) -> list[str]:
        """Return the text if it can tell two endings apart. A digest is never named, since each run has another."""
        if DIGEST_MARK in text:
            return [f"another {path}"] if means_aborted else []
        may_differ = len(self._statuses.done_values[row.table, path]) > 1 or self._statuses.is_status_column(row, path)
        return [text] if means_aborted or may_differ or path == CALL_LABEL else []

    def _is_stable_amount(self, row: Change, path: str) -> bool:
        """Return whether a number in a new row is an amount, and not an ID that would differ in the next search."""
        if row.verb != "new":
            return False
        if _steps_at(path, self._regular_like(row)):
            return path in self._number_paths(row)
        # No success has a number here. So look for the same amount elsewhere, but not for 1, which is a common ID.
        known_amounts = {amount for regular in self._statuses.done_rows for amount in self._amounts(regular)}
        return abs(row.delta_at(path)) in known_amounts - {1}


def _steps_at(path: str, rows: Sequence[Change]) -> list[float]:
    return [row.delta_at(path) for row in rows if row.delta_at(path)]


def _cancel_out(path: str, rows: Sequence[Change]) -> bool:
    """Return whether these rows have amounts at a path, and their sum is zero."""
    amounts = _steps_at(path, rows)
    return bool(amounts) and round(fsum(amounts), 6) == 0
