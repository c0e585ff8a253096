"""Decides when a search stops, although trials of its plan are left.

It stops at the limits that the user has set, if no instance of the application keeps working, and if it takes long
although a confirmed bug has decided its verdict.
"""

import time

from chaosctl.applications.search.pool import WorkerPool
from chaosctl.applications.search.worker import Duty
from chaosctl.search.explore import ExploreOptions

MAX_MINUTES_WITH_BUG = 4
"""Without `--time`, a search that has confirmed a bug begins no trial after this, so that it ends in about five."""

OVERTIME_S = 60
"""A trial that still runs this long after `--time` is given up."""


class StopRule:
    """The limits of one search. Asking changes nothing."""

    def __init__(self, options: ExploreOptions, pool: WorkerPool) -> None:
        self._options = options
        self._pool = pool
        self._start_s = time.monotonic()
        self._first_trial_s: float | None = None

    def note_trial_begun(self) -> None:
        if self._first_trial_s is None:
            self._first_trial_s = time.monotonic()

    def reason(self) -> str:
        """Return why no further trial may begin, in the words of the report, or ""."""
        if self.allowed_count() == 0:
            return "--limit was reached"
        if self._is_time_over():
            return "--time was reached"
        if self._pool.has_given_up(Duty.PLAN) and not self._pool.active(Duty.PLAN):
            return f"{len(self._pool.failed(Duty.PLAN))} instances of the application failed"
        is_long = time.monotonic() - self._start_s >= MAX_MINUTES_WITH_BUG * 60
        if is_long and self._options.seconds is None and self._has_confirmed_bug():
            return f"a bug was confirmed, and {MAX_MINUTES_WITH_BUG} min had elapsed"
        return ""

    def _has_confirmed_bug(self) -> bool:
        return any(done.suspect and not done.suspect.symptom.doubt for _, done in self._pool.results(Duty.REPEAT))

    def must_end_running_trials(self) -> bool:
        return self._is_time_over(grace_s=OVERTIME_S)

    def allowed_count(self) -> int | None:
        """Return how many more trials `--limit` allows, or None without a limit."""
        if self._options.limit is None:
            return None
        return max(0, self._options.limit - len(self._pool.taken_trials(Duty.PLAN)))

    def since_first_trial_s(self) -> float:
        return 0.0 if self._first_trial_s is None else time.monotonic() - self._first_trial_s

    def _is_time_over(self, grace_s: float = 0.0) -> bool:
        """Return whether `--time` is over, which counts from the first trial."""
        if self._options.seconds is None or self._first_trial_s is None:
            return False
        return self.since_first_trial_s() >= self._options.seconds + grace_s
