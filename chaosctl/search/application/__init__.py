"""Explore an application: one run with all trials, then one on new servers that repeats those that went wrong.

The steps are, in this order:

- `sites.py` finds the messages that a request always causes.
- `candidates.py` and `trial_plan.py` list the trials that are worth running at those messages.
- `search.py` runs those trials, and notes what they leave untested. A trial that goes wrong is a *suspect*.
- `causes.py` groups the suspects, and `confirmation.py` repeats each group on new servers.
- `findings.py` turns a group into a *finding*, unless it is accepted, or its missing work has only come late.

This module joins the steps and decides the verdict.
A pass needs more than the lack of findings: there must also be no *gap*, which is something that should have been
tested and was not, such as a trial for which no time was left.
"""

import time
from pathlib import Path
from typing import Literal

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.event_types.runner import CallRefused, UnlabelledTraffic, UnreadTraffic
from chaosctl.analysis.history.events import events_of, last_event_ns
from chaosctl.analysis.history.files.exploration import EXPLORATION_FILE, ApplicationExploration
from chaosctl.analysis.history.files.folder import VERDICT_FILE, write_json
from chaosctl.analysis.history.trials import trials_of
from chaosctl.analysis.verdict.coverage import BUSY_MACHINE, coverage_gaps
from chaosctl.analysis.verdict.decide import exit_code_for
from chaosctl.analysis.verdict.result import CheckResult, Verdict
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_on_processes
from chaosctl.search.application.confirmation import ApplicationFile
from chaosctl.search.application.findings import Examination, unexplained_checks
from chaosctl.search.application.search import FaultSearch, Progress
from chaosctl.search.explore import ExploreOptions
from chaosctl.support.errors import ExitCode
from chaosctl.support.units import NS_PER_S

GAPS_LEFT_TO_SEARCH = ("not-started/", "no-effect/", BUSY_MACHINE)
"""Prefixes of gaps that any other run would report. Here `FaultSearch.gaps` decides which missed trials matter."""


def explore_application(
    application: ApplicationFile, options: ExploreOptions, results_folder: Path, progress: Progress
) -> ApplicationExploration:
    """Explore, and save the result. Raises RunError if the application fails without faults."""
    started_s = time.monotonic()
    plan = application.plan_without_faults()
    search = FaultSearch(plan, options, progress)
    progress.say("Starting the application, and watching it without faults.")
    run = run_on_processes(plan, results_folder, search=search.run)

    examination = Examination(application, run, progress)
    suspects = application.suspects(list(search.trials), trials_of(run.recording))
    examination.examine(suspects)

    checks = unexplained_checks(run.verdict.checks, suspects)
    gaps = [
        *(event.why for event in events_of(run.recording, UnlabelledTraffic)),
        *search.gaps(),
        *(gap.text for gap in coverage_gaps(run.recording) if not gap.cause.startswith(GAPS_LEFT_TO_SEARCH)),
    ]
    tried = sum(not trial.missed for trial in search.trials.values())
    verdict, why = _decide_verdict(examination, checks, gaps, tried)
    expected = application.experiment.expect.verdict
    exit_code = exit_code_for(Verdict(verdict), Verdict(expected))
    first_finding_ns = search.first_suspect_ns if examination.findings else None
    exploration = ApplicationExploration(
        experiment=application.experiment.name,
        folder=str(run.folder),
        verdict=verdict,
        expected=expected,
        exit_code=int(ExitCode.INTERRUPTED if examination.is_interrupted else exit_code),
        why=f"Interrupted. {why}" if examination.is_interrupted else why,
        is_interrupted=examination.is_interrupted,
        requests=len({candidate.request for candidate in search.candidates}),
        planned=len(search.candidates),
        tried=tried,
        findings=examination.findings,
        accepted=list(examination.describe_accepted()),
        remarks=[*examination.describe_late_work(), *search.remarks()],
        gaps=gaps,
        not_tested=[
            *search.notes,
            *(event.why for event in events_of(run.recording, UnreadTraffic)),
            *(event.why for event in events_of(run.recording, CallRefused)),
            "Two faults in one request, faults during a recovery, and load.",
        ],
        first_finding_s=first_finding_ns / NS_PER_S if first_finding_ns else None,
        search_s=last_event_ns(run.recording) / NS_PER_S,
        wall_s=time.monotonic() - started_s,
    )
    _save(exploration, run)
    return exploration


def _decide_verdict(
    examination: Examination, checks: list[CheckResult], gaps: list[str], tried: int
) -> tuple[Literal["pass", "fail", "unknown"], str]:
    """Return the worst verdict with its reason. A gap prevents a pass."""
    findings = examination.findings
    if findings and findings[0].verdict == "fail":
        more = f" There are {len(findings)} findings." if len(findings) > 1 else ""
        return "fail", findings[0].title + more
    if failed := [check.why for check in checks if check.result is Verdict.FAIL]:
        return "fail", failed[0]

    doubts = [f"{finding.title} {finding.details[-1]}" for finding in findings]
    doubts += gaps + [check.why for check in checks if check.result is Verdict.UNKNOWN]
    if doubts:
        return "unknown", doubts[0]
    counts = {"an accepted finding": examination.accepted.total(), "late work": len(examination.late_work)}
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
