"""What should the runner do next with a trial? That is all that the runner may ask the oracle.

    reason_to_wait    Wait            The changes may not be final, because work is missing or a job is unfinished.
    next_step         SampleAgain     Something looks wrong. More reference runs may show that it varies anyway.
                      NothingWrong    Nothing more could change the result.

The answers decide only what gets recorded. The verdict comes later, from the recording (`judge.py`). Each difference
gets the wait and the reference runs of a bug (`all_data_matters`), because the user may say later that it matters.
"""

from dataclasses import dataclass
from typing import Literal

from chaosctl.applications.oracle.judge import find_symptoms
from chaosctl.applications.oracle.rules.endings import Ending, TrialAnalysis
from chaosctl.applications.oracle.rules.topics import tests_data
from chaosctl.applications.oracle.verdict.causes import suspect_of
from chaosctl.applications.oracle.wording.symptoms import Symptom
from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.applications.reference.comparison import tables_of
from chaosctl.applications.reference.table_names import is_among, tables_among


@dataclass(frozen=True, kw_only=True)
class Wait:
    """More work may come. The fields say what for, so that the runner can choose how long to wait."""

    cause: str = ""
    """The same text for all trials that wait for the same thing. Empty if the changes look right and final."""
    looks_wrong: bool = False
    is_work_missing: bool = False
    unfinished_jobs: tuple[str, ...] = ()
    """The tables in which the trial has left something that a program may still pick up."""
    expects_timer: bool = False
    """Whether a sweeper or a recovery job, which may run rarely, could still change the result."""
    may_depend_on_leader: bool = False
    """Whether the difference could be the name or the fencing token of another replica."""


@dataclass(frozen=True, kw_only=True)
class SampleAgain:
    """Something looks wrong. The fields say what, so that the runner can choose the reference runs to add."""

    differs_in: Literal["rows", "answers"] | None
    """What differs from the reference runs, or None if something else is wrong, such as a stuck program."""
    tables: tuple[str, ...]
    """The tables, stubs and effects that are wrong in the most certain symptom."""
    is_question: bool
    """Whether all that looks wrong is a question to the user, so that the application may be healthy."""
    is_undone: bool
    """See `NothingWrong.is_undone`."""


@dataclass(frozen=True, kw_only=True)
class NothingWrong:
    """Nothing looks wrong."""

    is_undone: bool
    """Whether a transaction has aborted and taken back work on which the rest of the scenario may rely."""


def reason_to_wait(trial: Trial, reference: ReferenceBehavior) -> Wait | None:
    """Return why the changes of a trial should be read again later, or None if they look right and final."""
    analysis = TrialAnalysis(trial, reference)
    symptoms = find_symptoms(analysis, all_data_matters=True)
    symptom = symptoms[0] if symptoms else None
    new_statuses = _new_statuses(analysis)
    unfinished_jobs = _unfinished_jobs(analysis, symptom)
    if not (symptom or new_statuses or unfinished_jobs):
        return None

    is_work_missing = symptom is not None and symptom.may_be_late
    has_other_rows = symptom is not None and bool(symptom.differences)
    return Wait(
        cause=_cause_of_wait(analysis, symptom),
        looks_wrong=symptom is not None,
        is_work_missing=is_work_missing,
        unfinished_jobs=tuple(sorted(unfinished_jobs)),
        expects_timer=_expects_timer(analysis, symptom),
        # What looks like a new status may be the name of a replica that no reference run has shown.
        may_depend_on_leader=bool(new_statuses) or (is_work_missing and has_other_rows),
    )


def next_step(trial: Trial, reference: ReferenceBehavior) -> SampleAgain | NothingWrong:
    """Return what to do after the phases that a trial has so far, if its changes are taken as final."""
    analysis = TrialAnalysis(trial, reference)
    symptoms = find_symptoms(analysis, all_data_matters=True)
    is_undone = tests_data(trial) and _is_undone(analysis)
    if not symptoms:
        return NothingWrong(is_undone=is_undone)
    return SampleAgain(
        differs_in=_what_differs(symptoms),
        tables=tuple(symptoms[0].subjects),
        # Judge again, this time by the data that the user has really declared.
        is_question=all(each.is_question for each in find_symptoms(analysis)),
        is_undone=is_undone,
    )


# What to wait for. A table is `polled` if even the idle application uses it, so a timer may yet act on its rows.


def _new_statuses(analysis: TrialAnalysis) -> list[tuple[str, str]]:
    """Return the table and the value of each status that suggests an abort, and with which no reference run ends.

    Such an abort may not be over, because we cannot tell "cancelling" from "cancelled".
    """
    # `closest` compares the trial with the correct ending that it resembles most.
    abort = analysis.closest.abort if analysis.closest else None
    return sorted(abort.new_statuses) if abort else []


