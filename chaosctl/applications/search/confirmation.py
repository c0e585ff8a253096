"""Repeats the suspects of a search on new servers, to confirm them.

A *suspect* is a trial that went wrong. Its instance has seen many other faults, and one of those may be the real cause.
So one suspect of each cause runs again on an instance that does nothing else, as its regression test would.
"""

from chaosctl.applications.oracle.verdict.causes import group_by_cause
from chaosctl.applications.records.exploration import PlannedTrial, Search
from chaosctl.applications.search.instance import Try
from chaosctl.applications.search.pool import WorkerPool
from chaosctl.applications.search.schedule import Schedule

TRIES = 3
"""How often a suspect is repeated at most. A race that shows two times in three then shows in 26 of 27 runs."""

MAX_SUSPECTS_PER_CAUSE = 2


class Confirmation:
    """Chooses the suspects to repeat, and directs the one worker that repeats them."""

    def __init__(self, pool: WorkerPool, schedule: Schedule, record: Search) -> None:
        self._pool = pool
        self._schedule = schedule
        self._record = record

    def confirmed_trials(self) -> dict[str, PlannedTrial]:
        """Return the trials that went wrong again, by name."""
        return {trial.name: trial for trial, done in self._pool.results(repeats=True) if done.suspect}

    def waiting_suspects(self) -> list[str]:
        """Return the name of the next suspect for each cause that is neither confirmed nor given up."""
        repeated = self._pool.taken_trials(repeats=True)
        confirmed = self.confirmed_trials()
        waiting = []
        for suspects in group_by_cause(self._pool.suspects()).values():
            names = [suspect.name for suspect in suspects]
            is_confirmed = any(name in confirmed for name in names)
            is_given_up = len(repeated.intersection(names)) >= MAX_SUSPECTS_PER_CAUSE
            untried = [name for name in names if name not in repeated]
            if untried and not (is_confirmed or is_given_up):
                waiting.append(untried[0])
        return waiting

    def needs_worker(self) -> bool:
        """Return whether an instance should start for the suspects. After one has failed, the next runs alone."""
        if self._pool.active(repeats=True):
            return False
        if self._pool.failed(repeats=True) and self._pool.present():
            return False
        return self._next_trial() is not None

    def give_suspect(self) -> None:
        """Give the next suspect to the worker if it is idle, or dismiss it if no more can come."""
        trial = self._next_trial()
        # An instance without a machine does not count, because it may be waiting for that of this worker.
        may_more_come = any(worker.has_machine for worker in self._pool.active(repeats=False))
        for worker in self._pool.active(repeats=True):
            if trial and worker.is_idle:
                worker.give(trial, Try(trial.name, trial.fault | {"count": TRIES}, known_causes=set()))
            elif not (trial or worker.trial or may_more_come):
                worker.dismiss()

    def _next_trial(self) -> PlannedTrial | None:
        if not self._schedule.basis or self._schedule.is_verdict_due():
            return None
        names = self.waiting_suspects()
        if not names:
            return None
        return next(trial for trial in self._record.plan if trial.name == names[0])
