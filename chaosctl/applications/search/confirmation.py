"""Repeats the suspects of a search on new servers, to confirm them.

A *suspect* is a trial that went wrong. Its instance has seen many other faults, and one of those may be to blame.
So it runs again on an instance that does nothing else, as its regression test would. Suspects that probably show the
same bug share a *cause*, and only one of them needs to be confirmed.
No other trial begins meanwhile, so the user sees the finding early, and a search that is cut short has its verdict.

A *difference to review* is a difference in data that neither `expect.matters` nor `expect.ignore` names. Its trial is
repeated too, so that no new search is needed if the user then says that the data matters. These repetitions wait until
the plan has run, because they decide nothing yet, and only then do we know which trial shows each difference best.
"""

from chaosctl.applications.experiment.trials import TrialTable
from chaosctl.applications.oracle.verdict.grouping import group_by_cause
from chaosctl.applications.oracle.verdict.reviews import group_reviews
from chaosctl.applications.records.exploration import PlannedTrial, Search
from chaosctl.applications.search.pool import WorkerPool
from chaosctl.applications.search.protocol import RunTrial
from chaosctl.applications.search.schedule import TrialSchedule
from chaosctl.applications.search.worker import Duty

TRIES = 3
"""How often a suspect is repeated at most. A race that shows two times in three then shows in 26 of 27 runs."""

MAX_SUSPECTS_PER_CAUSE = 2


def repetition_of(trial: PlannedTrial) -> TrialTable:
    """Return the `[[trials]]` entry that repeats a suspect, both on new servers and in its regression test."""
    return trial.fault.model_copy(update={"count": TRIES})


class Confirmer:
    """Chooses the suspects to repeat, and directs the one worker that repeats them."""

    def __init__(self, pool: WorkerPool, schedule: TrialSchedule, record: Search) -> None:
        self._pool = pool
        self._schedule = schedule
        self._record = record

    def confirmed_trials(self) -> dict[str, PlannedTrial]:
        """Return the repetitions that went wrong again, by name."""
        return {trial.name: trial for trial, done in self._pool.results(Duty.REPEAT) if done.suspect}

    def waiting_suspects(self) -> list[str]:
        """Return the name of the next suspect for each cause that is neither confirmed nor given up.

        The first suspect of a cause may not go wrong again, or its symptom may have a `doubt`: a reason why it might
        be no bug. The next suspect of that cause then gets its turn, up to MAX_SUSPECTS_PER_CAUSE.
        """
        repeated = self._pool.taken_trials(Duty.REPEAT)
        again = {trial.name: done.suspect for trial, done in self._pool.results(Duty.REPEAT) if done.suspect}
        waiting = []
        for suspects in group_by_cause(self._pool.suspects()).values():
            confirmed = [again[each.name] for each in suspects if each.name in again]
            untried = [each for each in suspects[:MAX_SUSPECTS_PER_CAUSE] if each.name not in repeated]
            is_certain = any(not each.symptom.doubt for each in confirmed)
            # Once the cause is confirmed with a doubt, only a suspect that could prove the bug is worth repeating. A
            # suspect that `is_cut_short` has waited only briefly for late work, so its lack of a doubt means little.
            if confirmed:
                untried = [each for each in untried if not (each.symptom.doubt or each.is_cut_short)]
            if untried and not is_certain:
                waiting.append(untried[0].name)
        return waiting

    def waiting_reviews(self) -> list[str]:
        """Return the name of the next trial for each difference to review that is neither confirmed nor given up.

        A difference is confirmed if the repetition has the same `choices`, which name the data that differs.
        """
        repeated = self._pool.taken_trials(Duty.REPEAT)
        first_seen = [suspect for _, done in self._pool.results(Duty.PLAN) for suspect in done.suspects]
        seen_again = [suspect for _, done in self._pool.results(Duty.REPEAT) for suspect in done.suspects]
        waiting = []
        for group in group_reviews(first_seen):
            choices_by_trial = {each.name: each.symptom.choices for each in group.suspects[:MAX_SUSPECTS_PER_CAUSE]}
            is_confirmed = any(each.symptom.choices == choices_by_trial.get(each.name) for each in seen_again)
            untried = [name for name in choices_by_trial if name not in repeated]
            if untried and not is_confirmed:
                waiting.append(untried[0])
        return waiting

    def is_due(self) -> bool:
        """Return whether a suspect is being repeated or is ready to be. The trials of the plan wait meanwhile."""
        if any(worker.trial for worker in self._pool.active(Duty.REPEAT)):
            return True
        return self._next_trial() is not None and not self._pool.has_given_up(Duty.REPEAT)

    def give_suspect(self) -> None:
        """Give the next suspect to the repeating worker if it is idle. Dismiss that worker if no suspect can come."""
        trial = self._next_trial()
        may_more_come = bool(self._pool.active(Duty.PLAN))
        for worker in self._pool.active(Duty.REPEAT):
            if trial and worker.is_idle:
                # With no `futile_waits`, the trial shortens none of its waits.
                worker.give(trial, RunTrial(trial.name, repetition_of(trial), futile_waits=set()))
            elif not (trial or worker.trial or may_more_come):
                worker.dismiss()

    def _next_trial(self) -> PlannedTrial | None:
        """Return the next trial to repeat, or None if there is none."""
        if not self._schedule.has_plan:
            return None
        names = self.waiting_suspects()
        if not (names or self._schedule.decide_to_go_on()):
            # No more trials of the plan will begin, so the differences to review get their turn.
            names = self.waiting_reviews()
        if not names:
            return None
        return next(trial for trial in self._record.plan if trial.name == names[0])
