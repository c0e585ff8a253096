"""What must hold after a race, beyond what `invariants.py` asks of every trial?

chaosctl holds one request midway (`held`), and sends the `other` request meanwhile. The two must then behave as in a
*serial order*, which is a reference run that sends them one after the other. Take two users who want the last seat:

                    held    other
    held first      201     409
    other first     409     201
    the race        201     201     violates `at_most_one_winner`

Above each invariant stand the sentences that a report prints for it.
"""

from collections.abc import Iterable, Sequence

from chaosctl.applications.oracle.rules.anomalies import ANSWERS, AnomalyType, TrialAnomaly
from chaosctl.applications.oracle.rules.endings import Ending, TrialAnalysis
from chaosctl.applications.records.changes import Change, Moment
from chaosctl.applications.records.trials import Answer
from chaosctl.applications.reference.behavior import is_like
from chaosctl.applications.reference.comparison import DataComparison, Kind, Mismatch, by_kind, cells_at

RETRY_STATUSES = ("408", "409", "423", "425", "429")
"""These ask the client to try again: timeout, conflict, locked, too early, too many requests."""

SAME_VALUE = AnomalyType("race", "{sent}: both got the same value. {difference}")


def generated_values_unique(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """If each request gets a unique value, such as the number of an invoice, the values stay unique in a race."""
    closest = analysis.closest
    if closest is None or closest.ending is not Ending.SERIAL:
        return None
    actual_by_kind, expected_by_kind = by_kind(analysis.actual), by_kind(closest.expected)
    for kind, path in sorted(analysis.comparison.projections):
        actual, expected = actual_by_kind[kind], expected_by_kind[kind]
        if len(cells_at(path, actual)) != len(cells_at(path, expected)):
            continue
        has_more_repeats = _count_repeats(path, actual) > _count_repeats(path, expected)
        if has_more_repeats and _is_generated(kind, path, analysis.comparison):
            return TrialAnomaly(SAME_VALUE, column=path, rows=Mismatch(actual, expected), ending=Ending.SERIAL)
    return None


def _is_generated(kind: Kind, path: str, comparison: DataComparison) -> bool:
    """Return whether a value varies, and no two reference runs have the same value."""
    values: list[object] = []
    for rows in comparison.rows_by_run(kind):
        values += set(_values_without_times(path, rows))
    return not comparison.is_exact(kind, path) and len(set(values)) == len(values)


def _count_repeats(path: str, rows: list[Change]) -> int:
    values = _values_without_times(path, rows)
    return len(values) - len(set(values))


def _values_without_times(path: str, rows: Iterable[Change]) -> list[object]:
    return [new for _old, new in cells_at(path, rows) if not isinstance(new, Moment | None)]


DEADLOCK = AnomalyType("deadlock", "{sent}: the database detected a deadlock, and a client got the error.")


def no_deadlock_reaches_client(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """After a deadlock, the application retries, or refuses the request as in any other conflict."""
    if not analysis.trial.observation.has_deadlock:
        return None
    for answer, has_failed in zip(analysis.trial.answers, analysis.has_failed, strict=True):
        if has_failed and not answer.is_refusal:
            return TrialAnomaly(DEADLOCK)
    return None


WRONGLY_REFUSED = AnomalyType("refused", "{sent}: the responses were {statuses}. Run serially, they are {serial}.")


def no_valid_request_refused(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """If a race refuses a request for good, as with status 400, some serial order refuses it too."""
    refused = []
    for position, answer in enumerate(analysis.trial.answers):
        is_final = answer.status.isdigit() and answer.status not in RETRY_STATUSES
        if answer.is_refusal and is_final and not analysis.has_lost_lock(position):
            refused.append(position)
    if not refused or not analysis.knows_both_orders:
        return None
    for answers in analysis.serial_outcomes:
        if all(answers[position].is_refusal or answers[position].is_error for position in refused):
            return None
    return TrialAnomaly(
        WRONGLY_REFUSED,
        subjects=[ANSWERS],
        facts={"serial": " and ".join(answer.status for answer in analysis.runs_held_first[0].answers)},
        details=["A client does not retry a request after that status. It would after 409."],
    )


BOTH_WON = AnomalyType("race", "{sent}: both succeeded. Run serially, one is rejected ({status}).")
BOTH_WON_ALIKE = AnomalyType(
    "succeeds twice", BOTH_WON.title, question="The data is correct. Is a second success harmless, as for a logout?"
)


def at_most_one_winner(analysis: TrialAnalysis) -> TrialAnomaly | None:
    """Two requests do not both succeed if each serial order turns the second one down."""
    held, other = analysis.trial.answers
    if held.is_refusal or other.is_refusal or not analysis.knows_both_orders:
        return None
    # A reference run lists its answers in the order in which it sent the requests.
    held_if_first = [run.answers[0] for run in analysis.runs_held_first]
    other_if_first = [run.answers[0] for run in analysis.runs_other_first]
    _, other_if_second = analysis.runs_held_first[0].answers
    _, held_if_second = analysis.runs_other_first[0].answers

    have_both_won = is_like(held, held_if_first) and is_like(other, other_if_first)
    must_one_lose = _is_turned_down(held_if_second, held_if_first) and _is_turned_down(other_if_second, other_if_first)
    if not (have_both_won and must_one_lose):
        return None
    is_same_answer = analysis.trial.race == "twice" and held.digest == other.digest
    anomaly_type = BOTH_WON_ALIKE if is_same_answer else BOTH_WON
    return TrialAnomaly(anomaly_type, subjects=[ANSWERS], facts={"status": other_if_second.status})


def _is_turned_down(if_second: Answer, if_first: Sequence[Answer]) -> bool:
    """Return whether a request is refused if it comes second: by its status, or by another body with status 200."""
    has_other_body = if_second.status == if_first[0].status and not is_like(if_second, if_first)
    return if_second.is_refusal or has_other_body
