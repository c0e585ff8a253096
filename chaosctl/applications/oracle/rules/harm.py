"""What does wrong data mean for the client? The answer refines the kind of a symptom, and begins a finding's title.

This module only chooses the harm. That the data is wrong was decided by the invariant `changes_match_an_ending`, or by
`generated_values_unique` if the title says "both got the same value".

A client may send its request in several *attempts*, as a retry or in a race. Take a request that adds an order and
takes 1 from the stock:

    answers     the trial has left                      type of anomaly    harm
    201         an order, but the old stock             TOO_LITTLE         LOST
    201         an order, and 2 less in stock           TOO_MUCH           DOUBLED
    500         an order, but the old stock             TOO_LITTLE         NOT_ATOMIC
    500, 201    all work, and an order still "trying"   UNFINISHED         NOT_ATOMIC
    500         a cancelled order, and 1 more in stock  NOT_UNDONE         OVERCOMPENSATED

The anomaly's `ending` is the correct result that is closest to the trial. Each *deviation* is one count or column that
differs from it, and has the `trend` "less", "more" or "other". *Surplus* rows are those that only the trial has.
"""

from enum import StrEnum

from chaosctl.applications.oracle.rules.anomalies import TrialAnomaly
from chaosctl.applications.oracle.rules.deviations import Deviation
from chaosctl.applications.oracle.rules.endings import Ending, TrialAnalysis
from chaosctl.applications.oracle.rules.invariants import NO_REFERENCE, NOT_UNDONE, TOO_LITTLE, TOO_MUCH, UNFINISHED
from chaosctl.applications.oracle.rules.partial_work import endings_around, has_amount
from chaosctl.applications.oracle.rules.race_invariants import SAME_VALUE
from chaosctl.applications.reference.comparison import Mismatch, tables_of
from chaosctl.applications.reference.projections import Delta


class DataHarm(StrEnum):
    """What wrong data means for the client, with the words that begin the title."""

    LOST = "Acknowledged work is lost"
    DOUBLED = "Acknowledged work is duplicated"
    WRONG = "An acknowledged request left wrong data"
    NOT_ATOMIC = "A failed request was not atomic"
    OVERCOMPENSATED = "More was rolled back than was applied"


def harm_of(anomaly: TrialAnomaly, deviations: list[Deviation], analysis: TrialAnalysis) -> DataHarm | None:
    """Return the harm, or None if the anomaly is not about wrong data of the request itself.

    The harm depends on what the client was told. Data that a failed attempt has left means that the request was not
    atomic. Otherwise the work was acknowledged, and the deviations show whether it is lost, doubled or just wrong.
    """
    if anomaly.type not in (TOO_MUCH, TOO_LITTLE, UNFINISHED, NOT_UNDONE, NO_REFERENCE, SAME_VALUE):
        return None
    if anomaly.type is NOT_UNDONE and reversed_columns(anomaly, analysis):
        return DataHarm.OVERCOMPENSATED
    # `has_failed` only says that an answer is unlike the usual one. But a usual refusal acknowledges nothing either,
    # and an unusual success, such as 200 for 201, does acknowledge the work.
    answers = zip(analysis.trial.answers, analysis.has_failed, strict=True)
    failed_by_attempt = [is_unusual or answer.is_refusal for answer, is_unusual in answers]
    is_acknowledged = not all(failed_by_attempt) or analysis.ends_with_other_success
    if not is_acknowledged:
        has_changed_data = bool(analysis.actual)
        return DataHarm.NOT_ATOMIC if has_changed_data else None

    if _is_of_failed_attempt(anomaly, deviations, analysis, has_failure=any(failed_by_attempt)):
        return DataHarm.NOT_ATOMIC
    if anomaly.type in (UNFINISHED, NOT_UNDONE):
        return DataHarm.WRONG
    return _harm_to_acknowledged_work(anomaly, deviations, analysis)


