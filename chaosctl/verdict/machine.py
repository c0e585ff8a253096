"""Estimates how far a busy machine may have changed the result of a run, and describes that to the user.

On real processes, a node that waits for the processor looks like a slow node. Its peers time out, and an election may
follow that no fault caused. The verdict must not blame the system for that. So the runner measures the machine, and
records three events:

- `MachineBusy`: a process waited for a processor for longer than a timeout. Each such wait is a *delay*.
- `MessagesLate`: messages were late on average.
- `RateNotKept`: chaosctl sent operations later than the workload's rate requires.

From these, `time_lost_ns` tells checks how much of an interval does not count, and `metric_margin` tells thresholds how
far a metric may be off. The `describe_` functions put the events into words, and usually advise a *slowdown*: a factor
that stretches all times of the experiment, so that the same delays matter less.

Some rules depend on the system. A *pattern* is built into chaosctl, and has short timeouts that chaosctl knows.
A user's system is assumed to have far longer ones.
"""

from collections.abc import Iterable
from itertools import accumulate
from typing import NamedTuple

from chaosctl.history.calls import Call, calls_of
from chaosctl.history.event_types.runner import MachineBusy, MessagesLate, RateNotKept
from chaosctl.history.events import events_of
from chaosctl.history.phases import Phases
from chaosctl.history.recording import Recording
from chaosctl.history.records import NOT_SENT
from chaosctl.history.spans import Span, merge_spans
from chaosctl.units import NS_PER_MS, NS_PER_S

DELAY_COST = 3
"""A delay disturbs a system for this many times its length: queues must drain, and a leader may be elected."""

MAX_SERIAL_MESSAGES = 10
"""We assume that a measured time waits for at most this many messages, one after another. A transaction has six."""

MIN_SERVED_SHARE = 0.6
"""With late messages, a pattern still serves this share of its usual load. See `runtimes.delays.MAX_LATENESS_RATIO`."""

HARMLESS_DELAY_SHARE = 0.1
"""A delay below this share of the clients' timeout makes the answers of a user's system slower, but none fails."""

MAX_LOST_SHARE = 0.05
"""If delays take more of a run than this, its metrics cannot be compared with those of other runs."""

MAX_ADVISED_SLOWDOWN = 100
"""We advise no greater slowdown. With this one, a run of 5 s already takes more than 8 minutes."""

SCRIPT_ORDER_KEY = "workload.script"
"""`MachineBusy.timeout_key` names the setting that a delay exceeded. This value stands for no timeout at all.

It marks a shorter delay, which can only change the order of the operations in a scripted workload.
"""


Delay = tuple[float, float]
"""The start and the length of one wait for the processor, in nanoseconds."""


# How much time the machine took.


def time_lost_ns(recording: Recording, start_ns: int, end_ns: int, min_delay_ns: float = 0) -> int:
    """Return how much of an interval was disturbed by delays that were longer than a timeout and `min_delay_ns`."""
    return lost_to_delays_ns(_long_delays(recording), start_ns, end_ns, min_delay_ns)


def lost_to_delays_ns(delays: Iterable[Delay], start_ns: int, end_ns: int, min_delay_ns: float) -> int:
    """Return how much of an interval these delays disturbed. The runner calls this before there is a recording."""
    total_ns = 0
    for disturbed_from_ns, disturbed_until_ns in _disturbed_spans(delays, min_delay_ns):
        overlap_ns = min(disturbed_until_ns, end_ns) - max(disturbed_from_ns, start_ns)
        total_ns += max(0, overlap_ns)
    return total_ns


def metric_margin(recording: Recording, value: float, unit: str, better: str, phase: str) -> float | None:
    """Return how far the machine may have moved a time-dependent metric, in its unit. None if no bound is known.

    `unit` and `better` are those of the metric, and `value` was measured in `phase`.
    """
    info = recording.info
    min_delay_ns = 0.0
    if unit == "share" and not info.pattern:
        min_delay_ns = HARMLESS_DELAY_SHARE * info.timeout * NS_PER_S
    impact = _measure_impact(recording, phase, min_delay_ns)
    collision_margin = _collision_margin(recording, impact, better)

    match unit:
        case "ms":  # The latency of one operation, which we assume to meet one disturbed interval at most.
            longest_ns = max((end - start for start, end in _disturbed_spans(_long_delays(recording))), default=0)
            return (longest_ns + impact.late_messages_ns + impact.late_sending_ns) / NS_PER_MS
        case "s":  # A longer time, such as an outage, which may contain all disturbed intervals.
            return (impact.disturbed_ns + impact.late_messages_ns + impact.late_sending_ns) / NS_PER_S
        case "share":
            return impact.disturbed_share + collision_margin * value
        case "1/s" if impact.disturbed_share < 1 and not info.is_closed_loop:
            # If 20 % of the operations were disturbed, we may have measured only 80 % of the true rate. The true rate
            # is then up to 20 / 80 higher. This holds only if clients send at a fixed rate, and not in a closed loop.
            return value * (impact.disturbed_share / (1 - impact.disturbed_share) + collision_margin)
        case "1/s" | "operations" if impact.late_messages_ns:
            return None  # These values depend on the speed of every single message.

    # What remains is mostly counts, such as of elections. One long delay can change them by any amount.
    return None if impact.late_sending_ns or events_of(recording, MachineBusy) else 0


def is_disturbed(recording: Recording) -> bool:
    """Return whether the machine changed the timing of the run as a whole."""
    end_ns = recording.info.end_ns
    is_late = bool(events_of(recording, RateNotKept, MessagesLate))
    return is_late or time_lost_ns(recording, 0, end_ns) > MAX_LOST_SHARE * end_ns


