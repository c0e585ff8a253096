"""The measured delays of the machine: how much time they took from a run, and how far they can move a metric.

The runner records three events: `machine_busy` if a process waited for a processor longer than a timeout,
`messages_late` if messages were late on average, and `rate_not_kept` if chaosctl sent operations late.
"""

from collections.abc import Iterable
from itertools import accumulate

from chaosctl.history.calls import Call, calls_of
from chaosctl.history.event_types.runner import MachineBusy, MessagesLate, RateNotKept
from chaosctl.history.events import events_of
from chaosctl.history.phases import Phases, merged
from chaosctl.history.recording import Recording
from chaosctl.history.records import NOT_SENT

DELAY_COST = 3
"""A delay disturbs a system for this many times its length: queues must drain, and a leader may be elected."""

MAX_SERIAL_MESSAGES = 10
"""A measured time includes at most this many messages in a row. A transaction has six."""

MIN_SERVED_SHARE = 0.6
"""With late messages, a pattern still serves this share of its usual load. See `runtimes.delays.MAX_LATENESS_RATIO`."""

HARMLESS_DELAY_SHARE = 0.1
"""A delay below this share of the clients' timeout makes the answers of your own system slower, but none fails."""

MAX_LOST_SHARE = 0.05
"""If delays take more of a run than this, its metrics cannot be compared with those of other runs."""

MAX_ADVISED_SLOWDOWN = 100
"""Nobody waits for a run of 5 s that takes longer than 8 minutes."""

SCRIPT = "workload.script"
"""The key of a delay that exceeds no timeout, but can change the order of a script's steps."""


def lost_ns(recording: Recording, start_ns: int, end_ns: int, min_delay_ns: float = 0) -> int:
    """Return how much of an interval was disturbed by delays that were longer than a timeout and `min_delay_ns`."""
    return lost_to_delays_ns(_delays(recording), start_ns, end_ns, min_delay_ns)


def lost_to_delays_ns(delays: Iterable[tuple[float, float]], start_ns: int, end_ns: int, min_delay_ns: float) -> int:
    """Like `lost_ns`, for a run that is still going on. Each delay is its start and its length, in ns."""
    total_ns = 0
    for disturbed_from_ns, disturbed_until_ns in _disturbed(delays, min_delay_ns):
        overlap_ns = min(disturbed_until_ns, end_ns) - max(disturbed_from_ns, start_ns)
        total_ns += max(0, overlap_ns)
    return total_ns


def metric_margin(recording: Recording, value: float, unit: str, better: str, phase: str) -> float | None:
    """Return how far the machine may have moved a time-dependent metric, in its unit. None if no bound is known.

    Three effects add up: intervals in which a process waited, late messages, and operations that were sent late.
    `unit` and `better` are those of the metric, and `value` was measured in `phase`.
    """
    info = recording.info
    spans = Phases.of(recording).spans(phase)
    min_delay_ns = HARMLESS_DELAY_SHARE * info.timeout * 1e9 if unit == "share" and not info.pattern else 0
    disturbed_ns = sum(lost_ns(recording, *span, min_delay_ns) for span in spans)
    disturbed_share = disturbed_ns / max(1, sum(end - start for start, end in spans))

    message_delay_ns = max((event.mean_ns for event in events_of(recording, MessagesLate)), default=0)
    late_ns = MAX_SERIAL_MESSAGES * message_delay_ns
    disturbed_share += _crowded_out_share(recording, message_delay_ns)

    lag_ns = 0.0
    for lag in events_of(recording, RateNotKept):  # There is at most one.
        lag_ns = lag.lag_ns
        share_of_timeout = min(1, DELAY_COST * lag_ns / (info.timeout * 1e9))
        disturbed_share += lag.late / lag.due * share_of_timeout

    # Late messages make the transactions of a pattern collide. Your own programs have far longer timeouts.
    served_share = MIN_SERVED_SHARE if late_ns and info.pattern else 1
    collision_share = 1 / served_share - 1 if better == "higher" else 1 - served_share

    match unit:
        case "ms":
            longest_ns = max((end - start for start, end in _disturbed(_delays(recording))), default=0)
            return (longest_ns + late_ns + lag_ns) / 1e6
        case "s":
            return (disturbed_ns + late_ns + lag_ns) / 1e9
        case "share":
            return disturbed_share + collision_share * value
        case "1/s" if disturbed_share < 1 and not info.is_closed_loop:
            return value * (disturbed_share / (1 - disturbed_share) + collision_share)
        case "1/s" | "row s" | "operations" if late_ns:
            return None
    # Any other metric is a count, such as of elections. One long delay can change it by any amount.
    return None if lag_ns or events_of(recording, MachineBusy) else 0


