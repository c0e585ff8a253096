"""Decides when a search stops, although trials of its plan are left.

It stops at the limits that the user has set, and if no instance of the application keeps working.
"""

import time

from chaosctl.applications.search.pool import WorkerPool
from chaosctl.applications.search.worker import Duty
from chaosctl.search.explore import ExploreOptions

OVERTIME_S = 60
"""A trial that still runs this long after `--time` is given up."""


class StopRule:
    """The limits of one search. Asking changes nothing."""

    def __init__(self, options: ExploreOptions, pool: WorkerPool) -> None:
        self._options = options
        self._pool = pool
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
        return ""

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
