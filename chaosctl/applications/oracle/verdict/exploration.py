"""The verdict on a search, from its plan and the recordings of its runs.

A pass needs more than the lack of findings. There must also be no *gap*: something that should have been tested and was
not, such as a trial for which no time was left.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from typing import Literal

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.checks.liveness.outages import find_outage
from chaosctl.analysis.history.event_types.runner import (
    CallRefused,
    OutsideTraffic,
    TrafficNote,
    UnlabelledTraffic,
    UnreadTraffic,
)
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.analysis.verdict.coverage import BUSY_MACHINE, coverage_gaps
from chaosctl.analysis.verdict.decide import exit_code_for
from chaosctl.analysis.verdict.liveness import decide_overdue
from chaosctl.analysis.verdict.result import CheckResult, Verdict
from chaosctl.applications.oracle.judge import Judgement, judge_trials
from chaosctl.applications.oracle.verdict.accounting import Account
from chaosctl.applications.oracle.verdict.findings import count_endings, findings_of
from chaosctl.applications.oracle.wording.differences import names_text
from chaosctl.applications.oracle.wording.holds import not_outlasted
from chaosctl.applications.oracle.wording.places import with_places
from chaosctl.applications.oracle.wording.takeovers import takeover_remarks, untested_failovers
from chaosctl.applications.records.exploration import ApplicationExploration, Finding, Search, SearchRun, TriedRequest
from chaosctl.applications.records.trials import KnownRequest, Trial, WarmUp, route_of
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.experiment.model import ExpectTable
from chaosctl.support.errors import ExitCode

NEVER_TESTED = "Two faults in one request, faults during a recovery, and load."

GAPS_OF_PLAIN_RUNS = ("not-started/", "no-effect/", "incomplete", BUSY_MACHINE)
"""Prefixes of gaps that any other run would report. In a search, the plan decides which missed trials matter."""


def judge_exploration(search: Search, runs: Sequence[StoredRun], expect: ExpectTable) -> ApplicationExploration:
    """Return the verdict. `runs` are those of `search.runs`, and the first has the folder of the search."""
    judged = [judge_trials(run.recording, expect.ignore) for run in runs]
    search, counted = _counting(search, runs, judged)
    findings, accepted = findings_of(search, judged, expect.accept)
    searching = _searching(search)
    judgements = list(chain.from_iterable(counted[number] for number in searching))
    warm_up = judged[searching[0]][0].warm_up
    requests = _tried_requests(search, warm_up, judgements)
    tested = [warm_up.request(request.name) for request in requests]

    account = Account(expect.ignore)
    gaps = [*_reasons(runs, UnlabelledTraffic), *_missing_trials(search, judgements), *warm_up.gaps]
    gaps += _missed_trials(search, judgements)
    for number in searching:
        account.add(judged[number][0], [each.name for each in requests], [each.trial for each in counted[number]])
        gaps += _gaps_of_run(runs[number]) if counted[number] else ()
    gaps = list(dict.fromkeys([*gaps, *account.gaps]))
    notes = [*search.notes, *warm_up.notes, *account.notes, *_reasons(runs, UnreadTraffic, CallRefused, OutsideTraffic)]
    trials = [each.trial for each in judgements]
    notes += [*_timers_not_outlasted(judgements), *untested_failovers(trials, warm_up)]
    tried, not_tried = _count_tried(trials), _not_tried(search, trials)
    verdict, why = _decide(findings, _checks_of_search(search, runs, judged), gaps, tried, accepted.total())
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
        planned=tried + sum(map(len, not_tried.values())),
        tried=tried,
        not_tried=not_tried,
        resume_command=search.resume_command,
        endings=count_endings(judgements, warm_up, expect.accept),
        findings=_with_places(findings, search, runs),
        accepted=list(_accepted_lines(expect.accept, accepted)),
        remarks=[*_half_done(judgements), *search.remarks, *takeover_remarks(trials, warm_up), *_remarks(judgements)],
        gaps=gaps,
        not_tested=[*_not_raced(search, tested, judgements), *dict.fromkeys(notes), NEVER_TESTED],
        not_compared=account.not_compared(),
        workers=search.workers,
        first_finding_s=search.first_suspect_s if findings else None,
        search_s=search.search_s,
        wall_s=search.wall_s,
    )


def counted_trials(entry: SearchRun, run: StoredRun, warm_up: WarmUp, recorded: list[Judgement]) -> list[Judgement]:
    """Return the trials of a run that need not run again. A run that was cut short keeps them too.

    But only the end of a run reports a server that no program has used. If the warm-up had such a server, a run that
    was cut short must not add to a pass, and keeps only what it has found.
    """
    taken = [each for each in recorded if entry.trials is None or each.trial.name in entry.trials]
    if not warm_up.has_unused_server or (_has_finished(run) and not entry.is_disturbed):
        return taken
    suspects = {each.trial.name for each in taken if each.symptom and not each.symptom.is_question}
    return [each for each in taken if each.trial.name in suspects]


def _has_finished(run: StoredRun) -> bool:
    """The first run has the verdict of its search even if it was killed, but no checks then."""
    return run.recording.complete and bool(run.verdict and run.verdict.checks)


def _counting(
    search: Search, runs: Sequence[StoredRun], judged: list[tuple[ReferenceBehavior, list[Judgement]]]
) -> tuple[Search, list[list[Judgement]]]:
    """Return the search with only the trials that count, and those of each run."""
    entries, counted = [], []
    for entry, run, (judge, recorded) in zip(search.runs, runs, judged, strict=True):
        counted.append(counted_trials(entry, run, judge.warm_up, recorded))
        entries.append(replace(entry, trials=[each.trial.name for each in counted[-1]]))
    return replace(search, runs=entries), counted


def _searching(search: Search) -> list[int]:
    """Return the numbers of the runs that have trials of the plan. If none has, the last shows the warm-up."""
    numbers = [number for number, run in enumerate(search.runs) if run.trials and not run.repeats]
    return numbers or [len(search.runs) - 1]


def _with_places(findings: list[Finding], search: Search, runs: Sequence[StoredRun]) -> list[Finding]:
    paths, recordings = [run.path for run in search.runs], [run.recording for run in runs]
    return [with_places(finding, recordings[paths.index(finding.run)], recordings) for finding in findings]


def _decide(
    findings: list[Finding], checks: list[CheckResult], gaps: list[str], tried: int, accepted: int
) -> tuple[Literal["pass", "fail", "unknown"], str]:
    if findings and findings[0].verdict == "fail":
        return "fail", findings[0].title + (f" There are {len(findings)} findings." if len(findings) > 1 else "")
    if failed := [check.why for check in checks if check.result is Verdict.FAIL]:
        return "fail", failed[0]
    doubts = [f"{finding.title} {finding.question or finding.details[-1]}" for finding in findings]
    doubts += gaps + [check.why for check in checks if check.result is Verdict.UNKNOWN]
    if doubts:
        return "unknown", doubts[0]
    exception = f", except {accepted} with an accepted finding" if accepted else ""
    return "pass", f"All {count_text(tried, 'trial')} ended as without a fault, or were undone{exception}."


def _checks_of_search(
    search: Search, runs: Sequence[StoredRun], judged: list[tuple[ReferenceBehavior, list[Judgement]]]
) -> list[CheckResult]:
    checks: list[CheckResult] = []
    for entry, run, (_judge, recorded) in zip(search.runs, runs, judged, strict=True):
        if entry.trials and not (entry.repeats or entry.is_disturbed):
            checks += _other_checks(run, recorded)
    return checks


def _other_checks(run: StoredRun, judgements: list[Judgement]) -> Iterator[CheckResult]:
    """Yield the results of a run's own checks, without those that only repeat what its trials show."""
    symptoms = [symptom for each in judgements for symptom in each.symptoms if not symptom.is_question]
    checks = _checks_of(run)
    checks.pop("changes", None)
    if any(symptom.kind in ("stuck", "hangs") or symptom.doubt for symptom in symptoms):
        checks.pop("progress", None)
    yield from checks.values()


