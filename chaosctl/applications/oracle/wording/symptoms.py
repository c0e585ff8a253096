"""How does a report describe an anomaly? A `Symptom` is its diagnosis (`rules/diagnosis.py`), put into words.

Most titles have three parts:

    Acknowledged work is doubled.                               `rules/harm.py`
    POST /votes/*, answered with 201:                           `_how_sent`
    totals.votes rose by 2. Without a fault, it rises by 1.     `differences.py`

The template for all but the first part stands beside its invariant, in `rules/invariants.py`.

An *anomaly* is a violated invariant. An *ending* is a correct way to end with which the trial was compared, such as
"Without a fault" above (`rules/endings.py`).

A *difference to review* is in data of which the user has not said whether it matters. In an *abort*, the application
gives a request up, and must undo its work. *Partial work* is what a failed attempt has left beside a successful one.
"""

from collections.abc import Iterable
from itertools import chain
from typing import NamedTuple

import msgspec

from chaosctl.applications.oracle.rules import invariants
from chaosctl.applications.oracle.rules.anomalies import BrokenInvariant, SymptomKind
from chaosctl.applications.oracle.rules.deviations import Deviation, SwappedValues, WrongCount, deviations_of
from chaosctl.applications.oracle.rules.diagnosis import Diagnosis
from chaosctl.applications.oracle.rules.endings import Ending, EndingDiff, TrialAnalysis
from chaosctl.applications.oracle.rules.harm import DataHarm, reversed_columns
from chaosctl.applications.oracle.rules.partial_work import Between
from chaosctl.applications.oracle.wording.differences import DifferenceLine, cell_text, differences_of, names_text
from chaosctl.applications.oracle.wording.holds import how_held
from chaosctl.applications.oracle.wording.takeovers import absence_details
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.reference.names import is_inside

DEADLINE_ADVICE = "It was still so when chaosctl stopped waiting. If the work may take longer, raise expect.deadline."

REVIEW_QUESTION = "Does that difference matter?"


