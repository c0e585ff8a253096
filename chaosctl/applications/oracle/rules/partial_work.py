"""Has a failed attempt left a part of its work behind? The client's retry can hide that in two ways.

Suppose that a request writes an order and then a payment, and its first attempt fails between the two.

- The retry does everything again, which leaves two orders and one payment. That lies between two *endings*, or correct
  ways to end: "sent once" and "sent twice". It is a finding, although nothing is lost or doubled (`endings_around`).
- The retry adds only the payment, so the trial ends as if the request was sent once. That is only a remark, because
  only a client that never retries would suffer (`half_done_before_retry`).

For the remark, the runner reads the changes before the retry. It does not wait for late work there, so there is no
remark if a program may be about to finish or undo the work.

An `EndingDiff` compares the trial with one ending. Rows that only the trial has are *surplus*, and rows that only the
ending has are *missing*. `comparison.project` gives the values of a row as they are compared: a counter becomes a
`Delta`, and a random ID only True. So any number that remains is an *amount*.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.applications.oracle.rules.endings import Ending, EndingDiff, TrialAnalysis
from chaosctl.applications.records.trials import Change
from chaosctl.applications.reference.behavior import is_among
from chaosctl.applications.reference.comparison import DataComparison, Mismatch, by_kind, kinds_of, tables_of
from chaosctl.applications.reference.projections import Delta


class Between(NamedTuple):
    """How a trial compares with the endings in which the failed attempt has done none of its work, and all of it."""

    none: EndingDiff
    whole: EndingDiff


class HalfDone(NamedTuple):
    """The tables, keys and stubs that a failed attempt has changed, and those in which some of its work is missing."""

    changed: list[str]
    lacking: list[str]


def endings_around(analysis: TrialAnalysis) -> Between | None:
    """Return the two endings between which a trial lies, if it has the work of one attempt and a part of another.

    For example, two orders and one payment lie between "sent once" and "sent twice".
    """
    if analysis.trial.race:
        none, whole = _diff_for(Ending.ONE_FAILS, analysis), _diff_for(Ending.SERIAL, analysis)
    else:
        none, whole = _diff_for(Ending.NO_FAULT, analysis), _diff_for(Ending.TWICE, analysis)
    if none is None or whole is None or all(analysis.has_failed):
        return None
    if not (none.wrong.changes and whole.wrong.changes):
        return None  # The trial matches one of the two endings.

    comparison = analysis.comparison
    low = by_kind(comparison.comparable(none.expected))
    actual = by_kind(comparison.comparable(analysis.actual))
    high = by_kind(comparison.comparable(whole.expected))
    for kind in kinds_of(none.wrong.changes + whole.wrong.changes):
        if not _is_between(low[kind], actual[kind], high[kind], comparison):
            return None
    if _was_first_attempt_atomic(analysis):
        return None  # The retry is to blame.
    return Between(none, whole)


def is_left_by_failure(rows: Mismatch, analysis: TrialAnalysis) -> bool:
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
        if not is_new_row or _total_amount(analysis.comparison.project(row).values()):
            return False
    if first_attempt := _before_retry(analysis):
        of_first_attempt = tables_of(first_attempt.actual)
        has_retry_got_further = of_first_attempt < tables_of(analysis.actual)
        return tables <= of_first_attempt and has_retry_got_further
    return closest.ending is Ending.ONE_FAILS  # Without a reading before a retry, we blame only the loser of a race.


def half_done_before_retry(analysis: TrialAnalysis) -> HalfDone | None:
    """Return what would probably have stayed half done, if the client had not sent its request again."""
    first_attempt = _before_retry(analysis)
    if first_attempt is None or not all(first_attempt.has_failed):
        return None
    whole, none = _diff_for(Ending.NO_FAULT, first_attempt), _diff_for(Ending.NOTHING, first_attempt)
    if whole is None or none is None:
        return None
    if _is_undone(first_attempt) or _is_undone(analysis):
        return None
    changed = tables_of(none.mismatch.surplus) & tables_of(whole.expected)
    lacking = tables_of(whole.mismatch.missing)
    if not (changed and lacking):
        return None
    if _may_poller_finish(first_attempt, whole) or _may_worker_finish(first_attempt):
        return None
    return HalfDone(analysis.in_write_order(changed), analysis.in_write_order(lacking))


def _diff_for(ending: Ending, analysis: TrialAnalysis) -> EndingDiff | None:
    return next((diff for diff in analysis.diffs if diff.ending is ending and not diff.abort), None)


def _before_retry(analysis: TrialAnalysis) -> TrialAnalysis | None:
    """Return the trial as if it had ended with its first answer, or None if the changes were not read then."""
    trial = analysis.trial
    if trial.first_attempt.changes is None or trial.race:
        return None
    observation = replace(trial.observation, answers=trial.answers[:1], changes=trial.first_attempt.changes)
    return TrialAnalysis(replace(trial, observation=observation), analysis.reference)


def _was_first_attempt_atomic(analysis: TrialAnalysis) -> bool:
    """Return whether the first attempt is known to have done all of its work or none."""
    if analysis.request.is_async:
        return False  # A worker may have gone on after the reading.
    first_attempt = _before_retry(analysis)
    return first_attempt is not None and any(diff.is_match for diff in first_attempt.diffs)


def _is_undone(analysis: TrialAnalysis) -> bool:
    closest = analysis.closest
    if closest is None:
        return False
    is_rolled_back = closest.ending is Ending.NOTHING and closest.is_match
    return is_rolled_back or closest.abort is not None


def _may_poller_finish(first_attempt: TrialAnalysis, whole: EndingDiff) -> bool:
    """Return whether a program polls a table in which it could find the first attempt's unfinished work.

    It could find a new row, or a row that differs from the finished work. An updated row that looks finished counts
    only if the request has work in the background. The rows of earlier requests (`is_foreign`) never count.
    """
    rows = [row for row in first_attempt.trial.changes if row.verb == "new" or first_attempt.request.is_async]
    rows += whole.mismatch.surplus
    return any(is_among(row.table, first_attempt.warm_up.polled) for row in rows if not row.is_foreign)


def _may_worker_finish(first_attempt: TrialAnalysis) -> bool:
    """Return whether a worker may do the rest, because the fault came after the last commit of the API."""
    if not first_attempt.request.is_async:
        return False
    # Walk back from the request's last message to the message of the fault.
    has_later_commit = False
    for message in reversed(first_attempt.request.messages):
        is_call_of_api = not message.is_answer and first_attempt.warm_up.role_of(message.source) == "api"
        if is_call_of_api and message.commits:
            has_later_commit = True
        if message.triggers(first_attempt.trial.fault):
            return not has_later_commit
    return True  # The fault is at none of the usual messages, so we cannot rule it out.


def _is_between(low: list[Change], actual: list[Change], high: list[Change], comparison: DataComparison) -> bool:
    """Return whether rows of one kind lie between two endings, by their number and by the values at each path."""
    if not len(low) <= len(actual) <= len(high):
        return False
    low_values = _values_by_path(low, comparison)
    actual_values = _values_by_path(actual, comparison)
    high_values = _values_by_path(high, comparison)
    paths = low_values.keys() | high_values.keys()
    return all(_are_values_between(low_values[path], actual_values[path], high_values[path]) for path in paths)


def _are_values_between(low: Counter[object], actual: Counter[object], high: Counter[object]) -> bool:
    """Return whether the total amount lies between those of two endings, and no value that both have is missing.

    Each counter has the values of one column. A stock that falls by 3 lies between endings with -2 and -4.
    """
    bounds = _total_amount(low.elements()), _total_amount(high.elements())
    if not min(bounds) <= _total_amount(actual.elements()) <= max(bounds):
        return False
    missing = (low & high) - actual
    # The retry may have the second attempt's value in place of the first's, as for the number of an invoice.
    replacements = sum(actual[value] for value in high.keys() - low.keys())
    return missing.total() <= replacements


def _values_by_path(rows: list[Change], comparison: DataComparison) -> defaultdict[str, Counter[object]]:
    values: defaultdict[str, Counter[object]] = defaultdict(Counter)
    for row in rows:
        for path, value in comparison.project(row).items():
            values[path][value] += 1
    return values


def _total_amount(projected_values: Iterable[object]) -> float:
    """Return the sum of all numbers and deltas, without their signs."""
    total = 0.0
    for value in projected_values:
        number = value.size if isinstance(value, Delta) else value
        if isinstance(number, float):
            total += abs(number)
    return round(total, 6)