def _checks_of(run: StoredRun) -> dict[str, CheckResult]:
    """A run that was cut short may end in the middle of a fault. Only an outage that it has examined counts then."""
    if run.verdict and _has_finished(run):
        return dict(run.verdict.checks)
    outage = find_outage(run.recording)
    return {"progress": decide_overdue(outage, run.recording)} if outage else {}


def _reasons(runs: Sequence[StoredRun], *types: type[UnlabelledTraffic | TrafficNote]) -> list[str]:
    return list(dict.fromkeys(event.why for run in runs for event in events_of(run.recording, *types)))


def _accepted_lines(accept: Mapping[str, str], counts: Counter[str]) -> Iterator[str]:
    for key, reason in accept.items():
        yield f"{key} ({count_text(counts[key], 'trial') if counts[key] else 'no trial showed it'}): {reason}"


def _half_done(judgements: Iterable[Judgement]) -> Iterator[str]:
    """Yield one remark per route, about the trial in which most was missing before the retry."""
    by_route = defaultdict(list)
    for each in judgements:
        if each.half_done:
            by_route[route_of(each.trial.requests[0])].append((each.trial.name, each.half_done))
    for route, trials in sorted(by_route.items()):
        name, (changed, lacking) = max(sorted(trials), key=lambda pair: len(pair[1].lacking))
        yield (
            f"{route} is not atomic. A failed attempt changed {names_text(changed)}, but did not finish its work in "
            f"{names_text(lacking)}. The data was right after the client's retry, which a user may never send. "
            f"Fault: {name}."
        )


