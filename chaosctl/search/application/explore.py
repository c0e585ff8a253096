"""Explore an application: one run with all trials, then one run of its own for each bug that they suggest.

A trial is one request with one fault. `search.py` runs the trials, and groups those that went wrong, the suspects, by
their likely cause. But the trials of one run can damage or heal each other. So this module writes an experiment file
for each group and runs it alone, on new servers. The user gets that file as a regression test, along with the finding.

Sometimes an effect of a request, such as a payment, is missing at first and arrives later. Such a suspect is *healed*.
It is repeated alone too: the work may have been stuck until the crash of a later trial restarted a program.

A gap is something that should have been tested and was not. Any gap prevents a pass.
"""

import os
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, NamedTuple

from msgspec.structs import replace

from chaosctl import masking
from chaosctl.catalogue import catalogue
from chaosctl.checkers.evidence import count_text
from chaosctl.error_messages import converting_errors
from chaosctl.errors import ExitCode, RunError
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.trial_file import trial_file
from chaosctl.history.effects import final_traces
from chaosctl.history.event_types.runner import UnlabelledTraffic
from chaosctl.history.events import events_of, last_event_ns
from chaosctl.history.exploration import EXPLORATION_FILE, ApplicationExploration, Finding
from chaosctl.history.folder import VERDICT_FILE, safe_join, safe_name, write_json, write_text
from chaosctl.history.trials import TrialEnded, symptom_of
from chaosctl.runner.application import contracts_of
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_on_processes
from chaosctl.search.application.search import FaultSearch, Progress, Suspect
from chaosctl.search.explore import ExploreOptions
from chaosctl.text import printable
from chaosctl.units import NS_PER_S
from chaosctl.verdict.decide import exit_code_for
from chaosctl.verdict.result import Verdict

TRIALS_PER_FILE = 3
"""How often a written file runs its trial. A race that shows two times in three then fails 26 of 27 runs."""

MAX_CONFIRMATIONS = 3
"""How many suspects of one group are repeated alone at most.

Some faults trigger a race only by chance, and would make a poor regression test. So we try further suspects until one
fails every time.
"""

ALWAYS_LEFT_OUT = "Two faults in one request, faults during a recovery, and load."


class ApplicationFile(NamedTuple):
    """The experiment file of the application to explore."""

    file: Path
    overrides: Sequence[str]
    experiment: Experiment
    """The content of the file, after the overrides."""
    make_plan: Callable[[Experiment, Path], Plan]
    """Plans an experiment, and finds its programs relative to the given file."""


def explore_application(
    application: ApplicationFile, options: ExploreOptions, results: Path, progress: Progress
) -> ApplicationExploration:
    """Explore, and write the result below `results`. Raises RunError if the application fails without faults."""
    started_s = time.monotonic()
    text = trial_file(application.experiment.name, application.file.name, application.overrides, fault=None)
    plan = application.make_plan(load(text, catalogue(), file=str(application.file)), application.file)
    search = FaultSearch(contracts_of(plan.experiment), options, progress)
    progress.say("Starting the application, and watching it without faults.")
    run = run_on_processes(plan, results, search=search.run)
    assert run.folder is not None, "a run on processes has a folder"
    end_ns = last_event_ns(run.recording)
    if traces := final_traces(run.recording):
        search.review(traces, end_ns)

    confirmer = _Confirmer(application, run.folder, progress, is_interrupted=run.interrupted)
    findings = []
    first_seen_s = []
    for group in search.groups():
        if finding := confirmer.confirm(group):
            findings.append(finding)
            first_seen_s.append(group[0].first_ns / NS_PER_S)
    findings.sort(key=lambda finding: finding.verdict != "fail")

    unlabelled = [event.why for event in events_of(run.recording, UnlabelledTraffic)]
    gaps = [*unlabelled, *search.gaps(), *confirmer.gaps]
    verdict, why = _decide(run, findings, gaps)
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
        messages=len(search.points),
        planned=len(search.planned),
        tried=sum(not trial.missed for trial in search.trials.values()),
        findings=findings,
        gaps=gaps,
        not_tested=[*search.not_tested, *_note_on_pending_work(plan), ALWAYS_LEFT_OUT],
        first_finding_s=min(first_seen_s, default=None),
        search_s=end_ns / NS_PER_S,
        wall_s=time.monotonic() - started_s,
    )
    _save(exploration, run)
    return exploration


