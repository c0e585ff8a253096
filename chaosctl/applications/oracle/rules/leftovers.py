"""Judges what a transaction leaves if it gives up, as TCC, a saga and XA do. `states.py` reads its words.

H. Garcia-Molina and K. Salem, "Sagas" (SIGMOD 1987): either all steps are done, or each that was done is compensated.

    it leaves                                                               that is
    a *record*: a row whose state has a word for giving up                  right
    entries of a ledger whose amounts cancel out                            right
    a log without amounts, written together with work that was undone       right
    a record that replaces the word for done: "refunded", "refund_failed"   a doubt, unless an amount is back too
    a usual row or call beside an unusual one: a charge and a refund?       a doubt
    a usual row that may belong to the record: an item of the order?        a doubt
    any other usual row or call, an amount that has moved, unfinished work  wrong

The user is asked about the doubts of each ending, unless an abort without any fault has the same.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from enum import Enum, auto
from math import fsum

from chaosctl.applications.oracle.rules.statuses import States, is_word, numbers_at, values_in
from chaosctl.applications.records.trials import Change, Moment
from chaosctl.applications.reference.comparison import by_kind, kind_of
from chaosctl.applications.reference.rows import CALL_LABEL, DIGEST_MARK


class Grade(Enum):
    """What a row that is left says about an abort."""

    RIGHT = auto()
    DOUBT = auto()
    WRONG = auto()


class Remains:
    """The `rows` that are left beside the work of the attempts that were done."""

    def __init__(self, rows: Sequence[Change], states: States) -> None:
        self.rows = rows
        self._states = states
        self._usual = by_kind(states.rows)
        self.records = list(filter(self._is_record, rows))
        self.possible_records = [row for row in rows if row in self.records or self._may_be_record(row)]
        self._others = by_kind(row for row in rows if row not in self.possible_records)
        self.unusual = [row for row in rows if row not in self.possible_records and self._is_unusual(row)]

    @property
    def is_evident(self) -> bool:
        """Whether the application has plainly tried to undo something."""
        return bool(self.records) or any(map(self._reversed_amounts, self.unusual))

    @property
    def is_possible(self) -> bool:
        has_other_word = any(self._usual[kind_of(row)] for row in self.unusual)
        return has_other_word or self.may_break_promise

    @property
    def may_break_promise(self) -> bool:
        """Whether it may be an abort even after an answer of success. One odd word is none."""
        usual = [row for row in self.rows if row not in self.unusual]
        return bool(self.possible_records) or any(map(self._has_counterpart, usual))

    def graded(self, grade: Grade) -> list[Change]:
        return [row for row in self.rows if self._grade(row) is grade]

    def _grade(self, row: Change) -> Grade:
        if row in self.possible_records:
            return self._grade_of_record(row)
        if self._states.unfinished(row) or row.verb == "gone" or self._is_surplus_refund(row):
            return Grade.WRONG
        if row.verb == "changed":
            paths = row.cells.keys() - self._states.other_words(row)
            return Grade.DOUBT if self.are_notes(row, paths) else Grade.WRONG
        if grade := self._grade_of_ledger(row):
            return grade
        if self._is_decision(row) or self._is_barrier(row):
            return Grade.RIGHT
        is_open = row in self.unusual or self._has_counterpart(row) or self._may_belong_to_record(row)
        return Grade.DOUBT if is_open else Grade.WRONG

    # Records.

    def _is_record(self, row: Change) -> bool:
        """A word that was never seen to change counts if a reference run gives up with it, in place of the usual row."""
        states = self._states
        return any(states.is_state(row, path) or states.has_runs_alone(row, path) for path in states.other_words(row))

    def _may_be_record(self, row: Change) -> bool:
        is_on_its_way = any(is_word(row.cells[path][1]) for path in self._states.unfinished(row))
        return bool(self._states.other_signs(row)) and not is_on_its_way

    def _grade_of_record(self, row: Change) -> Grade:
        states = self._states
        moved = [path for path, (old, _new) in row.cells.items() if isinstance(old, float)]
        if row not in self.records:
            return Grade.DOUBT
        if moved:
            return Grade.DOUBT if all(self._may_count(row, path) for path in moved) else Grade.WRONG
        # A second state may name the step at which it gave up, or say that the money is still taken.
        has_second_state = any(is_word(row.cells[path][1]) for path in states.unfinished(row) + states.finished(row))
        return Grade.DOUBT if has_second_state or self._may_be_failed_refund(row) else Grade.RIGHT

    def _may_be_failed_refund(self, row: Change) -> bool:
        """Only a new word says that the work of this row was taken back, and no amount shows it."""
        states = self._states
        is_new = any(
            states.was_done(row, path) and not states.has_reference_runs(row, path) for path in states.other_words(row)
        )
        return is_new and not self._has_amount_back(row)

    def _has_amount_back(self, row: Change) -> bool:
        """Return whether the commit of such a row moves an amount, which is now as before."""
        for usual in self._undone_companions(row):
            is_balance = usual.verb == "changed" and any(map(usual.step_at, usual.cells))
            if is_balance or any(map(self._reversed_amounts, self._others[kind_of(usual)])):
                return True
        return False

    def _is_decision(self, row: Change) -> bool:
        """A coordinator logs "abort" in place of "commit", and all other work is gone.

        With an amount it may be a refund, unless the row usually waits for its word.
        """
        has_other_work = any(each.table != row.table for each in self._states.rows)
        is_alone = all(each.table == row.table and self._states.other_words(each) for each in self.rows)
        is_single = row.store == "table" and len(self._usual[kind_of(row)]) == 1
        if not (has_other_work and is_alone and is_single):
            return False
        passed = self._usual[kind_of(row)][0].passed
        return not self._numbers(row) or all(None in passed.get(path, ()) for path in self._states.other_words(row))

    def are_notes(self, row: Change, paths: Iterable[str]) -> bool:
        """Return whether an abort may leave these cells in a row: a time, the text of an error, or a version."""
        usual = {path for each in self._usual[kind_of(row)] for path in each.cells}
        for path in paths:
            old, new = row.cells.get(path, (None, None))
            is_text = isinstance(new, str) and not old and path not in usual
            is_time = isinstance(new, Moment) and (path not in usual or len(usual) > len(row.cells))
            if not (is_text or is_time or self._may_count(row, path)):
                return False
        return True

    def _may_count(self, row: Change, path: str) -> bool:
        """Return whether a number has risen that usually rises by one with each change to the rest of its row."""
        usual = [each for each in self._usual[kind_of(row)] if len(list(values_in(each))) > 1]
        counts_writes = any(each.step_at(path) == 1 + len(each.passed.get(path, ())) for each in usual)
        return row.step_at(path) > 0 and counts_writes

    # Compensation by new rows and calls.

    def _is_unusual(self, row: Change) -> bool:
        is_odd = not self._usual[kind_of(row)] or self._reversed_amounts(row)
        return bool(self._states.other_words(row) or (row.verb == "new" and is_odd))

    def _numbers(self, row: Change) -> list[str]:
        """Return the paths of the numbers that are no IDs."""
        return [path for path in row.cells if row.step_at(path) and self._states.done[row.table, path]]

    def _has_amount(self, row: Change) -> bool:
        """A log may number its steps."""
        return any(abs(row.step_at(path)) > len(self._usual[kind_of(row)]) for path in self._numbers(row))

    def _reversed_amounts(self, row: Change) -> list[str]:
        """Return the paths at which a new row has a usual amount with the other sign, and is no usual row."""
        done, has_word = self._states.done, self._states.other_words(row)
        paths = [path for path in self._numbers(row) if -row.step_at(path) in done[row.table, path]]
        paths = [path for path in paths if has_word or row.step_at(path) not in done[row.table, path]]
        return paths if row.verb == "new" else []

    def _grade_of_ledger(self, row: Change) -> Grade | None:
        """Return None unless the amounts in the row's table have signs."""
        entries = self._others[kind_of(row)]
        undoing = [each for each in entries if each in self.unusual]
        paths = {path for each in undoing for path in self._reversed_amounts(each)}
        paths |= {path for path in self._numbers(row) if cancel_out(numbers_at(path, self._usual[kind_of(row)]))}
        if not paths or row.store != "table":
            return None
        if not all(cancel_out(numbers_at(path, entries)) for path in paths):
            return Grade.WRONG
        # Both halves of a transfer cancel out too.
        if len(entries) == 2 * len(undoing):
            return Grade.RIGHT
        return Grade.DOUBT if undoing or self.records else Grade.WRONG

    def _is_surplus_refund(self, row: Change) -> bool:
        """A refund in double entry cancels out by itself. So count those that the scenario's own abort writes too."""
        states, entries = self._states, self._others[kind_of(row)]
        refunds = [
            each
            for each in filter(self._reversed_amounts, entries)
            if any(states.has_reference_runs(each, path) for path in states.other_words(each))
        ]
        return row in refunds and 2 * len(refunds) > len(entries)

    def _has_counterpart(self, row: Change) -> bool:
        """Return whether an unusual row or call may undo this one: in the same place, or in a table of its own."""
        amounts = {abs(row.step_at(path)) for path in self._numbers(row)}
        for other in self.unusual:
            is_apart = other.store == row.store == "table" and not self._usual[kind_of(other)]
            is_related = self.records or any(abs(other.step_at(path)) in amounts for path in other.cells)
            if other.table == row.table or (is_apart and is_related):
                return True
        return False

    def _is_log(self, row: Change) -> bool:
        return len({each.stage for each in self._usual[kind_of(row)]}) > 1 and not self._has_amount(row)

    def _is_barrier(self, row: Change) -> bool:
        """A participant notes each phase in the commit that does its work. So that work shows what is undone."""
        rows = self._others[kind_of(row)]
        has_cancel = any(each in self.unusual for each in rows)
        return has_cancel and not any(map(self._has_amount, rows)) and self._has_amount_back(row)

    def _undone_companions(self, row: Change) -> list[Change]:
        """Return the usual changes that are committed with such a row, and of which nothing is left but a record."""
        stages = {each.stage for each in self._usual[kind_of(row)]} - {0}
        together = [each for each in self._states.rows if each.stage in stages and each.table != row.table]
        return [each for each in together if self._is_undone(self._others[kind_of(each)])]

    def _is_undone(self, rows: list[Change]) -> bool:
        return all(
            self.are_notes(row, row.cells) if row.verb == "changed" else self._has_counterpart(row) for row in rows
        )

    def _may_belong_to_record(self, row: Change) -> bool:
        """A mail cannot be taken back. A row with an unusual number may keep the status of the answer."""
        if not (self.possible_records or self.is_evident) or self._is_undone_in_reference_runs(row):
            return False
        has_other_number = any(
            row.step_at(path) not in self._states.done[row.table, path] for path in self._numbers(row)
        )
        is_note = row.store in ("mail", "effect") or row.expires or has_other_number or self._is_log(row)
        return is_note or self._is_outside_steps(row) or bool(self._undone_companions(row))

    def _is_undone_in_reference_runs(self, row: Change) -> bool:
        """Return whether an abort without any fault takes the one such row back, by its state or by its amount."""
        for request in self._states.aborting if len(self._usual[kind_of(row)]) == 1 else ():
            rows = by_kind(self._states.rows_of(request))[kind_of(row)]
            is_reversed = any(cancel_out(numbers_at(path, rows)) for path in self._numbers(row))
            if is_reversed or any(
                set(self._states.other_words(each)) & set(self._states.finished(row)) for each in rows
            ):
                return True
        return False

    def _is_outside_steps(self, row: Change) -> bool:
        """An idempotency key is written before the first state, and the row of an inbox with the last."""
        with_states = [each for each in self._states.rows if self._states.finished(each) and each.passed]
        first = min((each.stage for each in with_states), default=0)
        last = {each.last_stage for record in self.records for each in self._usual[kind_of(record)] if each.passed}
        return any(each.stage and (each.stage < first or each.stage in last) for each in self._usual[kind_of(row)])

    # Naming.

    def name(self, rows: Iterable[Change], *, with_amounts: bool = True) -> str:
        """Return a text that is the same for the same ending in each run, and another for any other."""
        counts = Counter(self._name_of_row(row, with_amounts=with_amounts) for row in rows)
        return ", ".join(name if count == 1 else f"{count} x {name}" for name, count in sorted(counts.items()))

    def _name_of_row(self, row: Change, *, with_amounts: bool) -> str:
        marks = self._states.other_words(row) + self._states.other_signs(row)
        parts = [path for path in marks if isinstance(row.cells[path][1], Moment)]
        for path, value in sorted(values_in(row)):
            if isinstance(value, str):
                parts += self._name_of_word(row, path, value, is_other=path in marks)
            elif path in marks or (with_amounts and self._is_amount(row, path)):
                parts.append(f"{path} {value:.12g}")
            elif row.verb == "changed":
                parts.append(path)
        return f"{row.table} ({', '.join(parts)})" if parts else row.table

    def _name_of_word(self, row: Change, path: str, word: str, *, is_other: bool) -> list[str]:
        """Leave out what never differs. A digest is another in each run."""
        if DIGEST_MARK in word:
            return [f"another {path}"] if is_other else []
        may_differ = len(self._states.done[row.table, path]) > 1 or self._states.is_state(row, path)
        return [word] if is_other or may_differ or path == CALL_LABEL else []

    def _is_amount(self, row: Change, path: str) -> bool:
        """Where no reference run has a number, it may be an ID. It is none if the reference runs have it elsewhere."""
        if row.verb != "new" or numbers_at(path, self._usual[kind_of(row)]):
            return row.verb == "new" and path in self._numbers(row)
        amounts = {abs(each.step_at(other)) for each in self._states.rows for other in self._numbers(each)}
        return abs(row.step_at(path)) in amounts - {1}


def cancel_out(amounts: Sequence[float]) -> bool:
    return bool(amounts) and not round(fsum(amounts), 6)
