"""Explore an application: one run with all trials, then one on new servers that repeats those that went wrong.

An *application* is a user's own services with their databases. The steps are, in this order:

- `sites.py` finds the messages that a request always causes.
- `candidates.py` lists the trials that are worth running at them: faults and races at single messages.
- `search.py` runs those trials, and notes what they leave untested. A trial that goes wrong is a *suspect*.
- `causes.py` groups the suspects.
- `confirmation.py` repeats each group on new servers.

This module turns their results into findings and a verdict.
A pass needs more than the lack of findings: there must also be no *gap*, which is something that should have been
tested and was not, such as a trial for which no time was left.
"""

import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Literal

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.effects import all_final_traces
from chaosctl.analysis.history.event_types.runner import CallRefused, UnlabelledTraffic, UnreadTraffic
from chaosctl.analysis.history.events import events_of, last_event_ns
from chaosctl.analysis.history.files.exploration import EXPLORATION_FILE, ApplicationExploration, Finding
from chaosctl.analysis.history.files.folder import VERDICT_FILE, write_json
from chaosctl.analysis.history.trials import trials_of
from chaosctl.analysis.verdict.coverage import BUSY_MACHINE, coverage_gaps
from chaosctl.analysis.verdict.decide import exit_code_for
from chaosctl.analysis.verdict.result import CheckResult, Verdict
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_on_processes
from chaosctl.search.application.causes import (
    Cause,
    Suspect,
    explained_by_late_work,
    group_by_cause,
    unexplained_checks,
)
from chaosctl.search.application.confirmation import ApplicationFile, Confirmation
from chaosctl.search.application.search import FaultSearch, Progress
from chaosctl.search.explore import ExploreOptions
from chaosctl.support.errors import ExitCode
from chaosctl.support.units import NS_PER_S

JUDGED_GAPS = ("not-started/", "no-effect/", BUSY_MACHINE)
"""The gaps of a run that the search judges by itself: not every trial that was missed matters."""


def explore_application(
    application: ApplicationFile, options: ExploreOptions, results_folder: Path, progress: Progress
) -> ApplicationExploration:
    """Explore, and save the result. Raises RunError if the application fails without faults."""
    started_s = time.monotonic()
    plan = application.plan_without_faults()
    search = FaultSearch(plan, options, progress)
    progress.say("Starting the application, and watching it without faults.")
    run = run_on_processes(plan, results_folder, search=search.run)
    assert run.folder is not None, "a run on processes has a folder"

    result = _Examination(application, run, Confirmation(application, run.folder, progress))
    suspects = application.suspects(list(search.trials), trials_of(run.recording))
    result.examine(suspects)

    checks = unexplained_checks(run.verdict.checks, suspects)
    gaps = [
        *(event.why for event in events_of(run.recording, UnlabelledTraffic)),
        *search.gaps(),
        *(gap.text for gap in coverage_gaps(run.recording) if not gap.cause.startswith(JUDGED_GAPS)),
    ]
    tried = sum(not trial.missed for trial in search.trials.values())
    verdict, why = _decide_verdict(result, checks, gaps, tried)
    expected = application.experiment.expect.verdict
    exit_code = exit_code_for(Verdict(verdict), Verdict(expected))
    exploration = ApplicationExploration(
        experiment=application.experiment.name,
        folder=str(run.folder),
        verdict=verdict,
        expected=expected,
        exit_code=int(ExitCode.INTERRUPTED if result.is_interrupted else exit_code),
        why=f"Interrupted. {why}" if result.is_interrupted else why,
        is_interrupted=result.is_interrupted,
        requests=len({candidate.request for candidate in search.candidates}),
        planned=len(search.candidates),
        tried=tried,
        findings=result.findings,
        accepted=list(result.describe_accepted()),
        remarks=list(_remarks(search, result.late_work)),
        gaps=gaps,
        not_tested=[
            *search.notes,
            *(event.why for event in events_of(run.recording, UnreadTraffic)),
            *(event.why for event in events_of(run.recording, CallRefused)),
            "Two faults in one request, faults during a recovery, and load.",
        ],
        first_finding_s=search.first_suspect_ns / NS_PER_S if search.first_suspect_ns and result.findings else None,
        search_s=last_event_ns(run.recording) / NS_PER_S,
        wall_s=time.monotonic() - started_s,
    )
    _save(exploration, run)
    return exploration


