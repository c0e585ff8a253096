"""What the values in a column say about a transaction. No rule knows a word.

    a value                                             means         such as
    with which all reference runs end                          done          "confirmed"
    that a reference run or a trial writes and then replaces   unfinished    "trying", "cancelling"
    any other, in a column that has one for done        given up      "cancelled"

Any constant looks like a word for done, a currency too. So a column is a *state* only if a value in it was seen to be
replaced. A test may send one route twice, once to be turned down. The other reference run then shows what is done.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property

from chaosctl.applications.records.trials import Cell, Change, Moment, ReferenceRun, Trial, route_of
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.applications.reference.rows import ENTRIES, ROW_REFERENCE

Column = tuple[str, str]
_Values = defaultdict[Column, set[Cell]]


class States:
    """Those of one request, by all that a run has recorded and by the trial that is judged."""

    def __init__(self, reference: ReferenceBehavior, request: str, trial: Trial) -> None:
        self._reference = reference
        self._trial = trial
        self._route = [each.name for each in reference.warm_up.requests if route_of(each.name) == route_of(request)]
        self._route = list(filter(self._staged, self._route))
        self.is_known = request in self._route
        """Whether a reference run was read at each commit. Otherwise an unfinished word would pass for an abort."""
        self._ends = {name: self._steady_values(name) for name in (request, *self._route)}
        self._passed = _passed_values(row for name in self._route for row in self.rows_of(name))
        self._trials = [
            each for each in (*reference.trials, trial) if not each.race and each.requests[0] in self._route
        ]

        fullest = max(self._route, key=self._fullness, default=request)
        self.aborting = [name for name in self._route if self._gives_up(name, fullest)]
        """The requests of this route that are undone without any fault."""
        model = fullest if request in self.aborting else request
        self.rows = self.rows_of(model)
        """The changes of a transaction that is done."""
        self.done = self._ends[model].copy()
        self.done |= self._own_arguments(request)

    def of(self, request: str) -> "States":
        return States(self._reference, request, self._trial)

    # Learning.

    def rows_of(self, request: str) -> list[Change]:
        reference_run = self._staged(request)
        return self._reference.scope([request]).own(reference_run.changes) if reference_run else []

    def _staged(self, request: str) -> ReferenceRun | None:
        return next((each for each in self._reference.runs_of([request]) if each.has_stages), None)

    def _steady_values(self, request: str) -> _Values:
        scope = self._reference.scope([request])
        reference_runs = [_final_values(scope.own(each.changes)) for each in self._reference.runs_of([request])]
        steady: _Values = defaultdict(set)
        for column, values in reference_runs[0].items() if reference_runs else ():
            if all(each.get(column) == values for each in reference_runs):
                steady[column] = values
        return steady

    def _own_arguments(self, request: str) -> dict[Column, set[Cell]]:
        """Return what a request has in place of the values for done, only because it asks for something else."""
        ours = {column: values for column, values in self._ends[request].items() if values and self.done[column]}
        other = {column: values for column, values in ours.items() if values.isdisjoint(self.done[column])}
        words = [column for column, values in other.items() if any(map(is_word, values))]
        # The only other word in a row is its state, as in the row that a compensation leaves to refuse its step.
        alone = [column for column in words if [each[0] for each in words].count(column[0]) == 1]
        alone = [column for column in alone if self._is_single_row(request, column[0])]
        return {column: values for column, values in other.items() if column not in (*self._passed, *alone)}

    def _is_single_row(self, request: str, table: str) -> bool:
        """A second row, or one in a table that only an abort writes, may be what undoes the first."""
        others = {row.table for row in self.rows} - {table}
        return [row.table for row in self.rows_of(request) if row.store == "table" and row.table not in others] == [
            table
        ]

    def is_refused(self, request: str) -> bool:
        return self._reference.runs_of([request])[0].answers[0].is_refusal

    def _fullness(self, request: str) -> tuple[bool, int]:
        """An abort may add more rows than a success, but it leaves fewer of the old ones changed."""
        return not self.is_refused(request), sum(row.verb != "new" for row in self.rows_of(request))

    def _gives_up(self, request: str, fullest: str) -> bool:
        if self.is_refused(request):
            return not self.is_refused(fullest)
        if any(row.verb == "changed" and any(map(row.step_at, row.cells)) for row in self.rows_of(request)):
            return False  # It is another way to succeed.
        ours, theirs = self._ends[request], self._ends[fullest]
        states = [column for column, values in self._passed.items() if any(map(is_word, values))]
        return any(theirs[column] and ours[column] - theirs[column] for column in states)

    @cached_property
    def _replaced(self) -> _Values:
        return _passed_values(row for trial in self._trials for row in trial.changes if not row.is_foreign)

    @cached_property
    def _unfinished(self) -> _Values:
        values: _Values = defaultdict(set, {column: set(each) for column, each in self._passed.items()})
        for trial in self._trials:
            # A retry may take a row up again that had ended as "failed". Only a new row is that of one attempt.
            rows = [row for row in trial.changes if len(trial.answers) == 1 or self._is_one_abort(row)]
            for column, passed in _passed_values(row for row in rows if not row.is_foreign).items():
                values[column] |= passed
        for column in values:
            values[column] -= {None}.union(*(ends[column] for ends in self._ends.values()))
        return values

    def _is_one_abort(self, row: Change) -> bool:
        ends = [(self.done[row.table, path], value) for path, value in values_in(row) if path in row.passed]
        is_begun_again = any(value in self._passed.get((row.table, path), ()) for path, value in values_in(row))
        return row.verb == "new" and not is_begun_again and not any(value in done for done, value in ends)

    # Asking.

    def is_state(self, row: Change, path: str) -> bool:
        column = row.table, path
        is_replaced = any(values.get(column, set()) - {None} for values in (self._passed, self._replaced))
        return bool(self.done[column]) and (is_replaced or any(row.passed.get(path, ())))

    def has_reference_runs(self, row: Change, path: str) -> bool:
        """Return whether an abort without any fault ends with this value too."""
        return any(row.cells[path][1] in self._ends[name][row.table, path] for name in self.aborting)

    def has_runs_alone(self, row: Change, path: str) -> bool:
        """Return whether that abort needs no other row to undo this one."""
        return self.has_reference_runs(row, path) and all(
            self._is_single_row(name, row.table) for name in self.aborting
        )

    def unfinished(self, row: Change) -> list[str]:
        """Return the paths at which a row is on its way. A number in an old row is an amount."""
        paths = [path for path, value in values_in(row) if value in self._unfinished[row.table, path]]
        return [path for path in paths if self.done[row.table, path] and not (row.verb != "new" and row.step_at(path))]

    def finished(self, row: Change) -> list[str]:
        """Return the paths at which a row has the word for done in a state."""
        paths = [path for path, value in values_in(row) if is_word(value) and value in self.done[row.table, path]]
        return [path for path in paths if self.is_state(row, path)]

    def other_words(self, row: Change) -> list[str]:
        """Return the paths at which a row has a word that means neither done nor unfinished."""
        paths = [path for path, value in values_in(row) if is_word(value) and self._is_other(row.table, path, value)]
        return [path for path in paths if any(map(is_word, self.done[row.table, path]))]

    def other_signs(self, row: Change) -> list[str]:
        """Return the paths at which a number may be such a word, or a time that was filled in later."""
        late = [path for path in row.cells if None in self._passed.get((row.table, path), ())]
        if self.finished(row) or any(isinstance(row.cells[path][1], Moment) for path in late):
            return []
        times = [path for path, (_old, new) in row.cells.items() if path in row.passed and isinstance(new, Moment)]
        return times + [path for path, value in values_in(row) if self._is_other_number(row, path, value)]

    def _is_other_number(self, row: Change, path: str, value: Cell) -> bool:
        # A trial replaces any balance. So in an old row, a reference run must have moved the number in steps.
        is_state = self.is_state(row, path) if row.verb == "new" else (row.table, path) in self._passed
        return isinstance(value, float) and is_state and self._is_other(row.table, path, value)

    def was_done(self, row: Change, path: str) -> bool:
        return not self.done[row.table, path].isdisjoint(row.passed.get(path, ()))

    def had_given_up(self, row: Change) -> bool:
        """Return whether a row has recorded an abort, before a retry took it up again."""
        words = [(path, value) for path, values in row.passed.items() for value in values if is_word(value)]
        return any(self._is_other(row.table, path, value) for path, value in words)

    def _is_other(self, table: str, path: str, value: Cell) -> bool:
        done = self.done[table, path]
        return bool(done) and value not in done and value not in self._unfinished[table, path]


def is_word(value: Cell) -> bool:
    return isinstance(value, str) and bool(value) and not ROW_REFERENCE.fullmatch(value)


def values_in(row: Change) -> Iterator[tuple[str, Cell]]:
    """Yield the new words and numbers, without those that stand for a whole collection."""
    for path, (_old, new) in row.cells.items():
        is_single = not (path.endswith((ENTRIES, ".length")) or "[]" in path or ".*" in path)
        if is_single and (isinstance(new, float) or is_word(new)):
            yield path, new


def numbers_at(path: str, rows: Sequence[Change]) -> list[float]:
    return [step for row in rows if (step := row.step_at(path))]


def _final_values(rows: Iterable[Change]) -> _Values:
    values: _Values = defaultdict(set)
    for row in rows:
        for path, value in values_in(row):
            values[row.table, path].add(value)
    return values


def _passed_values(rows: Iterable[Change]) -> _Values:
    values: _Values = defaultdict(set)
    for row in rows:
        for path, passed in row.passed.items():
            values[row.table, path].update(passed)
    return values
