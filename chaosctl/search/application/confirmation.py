"""Confirm a suspect, a fault after which something went wrong, by repeating it alone on new servers.

The search tries all faults in one run, where they can damage or heal each other. Suppose that an order has no payment
after a reset. We write an experiment file with only that reset, and run it:

- If the payment is missing again, the bug is confirmed, and the user keeps the file as a regression test.
- If not, we try other suspects with the same likely cause. If none fails alone, the finding is "unknown".

A suspect is *healed* if the missing payment arrived later in the search. It is repeated too: the work may have been
stuck until a later crash restarted a program. If it passes alone, the work was only late, and nothing is reported.
"""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.history.effects import final_traces
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.folder import safe_join, safe_name, write_text
from chaosctl.analysis.history.files.search_documents import Finding
from chaosctl.analysis.history.trials import TrialEnded, symptom_of
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.trial_file import trial_file
from chaosctl.runner.application.application import contracts_of
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_on_processes
from chaosctl.search.application.search import Progress, Suspect
from chaosctl.support import masking
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import RunError
from chaosctl.support.text import printable

TRIALS_PER_FILE = 3
"""How often a written file sends its request with the fault.

A race that shows two times in three then fails 26 of 27 runs.
"""

MAX_CONFIRMATIONS = 3
"""How many suspects of one group are repeated alone at most.

Some faults trigger a race only by chance, and would make a poor regression test. So we try further suspects until one
fails every time.
"""


class ApplicationFile(NamedTuple):
    """The experiment file of the application to explore."""

    file: Path
    overrides: Sequence[str]
    experiment: Experiment
    """The content of the file, after the overrides."""
    make_plan: Callable[[Experiment, Path], Plan]
    """Plans an experiment, and finds its programs relative to the given file."""


class _Reproduction(NamedTuple):
    """A suspect that also went wrong alone."""

    suspect: Suspect
    finding: Finding

    @property
    def reliability(self) -> tuple[bool, float]:
        """Its rank as a regression test: a proven failure is best, and then one that shows in most trials."""
        return self.finding.verdict == "fail", self.finding.reproduced / self.finding.repeated


class _Attempts(NamedTuple):
    """What came of repeating the suspects of one group."""

    reproductions: list[_Reproduction]
    why_unconfirmed: str
    """The explanation for the user if there is no reproduction."""
    has_last_run_passed: bool = False


@dataclass
class Confirmer:
    """Turns groups of suspects into findings, by repeating them in runs of their own."""

    application: ApplicationFile
    search_folder: Path
    """The folder of the run with all trials. The runs of single trials go below it."""
    progress: Progress
    is_interrupted: bool
    gaps: list[str] = field(default_factory=list)
    """A sentence for each healed suspect that we could neither confirm nor dismiss. Any gap prevents a pass."""
    _file_names: set[str] = field(default_factory=set)

    def confirm(self, group: list[Suspect]) -> Finding | None:
        """Repeat a group's suspects alone. Return the most reliable finding, and leave its experiment in a file.

        Returns None if the symptom turns out to be harmless, or if it only adds to `gaps`.
        """
        first_suspect = group[0]
        file = self._reserve_path(first_suspect)
        attempts = self._try_to_reproduce(group, file)
        if attempts.reproductions:
            best = max(attempts.reproductions, key=lambda reproduction: reproduction.reliability)
            self._write_experiment(best.suspect, file)
            return best.finding

        if attempts.has_last_run_passed and _may_be_harmless(first_suspect):
            file.unlink(missing_ok=True)  # An earlier search may have left one.
            return None

        if first_suspect.is_healed:
            file.unlink(missing_ok=True)
            gap = f"Work came late after this fault, perhaps freed by a later one: {first_suspect.candidate}."
            self.gaps.append(f"{gap} {attempts.why_unconfirmed}")
            return None

        self._write_experiment(first_suspect, file)
        # An effect that happened twice is a bug, whichever faults caused it. Any other symptom is not yet proven.
        verdict = "fail" if first_suspect.symptom.kind == "twice" else "unknown"
        return replace(_initial_finding(first_suspect, group, file), verdict=verdict, why=attempts.why_unconfirmed)

    def _try_to_reproduce(self, group: list[Suspect], file: Path) -> _Attempts:
        """Run a few suspects alone, until one goes wrong in every trial. Ctrl-C sets `is_interrupted`."""
        max_attempts = 1 if group[0].is_healed else MAX_CONFIRMATIONS
        reproductions: list[_Reproduction] = []
        try:
            for suspect in group[:max_attempts]:
                solo_run = self._run_alone(suspect, self.search_folder / "alone" / file.name)
                if finding := _confirmed_finding(_initial_finding(suspect, group, file), solo_run, self.search_folder):
                    reproductions.append(_Reproduction(suspect, finding))
                    if finding.reproduced == finding.repeated:
                        break
        except KeyboardInterrupt:
            self.is_interrupted = True
            return _Attempts(reproductions, "The search was interrupted before this was repeated alone.")
        except RunError as error:
            return _Attempts(reproductions, f"It could not be repeated alone: {error}")

        why = f"It did not happen alone, so it needs an earlier fault or a rare order. Alone: {solo_run.verdict.why}"
        return _Attempts(reproductions, why, has_last_run_passed=solo_run.verdict.verdict == "pass")

    def _run_alone(self, suspect: Suspect, file: Path) -> RunResult:
        """Write the file of a trial and run it. Raises KeyboardInterrupt if the user has ended the search.

        `file` must belong to this search alone, or a parallel one could replace it before it is read.
        """
        if self.is_interrupted:
            raise KeyboardInterrupt
        self.progress.say(printable(f"Repeating alone: {suspect.candidate}"))
        self._write_experiment(suspect, file)
        plan = self.application.make_plan(load_file(file, catalogue()), file)
        solo_run = run_on_processes(plan, file.parent)
        if solo_run.interrupted:
            raise KeyboardInterrupt
        return solo_run

    def _reserve_path(self, suspect: Suspect) -> Path:
        """Return an unused path that is named after the program and its symptom."""
        symptom = suspect.symptom.title.lower().replace("happened", "")  # Only shortens the name.
        name = safe_name(f"{suspect.candidate.program} {symptom}")
        if name in self._file_names:
            name += f"-{len(self._file_names) + 1}"
        self._file_names.add(name)
        return safe_join(self.search_folder.parent, "explore", f"{name}.toml")

    def _write_experiment(self, suspect: Suspect, file: Path) -> None:
        with converting_errors(folder=file.parent):
            file.parent.mkdir(exist_ok=True)
        application_path = self.application.file.parent.resolve() / self.application.file.name
        text = trial_file(
            f"{self.application.experiment.name}-{file.stem}",
            os.path.relpath(application_path, file.parent.resolve()),
            masking.mask(self.application.overrides),
            suspect.candidate.as_toml() | {"count": TRIALS_PER_FILE},
            description=f"Regression test for: {suspect.symptom.title}",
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


def _confirmed_finding(finding: Finding, solo_run: RunResult, search_folder: Path) -> Finding | None:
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
        run=list(solo_run.folder.relative_to(search_folder).parts),
    )