class _Examination:
    """Turns the suspects of a search into findings, unless they are accepted or their work was only late."""

    def __init__(self, application: ApplicationFile, search_run: RunResult, confirmation: Confirmation) -> None:
        self.findings: list[Finding] = []
        self.late_work: list[Suspect] = []
        self.accepted: Counter[str] = Counter()
        """The number of trials for each key of `[expect.accept]`."""
        self._accept = application.experiment.expect.accept
        self._search_run = search_run
        self._confirmation = confirmation

    @property
    def is_interrupted(self) -> bool:
        return any(run.interrupted for run in (self._search_run, self._confirmation.run) if run)

    def examine(self, suspects: list[Suspect]) -> None:
        confirmation = self._confirmation
        groups = group_by_cause(suspect for suspect in suspects if not self._count_if_accepted(suspect))
        if groups and not self.is_interrupted:
            confirmation.repeat(groups)

        # With more time, a suspect may have shown another symptom. So the confirmed ones are grouped again.
        groups_by_position = {suspect.position: groups[cause] for cause, suspect in confirmation.confirmed.items()}
        confirmed = [suspect for suspect in confirmation.confirmed.values() if not self._count_if_accepted(suspect)]
        for cause, group in group_by_cause(confirmed).items():
            others = [other for suspect in group for other in groups_by_position[suspect.position]]
            subjects = cause.subjects.union(
                *(other.cause.subjects for other in others if other.cause.name == cause.name)
            )
            self.findings.append(self._confirmed_finding(Cause(cause.name, subjects), group[0], others))
        self.late_work = self._find_late_work(groups)
        for cause, group in groups.items():
            unexplained = [suspect for suspect in group if suspect not in self.late_work]
            if unexplained and cause not in confirmation.confirmed:
                self.findings.append(self._unconfirmed_finding(cause, unexplained))
        self.findings.sort(key=lambda finding: finding.verdict != "fail")

    def describe_accepted(self) -> Iterator[str]:
        for key, reason in self._accept.items():
            count = self.accepted[key]
            yield f"{key} ({count_text(count, 'trial') if count else 'no trial showed it'}): {reason}"

    def _count_if_accepted(self, suspect: Suspect) -> bool:
        key = suspect.cause.accepted_as(self._accept)
        if key is not None:
            self.accepted[key] += 1
        return key is not None

    def _confirmed_finding(self, cause: Cause, suspect: Suspect, others: list[Suspect]) -> Finding:
        run = self._confirmation.run
        assert run is not None and run.folder is not None, "that run has confirmed it"  # noqa: PT018
        finding = _finding(cause, [suspect, *others], "unknown" if suspect.symptom.doubt else "fail")
        file = self._confirmation.write_test(suspect)
        return replace(
            finding, file=str(file), run=list(run.folder.relative_to(self._confirmation.search_folder).parts)
        )

    def _find_late_work(self, groups: dict[Cause, list[Suspect]]) -> list[Suspect]:
        """Return the suspects that only look wrong because a search does not wait long."""
        confirmation = self._confirmation
        recording = self._search_run.recording
        trials = trials_of(recording)
        incomplete_ids = {trace.id for trace in all_final_traces(recording) if trace.is_incomplete}
        cleared = [
            (cause, suspect)
            for cause in confirmation.cleared - confirmation.confirmed.keys()
            for suspect in groups[cause]
            if not self._is_proven(suspect) and incomplete_ids.isdisjoint(trials[suspect.position].ids)
        ]
        # The last reading of the effects shows that traced work has come. Of other work, the repetition must show it.
        late = {
            suspect.position for cause, suspect in cleared if suspect.symptom.is_traced or cause in confirmation.late
        }
        return explained_by_late_work([suspect for _, suspect in cleared], late)

    def _unconfirmed_finding(self, cause: Cause, group: list[Suspect]) -> Finding:
        """Return a finding without a regression test."""
        if cause in self._confirmation.cleared:
            note = "It did not happen again on new servers, so it needs an earlier fault or a rare order."
        else:
            why = self._confirmation.error or ("interrupted" if self.is_interrupted else "its message did not come")
            note = f"It was not repeated on new servers: {why.removesuffix('.')}."
        finding = _finding(cause, group, "fail" if self._is_proven(group[0]) else "unknown")
        return replace(finding, details=[*finding.details, note])

    def _is_proven(self, suspect: Suspect) -> bool:
        """Return whether a suspect is a bug even if it never happens again."""
        symptom = suspect.symptom
        if symptom.kind == "stuck":
            return not symptom.doubt and self._search_run.verdict.checks["progress"].result is Verdict.FAIL
        # A declared effect that happens twice or disappears is a bug, whichever faults have caused that.
        return symptom.is_traced and symptom.kind in ("doubled", "wiped")


