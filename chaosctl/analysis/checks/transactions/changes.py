"""The check `changes`: each trial has ended in a way that is also possible without its fault (`trials/judge.py`)."""

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.trials.judge import judge_trials
from chaosctl.analysis.verdict.liveness import as_suspected
from chaosctl.analysis.verdict.result import CheckResult, Evidence, passed, untested, violated


class Changes:
    """After a fault or a race, an application's data is as after the same requests, one after the other.

    It compares rows, Redis keys, calls to stubs and declared effects, and the scenario must still pass. Only trials
    have it.
    """

    needs = ()

    def judge(self, recording: Recording) -> CheckResult:
        _judge, judgements = judge_trials(recording, recording.info.ignored_changes)
        if symptoms := [each.symptom for each in judgements if each.symptom]:
            symptom = min(symptoms, key=lambda symptom: bool(symptom.doubt))
            others = [each.sentence.format(symptom.reference) for each in symptom.differences[1:]]
            evidence = map(Evidence, [*symptom.details, *others])
            if symptom.doubt:
                return as_suspected(untested(symptom.title, *evidence), symptom.doubt)
            return violated(symptom.title, *evidence, trials=len(symptoms))

        trials = [each.trial for each in judgements]
        if unread := next((trial.unread for trial in trials if trial.unread), ""):
            return untested(f"The changes could not be read: {unread}")
        tried = [trial for trial in trials if not trial.missed]
        if not tried:
            return untested(f"The trial did not happen: {trials[0].missed}." if trials else "No trial ran.")
        return passed(f"{count_text(len(tried), 'trial')} ended as without a fault.", trials=len(tried))
