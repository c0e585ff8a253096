"""What an attempt that has failed leaves behind. The client's retry hides that in two ways.

    the retry           the trial ends              the result
    does it all again   between once and twice      a finding, although nothing is lost or doubled
    does the rest       like once                   a remark: it is a bug only if real clients do not retry

The runner reads the changes before the retry, but does not wait there. So there is no remark if a program may be about
to finish or undo the work.
"""

from collections import Counter, defaultdict
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.applications.oracle.rules.endings import Case, Ending, Fit
from chaosctl.applications.records.trials import Change
from chaosctl.applications.reference.behavior import is_among
from chaosctl.applications.reference.comparison import Comparison, Mismatch, by_kind, kind_of
from chaosctl.applications.reference.projections import Step


class Between(NamedTuple):
    """How a trial compares with the endings in which the failed attempt has done none of its work, and all of it."""

    none: Fit
    whole: Fit


class HalfDone(NamedTuple):
    """The tables, keys and stubs that a failed attempt has changed, and those in which some of its work is missing."""

    changed: list[str]
    lacking: list[str]


def endings_around(case: Case) -> Between | None:
    """Return None unless the trial has all work of the attempt that succeeded, and a part of one that failed."""
    fits = {fit.ending: fit for fit in reversed(case.fits) if not fit.abort}
    none, whole = map(fits.get, (Ending.ONE_FAILS, Ending.SERIAL) if case.trial.race else (Ending.USUAL, Ending.TWICE))
    if not (none and whole and none.wrong.changes and whole.wrong.changes) or all(case.has_failed):
        return None
    kinds = set(map(kind_of, none.wrong.changes + whole.wrong.changes))
    low, found, high = (by_kind(case.comparison.compared(rows)) for rows in (none.usual, case.found, whole.usual))
    is_between = all(_is_between(low[kind], found[kind], high[kind], case.comparison) for kind in kinds)
    return Between(none, whole) if is_between and not _was_first_atomic(case) else None


def is_left_by_failure(rows: Mismatch, case: Case) -> bool:
    """Return whether all that is too much may be the first steps of a failed attempt, such as its session.

    A row with an amount, a call and a mail count as doubled all the same.
    """
    tables = {row.table for row in rows.surplus}
    if rows.missing or not any(case.has_failed) or not tables < {row.table for row in case.fits[0].usual}:
        return False
    for row in rows.surplus:
        if (row.store, row.verb) != ("table", "new") or _amount(Counter(case.comparison.seen(row).values())):
            return False
    if first := _before_retry(case):
        return tables <= {row.table for row in first.found} < {row.table for row in case.found}
    return case.fits[0].ending is Ending.ONE_FAILS


def half_done_before_retry(case: Case) -> HalfDone | None:
    """Return what would probably have stayed half done, if the client had not sent its request again."""
    first = _before_retry(case)
    if not (first and first.fits and all(first.has_failed)) or _is_undone(first) or _is_undone(case):
        return None
    fits = {fit.ending: fit for fit in first.fits}
    once, left = fits[Ending.USUAL], fits[Ending.NOTHING].rows.surplus
    changed = {row.table for row in left} & {row.table for row in once.usual}
    if not (changed and once.rows.missing) or _is_polled(first, once) or _is_handed_on(first):
        return None
    return HalfDone(case.in_order(changed), case.in_order(row.table for row in once.rows.missing))


def _was_first_atomic(case: Case) -> bool:
    """Return whether that is known, so that the retry is to blame. A worker may have gone on after the reading."""
    first = None if case.request.is_async else _before_retry(case)
    return first is not None and any(not fit.rows.changes for fit in first.fits)


def _is_undone(case: Case) -> bool:
    return any(fit.abort or (fit.ending is Ending.NOTHING and not fit.rows.changes) for fit in case.fits[:1])


def _before_retry(case: Case) -> Case | None:
    trial = case.trial
    if trial.first_attempt.changes is None or trial.race:
        return None
    observation = replace(trial.observation, answers=trial.answers[:1], changes=trial.first_attempt.changes)
    return Case(replace(trial, observation=observation), case.reference)


def _is_polled(first: Case, once: Fit) -> bool:
    """Return whether a program polls a row that may show it the work. An old row that looks finished does not."""
    rows = [row for row in first.trial.changes if row.verb == "new" or first.request.is_async] + once.rows.surplus
    return any(is_among(row.table, first.reference.warm_up.polled) for row in rows if not row.is_foreign)


def _is_handed_on(first: Case) -> bool:
    """Return whether a worker may do the rest, because the fault came after the last commit of the API."""
    if not first.request.is_async:
        return False
    when = first.trial.fault.get("when", {})
    hit = when.get("from"), when.get("to"), when.get("message"), when.get("nth", 1)
    is_commit_left = False
    for each in reversed(first.request.messages):
        is_commit_left |= each.commits and not each.is_answer and first.reference.warm_up.role_of(each.source) == "api"
        if (each.source, each.dest, each.label, each.nth) == hit:
            return not is_commit_left
    return True


def _is_between(low: list[Change], found: list[Change], high: list[Change], comparison: Comparison) -> bool:
    """For rows of one kind: their number and their amounts lie between, and no value of both ends is missing."""
    if not len(low) <= len(found) <= len(high):
        return False
    sides = [_values_by_path(rows, comparison) for rows in (low, found, high)]
    for path in sides[0].keys() | sides[2].keys():
        fewest, ours, most = (side[path] for side in sides)
        if sorted(map(_amount, (fewest, ours, most)))[1] != _amount(ours):
            return False
        # The retry may have the second attempt's value in place of the first's, as for the number of an invoice.
        replacements = sum(count for value, count in ours.items() if most[value] and not fewest[value])
        if ((fewest & most) - ours).total() > replacements:
            return False
    return True


def _values_by_path(rows: list[Change], comparison: Comparison) -> defaultdict[str, Counter[object]]:
    values: defaultdict[str, Counter[object]] = defaultdict(Counter)
    for row in rows:
        for path, value in comparison.seen(row).items():
            values[path][value] += 1
    return values


def _amount(values: Counter[object]) -> float:
    numbers = (value.size if isinstance(value, Step) else value for value in values.elements())
    return round(sum(abs(number) for number in numbers if isinstance(number, float)), 6)
