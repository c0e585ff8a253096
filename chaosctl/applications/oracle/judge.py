"""The verdict on one trial. The runner asks for it while it waits, and every report asks again."""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from msgspec import to_builtins
from msgspec.structs import replace

from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.applications.oracle.attempts import HalfDone, half_done_before_retry
from chaosctl.applications.oracle.checks import find_anomalies, serves_later_requests
from chaosctl.applications.oracle.endings import Case, Ending
from chaosctl.applications.oracle.symptoms import Symptom, symptom_of
from chaosctl.applications.records.trials import (
    Change,
    RestartSampled,
    Sample,
    Sampled,
    Trial,
    TrialEnded,
    WarmedUp,
    WarmUp,
)
from chaosctl.applications.reference.behavior import Normal, is_among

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


class Judge(Normal):
    """Judges the trials of one run by what is normal there."""

    _last: tuple[object, Case] | None = None
    _last_judgement: Judgement | None = None

    def judge(self, trial: Trial) -> Judgement:
        case = self._case(trial)
        self._last_judgement = self._last_judgement or self._judge(case)
        return self._last_judgement

    def _judge(self, case: Case) -> Judgement:
        trial = case.trial
        symptoms = [symptom_of(anomaly, case) for anomaly in find_anomalies(case)]
        if trial.outage or trial.hung_s:  # The work of a program that is stuck is late, of course.
            symptoms = [each for each in symptoms if not (each.may_heal and (each.doubt or trial.hung_s))]
        symptoms.sort(key=lambda symptom: (bool(symptom.doubt), symptom.is_question))
        if symptoms or trial.missed:
            return Judgement(trial, symptoms, [], _ending(case))
        return Judgement(trial, [], list(_remarks(case)), _ending(case), half_done_before_retry(case))

    def is_unfinished(self, trial: Trial) -> bool:
        """Return whether a row is in a state such as "trying", which recovery may still end."""
        case = self._case(trial)
        return any(case.unfinished(row) for fit in case.fits[:1] for row in fit.wrong.surplus)

    def new_words(self, trial: Trial) -> list[tuple[str, str]]:
        """Return the tables and the words of an abort that may not be over: "cancelling" looks like "cancelled"."""
        return sorted(word for fit in self._case(trial).fits[:1] if fit.abort for word in fit.abort.new_words)

    def has_given_up(self, trial: Trial) -> bool:
        return any(fit.abort for fit in self._case(trial).fits[:1])

    def is_usual(self, sample: Sample) -> bool:
        """Return whether a new sample is like those so far, so that it would teach nothing."""
        trial = Trial(name="", requests=sample.requests, race=sample.race, sample_count=len(self.samples))
        return serves_later_requests(Case(replace(trial, later_sample=sample), self)) is None

    def unfinished_jobs(self, trial: Trial, symptom: Symptom | None) -> list[str]:
        """Return the tables in which a trial has left something that a program may still pick up."""
        request, polled = self.warm_up.request(trial.requests[0]), self.warm_up.polled
        rows = [each for each in self.scope(trial.requests).own(trial.changes) if each.store == "table"]
        lasting = self.scope(each.name for each in self.warm_up.requests).tables
        filled = {row.table for row in rows if row.verb == "new"} - lasting
        tables = {table for table in filled if is_among(table, {*polled, *request.writes})}
        if symptom and not symptom.remains and request.is_async and not trial.race:
            tables |= {row.table for row in rows if row.table in symptom.subjects and is_among(row.table, polled)}
            tables |= self._ahead_of_cursors(request.name, rows)
        return sorted(tables)

    def _case(self, trial: Trial) -> Case:
        """Return the last case again if none of its data has changed. The runner asks many times while it waits."""
        data = to_builtins((trial, self.warm_up, self.restarts)), len(self.samples), len(self.trials)
        if not (self._last and self._last[1].trial is trial and self._last[0] == data):
            self._last, self._last_judgement = (data, Case(trial, self)), None
        return self._last[1]

    def _ahead_of_cursors(self, request: str, rows: list[Change]) -> set[str]:
        """Return the polled tables with a new row whose key a reader usually notes, and has not noted yet."""
        noted = [_noted_tables(sample.changes) for sample in self.samples_of([request])]
        behind = set(self.warm_up.polled if noted else ()).intersection(*noted) - _noted_tables(rows)
        return {row.table for row in rows if row.verb == "new" and is_among(row.table, behind)}


def judge_trials(recording: Recording, ignore: Sequence[str]) -> tuple[Judge, list[Judgement]]:
    """Return the judge of a run, and its verdict on each trial. `ignore` is that of `[expect]`."""
    judge = Judge(next((event.warm_up for event in reversed(events_of(recording, WarmedUp))), WarmUp()), ignore)
    judge.samples = [event.sample for event in events_of(recording, Sampled)]
    judge.restarts = {event.service: event.changes for event in events_of(recording, RestartSampled)}
    judge.trials = trials = [event.trial for event in events_of(recording, TrialEnded)]
    return judge, [judge.judge(each) for each in trials]


def _ending(case: Case) -> TrialEnding:
    trial = case.trial
    if trial.missed or trial.unread or trial.fault.get("burst") or not (trial.answers and case.fits):
        return ""
    fit = case.fits[0]
    if trial.in_doubt or fit.wrong.changes:
        return "neither"
    if fit.abort:
        return "unclear" if fit.doubtful.changes else "undone"
    is_turned_down = any(set(trial.requests) <= set(states.aborting) for states in case.states.values())
    return "undone" if fit.ending is Ending.NOTHING or is_turned_down else "done"


def _noted_tables(rows: list[Change]) -> set[str]:
    return {table for row in rows for tables in row.newest_of.values() for table in tables}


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
    if trial.has_scenario_timed_out:
        yield "the scenario's assertions did not count, because chaosctl kept an answer for longer than it waits"
