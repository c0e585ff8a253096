"""The check `changes`: each trial has ended in a way that is also possible without its fault (`trials/judge.py`)."""

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.liveness import as_suspected
from chaosctl.analysis.verdict.result import CheckResult, Evidence, passed, untested, violated
from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.oracle.verdict.accounting import unread_stores
from chaosctl.applications.oracle.verdict.causes import Suspect, accept_line, suspect_of
from chaosctl.applications.oracle.wording.holds import not_outlasted
from chaosctl.applications.oracle.wording.symptoms import DEADLINE_ADVICE
from chaosctl.applications.oracle.wording.takeovers import takeover_remarks
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.reference.behavior import ReferenceBehavior


class Changes:
    """Gives the verdict of the oracle on the trials of one run. `DESCRIPTIONS` has the text for users."""

    needs = ()

    def judge(self, recording: Recording) -> CheckResult:
        judge, judgements = judge_trials(recording, recording.info.ignored_changes)
        suspects = [suspect_of(each.trial, symptom, judge.warm_up) for each in judgements for symptom in each.symptoms]
        # The regression test of an accepted finding still fails. But a question needs its answer only once.
        accept = recording.info.accepted_findings
        if suspects := [each for each in suspects if not (each.symptom.is_question and each.key.accepted_as(accept))]:
            return _report(suspects)
        return _judge_coverage(judge, [each.trial for each in judgements])


def _report(suspects: list[Suspect]) -> CheckResult:
    suspect = min(suspects, key=lambda each: bool(each.symptom.doubt))
    symptom = suspect.symptom
    others = [each.sentence.format(symptom.reference) for each in symptom.differences[1:]]
    sentences = *symptom.details, *others, suspect.remedy
    evidence = map(Evidence, [each for each in sentences if each not in (DEADLINE_ADVICE, "")])
    if symptom.is_question:
        answer = f"If yes, add to [expect.accept]: {accept_line(str(suspect.key))}"
        if symptom.remains:  # The line is long, and a reason is cut short.
            return untested(f"{symptom.title} {symptom.doubt}", Evidence(answer))
        return untested(f"{symptom.title} {symptom.doubt} {answer}", *evidence)
    if symptom.doubt:
        return as_suspected(untested(symptom.title, *evidence), symptom.doubt)
    why = f"{symptom.title} {DEADLINE_ADVICE}" if DEADLINE_ADVICE in symptom.details else symptom.title
    return violated(why, *evidence, trials=len({each.name for each in suspects}))


def _judge_coverage(judge: ReferenceBehavior, trials: list[Trial]) -> CheckResult:
    if unread := next((trial.observation.read_error for trial in trials if trial.observation.read_error), ""):
        return untested(f"The changes could not be read: {unread}")
    tried = [trial for trial in trials if not trial.not_injected_reason]
    if not tried:
        return untested(f"The trial did not happen: {trials[0].not_injected_reason}." if trials else "No trial ran.")
    if gap := next(unread_stores(judge, [name for trial in tried for name in trial.requests]), ""):
        return untested(gap)
    if timer := next(filter(None, map(not_outlasted, tried)), ""):
        return untested(f"A hold ended too early. {timer}")
    count = sum(not trial.is_follow_up for trial in tried)
    why = f"{count_text(count, 'trial')} ended as without a fault, or undone."
    return passed(" ".join([why, *takeover_remarks(tried, judge.warm_up)]), trials=count)
