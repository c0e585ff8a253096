"""The check `changes`: each trial has ended in a way that is also possible without its fault.

Only the runner can see an application's tables, so it compares them after each trial (`history/changes.py`). This check
gives the verdict on what it has recorded.
"""

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.trials import TrialEnded
from chaosctl.analysis.verdict.liveness import as_suspected
from chaosctl.analysis.verdict.result import CheckResult, Evidence, passed, untested, violated


class Changes:
    """After a fault or a race, an application's data is as after the same requests, one after the other.

    It compares tables, calls to stubs and declared effects, and the scenario must still pass. Only trials have it.
    """

    needs = ()

    def judge(self, recording: Recording) -> CheckResult:
        trials = [event.trial for event in events_of(recording, TrialEnded)]
        symptoms = [trial.symptom for trial in trials if trial.symptom]
        if symptoms:
            symptom = min(symptoms, key=lambda symptom: bool(symptom.doubt))
            evidence = map(Evidence, symptom.details)
            if symptom.doubt:
                return as_suspected(untested(symptom.title, *evidence), symptom.doubt)
            return violated(symptom.title, *evidence, trials=len(symptoms))

        tried = [trial for trial in trials if not trial.missed]
        if not tried:
            return untested(f"The trial did not happen: {trials[0].missed}." if trials else "No trial ran.")
        return passed(f"{count_text(len(tried), 'trial')} ended as without a fault.", trials=len(tried))