def reversed_columns(anomaly: TrialAnomaly, analysis: TrialAnalysis) -> set[str]:
    """Return the numbers that have moved against the request's work, such as a balance that a purchase has raised."""
    usual = []
    for run in analysis.reference.runs_of([analysis.request.name]):
        usual += run.changes
    updates = [row for row in anomaly.rows.surplus if row.verb == "changed"]
    columns = set()
    for row in updates:
        for path in row.cells:
            # `delta_at` is the new number minus the old. An amount is a column that is compared by that difference.
            usual_deltas = [each.delta_at(path) for each in usual if each.table == row.table and path in each.cells]
            is_amount = isinstance(analysis.comparison.project(row).get(path), Delta)
            if is_amount and usual_deltas and all(delta * row.delta_at(path) < 0 for delta in usual_deltas):
                columns.add(f"{row.table}.{path}")
    return columns


def _is_of_failed_attempt(
    anomaly: TrialAnomaly, deviations: list[Deviation], analysis: TrialAnalysis, *, has_failure: bool
) -> bool:
    """Return whether the wrong data comes from an attempt that failed, although another one was acknowledged."""
    if anomaly.type in (UNFINISHED, NOT_UNDONE):
        if not has_failure:
            return False
        # Beside one attempt's whole work, the trial has a second attempt that is aborted or partly done.
        return anomaly.ending is Ending.ONE_UNDONE or bool(endings_around(analysis))
    if anomaly.ending is Ending.ONE_FAILS:
        trends = {deviation.trend for deviation in deviations}
        if "more" in trends and "less" not in trends:  # The loser of a race has left something.
            return True
    return anomaly.type is TOO_MUCH and _is_left_by_failure(anomaly.rows, analysis)


def _is_left_by_failure(rows: Mismatch, analysis: TrialAnalysis) -> bool:
    """Return whether all surplus rows may be the first steps of a failed attempt, such as its session.

    Only new rows without an amount qualify. An extra amount, call or mail is doubled work, whichever attempt made it.
    """
    closest = analysis.closest
    if closest is None or rows.missing or not any(analysis.has_failed):
        return False
    tables = tables_of(rows.surplus)
    is_part_of_work = tables < tables_of(closest.expected)
    if not is_part_of_work:
        return False
    for row in rows.surplus:
        is_new_row = row.store == "table" and row.verb == "new"
        if not is_new_row or has_amount(row, analysis.comparison):
            return False
    if first_attempt := analysis.before_retry():
        of_first_attempt = tables_of(first_attempt.actual)
        has_retry_got_further = of_first_attempt < tables_of(analysis.actual)
        return tables <= of_first_attempt and has_retry_got_further
    return closest.ending is Ending.ONE_FAILS  # Without a reading before a retry, we blame only the loser of a race.


def _harm_to_acknowledged_work(anomaly: TrialAnomaly, deviations: list[Deviation], analysis: TrialAnalysis) -> DataHarm:
    """Return LOST if the deviations show too little work, DOUBLED if they show too much, and otherwise WRONG."""
    # Fencing tokens say nothing about the amount of work, because even a refused attempt draws a token.
    fencing_tokens = {f"{table}.{path}" for table, path in analysis.warm_up.tokens}
    trends = {deviation.trend for deviation in deviations if deviation.column not in fencing_tokens}
    if "more" not in trends:
        is_lost = "less" in trends or any(analysis.unfinished_paths(row) for row in anomaly.rows.surplus)
        return DataHarm.LOST if is_lost else DataHarm.WRONG
    if analysis.trial.race == "together":
        return DataHarm.WRONG  # If two different requests both get the last item, each has done its work only once.
    # With mixed trends, we follow the invariant, which has weighed the extra rows against the missing rows.
    is_doubled = trends == {"more"} or anomaly.type is TOO_MUCH
    return DataHarm.DOUBLED if is_doubled else DataHarm.WRONG
