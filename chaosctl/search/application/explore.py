"""Explore an application: one run with all trials, then one run of its own for each bug that they suggest.

A trial is one request with one fault. `search.py` runs the trials, and groups those that went wrong by their likely
cause. `confirmation.py` repeats each group alone, and turns it into a finding with a regression test.

This module joins the two and decides the verdict. A pass needs more than the lack of findings: there must also be no
*gap*, which is something that should have been tested and was not, such as a fault for which no time was left.
"""

import time
from pathlib import Path
from typing import Literal

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.effects import final_traces
from chaosctl.analysis.history.event_types.runner import CallRefused, UnlabelledTraffic, UnreadTraffic
from chaosctl.analysis.history.events import events_of, last_event_ns
from chaosctl.analysis.history.files.folder import VERDICT_FILE, write_json
from chaosctl.analysis.history.files.search_documents import EXPLORATION_FILE, ApplicationExploration, Finding
from chaosctl.analysis.verdict.decide import exit_code_for
from chaosctl.analysis.verdict.result import Verdict
from chaosctl.experiment.load import load
from chaosctl.experiment.trial_file import trial_file
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_on_processes
from chaosctl.search.application.confirmation import ApplicationFile, Confirmer
from chaosctl.search.application.search import FaultSearch, Progress
from chaosctl.search.explore import ExploreOptions
from chaosctl.support.errors import ExitCode
from chaosctl.support.units import NS_PER_S


def explore_application(
    application: ApplicationFile, options: ExploreOptions, results_folder: Path, progress: Progress
) -> ApplicationExploration:
    """Explore, and save the result. Raises RunError if the application fails without faults."""
    started_s = time.monotonic()
    plan = _plan_without_faults(application)
    search = FaultSearch(plan, options, progress)

    progress.say("Starting the application, and watching it without faults.")
    run = run_on_processes(plan, results_folder, search=search.run)
    assert run.folder is not None, "a run on processes has a folder"
    end_ns = last_event_ns(run.recording)
    if traces := final_traces(run.recording):
        search.update_suspects(traces, end_ns)

    confirmer = Confirmer(application, run.folder, progress, is_interrupted=run.interrupted)
    findings = []
    first_seen_s = []
    for group in search.suspect_groups():
        if finding := confirmer.confirm(group):
            findings.append(finding)
            first_seen_s.append(group[0].first_ns / NS_PER_S)
    findings.sort(key=lambda finding: finding.verdict != "fail")  # Proven failures first.

    unlabelled_traffic = [event.why for event in events_of(run.recording, UnlabelledTraffic)]
    traffic_notes = [event.why for event in events_of(run.recording, CallRefused, UnreadTraffic)]
    gaps = [*unlabelled_traffic, *search.gaps(), *confirmer.gaps]
    verdict, why = _decide_verdict(run, findings, gaps)
    expected = application.experiment.expect.verdict
    exit_code = exit_code_for(Verdict(verdict), Verdict(expected))
    exploration = ApplicationExploration(
        experiment=application.experiment.name,
        folder=str(run.folder),
        verdict=verdict,
        expected=expected,
        exit_code=int(ExitCode.INTERRUPTED if confirmer.is_interrupted else exit_code),
        why=f"Interrupted. {why}" if confirmer.is_interrupted else why,
        is_interrupted=confirmer.is_interrupted,
        messages=len(search.selection.sites),
        planned=len(search.selection.candidates),
        tried=sum(not trial.missed for trial in search.finished_trials.values()),
        findings=findings,
        gaps=gaps,
        not_tested=[*traffic_notes, *_untested_notes(search, plan)],
        first_finding_s=min(first_seen_s, default=None),
        search_s=end_ns / NS_PER_S,
        wall_s=time.monotonic() - started_s,
    )
    _save(exploration, run)
    return exploration


def _plan_without_faults(application: ApplicationFile) -> Plan:
    """Plan the run in which the search will try its own faults."""
    text = trial_file(application.experiment.name, application.file.name, application.overrides, fault=None)
    return application.make_plan(load(text, catalogue(), file=str(application.file)), application.file)


def _decide_verdict(
    run: RunResult, findings: list[Finding], gaps: list[str]
) -> tuple[Literal["pass", "fail", "unknown"], str]:
    """Return the worst verdict of all runs with its reason. A gap prevents a pass."""
    if failed := [finding for finding in findings if finding.verdict == "fail"]:
        titles = " ".join(dict.fromkeys(finding.title for finding in failed))
        faults = sum(len(finding.faults) for finding in failed)
        return "fail", f"{titles} {count_text(faults, 'fault')} caused this."
    if run.verdict.verdict == "fail":
        return "fail", run.verdict.why

    if findings:
        return "unknown", f"{findings[0].title} {findings[0].why}"
    if gaps:
        return "unknown", gaps[0]
    if run.verdict.verdict == "unknown":
        return "unknown", run.verdict.why
    return "pass", run.verdict.checks["effects"].why


def _untested_notes(search: FaultSearch, plan: Plan) -> list[str]:
    """Return sentences on what the exploration leaves out by design. Unlike gaps, they do not prevent a pass."""
    notes = list(search.selection.untested_notes)
    notes += [f"{name} (leave_out)." for name, service in plan.experiment.system.services.items() if service.leave_out]
    if not plan.experiment.expect.pending:  # Queries that count unfinished work, such as a retry that awaits a timer.
        notes.append("Work that comes back after the final wait. Add [expect.pending] to see it.")
    notes.append("Two faults in one request, faults during a recovery, and load.")
    return notes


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
