"""Which suspects of a search become findings?

A *suspect* is a trial that went wrong. For each cause (`causes.py`), the search has run one suspect again on new
servers, which is its *repetition*.

    a suspect that is    becomes
    accepted             only a count, because `[expect.accept]` has its key
    confirmed            a *finding* with a regression test, because it went wrong again
    unconfirmed          a finding without a test, whose verdict is "unknown" unless the first trial proves the bug
    a question           a finding whose verdict is "unknown" until the user answers

A suspect's *symptom* says what is wrong. Its *cause*, such as "missing: receipts", has a name and *subjects*, which are
the wrong tables. Its *key* has the same form, and names the request and the columns too.

If data differs, and the user has not said whether it matters, the symptom has `choices` of what to ignore. Such a
*difference to review* is a question too. It still gets a repetition, so that it is already confirmed if the user
answers that the data matters. A symptom with `leftovers` asks about the rows that an aborted request has left.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from chaosctl.applications.oracle.judge import JudgedInstance, Judgement
from chaosctl.applications.oracle.verdict.causes import (
    Cause,
    ReviewGroup,
    Suspect,
    group_by_cause,
    group_reviews,
    join_aborts,
    keys_of,
    open_suspects,
    suspect_of,
)
from chaosctl.applications.oracle.wording.symptoms import Symptom
from chaosctl.applications.records.exploration import Finding, Search
from chaosctl.applications.records.trials import WarmUp
from chaosctl.services.experiment.application_model import ApplicationExpect
from chaosctl.support.text import as_sentence

IGNORE_FIRST = (
    "Settle the differences to review first, and then run `chaosctl check`. The lines below may change, "
    "because they leave out the tables and columns that you ignore."
)

_Repeated = Mapping[str, Suspect | None]
"""The result of each repetition, by the name of its trial: a suspect if it went wrong again, and otherwise None."""


def findings_of(
    search: Search, judged: Sequence[JudgedInstance], expect: ApplicationExpect
) -> tuple[list[Finding], Counter[str]]:
    """Return the findings, the worst first, and the number of trials for each key of `expect.accept`."""
    in_plan, in_repetitions = _suspects(search, judged, expect.accept)
    # Each repetition starts as None, for "went well", until the loop finds its suspect.
    repeated: dict[str, Suspect | None] = dict.fromkeys(_repeated_trials(search, judged))
    to_review_again = []
    for suspect in in_repetitions:
        if not suspect.symptom.choices:
            repeated[suspect.name] = suspect
        elif not suspect.key.accepted_as(expect.accept):
            to_review_again.append(suspect)

    # A repetition normally replaces its original. For a difference to review we keep both, because they may differ in
    # other tables or columns, and the user must see all of those.
    to_review = [each for each in in_plan if each.symptom.choices]
    others = [each for each in in_plan if not each.symptom.choices]
    suspects = [*_after_repetitions(others, repeated), *to_review_again, *to_review]

    accepted: Counter[str] = Counter()
    not_accepted = []
    for suspect in suspects:
        if key := suspect.key.accepted_as(expect.accept):
            accepted[key] += 1
        else:
            not_accepted.append(suspect)
    groups = join_aborts(group_by_cause(each for each in not_accepted if not each.symptom.choices))
    findings = [_finding(cause, group, repeated, search) for cause, group in groups.items()]

    if reviews := group_reviews(not_accepted):
        for finding in findings:
            if finding.question:
                finding.details.append(IGNORE_FIRST)
        findings += [_review(group, search, expect) for group in reviews]
    findings.sort(key=_urgency)
    return findings, accepted


def count_endings(judgements: Sequence[Judgement], warm_up: WarmUp, accept: Collection[str]) -> dict[str, int]:
    """Return how many trials were done, undone or neither. A trial is "unclear" until the user has answered."""
    by_name = {}
    for judgement in judgements:
        # A failover has two records with one name, and counts once. Its follow-up decides unless that is simply done.
        is_uneventful_follow_up = judgement.trial.is_follow_up and judgement.ending == "done"
        if judgement.ending and not is_uneventful_follow_up:
            by_name[judgement.trial.name] = judgement

    counts = Counter(done=0, undone=0, neither=0)
    for judgement in by_name.values():
        is_answered = judgement.ending == "unclear" and not open_suspects(judgement, warm_up, accept)
        if not is_answered:
            counts[judgement.ending] += 1
        elif any(each.choices for each in judgement.symptoms):
            counts["neither"] += 1  # The user has accepted wrong data.
        else:
            counts["undone"] += 1  # The user has approved what an abort leaves.
    return dict(counts)


def _urgency(finding: Finding) -> tuple[bool, bool, bool]:
    """Return a key that sorts failures first and questions last. Differences to review lead the questions."""
    is_review = bool(finding.ignore)
    return finding.verdict != "fail", bool(finding.question), not is_review


def _counted(search: Search, judged: Sequence[JudgedInstance]) -> Iterator[tuple[int, int, Judgement]]:
    """Yield the number of the run, the position in that run and the judgement of each trial that counts."""
    for number, (run, instance) in enumerate(zip(search.runs, judged, strict=True)):
        for position, judgement in enumerate(instance.judgements):
            is_missed_repetition = run.repeats and judgement.trial.not_injected_reason
            is_selected = run.trials is None or judgement.trial.name in run.trials
            if is_selected and not is_missed_repetition:
                yield number, position, judgement


def _repeated_trials(search: Search, judged: Sequence[JudgedInstance]) -> list[str]:
    return [each.trial.name for number, _position, each in _counted(search, judged) if search.runs[number].repeats]


def _suspects(
    search: Search, judged: Sequence[JudgedInstance], accept: Collection[str]
) -> tuple[list[Suspect], list[Suspect]]:
    """Return the suspects among the trials of the plan, and the suspects among the repetitions.

    A trial whose symptoms are all accepted is included, so that the caller can count it for its key.
    """
    in_plan: list[Suspect] = []
    in_repetitions: list[Suspect] = []
    for number, position, judgement in _counted(search, judged):
        if judgement.symptom:
            warm_up = judged[number].reference.warm_up
            suspects = open_suspects(judgement, warm_up, accept)
            if not suspects:
                suspects = [suspect_of(judgement.trial, judgement.symptom, warm_up)]
            found = in_repetitions if search.runs[number].repeats else in_plan
            for suspect in suspects:
                found.append(replace(suspect, run=number, position=position))
    return in_plan, in_repetitions


def _after_repetitions(suspects: list[Suspect], repeated: _Repeated) -> Iterator[Suspect]:
    """Yield the suspects, with repetitions that went wrong in place of their originals.

    A repetition is more reliable, because it waits the full time for late work. In the plan, that wait is *cut short*
    if an earlier trial has waited for the same work in vain.
    """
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
            # The suspects are grouped again later. If the original lost an order and a receipt, and the repetition only
            # the receipt, it keeps the original's cause, so that it still confirms the rest of the group.
            shows_nothing_new = has_same_cause and repetition.cause.subjects <= suspect.cause.subjects
            stays_in_group = shows_nothing_new and len(group) > 1
            yield replace(repetition, cause=suspect.cause) if stays_in_group else repetition
        elif has_same_cause or not suspect.is_cut_short:
            yield suspect


def _finding(cause: Cause, group: list[Suspect], repeated: _Repeated, search: Search) -> Finding:
    """Return the finding for one cause. It fails the search only if it is confirmed and its symptom has no doubt."""
    confirmed = [suspect for suspect in group if repeated.get(suspect.name)]
    first = confirmed[0] if confirmed else group[0]
    symptom = first.symptom
    is_proven = confirmed or _needs_no_repetition(symptom, search)
    return Finding(
        title=symptom.title,
        verdict="fail" if is_proven and not symptom.doubt else "unknown",
        cause=str(cause),
        keys=keys_of(group),
        question=symptom.doubt if symptom.is_question else "",
        requests=_requests_of(group),
        faults=list(dict.fromkeys(suspect.name for suspect in (first, *group))),
        details=[*symptom.details, *symptom.advice, *_doubts(first, group, repeated, search)],
        subjects=symptom.subjects,
        rows=_rows(first, group),
        remedy=first.remedy,
        file=search.tests.get(first.name, ""),
        run=search.runs[first.run].path,
        trial=first.position,
    )


def _review(group: ReviewGroup, search: Search, expect: ApplicationExpect) -> Finding:
    """Return the finding for a difference to review.

    Its `ignore` and `matters` include the names that the file already has, because they replace the file's lists.
    """
    first = group.suspects[0]
    shown = replace(first, symptom=first.symptom.about(group.ignore))
    # Only the first suspect is shown, so we offer no keys that would accept columns which the user has not seen.
    shows_all_columns = all(each.key.subjects <= first.key.subjects for each in group.suspects)
    return replace(
        _finding(Cause("to review", frozenset(group.ignore)), [shown], repeated={}, search=search),
        keys=keys_of(group.suspects) if shows_all_columns else [],
        question=f"Does the difference in {', '.join(group.ignore)} matter?",
        ignore=[*expect.ignore, *group.ignore],
        matters=[*expect.matters, *group.matters],
        requests=_requests_of(group.suspects),
        faults=list(dict.fromkeys(each.name for each in group.suspects)),
    )


def _needs_no_repetition(symptom: Symptom, search: Search) -> bool:
    """Return whether a symptom needs no repetition: a program that only a restart repairs has a bug."""
    # If instances share a file, another instance may have blocked the program, so being stuck proves nothing.
    if search.shared_file and search.workers > 1:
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
        yield f"It was not repeated on new servers: {as_sentence(why)}"
    elif not repeated.get(first.name):
        yield "It did not happen again on new servers, so it needs an earlier fault or a rare order."


def _requests_of(group: list[Suspect]) -> list[str]:
    names: set[str] = set()
    for suspect in group:
        names.update(suspect.fault.requests)
    return sorted(names)


def _rows(suspect: Suspect, group: list[Suspect]) -> list[tuple[str, str, str]]:
    """Return the table of differences with its heading, or nothing if the title already lists the leftovers."""
    symptom = suspect.symptom
    if symptom.leftovers or not symptom.differences:
        return []
    if symptom.kind == "stays wrong":
        when = "afterwards"
    elif suspect.fault.race:
        when = "in the race"
    else:
        when = "with the fault"
    heading = "", when, symptom.compared_with.lower()
    rows = {line.name: (line.name, line.actual, line.expected) for line in symptom.differences}
    for other in group:  # The keys accept these trials too, so the user must see each of their columns.
        if not other.key.subjects <= suspect.key.subjects:
            for line in other.symptom.differences:
                rows.setdefault(line.name, (f"{line.name} (in another trial)", line.actual, line.expected))
    return [heading, *rows.values()]
