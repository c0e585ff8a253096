"""The verdict on a search, from its plan and the recordings of its runs.

The suspects are grouped by cause. A search repeats one of each group on new servers, and each group ends as one of:

    accepted        `[expect.accept]` names its cause. It is only counted.
    confirmed       it went wrong again. It is a *finding* with a regression test.
    unconfirmed     a finding without a test, whose verdict is "unknown" unless the first trial proves the bug

A pass needs more than the lack of findings. There must also be no *gap*: something that should have been tested and was
not, such as a trial for which no time was left.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Literal, get_args

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.event_types.runner import CallRefused, UnlabelledTraffic, UnreadTraffic
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.exploration import ApplicationExploration, Finding, Search, TriedRequest
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.history.trials import KnownRequest, WarmUp
from chaosctl.analysis.trials.causes import Cause, Suspect, group_by_cause, suspect_of
from chaosctl.analysis.trials.comparison import by_growth, by_presence
from chaosctl.analysis.trials.excuses import is_among
from chaosctl.analysis.trials.judge import Judge, Judgement, judge_trials
from chaosctl.analysis.verdict.coverage import BUSY_MACHINE, coverage_gaps
from chaosctl.analysis.verdict.decide import exit_code_for
from chaosctl.analysis.verdict.result import CheckResult, Verdict
from chaosctl.experiment.model import ExpectTable, Race
from chaosctl.support.errors import ExitCode

MAX_ROWS = 12

GAPS_OF_PLAIN_RUNS = ("not-started/", "no-effect/", "incomplete", BUSY_MACHINE)
"""Prefixes of gaps that any other run would report. In a search, the plan decides which missed trials matter."""


def judge_exploration(search: Search, runs: Sequence[StoredRun], expect: ExpectTable) -> ApplicationExploration:
    """Return the verdict. `runs` are those of `search.runs`, and the first has the folder of the search."""
    judged = [judge_trials(run.recording, expect.ignore) for run in runs]
    searching = [number for number, run in enumerate(search.runs) if not run.repeats]
    judgements = [each for number in searching for each in judged[number][1]]
    judge = next((judge for judge, _ in judged if judge.warm_up.requests), Judge(WarmUp()))
    findings, accepted = _findings(search, judged, expect.accept)

    def reasons(*types: type[UnlabelledTraffic | UnreadTraffic | CallRefused]) -> list[str]:
        return list(dict.fromkeys(event.why for run in runs for event in events_of(run.recording, *types)))

    requests = _tried_requests(search, judge.warm_up, judgements)
    tested = [judge.warm_up.request(request.name) for request in requests]
    gaps = [*reasons(UnlabelledTraffic), *_missing_trials(search, judgements), *_unseen_changes(judge, tested)]
    gaps += _gaps_of_runs(search, [runs[number] for number in searching if judged[number][1]])
    checks = [check for number in searching for check in _other_checks(runs[number], judged[number][1])]
    tried = sum(not each.trial.missed for each in judgements)
    verdict, why = _decide(findings, checks, gaps, tried, accepted.total())
    exit_code = exit_code_for(Verdict(verdict), Verdict(expect.verdict))
    return ApplicationExploration(
        experiment=search.experiment,
        folder=str(runs[0].folder),
        verdict=verdict,
        expected=expect.verdict,
        exit_code=int(ExitCode.INTERRUPTED if search.is_interrupted else exit_code),
        why=f"Interrupted. {why}" if search.is_interrupted else why,
        is_interrupted=search.is_interrupted,
        requests=requests,
        planned=len(search.plan) - len(_replaced(search)),
        tried=tried,
        findings=findings,
        accepted=[
            f"{key} ({count_text(accepted[key], 'trial') if accepted[key] else 'no trial showed it'}): {reason}"
            for key, reason in expect.accept.items()
        ],
        remarks=[*search.remarks, *_remarks(judgements)],
        gaps=gaps,
        not_tested=[
            *_not_raced(search, tested, judgements),
            *search.notes,
            *judge.warm_up.notes,
            *reasons(UnreadTraffic, CallRefused),
            "Two faults in one request, faults during a recovery, and load.",
        ],
        not_compared=_not_compared([judged[number][0] for number in searching], tested, expect.ignore),
        workers=search.workers,
        first_finding_s=search.first_suspect_s if findings else None,
        search_s=search.search_s,
        wall_s=search.wall_s,
    )


def _decide(
    findings: list[Finding], checks: list[CheckResult], gaps: list[str], tried: int, accepted: int
) -> tuple[Literal["pass", "fail", "unknown"], str]:
    if findings and findings[0].verdict == "fail":
        return "fail", findings[0].title + (f" There are {len(findings)} findings." if len(findings) > 1 else "")
    if failed := [check.why for check in checks if check.result is Verdict.FAIL]:
        return "fail", failed[0]
    doubts = [f"{finding.title} {finding.details[-1]}" for finding in findings]
    doubts += gaps + [check.why for check in checks if check.result is Verdict.UNKNOWN]
    if doubts:
        return "unknown", doubts[0]
    exception = f", except {accepted} with an accepted finding" if accepted else ""
    return "pass", f"All {count_text(tried, 'trial')} ended in a way that is possible without a fault{exception}."


# Findings.


def _findings(
    search: Search, judged: Sequence[tuple[Judge, list[Judgement]]], accept: Mapping[str, str]
) -> tuple[list[Finding], Counter[str]]:
    """Return the findings, the worst first, and the number of trials for each key of `accept`."""
    suspects: list[Suspect] = []
    repeated: dict[str, Suspect | None] = {}  # By the name of the trial: None if it ended well.
    for number, (judge, judgements) in enumerate(judged):
        for position, (trial, symptom, _) in enumerate(judgements):
            suspect = symptom and replace(suspect_of(trial, symptom, judge.warm_up), run=number, position=position)
            if search.runs[number].repeats and not trial.missed:
                repeated[trial.name] = suspect or repeated.get(trial.name)
            elif suspect and not search.runs[number].repeats:
                suspects.append(suspect)
    names = {suspect.name for suspect in suspects}
    suspects += [again for again in repeated.values() if again and again.name not in names]

    # A repetition gets the whole wait, so it shows best what is wrong. Trials that got less follow it.
    shown: list[Suspect] = []
    for group in group_by_cause(suspects).values():
        again = next(filter(None, (repeated.get(suspect.name) for suspect in group)), None)
        for suspect in group:
            is_same = again and again.cause.name == suspect.cause.name
            if again and suspect.name == again.name:
                is_known = is_same and again.cause.subjects <= suspect.cause.subjects
                shown.append(replace(again, cause=suspect.cause) if is_known and len(group) > 1 else again)
            elif not (again and suspect.is_cut_short and not is_same):
                shown.append(suspect)

    accepted = Counter(key for suspect in shown if (key := suspect.cause.accepted_as(accept)))
    groups = group_by_cause(suspect for suspect in shown if not suspect.cause.accepted_as(accept))
    findings = [_finding(cause, group, repeated, search) for cause, group in groups.items()]
    return sorted(findings, key=lambda finding: finding.verdict != "fail"), accepted


def _finding(cause: Cause, group: list[Suspect], repeated: Mapping[str, Suspect | None], search: Search) -> Finding:
    confirmed = [suspect for suspect in group if repeated.get(suspect.name)]
    first = (confirmed or group)[0]
    symptom = first.symptom
    details = [*symptom.details, *filter(None, [symptom.doubt])]
    if not confirmed and any(suspect.name in repeated for suspect in group):
        details.append("It did not happen again on new servers, so it needs an earlier fault or a rare order.")
    elif not confirmed:
        why = search.why_not_repeated or "its message did not come, or it was no suspect during the search"
        details.append(f"It was not repeated on new servers: {why.removesuffix('.')}.")

    # A declared effect that happens twice or disappears is a bug, whichever faults have caused that. So is a program
    # that only a restart repairs.
    needs_no_repetition = symptom.kind == "stuck" or (symptom.is_traced and not symptom.may_heal)
    is_race = "race" in first.fault
    rows = [(each.name, each.found, each.usual) for each in symptom.differences[:MAX_ROWS]]
    heading = "", "in the race" if is_race else "with the fault", symptom.reference.lower()
    return Finding(
        title=symptom.title,
        verdict="fail" if not symptom.doubt and (confirmed or needs_no_repetition) else "unknown",
        cause=str(cause),
        requests=sorted({str(each.fault[key]) for each in group for key in ("request", "with") if key in each.fault}),
        faults=list(dict.fromkeys(suspect.name for suspect in (first, *group))),
        details=details,
        subjects=symptom.subjects,
        rows=[heading, *rows] if rows else [],
        file=search.tests.get(first.name, ""),
        run=search.runs[first.run].path,
        trial=first.position,
    )


def _other_checks(run: StoredRun, judgements: list[Judgement]) -> Iterator[CheckResult]:
    """Yield the results of a run's own checks, without those that only repeat what its trials show."""
    symptoms = [each.symptom for each in judgements if each.symptom]
    for name, check in run.verdict.checks.items() if run.verdict and judgements else ():
        is_explained = name == "progress" and any(
            symptom.kind in ("stuck", "hangs") or symptom.doubt for symptom in symptoms
        )
        if name == "effects" and symptoms:  # It ignores the IDs of those trials, so a failure is about other requests.
            if check.result is Verdict.FAIL and not any(symptom.is_traced for symptom in symptoms):
                why = f"{check.why} No trial showed this, so its cause is not known."
                yield replace(check, result=Verdict.UNKNOWN, why=why)
        elif name != "changes" and not is_explained:
            yield check