@dataclass
class _Confirmer:
    """Turns groups of suspects into findings, by repeating them in runs of their own."""

    application: ApplicationFile
    folder: Path
    """The folder of the run with all trials. The runs of single trials go below it."""
    progress: Progress
    is_interrupted: bool
    gaps: list[str] = field(default_factory=list)
    """Late work that may have come only because of a later fault."""
    _file_names: set[str] = field(default_factory=set)

    def confirm(self, group: list[Suspect]) -> Finding | None:
        """Repeat a group's suspects alone. Return the most reliable finding, and leave its experiment in a file.

        Returns None if the symptom turns out to be harmless, or if it only adds to `gaps`.
        """
        first_suspect = group[0]
        file = self._new_file(first_suspect)
        attempts = 1 if first_suspect.is_healed else MAX_CONFIRMATIONS

        confirmed: list[tuple[Finding, Suspect]] = []
        try:
            for suspect in group[:attempts]:
                solo_run = self._run_alone(suspect, file)
                if finding := _confirmed_finding(_initial_finding(suspect, group, file), solo_run, self.folder):
                    confirmed.append((finding, suspect))
                    if finding.reproduced == finding.repeated:
                        break
        except KeyboardInterrupt:
            self.is_interrupted = True
            why = "The search was interrupted before this was repeated alone."
        except RunError as error:
            why = f"It could not be repeated alone: {error}"
        else:
            if not confirmed and solo_run.verdict.verdict == "pass" and _may_be_harmless(first_suspect):
                file.unlink()
                return None
            solo_why = solo_run.verdict.why
            why = f"It did not happen alone, so it needs an earlier fault or a rare order. Alone: {solo_why}"

        if not confirmed:
            return self._unconfirmed_finding(group, file, why)
        finding, suspect = max(confirmed, key=lambda pair: _reliability(pair[0]))
        self._write_experiment(suspect, file)  # Each attempt has overwritten the file, and the best may not be last.
        return finding

    def _unconfirmed_finding(self, group: list[Suspect], file: Path, why: str) -> Finding | None:
        """Return the finding of a group that no run of its own showed. Work that was only late becomes a gap."""
        first_suspect = group[0]
        if first_suspect.is_healed:
            file.unlink(missing_ok=True)
            gap = f"Work came late after this fault, perhaps freed by a later one: {first_suspect.candidate}. {why}"
            self.gaps.append(gap)
            return None
        self._write_experiment(first_suspect, file)
        # An effect that happened twice is a bug, whichever faults caused it. Any other symptom is not yet proven.
        verdict = "fail" if first_suspect.symptom.kind == "twice" else "unknown"
        return replace(_initial_finding(first_suspect, group, file), verdict=verdict, why=why)

    def _run_alone(self, suspect: Suspect, file: Path) -> RunResult:
        """Write the file of a trial and run it. Raises KeyboardInterrupt if the user has ended the search."""
        if self.is_interrupted:
            raise KeyboardInterrupt
        self.progress.say(printable(f"Repeating alone: {suspect.candidate}"))
        self._write_experiment(suspect, file)
        plan = self.application.make_plan(load_file(file, catalogue()), file)
        solo_run = run_on_processes(plan, self.folder / "alone")
        if solo_run.interrupted:
            raise KeyboardInterrupt
        return solo_run

    def _new_file(self, suspect: Suspect) -> Path:
        """Return an unused path that is named after the program and its symptom."""
        symptom = suspect.symptom.title.lower().replace("happened", "")  # Only shortens the name.
        name = safe_name(f"{suspect.candidate.program} {symptom}")
        if name in self._file_names:
            name += f"-{len(self._file_names) + 1}"
        self._file_names.add(name)
        return safe_join(self.folder.parent, "explore", f"{name}.toml")

    def _write_experiment(self, suspect: Suspect, file: Path) -> None:
        with converting_errors(folder=file.parent):
            file.parent.mkdir(exist_ok=True)
        text = trial_file(
            f"{self.application.experiment.name}-{file.stem}",
            os.path.relpath(self.application.file.parent.resolve() / self.application.file.name, file.parent.resolve()),
            masking.mask(self.application.overrides),
            suspect.candidate.table() | {"count": TRIALS_PER_FILE},
            about=f"Regression test for: {suspect.symptom.title}",
        )
        write_text(file, text)


def _may_be_harmless(suspect: Suspect) -> bool:
    """Return whether one passing run of its own is enough to dismiss a suspect.

    That holds for work that was only late. It also holds for a surplus, which means more new IDs than requests during
    a trial. An extra ID alone is no bug: the check fails only if an effect also happens too often.
    """
    return suspect.is_healed or suspect.symptom.kind == "surplus"


def _initial_finding(suspect: Suspect, group: list[Suspect], file: Path) -> Finding:
    """Return a finding that has no verdict yet."""
    other_faults = [str(other.candidate) for other in group if other is not suspect]
    return Finding(
        title=suspect.symptom.title,
        verdict="unknown",
        why="",
        faults=[str(suspect.candidate), *other_faults],
        request_id=suspect.symptom.request_id,
        observed=suspect.symptom.observed,
        file=str(file),
    )


def _confirmed_finding(finding: Finding, solo_run: RunResult, folder: Path) -> Finding | None:
    """Return the finding as the run of its file shows it, or None if nothing went wrong there."""
    assert solo_run.folder is not None, "a run on processes has a folder"
    traces = final_traces(solo_run.recording)
    contracts = contracts_of(solo_run.plan.experiment)
    trials = [event.trial for event in events_of(solo_run.recording, TrialEnded)]
    symptoms = [symptom for trial in trials if (symptom := symptom_of(trial, traces, contracts))]
    if not symptoms or solo_run.verdict.verdict == "pass":
        return None
    return replace(
        finding,
        title=symptoms[0].title,
        verdict=solo_run.verdict.verdict,
        why=solo_run.verdict.why,
        request_id=symptoms[0].request_id,
        observed=symptoms[0].observed,
        repeated=len(trials),
        reproduced=len(symptoms),
        run=list(solo_run.folder.relative_to(folder).parts),
    )


def _reliability(finding: Finding) -> tuple[bool, float]:
    """Rank a finding as a regression test: a proven failure is best, and then one that shows in most trials."""
    return finding.verdict == "fail", finding.reproduced / finding.repeated


def _decide(run: RunResult, findings: list[Finding], gaps: list[str]) -> tuple[Literal["pass", "fail", "unknown"], str]:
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


def _note_on_pending_work(plan: Plan) -> Iterator[str]:
    """Yield a note unless the file has queries that count unfinished work, such as a retry that waits for a timer."""
    if not plan.experiment.expect.pending:
        yield "Work that comes back after the final wait. Add [expect.pending] to see it."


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
