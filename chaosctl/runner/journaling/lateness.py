"""Records when the machine was too slow for a run, so that its delays are not blamed on the system under test.

A busy machine can disturb a run in three ways, and each has its event:

    MachineBusy    a process *stalled*: it waited for a CPU or the disk for longer than a timer of the run,
                   or the run was *saturated*: its own processes needed more CPU than there is
    MessagesLate   messages took much longer on average than the latency in the experiment file
    RateNotKept    chaosctl itself sent too many operations late

The first two also say which *slowdown* would have helped: the factor by which to stretch all timers of the run.
`findings/busy_machine.py` reads these events.
"""

from typing import NamedTuple

from chaosctl.node.messages import RUNNER
from chaosctl.recording.event_types.runner import MachineBusy, MessagesLate, RateNotKept
from chaosctl.runner.journaling.journal import Journal
from chaosctl.runner.runtimes.cpu_probe import slowdown_for, slowdown_for_load
from chaosctl.runner.runtimes.machine_lag import CpuStall, MachineDelay
from chaosctl.runner.workloads.operation_log import OperationCounts
from chaosctl.support.units import NS_PER_MS, NS_PER_S, to_ns

MAX_LATENESS_RATIO = 1.5
"""Delay that the machine may add to a message, as a multiple of the link latency, before metrics change.

Measured on 2 cores with 1 ms latency: an idle machine added 0.5 to 1.4 ms. At a load average of 12 it added 1.4 to 2.7
ms, and two-phase commit lost 10 to 40 % of its availability. A slowdown of 4 restored both.
"""

MAX_SYNC_DELAY_NS = 50 * NS_PER_MS
"""A sync that the disk delays for longer than this is a stall. A shorter delay only adds to the mean lateness."""

MAX_LAGGED_SHARE = 0.02
"""If chaosctl sends a larger share of the operations late, it has not kept the rate."""


class TimeLimit(NamedTuple):
    """A time that delays must stay below, and its key in the experiment file ("" if chaosctl assumes the time)."""

    seconds: float
    key: str


class Tolerance(NamedTuple):
    """How fast the machine must be for a run."""

    shortest_timer_s: float
    """The shortest timer of the run, which need not be a timeout: it may be the interval of a heartbeat.

    A longer stall is recorded, so that checks and thresholds can allow for the time that it has cost.
    """
    max_harmless_stall: TimeLimit
    """How long a process may stall before a timeout can expire, or the steps of a script can change their order."""
    latency_s: float
    """The mean latency of the fastest link; at least 1 ms, which timers on real processes need."""
    can_run_slower: bool
    """Whether the subject can run in slow motion. Real programs cannot."""


class Lateness:
    """Compares the delays of processes, messages and clients with what the run tolerates."""

    def __init__(self, tolerance: Tolerance, journal: Journal) -> None:
        self._tolerance = tolerance
        self._runtime = journal.runtime
        self._journal = journal
        self._sync_delay_ns = 0
        self._sync_stalls: list[tuple[str, CpuStall]] = []

    def begin(self) -> None:
        """Discard the delays from before time 0."""
        self._runtime.take_delay()

    def saw_sync(self, node: str, late_ns: int) -> None:
        """Note that a node's sync took this much longer than the experiment says, and that no fault is to blame."""
        if not self._journal.has_begun:
            return
        self._sync_delay_ns += min(late_ns, MAX_SYNC_DELAY_NS)
        if late_ns > MAX_SYNC_DELAY_NS:
            self._sync_stalls.append((node, CpuStall(self._runtime.now_ns() - late_ns, late_ns)))

    def record_delays(self, message_count: int) -> None:
        """Record an event if a process stalled, or messages were late, by enough to change the run."""
        delay = self._runtime.take_delay()
        if not (delay.longest_ns or delay.mean_ns):
            return  # Always the case in a simulation.
        self._record_stalls(delay)
        # A slow sync delays the answer that waits for it, so its delay is added to that of the messages.
        mean_ns = round(delay.mean_ns + self._sync_delay_ns / max(1, message_count))
        limit_s = MAX_LATENESS_RATIO * self._tolerance.latency_s
        if mean_ns > limit_s * NS_PER_S:
            self._journal.event(MessagesLate, mean_ns=mean_ns, slowdown_needed=self._slowdown_needed(mean_ns, limit_s))

    def record_lag(self, tally: OperationCounts) -> None:
        """Record an event if chaosctl itself sent too many operations late."""
        if tally.lagged > MAX_LAGGED_SHARE * tally.invoked:
            self._journal.event(RateNotKept, late=tally.lagged, due=tally.invoked, lag_ns=tally.max_lag_ns)

    def _record_stalls(self, delay: MachineDelay) -> None:
        """Record one `MachineBusy` event with all waits for a CPU, slow syncs and times of saturation that matter.

        Suppose that the shortest timer is 20 ms, and that a timeout can expire after a stall of 80 ms:
        a stall of 10 ms is left out. One of 50 ms may have changed a measured time, so the slowdown aims at 20 ms.
        One of 200 ms may have changed what the system did, so the slowdown aims at 80 ms. Saturation always matters.
        """
        saturations = delay.saturations
        other_stalls = self._sync_stalls + [(RUNNER, saturation.stall) for saturation in saturations]
        lengths = [(stall.length_ns, process) for process, stall in other_stalls]
        longest_ns, process = max([(delay.longest_ns, delay.process), *lengths])
        limit = self._tolerance.max_harmless_stall
        floor_s = min(limit.seconds, self._tolerance.shortest_timer_s)
        if longest_ns <= to_ns(floor_s) and not saturations:
            return

        if saturations:  # These waits end once there is enough CPU, so their lengths say nothing about the slowdown.
            slowdown = slowdown_for_load(max(saturation.load for saturation in saturations), self._runtime.slowdown)
        elif longest_ns > to_ns(limit.seconds):
            slowdown = self._slowdown_needed(longest_ns, limit.seconds)
        else:
            slowdown = self._slowdown_needed(longest_ns, floor_s)

        stalls = [stall for stall in delay.stalls if stall.length_ns > to_ns(floor_s)]
        stalls += [stall for _, stall in self._sync_stalls if stall.length_ns > to_ns(floor_s)]
        stalls += [saturation.stall for saturation in saturations]
        self._journal.event(
            MachineBusy,
            process=process,
            delay_ns=longest_ns,
            timeout_ns=to_ns(limit.seconds),
            timeout_key=limit.key,
            shortest_timer_ns=to_ns(self._tolerance.shortest_timer_s),
            is_saturated=bool(saturations),
            is_own_load=delay.is_own_load and longest_ns == delay.longest_ns,  # A longer sync may be due to the disk.
            delays=tuple((start_ns - self._journal.zero_ns, length_ns) for start_ns, length_ns in stalls),
            slowdown_needed=slowdown,
        )

    def _slowdown_needed(self, delay_ns: float, limit_s: float) -> float:
        """Return the slowdown that would have kept a delay below the limit, or 0 if none helps."""
        real_delay_s = delay_ns / NS_PER_S * self._runtime.slowdown  # This run may already be in slow motion.
        slowdown = slowdown_for(real_delay_s, limit_s)
        return slowdown if self._tolerance.can_run_slower and slowdown > self._runtime.slowdown else 0
