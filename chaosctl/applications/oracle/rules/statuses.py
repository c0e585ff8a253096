"""What does the status of a row say about its transaction: is it done, unfinished or aborted?

A *row* here is a `Change`: the old and the new value at each *path*, which is a column or a JSON field. Status values
are never hard-coded. We infer them from the *reference runs*, which have sent the request without a fault:

    a value                                                     means         such as
    with which all reference runs end                           done          "confirmed"
    that a reference run or a trial writes and then replaces    unfinished    "trying", "cancelling"
    any other, in a column that has a value for done            aborted       "cancelled"

Any constant looks like a value for done, even a currency. So a column counts as a *status column* only if a value in it
was seen to be replaced. To see that, the runner reads the data after each commit of one reference run. Those readings
are its *stages*, and `Change.passed` has the values in between.

A scenario may send one *route*, such as `POST /pay`, twice: once to succeed, and once to be turned down, as with a card
that is declined. The second is a *planned abort*, and shows what a correct abort leaves behind.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from functools import cached_property
from itertools import chain

from chaosctl.applications.records.trials import Cell, Change, Moment, ReferenceRun, Trial, route_of
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.applications.reference.comparison import new_value, tables_of
from chaosctl.applications.reference.rows import ENTRIES, ROW_REFERENCE, is_collection

Column = tuple[str, str]
"""A table and a path."""

_Values = defaultdict[Column, set[Cell]]
"""Some values of each column. None is NULL, and an empty set means that the column has no such value."""


class Statuses:
    """The status values of one request, as inferred from all that is recorded and from the trial that is judged."""

    def __init__(self, reference: ReferenceBehavior, request: str, trial: Trial) -> None:
        self._reference = reference
        self._trial = trial
        staged = self._staged_requests(route_of(request))
        self.are_known = request in staged
        """Whether the statuses can be inferred, which takes a reference run with stages.

        Without such a run, an unfinished status would be mistaken for an abort.
        """
        self._final_values = {name: self._constant_final_values(name) for name in (request, *staged)}
        self._replaced_in_runs = _replaced_values(chain.from_iterable(map(self.rows_of, staged)))
        self._trials = [each for each in (*reference.trials, trial) if not each.race and each.requests[0] in staged]

        # Nobody tells us which request of the route succeeds, so we take the likeliest, and compare the others with it.
        most_successful = max(staged, key=self._success_rank, default=request)
        self.planned_aborts = [name for name in staged if self._is_planned_abort(name, most_successful)]
        """The requests of this route that are undone without any fault."""
        successful = most_successful if request in self.planned_aborts else request
        self.done_rows = self.rows_of(successful)
        """The changes of a transaction that is done."""
        self.done_values = self._final_values[successful].copy()
        """The texts and numbers that such a transaction always leaves in each column."""
        # A planned abort borrows these values from the successful request, except where it asks for something else.
        self.done_values |= self._own_arguments(request)

    def for_request(self, request: str) -> "Statuses":
        return Statuses(self._reference, request, self._trial)

    # What a row says.

    def done_paths(self, row: Change) -> list[str]:
        """Return the status columns in which a row has the text for done."""
        paths = [path for path, text in _texts_in(row) if text in self.done_values[row.table, path]]
        return [path for path in paths if self.is_status_column(row, path)]

    def is_done(self, row: Change) -> bool:
        """Return whether a row has reached its usual end.

        If the row has status columns, each must say done. Otherwise we look at the columns that a reference run writes
        in several steps, such as a `paid_at` that is NULL at first. There must be such a column, and none may still
        have an intermediate value.
        """
        if paths := self.usual_status_paths(row):
            return set(paths) <= set(self.done_paths(row))
        replaced_paths = [path for table, path in self._replaced_in_runs if table == row.table]
        later = [path for path in replaced_paths if self.usually_passed(row, path)]
        return bool(later) and all(new_value(row, path) not in self.usually_passed(row, path) for path in later)

    def unfinished_paths(self, row: Change) -> list[str]:
        """Return the paths at which a row has a value that should have been replaced, such as "trying"."""
        paths = []
        for path, value in values_in(row):
            column = row.table, path
            # A number that has moved in an old row is no status, because a balance may pass through any value.
            is_amount = row.verb != "new" and row.step_at(path)
            if value in self._unfinished_values[column] and self.done_values[column] and not is_amount:
                paths.append(path)
        return paths

    def aborted_paths(self, row: Change) -> list[str]:
        """Return the paths at which a row has a text that means neither done nor unfinished, such as "cancelled"."""
        paths = [path for path, text in _texts_in(row) if self._means_aborted((row.table, path), text)]
        return [path for path in paths if _has_text(self.done_values[row.table, path])]

    def maybe_aborted_paths(self, row: Change) -> list[str]:
        """Return the paths with a weaker sign of an abort: a time such as `cancelled_at`, or a numeric status."""
        times = [path for path in row.cells if isinstance(new_value(row, path), Moment)]
        # A time that the reference run fills in later, such as `paid_at`, means done.
        has_time_for_done = any(None in self._replaced_in_runs.get((row.table, path), ()) for path in times)
        if has_time_for_done or self.done_paths(row):
            return []
        filled_in_later = [path for path in times if path in row.passed]
        numbers = [path for path, value in values_in(row) if self._is_number_for_aborted(row, path, value)]
        return filled_in_later + numbers

    def is_status_column(self, row: Change, path: str) -> bool:
        """Return whether a column has a value for done, and some value in it was seen to be replaced."""
        column = row.table, path
        if not self.done_values[column]:
            return False
        replaced = self._replaced_in_runs.get(column, set()) | self._replaced_in_trials.get(column, set())
        # Filling in a NULL replaces nothing. The row itself may be the first to show a replaced value.
        return bool(replaced - {None}) or any(row.passed.get(path, ()))

    def usually_passed(self, row: Change, path: str) -> set[Cell]:
        """Return the values that a column passes through without a fault, including None if it is filled in later."""
        return self._replaced_in_runs.get((row.table, path), set())

    def usual_status_paths(self, row: Change) -> list[str]:
        """Return the status columns of a row in which a text is replaced even without a fault.

        That leaves out a column whose text only trials replace, such as the name of a worker.
        """
        paths = [path for path in row.cells if self.done_values[row.table, path]]
        return [path for path in paths if _has_text(self.usually_passed(row, path))]

    def matches_planned_abort(self, row: Change, path: str) -> bool:
        """Return whether a planned abort ends with the same value at this path."""
        return any(new_value(row, path) in self._final_values[name][row.table, path] for name in self.planned_aborts)

    def is_aborted_in_place(self, table: str) -> bool:
        """Return whether each planned abort leaves one row in this table, and needs no further row to undo it."""
        return all(self._leaves_single_row(name, table) for name in self.planned_aborts)

    def was_done(self, row: Change, path: str) -> bool:
        """Return whether a cell had the value for done before it got its last one."""
        return not self.done_values[row.table, path].isdisjoint(row.passed.get(path, ()))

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
        # counts as a status only if it has passed through another value in a reference run too.
        return column in self._replaced_in_runs

    # Inferring the values for done.

    def rows_of(self, request: str) -> list[Change]:
        """Return the changes of a request without a fault, with their stages."""
        run = self._staged_run(request)
        return self._reference.scope([request]).own(run.changes) if run else []

    def is_refused(self, request: str) -> bool:
        """Return whether a request is refused even without a fault."""
        first_run = self._reference.runs_of([request])[0]
        return first_run.answers[0].is_refusal

    def _staged_requests(self, route: str) -> list[str]:
        """Return the requests of a route that have a reference run with stages."""
        names = [each.name for each in self._reference.warm_up.requests if route_of(each.name) == route]
        return [name for name in names if self._staged_run(name)]

    def _staged_run(self, request: str) -> ReferenceRun | None:
        return next((run for run in self._reference.runs_of([request]) if run.has_stages), None)

    def _constant_final_values(self, request: str) -> _Values:
        """Return the values of the columns that end the same in all reference runs of a request."""
        scope = self._reference.scope([request])
        values_by_run = [_values_by_column(scope.own(run.changes)) for run in self._reference.runs_of([request])]
        constant: _Values = defaultdict(set)
        if not values_by_run:
            return constant
        first, *others = values_by_run
        for column, values in first.items():
            if all(other.get(column) == values for other in others):
                constant[column] = values
        return constant

    def _success_rank(self, request: str) -> tuple[bool, int]:
        """Return a key that is highest for a success. An abort may add more rows, but it changes fewer old ones."""
        changed_old_rows = sum(row.verb != "new" for row in self.rows_of(request))
        return not self.is_refused(request), changed_old_rows

    def _is_planned_abort(self, request: str, successful: str) -> bool:
        """Return whether a request is refused, or ends with another status value, where `successful` does not."""
        if self.is_refused(request):
            return not self.is_refused(successful)
        if any(moves_amount(row) for row in self.rows_of(request)):
            # An abort leaves balances as they were, so this request is another kind of success.
            return False
        for column, replaced in self._replaced_in_runs.items():
            done = self._final_values[successful][column]
            other_values = self._final_values[request][column] - done
            # This is a status column, in which a success ends with "paid" and this request with "declined".
            if _has_text(replaced) and done and other_values:
                return True
        return False

    def _own_arguments(self, request: str) -> dict[Column, set[Cell]]:
        """Return the values in which a planned abort differs only because it asks for something else.

        An order for a product that is sold out has another product name, for example, and that name is no status.
        """
        different = {}
        for column, values in self._final_values[request].items():
            done = self.done_values[column]
            if values and done and values.isdisjoint(done):
                different[column] = values
        text_counts = Counter(table for (table, _path), values in different.items() if _has_text(values))

        arguments = {}
        for (table, path), values in different.items():
            # If a single row differs in just one text, that text is its status, even if it was never replaced.
            is_only_text = _has_text(values) and text_counts[table] == 1 and self._leaves_single_row(request, table)
            if not is_only_text and (table, path) not in self._replaced_in_runs:
                arguments[table, path] = values
        return arguments

    def _leaves_single_row(self, request: str, table: str) -> bool:
        """Return whether a request leaves one row in this table, and none in a table that only an abort writes."""
        other_tables = tables_of(self.done_rows) - {table}
        written = [row.table for row in self.rows_of(request) if row.store == "table" and row.table not in other_tables]
        return written == [table]

    # Inferring the values for unfinished.

    @cached_property
    def _replaced_in_trials(self) -> _Values:
        rows = chain.from_iterable(trial.changes for trial in self._trials)
        return _replaced_values(row for row in rows if not row.is_foreign)

    @cached_property
    def _unfinished_values(self) -> _Values:
        """The values that a single attempt writes and replaces, and with which no reference run ends.

        Trials count too, because a status such as "cancelling" appears only after a fault. The rows of earlier requests
        (`is_foreign`) do not count.
        """
        rows = []
        for trial in self._trials:
            # A retry may take up a row that had ended as "failed", which does not make "failed" unfinished.
            is_sent_once = len(trial.answers) == 1
            rows += [row for row in trial.changes if is_sent_once or self._is_of_one_aborted_attempt(row)]
        unfinished = _replaced_values(row for row in rows if not row.is_foreign)
        for column, values in self._replaced_in_runs.items():
            unfinished[column] |= values

        for column, values in unfinished.items():
            values.discard(None)
            for final_values in self._final_values.values():
                values.difference_update(final_values[column])
        return unfinished

    def _is_of_one_aborted_attempt(self, row: Change) -> bool:
        """Return whether a row is new, and no retry has begun it again or finished it."""
        if row.verb != "new":
            return False
        for path, value in values_in(row):
            is_begun_again = value in self._replaced_in_runs.get((row.table, path), ())
            is_finished = path in row.passed and value in self.done_values[row.table, path]
            if is_begun_again or is_finished:
                return False
        return True


def is_text(value: Cell) -> bool:
    """Return whether a value is a text that could be a status, so neither empty nor a foreign key."""
    return isinstance(value, str) and bool(value) and not ROW_REFERENCE.fullmatch(value)


def values_in(row: Change) -> Iterator[tuple[str, Cell]]:
    """Yield the new texts and numbers of a row with their paths, except those that stand for a whole collection."""
    for path, (_old, new) in row.cells.items():
        if is_collection(path) or path.endswith((ENTRIES, ".length")):
            continue
        if isinstance(new, float) or is_text(new):
            yield path, new


def moves_amount(row: Change) -> bool:
    """Return whether a change raises or lowers a number in an old row, such as a balance."""
    return row.verb == "changed" and any(row.step_at(path) for path in row.cells)


def _texts_in(row: Change) -> list[tuple[str, str]]:
    return [(path, value) for path, value in values_in(row) if isinstance(value, str)]


def _has_text(values: Iterable[Cell]) -> bool:
    return any(is_text(value) for value in values)


def _values_by_column(rows: Iterable[Change]) -> _Values:
    values: _Values = defaultdict(set)
    for row in rows:
        for path, value in values_in(row):
            values[row.table, path].add(value)
    return values


def _replaced_values(rows: Iterable[Change]) -> _Values:
    values: _Values = defaultdict(set)
    for row in rows:
        for path, passed in row.passed.items():
            values[row.table, path].update(passed)
    return values
