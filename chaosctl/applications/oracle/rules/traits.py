"""Has a trial made the expected changes, but to the wrong row, in the wrong order or with the wrong date?

The *cells* of a change, which are its old and new values, leave that out. So `row_traits.py` keeps it in the
change's *traits*, such as {"primary key": "7"}. We compare them with the *reference runs*, which had no fault:

    trait                                       shows
    the field of the request that names a row   a transfer in the wrong direction
    its primary key, or its old values          an update or a delete of the wrong row
    the order in an array                       steps that were swapped
    the times in a text, an array or a number   a wrong date in a mail

An update `has_only_traits` if none of its cells differ, as when it only reorders an array.

Reference runs may agree on a trait by chance: a hash seed fixes an order until the next restart, and two sequences may
count side by side. So a trait that differs fails only in data that the user has named.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from chaosctl.applications.oracle.rules.endings import TrialAnalysis
from chaosctl.applications.records.changes import Change
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.applications.reference.comparison import DataComparison, Mismatch, kind_of
from chaosctl.applications.reference.names import name_of
from chaosctl.applications.reference.row_traits import Trait

_TraitCounts = Counter[tuple[object, str, str | None]]
"""How often each trait occurs, by the signature of its change, its name and its value."""


class TraitMismatch(NamedTuple):
    """A trait, such as "the usual primary key". `rows` lists who has it: first in the trial, then without a fault."""

    description: str
    rows: Mismatch
    column: str


def lost_traits(analysis: TrialAnalysis) -> Iterator[TraitMismatch]:
    """Yield each trait that a change has in all reference runs, and not in the trial.

    Changes are matched by their *signature*, which is their table, their verb and their compared cells.

    For example, every reference run lowers the stock of product 7 by 1, and the trial lowers that of product 8. The
    signatures are equal, but the trait "primary key" with the value 7 is lost.
    """
    runs = analysis.reference.runs_of([analysis.request.name])
    # It takes two runs to see which traits are constant. In a race of two different requests, traits cannot be
    # compared, because the other request changes the old values.
    if len(runs) < 2 or analysis.trial.race == "together":
        return
    comparison = analysis.comparison
    actual = analysis.scope.own_with_traits(analysis.trial.changes)
    # The first run supplies the expected rows. The others only show which of their traits are constant.
    expected, *other_runs = [analysis.scope.own_with_traits(run.changes) for run in runs]
    constant = _count_traits(expected, comparison)
    for rows in other_runs:
        constant &= _count_traits(rows, comparison)
    lost = constant - _count_traits(actual, comparison)
    missing_changes = Counter(map(comparison.signature, expected)) - Counter(map(comparison.signature, actual))
    has_succeeded_at_once = analysis.has_failed == [False]  # There was one attempt, and it did not fail.

    for row in expected:
        signature = comparison.signature(row)
        # If the whole change is missing, its traits are too, but we leave that to the oracle's other rules.
        # The exception is an update that has only traits, which those rules never see. If a request should reorder an
        # array, and succeeds at once without doing so, we must report it here.
        if signature in missing_changes and not (row.has_only_traits and has_succeeded_at_once):
            continue
        # A row with the same primary key in all runs is shared by all requests. Its old values are not compared,
        # because an earlier trial may have changed them.
        is_shared = (signature, Trait.KEY, row.traits.get(Trait.KEY)) in constant
        for name, value in row.traits.items():
            if is_shared and name.startswith(Trait.OLD):
                continue
            if (signature, name, value) in lost:
                mismatch = Mismatch(_with_same_trait(row, name, actual), _with_same_trait(row, name, expected))
                yield TraitMismatch(f"the usual {name}", mismatch, _column_of(row, name))


def unexpected_traits(analysis: TrialAnalysis) -> Iterator[TraitMismatch]:
    """Yield each row in which only an order or a time has changed, and to something that no request writes."""
    for row in analysis.reference.without_ignored(analysis.trial.changes):
        may_be_late_work = row.is_foreign and not row.is_settled  # Of an earlier request that was not over.
        if not row.has_only_traits or may_be_late_work:
            continue
        if analysis.scope.why_left_out(row):  # It is noise, such as a heartbeat.
            continue
        for name in row.traits:
            if name.startswith((Trait.ORDER, Trait.TIMES)) and _is_unexpected(row, name, analysis.reference):
                yield TraitMismatch(f"another {name}", Mismatch([row], []), _column_of(row, name))


def _column_of(row: Change, trait: str) -> str:
    """Return the column of a trait as `[expect]` names it, or "" if the trait is about the whole row."""
    for prefix in (Trait.OLD, Trait.ORDER, Trait.TIMES):
        if trait.startswith(prefix):
            return name_of(row, trait.removeprefix(prefix))
    return ""


def _is_unexpected(row: Change, name: str, reference: ReferenceBehavior) -> bool:
    """Return whether the row's trait `name` has a value that no request writes without a fault.

    We can tell that only if some request writes this trait, and its values never vary between reference runs.
    """
    known_values: set[str] = set()
    for request in reference.warm_up.requests:
        values_by_run = [_trait_values(run.changes, row.table, name) for run in reference.runs_of([request.name])]
        if any(values != values_by_run[0] for values in values_by_run):
            return False
        known_values.update(*values_by_run)
    return bool(known_values) and row.traits[name] not in known_values


def _count_traits(rows: list[Change], comparison: DataComparison) -> _TraitCounts:
    counts: _TraitCounts = Counter()
    for row in rows:
        signature = comparison.signature(row)
        counts.update((signature, name, value) for name, value in row.traits.items())
    return counts


def _with_same_trait(row: Change, name: str, rows: list[Change]) -> list[Change]:
    return [each for each in rows if kind_of(each) == kind_of(row) and each.traits.get(name) == row.traits[name]]


def _trait_values(rows: Iterable[Change], table: str, name: str) -> set[str]:
    return {row.traits[name] for row in rows if row.table == table and name in row.traits}