class Symptom(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What is wrong after a trial."""

    kind: SymptomKind
    title: str
    title_parts: list[str] = []
    """The two texts before and after the title's sentence about a difference, so that `about` can replace it.

    The list is empty if the title has no such sentence.
    """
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
    """Why this may be no bug. Empty if it is proven."""
    is_question: bool = False
    """Whether the user must decide. `doubt` then holds the question."""

    def about(self, names: list[str]) -> "Symptom":
        """Return this symptom with the differences in these tables and columns first, also in its title."""
        tables = {line.table for line in self.differences if any(is_inside(name, [line.table]) for name in names)}
        # For ["stock.count"], that column comes first, then the rest of `stock`, and then the other tables.
        lines = sorted(self.differences, key=lambda line: (line.table not in tables, not is_inside(line.name, names)))
        title = self.title
        if self.title_parts:
            before, after = self.title_parts
            title = before + lines[0].sentence.format(self.compared_with) + after
        return msgspec.structs.replace(self, title=title, differences=lines)


def symptom_of(diagnosis: Diagnosis, analysis: TrialAnalysis) -> Symptom:
    """Put a diagnosis into words: a title, further sentences, and the lines of the table of differences."""
    anomaly, trial = diagnosis.anomaly, analysis.trial
    differences = _differences(anomaly, diagnosis.deviations, analysis)
    facts = _facts(anomaly, differences, diagnosis.subjects, trial)

    if between := diagnosis.partial_work:
        title = _Title(_title_of_partial_work(between, analysis))
        where = ""
        details = _first_differences(between, analysis)
    else:
        title = _title_of(anomaly, facts, analysis)
        where = _wrong_tables_text(differences)
        details = _details(anomaly, analysis)
    if differences or trial.race:
        details += how_held(trial)
    details += absence_details(trial, is_repeated=anomaly.type is invariants.TOO_MUCH)
    # If other endings fit just as well, add the lines that only they have, each marked with its ending.
    for diff in anomaly.other_endings:
        shown = {line.name for line in differences}
        differences += [
            line.against(diff.ending) for line in _differences_from(diff, analysis) if line.name not in shown
        ]
    # The question of a review takes the field `doubt`, so a real doubt moves to the details.
    if diagnosis.choices and diagnosis.doubt:
        details.append(diagnosis.doubt)
    question = REVIEW_QUESTION if diagnosis.choices else anomaly.type.question

    # The title begins with the harm, such as "Acknowledged work is lost", only if the symptom is proven.
    opening = title.opening
    advice = []
    if diagnosis.is_proven:
        if diagnosis.harm:
            opening = f"{diagnosis.harm}{where}. {opening}"
        if diagnosis.may_need_longer_deadline:
            advice.append(DEADLINE_ADVICE)
    return Symptom(
        kind=diagnosis.kind,
        title=opening + title.difference + title.closing,
        title_parts=[opening, title.closing] if title.difference else [],
        harm=diagnosis.harm,
        details=details,
        subjects=diagnosis.subjects,
        differences=differences,
        compared_with=anomaly.ending.value,
        leftovers=str(facts.get("leftovers", "")),
        names=sorted({*anomaly.names(analysis.comparison), *chain(*diagnosis.choices)}),
        choices=diagnosis.choices,
        may_be_late=diagnosis.may_be_late,
        advice=advice,
        doubt=question if diagnosis.is_question else diagnosis.doubt,
        is_question=diagnosis.is_question,
    )


# The title.


class _Title(NamedTuple):
    """A title in three parts, because a review may put another difference into the middle."""

    opening: str
    difference: str = ""
    closing: str = ""


def _title_of(anomaly: BrokenInvariant, facts: dict[str, object], analysis: TrialAnalysis) -> _Title:
    templates = anomaly.type.title.partition("{difference}")
    opening, difference, closing = (template.format_map(facts) for template in templates)
    return _Title(opening, difference, closing + _missing_work_text(anomaly, analysis))


def _facts(
    anomaly: BrokenInvariant, differences: list[DifferenceLine], subjects: list[str], trial: Trial
) -> dict[str, object]:
    """Return the values for the placeholders in the sentences of an `AnomalyType`."""
    return {
        "request": trial.requests[0],
        "sent": _how_sent(trial),
        "gave_up": _how_aborted(anomaly, trial),
        "statuses": " and ".join(answer.status for answer in trial.answers),
        "subjects": ", ".join(subjects),
        "difference": differences[0].sentence.format(anomaly.ending) if differences else "",
        "cell_value": cell_text(*anomaly.cell) if anomaly.cell else "",
        **anomaly.facts,
    }


def _how_sent(trial: Trial) -> str:
    if trial.race == "twice":
        how = "sent twice at once"
    elif trial.race == "two-users":
        how = "sent by two users at once"
    elif trial.race == "together":
        how = f"sent together with {trial.requests[-1]}"
    elif len(trial.answers) > 1:
        how = "sent again after an error"
    else:
        status = trial.answers[0].status if trial.answers else ""
        how = "with no answer" if status == "no answer" else f"answered with {status}"

    if trial.has_stalled_leader:
        how += f", with a pause of the active {trial.fault.failed_service}"
    elif trial.hold.expired_lock:
        how += f", with a stall of {trial.hold.held_s:.0f} s that outlasted its lock"
    return f"{trial.requests[0]}, {how}"


def _how_aborted(anomaly: BrokenInvariant, trial: Trial) -> str:
    """Return the words for an abort. They are cautious if a client got a success, as only the rows then suggest it."""
    if all(answer.is_error or answer.is_refusal for answer in trial.answers):
        return "it gave up"
    return "one attempt looks aborted" if anomaly.ending is Ending.ONE_UNDONE else "its work looks aborted"


def _wrong_tables_text(differences: list[DifferenceLine]) -> str:
    """Return " (orders, stock)" if several tables are wrong, because only the reader knows which matters most."""
    tables = list(dict.fromkeys(difference.table for difference in differences))
    return f" ({names_text(tables)})" if len(tables) > 1 else ""


def _missing_work_text(anomaly: BrokenInvariant, analysis: TrialAnalysis) -> str:
    """Return what an abort lacks if the client got a success, because that client counts on the whole work."""
    is_refused = any(answer.is_refusal for answer in analysis.trial.answers)
    if anomaly.type is not invariants.NOT_UNDONE or is_refused or any(analysis.has_failed):
        return ""
    without_fault = [diff for diff in analysis.diffs if diff.ending is Ending.NO_FAULT]
    for diff in without_fault:
        for difference in _differences_from(diff, analysis):
            if difference.trend == "less":
                return f" Nor is it done: {difference.sentence.format(diff.ending)}"
    return ""


def _title_of_partial_work(between: Between, analysis: TrialAnalysis) -> str:
    """Return the title for a trial that violates `changes_match_an_ending`, and lies between two endings."""
    sent = _how_sent(analysis.trial)
    changed = _wrong_columns_text(between.none, analysis)
    lacking = _wrong_columns_text(between.whole, analysis)
    where = "there" if lacking == changed else f"in {lacking}"
    return f"{sent}: the failed attempt left changes in {changed}, but did not finish its work {where}."


def _wrong_columns_text(diff: EndingDiff, analysis: TrialAnalysis) -> str:
    """Return a text that names each wrong table, or its first wrong column."""
    deviations = deviations_of(diff.wrong, diff.expected, analysis)
    # A value that is merely different may be that of the retry, such as the next number of an invoice.
    relevant = [each for each in deviations if each.trend != "other"] or deviations
    name_by_table: dict[str, str] = {}
    for deviation in relevant:
        is_about_whole_rows = isinstance(deviation, SwappedValues | WrongCount)
        name_by_table.setdefault(deviation.table, deviation.table if is_about_whole_rows else deviation.column)
    return names_text(list(name_by_table.values()))


# What follows the title.


def _differences(
    anomaly: BrokenInvariant, deviations: list[Deviation], analysis: TrialAnalysis
) -> list[DifferenceLine]:
    """Return the lines of the table, in the order that suits the title.

    The title quotes the first line.
    """
    differences = differences_of(deviations, analysis.comparison)
    if anomaly.type is invariants.UNFINISHED:  # The title names the unfinished table anyway, so that comes last.
        differences.sort(key=lambda difference: difference.table == anomaly.facts["table"])
    elif anomaly.type is invariants.NOT_UNDONE:  # A number that was put back too far comes first.
        columns = reversed_columns(anomaly, analysis)
        differences.sort(key=lambda difference: difference.name not in columns)
    elif anomaly.type in (invariants.TOO_LITTLE, invariants.WORK_STUCK):
        # An unfinished status reads 'stays "trying"'. For stuck work, it also comes first.
        columns = set()
        for row in anomaly.rows.surplus:
            columns.update(f"{row.table}.{path}" for path in analysis.unfinished_paths(row))
        differences = [each.staying() if each.name in columns else each for each in differences]
        if anomaly.type is invariants.WORK_STUCK:
            differences.sort(key=lambda difference: difference.name not in columns)
    return differences


def _details(anomaly: BrokenInvariant, analysis: TrialAnalysis) -> list[str]:
    if anomaly.type is invariants.SCENARIO_FAILS:
        return [f"{_how_sent(analysis.trial)}. The scenario went on, and printed:", *anomaly.details]
    if anomaly.ending is Ending.TWICE:
        # One row less than after two requests looks like a correct retry, unless we also show what was doubled.
        sent_once = [diff for diff in analysis.diffs if diff.ending is Ending.NO_FAULT]
        return _first_differences(sent_once, analysis)
    return list(anomaly.details)


def _first_differences(diffs: Iterable[EndingDiff], analysis: TrialAnalysis) -> list[str]:
    """Return one sentence for each ending, about the trial's most important difference from it."""
    sentences = []
    for diff in diffs:
        # Beside "Sent twice without a fault", the words "Without a fault" would be ambiguous.
        ending = Ending.ONCE if diff.ending is Ending.NO_FAULT else diff.ending
        if differences := _differences_from(diff, analysis):
            sentences.append(differences[0].sentence.format(ending))
    return sentences


def _differences_from(diff: EndingDiff, analysis: TrialAnalysis) -> list[DifferenceLine]:
    return differences_of(deviations_of(diff.wrong, diff.expected, analysis), analysis.comparison)