def _remarks(judgements: Iterable[Judgement]) -> list[str]:
    requests: defaultdict[str, set[str]] = defaultdict(set)
    for trial, symptom, remarks in judgements:
        for remark in remarks if not symptom else ():
            requests[remark].add(trial.requests[0])
    return [f"{', '.join(sorted(names))}: {remark}." for remark, names in sorted(requests.items())]


# What was tried, and what was not.


def _replaced(search: Search) -> list[str]:
    """Return the races whose fallback has taken their place."""
    names = {entry.name for entry in search.plan}
    return [entry.name for entry in search.plan if entry.fallback and entry.fallback.name in names]


def _tried_requests(search: Search, warm_up: WarmUp, judgements: list[Judgement]) -> list[TriedRequest]:
    rows = {request.name: TriedRequest(name=request.name) for request in warm_up.requests}
    trials = {each.trial.name: each.trial for each in judgements}
    planned = set()
    for entry in search.plan:
        for name in rows.keys() & {str(entry.fault.get(key)) for key in ("request", "with")}:
            planned.add(name)
            if (trial := trials.get(entry.name)) is None:
                rows[name].left += 1
            elif not trial.missed:
                rows[name].races += bool(trial.race)
                rows[name].faults += not trial.race
    return [row for name, row in rows.items() if name in planned]


