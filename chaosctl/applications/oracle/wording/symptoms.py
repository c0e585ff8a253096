"""Words an anomaly, and says how certain it is."""

from collections.abc import Iterable
from enum import StrEnum
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from chaosctl.applications.oracle.rules.endings import Case, Ending, Fit
from chaosctl.applications.oracle.rules.invariants import Anomaly, Name
from chaosctl.applications.oracle.rules.partial_work import Between, endings_around, is_left_by_failure
from chaosctl.applications.oracle.wording.differences import Difference, difference_at, differences_of, names_text
from chaosctl.applications.oracle.wording.holds import how_held
from chaosctl.applications.oracle.wording.takeovers import absence_details
from chaosctl.applications.records.trials import Trial
from chaosctl.services.requests.scenario_output import failed_assertion

LATE_ADVICE = "Shorten the application's timers, or set expect.deadline."
DEADLINE_ADVICE = "It was still so when chaosctl stopped waiting. If the work may take longer, raise expect.deadline."

SymptomKind = Literal[
    "harms others",
    "stuck",
    "in doubt",
    "race",
    "doubled",
    "lost",
    "stays wrong",
    "not undone",
    "unfinished",
    "scenario fails",
    "half done",
    "deadlock",
    "refused",
    "hangs",
    # Questions.
    "touches others",
    "undone",
    "extra",
    "instead",
    "differs",
    "varies more",
    "other trait",
    "claims work",
    "denies work",
    "succeeds twice",
    "same answer",
    "other answer",
]
"""What can go wrong, the worst first. Work is "half done" and not "lost" if its attempt got no success."""


class Harm(StrEnum):
    """What wrong data means for the client, with the words that begin the title."""

    LOST = "Acknowledged work is lost"
    DOUBLED = "Acknowledged work is doubled"
    WRONG = "An acknowledged request left wrong data"
    NOT_ATOMIC = "A failed request was not atomic"


