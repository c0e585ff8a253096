"""Records when the machine was too slow for a run, so that its delays are not blamed on the system under test.

`verdict/machine.py` reads these events.
"""

from chaosctl.history.event_types.runner import MachineBusy, MessagesLate, RateNotKept
from chaosctl.runner.journal import Journal
from chaosctl.runner.plan import Plan
from chaosctl.runtimes.delays import MAX_LATENESS_RATIO, Delay, slowdown_for
from chaosctl.runtimes.runtime import Runtime
from chaosctl.workloads.operation_log import Tally

MAX_SYNC_DELAY_NS = 50_000_000
"""A longer delay of a sync comes from a fault that paused the node, not from the machine."""

MAX_LAGGED_SHARE = 0.02
"""If chaosctl sends a larger share of the operations late, it has not kept the rate."""


class Lateness:
    """Compares the delays of processes, messages and clients with what the plan tolerates."""

    def __init__(self, plan: Plan, runtime: Runtime, journal: Journal) -> None:
        self._plan = plan
        self._runtime = runtime
        self._journal = journal
        self._sync_delay_ns = 0

    def begin(self) -> None:
        """Discard the delays from before time 0."""
        self._runtime.take_delay()

    def saw_sync(self, late_ns: int) -> None:
        if self._journal.zero_ns is not None:
            self._sync_delay_ns += min(late_ns, MAX_SYNC_DELAY_NS)

    def record_delays(self, message_count: int) -> None:
        """Record an event if a process stalled, or messages were late, by enough to change the run."""
        delay = self._runtime.take_delay()
        if not (delay.longest_ns or delay.mean_ns or self._sync_delay_ns):
            return  # Always the case in a simulation.
        self._record_stalls(delay)
        sync_delay_per_message_ns = self._sync_delay_ns / max(1, message_count)
        self._record_late_messages(delay.mean_ns + sync_delay_per_message_ns)

    def record_lag(self, tally: Tally) -> None:
        """Record an event if chaosctl itself sent too many operations late."""
        if tally.lagged > MAX_LAGGED_SHARE * tally.invoked:
            self._journal.event(RateNotKept, late=tally.lagged, due=tally.invoked, lag_ns=tally.max_lag_ns)

    def _record_stalls(self, delay: Delay) -> None:
        """Record the times at which a process had no CPU for too long, with the larger limit that was exceeded."""
        limit = self._plan.shortest_timeout
        if delay.longest_ns <= limit.seconds * 1e9:
            limit = self._plan.shortest_delay
        limit_ns = limit.seconds * 1e9
        if delay.longest_ns <= limit_ns:
            return

        zero_ns = self._journal.zero_ns or 0
        stalls = [(start_ns - zero_ns, length_ns) for start_ns, length_ns in delay.per_window if length_ns > limit_ns]
        self._journal.event(
            MachineBusy,
            process=delay.process,
            delay_ns=delay.longest_ns,
            timeout_ns=round(limit_ns),
            timeout_key=limit.key,
            delays=tuple(stalls),
            slowdown_needed=self._slowdown_needed(delay.longest_ns, self._plan.shortest_delay.seconds),
        )

    def _record_late_messages(self, mean_delay_ns: float) -> None:
        limit_s = MAX_LATENESS_RATIO * self._plan.latency
        if mean_delay_ns > limit_s * 1e9:
            needed = self._slowdown_needed(mean_delay_ns, limit_s)
            self._journal.event(MessagesLate, mean_ns=round(mean_delay_ns), slowdown_needed=needed)

    def _slowdown_needed(self, delay_ns: float, limit_s: float) -> float:
        """Return the slowdown that would have kept a delay below the limit, or 0 if none helps."""
        if not self._plan.can_run_slower:
            return 0
        needed = slowdown_for(delay_ns / 1e9 * self._runtime.slowdown, limit_s)
        return needed if needed > self._runtime.slowdown else 0
