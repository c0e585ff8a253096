"""What kind of symptom is an anomaly, and is it proven? The verdict on a trial follows from these two answers.

An *anomaly* is a violated invariant (`anomalies.py`). Its kind is a word such as "lost" or "doubled", and it has one of
three degrees of certainty:

    proven          The trial fails.
    in doubt        The evidence is not conclusive, for example because work may still come. The verdict is "unknown".
    a question      The evidence is conclusive, but only the user knows whether the application is meant to do this.
                    A difference to review (`review.py`) is such a question.

An *ending* is a correct result with which the trial was compared, and `Ending.NOTHING` is that of a request which fails
and changes nothing. Suppose that a request fails, but leaves an order without its payment:

    anomaly       TOO_LITTLE, compared with the request without a fault
    deviations    one row too few in `payments`
    harm          NOT_ATOMIC, because the client was told of no success
    kind          at first "lost", as for any TOO_LITTLE, and then refined to "half done"

`wording/symptoms.py` puts the diagnosis into words, and changes nothing about it.
"""

from collections.abc import Sequence
from typing import NamedTuple

from chaosctl.applications.oracle.rules import invariants
from chaosctl.applications.oracle.rules.anomalies import Severity, SymptomKind, TrialAnomaly
from chaosctl.applications.oracle.rules.deviations import Deviation, deviations_of, wrong_values_at
from chaosctl.applications.oracle.rules.endings import Ending, TrialAnalysis
from chaosctl.applications.oracle.rules.harm import DataHarm, harm_of
from chaosctl.applications.oracle.rules.partial_work import Between, endings_around, has_amount
from chaosctl.applications.oracle.rules.review import columns_for_faults
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.reference.comparison import tables_of


class Diagnosis(NamedTuple):
    """All that is decided about one anomaly."""

    anomaly: TrialAnomaly
    kind: SymptomKind
    severity: Severity
    harm: DataHarm | None
    """None if this is not about the request's own data."""
    subjects: list[str]
    """The tables, stubs and effects that are wrong."""
    deviations: list[Deviation]
    partial_work: Between | None
    """If a failed attempt has done a part of its work: how the trial differs from none of that work, and from all."""
    may_be_late: bool
    """Whether work is missing that could still come."""
    may_need_longer_deadline: bool
    """Whether something runs in the background that could have done that work after the wait."""
    doubt: str
    """Why the evidence is not conclusive, or "" if it is."""
    choices: list[list[str]]
    """For a difference to review: the alternative lists of names with which `expect.ignore` would settle it."""

    @property
    def is_question(self) -> bool:
        """Whether the user must decide.

        A difference to review is always a question, because ignoring the data would settle any doubt too. Other
        questions are asked only if the evidence is conclusive.
        """
        return bool(self.choices or (self.anomaly.type.question and not self.doubt))

    @property
    def is_proven(self) -> bool:
        return not (self.doubt or self.is_question)


def diagnose(anomaly: TrialAnomaly, analysis: TrialAnalysis, choices: Sequence[list[str]] = ()) -> Diagnosis:
    """Return the kind, the harm and the certainty of an anomaly. Pass `choices` if it is a difference to review."""
    deviations = _deviations(anomaly, analysis)
    partial_work = _as_partial_work(anomaly, analysis)
    if partial_work or anomaly.type is invariants.TOO_LITTLE:
        # If work is half done, show both what is missing and what was left behind, so that a user who accepts the
        # finding has to name both. What was left behind is the difference from the ending NOTHING.
        around = partial_work or [diff for diff in analysis.diffs if diff.ending is Ending.NOTHING]
        anomaly = anomaly._replace(other_endings=[*around, *anomaly.other_endings])
    harm = DataHarm.NOT_ATOMIC if partial_work else harm_of(anomaly, deviations, analysis)
    kind = _first_kind(anomaly, partial_work)
    may_be_late = _may_be_late(anomaly)
    return Diagnosis(
        anomaly=anomaly,
        kind=_refined_kind(kind, harm, analysis),
        severity=_severity(anomaly, deviations, analysis),
        harm=harm,
        subjects=list(anomaly.subjects) or sorted(tables_of(anomaly.rows.changes)),
        deviations=deviations,
        partial_work=partial_work,
        may_be_late=may_be_late,
        may_need_longer_deadline=may_be_late and _has_background_work(analysis),
        doubt=anomaly.doubt or _doubt_about_data(anomaly, deviations, analysis.trial),
        choices=list(choices),
    )


