"""Sorts the differences between a trial and a reference run. Each rule takes away only what it explains.

An *excuse* follows from the recording: that difference is right. A *doubt* may be right or a bug, as a new row may be
the log of an error or a refund beside delivered goods. The user is asked about those. All that is left is wrong.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from chaosctl.applications.records.trials import Change, Moment, Trial, WarmUp
from chaosctl.applications.reference.behavior import Scope, is_among
from chaosctl.applications.reference.comparison import Comparison, Mismatch, by_kind, cells_at, kind_of
from chaosctl.applications.reference.rows import CALL_LABEL

MAX_DRAWN_TOKENS = 1000

Rule = Callable[[Mismatch], Iterator[Change]]


@dataclass
class Tolerances:
    """For one trial and one reference run, whose changes are `usual`."""

    trial: Trial
    usual: list[Change]
    warm_up: WarmUp
    scope: Scope
    comparison: Comparison

    def apply(self, mismatch: Mismatch) -> tuple[Mismatch, list[str]]:
        """Return what is not excused, and the remarks on the rest."""
        rules: dict[Rule, str] = {
            self._fleeting_keys: "",
            self._empty_caches: "",
            self._allowed_duplicates: "",
            self._gaps_in_sequences: "",
            self._skipped_tokens: "a fencing token in {} skips a number",
            self._unused_tokens: "a fencing token in {} is drawn and not used",
            self._second_mails: "after a fault, a mail to {} is sent again",
            self._counted_attempts: "a job in {} counts its attempts",
        }
        remarks = []
        for rule, remark in rules.items():
            tolerated = list(rule(mismatch))
            mismatch = mismatch.without(tolerated)
            if tolerated and remark:
                remarks.append(remark.format(", ".join(sorted({change.table for change in tolerated}))))
        return mismatch, remarks

    def without_doubts(self, mismatch: Mismatch) -> Mismatch:
        """Return what is wrong for certain."""
        for rule in (self._expiring_keys, self._keys_that_may_be_caches, self._notes_in_jobs, self._records_of_failure):
            mismatch = mismatch.without(rule(mismatch))
        return mismatch

    # Excuses.

    def _fleeting_keys(self, mismatch: Mismatch) -> Iterator[Change]:
        """A key that may expire during a trial may be there or not."""
        return (change for change in self._expiring_keys(mismatch) if change.is_fleeting)

    def _empty_caches(self, mismatch: Mismatch) -> Iterator[Change]:
        """A cache may be empty at any time. If it expires, it may also be filled."""
        surplus, missing = (list(filter(self.scope.is_cache, side)) for side in mismatch)
        filled, emptied = ({each.table for each in surplus if each.verb == verb} for verb in ("new", "gone"))
        expected = {each.table for each in missing}
        for change in surplus:
            if change.verb == "gone" or (change.verb == "new" and change.expires and change.table not in expected):
                yield change
        for change in missing:
            if change.table in emptied or (change.verb == "new" and change.table not in filled):
                yield change

    def _allowed_duplicates(self, mismatch: Mismatch) -> Iterator[Change]:
        """An effect with `times = "at-least-once"` may repeat, and so may the rows and calls that its query reads."""
        for name, effect in self.warm_up.effects.items():
            repeats = [each for each in self._copies(mismatch) if (each.store, each.table) == ("effect", name)]
            if effect.may_repeat and repeats:
                yield from repeats
                for table in effect.tables:
                    rows = [each for each in self._copies(mismatch) if each.store != "effect"]
                    yield from [each for each in rows if is_among(each.table, [table])][: len(repeats)]

    def _gaps_in_sequences(self, mismatch: Mismatch) -> Iterator[Change]:
        """A number that is always the key of a table's newest row is no counter, also without a foreign key."""
        for found, usual, paths in self._pairs(mismatch):
            if not found.newest_of:
                continue
            reference_runs = [row for rows in self.comparison.rows(kind_of(found)) for row in rows]
            rows_by_path = {
                path: [found, usual, *(row for row in reference_runs if path in row.cells)] for path in paths
            }
            if all(map(_names_newest_row, rows_by_path, rows_by_path.values())):
                yield from (found, usual)

    def _skipped_tokens(self, mismatch: Mismatch) -> Iterator[Change]:
        """An attempt that fails has drawn a fencing token too. Columns that copy the token are then higher as well."""
        tokens = self.warm_up.tokens
        drawn, usually_drawn = (_numbers_drawn(tokens, rows) for rows in (self.trial.changes, self.usual))
        may_have_drawn_none = any(answer.is_error or answer.is_refusal for answer in self.trial.answers)

        def is_token(found: Change, usual: Change, path: str) -> bool:
            new, usual_new = (each.cells.get(path, (None, None))[1] for each in (found, usual))
            is_copy = new in drawn and usual_new in usually_drawn and found.step_at(path) > usual.step_at(path)
            is_lost_count = found.step_at(path) < usual.step_at(path) and not may_have_drawn_none
            return is_copy or ((found.table, path) in tokens and not is_lost_count)

        for found, usual, paths in self._pairs(mismatch) if tokens else ():
            if paths and all(is_token(found, usual, path) for path in paths):
                yield from (found, usual)

    def _unused_tokens(self, mismatch: Mismatch) -> Iterator[Change]:
        """The token may be all that such an attempt leaves in a row."""
        tokens, replaced = self.warm_up.tokens, set(map(kind_of, mismatch.missing))
        for found in (row for row in mismatch.surplus if kind_of(row) not in replaced):
            cells = {(found.table, path) for path in found.cells if path != "expires"}
            if cells and cells <= tokens:
                yield found

    def _second_mails(self, mismatch: Mismatch) -> Iterator[Change]:
        """SMTP has no idempotency key. Whoever does not know whether a mail has arrived must send it again."""
        trial = self.trial
        is_only_held = trial.has_stalled_leader or (trial.is_failover and not trial.hits_active_replica)
        if trial.has_broken_something and not is_only_held:
            yield from (change for change in self._copies(mismatch) if change.store == "mail")

    def _counted_attempts(self, mismatch: Mismatch) -> Iterator[Change]:
        """The row of a job may count its retry in one column, and then also note the error and the next try."""
        for found, usual, paths in self._pairs(mismatch):
            counts = [path for path in paths if _counts_further(found, usual, path)]
            if len(counts) == 1 and is_among(found.table, self.scope.queues) and self._has_notes(found, usual, paths):
                yield from (found, usual)

    # Doubts.

    def _expiring_keys(self, mismatch: Mismatch) -> Iterator[Change]:
        """A key that expires may be a cache or a session. But a counter, such as a rate limit, must win a race."""
        kept = {each.table for each in mismatch.surplus if not each.expires}  # It may have lost its expiry.
        for found, usual, _paths in self._pairs(mismatch) if self.trial.race else ():
            if all(isinstance(each.cells.get("value", (0, ""))[1], float) for each in (found, usual)):
                kept.add(found.table)
        yield from (each for each in mismatch.changes if each.expires and each.table not in kept)

    def _keys_that_may_be_caches(self, mismatch: Mismatch) -> Iterator[Change]:
        """A request looks for a key, reads a table, and writes the key. So it does for a cache, and for a basket."""
        wrong = {change.table for change in mismatch.surplus}
        lost = [each for each in mismatch.missing if (each.store, each.verb) == ("redis", "new")]
        for request in map(self.warm_up.request, self.trial.requests) if lost else ():
            if any(is_among(table, request.reads) for table in self.warm_up.tables):
                yield from (each for each in lost if is_among(each.table, request.reads) and each.table not in wrong)

    def _notes_in_jobs(self, mismatch: Mismatch) -> Iterator[Change]:
        """A row in a table that is polled may be a job that notes its retry, or an order that notes a refund."""
        for found, usual, paths in self._pairs(mismatch):
            if is_among(found.table, self.warm_up.polled) and self._has_notes(found, usual, paths):
                yield from (found, usual)

    def _records_of_failure(self, mismatch: Mismatch) -> Iterator[Change]:
        """Only an error path makes this row or call.

        If the work is not done and the last retry is refused, there is no doubt: it is a lock that nobody releases.
        """
        answers = self.trial.answers
        is_locked_out = not self.trial.race and len(answers) > 1 and answers[-1].is_refusal
        if is_locked_out and (mismatch.missing or not self.usual):
            return
        replaced = set(map(kind_of, mismatch.missing))
        for change in mismatch.surplus:
            if change.verb == "new" and kind_of(change) not in replaced and self._is_unlike_reference_runs(change):
                yield change

    def _is_unlike_reference_runs(self, change: Change) -> bool:
        """Return whether no reference run adds such a row, or the program has given it a word of its own after the fault."""
        kind = kind_of(change)
        rows = [row for reference_run in self.comparison.rows(kind) for row in reference_run]
        if not rows:
            return True
        is_marked = change.store == "mail" or is_among(change.table, self.trial.first_attempt.written_after_fault)
        return any(
            isinstance(pair[1], str) and self.comparison.is_whole(kind, path) and pair not in cells_at(path, rows)
            for path, pair in change.cells.items()
            if is_marked or path == CALL_LABEL
        )

    # What the rules share.

    def _has_notes(self, found: Change, usual: Change, paths: list[str]) -> bool:
        """Return whether the request's own row differs only as a retry would make it. A shared total is no such row."""
        is_own_row = found.verb == "new" or (found.has_own_id and is_among(found.table, self.scope.queues))
        are_notes = all(_counts_further(found, usual, path) or _is_note(found, usual, path) for path in paths)
        return self.trial.has_broken_something and is_own_row and are_notes

    def _copies(self, mismatch: Mismatch) -> list[Change]:
        """Return the surplus changes that look like one of the reference run's."""
        new = [change for change in mismatch.surplus if change.verb == "new"]
        usual = set(map(self.comparison.signature, self.usual if new else ()))
        return [change for change in new if self.comparison.signature(change) in usual]

    def _pairs(self, mismatch: Mismatch) -> Iterator[tuple[Change, Change, list[str]]]:
        """Yield surplus changes, each with a missing one that is probably the same row, and where they differ."""
        missing = by_kind(reversed(mismatch.missing))
        for found in mismatch.surplus:
            if alike := missing[kind_of(found)]:
                usual = alike.pop()
                yield found, usual, self.comparison.different_paths(found, usual)


def _numbers_drawn(tokens: set[tuple[str, str]], rows: list[Change]) -> set[float]:
    """Return the values through which these counters have gone."""
    numbers: set[float] = set()
    for row in rows:
        for path, (_old, new) in row.cells.items():
            if (row.table, path) in tokens and isinstance(new, float):
                numbers.update(new - back for back in range(int(min(row.step_at(path), MAX_DRAWN_TOKENS))))
    return numbers


def _names_newest_row(path: str, rows: list[Change]) -> bool:
    return bool(set.intersection(*(set(row.newest_of.get(path, ())) for row in rows)))


def _counts_further(found: Change, usual: Change, path: str) -> bool:
    """Return whether a number that usually rises by 0 or 1 has risen by more."""
    step, usual_step = (each.step_at(path) for each in (found, usual))
    return usual_step in (0, 1) and step > usual_step


def _is_note(found: Change, usual: Change, path: str) -> bool:
    """Return whether a cell has a text where it is usually empty, or another time."""
    (old, new), (_, usual_new) = (each.cells.get(path, (None, None)) for each in (found, usual))
    return isinstance(new, Moment) or (isinstance(new, str) and not old and not usual_new)