def _remarks(judgements: Iterable[Judgement]) -> list[str]:
    requests: defaultdict[str, set[str]] = defaultdict(set)
    for judgement in judgements:
        for remark in judgement.remarks:
            requests[remark].add(judgement.trial.requests[0])
    return [f"{', '.join(sorted(names))}: {remark}." for remark, names in sorted(requests.items())]


# What was tried, and what was not.


def _count_tried(trials: list[Trial]) -> int:
    return sum(not (trial.not_injected_reason or trial.is_follow_up) for trial in trials)


def _timers_not_outlasted(judgements: list[Judgement]) -> Iterator[str]:
    return filter(None, (not_outlasted(each.trial) for each in judgements if not each.symptom))


def _not_tried(search: Search, trials: list[Trial]) -> dict[str, list[str]]:
    """Return the rest of the plan by the reason, without the races whose fallback has taken their place."""
    planned = {entry.name for entry in search.plan}
    ran = {trial.name: trial for trial in trials if not trial.is_follow_up}
    names = defaultdict(list)
    for entry in search.plan:
        if (trial := ran.get(entry.name)) is None:
            names[_why_left(search)].append(entry.name)
        elif trial.not_injected_reason and not (
            trial.injection.is_serialized and entry.fallback and entry.fallback.name in planned
        ):
            names[f"did not happen: {trial.not_injected_reason}"].append(entry.name)
    return dict(names)


def _why_left(search: Search) -> str:
    return f"did not run, because {search.why_stopped or 'instances of the application were lost'}"


def _tried_requests(search: Search, warm_up: WarmUp, judgements: list[Judgement]) -> list[TriedRequest]:
    rows = {request.name: TriedRequest(name=request.name) for request in warm_up.requests}
    trials = {each.trial.name: each.trial for each in judgements}
    planned = set()
    for entry in search.plan:
        for name in rows.keys() & {str(entry.fault.get(key)) for key in ("request", "with")}:
            planned.add(name)
            if (trial := trials.get(entry.name)) is None:
                rows[name].left += 1
            elif not trial.not_injected_reason:
                rows[name].races += bool(trial.race)
                rows[name].faults += not trial.race
    return [row for name, row in rows.items() if name in planned]


def _missing_trials(search: Search, judgements: list[Judgement]) -> Iterator[str]:
    trials = {each.trial.name: each.trial for each in judgements}
    if left := sum(entry.name not in trials for entry in search.plan):
        yield f"{count_text(left, 'trial')} {_why_left(search)}."
    elif not (search.plan or search.why_stopped):
        yield "No trial was planned: chaosctl saw no request that changes data. Add such a request to the scenario."
    elif all(trial.not_injected_reason for trial in trials.values()):
        yield "No trial was run."


def _missed_trials(search: Search, judgements: list[Judgement]) -> Iterator[str]:
    trials = {each.trial.name: each.trial for each in judgements}
    ran = [(entry, trials[entry.name]) for entry in search.plan if entry.name in trials]
    covered = {
        entry.covers for entry, trial in ran if not trial.not_injected_reason or trial.injection.is_serialized
    } | {""}
    for entry, trial in ran:
        if entry.covers not in covered:
            covered.add(entry.covers)  # One sentence is enough for all its trials.
            yield f"A trial did not happen: {entry.name}. The reason: {trial.not_injected_reason}."
    yield from dict.fromkeys(
        f"The changes could not be read: {each.observation.read_error}"
        for each in trials.values()
        if each.observation.read_error
    )


def _gaps_of_run(run: StoredRun) -> Iterator[str]:
    return (gap.text for gap in coverage_gaps(run.recording) if not gap.cause.startswith(GAPS_OF_PLAIN_RUNS))


def _not_raced(search: Search, tested: list[KnownRequest], judgements: list[Judgement]) -> Iterator[str]:
    why_by_pair = {(request.name, other): why for request in tested for other, why in request.neighbours.items() if why}
    races = [each.trial for each in judgements if each.trial.race]
    raced = {frozenset(trial.requests) for trial in races if not trial.not_injected_reason}
    for trial in races:
        if frozenset(trial.requests) not in raced and not search.why_stopped:
            raced.add(frozenset(trial.requests))
            why_by_pair[trial.requests[0], trial.requests[1]] = trial.not_injected_reason
    for (first, second), why in why_by_pair.items():
        yield f"{first} could not be raced with {'itself' if first == second else second}: {why}."
