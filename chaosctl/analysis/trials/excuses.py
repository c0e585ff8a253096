"""The differences from a sample that a correct application may show. Each rule takes away only what it explains."""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass

from chaosctl.analysis.history.trials import Change, Trial, WarmUp
from chaosctl.analysis.trials.comparison import Comparison, Mismatch, kind_of


def bare_name(table: str) -> str:
    """Return a table as statements name it: without its server, database and schema."""
    return table.rpartition("/")[2].rpartition(".")[2].lower()


def is_among(table: str, names: Collection[str]) -> bool:
    return table in names or bare_name(table) in map(bare_name, names)


@dataclass
class Excuses:
    """For one trial and one sample, whose changes are `usual`. Some sample changes each of the `used_tables`."""

    trial: Trial
    usual: list[Change]
    warm_up: WarmUp
    comparison: Comparison
    used_tables: set[str]

    def apply(self, mismatch: Mismatch) -> tuple[Mismatch, list[str]]:
        """Return what is left of a mismatch, and the remarks on what was excused."""
        rules: dict[Callable[[Mismatch], Iterator[Change]], str] = {
            self._expiring_keys: "",
            self._unfilled_caches: "",
            self._allowed_duplicates: "",
            self._second_mails: "after a fault, a mail to {} is sent twice",
            self._counted_attempts: "a retry leaves notes in {}",
            self._records_of_failure: "a failure leaves a row in {}",
        }
        remarks = []
        for rule, remark in rules.items():
            excused = list(rule(mismatch))
            identities = set(map(id, excused))  # Equal changes are different rows.
            mismatch = Mismatch(*([each for each in side if id(each) not in identities] for side in mismatch))
            if excused and remark:
                remarks.append(remark.format(", ".join(sorted({change.table for change in excused}))))
        return mismatch, remarks

    @property
    def _is_fault(self) -> bool:
        """Whether something has broken. A message that was only held or delayed justifies no retry."""
        return self.trial.fault.get("kind") != "delay" or bool(self.trial.fault.get("hang"))

    def _expiring_keys(self, mismatch: Mismatch) -> Iterator[Change]:
        """A cache or a lock that expires may be there or not. But a counter, such as a rate limit, must win a race."""
        kept = {each.table for each in mismatch.surplus if not each.expires}  # It may have lost its expiry.
        for found, usual in _pairs(mismatch) if self.trial.race else ():
            if all(isinstance(each.cells.get("value", (0, ""))[1], float) for each in (found, usual)):
                kept.add(found.table)
        yield from (each for each in mismatch.surplus + mismatch.missing if each.expires and each.table not in kept)

    def _unfilled_caches(self, mismatch: Mismatch) -> Iterator[Change]:
        """A key may be missing if the request looks for it, and also reads a table from which it can be made again."""
        for request in map(self.warm_up.request, self.trial.requests):
            if any(is_among(name, self.warm_up.tables) for name in request.reads):
                wrong = {change.table for change in mismatch.surplus}
                for change in mismatch.missing:
                    is_looked_up = change.table.replace("{id}", "*") in request.reads
                    if (change.store, change.verb) == ("redis", "new") and is_looked_up and change.table not in wrong:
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

    def _second_mails(self, mismatch: Mismatch) -> Iterator[Change]:
        """SMTP has no idempotency key. Whoever does not know whether a mail has arrived must send it again."""
        if self._is_fault:
            yield from (change for change in self._copies(mismatch) if change.store == "mail")

    def _counted_attempts(self, mismatch: Mismatch) -> Iterator[Change]:
        """A job in a table that is polled may note a retry: it fills an empty cell, or counts beyond 0 or 1."""
        for found, usual in _pairs(mismatch) if self._is_fault else ():
            ours, theirs = self.comparison.seen(found), self.comparison.seen(usual)
            different = [path for path in ours | theirs if ours.get(path) != theirs.get(path)]
            if is_among(found.table, self.warm_up.polled) and all(_is_note(found, usual, path) for path in different):
                yield from (found, usual)

    def _records_of_failure(self, mismatch: Mismatch) -> Iterator[Change]:
        """A new row may be in a table that no sample changes, or be marked as failed before the error is answered.

        That does not hold if the last retry is refused: the row may then be a lock that nobody releases.
        """
        answers = self.trial.answers
        is_locked_out = not self.trial.race and len(answers) > 1 and answers[-1].is_refusal
        lasting = {each.table for each in self.trial.changes if not (each.is_foreign or each.expires)}
        has_worked = self.usual and lasting & self.used_tables
        for change in mismatch.surplus:
            if change.verb != "new" or change.store not in ("table", "redis"):
                continue
            if change.table not in self.used_tables and (has_worked or not is_locked_out):
                yield change
            elif is_among(change.table, self.trial.written_after_fault) and not is_locked_out:
                words = {(change.table, path, seen) for path, seen in self.comparison.seen(change).items()}
                if any(isinstance(word[2], str) for word in words - self.comparison.values):
                    yield change

    def _copies(self, mismatch: Mismatch) -> list[Change]:
        """Return the surplus changes that look like one of the sample's."""
        new = [change for change in mismatch.surplus if change.verb == "new"]
        return [change for change in new if not self.comparison.without([change], self.usual)]


def _pairs(mismatch: Mismatch) -> Iterator[tuple[Change, Change]]:
    """Yield surplus changes, each with a missing one of its kind. They are probably the same row."""
    missing = list(mismatch.missing)
    for found in mismatch.surplus:
        if usual := next((each for each in missing if kind_of(each) == kind_of(found)), None):
            missing = [each for each in missing if each is not usual]
            yield found, usual


def _is_note(found: Change, usual: Change, path: str) -> bool:
    (old, new), (usual_old, usual_new) = (each.cells.get(path, (None, None)) for each in (found, usual))
    if isinstance(new, float) and not isinstance(old, str) and not isinstance(usual_old, str):
        usual_step = usual_new - (usual_old or 0) if isinstance(usual_new, float) else 0
        return usual_step in (0, 1) and new - (old or 0) > usual_step
    return not old and not usual_new and bool(new)
