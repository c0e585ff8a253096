"""Records when the machine was too slow for a run, so that its delays are not blamed on the system under test.

A busy machine can disturb a run in three ways, and each has its event:

    MachineBusy    a process *stalled*: it waited for a CPU or the disk for so long that a timeout could expire
    MessagesLate   messages took much longer on average than the latency in the experiment file
    RateNotKept    chaosctl itself sent too many operations late

The first two also say which *slowdown* would have helped: the factor by which to stretch all timers of the run.
`verdict/machine.py` reads these events.
"""

from typing import NamedTuple

from chaosctl.analysis.history.event_types.runner import MachineBusy, MessagesLate, RateNotKept
from chaosctl.runner.recording.journal import Journal
from chaosctl.runner.runtimes.cpu_probe import slowdown_for
from chaosctl.runner.runtimes.delays import MachineDelay, Stall
from chaosctl.runner.workloads.operation_log import Tally
from chaosctl.support.units import NS_PER_MS, NS_PER_S

MAX_LATENESS_RATIO = 1.5
"""Delay that the machine may add to a message, as a multiple of the link latency, before metrics change.

Measured on 2 cores with 1 ms latency: an idle machine added 0.5 to 1.4 ms. At a load average of 12 it added 1.4 to 2.7
ms, and two-phase commit lost 10 to 40 % of its availability. A slowdown of 4 restored both.
"""

MAX_SYNC_DELAY_NS = 50 * NS_PER_MS
"""A sync that the disk delays for longer is a stall of its node. Shorter delays count only on average."""

MAX_LAGGED_SHARE = 0.02
"""If chaosctl sends a larger share of the operations late, it has not kept the rate."""


class TimeLimit(NamedTuple):
    """A time that delays must stay below, and its key in the experiment file ("" if chaosctl assumes the time)."""

    seconds: float
    key: str


class Tolerance(NamedTuple):
    """How fast the machine must be for a run."""

    shortest_timeout: TimeLimit
    """The shortest timeout of any client or node."""
    max_harmless_stall: TimeLimit
    """How long a process may lack a CPU before that can change the outcome."""
    latency_s: float
    """The mean latency of the fastest link; at least 1 ms, which timers on real processes need."""
    can_run_slower: bool


class Lateness:
    """Compares the delays of processes, messages and clients with what the run tolerates."""

    def __init__(self, tolerance: Tolerance, journal: Journal) -> None:
        self._tolerance = tolerance
        self._runtime = journal.runtime
        self._journal = journal
        self._sync_delay_ns = 0
        self._sync_stalls: list[tuple[str, Stall]] = []

    def begin(self) -> None:
        """Discard the delays from before time 0."""
        self._runtime.take_delay()

    def saw_sync(self, node: str, late_ns: int) -> None:
        """Note that a node's sync took this much longer than the experiment says, and that no fault is to blame."""
        if not self._journal.has_begun:
            return
        self._sync_delay_ns += min(late_ns, MAX_SYNC_DELAY_NS)
        if late_ns > MAX_SYNC_DELAY_NS:
            self._sync_stalls.append((node, Stall(self._runtime.now_ns() - late_ns, late_ns)))

    def record_delays(self, message_count: int) -> None:
        """Record an event if a process stalled, or messages were late, by enough to change the run."""
        delay = self._runtime.take_delay()
        if not (delay.longest_ns or delay.mean_ns):
            return  # Always the case in a simulation.
        for node, stall in self._sync_stalls:
            if stall.length_ns > delay.longest_ns:
                delay = delay._replace(process=node, longest_ns=stall.length_ns)
        self._record_stalls(delay._replace(stalls=delay.stalls + tuple(stall for _, stall in self._sync_stalls)))
        # A slow sync delays the answer that waits for it, so its delay is added to that of the messages.
        sync_delay_per_message_ns = self._sync_delay_ns / max(1, message_count)
        self._record_late_messages(delay.mean_ns + sync_delay_per_message_ns)

    def record_lag(self, tally: Tally) -> None:
        """Record an event if chaosctl itself sent too many operations late."""
        if tally.lagged > MAX_LAGGED_SHARE * tally.invoked:
            self._journal.event(RateNotKept, late=tally.lagged, due=tally.invoked, lag_ns=tally.max_lag_ns)

    def _record_stalls(self, delay: MachineDelay) -> None:
        """Record the stalls that were long enough to change the run.

        A stall beyond `shortest_timeout` can make a timeout expire. `max_harmless_stall` may be lower still, because a
        script relies on the order of messages. The event names the larger limit that was exceeded.
        """
        limit = self._tolerance.shortest_timeout
        if delay.longest_ns <= limit.seconds * NS_PER_S:
            limit = self._tolerance.max_harmless_stall
        limit_ns = limit.seconds * NS_PER_S
        if delay.longest_ns <= limit_ns:
            return

        zero_ns = self._journal.zero_ns
        stalls = [(start_ns - zero_ns, length_ns) for start_ns, length_ns in delay.stalls if length_ns > limit_ns]
        self._journal.event(
            MachineBusy,
            process=delay.process,
            delay_ns=delay.longest_ns,
            timeout_ns=round(limit_ns),
            timeout_key=limit.key,
            delays=tuple(stalls),
            slowdown_needed=self._slowdown_needed(delay.longest_ns, self._tolerance.max_harmless_stall.seconds),
        )

    def _record_late_messages(self, mean_delay_ns: float) -> None:
        limit_s = MAX_LATENESS_RATIO * self._tolerance.latency_s
        if mean_delay_ns > limit_s * NS_PER_S:
            slowdown = self._slowdown_needed(mean_delay_ns, limit_s)
            self._journal.event(MessagesLate, mean_ns=round(mean_delay_ns), slowdown_needed=slowdown)

    def _slowdown_needed(self, delay_ns: float, limit_s: float) -> float:
        """Return the slowdown that would have kept a delay below the limit, or 0 if none helps."""
        if not self._tolerance.can_run_slower:
            return 0
        real_delay_s = delay_ns / NS_PER_S * self._runtime.slowdown  # This run may already be in slow motion.
        slowdown = slowdown_for(real_delay_s, limit_s)
        return slowdown if slowdown > self._runtime.slowdown else 0