def _missing_trials(search: Search, judgements: list[Judgement]) -> Iterator[str]:
    trials = {each.trial.name: each.trial for each in judgements}
    if left := sum(entry.name not in trials for entry in search.plan):
        yield f"{count_text(left, 'trial')} did not run, because {search.why_stopped or 'their recording is lost'}."
    elif not (search.plan or search.why_stopped):
        yield "No trial was planned: chaosctl saw no request that changes data. Add such a request to the scenario."
    elif all(trial.missed for trial in trials.values()):
        yield "No trial was run."
    ran = [(entry, trials[entry.name]) for entry in search.plan if entry.name in trials]
    covered = {entry.covers for entry, trial in ran if not trial.missed or trial.is_serialized} | {""}
    for entry, trial in ran:
        if entry.covers not in covered:
            covered.add(entry.covers)  # One sentence is enough for all its trials.
            yield f"A trial did not happen: {entry.name}. The reason: {trial.missed}."
    yield from dict.fromkeys(f"The changes could not be read: {each.unread}" for each in trials.values() if each.unread)


def _gaps_of_runs(search: Search, runs: list[StoredRun]) -> list[str]:
    gaps = [gap for run in runs for gap in coverage_gaps(run.recording)]
    texts = [gap.text for gap in gaps if not gap.cause.startswith(GAPS_OF_PLAIN_RUNS)]
    if not search.is_interrupted and not all(run.verdict for run in runs):
        texts.append("An instance was lost before its last readings.")
    return list(dict.fromkeys(texts))


