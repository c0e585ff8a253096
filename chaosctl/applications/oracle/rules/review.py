"""Does a difference in data fail, or is it for the user to review?

After a retry, a counter is higher and a table has one more row. No rule can tell whether that is a count of attempts
and an audit log, or a balance and a second payment. So only *declared* data fails: an effect, or what `expect.matters`
names. The trial is judged again with all other differences ignored, and fails if it is wrong even then. In this module,
a *name* is a table or a column as `[expect]` writes it, and an *ending* is one correct way to end (`endings.py`).

Three details refine that rule:

- Undeclared data is ignored only where it differs, because an undeclared status may show that a declared refund is
  right.
- If a crashed database has lost committed rows, the trial fails without a declaration, because no design explains that.
- An abort whose rows may or may not be a compensation stays a question even in declared data, because a correct refund
  is also an extra row in a table that matters.

For example, `matters` names only `payments`, and a trial differs in `jobs.tries`. With that column ignored, the trial
is right, so the user is asked about it. If a payment is doubled too, that difference remains, and fails.

An *anomaly* is a violated invariant. `analysis.diffs` compares the trial with each ending, the closest first. In each
diff, `wrong` has the *surplus* rows, which only the trial has, and the *missing* rows, which only the ending has.
"""

from collections import Counter
from collections.abc import Iterable
from functools import partial
from typing import NamedTuple

from chaosctl.applications.oracle.rules import invariants
from chaosctl.applications.oracle.rules.anomalies import BrokenInvariant
from chaosctl.applications.oracle.rules.endings import EndingDiff, TrialAnalysis
from chaosctl.applications.reference.behavior import tables_among
from chaosctl.applications.reference.comparison import Mismatch, tables_of
from chaosctl.applications.reference.names import differing_names, is_inside, outermost, rows_that_differ_in


class Review(NamedTuple):
    """A difference in undeclared data."""

    anomaly: BrokenInvariant
    choices: list[list[str]]
    """The possible explanations of the difference, the narrowest first. Each is a list of names for `expect.ignore`.

    Two orders and one payment after a retry give `[["orders"], ["payments"]]`: there is either an order too many for
    "sent once", or a payment too few for "sent twice".
    """


def find_review(anomaly: BrokenInvariant, analysis: TrialAnalysis) -> Review | None:
    """Return the undeclared part of an anomaly, or None if it stands without the user's word."""
    if anomaly.type in invariants.OF_OWN_WORK:
        return _review_of_own_work(analysis)
    # A question and stuck work do not rest on a difference in data. Their rows are only an illustration.
    if anomaly.type.question or anomaly.type is invariants.WORK_STUCK:
        return None
    # Chance often explains a weak anomaly, so it fails only in data that the user has declared by name.
    names = _undeclared(anomaly.names(analysis.comparison), anomaly.rows, analysis, by_name=anomaly.type.is_weak)
    return Review(anomaly, [names]) if names else None


class _Explanation(NamedTuple):
    """One way to explain a trial: it has the ending of `diff`, apart from the undeclared `names`."""

    diff: EndingDiff
    names: list[str]
    remaining: EndingDiff
    """How the trial still differs from its closest ending once those names are ignored."""

    def includes(self, other: "_Explanation") -> bool:
        """Return whether ignoring these names would ignore all of the other's too."""
        return all(is_inside(name, self.names) for name in other.names)

    def width(self) -> tuple[int, ...]:
        """Return a key that sorts first what is least risky to ignore: values before rows, and extra before missing."""
        surplus = Counter(row.table for row in self.diff.wrong.surplus if row.verb != "changed")
        missing = Counter(row.table for row in self.diff.wrong.missing if row.verb != "changed")
        extra, lacking = surplus - missing, missing - surplus
        tables_with_other_count = extra + lacking
        is_incomplete = not self.remaining.is_match
        return is_incomplete, len(tables_with_other_count), len(self.names), len(lacking)


def _review_of_own_work(analysis: TrialAnalysis) -> Review | None:
    """Return the review of a difference in the request's own data, or None if there is no undeclared part.

    We try to explain the trial by each ending, and keep the explanations that ignore least. The closest ending alone
    would not do, because a counter of attempts can make the wrong ending look closest.
    """
    explanations = [_explain(diff, analysis) for diff in analysis.diffs]
    narrowest: list[_Explanation] = []
    for each in sorted(explanations, key=_Explanation.width):
        is_wider = any(each.includes(other) for other in narrowest)
        explains_all = not each.remaining.wrong.changes
        if each.names and explains_all and not is_wider:
            narrowest.append(each)
    if not narrowest:  # No undeclared names explain the whole difference, so take the closest ending.
        narrowest = [explanations[0]]
    best, *others = narrowest
    if not best.names:
        return None
    anomaly = invariants.difference_from(best.diff, analysis)._replace(other_endings=[each.diff for each in others])
    return Review(anomaly, [each.names for each in narrowest])


