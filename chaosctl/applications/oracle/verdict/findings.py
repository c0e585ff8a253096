"""Which suspects of a search become findings? The search has repeated one of each cause on new servers.

a suspect that is    becomes
accepted             only a count, because `[expect.accept]` has its key
confirmed            a *finding* with a regression test, because it went wrong again
unconfirmed          a finding without a test, whose verdict is "unknown" unless the first trial proves the bug
a question           a finding whose verdict is "unknown", because no repetition could answer it
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from chaosctl.applications.oracle.judge import JudgedRun, Judgement
from chaosctl.applications.oracle.rules.invariants import OTHER_VALUES
from chaosctl.applications.oracle.verdict.causes import (
    Cause,
    Suspect,
    group_by_cause,
    join_questions,
    keys_of,
    open_suspect,
    suspect_of,
)
from chaosctl.applications.oracle.wording.symptoms import Symptom
from chaosctl.applications.records.exploration import Finding, Search
from chaosctl.applications.records.trials import WarmUp

MAX_ROWS = 12

IGNORE_FIRST = (
    "Decide on the `ignore` line of this report first, and then run `chaosctl check`. The lines below may change, "
    "because they leave out the tables and columns that you ignore."
)

_Repeated = Mapping[str, Suspect | None]
"""The repetitions by the name of their trial: None if it ended well."""


def findings_of(
    search: Search, judged: Sequence[JudgedRun], accept: Collection[str], ignore: Sequence[str]
) -> tuple[list[Finding], Counter[str]]:
    """Return the findings, the worst first, and the number of trials for each key of `accept`."""
    suspects, repeated = _suspects_and_repetitions(search, judged, accept)
    accepted: Counter[str] = Counter()
    not_accepted = []
    for suspect in _after_repetitions(suspects, repeated):
        if key := suspect.key.accepted_as(accept):
            accepted[key] += 1
        else:
            not_accepted.append(suspect)
    findings = [
        replace(_finding(cause, group, repeated, search), ignore=_names_to_ignore(group, not_accepted, ignore))
        for cause, group in join_questions(group_by_cause(not_accepted)).items()
    ]
    if any(finding.ignore for finding in findings):
        for finding in findings:
            if finding.question and not finding.ignore:
                finding.details.append(IGNORE_FIRST)
    return sorted(findings, key=lambda finding: finding.verdict != "fail"), accepted


def count_endings(judgements: Sequence[Judgement], warm_up: WarmUp, accept: Collection[str]) -> dict[str, int]:
    """Return how many trials were done, undone or neither. An abort is "unclear" until the user has answered."""
    by_name = {}
    for judgement in judgements:
        # A failover has two records with one name, and counts once. Its follow-up decides unless that is simply done.
        is_uneventful_follow_up = judgement.trial.is_follow_up and judgement.ending == "done"
        if judgement.ending and not is_uneventful_follow_up:
            by_name[judgement.trial.name] = judgement

    counts = Counter(done=0, undone=0, neither=0)
    for judgement in by_name.values():
        is_answered = judgement.ending == "unclear" and not open_suspect(judgement, warm_up, accept)
        counts["undone" if is_answered else judgement.ending] += 1
    return dict(counts)


def _suspects_and_repetitions(
    search: Search, judged: Sequence[JudgedRun], accept: Collection[str]
) -> tuple[list[Suspect], _Repeated]:
    suspects = []
    repeated: dict[str, Suspect | None] = {}
    for number, (reference, judgements) in enumerate(judged):
        run = search.runs[number]
        for position, judgement in enumerate(judgements):
            trial = judgement.trial
            if run.trials is not None and trial.name not in run.trials:
                continue
            suspect = _suspect(judgement, reference.warm_up, accept)
            if suspect:
                suspect = replace(suspect, run=number, position=position)
            if run.repeats:
                if not trial.not_injected_reason:
                    repeated[trial.name] = suspect or repeated.get(trial.name)
            elif suspect:
                suspects.append(suspect)
                # Ask the trial's next question now, or it would come as a surprise after the first answer.
                is_about_columns = suspect.symptom.kind == "other values"
                if is_about_columns and (
                    second := open_suspect(judgement, reference.warm_up, [*accept, str(suspect.key)])
                ):
                    suspects.append(replace(second, run=number, position=position))
    return suspects, repeated


def _suspect(judgement: Judgement, warm_up: WarmUp, accept: Collection[str]) -> Suspect | None:
    """Return the trial with its first symptom that is not accepted, or else with its first of all."""
    if judgement.symptom is None:
        return None
    return open_suspect(judgement, warm_up, accept) or suspect_of(judgement.trial, judgement.symptom, warm_up)


def _after_repetitions(suspects: list[Suspect], repeated: _Repeated) -> Iterator[Suspect]:
    """Yield the suspects as their repetitions correct them. A repetition gets the whole wait, so it knows best."""
    names = {suspect.name for suspect in suspects}
    wrong_again = {name: suspect for name, suspect in repeated.items() if suspect}
    only_in_repetition = [suspect for name, suspect in wrong_again.items() if name not in names]
    for group in group_by_cause(suspects + only_in_repetition).values():
        repetitions = [wrong_again[suspect.name] for suspect in group if suspect.name in wrong_again]
        if repetitions:
            yield from _corrected(group, repetitions[0])
        else:
            yield from group


def _corrected(group: list[Suspect], repetition: Suspect) -> Iterator[Suspect]:
    """Yield a group with the repetition in place of its original.

    If the repetition shows another cause, the trials whose wait was cut short were probably misjudged, and are dropped.
    """
    for suspect in group:
        has_same_cause = repetition.cause.name == suspect.cause.name
        if suspect.name == repetition.name:
            shows_nothing_new = has_same_cause and repetition.cause.subjects <= suspect.cause.subjects
            stays_in_group = shows_nothing_new and len(group) > 1
            yield replace(repetition, cause=suspect.cause) if stays_in_group else repetition
        elif has_same_cause or not suspect.is_cut_short:
            yield suspect


def _finding(cause: Cause, group: list[Suspect], repeated: _Repeated, search: Search) -> Finding:
    """Return the finding for one cause. It fails the search only if it is confirmed and its symptom has no doubt."""
    confirmed = [suspect for suspect in group if repeated.get(suspect.name)]
    first = (confirmed or group)[0]
    symptom = first.symptom
    is_proven = confirmed or _needs_no_repetition(symptom, search)
    question, subjects = symptom.doubt if symptom.is_question else "", symptom.subjects
    if symptom.asks_about_bookkeeping:
        question, subjects = OTHER_VALUES.question, sorted({name for each in group for name in each.symptom.subjects})
    return Finding(
        title=symptom.title,
        verdict="fail" if is_proven and not symptom.doubt else "unknown",
        cause=str(cause),
        keys=keys_of(each for each in group if each.symptom.kind != "other values"),
        question=question,
        requests=_requests_of(group),
        faults=list(dict.fromkeys(suspect.name for suspect in (first, *group))),
        details=[*symptom.details, *_doubts(first, group, repeated, search)],
        subjects=subjects,
        rows=_rows(first, group),
        remedy=first.remedy,
        file=search.tests.get(first.name, ""),
        run=search.runs[first.run].path,
        trial=first.position,
    )


def _names_to_ignore(group: list[Suspect], all_suspects: list[Suspect], ignored: Sequence[str]) -> list[str]:
    """Return a whole value for `expect.ignore` with which a finding would go, or nothing if there is none.

    The line for extra rows also has all that is in question anywhere, because a file has only one such line.
    """
    if not all(each.symptom.extra_tables or each.symptom.columns for each in group):
        return []
    in_question = [each for each in all_suspects if each.symptom.asks_about_bookkeeping]
    tables = {table for each in group + in_question for table in each.symptom.extra_tables}
    related = [each.symptom for each in all_suspects if tables.issuperset(each.symptom.extra_tables)]
    columns = {column for symptom in related for column in symptom.columns}
    covered = tuple(f"{table}." for table in tables)
    return [*ignored, *sorted(tables), *sorted(column for column in columns if not column.startswith(covered))]


def _needs_no_repetition(symptom: Symptom, search: Search) -> bool:
    """Return whether a symptom needs no repetition: a program that only a restart repairs has a bug."""
    if search.shared_file and search.workers > 1:  # Another instance may have blocked it.
        return False
    return symptom.kind == "stuck"


def _doubts(first: Suspect, group: list[Suspect], repeated: _Repeated, search: Search) -> Iterator[str]:
    """Yield the sentences that say why a finding is not certain."""
    if first.symptom.is_question:
        if first.symptom.leftovers and len(keys_of(group)) > 1:
            yield "Other trials left something else. Each line below allows one ending, so add only the right ones."
        return
    if first.symptom.doubt:
        yield first.symptom.doubt
    if not any(suspect.name in repeated for suspect in group):
        why = search.why_not_repeated or "its message did not come, or it was no suspect during the search"
        yield f"It was not repeated on new servers: {why.removesuffix('.')}."
    elif not repeated.get(first.name):
        yield "It did not happen again on new servers, so it needs an earlier fault or a rare order."


def _requests_of(group: list[Suspect]) -> list[str]:
    return sorted({name for suspect in group for name in suspect.fault.requests})


def _rows(suspect: Suspect, group: list[Suspect]) -> list[tuple[str, str, str]]:
    """Return the table of differences with its heading, or nothing if the title already lists the leftovers."""
    symptom = suspect.symptom
    if symptom.asks_about_bookkeeping:  # The user answers for all trials, and so must see the lines of them all.
        by_name = {line.name: line for each in (*group, suspect) for line in each.symptom.differences}
        rows = sorted((line.name, line.actual, line.expected) for line in by_name.values())
        return [("", "with the fault", "without a fault"), *rows]
    if symptom.leftovers or not symptom.differences:
        return []
    if symptom.kind == "stays wrong":
        when = "afterwards"
    elif suspect.fault.race:
        when = "in the race"
    else:
        when = "with the fault"
    heading = "", when, symptom.compared_with.lower()
    return [heading, *((line.name, line.actual, line.expected) for line in symptom.differences[:MAX_ROWS])]
