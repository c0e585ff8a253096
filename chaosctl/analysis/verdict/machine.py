"""Tells whether a busy machine disturbed a run, and describes that to the user.

On real processes, a node that waits for the processor looks like a slow node. Its peers time out, and an election may
follow that no fault caused. The verdict must not blame the system for that. So the runner measures the machine, and
records three events:

- `MachineBusy`: a process waited for a processor for longer than a timeout. Each such wait is a *delay*.
- `MessagesLate`: messages were late on average.
- `RateNotKept`: chaosctl sent operations later than the workload's rate requires.

A run with these is *disturbed*. It is repeated with a *slowdown*, a factor that stretches all times of the experiment,
if that is possible (`runner/slow_motion.py`). Otherwise reports mark its times and rates, and a threshold on them is
unknown if the disturbance can explain its margin (`margins.py`). Violations still fail.

For checks that wait for something to happen, `time_lost_ns` tells how much of an interval does not count.
"""

from collections.abc import Iterable

from chaosctl.analysis.history.event_types.runner import MachineBusy, MessagesLate, RateNotKept
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.spans import Span, merge_spans
from chaosctl.support.units import NS_PER_MS

DELAY_COST = 3
"""A delay disturbs a system for this many times its length: queues must drain, and a leader may be elected."""

MAX_BRIEF_DELAY_NS = 100 * NS_PER_MS
MAX_LOST_SHARE = 0.05
"""For a user's system, chaosctl only assumes a short timeout. Delays beyond it disturb no run if each is brief and they
cost at most this share of the run. Most machines have a few of those."""

MAX_ADVISED_SLOWDOWN = 20
"""We advise no greater slowdown. A run of 5 s would take minutes, and meet even longer delays in that time."""

SCRIPT_ORDER_KEY = "workload.script"
"""`MachineBusy.timeout_key` names the setting that a delay exceeded. This value stands for no timeout at all.

It marks a shorter delay, which can only change the order of the operations in a scripted workload.
"""


Delay = tuple[float, float]
"""The start and the length of one wait for the processor, in nanoseconds."""


# How much time the machine took.


def time_lost_ns(recording: Recording, start_ns: int, end_ns: int, min_delay_ns: float = 0) -> int:
    """Return how much of an interval was disturbed by delays that were longer than a timeout and `min_delay_ns`."""
    events = [event for event in events_of(recording, MachineBusy) if event.timeout_key != SCRIPT_ORDER_KEY]
    delays = [delay for event in events for delay in event.delays]
    return lost_to_delays_ns(delays, start_ns, end_ns, min_delay_ns)


def lost_to_delays_ns(delays: Iterable[Delay], start_ns: int, end_ns: int, min_delay_ns: float) -> int:
    """Return how much of an interval these delays disturbed. The runner calls this before there is a recording."""
    total_ns = 0
    for disturbed_from_ns, disturbed_until_ns in disturbed_spans(delays, min_delay_ns):
        overlap_ns = min(disturbed_until_ns, end_ns) - max(disturbed_from_ns, start_ns)
        total_ns += max(0, overlap_ns)
    return total_ns


def disturbed_spans(delays: Iterable[Delay], min_delay_ns: float = 0) -> list[Span]:
    """Return the intervals that delays disturbed."""
    return merge_spans(
        (round(start_ns), round(start_ns + DELAY_COST * length_ns))
        for start_ns, length_ns in delays
        if length_ns >= min_delay_ns
    )


# What to tell the user.


def describe_disturbance(recording: Recording) -> str | None:
    """Return how the machine disturbed the run, and what to do about it; None if the run is not disturbed."""
    end_ns = recording.info.end_ns
    has_stalled = time_lost_ns(recording, 0, end_ns) > MAX_LOST_SHARE * end_ns or any(
        event.timeout_key or event.delay_ns > MAX_BRIEF_DELAY_NS for event in events_of(recording, MachineBusy)
    )
    stall = describe_busy_machine(recording) if has_stalled else None
    return _describe_missed_rate(recording) or stall or _describe_late_messages(recording)


def describe_busy_machine(recording: Recording) -> str | None:
    """Describe a wait for the processor, with advice. Return None if no wait could have caused a timeout."""
    events = events_of(recording, MachineBusy)
    if not events:
        return None
    event = events[0]
    # chaosctl records the event under its own name. If that is also the name of the process, it waited itself.
    process = "chaosctl" if event.process == event.node else event.process
    timeout = f"{event.timeout_ns / NS_PER_MS:g} ms"
    if event.timeout_key and event.timeout_key != SCRIPT_ORDER_KEY:
        comparison = f"but {event.timeout_key} is {timeout}"
    else:
        comparison = f"and {timeout} can change the result"
    return _busy_text(recording, f"{process} waited {event.delay_ns / NS_PER_MS:.0f} ms, {comparison}")


def slowdown_needed(recording: Recording) -> float:
    """Return the slowdown that makes the measured delays harmless; 0 if there were none, or none helps."""
    delays: list[MessagesLate | MachineBusy] = events_of(recording, MessagesLate, MachineBusy)
    return max((event.slowdown_needed for event in delays), default=0)


def slowdown_advised(recording: Recording) -> float:
    """Return the slowdown to suggest to the user; 0 if none up to MAX_ADVISED_SLOWDOWN would help."""
    needed = slowdown_needed(recording)
    return needed if needed <= MAX_ADVISED_SLOWDOWN else 0


def _describe_missed_rate(recording: Recording) -> str | None:
    """Describe how late chaosctl sent operations, with advice. Return None if it kept the rate."""
    events = events_of(recording, RateNotKept)
    if not events:
        return None
    event = events[0]
    return (
        f"chaosctl could not keep the rate: {event.late} of {event.due} operations were late, "
        f"by up to {event.lag_ns / NS_PER_MS:.0f} ms. Reduce workload.rate, or stop other programs."
    )


def _describe_late_messages(recording: Recording) -> str | None:
    """Return by how much the machine delayed all messages, and what to do about it; None if it hardly did."""
    events = events_of(recording, MessagesLate)
    if not events:
        return None
    event = events[0]
    return _busy_text(recording, f"it delayed each message by {event.mean_ns / NS_PER_MS:.1f} ms on average")


def _busy_text(recording: Recording, symptom: str) -> str:
    factor = slowdown_advised(recording)
    advice = f"Repeat with `chaosctl run --slowdown {factor:g}`." if factor else "Stop other programs and repeat."
    return f"The machine was busy: {symptom}. {advice}"
