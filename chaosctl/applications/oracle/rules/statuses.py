"""What does the status of a row say about its transaction: is it done, unfinished or aborted?

Status values are never hard-coded. We infer them from the reference runs (`outcomes.py`), and from the trials:

    a value                                                     means         such as
    with which all reference runs end                           done          "confirmed"
    that is *intermediate*: written, and then overwritten       unfinished    "trying", "cancelling"
    any other, in a column that has a value for done            aborted       "cancelled"

A row is a `Change`, and a path is one of its columns or JSON fields. If an order is inserted as "trying" and then
updated to "confirmed", its value at the path "status" is "confirmed", and `row.passed["status"]` has "trying".
*Usual* means in the reference runs, so "trying" is a usual intermediate value. "cancelling" is not if it takes a fault.
"""

from collections.abc import Iterable
from functools import cached_property
from itertools import chain

from chaosctl.applications.oracle.rules.column_values import (
    Column,
    ValuesByColumn,
    has_text,
    intermediate_values_of,
    values_in,
)
from chaosctl.applications.oracle.rules.outcomes import RouteOutcomes, aborts_in_place, outcome_if_done
from chaosctl.applications.records.changes import Cell, Change, Moment
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.reference.comparison import new_value


class Statuses:
    """The status values of one request."""

    def __init__(self, request: str, route: RouteOutcomes, trials: Iterable[Trial]) -> None:
        self._route = route
        self._trials = [each for each in trials if not each.race and each.requests[0] in route.by_request]
        self._done = outcome_if_done(request, route)
        self.done_rows = self._done.rows
        """The changes of a transaction that is done."""
        self.done_values = self._done.final_values
        """The texts and numbers that such a transaction always leaves in each column."""
        self.planned_aborts = route.planned_aborts
        """The requests of this route that are undone without any fault, such as a payment with a declined card."""

    @property
    def can_refuse(self) -> bool:
        """Whether the route is known to report an abort by a refusal, such as 409."""
        return any(planned.is_refused for planned in self.planned_aborts.values())

    def for_request(self, request: str) -> "Statuses":
        """Return the status values of another request of the same route."""
        return Statuses(request, self._route, self._trials)

    # What a row says.

    def done_paths(self, row: Change) -> list[str]:
        """Return the status columns in which a row has the text for done."""
        paths = [path for path, text in _texts_in(row) if text in self.done_values[row.table, path]]
        return [path for path in paths if self.is_status_column(row, path)]

    def is_done(self, row: Change) -> bool:
        """Return whether a row has reached its usual end: by its status, or else by a column such as `paid_at`."""
        if paths := self.usual_status_paths(row):
            return set(paths) <= set(self.done_paths(row))
        # Without a status, each column that the reference runs overwrite must have moved on, as `paid_at` from NULL.
        are_final = []
        for (table, path), intermediate in self._route.intermediate_values.items():
            if table == row.table and intermediate:
                are_final.append(new_value(row, path) not in intermediate)
        return bool(are_final) and all(are_final)

    def unfinished_paths(self, row: Change) -> list[str]:
        """Return the paths at which a row still has an intermediate value, such as "trying"."""
        paths = []
        for path, value in values_in(row):
            column = row.table, path
            # A number that has moved in an old row is no status, because a balance may pass through any value.
            is_amount = row.verb != "new" and row.delta_at(path)
            if value in self._unfinished_values[column] and self.done_values[column] and not is_amount:
                paths.append(path)
        return paths

    def aborted_paths(self, row: Change) -> list[str]:
        """Return the paths at which a row has a text that means neither done nor unfinished, such as "cancelled"."""
        paths = [path for path, text in _texts_in(row) if self._means_aborted((row.table, path), text)]
        return [path for path in paths if has_text(self.done_values[row.table, path])]

    def maybe_aborted_paths(self, row: Change) -> list[str]:
        """Return the paths with a weaker sign of an abort: a time such as `cancelled_at`, or a numeric status."""
        times = [path for path in row.cells if isinstance(new_value(row, path), Moment)]
        # A time that the reference run fills in later, such as `paid_at`, means done.
        has_time_for_done = any(None in self.usual_intermediates(row, path) for path in times)
        if has_time_for_done or self.done_paths(row):
            return []
        filled_in_later = [path for path in times if path in row.passed]
        numbers = [path for path, value in values_in(row) if self._is_number_for_aborted(row, path, value)]
        return filled_in_later + numbers

    def was_done(self, row: Change, path: str) -> bool:
        """Return whether a cell had the value for done before it got its last one."""
        return not self.done_values[row.table, path].isdisjoint(row.passed.get(path, ()))

    def matches_planned_abort(self, row: Change, path: str) -> bool:
        """Return whether a planned abort ends with the same value at this path."""
        return any(new_value(row, path) in each.final_values[row.table, path] for each in self.planned_aborts.values())

    def _means_aborted(self, column: Column, value: Cell) -> bool:
        done = self.done_values[column]
        return bool(done) and value not in done and value not in self._unfinished_values[column]

    def _is_number_for_aborted(self, row: Change, path: str, value: Cell) -> bool:
        column = row.table, path
        if not (isinstance(value, float) and self._means_aborted(column, value)):
            return False
        if row.verb == "new":
            return self.is_status_column(row, path)
        # In an old row, the number may be a balance, which a trial can change several times just like a status. So it
        # counts as a status only if it has an intermediate value in a reference run too.
        return column in self._route.intermediate_values

    # Which columns hold a status. A value for done is not enough, because any constant looks like one, even a currency.

    def is_status_column(self, row: Change, path: str) -> bool:
        """Return whether a column has a value for done, and is overwritten in any run, trial or this row."""
        column = row.table, path
        if not self.done_values[column]:
            return False
        return column in self._overwritten_columns or any(row.passed.get(path, ()))

    def usual_status_paths(self, row: Change) -> list[str]:
        """Return those status columns of a row that have an intermediate text even without a fault.

        That leaves out a column whose text only trials overwrite, such as the name of a worker.
        """
        paths = [path for path in row.cells if self.done_values[row.table, path]]
        return [path for path in paths if has_text(self.usual_intermediates(row, path))]

    def usual_intermediates(self, row: Change, path: str) -> set[Cell]:
        """Return the intermediate values of a column without a fault, including None if it is filled in later."""
        return self._route.intermediate_values[row.table, path]

    def is_aborted_in_place(self, table: str) -> bool:
        """Return whether each planned abort leaves one row in this table, and needs no further row to undo it."""
        return all(aborts_in_place(each, self._done, table) for each in self.planned_aborts.values())

    # What the trials add. These properties read every trial, so they are computed only on demand.

    @cached_property
    def _overwritten_columns(self) -> set[Column]:
        """The columns in which a reference run or a trial has an intermediate value other than NULL."""
        rows = chain.from_iterable(trial.changes for trial in self._trials)
        return {column for column, values in self._intermediates_with(rows).items() if values}

    @cached_property
    def _unfinished_values(self) -> ValuesByColumn:
        """The values that one attempt writes and then overwrites, except those with which a reference run ends."""
        rows = []
        for trial in self._trials:
            # A retry may take up a row that had ended as "failed", which does not make "failed" unfinished.
            is_sent_once = len(trial.answers) == 1
            rows += [row for row in trial.changes if is_sent_once or self._is_of_one_aborted_attempt(row)]
        unfinished = self._intermediates_with(rows)
        for column, values in unfinished.items():
            for outcome in self._route.by_request.values():
                values.difference_update(outcome.final_values[column])
        return unfinished

    def _intermediates_with(self, trial_rows: Iterable[Change]) -> ValuesByColumn:
        """Return the usual intermediate values plus those of these rows, without NULL and rows of earlier requests."""
        intermediates = intermediate_values_of(row for row in trial_rows if not row.is_foreign)
        for column, usual in self._route.intermediate_values.items():
            intermediates[column] |= usual
        for values in intermediates.values():
            values.discard(None)
        return intermediates

    def _is_of_one_aborted_attempt(self, row: Change) -> bool:
        """Return whether a row is new, and no retry has begun it again or finished it."""
        if row.verb != "new":
            return False
        for path, value in values_in(row):
            is_begun_again = value in self.usual_intermediates(row, path)
            is_finished = path in row.passed and value in self.done_values[row.table, path]
            if is_begun_again or is_finished:
                return False
        return True


def _texts_in(row: Change) -> list[tuple[str, str]]:
    return [(path, value) for path, value in values_in(row) if isinstance(value, str)]