# The kind of the symptom.


def _deviations(anomaly: TrialAnomaly, analysis: TrialAnalysis) -> list[Deviation]:
    if anomaly.column:  # The invariant has already named the one wrong column.
        return [wrong_values_at(anomaly.column, anomaly.rows, analysis.comparison)]
    return deviations_of(anomaly.rows, analysis, actual=anomaly.actual, expected=anomaly.expected)


def _as_partial_work(anomaly: TrialAnomaly, analysis: TrialAnalysis) -> Between | None:
    if anomaly.type in (invariants.TOO_MUCH, invariants.TOO_LITTLE):
        return endings_around(analysis)
    return None


def _first_kind(anomaly: TrialAnomaly, partial_work: Between | None) -> SymptomKind:
    """Return the kind of the anomaly's type, or "lost" for what a failed attempt has left, even an extra row.

    `[expect.accept]` accepts findings by their kind. A user who accepts an extra refund beside the goods ("doubled")
    must still learn of a refund in place of the goods ("lost").
    """
    is_left_by_failure = partial_work or (anomaly.type is invariants.TOO_MUCH and anomaly.ending is Ending.NOTHING)
    return "lost" if is_left_by_failure else anomaly.type.kind


def _refined_kind(kind: SymptomKind, harm: DataHarm | None, analysis: TrialAnalysis) -> SymptomKind:
    """Return the final kind, which also depends on how the requests were sent and answered."""
    if kind in ("lost", "doubled") and analysis.trial.race:
        return "race"
    if kind == "lost" and harm is DataHarm.NOT_ATOMIC and any(analysis.has_failed):
        return "half done"
    if harm is DataHarm.DOUBLED:
        return "doubled"
    return kind


def _severity(anomaly: TrialAnomaly, deviations: list[Deviation], analysis: TrialAnalysis) -> Severity:
    """Return how bad an anomaly is, by what differs. A column that only a fault changes is taken for bookkeeping."""
    if anomaly.type.kind in ("stuck", "stays locked", "in doubt", "hangs"):
        return Severity.STUCK
    bookkeeping = columns_for_faults(anomaly.rows, analysis.reference)
    in_work = [each for each in deviations if each.column not in bookkeeping]
    if any(_is_about_amount(each, analysis) for each in in_work):
        return Severity.AMOUNT
    if anomaly.type.question or anomaly.type.is_weak:
        return Severity.OTHER
    return Severity.WORK if in_work or anomaly.type.kind in ("race", "scenario fails") else Severity.OTHER


def _is_about_amount(deviation: Deviation, analysis: TrialAnalysis) -> bool:
    """Return whether a number has moved by the wrong step, or whole rows with an amount are missing or extra."""
    rows = deviation.rows.changes
    if deviation.path:
        return any(row.verb == "changed" and row.delta_at(deviation.path) for row in rows)
    return any(has_amount(row, analysis.comparison) for row in rows)


# How certain it is.


def _may_be_late(anomaly: TrialAnomaly) -> bool:
    """Return whether more work could still repair the anomaly."""
    return anomaly.type.kind in ("lost", "not undone", "unfinished")


def _has_background_work(analysis: TrialAnalysis) -> bool:
    """Return whether the request has work after its answer, or, except in a race, some program polls while idle."""
    may_poller_repair = bool(analysis.warm_up.polls) and not analysis.trial.race
    return analysis.request.is_async or may_poller_repair


def _doubt_about_data(anomaly: TrialAnomaly, deviations: list[Deviation], trial: Trial) -> str:
    """Return why the data that was read may not be final, or "" if it is."""
    if anomaly.type is invariants.WORK_STUCK:  # That the work came only after a restart is proof enough.
        return ""
    reason = trial.observation.read_error
    if not reason and _may_be_late(anomaly):
        reason = trial.waiting.pending
    if reason and deviations:
        return f"The work may be delayed: {reason}. {invariants.LATE_ADVICE}"
    return ""