def _finding(cause: Cause, suspects: list[Suspect], verdict: Literal["fail", "unknown"]) -> Finding:
    """Return the finding of these suspects, as the first of them shows it."""
    symptom = suspects[0].symptom
    return Finding(
        title=symptom.title,
        verdict=verdict,
        cause=str(cause),
        faults=list(dict.fromkeys(str(suspect.candidate) for suspect in suspects)),
        details=[*symptom.details, *filter(None, [symptom.doubt])],
        trial=suspects[0].position,
    )


def _remarks(search: FaultSearch, late_work: list[Suspect]) -> Iterator[str]:
    yield from dict.fromkeys(f"The work was only late: {suspect.symptom.title}" for suspect in late_work)
    requests: defaultdict[str, list[str]] = defaultdict(list)
    for candidate, trial in search.trials.items():
        if trial.remark and not trial.symptom and candidate.request not in requests[trial.remark]:
            requests[trial.remark].append(candidate.request)
    yield from (f"{', '.join(names)}: {remark}." for remark, names in requests.items())


def _decide_verdict(
    result: _Examination, checks: list[CheckResult], gaps: list[str], tried: int
) -> tuple[Literal["pass", "fail", "unknown"], str]:
    """Return the worst verdict with its reason. A gap prevents a pass."""
    findings = result.findings
    if findings and findings[0].verdict == "fail":
        more = f" There are {len(findings)} findings." if len(findings) > 1 else ""
        return "fail", findings[0].title + more
    if failed := [check.why for check in checks if check.result is Verdict.FAIL]:
        return "fail", failed[0]

    doubts = [f"{finding.title} {finding.details[-1]}" for finding in findings]
    doubts += gaps + [check.why for check in checks if check.result is Verdict.UNKNOWN]
    if doubts:
        return "unknown", doubts[0]
    counts = {"an accepted finding": result.accepted.total(), "late work": len(result.late_work)}
    exceptions = " and ".join(f"{count} with {what}" for what, count in counts.items() if count)
    exception = f", except {exceptions}" if exceptions else ""
    return "pass", f"All {count_text(tried, 'trial')} ended in a way that is possible without a fault{exception}."


def _save(exploration: ApplicationExploration, run: RunResult) -> None:
    """Write explore.json. The run gets the same verdict, so that no other report shows a better one."""
    verdict = replace(
        run.verdict,
        verdict=exploration.verdict,
        expected=exploration.expected,
        as_expected=exploration.exit_code == ExitCode.PASSED,
        exit_code=exploration.exit_code,
        why=exploration.why,
        reasons=exploration.gaps,
    )
    folder = Path(exploration.folder)
    write_json(folder / VERDICT_FILE, verdict)
    write_json(folder / EXPLORATION_FILE, exploration)
