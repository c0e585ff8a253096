"""How does a report describe an anomaly? A `Symptom` is its diagnosis (`rules/diagnosis.py`), put into words.

Most titles have three parts:

    Acknowledged work is duplicated.                            `rules/harm.py`
    POST /votes/*, with status 201:                             `_how_sent`
    totals.votes rose by 2. Without a fault, it rises by 1.     `differences.py`

The last two parts fill the template of the anomaly's type, here "{sent}: {difference}" (`rules/invariants.py`).
A difference is always from an *ending*: one correct way for the trial to end, such as "Without a fault".
"""

from collections.abc import Iterable
from enum import IntEnum, auto
from itertools import chain
from typing import NamedTuple

import msgspec

from chaosctl.applications.oracle.rules import invariants
from chaosctl.applications.oracle.rules.anomalies import ANSWERS, Severity, SymptomKind, TrialAnomaly
from chaosctl.applications.oracle.rules.deviations import SwappedValues, WrongCount, deviations_from
from chaosctl.applications.oracle.rules.diagnosis import Diagnosis
from chaosctl.applications.oracle.rules.endings import Ending, EndingDiff, TrialAnalysis
from chaosctl.applications.oracle.rules.harm import DataHarm, reversed_columns
from chaosctl.applications.oracle.rules.partial_work import Between
from chaosctl.applications.oracle.wording.differences import DifferenceLine, cell_text, lines_of, names_text
from chaosctl.applications.oracle.wording.holds import how_held
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.reference.names import is_inside

DEADLINE_ADVICE = (
    "That was still the case when chaosctl stopped waiting. If the work may take longer, raise expect.deadline."
)

REVIEW_QUESTION = "Does that difference matter?"


class Certainty(IntEnum):
    """How certain it is that a symptom is a bug, the most certain first."""

    PROVEN = auto()
    IN_DOUBT = auto()
    """The evidence is not conclusive, for example because work may still come."""
    TO_REVIEW = auto()
    """Data differs, and the user is asked whether that data matters."""
    OTHER_QUESTION = auto()
    """The user is asked whether the behavior is intended."""