def _not_raced(search: Search, tested: list[KnownRequest], judgements: list[Judgement]) -> Iterator[str]:
    why_by_pair = {(request.name, other): why for request in tested for other, why in request.neighbours.items() if why}
    races = [each.trial for each in judgements if each.trial.race]
    raced = {frozenset(trial.requests) for trial in races if not trial.missed}
    for trial in races:
        if frozenset(trial.requests) not in raced and not search.why_stopped:
            raced.add(frozenset(trial.requests))
            why_by_pair[trial.requests[0], trial.requests[1]] = trial.missed
    for (first, second), why in why_by_pair.items():
        yield f"{first} could not be raced with {'itself' if first == second else second}: {why}."


def _unseen_changes(judge: Judge, tested: list[KnownRequest]) -> Iterator[str]:
    """Yield a gap for each request that commits something which no trial could see."""
    warm_up = judge.warm_up
    yield from warm_up.gaps
    blind = [request for request in tested if not _compared_changes(judge, request)]
    if blind and len(blind) == len(tested):
        yield "No request changes a table or calls a stub. Say in [expect.effects] what they must cause."
        return
    for request in tested:
        varying = judge.comparison([request.name]).unsteady if not request.has_outcomes else ()
        for name in sorted(table for store, table, _verb in varying if store in ("call", "mail")):
            yield f"{request.name} calls {name} more or less often even without a fault. To allow that, use `ignore`."
        for table in filter(lambda table: is_among(table, warm_up.too_large), sorted(request.writes)):
            yield f"{request.name} writes to {table}, which is too large to compare."
    for request in blind:
        commits = [each for each in request.messages if each.commits and warm_up.role_of(each.dest) == "server"]
        servers = {each.dest for each in commits if not warm_up.services[each.dest].is_readable}
        tables = {name for each in request.messages if each.label[:6] in ("INSERT", "UPDATE") for name in each.writes}
        if commits and (unread := servers | {table for table in tables if not is_among(table, warm_up.tables)}):
            yield f"{request.name} commits to {min(unread)}, which cannot be read. Declare it in [expect.effects]."


def _compared_changes(judge: Judge, request: KnownRequest) -> bool:
    samples = judge.samples_of([request.name])
    changes = judge.own(samples[0].changes, frozenset([request.name])) if samples else []
    return request.name in judge.warm_up.contracts or bool(judge.comparison([request.name]).compared(changes))


def _not_compared(judges: list[Judge], tested: list[KnownRequest], ignore: Sequence[str]) -> dict[str, list[str]]:
    names: defaultdict[str, set[str]] = defaultdict(set)
    for judge in (judge for judge in judges if judge.warm_up.requests):
        for request in tested:
            comparison = judge.comparison([request.name])
            if request.has_outcomes:
                names["All but the effects, because there are several outcomes"].add(request.name)
                continue
            if not _compared_changes(judge, request):
                names["Requests without a change that could be compared"].add(request.name)
            for race in (None, *get_args(Race)):
                unsteady = judge.comparison(
                    [request.name, *(request.neighbours if race == "together" else ())], race
                ).unsteady
                names["Tables whose number of changes varies"].update(table for _, table, _ in unsteady)
            names["Values that vary without a fault, such as IDs"].update(
                f"{kind[1]}.{path}"
                for (kind, path), view in comparison.views.items()
                if view in (by_growth, by_presence, None)
            )
        changes = [change for sample in judge.samples for change in sample.changes]
        names["Tables that the idle application changes"].update(each.table for each in judge.warm_up.idle_changes)
        names["Redis keys that may be a queue"].update(each.table for each in changes if not judge.is_compared(each))
        names["Tables that are too large"].update(judge.warm_up.too_large)
    names["expect.ignore"].update(ignore)
    return {reason: sorted(found) for reason, found in names.items() if found}
