"""Explores an application: one run with all trials, then one run for each cause, from the file that the user gets.

The trials of one run can damage or heal each other. So a finding is confirmed alone, on new servers. The same goes for
work that came late, which a later crash may have freed.

`search.py` defines trials, suspects and causes. A finding is a cause as the report shows it, with a file that repeats
it. A gap is something that should have been tested and was not, and it prevents a pass.
"""

import os
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, NamedTuple

from msgspec.structs import replace

from chaosctl import masking
from chaosctl.catalogue import catalogue
from chaosctl.checkers.check import count_text
from chaosctl.errors import ExitCode, RunError, explained
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.trial_file import trial_file
from chaosctl.history.effects import final_traces
from chaosctl.history.event_types.runner import UnlabelledTraffic
from chaosctl.history.events import events_of, last_event_ns
from chaosctl.history.exploration import EXPLORATION, Exploration, Finding
from chaosctl.history.folder import VERDICT, below, safe_name, write_json, write_text
from chaosctl.history.trials import TrialEnded, symptom_of
from chaosctl.runner.application import contracts_of
from chaosctl.runner.plan import Plan
from chaosctl.runner.run import RunResult, run_on_processes
from chaosctl.search.application.search import FaultSearch, Progress, Suspect
from chaosctl.search.explore import Breadth
from chaosctl.text import printable
from chaosctl.verdict.decide import exit_code_for
from chaosctl.verdict.result import Verdict

REPETITIONS = 3
"""How often a written file runs its trial. A race that shows two times in three then fails 26 of 27 runs."""

MAX_CONFIRMATIONS = 3
"""Faults of one cause that are tried alone, until one of them fails every time. Others hit a race only by chance."""

ALWAYS_LEFT_OUT = "Two faults in one request, faults during a recovery, and load."


class Subject(NamedTuple):
    """The application's file, and what it holds after the `overrides`. `plan` locates the programs of a file."""

    file: Path
    overrides: Sequence[str]
    experiment: Experiment
    plan: Callable[[Experiment, Path], Plan]


def explore_application(subject: Subject, breadth: Breadth, results: Path, progress: Progress) -> Exploration:
    """Explore, and write the result below `results`. Raises RunError if the application fails without faults."""
    started_s = time.monotonic()
    text = trial_file(subject.experiment.name, subject.file.name, subject.overrides, fault=None)
    plan = subject.plan(load(text, catalogue(), file=str(subject.file)), subject.file)
    search = FaultSearch(contracts_of(plan.experiment), breadth, progress)
    progress.say("Starting the application, and watching it without faults.")
    run = run_on_processes(plan, results, search=search.run)
    assert run.folder is not None, "a run on processes has a folder"
    end_ns = last_event_ns(run.recording)
    if traces := final_traces(run.recording):
        search.review(traces, end_ns)

    confirmation = _Confirmation(subject, run, run.folder, progress, run.interrupted)
    findings = []
    first_seen_s = []
    for group in search.groups():
        if finding := confirmation.confirm(group):
            findings.append(finding)
            first_seen_s.append(group[0].first_ns / 1e9)
    findings.sort(key=lambda finding: finding.verdict != "fail")

    unlabelled = [event.why for event in events_of(run.recording, UnlabelledTraffic)]
    gaps = [*unlabelled, *search.gaps(), *confirmation.gaps]
    verdict, why = _decide(run, findings, gaps)
    expected = subject.experiment.expect.verdict
    exit_code = exit_code_for(Verdict(verdict), Verdict(expected))
    exploration = Exploration(
        experiment=subject.experiment.name,
        folder=str(run.folder),
        verdict=verdict,
        expected=expected,
        exit_code=int(ExitCode.INTERRUPTED if confirmation.is_interrupted else exit_code),
        why=f"Interrupted. {why}" if confirmation.is_interrupted else why,
        is_interrupted=confirmation.is_interrupted,
        messages=len(search.points),
        planned=len(search.planned),
        tried=sum(not trial.missed for trial in search.trials.values()),
        findings=findings,
        gaps=gaps,
        not_tested=[*search.not_tested, *_timer_note(plan), ALWAYS_LEFT_OUT],
        first_finding_s=min(first_seen_s, default=None),
        search_s=end_ns / 1e9,
        wall_s=time.monotonic() - started_s,
    )
    _save(exploration, run)
    return exploration


