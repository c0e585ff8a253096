"""Estimates how far a busy machine may have moved the value of a metric: its *margin*.

Suppose that a run measured an availability of 0.88, and that nodes waited for a processor during 4 % of it. On an idle
machine the value could have been 0.92. So the margin is 0.04, and `thresholds` does not fail the run for `min = 0.9`.

`_measure_impact` adds up the three things that `machine.py` describes: waits for the processor, late messages, and
operations that were sent late. `metric_margin` converts them into the unit of the metric.

Some rules apply only to a *pattern*, a system built into chaosctl. Its timeouts are short, and those of a user's system
are assumed to be far longer.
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
from chaosctl.units import NS_PER_MS, NS_PER_S
from chaosctl.verdict.machine import DELAY_COST, longest_disturbance_ns, time_lost_ns

MAX_SERIAL_MESSAGES = 10
"""We assume that a measured time waits for at most this many messages, one after another. A transaction has six."""

MIN_SERVED_SHARE = 0.6
"""With late messages, a pattern still serves this share of its usual load. See `runner.lateness.MAX_LATENESS_RATIO`."""

HARMLESS_DELAY_SHARE = 0.1
"""A delay below this share of the clients' timeout makes the answers of a user's system slower, but none fails."""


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
            longest_ns = longest_disturbance_ns(recording)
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
