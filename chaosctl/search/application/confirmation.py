"""Repeat the suspects of a search on new servers, to see whether they go wrong again.

In the search, trials can damage each other, and late work may look lost. So a second run repeats one trial for each
cause, and gives its work all the time that a verdict needs. One run serves all causes, because a real application may
need minutes to start.

- If the trial goes wrong again, its cause is *confirmed*, and the user keeps the trial as a regression test.
- If not, another suspect of that cause gets its turn. If none goes wrong, the cause is *cleared*.
"""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from chaosctl.analysis.history.files.folder import safe_join, write_text
from chaosctl.analysis.history.trials import TrialRecord, trials_of
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.trial_file import trial_file
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_on_processes
from chaosctl.runner.trials.driver import Trials
from chaosctl.search.application.candidates import Candidate
from chaosctl.search.application.causes import Cause, Suspect, blame_resets_first, suspect_of
from chaosctl.search.application.search import Progress
from chaosctl.support import masking
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import RunError
from chaosctl.support.text import printable, safe_name

TRIES = 3
"""How often a trial is repeated at most. A race that shows two times in three then shows in 26 of 27 runs."""

MAX_SUSPECTS = 2
"""How many suspects of one cause are repeated at most."""


class ApplicationFile(NamedTuple):
    """The experiment file of the application to explore."""

    file: Path
    overrides: Sequence[str]
    experiment: Experiment
    """The content of the file, after the overrides."""
    make_plan: Callable[[Experiment, Path], Plan]
    """Plans an experiment, and finds its programs relative to the given file."""

    def plan_without_faults(self) -> Plan:
        """Plan a run in which a search will choose the trials."""
        text = trial_file(self.experiment.name, self.file.name, self.overrides, fault=None)
        return self.make_plan(load(text, catalogue(), file=str(self.file)), self.file)

    def suspects(self, candidates: Sequence[Candidate], trials: Sequence[TrialRecord]) -> list[Suspect]:
        """Return those of these trials that went wrong."""
        suspects = [
            suspect_of(candidate, trial.symptom, position, self.experiment.system.services)
            for position, (candidate, trial) in enumerate(zip(candidates, trials, strict=False))
            if trial.symptom
        ]
        return blame_resets_first(suspects)


@dataclass
class Confirmation:
    """The second run and what it has shown. Its folder is below that of the search."""

    application: ApplicationFile
    search_folder: Path
    progress: Progress
    run: RunResult | None = None
    error: str = ""
    """Why the run could not finish."""
    confirmed: dict[Cause, Suspect] = field(default_factory=dict)
    """For the cause of each group that went wrong again: that trial."""
    cleared: set[Cause] = field(default_factory=set)
    """The causes whose trials have all happened again, and ended well."""
    late: set[Cause] = field(default_factory=set)
    """The causes whose work was late in one of these trials."""
    _trials: list[tuple[Cause, Candidate]] = field(default_factory=list)
    """The trials of this run in their order, each with the cause for which it was repeated."""
    _file_names: set[str] = field(default_factory=set)

    def repeat(self, groups: dict[Cause, list[Suspect]]) -> None:
        """Repeat the suspects of each cause."""

        async def search(runner: Trials) -> None:
            runner.say = self.progress.say
            # Races come last. They leave wrong data, and a program that repairs it when it starts would get the blame.
            for cause, group in sorted(groups.items(), key=lambda item: item[1][0].candidate.kind == "race"):
                await self._repeat_group(runner, cause, group)

        self.progress.say("Starting new servers, to repeat the suspects there.")
        try:
            self.run = run_on_processes(self.application.plan_without_faults(), self.search_folder, search=search)
        except RunError as error:
            self.error = str(error)
            return
        candidates = [candidate for _, candidate in self._trials]
        for suspect in self.application.suspects(candidates, trials_of(self.run.recording)):
            self.confirmed.setdefault(self.original_cause(suspect), suspect)

    async def _repeat_group(self, runner: Trials, cause: Cause, group: list[Suspect]) -> None:
        has_happened = False
        for suspect in group[:MAX_SUSPECTS]:
            if runner.is_broken:
                return
            self.progress.show(printable(f"Repeating: {suspect.candidate}"))
            for trial in await runner.repeat_trial(suspect.candidate.as_fault(TRIES)):
                self._trials.append((cause, suspect.candidate))
                has_happened |= not trial.missed
                if trial.was_late:
                    self.late.add(cause)
                if trial.symptom:
                    label = "Suspected" if trial.symptom.doubt else "Found"
                    self.progress.say(printable(f"{label}: {trial.symptom.title}"))
                    return
        if has_happened:
            self.cleared.add(cause)

    def original_cause(self, repetition: Suspect) -> Cause:
        """Return the cause for which a trial of this run was repeated. It may now show another one."""
        cause, _ = self._trials[repetition.position]
        return cause

    def folder_parts(self) -> list[str]:
        """Return the path from the folder of the search to that of this run."""
        assert self.run is not None and self.run.folder is not None, "the run has ended"  # noqa: PT018
        return list(self.run.folder.relative_to(self.search_folder).parts)

    def write_test(self, suspect: Suspect) -> Path:
        """Write the regression test of a confirmed suspect, and return its path."""
        name = safe_name(suspect.cause.name.lower().replace("*", "")).strip("-")
        if name in self._file_names:
            name += f"-{len(self._file_names) + 1}"
        self._file_names.add(name)
        file = safe_join(self.search_folder.parent, "explore", f"{name}.toml")
        with converting_errors(folder=file.parent):
            file.parent.mkdir(exist_ok=True)

        application = self.application
        application_path = application.file.parent.resolve() / application.file.name
        text = trial_file(
            f"{application.experiment.name}-{name}",
            os.path.relpath(application_path, file.parent.resolve()),
            masking.mask(application.overrides),
            suspect.candidate.as_toml() | {"count": TRIES},
            description=f"Regression test for: {suspect.symptom.title}",
        )
        write_text(file, text)
        return file
