"""Decide which suspects of a search are *findings*, the bugs that the report lists.

The suspects are grouped by cause (`causes.py`) and repeated on new servers (`confirmation.py`). Each ends as one of:

    accepted        `[expect.accept]` names its cause. It is only counted.
    confirmed       it went wrong again. It is a finding with a regression test.
    late work       it ended well this time, and the work that it lacked is proven to have come late. It is no finding.
    unconfirmed     any other. It is a finding without a test, whose verdict is "unknown" unless the bug is proven.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from itertools import product

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.effects import all_final_traces
from chaosctl.analysis.history.files.exploration import Finding
from chaosctl.analysis.history.trials import trials_of
from chaosctl.analysis.verdict.result import CheckResult, Verdict
from chaosctl.runner.result import RunResult
from chaosctl.search.application.causes import Cause, Suspect, group_by_cause
from chaosctl.search.application.confirmation import ApplicationFile, Confirmation
from chaosctl.search.application.search import Progress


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
        self._confirmation = Confirmation(application, search_run.folder, progress)

    @property
    def is_interrupted(self) -> bool:
        return any(run.interrupted for run in (self._search_run, self._confirmation.run) if run)

    def examine(self, suspects: list[Suspect]) -> None:
        groups = group_by_cause(self._without_accepted(suspects))
        if groups and not self.is_interrupted:
            self._confirmation.repeat(groups)

        self.late_work = self._find_late_work(groups)
        self.findings = [*self._confirmed_findings(groups), *self._unconfirmed_findings(groups)]
        self.findings.sort(key=lambda finding: finding.verdict != "fail")

    def describe_accepted(self) -> Iterator[str]:
        for key, reason in self._accept.items():
            count = self.accepted[key]
            yield f"{key} ({count_text(count, 'trial') if count else 'no trial showed it'}): {reason}"

    def describe_late_work(self) -> Iterable[str]:
        return dict.fromkeys(f"The work was only late: {suspect.symptom.title}" for suspect in self.late_work)

    def _without_accepted(self, suspects: Iterable[Suspect]) -> Iterator[Suspect]:
        """Yield the suspects that are not accepted, and count the others."""
        for suspect in suspects:
            key = suspect.cause.accepted_as(self._accept)
            if key is None:
                yield suspect
            else:
                self.accepted[key] += 1

    def _confirmed_findings(self, groups: dict[Cause, list[Suspect]]) -> Iterator[Finding]:
        """Yield the findings that went wrong again. With more time they may show other symptoms, so we group anew."""
        confirmation = self._confirmation
        for cause, repetitions in group_by_cause(self._without_accepted(confirmation.confirmed.values())).items():
            originals = [suspect for each in repetitions for suspect in groups[confirmation.original_cause(each)]]
            earlier_subjects = [each.cause.subjects for each in originals if each.cause.name == cause.name]
            joined = Cause(cause.name, cause.subjects.union(*earlier_subjects))
            worst = repetitions[0]
            finding = _finding(joined, [worst, *originals], is_proven=not worst.symptom.doubt)
            yield replace(finding, file=str(confirmation.write_test(worst)), run=confirmation.folder_parts())

    def _find_late_work(self, groups: dict[Cause, list[Suspect]]) -> list[Suspect]:
        """Return the suspects that only look wrong because a search does not wait long."""
        confirmation = self._confirmation
        recording = self._search_run.recording
        trials = trials_of(recording)
        incomplete_ids = {trace.id for trace in all_final_traces(recording) if trace.is_incomplete}
        cleared = [
            (cause, suspect)
            for cause, group in groups.items()
            if cause in confirmation.cleared and cause not in confirmation.confirmed
            for suspect in group
            if not self._is_proven(suspect) and incomplete_ids.isdisjoint(trials[suspect.position].ids)
        ]
        # The last reading of the effects shows that traced work has come. Of other work, the repetition must show it.
        late = {
            suspect.position for cause, suspect in cleared if suspect.symptom.is_traced or cause in confirmation.late
        }
        return explained_by_late_work([suspect for _, suspect in cleared], late)

    def _unconfirmed_findings(self, groups: dict[Cause, list[Suspect]]) -> Iterator[Finding]:
        """Yield the findings that get no regression test."""
        for cause, group in groups.items():
            suspects = [suspect for suspect in group if suspect not in self.late_work]
            if suspects and cause not in self._confirmation.confirmed:
                finding = _finding(cause, suspects, is_proven=self._is_proven(suspects[0]))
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


def explained_by_late_work(cleared: Sequence[Suspect], late: Container[int]) -> list[Suspect]:
    """Of the suspects that did not go wrong again, return those for which late work is the proven explanation.

    `late` has the positions of the trials whose work is known to come late. Work has also come late if one trial lacked
    it and a later one had too much of it. Any other suspect may be a bug that needs a rare order.
    """
    lacking = [each for each in cleared if each.symptom.kind in ("stuck", "lost", "half done")]
    surplus = [each for each in cleared if each.symptom.kind in ("doubled", "race") and not each.symptom.is_traced]
    positions = {each.position for each in lacking if each.position in late}
    for first, second in product(lacking, surplus):
        if first.position < second.position and set(second.symptom.subjects) & set(first.symptom.subjects):
            positions |= {first.position, second.position}
    return [each for each in cleared if each.position in positions]


def unexplained_checks(checks: Mapping[str, CheckResult], suspects: Sequence[Suspect]) -> list[CheckResult]:
    """Return the results of the search's own checks, without those that only repeat what its suspects show."""
    results = {name: result for name, result in checks.items() if name != "changes"}
    if any(suspect.symptom.kind == "stuck" for suspect in suspects):
        results.pop("progress", None)
    if any(suspect.symptom.subjects for suspect in suspects):
        # Their leftovers can make this check unknown. But it ignores their IDs, so a failure is about other requests.
        effects = results.pop("effects", None)
        if effects and effects.result is Verdict.FAIL:
            why = f"{effects.why} No trial showed this, so its cause is not known."
            results["effects"] = replace(effects, result=Verdict.UNKNOWN, why=why)
    return list(results.values())


def _finding(cause: Cause, suspects: list[Suspect], *, is_proven: bool) -> Finding:
    """Return the finding of these suspects, as the first of them shows it."""
    symptom = suspects[0].symptom
    return Finding(
        title=symptom.title,
        verdict="fail" if is_proven else "unknown",
        cause=str(cause),
        faults=list(dict.fromkeys(str(suspect.candidate) for suspect in suspects)),
        details=[*symptom.details, *filter(None, [symptom.doubt])],
        trial=suspects[0].position,
    )
