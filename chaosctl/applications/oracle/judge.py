"""What is wrong with one trial, if anything? `judge_trial` checks the invariants, and words what they find.

The result is never stored with the trial. Every report computes it again, from the recording alone.
"""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.applications.oracle.rules.anomalies import Anomaly
from chaosctl.applications.oracle.rules.bookkeeping import (
    find_error_path_tables,
    find_extra_log_rows,
    find_other_values,
)
from chaosctl.applications.oracle.rules.diagnosis import diagnose
from chaosctl.applications.oracle.rules.endings import Ending, TrialAnalysis
from chaosctl.applications.oracle.rules.invariants import BOOKKEEPING, find_anomalies, tests_data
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
    """Empty if its changes were not compared. Only the user can tell how an "unclear" one has ended."""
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


def judge_trials(recording: Recording, ignore: Sequence[str], matters: Sequence[str] = ()) -> JudgedRun:
    """Return the verdict on each trial of a recording. `ignore` and `matters` are those of `[expect]`."""
    warm_ups = events_of(recording, WarmedUp)
    reference = ReferenceBehavior(warm_ups[-1].warm_up if warm_ups else WarmUp(), ignore, matters)
    reference.runs = [event.reference_run for event in events_of(recording, ReferenceRunEnded)]
    reference.restarts = {event.service: event.changes for event in events_of(recording, RestartObserved)}
    reference.trials = [event.trial for event in events_of(recording, TrialEnded)]
    return JudgedRun(reference, [judge_trial(trial, reference) for trial in reference.trials])


def judge_trial(trial: Trial, reference: ReferenceBehavior) -> Judgement:
    analysis, symptoms = find_symptoms(trial, reference)
    ending = _ending(analysis)
    if ending in ("done", "undone") and any(symptom.kind == "bookkeeping" for symptom in symptoms):
        ending = "unclear"
    if symptoms or trial.not_injected_reason:
        return Judgement(trial, symptoms, remarks=[], ending=ending)
    remarks = list(_remarks(analysis))
    return Judgement(trial, symptoms, remarks, ending, half_done=half_done_before_retry(analysis))


def find_symptoms(
    trial: Trial, reference: ReferenceBehavior, *, asks_about_logs: bool = True
) -> tuple[TrialAnalysis, list[Symptom]]:
    """Return the analysis of a trial, and all that is wrong: first what is proven, and last the questions.

    If the user is asked about some tables or columns, the analysis and all other symptoms leave them out.
    """
    analysis, questions = TrialAnalysis(trial, reference), []
    answered: set[str] = set()  # The tables with a difference about which `expect.matters` has spared the question.
    if asks_about_logs and (extra := find_extra_log_rows(analysis)):
        answered.update(table for table in extra.tables if reference.matters(table))
        if tables := [table for table in extra.tables if table not in answered]:
            rows = extra.diff.mismatch.within(tables)
            anomaly = Anomaly(BOOKKEEPING, rows=rows, ending=extra.diff.ending, expected=extra.diff.expected)
            questions.append(replace(_symptom(anomaly, analysis), extra_tables=tables))
            analysis = analysis.ignoring(tables)
    if other_values := find_other_values(analysis):
        answered.update(column.table for column in other_values.columns if reference.matters(*column))
        if columns := [str(column) for column in other_values.columns if not reference.matters(*column)]:
            questions.append(replace(_symptom(Anomaly(BOOKKEEPING, rows=other_values.rows), analysis), columns=columns))
            analysis = analysis.ignoring(columns)

    symptoms = []
    for anomaly in find_anomalies(analysis):
        symptom = _symptom(anomaly, analysis)
        if symptom.is_question and symptom.differences:
            symptom = _with_answers(symptom, analysis, answered)
        elif not (symptom.doubt or symptom.differences):  # The finding stands alone, so it must show those rows.
            lines = [line.sentence.format(each.compared_with) for each in questions for line in each.differences[:1]]
            symptom = replace(symptom, details=[*lines, *symptom.details])
        if not _follows_from_being_stuck(symptom, trial):
            symptoms.append(symptom)
    symptoms = [*questions, *symptoms]
    return analysis, sorted(symptoms, key=lambda each: (bool(each.doubt), each.is_question, not each.names))


def _symptom(anomaly: Anomaly, analysis: TrialAnalysis) -> Symptom:
    return symptom_of(diagnose(anomaly, analysis), analysis)


def _with_answers(question: Symptom, analysis: TrialAnalysis, answered: set[str]) -> Symptom:
    """Return a question about rows with the tables that `ignore` could name, or as a finding if one of them matters."""
    is_about_extra_rows = question.kind in ("extra", "instead")
    if question.kind == "undone":  # A log's entry about a retry looks a little like an abort.
        abort = analysis.diffs[0].abort
        is_about_extra_rows = not (abort and (abort.is_evident or abort.new_statuses))
    tables = find_error_path_tables(analysis) if is_about_extra_rows else []
    if any(map(analysis.reference.matters, tables)) or not answered.isdisjoint(question.subjects):
        return replace(question, doubt="", is_question=False)
    return replace(question, extra_tables=tables)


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
