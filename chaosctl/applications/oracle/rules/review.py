"""Does a difference in data fail, or is it for the user to review?

After a retry, a counter is higher and a table has one more row. No rule can tell whether that is a count of attempts
and an audit log, or a balance and a second payment. So only *declared* data fails: an effect, or what `expect.matters`
names. The trial is judged again with all other differences ignored, and fails if it is wrong even then.

For example, `matters` names only `payments`, and a trial differs in `jobs.tries`. With that column ignored, the trial
is right, so the user is asked about it. If a payment is doubled too, that difference remains, and fails.
"""

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from chaosctl.applications.oracle.rules import invariants
from chaosctl.applications.oracle.rules.anomalies import TrialAnomaly
from chaosctl.applications.oracle.rules.endings import Ending, EndingDiff, TrialAnalysis
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.applications.reference.comparison import Mismatch, tables_of
from chaosctl.applications.reference.names import differing_names, is_inside, name_of, outermost, rows_that_differ_in


class UndeclaredDifference(NamedTuple):
    """A difference in undeclared data."""

    anomaly: TrialAnomaly
    choices: list[list[str]]
    """The possible explanations of the difference, the narrowest first. Each is a list for `expect.ignore`.

    Two orders and one payment after a retry give `[["orders"], ["payments"]]`: there is either an order too many for
    "sent once", or a payment too few for "sent twice".
    """

    @property
    def narrowest_choice(self) -> list[str]:
        return self.choices[0]


def find_review(anomaly: TrialAnomaly, analysis: TrialAnalysis) -> UndeclaredDifference | None:
    """Return the undeclared part of an anomaly, or None if the user has nothing to review in it."""
    if anomaly.type in invariants.DIFFERENCES_FROM_ENDING:
        return _review_of_own_work(analysis)
    # A question and stuck work do not rest on a difference in data. Their rows are only an illustration.
    if anomaly.type.question or anomaly.type is invariants.WORK_STUCK:
        return None
    # Chance often explains a weak anomaly, so it fails only in data that the user has declared by name.
    names = _undeclared(anomaly.names(analysis.comparison), anomaly.rows, analysis, by_name=anomaly.type.is_weak)
    return UndeclaredDifference(anomaly, [names]) if names else None


def columns_for_faults(rows: Mismatch, reference: ReferenceBehavior) -> dict[str, str]:
    """Return the columns of these rows that no request changes without a fault, each with its table."""
    tables: dict[str, str] = {}
    for row in rows.changes:
        tables |= {name_of(row, path): row.table for path in row.cells if reference.is_only_for_faults(row, path)}
    return tables


class _Explanation(NamedTuple):
    """One way to explain a trial: it has the ending of `diff`, apart from some undeclared tables and columns."""

    diff: EndingDiff
    names: list[str]
    remaining: EndingDiff
    """How the trial still differs from its closest ending once those names are ignored."""

    @property
    def leaves_wrong_rows(self) -> bool:
        return bool(self.remaining.wrong.changes)

    def includes(self, other: "_Explanation") -> bool:
        """Return whether ignoring these names would ignore all of the other's too."""
        return all(is_inside(name, self.names) for name in other.names)

    def width(self) -> tuple[int, ...]:
        """Return a key that sorts first what is least risky to ignore: values before rows, and extra before missing."""
        surplus = Counter(row.table for row in self.diff.wrong.surplus if row.verb != "changed")
        missing = Counter(row.table for row in self.diff.wrong.missing if row.verb != "changed")
        # A row with a wrong value is both surplus and missing, and so cancels out.
        tables_with_more_rows = len(surplus - missing)
        tables_with_fewer_rows = len(missing - surplus)
        still_differs = bool(self.remaining.wrong_or_doubtful.changes)
        return still_differs, tables_with_more_rows + tables_with_fewer_rows, len(self.names), tables_with_fewer_rows