class Symptom(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What is wrong after a trial."""

    kind: SymptomKind
    title: str
    harm: Harm | None = None
    """None if this is not about the request's own data."""
    details: list[str] = []
    subjects: list[str] = []
    """The tables, stubs and effects that are wrong."""
    differences: list[Difference] = []
    reference: str = ""
    """The words for the reference run in `differences`, such as "Without a fault"."""
    remains: str = ""
    """For a question about an abort: all that it leaves."""
    may_heal: bool = False
    """Whether more work could still put it right."""
    doubt: str = ""
    """Why this may be no bug. Empty if it is proven."""
    is_question: bool = False
    """Whether `doubt` asks the user. A yes means that the application is right."""


class _Words(NamedTuple):
    kind: SymptomKind
    title: str
    question: str = ""


_BOTH_WON = "{sent}: both succeeded. One after the other, one is refused ({status})."
_OTHERS = "{sent}: the data of earlier requests changed. There, {difference}"

_WORDS: dict[Name, _Words] = {
    "no timeout": _Words(
        "hangs", "{request}: {program} still waited for {subjects} after {seconds:.0f} s. It needs a timeout."
    ),
    "in doubt": _Words(
        "in doubt", "{request} left a transaction in doubt: it was still prepared on {subjects} after {seconds:.0f} s."
    ),
    "stuck": _Words("stuck", "After a fault in {request}, the application {outage}."),
    "stuck before": _Words("stuck", "The application {outage}, after an earlier trial."),
    "later wrong": _Words("stays wrong", "After a fault in {request}, later requests go wrong: {difference}"),
    "scenario fails": _Words("scenario fails", "The scenario fails: {assertion}"),
    "others harmed": _Words("harms others", _OTHERS),
    "others changed": _Words(
        "touches others", _OTHERS, "Is a timer or a restart meant to change {subjects} like that?"
    ),
    "no reference runs": _Words("lost", "{sent}: it has no reference runs."),
    "too much": _Words("doubled", "{sent}: {difference}"),
    "too little": _Words("lost", "{sent}: {difference}"),
    "unfinished": _Words("unfinished", "{sent}: {state}. {difference}"),
    "not undone": _Words("not undone", "{sent}: it gave up, but {difference}"),
    "doubtful abort": _Words("undone", "{sent}: it gave up, and left {remains}.", "Is that a right way to give up?"),
    "doubtful rows": _Words("differs", "{sent}: {difference}", "Is it harmless if {subjects} ends like that?"),
    "unusual count": _Words(
        "varies more",
        "{sent}: {subjects} gained {count}. Without a fault, it gains {fewest} to {most}.",
        "May that number vary so much?",
    ),
    "unusual trait": _Words(
        "other trait", "{sent}: among the rows with {trait}, {difference}", "Is that difference in {subjects} harmless?"
    ),
    "claims work": _Words(
        "claims work",
        "{sent}: it got {statuses}, and changed nothing.",
        "Does the last answer tell the client that the request failed?",
    ),
    "denies work": _Words(
        "denies work", "{sent}: it got {statuses}, but all its work is done.", "May a refused request take effect?"
    ),
    "same value": _Words("race", "{sent}: both got the same value. {difference}"),
    "deadlock": _Words("deadlock", "{sent}: the database found a deadlock, and a client got the error."),
    "refused": _Words("refused", "{sent}: the answers were {statuses}. One after the other, they are {serial}."),
    "both won": _Words("race", _BOTH_WON),
    "both won alike": _Words(
        "succeeds twice", _BOTH_WON, "The data is right. Is a second success harmless, as for a logout?"
    ),
    "same answer": _Words(
        "same answer",
        "{sent}: both got the same answer. Without a race, each gets its own.",
        "May two users get the same answer?",
    ),
    "unusual answer": _Words(
        "other answer",
        "{sent}: the answers were {statuses}, and one has a status or fields that no order gives.",
        "The data is right. Can a client go on after that answer?",
    ),
}

_ADVICE: dict[Name, list[str]] = {
    "refused": ["A client does not repeat a request after that status. It would after 409."],
    "in doubt": [
        "A prepared branch keeps its locks until a program commits it or rolls it back. chaosctl rolled it back.",
        "If the application's recovery takes longer, shorten its timers, or raise expect.deadline.",
    ],
}


def symptom_of(anomaly: Anomaly, case: Case) -> Symptom:
    words, differences = _words_for(anomaly), _differences(anomaly, case)
    between = endings_around(case) if anomaly.name in ("too much", "too little") else None
    subjects = list(anomaly.subjects) or sorted({change.table for change in anomaly.rows.changes})
    facts = _facts(anomaly, differences, case) | {"subjects": ", ".join(subjects)}
    harm = Harm.NOT_ATOMIC if between else _harm(anomaly, differences, case)
    details = _first_differences(between, case) if between else _details(anomaly, case)
    symptom = Symptom(
        kind=_kind("lost" if between else words.kind, harm, case),
        title=_title_between(between, case) if between else words.title.format_map(facts),
        harm=harm,
        details=details + (how_held(case.trial) if differences or case.trial.race else []),
        subjects=subjects,
        differences=differences,
        reference=anomaly.ending.value,
        remains=str(facts.get("remains", "")),
        may_heal=_may_heal(words.kind, anomaly),
    )
    symptom.details.extend(absence_details(case.trial, is_repeated=words.kind == "doubled"))
    if doubt := _doubt(anomaly, symptom, case.trial):
        return replace(symptom, doubt=doubt)
    if words.question:
        return replace(symptom, doubt=words.question.format_map(facts), is_question=True)
    return _as_proven(symptom, case, tables=[] if between else [line.table for line in differences])


def _may_heal(kind: SymptomKind, anomaly: Anomaly) -> bool:
    if kind in ("differs", "varies more"):
        return bool(anomaly.rows.missing)
    return kind in ("lost", "not undone", "unfinished")


def _as_proven(symptom: Symptom, case: Case, tables: list[str]) -> Symptom:
    """Put the harm before the title, with the wrong tables: only the reader knows which of them matters most."""
    if symptom.may_heal and (case.request.is_async or (case.reference.warm_up.polls and not case.trial.race)):
        symptom.details.append(DEADLINE_ADVICE)
    where = f" ({names_text(list(dict.fromkeys(tables)))})" if len(set(tables)) > 1 else ""
    return replace(symptom, title=f"{symptom.harm}{where}. {symptom.title}") if symptom.harm else symptom


def _harm(anomaly: Anomaly, differences: list[Difference], case: Case) -> Harm | None:
    kind = _WORDS[anomaly.name].kind
    if kind not in ("lost", "doubled", "not undone", "unfinished") and anomaly.name != "same value":
        return None
    failures = [failed or each.is_refusal for failed, each in zip(case.has_failed, case.trial.answers, strict=True)]
    if all(failures) and not case.ends_with_other_success:
        return Harm.NOT_ATOMIC if case.found else None
    if kind in ("not undone", "unfinished"):
        is_of_failure = any(failures) and (anomaly.ending is Ending.ONE_UNDONE or endings_around(case))
        return Harm.NOT_ATOMIC if is_of_failure else Harm.WRONG
    return _harm_to_rows(anomaly, differences, case)


def _harm_to_rows(anomaly: Anomaly, differences: list[Difference], case: Case) -> Harm:
    if anomaly.name == "too much" and is_left_by_failure(anomaly.rows, case):
        return Harm.NOT_ATOMIC
    tokens = set(map(".".join, case.reference.warm_up.tokens))
    trends = {line.trend for line in differences if line.name not in tokens}
    if "more" not in trends and ("less" in trends or any(map(case.unfinished, anomaly.rows.surplus))):
        return Harm.LOST
    is_more = trends == {"more"} or ("more" in trends and anomaly.name == "too much")
    # If two different requests both get the last item, each has done its work once.
    return Harm.DOUBLED if is_more and case.trial.race != "together" else Harm.WRONG


def _title_between(between: Between, case: Case) -> str:
    changed, lacking = (_places_text(differences_of(fit.wrong, fit.usual, case)) for fit in between)
    where = "there" if lacking == changed else f"in {lacking}"
    return (
        f"{_how_sent(case.trial)}: the failed attempt left changes in {changed}, but did not finish its work {where}."
    )


def _places_text(lines: list[Difference]) -> str:
    """Name each table, or its first column that differs."""
    names: dict[str, str] = {}
    # Another value alone may be the retry's, such as the next number of an invoice.
    for line in [line for line in lines if line.trend != "other"] or lines:
        names.setdefault(line.table, line.name if line.name.startswith(f"{line.table}.") else line.table)
    return names_text(list(names.values()))


def _words_for(anomaly: Anomaly) -> _Words:
    """A refund in place of the goods and one beside them are two questions, so that one answer does not hide both."""
    words = _WORDS[anomaly.name]
    if anomaly.name != "doubtful rows" or anomaly.rows.missing:
        return words
    if anomaly.ending is Ending.NOTHING:
        return _Words("instead", words.title, "The request did nothing else. May it leave that in {subjects}?")
    return _Words("extra", words.title, "May the request leave that in {subjects}, beside its usual work?")


def _kind(kind: SymptomKind, harm: Harm | None, case: Case) -> SymptomKind:
    if kind in ("lost", "doubled") and case.trial.race:
        return "race"
    if kind == "lost" and harm is Harm.NOT_ATOMIC and any(case.has_failed):
        return "half done"
    return "doubled" if harm is Harm.DOUBLED else kind


def _differences(anomaly: Anomaly, case: Case) -> list[Difference]:
    if "path" in anomaly.facts:
        return [difference_at(str(anomaly.facts["path"]), anomaly.rows, case.comparison)]
    lines = differences_of(anomaly.rows, anomaly.usual, case)
    return sorted(lines, key=lambda line: line.table == anomaly.facts.get("table"))  # The title names that one anyway.


def _doubt(anomaly: Anomaly, symptom: Symptom, trial: Trial) -> str:
    if anomaly.name == "no reference runs":
        return "They are lost."
    if anomaly.name == "in doubt" and trial.in_doubt and not trial.in_doubt.is_proven:
        return "chaosctl waited only briefly, because no recovery came in an earlier trial."
    if anomaly.name == "stuck before":
        return "No probe showed which one."
    if anomaly.name == "stuck" and trial.outage and not trial.outage.is_proven:
        return f"It may have sold out, or its work may be late. {LATE_ADVICE}"
    why = trial.observation.read_error or (symptom.may_heal and trial.waiting.pending)
    is_about_data = symptom.differences
    return f"It may be late: {why}. {LATE_ADVICE}" if why and is_about_data else ""


def _facts(anomaly: Anomaly, differences: list[Difference], case: Case) -> dict[str, object]:
    """Return what the sentences may name."""
    trial = case.trial
    facts: dict[str, object] = {
        "request": trial.requests[0],
        "difference": differences[0].sentence.format(anomaly.ending) if differences else "",
        "sent": _how_sent(trial),
        "outage": "was stuck until restarted" if trial.outage and trial.outage.did_restart_help else "did not recover",
        "assertion": failed_assertion(trial.scenario.failure_output or []),
        "statuses": " and ".join(answer.status for answer in trial.answers),
        "serial": " and ".join(
            answer.status for reference_run in case.orders[0][:1] for answer in reference_run.answers
        ),
    }
    return facts | dict(anomaly.facts)


def _details(anomaly: Anomaly, case: Case) -> list[str]:
    trial = case.trial
    if trial.outage and anomaly.name in ("stuck", "stuck before"):
        return [trial.outage.what]
    if trial.scenario.failure_output is not None and anomaly.name == "scenario fails":
        return [f"{_how_sent(trial)}. The scenario went on, and printed:", *trial.scenario.failure_output]
    if anomaly.name in _ADVICE:
        return list(_ADVICE[anomaly.name])
    # A row less than after two requests looks like a correct retry, unless we show what was doubled.
    if anomaly.ending is Ending.TWICE and anomaly.name != "doubtful rows":
        return _first_differences([fit for fit in case.fits if fit.ending is Ending.USUAL], case)
    return [f"It left {left}."] if (left := anomaly.facts.get("left")) else []


def _first_differences(fits: Iterable[Fit], case: Case) -> list[str]:
    sentences = []
    for fit in fits:
        ending = Ending.ONCE if fit.ending is Ending.USUAL else fit.ending
        sentences += [line.sentence.format(ending) for line in differences_of(fit.wrong, fit.usual, case)[:1]]
    return sentences


def _how_sent(trial: Trial) -> str:
    status = "".join(answer.status for answer in trial.answers)
    answered = "with no answer" if status == "no answer" else f"answered with {status}"
    how = {
        "twice": "sent twice at once",
        "two-users": "sent by two users at once",
        "together": f"sent together with {trial.requests[-1]}",
        None: "sent again after an error" if len(trial.answers) > 1 else answered,
    }
    stall = f", with a stall of {trial.hold.held_s:.0f} s that outlasted its lock" if trial.hold.expired_lock else ""
    if trial.has_stalled_leader:
        stall = f", with a pause of the active {trial.fault.get('target')}"
    return f"{trial.requests[0]}, {how[trial.race]}{stall}"