def is_disturbed(recording: Recording) -> bool:
    """Return whether the machine changed the timing of the run as a whole."""
    end_ns = recording.info.end_ns
    is_late = bool(rate_not_kept(recording) or late_messages(recording))
    return is_late or lost_ns(recording, 0, end_ns) > MAX_LOST_SHARE * end_ns


def busy_machine(recording: Recording) -> str:
    """Describe a wait for the processor, with advice. Return "" if no wait could have caused a timeout."""
    events = events_of(recording, MachineBusy)
    if not events:
        return ""
    event = events[0]
    who = "chaosctl" if event.process == event.node else event.process
    timeout = f"{event.timeout_ns / 1e6:g} ms"
    if event.timeout_key and event.timeout_key != SCRIPT:
        compared = f"but {event.timeout_key} is {timeout}"
    else:
        compared = f"and {timeout} can change the result"
    return _busy_text(recording, f"{who} waited {event.delay_ns / 1e6:.0f} ms, {compared}")


def rate_not_kept(recording: Recording) -> str:
    """Describe how late chaosctl sent operations, with advice. Return "" if it kept the rate."""
    events = events_of(recording, RateNotKept)
    if not events:
        return ""
    event = events[0]
    return (
        f"chaosctl could not keep the rate: {event.late} of {event.due} operations were late, "
        f"by up to {event.lag_ns / 1e6:.0f} ms. Reduce workload.rate, or stop other programs."
    )


def late_messages(recording: Recording) -> str:
    """Return by how much the machine delayed all messages, and what to do about it; empty if it hardly did."""
    events = events_of(recording, MessagesLate)
    if not events:
        return ""
    event = events[0]
    return _busy_text(recording, f"it delayed each message by {event.mean_ns / 1e6:.1f} ms on average")


def disturbance(recording: Recording) -> str:
    """Return what the machine did to the run, and what to do about it; empty if it did nothing."""
    return rate_not_kept(recording) or busy_machine(recording) or late_messages(recording)


def slowdown_needed(recording: Recording) -> float:
    """Return the slowdown that makes the measured delays harmless; 0 if there were none, or none helps."""
    delays: list[MessagesLate | MachineBusy] = events_of(recording, MessagesLate, MachineBusy)
    return max((event.slowdown_needed for event in delays), default=0)


def slowdown_advised(recording: Recording) -> float:
    """Return the slowdown to suggest to the user; 0 if none up to MAX_ADVISED_SLOWDOWN would help."""
    needed = slowdown_needed(recording)
    return needed if needed <= MAX_ADVISED_SLOWDOWN else 0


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
    return min(1, occupied_clients / max(1, _most_at_once(sent)))


def _most_at_once(calls: Iterable[Call]) -> int:
    """Return the largest number of calls that were in progress at the same time."""
    changes = []
    for call in calls:
        changes += [(call.invoked.time, +1), (call.last.time, -1)]
    return max(accumulate(change for _, change in sorted(changes)), default=0)


def _delays(recording: Recording) -> list[tuple[float, float]]:
    """Return the start and length of each delay that was longer than a timeout."""
    events = [event for event in events_of(recording, MachineBusy) if event.timeout_key != SCRIPT]
    return [delay for event in events for delay in event.delays]


def _disturbed(delays: Iterable[tuple[float, float]], min_delay_ns: float = 0) -> list[tuple[int, int]]:
    """Return the intervals that delays disturbed."""
    return merged(
        (round(start_ns), round(start_ns + DELAY_COST * length_ns))
        for start_ns, length_ns in delays
        if length_ns >= min_delay_ns
    )


def _busy_text(recording: Recording, what: str) -> str:
    factor = slowdown_advised(recording)
    repeat = f"Repeat with `chaosctl run --slowdown {factor:g}`." if factor else "Stop other programs and repeat."
    return f"The machine was busy: {what}. {repeat}"
