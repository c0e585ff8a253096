"""The verdict on one trial. The runner asks for it while it waits, and every report asks again."""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.applications.oracle.rules.endings import Case, Ending
from chaosctl.applications.oracle.rules.invariants import find_anomalies
from chaosctl.applications.oracle.rules.partial_work import HalfDone, half_done_before_retry
from chaosctl.applications.oracle.wording.symptoms import Symptom, symptom_of
from chaosctl.applications.records.trials import (
    ReferenceRunEnded,
    RestartObserved,
    Trial,
    TrialEnded,
    WarmedUp,
    WarmUp,
)
from chaosctl.applications.reference.behavior import ReferenceBehavior

TrialEnding = Literal["done", "undone", "neither", "unclear", ""]


class Judgement(NamedTuple):
    """A trial with all that is wrong, the proven first. `remarks` say what is odd without being wrong."""

    trial: Trial
    symptoms: list[Symptom]
    remarks: list[str]
    ending: TrialEnding = ""
    """Empty if its changes were not compared. Only the user can tell whether an "unclear" one is undone."""
    half_done: HalfDone | None = None
    """For a trial that has ended well: what the client's retry had to repair."""

    @property
    def symptom(self) -> Symptom | None:
        return next(iter(self.symptoms), None)


def judge_trials(recording: Recording, ignore: Sequence[str]) -> tuple[ReferenceBehavior, list[Judgement]]:
    """Return the reference behavior of a run, and the verdict on each of its trials. `ignore` is that of `[expect]`."""
    warm_ups = events_of(recording, WarmedUp)
    reference = ReferenceBehavior(warm_ups[-1].warm_up if warm_ups else WarmUp(), ignore)
    reference.runs = [event.reference_run for event in events_of(recording, ReferenceRunEnded)]
    reference.restarts = {event.service: event.changes for event in events_of(recording, RestartObserved)}
    reference.trials = [event.trial for event in events_of(recording, TrialEnded)]
    return reference, [judge_trial(trial, reference) for trial in reference.trials]


def judge_trial(trial: Trial, reference: ReferenceBehavior) -> Judgement:
    case = Case(trial, reference)
    symptoms = find_symptoms(case)
    if symptoms or trial.not_injected_reason:
        return Judgement(trial, symptoms, [], _ending(case))
    return Judgement(trial, [], list(_remarks(case)), _ending(case), half_done_before_retry(case))


def find_symptoms(case: Case) -> list[Symptom]:
    """Return all that is wrong with a trial: first what is proven, and last the questions."""
    trial = case.trial
    symptoms = [symptom_of(anomaly, case) for anomaly in find_anomalies(case)]
    if trial.outage or trial.hold.hung_s:  # The work of a program that is stuck is late, of course.
        symptoms = [each for each in symptoms if not (each.may_heal and (each.doubt or trial.hold.hung_s))]
    return sorted(symptoms, key=lambda symptom: (bool(symptom.doubt), symptom.is_question))


def _ending(case: Case) -> TrialEnding:
    trial = case.trial
    if (
        trial.not_injected_reason
        or trial.observation.read_error
        or trial.fault.get("burst")
        or not (trial.answers and case.fits)
    ):
        return ""
    fit = case.fits[0]
    if trial.in_doubt or fit.wrong.changes:
        return "neither"
    if fit.abort:
        return "unclear" if fit.doubtful.changes else "undone"
    is_turned_down = any(set(trial.requests) <= set(states.aborting) for states in case.states.values())
    return "undone" if fit.ending is Ending.NOTHING or is_turned_down else "done"


def _remarks(case: Case) -> Iterator[str]:
    trial = case.trial
    if trial.fault.get("burst") or not trial.answers:
        return
    calls = [(each.table, each.idempotency_key) for each in trial.changes if each.idempotency_key]
    if len(set(calls)) < len(calls):
        yield "a stub got the same call again, with the same idempotency key"
    yield from case.fits[0].remarks if case.fits else ()
    if trial.race and any(answer.is_error for answer in trial.answers):
        yield "a race ends with a server error, but the data is right"
    if trial.scenario.has_timed_out:
        yield "the scenario's assertions did not count, because chaosctl kept an answer for longer than it waits"