def _explain(diff: EndingDiff, analysis: TrialAnalysis) -> _Explanation:
    """Ignore undeclared names until the trial is right, or until only declared data differs from this ending."""
    ignored: list[str] = []
    rest = analysis
    rows = diff.wrong
    while names := _next_names(rows, rest):
        ignored = outermost([*ignored, *names])
        rest = analysis.ignoring(ignored)
        if not rest.diffs[0].wrong.changes:
            break
        # Stay with the same ending, unless the trial now looks like an abort.
        comparable = (each for each in rest.diffs if each.abort or each.ending is diff.ending)
        rows = next(comparable, rest.diffs[0]).wrong
    # The review shows only the rows that it asks about.
    shown = rows_that_differ_in(ignored, diff.wrong, analysis.comparison)
    if shown.changes:
        diff = diff._replace(wrong=shown)
    return _Explanation(diff, ignored, remaining=rest.diffs[0])


def _next_names(rows: Mismatch, analysis: TrialAnalysis) -> list[str]:
    """Return the undeclared names to ignore next, or an empty list if none differs.

    We ignore as little as possible: first the columns of rows that are done, then other columns, and only then whole
    tables. Once the columns are ignored, an extra row may turn out to be the record of a clean abort.
    """
    # A row is done if it has its usual final status, such as "paid".
    done = rows.without(row for row in rows.surplus if row.verb == "new" and not analysis.is_done(row))
    for part in (done, rows):
        names = _undeclared(differing_names(part, analysis.comparison), rows, analysis)
        if columns := [name for name in names if name not in tables_of(rows.changes)]:
            return columns
    return names  # No column is left, so these are the whole tables that differ in `rows`.


def _undeclared(names: Iterable[str], rows: Mismatch, analysis: TrialAnalysis, *, by_name: bool = False) -> list[str]:
    """Return the names that are neither declared nor ignored already.

    A table counts as declared if one of its differing rows has a declared cell. With `by_name`, `matters = ["*"]`
    declares nothing.
    """
    matters = partial(analysis.reference.matters, by_name=by_name)
    declared = _lost_in_crash(rows, analysis)
    for row in rows.changes:
        cells = [f"{row.table}.{path}".replace("[]", "") for path in row.cells]
        declared.update(cell for cell in (row.table, *cells) if row.store == "effect" or matters(cell))
    open_names = [name for name in names if not (matters(name) or analysis.reference.is_ignored(name))]
    return [name for name in open_names if not any(is_inside(cell, [name]) for cell in declared)]


def _lost_in_crash(rows: Mismatch, analysis: TrialAnalysis) -> set[str]:
    """Return the tables that lack rows whose commit the database had confirmed before it crashed."""
    fault = analysis.trial.fault
    if not fault.is_crash:
        return set()
    on_crashed_server: set[str] = set()
    for message in analysis.warm_up.all_messages():
        if message.is_sql and message.callee == fault.failed_service:
            on_crashed_server.update(message.writes)

    # A loss shows in two ways: rows of earlier requests are gone, or the request's own rows are missing.
    gone = {row.table for row in rows.surplus if row.is_foreign and row.verb == "gone"}
    lost = gone - tables_among(gone, analysis.warm_up.polled)  # A timer may purge a table that it polls.
    has_succeeded_at_once = analysis.has_failed == [False]  # There was one attempt, and it did not fail.
    if has_succeeded_at_once:  # After an error, the program may have taken its rows back.
        untouched = tables_of(rows.missing) - tables_of(analysis.actual)
        lost |= tables_among(untouched, _committed_before_fault(analysis))
    return tables_among(lost, on_crashed_server)


def _committed_before_fault(analysis: TrialAnalysis) -> set[str]:
    """Return the tables whose writes are all confirmed by the time of the message at which the fault waits."""
    messages = analysis.request.messages
    # The messages of one transaction share the number `exchange`.
    confirmed_exchanges = set()
    for message in messages:
        if message.commits and message.is_answer:
            confirmed_exchanges.add(message.exchange)
        if message.triggers(analysis.trial.fault):
            unconfirmed_writes = [each.writes for each in messages if each.exchange not in confirmed_exchanges]
            return analysis.request.writes.difference(*unconfirmed_writes)
    return set()