@dataclass
class _Confirmation:
    """Turns groups of suspects into findings. `run` has all trials, and lies in `folder`."""

    subject: Subject
    run: RunResult
    folder: Path
    progress: Progress
    is_interrupted: bool

    def __post_init__(self) -> None:
        self.gaps: list[str] = []
        """Late work that may have come only because of a later fault."""
        self._names: set[str] = set()

    def confirm(self, group: list[Suspect]) -> Finding | None:
        """Return the finding of a group and write its file. Return None if its work came in the end."""
        first = group[0]
        file = self._new_file(first)
        attempts = 1 if first.is_healed else MAX_CONFIRMATIONS

        confirmed: list[tuple[Finding, Suspect]] = []
        try:
            for suspect in group[:attempts]:
                alone = self._run_alone(suspect, file)
                if finding := _reproduced(_finding(suspect, group, file), alone, self.folder):
                    confirmed.append((finding, suspect))
                    if finding.reproduced == finding.repeated:
                        break
        except KeyboardInterrupt:
            self.is_interrupted = True
            why = "The search was interrupted before this was repeated alone."
        except RunError as error:
            why = f"It could not be repeated alone: {error}"
        else:
            may_be_harmless = first.is_healed or first.symptom.kind == "surplus"
            if may_be_harmless and not confirmed and alone.verdict.verdict == "pass":
                file.unlink()
                return None
            why = f"It did not happen alone, so it needs an earlier fault or a rare order. Alone: {alone.verdict.why}"

        if not confirmed:
            return self._unconfirmed(group, file, why)
        finding, suspect = max(confirmed, key=lambda pair: _strength(pair[0]))
        self._write(suspect, file)
        return finding

    def _unconfirmed(self, group: list[Suspect], file: Path, why: str) -> Finding | None:
        """Return the finding of a group that no run of its own showed. Work that was only late becomes a gap."""
        first = group[0]
        if first.is_healed:
            file.unlink(missing_ok=True)
            self.gaps.append(f"Work came late after this fault, perhaps freed by a later one: {first.candidate}. {why}")
            return None
        self._write(first, file)
        # A duplicate is a violation whatever happens later.
        verdict = "fail" if first.symptom.kind == "twice" else "unknown"
        return replace(_finding(first, group, file), verdict=verdict, why=why)

    def _run_alone(self, suspect: Suspect, file: Path) -> RunResult:
        """Write the file of a trial and run it. Raises KeyboardInterrupt if the user has ended the search."""
        if self.is_interrupted:
            raise KeyboardInterrupt
        self.progress.say(printable(f"Repeating alone: {suspect.candidate}"))
        self._write(suspect, file)
        alone = run_on_processes(self.subject.plan(load_file(file, catalogue()), file), self.folder / "alone")
        if alone.interrupted:
            raise KeyboardInterrupt
        return alone

    def _new_file(self, suspect: Suspect) -> Path:
        """Return an unused path that is named after the program and its symptom."""
        symptom = suspect.symptom.title.lower().replace("happened", "")
        name = safe_name(f"{suspect.candidate.program} {symptom}")
        if name in self._names:
            name += f"-{len(self._names) + 1}"
        self._names.add(name)
        return below(self.folder.parent, "explore", f"{name}.toml")

    def _write(self, suspect: Suspect, file: Path) -> None:
        with explained(folder=file.parent):
            file.parent.mkdir(exist_ok=True)
        text = trial_file(
            f"{self.subject.experiment.name}-{file.stem}",
            os.path.relpath(self.subject.file.parent.resolve() / self.subject.file.name, file.parent.resolve()),
            masking.mask(self.subject.overrides),
            suspect.candidate.table() | {"count": REPETITIONS},
            about=f"Regression test for: {suspect.symptom.title}",
        )
        write_text(file, text)


def _finding(suspect: Suspect, group: list[Suspect], file: Path) -> Finding:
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


def _reproduced(finding: Finding, alone: RunResult, folder: Path) -> Finding | None:
    """Return the finding as the run of its file shows it, or None if nothing went wrong there."""
    assert alone.folder is not None, "a run on processes has a folder"
    traces = final_traces(alone.recording)
    contracts = contracts_of(alone.plan.experiment)
    trials = [event.trial for event in events_of(alone.recording, TrialEnded)]
    symptoms = [symptom for trial in trials if (symptom := symptom_of(trial, traces, contracts))]
    if not symptoms or alone.verdict.verdict == "pass":
        return None
    return replace(
        finding,
        title=symptoms[0].title,
        verdict=alone.verdict.verdict,
        why=alone.verdict.why,
        request_id=symptoms[0].request_id,
        observed=symptoms[0].observed,
        repeated=len(trials),
        reproduced=len(symptoms),
        run=list(alone.folder.relative_to(folder).parts),
    )


def _strength(finding: Finding) -> tuple[bool, float]:
    """Rank a finding as a regression test."""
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


def _timer_note(plan: Plan) -> Iterator[str]:
    if not plan.experiment.expect.pending:
        yield "Work that comes back after the final wait. Add [expect.pending] to see it."


def _save(exploration: Exploration, run: RunResult) -> None:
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
    write_json(folder / VERDICT, verdict)
    write_json(folder / EXPLORATION, exploration)
