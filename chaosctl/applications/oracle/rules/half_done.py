"""Would a request have stayed half done without the client's retry?

Suppose that a request writes an order and then a payment, and its first attempt fails between the two. The retry adds
only the payment, so the trial ends as if the request was sent once. That is only worth a remark, because only a client
that never retries would suffer.

The runner reads the changes before the retry, but does not wait for late work there. So there is no remark if a program
may be about to finish or undo the work.
"""

from typing import NamedTuple

from chaosctl.applications.oracle.rules.endings import Ending, EndingDiff, TrialAnalysis
from chaosctl.applications.reference.comparison import tables_of
from chaosctl.applications.reference.table_names import is_among


class HalfDone(NamedTuple):
    """The tables, keys and stubs that a failed attempt has changed, and those in which some of its work is missing."""

    changed: list[str]
    lacking: list[str]


def half_done_before_retry(analysis: TrialAnalysis) -> HalfDone | None:
    """Return what would probably have stayed half done, if the client had not sent its request again."""
    first_attempt = analysis.before_retry()
    if first_attempt is None or not all(first_attempt.has_failed):
        return None
    all_work = first_attempt.diff_for(Ending.NO_FAULT)
    no_work = first_attempt.diff_for(Ending.NOTHING)
    if all_work is None or no_work is None:
        return None
    if _is_undone(first_attempt) or _is_undone(analysis):
        return None
    changed = tables_of(no_work.wrong.surplus) & tables_of(all_work.expected)
    lacking = tables_of(all_work.wrong.missing)
    if not (changed and lacking):
        return None
    if _may_poller_finish(first_attempt, all_work) or _may_worker_finish(first_attempt):
        return None
    return HalfDone(analysis.in_write_order(changed), analysis.in_write_order(lacking))


def _is_undone(analysis: TrialAnalysis) -> bool:
    closest = analysis.closest
    if closest is None:
        return False
    is_rolled_back = closest.ending is Ending.NOTHING and closest.is_match
    return is_rolled_back or closest.abort is not None


def _may_poller_finish(first_attempt: TrialAnalysis, all_work: EndingDiff) -> bool:
    """Return whether a program polls a table in which it could find the first attempt's unfinished work.

    It could find a new row, or a row that differs from the finished work. An updated row that looks finished counts
    only if the request has work in the background. The rows of earlier requests (`is_foreign`) never count.
    """
    rows = [row for row in first_attempt.trial.changes if row.verb == "new" or first_attempt.request.is_async]
    rows += all_work.wrong.surplus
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
    return True  # The fault is at no_work of the usual messages, so we cannot rule it out.
