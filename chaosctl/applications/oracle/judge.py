"""What is wrong with one trial, if anything? `judge_trial` checks the invariants, and words what they find.

The result is never stored with the trial. Every report computes it again, from the recording alone.
"""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.applications.oracle.rules.anomalies import Anomaly
from chaosctl.applications.oracle.rules.bookkeeping import find_extra_tables, find_other_values
from chaosctl.applications.oracle.rules.diagnosis import diagnose
from chaosctl.applications.oracle.rules.endings import Ending, TrialAnalysis
from chaosctl.applications.oracle.rules.invariants import OTHER_VALUES, find_anomalies, tests_data
from chaosctl.applications.oracle.rules.partial_work import HalfDone, half_done_before_retry
from chaosctl.applications.oracle.wording.symptoms import Symptom, symptom_of
from chaosctl.applications.records.trials import (
    ReferenceRunEnded,
    RestartObserved,
    Trial,
    TrialEnded,
    WarmedUp,
    WarmUp,
)
from chaosctl.applications.reference.behavior import ReferenceBehavior

TrialEnding = Literal["done", "undone", "neither", "unclear", ""]


class Judgement(NamedTuple):
    """A trial with all that is wrong, the proven first. `remarks` say what is odd without being wrong."""

    trial: Trial
    symptoms: list[Symptom]
    remarks: list[str]
    ending: TrialEnding = ""
    """Empty if its changes were not compared. Only the user can tell whether an "unclear" one is undone."""
    half_done: HalfDone | None = None
    """For a trial that has ended well: what the client's retry had to repair."""

    @property
    def symptom(self) -> Symptom | None:
        """The most certain symptom, or None if the trial has ended well."""
        return self.symptoms[0] if self.symptoms else None


class JudgedRun(NamedTuple):
    """The reference behavior that one instance of the application has shown, and the verdict on each of its trials."""

    reference: ReferenceBehavior
    judgements: list[Judgement]


def judge_trials(recording: Recording, ignore: Sequence[str]) -> JudgedRun:
    """Return the verdict on each trial of a recording. `ignore` is that of `[expect]`."""
    warm_ups = events_of(recording, WarmedUp)
    reference = ReferenceBehavior(warm_ups[-1].warm_up if warm_ups else WarmUp(), ignore)
    reference.runs = [event.reference_run for event in events_of(recording, ReferenceRunEnded)]
    reference.restarts = {event.service: event.changes for event in events_of(recording, RestartObserved)}
    reference.trials = [event.trial for event in events_of(recording, TrialEnded)]
    return JudgedRun(reference, [judge_trial(trial, reference) for trial in reference.trials])


def judge_trial(trial: Trial, reference: ReferenceBehavior) -> Judgement:
    analysis, symptoms = find_symptoms(trial, reference)
    in_question = [column for symptom in symptoms for column in symptom.columns]
    symptoms = [_with_extra_tables(symptom, analysis, in_question) for symptom in symptoms]
    ending = _ending(analysis)
    if symptoms or trial.not_injected_reason:
        return Judgement(trial, symptoms, remarks=[], ending=ending)
    remarks = list(_remarks(analysis))
    return Judgement(trial, symptoms, remarks, ending, half_done=half_done_before_retry(analysis))


def find_symptoms(trial: Trial, reference: ReferenceBehavior) -> tuple[TrialAnalysis, list[Symptom]]:
    """Return the analysis of a trial, and all that is wrong: first what is proven, and last the questions.

    If the user is asked about some columns, the analysis and all other symptoms leave them out.
    """
    analysis, symptoms = TrialAnalysis(trial, reference), []
    if tests_data(trial) and not trial.in_doubt and (other_values := find_other_values(analysis)):
        question = symptom_of(diagnose(Anomaly(OTHER_VALUES, rows=other_values.rows), analysis), analysis)
        symptoms.append(replace(question, columns=other_values.columns))
        analysis = other_values.rest
    for anomaly in find_anomalies(analysis):
        symptom = symptom_of(diagnose(anomaly, analysis), analysis)
        if not _follows_from_being_stuck(symptom, analysis.trial):
            symptoms.append(symptom)
    return analysis, sorted(symptoms, key=lambda symptom: (bool(symptom.doubt), symptom.is_question))


def _with_extra_tables(symptom: Symptom, analysis: TrialAnalysis, in_question: list[str]) -> Symptom:
    is_about_own_rows = symptom.kind in ("race", "doubled", "lost", "half done", "not undone", "extra", "instead")
    if symptom.kind == "undone":  # A log's entry about a retry looks a little like an abort.
        abort = analysis.diffs[0].abort
        is_about_own_rows = not (abort and (abort.is_evident or abort.new_statuses))
    if not (is_about_own_rows and symptom.differences):
        return symptom
    tables, columns = find_extra_tables(analysis)
    return replace(symptom, extra_tables=tables, columns=in_question + columns) if tables else symptom


def _follows_from_being_stuck(symptom: Symptom, trial: Trial) -> bool:
    """Return whether work may be missing only because a program is stuck, which is a symptom of its own."""
    if not symptom.may_be_late:
        return False
    if trial.hold.hung_s:
        return True
    return trial.outage is not None and bool(symptom.doubt)


def _ending(analysis: TrialAnalysis) -> TrialEnding:
    """Return how the summary of a search counts this trial."""
    trial = analysis.trial
    if not tests_data(trial) or trial.observation.read_error or analysis.closest is None:
        return ""
    closest = analysis.closest
    if trial.in_doubt or closest.wrong.changes:
        return "neither"
    if closest.abort:
        return "unclear" if closest.doubtful.changes else "undone"
    is_planned_abort = any(set(trial.requests) <= set(each.planned_aborts) for each in analysis.statuses.values())
    if is_planned_abort or closest.ending is Ending.NOTHING:
        return "undone"
    return "done"


def _remarks(analysis: TrialAnalysis) -> Iterator[str]:
    trial = analysis.trial
    if not tests_data(trial):
        return
    calls = [(change.table, change.idempotency_key) for change in trial.changes if change.idempotency_key]
    if len(set(calls)) < len(calls):
        yield "a stub got the same call again, with the same idempotency key"
    if analysis.closest:
        yield from analysis.closest.remarks
    if trial.race and any(answer.is_error for answer in trial.answers):
        yield "a race ends with a server error, but the data is right"
    if trial.scenario.has_timed_out:
        yield "the scenario's assertions did not count, because chaosctl kept an answer for longer than it waits"
    if trial.scenario.has_unfinished_answer:
        yield (
            "the scenario's failure did not count, because the application had answered that its work was still "
            "under way, and the rows were right in the end"
        )