def _review_of_own_work(analysis: TrialAnalysis) -> UndeclaredDifference | None:
    """Return the review of a difference in the request's own data, or None if there is no undeclared part.

    We try to explain the trial by each ending, and keep the explanations that ignore least. The closest ending alone
    would not do, because a counter of attempts can make the wrong ending look closest.
    """
    explanations = [_explain(diff, analysis) for diff in analysis.diffs]
    narrowest: list[_Explanation] = []
    for each in sorted(explanations, key=_Explanation.width):
        is_wider = any(each.includes(other) for other in narrowest)
        if each.names and not each.leaves_wrong_rows and not is_wider:
            narrowest.append(each)
    if not narrowest:  # No undeclared names explain the whole difference, so take the closest ending.
        narrowest = [explanations[0]]
    best, *others = narrowest
    if not best.names:
        return None
    anomaly = invariants.difference_from(best.diff, analysis)._replace(other_endings=[each.diff for each in others])
    return UndeclaredDifference(anomaly, [each.names for each in narrowest])


def _explain(diff: EndingDiff, analysis: TrialAnalysis) -> _Explanation:
    """Ignore undeclared names until the trial is right, or until only declared data differs from this ending.

    Say that a retry leaves a "failed" trip beside the "booked" one, whose `tries` is 3 instead of 1. We first ignore
    `trips.tries`, and judge again. The failed trip is then a clean abort, so the rest of `trips` need not be ignored.

    Undeclared data is ignored only where it differs, because an undeclared status may show that a declared refund is
    right.
    """
    ignored: list[str] = []
    judged_again = analysis
    wrong: Mismatch | None = diff.wrong
    while wrong is not None and (names := _next_names(wrong, judged_again)):
        ignored = outermost([*ignored, *names])
        judged_again = analysis.ignoring(ignored)
        wrong = _left_to_explain(diff.ending, judged_again)
    return _Explanation(_restricted_to(ignored, diff, analysis), ignored, remaining=judged_again.diffs[0])


def _left_to_explain(ending: Ending, analysis: TrialAnalysis) -> Mismatch | None:
    """Return the rows that are wrong for this ending, or None if the trial is right by its closest one."""
    closest = analysis.diffs[0]
    if not closest.wrong.changes:
        return None
    if closest.abort:  # The trial now looks like an abort, so explain that instead.
        return closest.wrong
    return (analysis.diff_for(ending) or closest).wrong


def _restricted_to(names: list[str], diff: EndingDiff, analysis: TrialAnalysis) -> EndingDiff:
    """Return the diff with only the rows that differ in these names, if any, because the review asks about them."""
    rows = rows_that_differ_in(names, diff.wrong, analysis.comparison)
    return diff._replace(wrong=rows) if rows.changes else diff


def _next_names(rows: Mismatch, analysis: TrialAnalysis) -> list[str]:
    """Return the undeclared names to ignore next, or an empty list if none differs.

    We ignore as little as possible: first the columns of rows that are done, then other columns, and only then whole
    tables. Once the columns are ignored, an extra row may turn out to be the record of a clean abort.
    """
    tables = tables_of(rows.changes)
    # A row is done if it has its usual final status, such as "paid".
    unfinished = (row for row in rows.surplus if row.verb == "new" and not analysis.is_done(row))
    done = rows.without(unfinished)
    in_done_rows = _undeclared(differing_names(done, analysis.comparison), rows, analysis)
    if columns := [name for name in in_done_rows if name not in tables]:
        return columns
    in_all_rows = _undeclared(differing_names(rows, analysis.comparison), rows, analysis)
    if columns := [name for name in in_all_rows if name not in tables]:
        return columns
    return in_all_rows


def _undeclared(names: Iterable[str], rows: Mismatch, analysis: TrialAnalysis, *, by_name: bool = False) -> list[str]:
    """Return the names that are neither declared nor ignored already.

    A table counts as declared if one of its differing rows has a declared cell. With `by_name`, `matters = ["*"]`
    declares nothing. A column that only a fault changes is not declared with its table, but only by its own name.
    """
    reference = analysis.reference
    widest = "*" if by_name else ""
    must_fail: set[str] = set()
    for row in rows.changes:
        cells = [row.table, *(f"{row.table}.{path}".replace("[]", "") for path in row.cells)]
        must_fail.update(cell for cell in cells if row.store == "effect" or reference.matters(cell, apart_from=widest))
    for_faults = columns_for_faults(rows, reference)

    def is_declared(name: str) -> bool:
        if name in for_faults:
            return reference.matters(name, apart_from=for_faults[name])
        return reference.matters(name, apart_from=widest) or any(is_inside(cell, [name]) for cell in must_fail)

    return [name for name in names if not (is_declared(name) or reference.is_ignored(name))]
