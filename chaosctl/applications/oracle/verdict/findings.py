"""Turns the suspects of a search into findings. One of each cause was repeated on new servers.

accepted        `[expect.accept]` has its key. It is only counted.
confirmed       it went wrong again. It is a *finding* with a regression test.
unconfirmed     a finding without a test, whose verdict is "unknown" unless the first trial proves the bug
a question      a finding whose verdict is "unknown". A repetition could not answer it.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from chaosctl.applications.oracle.judge import Judgement
from chaosctl.applications.oracle.verdict.causes import (
    Cause,
    Suspect,
    group_by_cause,
    keys_of,
    open_suspect,
    suspect_of,
)
from chaosctl.applications.oracle.wording.symptoms import Symptom
from chaosctl.applications.records.exploration import Finding, Search
from chaosctl.applications.records.trials import WarmUp
from chaosctl.applications.reference.behavior import ReferenceBehavior

MAX_ROWS = 12

_Repeated = Mapping[str, Suspect | None]
"""The repetitions by the name of their trial: None if it ended well."""


def findings_of(
    search: Search, judged: Sequence[tuple[ReferenceBehavior, list[Judgement]]], accept: Collection[str]
) -> tuple[list[Finding], Counter[str]]:
    """Return the findings, the worst first, and the number of trials for each key of `accept`."""
    suspects: list[Suspect] = []
    repeated: dict[str, Suspect | None] = {}
    for number, (judge, judgements) in enumerate(judged):
        counted = search.runs[number].trials
        for position, judgement in enumerate(judgements):
            if counted is not None and judgement.trial.name not in counted:
                continue
            trial, suspect = judgement.trial, _suspect(judgement, judge, accept)
            suspect = suspect and replace(suspect, run=number, position=position)
            if not search.runs[number].repeats:
                suspects += filter(None, [suspect])
            elif not trial.not_injected_reason:
                repeated[trial.name] = suspect or repeated.get(trial.name)

    shown = list(_after_repetitions(suspects, repeated))
    accepted = Counter(key for suspect in shown if (key := suspect.key.accepted_as(accept)))
    groups = group_by_cause(suspect for suspect in shown if not suspect.key.accepted_as(accept))
    findings = [_finding(cause, group, repeated, search) for cause, group in groups.items()]
    return sorted(findings, key=lambda finding: finding.verdict != "fail"), accepted


def count_endings(judgements: Sequence[Judgement], warm_up: WarmUp, accept: Collection[str]) -> dict[str, int]:
    """Return how many trials were done, undone or neither. An abort is "unclear" until the user has answered."""
    counts = Counter(done=0, undone=0, neither=0)
    # A failover has two records, and counts once. Its follow-up decides if that was not simply done.
    telling = [each for each in judgements if each.ending and not (each.trial.is_follow_up and each.ending == "done")]
    for each in {each.trial.name: each for each in telling}.values():
        is_answered = each.ending == "unclear" and not open_suspect(each, warm_up, accept)
        counts["undone" if is_answered else each.ending] += 1
    return dict(counts)


def _suspect(judgement: Judgement, judge: ReferenceBehavior, accept: Collection[str]) -> Suspect | None:
    """Return the symptom that is open, or else the first that is accepted."""
    first = suspect_of(judgement.trial, judgement.symptom, judge.warm_up) if judgement.symptom else None
    return open_suspect(judgement, judge.warm_up, accept) or first


def _after_repetitions(suspects: list[Suspect], repeated: _Repeated) -> Iterator[Suspect]:
    """A repetition gets the whole wait, so it shows best what is wrong. Trials that got less follow it."""
    names = {suspect.name for suspect in suspects}
    only_again = [again for again in filter(None, repeated.values()) if again.name not in names]
    for group in group_by_cause(suspects + only_again).values():
        again = next(filter(None, (repeated.get(suspect.name) for suspect in group)), None)
        if again is None:
            yield from group
            continue
        for suspect in group:
            is_same = again.cause.name == suspect.cause.name
            if suspect.name == again.name:
                is_known = is_same and again.cause.subjects <= suspect.cause.subjects
                yield replace(again, cause=suspect.cause) if is_known and len(group) > 1 else again
            elif is_same or not suspect.is_cut_short:
                yield suspect


def _finding(cause: Cause, group: list[Suspect], repeated: _Repeated, search: Search) -> Finding:
    confirmed = [suspect for suspect in group if repeated.get(suspect.name)]
    first = (confirmed or group)[0]
    symptom = first.symptom
    is_proven = confirmed or _is_evident(symptom, search)
    return Finding(
        title=symptom.title,
        verdict="fail" if is_proven and not symptom.doubt else "unknown",
        cause=str(cause),
        keys=keys_of(group),
        question=symptom.doubt if symptom.is_question else "",
        requests=sorted({str(each.fault[key]) for each in group for key in ("request", "with") if key in each.fault}),
        faults=list(dict.fromkeys(suspect.name for suspect in (first, *group))),
        details=[*symptom.details, *_doubts(first, group, repeated, search)],
        subjects=symptom.subjects,
        rows=_rows(first),
        remedy=first.remedy,
        file=search.tests.get(first.name, ""),
        run=search.runs[first.run].path,
        trial=first.position,
    )


def _is_evident(symptom: Symptom, search: Search) -> bool:
    """Return whether a symptom needs no repetition: a program that only a restart repairs has a bug."""
    if search.shared_file and search.workers > 1:  # Another instance may have blocked it.
        return False
    return symptom.kind == "stuck"


def _doubts(first: Suspect, group: list[Suspect], repeated: _Repeated, search: Search) -> Iterator[str]:
    if first.symptom.is_question:
        return
    yield from filter(None, [first.symptom.doubt])
    if not any(suspect.name in repeated for suspect in group):
        why = search.why_not_repeated or "its message did not come, or it was no suspect during the search"
        yield f"It was not repeated on new servers: {why.removesuffix('.')}."
    elif not repeated.get(first.name):
        yield "It did not happen again on new servers, so it needs an earlier fault or a rare order."


def _rows(suspect: Suspect) -> list[tuple[str, str, str]]:
    symptom = suspect.symptom
    when = "in the race" if "race" in suspect.fault else "with the fault"
    heading = "", "afterwards" if symptom.kind == "stays wrong" else when, symptom.reference.lower()
    rows = [(each.name, each.found, each.usual) for each in symptom.differences[:MAX_ROWS]]
    return [heading, *rows] if rows and not symptom.remains else []
