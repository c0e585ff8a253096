"""Which differences from a reference run does the recording show to be harmless? An empty cache is an example.

Each rule is one method, which yields the changes that it explains. A change is *surplus* if only the trial has it, and
*missing* if only the reference run has it. A row with a wrong value is both, so a rule yields both of its versions.

A *reference run* has sent the request without a fault. A Redis key, a mail and a result of the user's query in
`[expect.effects]` are rows too: their `store` says which, and their `table` is the name of the key, stub or effect.

We keep a rule only as long as some recorded trial of a real program needs it
(tests/applications/oracle/test_special_cases.py). The user decides on all other differences.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.records.warm_up import WarmUp
from chaosctl.applications.reference.behavior import RequestScope
from chaosctl.applications.reference.comparison import (
    DataComparison,
    Mismatch,
    by_kind,
    kind_of,
    kinds_of,
    new_value,
    tables_of,
)
from chaosctl.applications.reference.table_names import is_among

MAX_DRAWN_TOKENS = 1000
"""Bounds the work in `_numbers_drawn` if a counter has jumped far."""

Rule = Callable[[Mismatch], Iterator[Change]]


@dataclass
class Tolerances:
    """The rules, applied to one trial and to the `expected` changes of one correct way to end."""

    trial: Trial
    expected: list[Change]
    warm_up: WarmUp
    scope: RequestScope
    comparison: DataComparison

    def without_tolerated(self, mismatch: Mismatch) -> tuple[Mismatch, list[str]]:
        """Return the differences that are not tolerated, and the report's remarks on those that are."""
        # In a remark, `{}` stands for the tables. A rule with an empty remark is not mentioned in the report.
        remark_by_rule: dict[Rule, str] = {
            self._short_lived_keys: "",
            self._empty_caches: "",
            self._allowed_duplicates: "",
            self._gaps_in_sequences: "",
            self._skipped_tokens: "a fencing token in {} skips a number",
            self._resent_mails: "after a fault, a mail to {} is sent again",
        }
        remarks = []
        for rule, remark in remark_by_rule.items():
            if tolerated := list(rule(mismatch)):
                mismatch = mismatch.without(tolerated)
                if remark:
                    remarks.append(remark.format(", ".join(sorted(tables_of(tolerated)))))
        return mismatch, remarks

    # The rules.

    def _short_lived_keys(self, mismatch: Mismatch) -> Iterator[Change]:
        """Yield the keys that expire so soon that they may be gone by the end of a trial.

        Two differences are not tolerated even in such a key: the key has lost its expiry, or it is a counter, such as a
        rate limit, and has a wrong value after a race.
        """
        wrong_keys = tables_of(change for change in mismatch.surplus if not change.expires)
        if self.trial.race:
            for actual, expected, _paths in self._pairs(mismatch):
                if isinstance(new_value(actual, "value"), float) and isinstance(new_value(expected, "value"), float):
                    wrong_keys.add(actual.table)
        for change in mismatch.changes:
            if change.expires and change.is_fleeting and change.table not in wrong_keys:
                yield change

    def _empty_caches(self, mismatch: Mismatch) -> Iterator[Change]:
        """Yield the cache keys that are absent, or that are extra and will expire. A wrong value is not tolerated."""
        surplus = [change for change in mismatch.surplus if self.scope.is_cache(change)]
        missing = [change for change in mismatch.missing if self.scope.is_cache(change)]
        evicted = [change for change in surplus if change.verb == "gone"]
        filled = [change for change in surplus if change.verb == "new"]
        # A key that is both expected and filled has a wrong value, so neither of its two versions is yielded.
        expected_keys, evicted_keys, filled_keys = tables_of(missing), tables_of(evicted), tables_of(filled)

        yield from evicted
        for change in filled:
            if change.expires and change.table not in expected_keys:
                yield change
        for change in missing:
            was_never_filled = change.verb == "new" and change.table not in filled_keys
            if was_never_filled or change.table in evicted_keys:
                yield change

    def _allowed_duplicates(self, mismatch: Mismatch) -> Iterator[Change]:
        """Yield the repeats of each effect with `times = "at-least-once"`.

        A repeat also shows in the tables from which the effect is read. So each repeat excuses one duplicate row there.
        """
        for name, effect in self.warm_up.effects.items():
            if not effect.may_repeat:
                continue
            duplicates = self._duplicates(mismatch)
            repeats = [each for each in duplicates if each.store == "effect" and each.table == name]
            yield from repeats
            for table in effect.tables:
                rows = [each for each in duplicates if each.store != "effect" and is_among(each.table, [table])]
                yield from rows[: len(repeats)]

    def _gaps_in_sequences(self, mismatch: Mismatch) -> Iterator[Change]:
        """Yield the rows that differ only in a number such as `last_order_id`, which points to a table's newest row.

        It looks like a counter that rises by 1, but it rises by 2 after a rollback has used up a key.
        """
        for actual, expected, paths in self._pairs(mismatch):
            if actual.newest_of and all(self._points_to_newest_row(actual, expected, path) for path in paths):
                yield from (actual, expected)

    def _points_to_newest_row(self, actual: Change, expected: Change, path: str) -> bool:
        """Return whether the number at `path` is the newest key of one table, in the trial and all reference runs."""
        reference_rows = [row for row in self.comparison.reference_rows(kind_of(actual)) if path in row.cells]
        tables = set(actual.newest_of.get(path, ()))
        for row in (expected, *reference_rows):
            tables.intersection_update(row.newest_of.get(path, ()))
        return bool(tables)

    def _skipped_tokens(self, mismatch: Mismatch) -> Iterator[Change]:
        """Yield the rows that differ only in a fencing token, or in a copy of that token.

        A fencing token is a counter that rises whenever a lock is taken. A failed attempt takes the lock too, so the
        token may rise further than in the reference run.

        For example, `locks.token` goes from 5 to 7 instead of 6, and the request copies that 7 into `accounts.token`.
        """
        tokens = self.warm_up.tokens
        if not tokens:
            return
        drawn_in_trial = _numbers_drawn(tokens, self.trial.changes)
        drawn_in_reference = _numbers_drawn(tokens, self.expected)
        may_have_drawn_none = any(answer.is_error or answer.is_refusal for answer in self.trial.answers)

        def is_explained(actual: Change, expected: Change, path: str) -> bool:
            rise, expected_rise = actual.delta_at(path), expected.delta_at(path)
            if (actual.table, path) in tokens:
                return rise >= expected_rise or may_have_drawn_none  # A request may fail before it gets the lock.
            is_copy = new_value(actual, path) in drawn_in_trial and new_value(expected, path) in drawn_in_reference
            return is_copy and rise > expected_rise

        for actual, expected, paths in self._pairs(mismatch):
            if paths and all(is_explained(actual, expected, path) for path in paths):
                yield from (actual, expected)
        # An extra row that changes only tokens comes from an attempt which took the lock, and got no further.
        for row in _extra_rows(mismatch):
            columns = {(row.table, path) for path in row.cells if path != "expires"}  # Apart from a key's expiry.
            if columns and columns <= tokens:
                yield row

    def _resent_mails(self, mismatch: Mismatch) -> Iterator[Change]:
        """Yield the mails that were sent again after a fault.

        SMTP has no idempotency key, so a program that does not know whether a mail has arrived must send it again.
        """
        trial = self.trial
        # A failover only holds the sender's message back. No answer is lost, so a second mail is not excused.
        if trial.may_break_something and not trial.is_failover:
            yield from (change for change in self._duplicates(mismatch) if change.store == "mail")

    # What the rules share.

    def _duplicates(self, mismatch: Mismatch) -> list[Change]:
        """Return the surplus new rows that look just like an expected one."""
        new_rows = [change for change in mismatch.surplus if change.verb == "new"]
        if not new_rows:
            return []
        signatures = {self.comparison.signature(change) for change in self.expected}
        return [change for change in new_rows if self.comparison.signature(change) in signatures]

    def _pairs(self, mismatch: Mismatch) -> Iterator[tuple[Change, Change, list[str]]]:
        """Yield a surplus change, the missing change that is probably the same row, and the paths where they differ."""
        missing = by_kind(reversed(mismatch.missing))
        for actual in mismatch.surplus:
            if alike := missing[kind_of(actual)]:
                expected = alike.pop()
                yield actual, expected, self.comparison.different_paths(actual, expected)


def _numbers_drawn(tokens: set[tuple[str, str]], rows: list[Change]) -> set[float]:
    """Return the values through which these counters have gone: 6 and 7 for one that rose from 5 to 7."""
    numbers: set[float] = set()
    for row in rows:
        for path, (_old, new) in row.cells.items():
            if (row.table, path) in tokens and isinstance(new, float):
                drawn_count = int(min(row.delta_at(path), MAX_DRAWN_TOKENS))
                numbers.update(new - back for back in range(drawn_count))
    return numbers


def _extra_rows(mismatch: Mismatch) -> list[Change]:
    """Return the surplus rows that do not stand in place of a missing row of their kind."""
    missing_kinds = kinds_of(mismatch.missing)
    return [row for row in mismatch.surplus if kind_of(row) not in missing_kinds]