def _cause_of_wait(analysis: TrialAnalysis, symptom: Symptom | None) -> str:
    new_statuses = _new_statuses(analysis)
    if new_statuses and (symptom is None or symptom.is_question):
        return str(new_statuses)  # Many trials that end differently wait for the same statuses.
    if symptom:
        return str(suspect_of(analysis.trial, symptom, analysis.warm_up).cause)
    return ""


def _expects_timer(analysis: TrialAnalysis, symptom: Symptom | None) -> bool:
    """Return whether a sweeper polls a table with open work, or recovery may end a status such as "trying"."""
    polled = analysis.warm_up.polled
    if any(is_among(table, polled) for table, _status in _new_statuses(analysis)):
        return True
    if symptom is None or not symptom.may_be_late:
        return False

    if not analysis.trial.race:  # After a race, only an unfinished status is worth this wait.
        wrong_tables = set(symptom.subjects)
        unfinished = wrong_tables - _finished_tables(analysis)
        with_too_little = wrong_tables & {line.table for line in symptom.differences if line.trend == "less"}
        if tables_among(unfinished | with_too_little, polled):
            return True
    wrong_rows = analysis.closest.wrong.surplus if analysis.closest else []
    return any(analysis.unfinished_paths(row) for row in wrong_rows)


def _unfinished_jobs(analysis: TrialAnalysis, symptom: Symptom | None) -> set[str]:
    """Return the tables in which the trial has left something that a program may still pick up."""
    warm_up, request = analysis.warm_up, analysis.request
    rows = [row for row in analysis.actual if row.store == "table"]

    # A table that no request changes for good is one that a worker empties again, such as an outbox.
    lasting = analysis.reference.scope(each.name for each in warm_up.requests).tables
    filled = {row.table for row in rows if row.verb == "new"} - lasting
    tables = tables_among(filled, {*warm_up.polled, *request.writes})

    if symptom is None:
        return tables
    if symptom.is_about_abort:  # This only asks the user about the rows that are left. No work is missing.
        return tables
    if request.is_async and not analysis.trial.race:  # What looks wrong may only be waiting for a worker.
        wrong_tables = tables_of(rows).intersection(symptom.subjects) - _finished_tables(analysis)
        tables |= tables_among(wrong_tables, warm_up.polled)
        tables |= _ahead_of_cursors(analysis, rows)
    return tables


def _finished_tables(analysis: TrialAnalysis) -> set[str]:
    """Return the tables in which each row of the trial has reached its usual end, whatever else differs in it."""
    unfinished = [row for row in analysis.actual if not analysis.is_done(row)]
    return tables_of(analysis.actual) - tables_of(unfinished)


def _ahead_of_cursors(analysis: TrialAnalysis, rows: list[Change]) -> set[str]:
    """Return the polled tables with a new row that their reader has not reached yet.

    A reader may keep a *cursor*: it notes the key of the last row that it has handled. We look for tables whose cursor
    moves to the newest row in every reference run, but has not done so in these `rows`.
    """
    at_end_by_run = [
        _tables_with_cursor_at_end(run.changes) for run in analysis.reference.runs_of([analysis.request.name])
    ]
    if not at_end_by_run:
        return set()
    usually_at_end = set(analysis.warm_up.polled).intersection(*at_end_by_run)
    behind = usually_at_end - _tables_with_cursor_at_end(rows)
    return {row.table for row in rows if row.verb == "new" and is_among(row.table, behind)}


def _tables_with_cursor_at_end(rows: list[Change]) -> set[str]:
    """Return the tables to whose newest row these changes have moved a cursor."""
    at_end: set[str] = set()
    for row in rows:
        for tables in row.newest_of.values():
            at_end.update(tables)
    return at_end


# What is wrong after the wait.


def _is_undone(analysis: TrialAnalysis) -> bool:
    """Return whether an abort may have taken back the work that the scenario expects.

    If one attempt has aborted and another is done, that work is normally there. But if both requests of a race got a
    success, we cannot tell which request has aborted.
    """
    closest = analysis.closest
    if closest is None or closest.abort is None:
        return False
    may_be_either_request = bool(analysis.trial.race) and not any(analysis.has_failed)
    is_other_attempt_done = closest.ending is Ending.ONE_UNDONE
    return not is_other_attempt_done or may_be_either_request


def _what_differs(symptoms: list[Symptom]) -> Literal["rows", "answers"] | None:
    if any(symptom.differences for symptom in symptoms):
        return "rows"
    if any(symptom.is_about_answers for symptom in symptoms):
        return "answers"
    return None
