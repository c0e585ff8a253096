"""Compares what the cells of a change leave out, its *traits*.

    trait                                       shows
    the field of the request that names a row   a transfer in the wrong direction
    its primary key, or its old values          an update or a delete of the wrong row
    the order in an array                       steps that were swapped
    the times in a text, an array or a number   a wrong date in a mail

Reference runs may agree on a trait by chance: a hash seed fixes an order until the next restart, and two sequences may count
side by side. So a trait that differs is a question, and never a failure.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from functools import reduce
from operator import and_
from typing import NamedTuple

from chaosctl.applications.oracle.rules.endings import Case
from chaosctl.applications.records.trials import Change
from chaosctl.applications.reference.comparison import Comparison, Mismatch, kind_of
from chaosctl.applications.reference.rows import Trait


class OddTrait(NamedTuple):
    """The rows of the trial and of a reference run that `words` describe."""

    words: str
    rows: Mismatch


def lost_traits(case: Case) -> Iterator[OddTrait]:
    """Yield each trait that a change has in all reference runs, and not in the trial."""
    reference_runs = [case.scope.with_traits(each.changes) for each in case.reference.runs_of(case.trial.requests[:1])]
    if len(reference_runs) < 2 or case.trial.race == "together":  # The other request has changed the old values.
        return
    comparison, found = case.comparison, case.scope.with_traits(case.trial.changes)
    steady = reduce(and_, (_counts(rows, comparison) for rows in reference_runs))
    lost = steady - _counts(found, comparison)
    ours, theirs = (Counter(map(comparison.signature, rows)) for rows in (found, reference_runs[0]))
    for row in reference_runs[0]:
        signature = comparison.signature(row)
        # Other checks judge a change that is missing, if it has cells.
        if ours[signature] < theirs[signature] and (not row.has_only_traits or case.has_failed != [False]):
            continue
        # All requests share a row with a fixed key, so an earlier trial may have changed its old values.
        is_shared = (signature, Trait.KEY, row.traits.get(Trait.KEY)) in steady
        for name, value in row.traits.items():
            if (signature, name, value) in lost and not (is_shared and name.startswith(Trait.OLD)):
                yield OddTrait(
                    f"the usual {name}", Mismatch(_like(row, name, found), _like(row, name, reference_runs[0]))
                )


def disturbed_traits(case: Case) -> Iterator[OddTrait]:
    """Yield each row in which only a trait has changed, to what no request writes, if one always writes the same."""
    reference = case.reference
    rows = [row for row in reference.without_ignored(case.trial.changes) if row.has_only_traits]
    for row in (row for row in rows if row.is_settled or not row.is_foreign):
        for name in (name for name in row.traits if name.startswith((Trait.ORDER, Trait.TIMES))):
            by_request = [
                [_values(each.changes, row.table, name) for each in reference.runs_of([request.name])]
                for request in reference.warm_up.requests
            ]
            if _is_new_where_fixed(row.traits[name], by_request) and not case.scope.why_left_out(row):
                yield OddTrait(f"another {name}", Mismatch([row], []))


def _is_new_where_fixed(value: str, by_request: list[list[set[str]]]) -> bool:
    written = [reference_runs for reference_runs in by_request if any(reference_runs)]
    return bool(written) and all(
        each == reference_runs[0] and value not in each for reference_runs in written for each in reference_runs
    )


def _counts(rows: list[Change], comparison: Comparison) -> Counter[tuple[object, str, str | None]]:
    counts: Counter[tuple[object, str, str | None]] = Counter()
    for row in rows:
        signature = comparison.signature(row)
        counts.update((signature, name, value) for name, value in row.traits.items())
    return counts


def _like(row: Change, name: str, rows: list[Change]) -> list[Change]:
    return [each for each in rows if kind_of(each) == kind_of(row) and each.traits.get(name) == row.traits[name]]


def _values(rows: Iterable[Change], table: str, name: str) -> set[str]:
    return {row.traits[name] for row in rows if row.table == table and name in row.traits}
