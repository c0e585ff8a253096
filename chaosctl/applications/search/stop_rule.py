"""Decides when a search stops, although trials of its plan are left.

It stops at the limits that the user has set. A *default search*, which has no `--time` and no accepted
findings, also stops once it has found enough. A symptom with a `doubt`, which might be no bug, does not count for that.
"""

import time
from typing import NamedTuple

from chaosctl.applications.oracle.verdict.grouping import group_by_cause
from chaosctl.applications.search.bookkeeping import Bookkeeper
from chaosctl.applications.search.pool import WorkerPool
from chaosctl.applications.search.worker import Duty
from chaosctl.search.explore import ExploreOptions
from chaosctl.services.experiment.application_model import ApplicationExpect

MAX_TRIAL_MINUTES_WITH_SUSPECTS = 5
"""A default search ends this long after its first trial if it has suspects with several causes."""

MAX_TOTAL_MINUTES_WITH_BUG = 8
"""This long after its start, a default search ends as soon as it has confirmed a bug. A resumed search goes on."""

OVERTIME_S = 60
"""A trial that still runs this long after `--time` is given up."""


class StopReason(NamedTuple):
    """Why no further trial may begin, in the words of the report."""

    text: str
    stops_repetitions: bool = False
    """Whether suspects are no longer repeated either. Otherwise only the trials of the plan stop."""


class StopRule:
    """The limits of one command. Asking changes nothing."""

    def __init__(
        self, options: ExploreOptions, expect: ApplicationExpect, pool: WorkerPool, bookkeeper: Bookkeeper
    ) -> None:
        self._options = options
        self._pool = pool
        self._bookkeeper = bookkeeper
        # A search that ends early cannot pass. If the file accepts some findings, the search must be able to pass in
        # spite of them, so it never ends early.
        self._may_end_early = options.seconds is None and not expect.accept
        self.earlier_result_count = len(pool.results(Duty.PLAN))
        """How many results `--resume` has read back. They do not count against `--limit`."""
        self._first_trial_s: float | None = None

    def note_trial_begun(self) -> None:
        if self._first_trial_s is None:
            self._first_trial_s = time.monotonic()

    def reason(self) -> StopReason | None:
        if self.allowed_count() == 0:
            return StopReason("--limit was reached")
        if self._is_time_over():
            return StopReason("--time was reached")
        if self._pool.has_given_up(Duty.PLAN) and not self._pool.active(Duty.PLAN):
            return StopReason(f"{len(self._pool.failed(Duty.PLAN))} instances of the application failed")
        if self.is_verdict_due():
            text = f"a bug was confirmed, and {MAX_TOTAL_MINUTES_WITH_BUG} min had elapsed"
            return StopReason(text, stops_repetitions=True)
        if self._may_end_early and self.since_first_trial_s() >= MAX_TRIAL_MINUTES_WITH_SUSPECTS * 60:
            certain = [each for each in self._pool.suspects() if not each.symptom.doubt]
            if len(group_by_cause(certain)) > 1:  # The verdict hardly depends on the other trials any more.
                return StopReason(f"there were suspects after {MAX_TRIAL_MINUTES_WITH_SUSPECTS} min")
        return None

    def is_verdict_due(self) -> bool:
        """Return whether a long search should end at once, because a confirmed bug has decided its verdict."""
        is_resumed = bool(self._bookkeeper.earlier.plan)
        if not self._may_end_early or is_resumed or self._bookkeeper.since_start_s() < MAX_TOTAL_MINUTES_WITH_BUG * 60:
            return False
        confirmed = [done.suspect for _, done in self._pool.results(Duty.REPEAT) if done.suspect]
        has_certain_bug = any(not suspect.symptom.doubt for suspect in confirmed)
        # If no trial is waiting, the search is about to complete its plan, so we let it finish.
        return has_certain_bug and bool(self._pool.waiting_trials())

    def must_end_running_trials(self) -> bool:
        return self.is_verdict_due() or self._is_time_over(grace_s=OVERTIME_S)

    def allowed_count(self) -> int | None:
        """Return how many more trials `--limit` allows this command, or None without a limit."""
        if self._options.limit is None:
            return None
        used_count = len(self._pool.taken_trials(Duty.PLAN)) - self.earlier_result_count
        return max(0, self._options.limit - used_count)

    def since_first_trial_s(self) -> float:
        return 0.0 if self._first_trial_s is None else time.monotonic() - self._first_trial_s

    def _is_time_over(self, grace_s: float = 0.0) -> bool:
        """Return whether `--time` is over, which counts from the first trial."""
        if self._options.seconds is None or self._first_trial_s is None:
            return False
        return self.since_first_trial_s() >= self._options.seconds + grace_s
