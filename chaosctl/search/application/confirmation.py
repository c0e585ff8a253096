"""Turn the suspects of a search into findings, by repeating them on new servers.

In the search, trials can damage each other, and late work may look lost. So a second run repeats one trial for each
cause, and gives its work all the time that a verdict needs. One run serves all causes, because a real application may
need minutes to start.

- If the trial goes wrong again, the finding is confirmed, and the user keeps the trial as a regression test.
- If not, another suspect of that cause gets its turn. If none goes wrong, no regression test is offered.
  The suspects are then still a finding, unless their work is proven to have been only late.
"""

import os
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.effects import all_final_traces
from chaosctl.analysis.history.files.exploration import Finding
from chaosctl.analysis.history.files.folder import safe_join, safe_name, write_text
from chaosctl.analysis.history.trials import TrialRecord, trials_of
from chaosctl.analysis.verdict.result import Verdict
from chaosctl.experiment.load import load
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.trial_file import trial_file
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_on_processes
from chaosctl.runner.trials.driver import Trials
from chaosctl.search.application.candidates import Candidate
from chaosctl.search.application.causes import (
    Cause,
    Suspect,
    blame_resets_first,
    explained_by_late_work,
    group_by_cause,
    suspect_of,
)
from chaosctl.search.application.search import Progress
from chaosctl.support import masking
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import RunError
from chaosctl.support.text import printable

TRIES = 3
"""How often a trial is repeated at most. A race that shows two times in three then shows in 26 of 27 runs."""

MAX_SUSPECTS = 2
"""How many suspects of one cause are repeated at most."""


Groups = dict[Cause, list[Suspect]]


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


class Examination:
    """Turns the suspects of a search into findings, unless they are accepted or their work was only late."""

    def __init__(self, application: ApplicationFile, search_run: RunResult, progress: Progress) -> None:
        assert search_run.folder is not None, "a run on processes has a folder"
        self.findings: list[Finding] = []
        self.late_work: list[Suspect] = []
        self.accepted: Counter[str] = Counter()
        """The number of trials for each key of `[expect.accept]`."""
        self._accept = application.experiment.expect.accept
        self._search_run = search_run
        self._confirmation = _Confirmation(application, search_run.folder, progress)

    @property
    def is_interrupted(self) -> bool:
        return any(run.interrupted for run in (self._search_run, self._confirmation.run) if run)

    def examine(self, suspects: list[Suspect]) -> None:
        groups = group_by_cause(suspect for suspect in suspects if not self._count_if_accepted(suspect))
        if groups and not self.is_interrupted:
            self._confirmation.repeat(groups)

        self.late_work = self._find_late_work(groups)
        self.findings = [*self._confirmed_findings(groups), *self._unconfirmed_findings(groups)]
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

    def _confirmed_findings(self, groups: Groups) -> Iterator[Finding]:
        """Yield the findings that went wrong again. With more time they may show other symptoms, so we group anew."""
        confirmed = self._confirmation.confirmed
        earlier_groups = {suspect.position: groups[cause] for cause, suspect in confirmed.items()}
        unaccepted = [suspect for suspect in confirmed.values() if not self._count_if_accepted(suspect)]
        for cause, group in group_by_cause(unaccepted).items():
            earlier = [other for suspect in group for other in earlier_groups[suspect.position]]
            more_subjects = (other.cause.subjects for other in earlier if other.cause.name == cause.name)
            yield self._confirmation.finding(Cause(cause.name, cause.subjects.union(*more_subjects)), group[0], earlier)

    def _find_late_work(self, groups: Groups) -> list[Suspect]:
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

    def _unconfirmed_findings(self, groups: Groups) -> Iterator[Finding]:
        """Yield the findings that get no regression test."""
        for cause, group in groups.items():
            suspects = [suspect for suspect in group if suspect not in self.late_work]
            if suspects and cause not in self._confirmation.confirmed:
                finding = _finding(cause, suspects, "fail" if self._is_proven(suspects[0]) else "unknown")
                yield replace(finding, details=[*finding.details, self._why_unconfirmed(cause)])

    def _why_unconfirmed(self, cause: Cause) -> str:
        if cause in self._confirmation.cleared:
            return "It did not happen again on new servers, so it needs an earlier fault or a rare order."
        why = self._confirmation.error or ("interrupted" if self.is_interrupted else "its message did not come")
        return f"It was not repeated on new servers: {why.removesuffix('.')}."

    def _is_proven(self, suspect: Suspect) -> bool:
        """Return whether a suspect is a bug even if it never happens again."""
        symptom = suspect.symptom
        if symptom.kind == "stuck":
            return not symptom.doubt and self._search_run.verdict.checks["progress"].result is Verdict.FAIL
        # A declared effect that happens twice or disappears is a bug, whichever faults have caused that.
        return symptom.is_traced and symptom.kind in ("doubled", "wiped")


@dataclass
class _Confirmation:
    """The second run, below the folder of the search."""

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
    _file_names: set[str] = field(default_factory=set)

    def repeat(self, groups: Groups) -> None:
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
            cause, _ = self._trials[suspect.position]
            self.confirmed.setdefault(cause, suspect)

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

    def finding(self, cause: Cause, suspect: Suspect, earlier: list[Suspect]) -> Finding:
        """Return the finding of a confirmed suspect, with its regression test. `earlier` are those of the search."""
        assert self.run is not None and self.run.folder is not None, "that run has confirmed it"  # noqa: PT018
        finding = _finding(cause, [suspect, *earlier], "unknown" if suspect.symptom.doubt else "fail")
        run_path = self.run.folder.relative_to(self.search_folder)
        return replace(finding, file=str(self._write_test(suspect)), run=list(run_path.parts))

    def _write_test(self, suspect: Suspect) -> Path:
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