class _Impact(NamedTuple):
    """What the machine did to one phase of a run."""

    disturbed_ns: int
    """The time that waits for the processor disturbed."""
    late_messages_ns: float
    """The most that late messages add to one measured time."""
    late_sending_ns: float
    """The most by which chaosctl sent an operation late."""
    disturbed_share: float
    """The share of operations that any of these three may have affected."""


def _measure_impact(recording: Recording, phase: str, min_delay_ns: float) -> _Impact:
    """Add up the three kinds of delay. Waits shorter than `min_delay_ns` do not count."""
    info = recording.info
    spans = Phases.of(recording).spans(phase)
    disturbed_ns = sum(time_lost_ns(recording, *span, min_delay_ns) for span in spans)
    disturbed_share = disturbed_ns / max(1, sum(end - start for start, end in spans))

    message_delay_ns = max((event.mean_ns for event in events_of(recording, MessagesLate)), default=0)
    late_messages_ns = MAX_SERIAL_MESSAGES * message_delay_ns
    disturbed_share += _crowded_out_share(recording, message_delay_ns)

    late_sending_ns = 0.0
    for missed_rate in events_of(recording, RateNotKept):  # There is at most one.
        late_sending_ns = missed_rate.lag_ns
        # An operation's timeout runs from when it was due. The more of it the lag uses up, the likelier it is to fail.
        share_of_timeout = min(1, DELAY_COST * late_sending_ns / (info.timeout * NS_PER_S))
        disturbed_share += missed_rate.late / missed_rate.due * share_of_timeout

    return _Impact(disturbed_ns, late_messages_ns, late_sending_ns, disturbed_share)


def _collision_margin(recording: Recording, impact: _Impact, better: str) -> float:
    """Return by which fraction of its value a share or a rate may be off because transactions collided.

    With late messages, the transactions of a pattern take longer, so more of them collide and abort. If the pattern
    serves only 60 % of its usual load, a value such as availability may truly be 1 / 0.6 times as high. A value such as
    the abort rate may truly be 40 % lower.
    """
    if not impact.late_messages_ns or not recording.info.pattern:
        return 0
    return 1 / MIN_SERVED_SHARE - 1 if better == "higher" else 1 - MIN_SERVED_SHARE


def _crowded_out_share(recording: Recording, message_delay_ns: float) -> float:
    """Return the share of operations that may have found no free client only because messages were late.

    A late request and its late answer occupy a client for longer. By Little's law, that takes `rate * extra time`
    clients away from the others.
    """
    calls = calls_of(recording)
    sent = [call for call in calls if call.error != NOT_SENT]
    if not message_delay_ns or len(sent) == len(calls):
        return 0
    rate_per_ns = len(calls) / max(1, recording.info.end_ns)
    occupied_clients = rate_per_ns * 2 * message_delay_ns
    return min(1, occupied_clients / max(1, _peak_concurrency(sent)))


def _peak_concurrency(calls: Iterable[Call]) -> int:
    """Return the largest number of calls that were in progress at the same time."""
    changes = []
    for call in calls:
        changes += [(call.invoked.time, +1), (call.last.time, -1)]
    return max(accumulate(change for _, change in sorted(changes)), default=0)


def _long_delays(recording: Recording) -> list[Delay]:
    """Return the start and length of each delay that was longer than a timeout."""
    events = [event for event in events_of(recording, MachineBusy) if event.timeout_key != SCRIPT_ORDER_KEY]
    return [delay for event in events for delay in event.delays]


def _disturbed_spans(delays: Iterable[Delay], min_delay_ns: float = 0) -> list[Span]:
    """Return the intervals that delays disturbed."""
    return merge_spans(
        (round(start_ns), round(start_ns + DELAY_COST * length_ns))
        for start_ns, length_ns in delays
        if length_ns >= min_delay_ns
    )


# What to tell the user.


def describe_disturbance(recording: Recording) -> str | None:
    """Return what the machine did to the run, and what to do about it; None if it did nothing."""
    return describe_missed_rate(recording) or describe_busy_machine(recording) or describe_late_messages(recording)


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


def describe_missed_rate(recording: Recording) -> str | None:
    """Describe how late chaosctl sent operations, with advice. Return None if it kept the rate."""
    events = events_of(recording, RateNotKept)
    if not events:
        return None
    event = events[0]
    return (
        f"chaosctl could not keep the rate: {event.late} of {event.due} operations were late, "
        f"by up to {event.lag_ns / NS_PER_MS:.0f} ms. Reduce workload.rate, or stop other programs."
    )


def describe_late_messages(recording: Recording) -> str | None:
    """Return by how much the machine delayed all messages, and what to do about it; None if it hardly did."""
    events = events_of(recording, MessagesLate)
    if not events:
        return None
    event = events[0]
    return _busy_text(recording, f"it delayed each message by {event.mean_ns / NS_PER_MS:.1f} ms on average")


def slowdown_needed(recording: Recording) -> float:
    """Return the slowdown that makes the measured delays harmless; 0 if there were none, or none helps."""
    delays: list[MessagesLate | MachineBusy] = events_of(recording, MessagesLate, MachineBusy)
    return max((event.slowdown_needed for event in delays), default=0)


def slowdown_advised(recording: Recording) -> float:
    """Return the slowdown to suggest to the user; 0 if none up to MAX_ADVISED_SLOWDOWN would help."""
    needed = slowdown_needed(recording)
    return needed if needed <= MAX_ADVISED_SLOWDOWN else 0


def _busy_text(recording: Recording, symptom: str) -> str:
    factor = slowdown_advised(recording)
    advice = f"Repeat with `chaosctl run --slowdown {factor:g}`." if factor else "Stop other programs and repeat."
    return f"The machine was busy: {symptom}. {advice}"