class Symptom(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What is wrong after a trial."""

    kind: SymptomKind
    title: str
    title_parts: list[str] = []
    """The two texts before and after the title's sentence about a difference, so that `about` can replace it.

    The list is empty if the title has no such sentence.
    """
    severity: Severity = Severity.OTHER
    harm: DataHarm | None = None
    """None if this is not about the request's own data."""
    details: list[str] = []
    subjects: list[str] = []
    """The tables, stubs and effects that are wrong."""
    differences: list[DifferenceLine] = []
    compared_with: str = ""
    """The ending from which the `differences` take their expected values, such as "Without a fault"."""
    leftovers: str = ""
    """For a question about an abort: a text that lists the rows which the abort has left."""
    names: list[str] = []
    """The tables and columns that differ, which a key of `[expect.accept]` must name."""
    choices: list[list[str]] = []
    """For a difference to review: each list of names with which `expect.ignore` would settle it (`rules/review.py`)."""
    may_be_late: bool = False
    """Whether work is missing that could still come."""
    advice: list[str] = []
    """What to change in the experiment if this is no bug."""
    doubt: str = ""
    """Why this may be no bug: what the evidence lacks, or else the `question`. Empty if it is proven."""
    is_question: bool = False
    """Whether the user must decide."""

    @property
    def certainty(self) -> Certainty:
        if self.is_to_review:
            return Certainty.TO_REVIEW
        if self.is_question:
            return Certainty.OTHER_QUESTION
        return Certainty.PROVEN if self.is_proven else Certainty.IN_DOUBT

    @property
    def is_proven(self) -> bool:
        return not self.doubt

    @property
    def is_to_review(self) -> bool:
        return bool(self.choices)

    @property
    def question(self) -> str:
        """What the user is asked, or ""."""
        return self.doubt if self.is_question else ""

    @property
    def is_about_abort(self) -> bool:
        """Whether the application gave a request up, and only the user can tell whether its `leftovers` may stay."""
        return bool(self.leftovers)

    @property
    def is_about_answers(self) -> bool:
        return self.subjects == [ANSWERS]

    def about(self, names: list[str]) -> "Symptom":
        """Return this symptom with the differences in these tables and columns first, also in its title."""
        tables = {line.table for line in self.differences if any(is_inside(name, [line.table]) for name in names)}
        # For ["stock.count"], that column comes first, then the rest of `stock`, and then the other tables.
        lines = sorted(self.differences, key=lambda line: (line.table not in tables, not is_inside(line.name, names)))
        title = self.title
        if self.title_parts:
            opening, closing = self.title_parts
            title = opening + lines[0].as_sentence(self.compared_with) + closing
        return msgspec.structs.replace(self, title=title, differences=lines)


def symptom_of(diagnosis: Diagnosis, analysis: TrialAnalysis) -> Symptom:
    """Put a diagnosis into words: a title, further sentences, and the lines of the table of differences."""
    anomaly = diagnosis.anomaly
    lines = _table_lines(diagnosis, analysis)
    title = _title(diagnosis, lines, analysis)
    question = REVIEW_QUESTION if diagnosis.choices else anomaly.type.question
    return Symptom(
        kind=diagnosis.kind,
        title=title.opening + title.difference + title.closing,
        title_parts=[title.opening, title.closing] if title.difference else [],
        severity=diagnosis.severity,
        harm=diagnosis.harm,
        details=_details(diagnosis, analysis),
        subjects=diagnosis.subjects,
        differences=_with_other_endings(lines, anomaly, analysis),
        compared_with=anomaly.ending.value,
        leftovers=str(anomaly.facts.get("leftovers", "")),
        names=sorted({*anomaly.names(analysis.comparison), *chain(*diagnosis.choices)}),
        choices=diagnosis.choices,
        may_be_late=diagnosis.may_be_late,
        advice=[DEADLINE_ADVICE] if diagnosis.is_proven and diagnosis.may_need_longer_deadline else [],
        doubt=question if diagnosis.is_question else diagnosis.doubt,
        is_question=diagnosis.is_question,
    )


# The table of differences.


def _table_lines(diagnosis: Diagnosis, analysis: TrialAnalysis) -> list[DifferenceLine]:
    """Return a line for each deviation, beginning with the line that the title should quote."""
    anomaly = diagnosis.anomaly
    lines = lines_of(diagnosis.deviations, analysis.comparison)
    if anomaly.type is invariants.UNFINISHED:
        # The title already says 'trips.status stays "started"', so it should go on with another table.
        return sorted(lines, key=lambda line: line.table == anomaly.facts["table"])
    if anomaly.type is invariants.NOT_UNDONE:
        # The title says "it aborted, but ...". If the abort has put back more than was taken, that is the harm to show.
        return _beginning_with(reversed_columns(anomaly, analysis), lines)
    if anomaly.type in (invariants.TOO_LITTLE, invariants.WORK_STUCK):
        # Work is missing, so the line for a status such as "started" says that it "stays" so.
        unfinished = _unfinished_columns(anomaly, analysis)
        lines = [line.as_stuck_status() if line.name in unfinished else line for line in lines]
        if anomaly.type is invariants.WORK_STUCK:  # The title goes on with "That work was stuck".
            return _beginning_with(unfinished, lines)
    return lines


def _beginning_with(columns: set[str], lines: list[DifferenceLine]) -> list[DifferenceLine]:
    return sorted(lines, key=lambda line: line.name not in columns)


def _unfinished_columns(anomaly: TrialAnomaly, analysis: TrialAnalysis) -> set[str]:
    columns: set[str] = set()
    for row in anomaly.rows.surplus:
        columns.update(f"{row.table}.{path}" for path in analysis.unfinished_paths(row))
    return columns


def _with_other_endings(
    lines: list[DifferenceLine], anomaly: TrialAnomaly, analysis: TrialAnalysis
) -> list[DifferenceLine]:
    """Return the lines, followed by those that only show against another ending that fits just as well."""
    table = list(lines)
    for diff in anomaly.other_endings:
        shown = {line.name for line in table}
        further = [line for line in _lines_against(diff, analysis) if line.name not in shown]
        table += [line.with_own_ending(diff.ending) for line in further]
    return table


def _lines_against(diff: EndingDiff, analysis: TrialAnalysis) -> list[DifferenceLine]:
    return lines_of(deviations_from(diff, analysis), analysis.comparison)


# The title.


class _Title(NamedTuple):
    """A title in three parts, because a review may put another difference into the middle."""

    opening: str
    difference: str = ""
    closing: str = ""


def _title(diagnosis: Diagnosis, lines: list[DifferenceLine], analysis: TrialAnalysis) -> _Title:
    harm = _harm_text(diagnosis, lines)
    if diagnosis.partial_work:
        return _Title(harm + _title_of_partial_work(diagnosis.partial_work, analysis))
    anomaly = diagnosis.anomaly
    facts = _facts(anomaly, lines, diagnosis.subjects, analysis.trial)
    templates = anomaly.type.title.partition("{difference}")
    opening, difference, closing = (template.format_map(facts) for template in templates)
    return _Title(harm + opening, difference, closing + _missing_work_text(anomaly, analysis))


def _harm_text(diagnosis: Diagnosis, lines: list[DifferenceLine]) -> str:
    """Return a beginning such as "Acknowledged work is lost (orders, stock). ", or "" if no harm is proven."""
    if not (diagnosis.is_proven and diagnosis.harm):
        return ""
    tables = list(dict.fromkeys(line.table for line in lines))
    # Only the user knows which of several tables matters most. The title of partial work names its tables anyway.
    if len(tables) > 1 and not diagnosis.partial_work:
        return f"{diagnosis.harm} ({names_text(tables)}). "
    return f"{diagnosis.harm}. "


def _facts(anomaly: TrialAnomaly, lines: list[DifferenceLine], subjects: list[str], trial: Trial) -> dict[str, object]:
    """Return the values for the placeholders in the sentences of an `AnomalyType`."""
    return {
        "request": trial.requests[0],
        "sent": _how_sent(trial),
        "gave_up": _how_aborted(anomaly, trial),
        "statuses": " and ".join(answer.status for answer in trial.answers),
        "subjects": ", ".join(subjects),
        "difference": lines[0].as_sentence(anomaly.ending) if lines else "",
        "cell_value": cell_text(*anomaly.cell) if anomaly.cell else "",
        **anomaly.facts,
    }


def _how_sent(trial: Trial) -> str:
    if trial.race == "twice":
        how = "sent twice concurrently"
    elif trial.race == "two-users":
        how = "sent by two users concurrently"
    elif trial.race == "together":
        how = f"sent together with {trial.requests[-1]}"
    elif len(trial.answers) > 1:
        how = "retried after an error"
    else:
        status = trial.answers[0].status if trial.answers else ""
        how = "with no response" if status == "no answer" else f"with status {status}"

    if trial.has_stalled_leader:
        how += f", with a pause of the active {trial.fault.failed_service}"
    elif trial.is_failover:
        how += f", with a standby {trial.fault.failed_service} cut off from its lease"
    elif trial.hold.expired_lock:
        how += f", with a stall of {trial.hold.held_s:.0f} s during which its lock expired"
    return f"{trial.requests[0]}, {how}"


def _how_aborted(anomaly: TrialAnomaly, trial: Trial) -> str:
    """Return the words for an abort. They are cautious if a client got a success, as only the rows then suggest it."""
    if all(answer.is_error or answer.is_refusal for answer in trial.answers):
        return "it aborted"
    is_other_attempt_done = anomaly.ending is Ending.ONE_UNDONE
    return "one attempt looks aborted" if is_other_attempt_done else "its work looks aborted"


def _missing_work_text(anomaly: TrialAnomaly, analysis: TrialAnalysis) -> str:
    """Return what an abort lacks if the client got a success, because that client counts on the whole work."""
    is_incomplete_abort = anomaly.type is invariants.NOT_UNDONE
    is_refused = any(answer.is_refusal for answer in analysis.trial.answers)
    if not is_incomplete_abort or is_refused or any(analysis.has_failed):
        return ""
    if no_fault := analysis.diff_for(Ending.NO_FAULT):
        for line in _lines_against(no_fault, analysis):
            if line.trend == "less":
                return f" Nor is it complete: {line.as_sentence(no_fault.ending)}"
    return ""


def _title_of_partial_work(between: Between, analysis: TrialAnalysis) -> str:
    """Return the title for a trial in which a failed attempt has left a part of its work beside a successful one."""
    sent = _how_sent(analysis.trial)
    diff_from_no_work, diff_from_all_work = between
    changed = _wrong_columns_text(diff_from_no_work, analysis)
    lacking = _wrong_columns_text(diff_from_all_work, analysis)
    where = "there" if lacking == changed else f"in {lacking}"
    return f"{sent}: the failed attempt left changes in {changed}, but did not finish its work {where}."


def _wrong_columns_text(diff: EndingDiff, analysis: TrialAnalysis) -> str:
    """Return a text that names each wrong table, or its first wrong column."""
    deviations = deviations_from(diff, analysis)
    # A value that is merely different may be that of the retry, such as the next number of an invoice.
    relevant = [each for each in deviations if each.trend in ("less", "more")] or deviations
    name_by_table: dict[str, str] = {}
    for deviation in relevant:
        is_about_whole_rows = isinstance(deviation, SwappedValues | WrongCount)
        name_by_table.setdefault(deviation.table, deviation.table if is_about_whole_rows else deviation.column)
    return names_text(list(name_by_table.values()))


# The sentences that follow the title.


def _details(diagnosis: Diagnosis, analysis: TrialAnalysis) -> list[str]:
    trial = analysis.trial
    details = _further_evidence(diagnosis, analysis)
    if diagnosis.deviations or trial.race:
        details += how_held(trial)
    if diagnosis.is_question and diagnosis.doubt:  # `Symptom.doubt` is taken by the question.
        details.append(diagnosis.doubt)
    return details


def _further_evidence(diagnosis: Diagnosis, analysis: TrialAnalysis) -> list[str]:
    anomaly = diagnosis.anomaly
    if between := diagnosis.partial_work:
        # The failed attempt should have done none of its work or all of it, so compare the trial with both.
        return _sentence_per_ending([between.lower, between.upper], analysis)
    if anomaly.type is invariants.SCENARIO_FAILS:  # Its title has only the failed assertion, and not the request.
        return [f"{_how_sent(analysis.trial)}. The scenario continued, and printed:", *anomaly.details]
    if anomaly.ending is Ending.TWICE:
        # One row less than after two requests looks like a correct retry, unless we also show what was doubled.
        no_fault = analysis.diff_for(Ending.NO_FAULT)
        return _sentence_per_ending([no_fault], analysis) if no_fault else []
    return list(anomaly.details)


def _sentence_per_ending(diffs: Iterable[EndingDiff], analysis: TrialAnalysis) -> list[str]:
    """Return the trial's most important difference from each of these endings."""
    sentences = []
    for diff in diffs:
        # Beside "Sent twice without a fault", the words "Without a fault" would be ambiguous.
        ending = Ending.ONCE if diff.ending is Ending.NO_FAULT else diff.ending
        if lines := _lines_against(diff, analysis):
            sentences.append(lines[0].as_sentence(ending))
    return sentences
