"""Which trials, checks and gaps of one run count for the verdict on its search?

A search spreads its trials over several instances of the application, each of which records a run. Not all of a run
counts: it may have been cut short, or *disturbed* by another instance, as through a shared file.
"""

from collections.abc import Sequence
from typing import NamedTuple

from chaosctl.analysis.checks.liveness.failed_recovery import find_outage
from chaosctl.analysis.findings.inconclusive_reason import BUSY_MACHINE
from chaosctl.analysis.findings.liveness import decide_overdue
from chaosctl.analysis.findings.result import CheckResult
from chaosctl.analysis.verdict.inconclusive import coverage_gaps
from chaosctl.applications.oracle.judge import Judgement, judge_trials
from chaosctl.applications.records.exploration import Search, SearchRun
from chaosctl.applications.records.warm_up import WarmUp
from chaosctl.applications.reference.behavior import ReferenceBehavior
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.services.experiment.application_model import ApplicationExpect

GAPS_OF_PLAIN_RUNS = ("not-started/", "no-effect/", "incomplete", BUSY_MACHINE)
"""The prefixes of the causes of gaps that count in an ordinary run, and that a search ignores.

A search uses its plan to decide which faults had to be injected.
"""


class JudgedSearchRun(NamedTuple):
    """One run of a search, with the verdict on each of its trials."""

    number: int
    entry: SearchRun
    """What search.json says about the run, at the position `number`."""
    stored: StoredRun
    reference: ReferenceBehavior
    recorded: list[Judgement]
    counted: list[Judgement]
    """The recorded trials that count for the verdict."""

    @property
    def has_trials_of_plan(self) -> bool:
        return bool(self.counted) and not self.entry.repeats


def judge_runs(search: Search, runs: Sequence[StoredRun], expect: ApplicationExpect) -> list[JudgedSearchRun]:
    judged = []
    for number, (entry, stored) in enumerate(zip(search.runs, runs, strict=True)):
        reference, recorded = judge_trials(stored.recording, expect.ignore, expect.matters)
        counted = counted_trials(entry, stored, reference.warm_up, recorded)
        judged.append(JudgedSearchRun(number, entry, stored, reference, recorded, counted))
    return judged


def counted_trials(entry: SearchRun, run: StoredRun, warm_up: WarmUp, recorded: list[Judgement]) -> list[Judgement]:
    """Return the trials of a run that count for the verdict, and so need not run again.

    Normally trials count even if their run was cut short. The exception is a warm-up in which no program used some
    server. If that server stays unused, its faults have tested nothing, which only the end of a run reports. So if such
    a run was cut short or disturbed, only the trials that went wrong count.
    """
    # If the entry has no list of trials, all count.
    taken = [each for each in recorded if entry.trials is None or each.trial.name in entry.trials]
    if not warm_up.has_unused_server or (_has_finished(run) and not entry.is_disturbed):
        return taken
    suspects = {each.trial.name for each in taken if each.symptom and not each.symptom.is_question}
    return [each for each in taken if each.trial.name in suspects]


def counted_gaps(run: JudgedSearchRun) -> list[str]:
    """Return what the run as a whole has left untested, if any of its trials counts."""
    if not run.counted:
        return []
    return [gap.text for gap in coverage_gaps(run.stored.recording) if not gap.cause.startswith(GAPS_OF_PLAIN_RUNS)]


def counted_checks(run: JudgedSearchRun) -> list[CheckResult]:
    """Return the results of the checks that every run has, without those that only repeat what its trials show."""
    if run.entry.is_disturbed or not run.has_trials_of_plan:
        return []
    symptoms = []
    for judgement in run.recorded:
        symptoms += [symptom for symptom in judgement.symptoms if not symptom.is_question]
    is_late = any(each.symptoms and each.trial.waiting.pending for each in run.recorded)
    checks = _all_checks(run.stored)
    checks.pop("changes", None)  # This check judges the trials, which the search has done itself.
    # "progress" tests that the application works again. A trial with stuck or possibly late work reports that already.
    if is_late or any(symptom.kind in ("stuck", "stays locked", "hangs") or symptom.doubt for symptom in symptoms):
        checks.pop("progress", None)
    return list(checks.values())


def _all_checks(run: StoredRun) -> dict[str, CheckResult]:
    """Return the results of a run's checks, by name.

    A run that was cut short may end in the middle of a fault, so its checks do not count. We then report only an outage
    in which the runner had already given up waiting.
    """
    if run.verdict and _has_finished(run):
        return dict(run.verdict.checks)
    outage = find_outage(run.recording)
    return {"progress": decide_overdue(outage, run.recording)} if outage else {}


def _has_finished(run: StoredRun) -> bool:
    """Return whether a run came to its end.

    A verdict alone does not show that, because the search writes its own verdict into its first run. So we require the
    results of checks.
    """
    return run.recording.complete and bool(run.verdict and run.verdict.checks)
