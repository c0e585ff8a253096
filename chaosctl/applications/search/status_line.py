"""Tells the user how far a search is, in a line such as "12 of 80 trials, 1 suspect, about 40 s left: reset at ..."."""

import time

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.applications.records.exploration import Search
from chaosctl.applications.search.bookkeeping import ProgressDisplay
from chaosctl.applications.search.pool import WorkerPool
from chaosctl.applications.search.schedule import TrialSchedule
from chaosctl.applications.search.worker import Duty
from chaosctl.support.text import printable

LOG_INTERVAL_S = 20
"""The status is also printed this often, for logs without a terminal."""

BAR_CHARS = 20


class StatusLine:
    """Describes the state of the pool and the schedule."""

    def __init__(self, progress: ProgressDisplay, pool: WorkerPool, schedule: TrialSchedule, record: Search) -> None:
        self._progress = progress
        self._pool = pool
        self._schedule = schedule
        self._record = record
        self._logged_s = time.monotonic()

    def refresh(self) -> None:
        if time.monotonic() - self._logged_s >= LOG_INTERVAL_S:
            self._logged_s = time.monotonic()
            self._progress.say(self.text())
        filled = BAR_CHARS * len(self._pool.results(Duty.PLAN)) // max(1, len(self._record.plan))
        bar = ("#" * filled).ljust(BAR_CHARS)
        self._progress.show(f"[{bar}] {self.text()}")

    def announce_plan(self) -> None:
        trials = self._pool.waiting_trials()
        requests = {trial.fault.request for trial in trials}
        self._progress.say(f"Running {count_text(len(trials), 'trial')} for {count_text(len(requests), 'request')}.")

    def text(self) -> str:
        activity = self._activity()
        if not self._schedule.has_plan:
            return printable(f"Warm-up: {activity or 'starting'}.")

        parts = [f"{len(self._pool.results(Duty.PLAN))} of {len(self._record.plan)} trials"]
        if suspects := self._pool.suspects():
            parts.append(count_text(len(suspects), "suspect"))
        warm_count = sum(worker.is_admitted for worker in self._pool.active(Duty.PLAN))
        left_s = self._schedule.estimate_left_s(warm_count)
        if left_s is not None and self._schedule.decide_to_go_on():
            parts.append(f"about {left_s:.0f} s left" if left_s < 100 else f"about {left_s / 60:.0f} min left")
        ending = f": {activity}" if activity else "."
        return printable(", ".join(parts) + ending)

    def _activity(self) -> str:
        """Return what the oldest worker with a trial is doing.

        If no worker has a trial, return the activity of the oldest worker that is warming up, or "" if there is none.
        """
        workers = self._pool.active()
        for worker in workers:
            if worker.trial:
                return worker.activity or worker.trial.name
        for worker in workers:
            if worker.activity and not worker.is_admitted:
                return worker.activity
        return ""
