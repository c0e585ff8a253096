"""Which suspects of a search become findings?

A *suspect* is a trial that went wrong. For each cause (`causes.py`), the search has run one suspect again on new
servers, which is its *repetition*.

    a suspect that is    becomes
    accepted             only a count, because `[expect.accept]` has its key
    confirmed            a *finding* with a regression test, because it went wrong again
    unconfirmed          a finding without a test, whose verdict is "unknown" unless the first trial proves the bug
    a question           a finding whose verdict is "unknown" until the user answers
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from chaosctl.applications.oracle.judge import Judgement
from chaosctl.applications.oracle.verdict.causes import Cause, Suspect, keys_of, open_suspects, suspect_of
from chaosctl.applications.oracle.verdict.grouping import group_by_cause, join_aborts
from chaosctl.applications.oracle.verdict.reviews import ReviewGroup, group_reviews
from chaosctl.applications.oracle.verdict.runs import JudgedSearchRun
from chaosctl.applications.oracle.wording.symptoms import Symptom
from chaosctl.applications.records.exploration import Finding, Search
from chaosctl.services.experiment.application_model import ApplicationExpect
from chaosctl.support.text import as_sentence

IGNORE_FIRST = (
    "Resolve the differences to review first, and then run `chaosctl check`. The lines below may change, "
    "because they omit the tables and columns that you ignore."
)

_Found = tuple[Finding, list[Suspect]]
"""A finding with the suspects that it rests on."""


def findings_of(
    search: Search, runs: Sequence[JudgedSearchRun], expect: ApplicationExpect
) -> tuple[list[Finding], Counter[str]]:
    """Return the findings, the worst first, and the number of trials for each key of `expect.accept`."""
    in_plan = _suspects([run for run in runs if not run.entry.repeats], expect.accept)
    repetitions = _Repetitions([run for run in runs if run.entry.repeats], expect.accept)
    accepted: Counter[str] = Counter()

    def without_accepted(suspects: Iterable[Suspect]) -> list[Suspect]:
        kept = []
        for suspect in suspects:
            if key := suspect.key.accepted_as(expect.accept):
                accepted[key] += 1
            else:
                kept.append(suspect)
        return kept

    # A repetition normally replaces its original.
    originals = [each for each in in_plan if not each.symptom.is_to_review]
    suspects = without_accepted(_after_repetitions(originals, repetitions))
    groups = join_aborts(group_by_cause(suspects))
    findings = [(_finding(cause, group, repetitions, search), group) for cause, group in groups.items()]

    # For a difference to review we keep both the original and its repetition, because each may show other columns,
    # and the user must see them all.
    to_review = without_accepted(each for each in in_plan if each.symptom.is_to_review)
    review_groups = group_reviews(repetitions.to_review + to_review)
    reviews = [(_review(group, search, expect), group.suspects[:1]) for group in review_groups]
    return _worst_first(findings, reviews, repetitions), accepted


def _worst_first(findings: list[_Found], reviews: list[_Found], repetitions: "_Repetitions") -> list[Finding]:
    """Return the findings and the differences to review as one list. A question says if a review should come first."""
    for finding, _group in findings:
        if reviews and finding.question:
            finding.details.append(IGNORE_FIRST)
    in_order = sorted(findings + reviews, key=lambda each: _urgency(each[0], each[1], repetitions))
    return [finding for finding, _group in in_order]


def _suspects(runs: Iterable[JudgedSearchRun], accept: Collection[str]) -> list[Suspect]:
    """Return the suspects of these runs. A trial with only accepted symptoms is included, to be counted for its key."""
    suspects = []
    for run in runs:
        warm_up = run.reference.warm_up
        for position, judgement in _usable_trials(run):
            if judgement.symptom:
                of_trial = open_suspects(judgement, warm_up, accept)
                if not of_trial:
                    of_trial = [suspect_of(judgement.trial, judgement.symptom, warm_up)]
                suspects += [replace(each, run=run.number, position=position) for each in of_trial]
    return suspects


def _usable_trials(run: JudgedSearchRun) -> Iterator[tuple[int, Judgement]]:
    """Yield each trial that counts with its position in the run, except for a repetition that was not injected."""
    counted_names = {each.trial.name for each in run.counted}
    for position, judgement in enumerate(run.recorded):
        is_missed_repetition = run.entry.repeats and judgement.trial.not_injected_reason
        if judgement.trial.name in counted_names and not is_missed_repetition:
            yield position, judgement


# What the repetitions change.


class _Repetitions:
    """What came of the trials that were run again on new servers."""

    def __init__(self, runs: Sequence[JudgedSearchRun] = (), accept: Collection[str] = ()) -> None:
        self.trial_names: list[str] = []
        for run in runs:
            self.trial_names += [each.trial.name for _position, each in _usable_trials(run)]

        self.to_review: list[Suspect] = []
        """The differences to review that are not accepted."""
        self.wrong_again: dict[str, Suspect] = {}
        """The suspects with any other symptom, by the name of their trial."""
        for suspect in _suspects(runs, accept):
            if not suspect.symptom.is_to_review:
                self.wrong_again[suspect.name] = suspect
            elif not suspect.key.accepted_as(accept):
                self.to_review.append(suspect)


def _after_repetitions(suspects: list[Suspect], repetitions: _Repetitions) -> Iterator[Suspect]:
    """Yield the suspects, with repetitions that went wrong in place of their originals.

    A repetition is more reliable, because it waits the full time for late work. In the plan, that wait is *cut short*
    if an earlier trial has waited for the same work in vain.
    """
    # A repetition may go wrong although its original is not among the suspects. It then joins them.
    original_names = {suspect.name for suspect in suspects}
    other_names = dict.fromkeys(name for name in repetitions.trial_names if name not in original_names)
    wrong_again = repetitions.wrong_again
    only_in_repetition = [wrong_again[name] for name in other_names if name in wrong_again]
    for group in group_by_cause(suspects + only_in_repetition).values():
        repeated = [wrong_again[suspect.name] for suspect in group if suspect.name in wrong_again]
        if repeated:
            yield from _corrected(group, repeated[0])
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


# From a group of suspects to its finding.


def _finding(cause: Cause, group: list[Suspect], repetitions: _Repetitions, search: Search) -> Finding:
    """Return the finding for one cause. It fails the search only if it is confirmed and its symptom is proven."""
    confirmed = [suspect for suspect in group if suspect.name in repetitions.wrong_again]
    first = confirmed[0] if confirmed else group[0]
    symptom = first.symptom
    is_confirmed = confirmed or _needs_no_repetition(symptom, search)
    return Finding(
        title=symptom.title,
        verdict="fail" if is_confirmed and symptom.is_proven else "unknown",
        kind=symptom.kind,
        cause=str(cause),
        keys=keys_of(group),
        question=symptom.question,
        requests=_requests_of(group),
        faults=list(dict.fromkeys(suspect.name for suspect in (first, *group))),
        details=[*symptom.details, *symptom.advice, *_doubts(first, group, repetitions, search)],
        subjects=symptom.subjects,
        rows=_rows(first, group),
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
        _finding(Cause("to review", frozenset(group.ignore)), [shown], _Repetitions(), search),
        kind="to review",
        keys=keys_of(group.suspects) if shows_all_columns else [],
        question=f"Does the difference in {', '.join(group.ignore)} matter?",
        ignore=[*expect.ignore, *group.ignore],
        matters=[*expect.matters, *group.matters],
        requests=_requests_of(group.suspects),
        faults=list(dict.fromkeys(each.name for each in group.suspects)),
    )


def _urgency(finding: Finding, group: list[Suspect], repetitions: _Repetitions) -> tuple[int, ...]:
    """Return a key that sorts failures first, then the worse harm, and then what is more certain.

    Of equal harm, what has reproduced comes first, and questions last. Differences to review lead the questions.
    """
    severity = min(suspect.symptom.severity for suspect in group)
    has_reproduced = any(suspect.name in repetitions.wrong_again for suspect in group)
    return finding.verdict != "fail", severity, bool(finding.question), not finding.ignore, not has_reproduced


def _needs_no_repetition(symptom: Symptom, search: Search) -> bool:
    """Return whether a symptom needs no repetition: a program that only a restart repairs has a bug."""
    # If instances share a file, another instance may have blocked the program, so being stuck proves nothing.
    if search.shared_file and search.workers > 1:
        return False
    return symptom.kind == "stuck"


def _doubts(first: Suspect, group: list[Suspect], repetitions: _Repetitions, search: Search) -> Iterator[str]:
    """Yield the sentences that say why a finding is not certain."""
    if first.symptom.is_question:
        if first.symptom.is_about_abort and len(keys_of(group)) > 1:
            yield "Other trials left something else. Each line below allows one outcome, so add only the valid ones."
        return
    if first.symptom.doubt:
        yield first.symptom.doubt
    if not any(suspect.name in repetitions.trial_names for suspect in group):
        why = search.why_not_repeated or "its message was not seen, or it was not a suspect during the search"
        yield f"It was not rerun on fresh servers: {as_sentence(why)}"
    elif first.name not in repetitions.wrong_again:
        yield "It did not reproduce on fresh servers, so it needs an earlier fault or a rare interleaving."


def _requests_of(group: list[Suspect]) -> list[str]:
    names: set[str] = set()
    for suspect in group:
        names.update(suspect.fault.requests)
    return sorted(names)


def _rows(suspect: Suspect, group: list[Suspect]) -> list[tuple[str, str, str]]:
    """Return the table of differences with its heading, or nothing if the title already lists the leftovers."""
    symptom = suspect.symptom
    if symptom.is_about_abort or not symptom.differences:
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
